/**
 * Writes a whole new log of one file, as a backup and the conversion of older files need. Many records share a write,
 * and the log is valid only once `finish` has resolved.
 */
import type { Random } from '../../ports/clock.ts';
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import { type FileName, HEADER_BYTES, MARK_BYTES, markName, newFileName, putHeader, putMark } from './format.ts';

/** A write takes at most about this many bytes, or this many parts. */
const WRITE_BYTES = 1024 * 1024;
const WRITE_PARTS = 1000;

export class LogBuilder {
  /** The names of the files that the log will have. */
  readonly names: readonly string[];
  /** The number of the last record so far, or null. */
  last: number | null = null;
  private dropped = 0;
  private parts: Buffer[] = [];
  private end = 0;
  private writtenEnd = 0;
  private file: PlainFile | null = null;
  private readonly fileName: FileName;
  private readonly folder: LogFolder;

  constructor(folder: LogFolder, log: string, random: Random) {
    this.folder = folder;
    this.fileName = newFileName(log, 1, random);
    this.names = [this.fileName.name, markName(log)];
  }

  /** Adds a record. Its parts must not change afterwards. */
  async add(number: number, parts: readonly Buffer[]): Promise<void> {
    if (this.last === null) this.last = this.dropped = number - 1;
    const header = Buffer.allocUnsafe(HEADER_BYTES);
    putHeader(header, HEADER_BYTES, parts, this.fileName.tag, { number, previous: this.last, synced: this.last });
    this.last = number;
    for (const part of [header, ...parts]) this.end += this.parts[this.parts.push(part) - 1].length;
    if (this.end - this.writtenEnd >= WRITE_BYTES || this.parts.length >= WRITE_PARTS) await this.write();
  }

  private async write(): Promise<void> {
    this.file ??= await this.folder.open(this.fileName.name);
    if (this.parts.length > 0) await this.file.write(this.parts.splice(0), this.writtenEnd, false);
    this.writtenEnd = this.end;
  }

  /**
   * Makes the log safe from a power cut.
   * @param lastIfEmpty the number behind which the log goes on if it has no records
   */
  async finish(lastIfEmpty: number): Promise<void> {
    if (this.last === null) this.last = this.dropped = lastIfEmpty;
    // The mark comes first, because a start takes an empty mark beside an empty file for damage.
    const mark = Buffer.alloc(MARK_BYTES);
    putMark(mark, { synced: this.last, dropped: this.dropped, firstFile: this.fileName.serial });
    const markFile = await this.folder.open(this.names[1]);
    await markFile.write([mark], 0, true).finally(() => markFile.close());
    await this.write();
    await this.file!.sync();
    await this.folder.sync();
  }

  /** Releases the open file. Call it after `finish`, and after a failure. */
  async close(): Promise<void> {
    const { file } = this;
    this.file = null;
    await file?.close();
  }
}
