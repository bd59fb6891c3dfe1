/** A *segment* is one file of a log (`record-log.ts`), with what the log knows about it. */
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import { type FileName, HEADER_BYTES, hasTag } from './format.ts';

/** The first file of a log takes this many bytes. */
export const FIRST_FILE_BYTES = 64 * 1024;
/** The unit in which the system caches a file. */
export const PAGE_BYTES = 4096;
const ZEROS = Buffer.alloc(PAGE_BYTES);

export class Segment implements FileName {
  readonly name: string;
  readonly serial: number;
  readonly tag: Buffer;
  /** Null once the file is synced and gets no more records. */
  file: PlainFile | null;
  /** The offset from which the next file should take over. */
  readonly capacity: number;
  /** The offsets of the first record, of the end of the records, and of the end of the synced ones. */
  start = 0;
  end = 0;
  syncedEnd = 0;
  /** The number of its last record, or 0. */
  last = 0;
  /** True once a write or an fsync of the file has failed. The file is then never used again. */
  isGivenUp = false;
  /** True once another program is known to have taken the file away. */
  isLost = false;
  private readonly id: number;
  /** The size of the file when it was opened, and the end of the last page that a write has filled. */
  private readonly oldSize: number;
  private paddedEnd = 0;
  /** The value of `end` when `isInPlace` last saw the first record. */
  private seenAtEnd = 0;

  constructor({ name, serial, tag }: FileName, file: PlainFile, size: number, capacity: number) {
    this.name = name;
    this.serial = serial;
    this.tag = tag;
    this.file = file;
    this.id = file.id;
    this.oldSize = size;
    this.capacity = capacity;
  }

  /**
   * Returns the zeros that must follow the next write of this many bytes, or null. To change a part of a page that has
   * left its cache, the system first reads that page. So the write that reaches an old page fills all of it.
   */
  paddingFor(bytes: number): Buffer | null {
    const end = this.end + bytes;
    if (end <= this.paddedEnd || end >= this.oldSize) return null;
    this.paddedEnd = Math.ceil(end / PAGE_BYTES) * PAGE_BYTES;
    return ZEROS.subarray(0, this.paddedEnd - end);
  }

  /** Resolves with false if the name leads to no file, to another file, or to one that was emptied. */
  async isInPlace(folder: LogFolder): Promise<boolean> {
    const { end } = this;
    // A file that is emptied gets its size back with the next append, and then begins with zeros.
    const hasGrown = end > this.seenAtEnd && !this.isGivenUp;
    const found = await folder.inspect(this.name, this.start, hasGrown ? HEADER_BYTES : 0);
    if (found?.id !== this.id || found.size < (this.isGivenUp ? this.syncedEnd : end)) return false;
    if (!hasGrown || this.isGivenUp) return true;
    if (!hasTag(found.bytes, this.tag)) return false;
    this.seenAtEnd = end;
    return true;
  }

  async close(): Promise<void> {
    const { file } = this;
    this.file = null;
    await file?.close().catch(() => {});
  }
}
