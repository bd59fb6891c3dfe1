/**
 * Reads the files of a log at a start, and judges where the log ends (docs/internals/STORAGE.md#logs).
 *
 * A record counts if the log has reached the record that it names as its predecessor. Behind a gap, no further record
 * of the same file counts. A later file may close the gap, because the log writes its unsynced records again after a
 * failed fsync.
 */
import { breaks } from '../../base/planted-bugs.ts';
import { isDiskFull } from '../../ports/engine.ts';
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import { type EachRecord, type FileName, type Mark, type ReadableFile, readRecords } from './format.ts';
import { FIRST_FILE_BYTES, PAGE_BYTES, Segment } from './segment.ts';

const REWRITE_BYTES = 1024 * 1024;

export class Recovery {
  readonly segments: Segment[] = [];
  /** The numbers of the last record that counts, and of the last one that is obsolete. */
  last: number;
  dropped: number;
  /** The number of sound records behind the end. */
  recordsBehind = 0;
  /** The error of a page behind the end that the disk can't read, or null. */
  readError: Error | null = null;
  /** True until a sound record is found. */
  isEmpty = true;
  /** The last record of which the mark or another record says that it is synced. */
  private claimed: number;
  /** The files of the last record behind the end, and of the last page that could not be read. */
  private gapIn: Segment | null = null;
  private unreadIn: Segment | null = null;
  private readonly folder: LogFolder;
  private readonly mark: Mark | null;

  constructor(folder: LogFolder, mark: Mark | null) {
    this.folder = folder;
    this.mark = mark;
    this.last = this.dropped = mark?.dropped ?? 0;
    this.claimed = mark?.synced ?? 0;
  }

  /** True if a record is missing that was synced. */
  get lacksSynced(): boolean {
    return this.claimed > this.last;
  }

  /** Passes on the records of the log's next file that count. Each is on the disk by then. */
  async readFile(name: FileName, each: EachRecord): Promise<void> {
    const before = this.segments.findLast(({ last }) => last === this.last);
    let hasPassedOver = false;
    const file = await this.folder.open(name.name);
    try {
      await file.sync();
      const size = await file.size();
      const segment = new Segment(name, file, size, Math.max(FIRST_FILE_BYTES, size));
      segment.file = null;
      this.segments.push(segment);
      const readable = skippingBadPages(file, (error) => ([this.readError, this.unreadIn] = [error, segment]));
      let isRewritten = false;
      await readRecords(readable, name.tag, (record) => {
        this.claimed = Math.max(this.claimed, record.synced);
        // Without a mark, nothing says where the log should begin.
        if (this.mark === null && this.isEmpty && record.at === 0) this.last = this.dropped = record.previous;
        this.isEmpty = false;
        if (this.gapIn === segment || record.previous > this.last) {
          this.gapIn = segment;
          return void this.recordsBehind++;
        }
        if (segment.end === 0) segment.start = record.at;
        segment.end = segment.syncedEnd = record.end;
        segment.last = Math.max(segment.last, record.number);
        // A write that has failed may have been stored all the same, and is then there twice.
        if (record.number <= this.last && !(breaks.readsReusedFiles && record.number <= this.dropped)) return;
        hasPassedOver ||= record.previous < this.last && before?.last === this.last;
        this.last = record.number;
        this.recordsBehind = 0;
        if (this.unreadIn !== segment) this.readError = null;
        if (isRewritten || record.number <= (this.mark?.synced ?? 0)) return each(record);
        isRewritten = true;
        return rewrite(file, readable, name.tag, record.at).then(() => each(record));
      });
    } finally {
      await file.close();
    }
    if (!hasPassedOver) return;
    // The log has gone on without the last records of that file, so their write had failed. They count all the same.
    const failed = await this.folder.open(before!.name);
    await rewrite(
      failed,
      skippingBadPages(failed, () => {}),
      before!.tag,
      0,
    ).finally(() => failed.close());
  }
}

/**
 * Writes the sound records from this offset on over themselves, and syncs them. If an fsync of the last process has
 * failed, the system may still show bytes that the disk lacks, and no later fsync would store them.
 */
async function rewrite(file: PlainFile, readable: ReadableFile, tag: Buffer, from: number): Promise<void> {
  const stretches: { at: number; end: number }[] = [];
  const note = ({ at, end }: { at: number; end: number }) => {
    const last = stretches.at(-1);
    if (last?.end === at) last.end = end;
    else stretches.push({ at, end });
  };
  await readRecords(readable, tag, note, from);
  try {
    for (const stretch of stretches)
      for (let { at, end } = stretch; at < end; at += REWRITE_BYTES)
        await file.write([await readable.read(at, Math.min(REWRITE_BYTES, end - at))], at, false);
  } catch (error) {
    // A file system that copies on write needs room for this, and a server must start on a full disk.
    if (!isDiskFull(error)) throw error;
  }
  await file.sync();
}

/** Returns a view of a file that has zeros for each page that gives an I/O error twice. */
function skippingBadPages(file: PlainFile, onBadPage: (error: Error) => void): ReadableFile {
  const unlessIoError = (error: Error) => {
    if (!error.message.startsWith('EIO')) throw error;
    return error;
  };
  const read = async (from: number, length: number) => {
    const whole = await file.read(from, length).catch(unlessIoError);
    if (!(whole instanceof Error)) return whole;
    const buf = Buffer.alloc(length);
    for (let at = 0; at < length;) {
      const count = Math.min(length - at, PAGE_BYTES - ((from + at) % PAGE_BYTES));
      const page = await file.read(from + at, count).catch(unlessIoError);
      if (page instanceof Error) onBadPage(page);
      else page.copy(buf, at);
      at += count;
    }
    return buf;
  };
  return { size: () => file.size(), read };
}
