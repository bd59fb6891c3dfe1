/**
 * How far a file is known to have got, kept beside it as `<name>-end`.
 *
 * A SQLite file whose write-ahead log has lost its end, or is gone, is a sound file of an earlier time. Only a number
 * from outside shows that. The number is written after the fsync that it tells of, so it is never too high. It is not
 * fsynced itself: after a power cut it may be too low or unreadable, and then shows less.
 */
import * as fs from 'node:fs';
import { crc32 } from 'node:zlib';
import { nullIfMissing } from './loss-file.ts';

export const HIGH_WATER_SUFFIX = '-end';

/** Each line has the same length, so that it covers the one before. */
function lineOf(n: number): string {
  const digits = String(n).padStart(16, '0');
  return `${digits} ${crc32(digits).toString(16).padStart(8, '0')}\n`;
}

export class HighWater {
  private readonly file: string;
  private handle: fs.promises.FileHandle | null = null;
  private written = 0;
  private latest: Promise<unknown> = Promise.resolve();

  /** @param of path of the file that it tells of */
  constructor(of: string) {
    this.file = of + HIGH_WATER_SUFFIX;
  }

  /** 0 if nothing is known. */
  async read(): Promise<number> {
    const line = (await fs.promises.readFile(this.file, 'latin1').catch(nullIfMissing)) ?? '';
    const n = Number(line.slice(0, 16));
    return Number.isSafeInteger(n) && line === lineOf(n) ? n : 0;
  }

  /** Everything up to this number is on disk. If the note can't be written, an earlier one stays true. */
  raise(n: number): Promise<void> {
    return this.inTurn(async () => {
      if (n <= this.written) return;
      this.handle ??= await fs.promises.open(this.file, fs.constants.O_WRONLY | fs.constants.O_CREAT);
      await this.handle.write(lineOf(n), 0);
      this.written = n;
    }).catch(() => {});
  }

  /** The file begins anew. */
  async forget(): Promise<void> {
    await this.close();
    await fs.promises.rm(this.file, { force: true });
  }

  close(): Promise<void> {
    return this.inTurn(async () => {
      const { handle } = this;
      this.handle = null;
      this.written = 0;
      await handle?.close();
    });
  }

  private inTurn(work: () => Promise<void>): Promise<void> {
    const done = this.latest.then(work);
    this.latest = done.catch(() => {});
    return done;
  }
}
