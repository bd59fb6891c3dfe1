/**
 * Stores a SQLite file's high-water mark in `<name>-end`, so that a truncated write-ahead log can be detected.
 *
 * A SQLite file that has lost its write-ahead log, or the log's end, looks like a sound file from an earlier time. Only
 * a number kept outside of the file reveals the loss. The number is written after the fsync that it describes, so it is
 * never too high. It is not fsynced itself, so after a power cut it may be too low or unreadable, and a loss may then
 * go unnoticed.
 */
import { SideFile } from './side-file.ts';

export const HIGH_WATER_SUFFIX = '-end';

export class HighWater {
  private readonly file: SideFile;
  /** The highest number that is written, or is being written. */
  private highest = 0;
  private writing: Promise<void> = Promise.resolve();

  /** @param of the path of the SQLite file whose high-water mark this is */
  constructor(of: string) {
    this.file = new SideFile(of + HIGH_WATER_SUFFIX);
  }

  /** Returns the stored high-water mark, or 0 if it is missing or damaged. */
  async read(): Promise<number> {
    const n = Number(await this.file.read());
    return Number.isSafeInteger(n) ? n : 0;
  }

  /** Records that everything up to `n` is fsynced. Errors are ignored, because the previous value is still true. */
  raise(n: number): Promise<void> {
    if (n <= this.highest) return this.writing;
    this.highest = n;
    this.writing = this.file.write(String(n).padStart(16, '0')).then((isWritten) => {
      if (!isWritten && this.highest === n) this.highest = n - 1;
    });
    return this.writing;
  }

  /** Deletes the high-water mark. Call this when the SQLite file's numbering starts again. */
  forget(): Promise<void> {
    this.highest = 0;
    return this.file.remove();
  }

  close(): Promise<void> {
    this.highest = 0;
    return this.file.close();
  }
}
