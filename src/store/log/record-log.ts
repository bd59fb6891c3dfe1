/**
 * An append-only log of numbered records with checksums, in a series of plain files (docs/internals/STORAGE.md#logs).
 * The journal has one such log, and the key groups share another.
 *
 * Invariants:
 * - Neither a record nor the mark claims that a record is synced before it is. So a missing record is *damage* if
 *   anything makes that claim for it. Otherwise the log has a *torn end*, as a power cut leaves it.
 * - No sound record lies behind the end. A start cuts such records off, and a failed write ends its file.
 * - A file is removed or used again only after a synced mark has declared its records obsolete.
 */
import { assert } from '../../base/assert.ts';
import { copyBytes, workBuffer } from '../../base/bytes.ts';
import { sumOf } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { Random } from '../../ports/clock.ts';
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import { FileSupply } from './file-supply.ts';
import {
  type FileName,
  HEADER_BYTES,
  type LogRecord,
  MARK_BYTES,
  markName,
  putHeader,
  putMark,
  readMark,
  readRecords,
  recordFiles,
} from './format.ts';

/** The first file takes `FIRST_FILE_BYTES`, and each next one `GROWTH` times as many, up to `FILE_BYTES`. */
const FIRST_FILE_BYTES = 64 * 1024;
const GROWTH = 4;
const FILE_BYTES = tunable('log-file-bytes', 8 * 1024 * 1024, 256);
/** Files are not filled in advance for records above this size, because that would take longer than it saves. */
const SHORT_RECORD_BYTES = 64 * 1024;
/** `appendNow` writes at most this many bytes, which takes well under a millisecond. */
const MAX_NOW_BYTES = tunable('log-direct-bytes', 1024 * 1024, 64);
/** A record up to this size is copied behind its header, so that it needs one checksum and one write. */
const COPIED_BYTES = 16 * 1024;
const REWRITE_BYTES = 1024 * 1024;
const NO_PARTS: readonly Buffer[] = [];

interface Segment extends FileName {
  /** Null once the file is synced and gets no more records. */
  file: PlainFile | null;
  /** The offset from which the next file should take over, the end of the records, and the end of the synced ones. */
  readonly capacity: number;
  end: number;
  syncedEnd: number;
  /** The number of its last record, or 0. */
  last: number;
  /** True after a failed sync, when the system may have dropped the bytes that it could not write. */
  isDoubted: boolean;
}

/** A place at which the log ends although it has had more records. */
export interface Hole {
  readonly isDamage: boolean;
  /** The last record before the hole, and the number of sound records behind it. */
  readonly last: number;
  readonly recordsBehind: number;
  /** The file that is about to be cut, followed by those that are about to be removed. */
  readonly files: readonly string[];
}

export type EachRecord = (record: LogRecord) => Promise<void> | void;

export class RecordLog {
  /** True if each append is synced before it resolves. */
  syncsEach = false;
  /** The numbers of the last record, and of the last one that is obsolete. */
  last = 0;
  dropped = 0;
  private synced = 0;
  /** The files in use, oldest first. */
  private segments: Segment[] = [];
  /** The file that gets the next record. It is null before the first record, and after a failed write. */
  private current: Segment | null = null;
  /** The file that will follow it, and the work that makes it. */
  private next: Segment | null = null;
  private preparing: Promise<void> | null = null;
  /** After a failure, the next file is prepared again only when the current one has reached this offset. */
  private retryAt = 0;
  private maxFileBytes = Number.POSITIVE_INFINITY;
  private mark: PlainFile | null = null;
  private isRecovered = false;
  private isWriting = false;
  /** The last of the syncs, drops and closes of files. They run one after another, and beside the appends. */
  private lastTurn: Promise<unknown> = Promise.resolve();
  private readonly scratch = workBuffer(HEADER_BYTES + COPIED_BYTES);
  private readonly supply: FileSupply;
  private readonly folder: LogFolder;
  private readonly name: string;

  /** @param name the beginning of the name of each file */
  constructor(folder: LogFolder, name: string, random: Random) {
    this.folder = folder;
    this.name = name;
    this.supply = new FileSupply(folder, name, random);
  }

  /** The files in use, oldest first, each with the number of its last record and with its bytes of records. */
  get files(): readonly Readonly<Pick<Segment, 'name' | 'last' | 'end'>>[] {
    return this.segments;
  }

  // ------------------------------------------------------------------ reading

  /**
   * Passes on the records that are not dropped, in order, and resolves with the number of the last record. The first
   * call must precede all writes, and recovers the log.
   * @param onHole is called before the log is cut off at a hole. It may move the later files away, or reject to abort
   */
  async read(each: EachRecord, onHole: (hole: Hole) => Promise<void>): Promise<number> {
    if (!this.isRecovered) return this.recover(each, onHole).then(() => this.last);
    const { last } = this;
    let seen = this.dropped;
    for (const segment of [...this.segments])
      await this.readFile(segment, (record) => {
        if (record.number <= seen || record.number > last) return;
        if (record.previous > seen) throw new Error(`${segment.name} is damaged behind record ${seen}`);
        seen = record.number;
        return each(record);
      });
    if (seen < last) throw new Error(`the files of ${this.name} are damaged behind record ${seen}`);
    return last;
  }

  /** Passes on the sound records of the oldest file. No record may be dropped meanwhile. */
  readOldestFile(each: EachRecord): Promise<void> {
    return this.readFile(this.segments[0], each);
  }

  private async readFile({ name, tag }: FileName, each: EachRecord): Promise<void> {
    const file = await this.folder.open(name);
    await readRecords(file, tag, each).finally(() => file.close());
  }

  private async recover(each: EachRecord, onHole: (hole: Hole) => Promise<void>): Promise<void> {
    const names = await this.folder.list();
    const found = recordFiles(this.name, names);
    if (found.length > 0) {
      this.mark = await this.folder.open(markName(this.name));
      // A killed process may have left anything unsynced, and nothing must build on what can still be lost.
      await this.folder.sync();
      await this.mark.sync();
    }
    const mark = this.mark && (await readMark(this.mark));
    // The mark is synced before the first file is made, so no crash leaves it empty.
    const isEmptied = mark === null && names.includes(markName(this.name)) && (await this.mark?.size()) === 0;
    this.last = this.dropped = mark?.dropped ?? 0;
    this.supply.lastSerial = Math.max(found.at(-1)?.serial ?? 0, mark?.firstFile ?? 0);
    const obsolete = found.filter(({ serial }, i) => serial < (mark?.firstFile ?? 0) && i < found.length - 1);
    const segments: Segment[] = [];
    let claimed = mark?.synced ?? 0;
    let [isFirst, recordsBehind] = [true, 0];
    for (const name of found.slice(obsolete.length)) {
      const file = await this.folder.open(name.name);
      try {
        await file.sync();
        const segment = this.segmentOf(name, null, Math.max(FIRST_FILE_BYTES, await file.size()));
        segments.push(segment);
        await readRecords(file, name.tag, (record) => {
          claimed = Math.max(claimed, record.synced);
          // Without a mark, nothing says where the log should begin.
          if (mark === null && isFirst && record.at === 0) this.last = this.dropped = record.previous;
          isFirst = false;
          if (recordsBehind > 0 || record.previous > this.last) return void recordsBehind++;
          segment.end = segment.syncedEnd = record.end;
          segment.last = Math.max(segment.last, record.number);
          // A write that has failed may have been stored all the same, and is then there twice.
          if (record.number <= this.last && !(breaks.readsReusedFiles && record.number <= this.dropped)) return;
          this.last = record.number;
          return each(record);
        });
      } finally {
        await file.close();
      }
    }
    const isDamage = claimed > this.last || (isEmptied && isFirst);
    this.synced = this.last;
    this.segments = segments;
    if (isDamage || recordsBehind > 0) {
      const cut = segments.slice(
        Math.max(
          0,
          segments.findLastIndex(({ end }) => end > 0),
        ),
      );
      await onHole({ isDamage, last: this.last, recordsBehind, files: cut.map(({ name }) => name) });
      await this.cutOff(cut);
    }
    this.current = this.segments.at(-1) ?? null;
    if (this.current !== null) this.current.file = await this.folder.open(this.current.name);
    await this.supply.giveBack(
      obsolete.map(({ name }) => name),
      false,
    );
    this.isRecovered = true;
    this.noteSynced(this.last);
  }

  /** Ends the log behind the last record of the first of these files, and removes the others. */
  private async cutOff([first, ...later]: readonly Segment[]): Promise<void> {
    for (const { name } of later.toReversed()) await this.folder.remove(name);
    await this.folder.sync();
    this.segments.length -= later.length;
    const file = await this.folder.open(first.name);
    try {
      await file.truncate(first.end);
      await file.sync();
    } finally {
      await file.close();
    }
    await this.saveMark();
  }

  private segmentOf(name: FileName, file: PlainFile | null, capacity: number): Segment {
    return { ...name, file, capacity, end: 0, syncedEnd: 0, last: 0, isDoubted: false };
  }

  // ------------------------------------------------------------------ appending

  /** Appends a record of these parts. Calls must not overlap, and the parts must not change until the call settles. */
  async append(number: number, parts: readonly Buffer[]): Promise<void> {
    const isSynced = this.syncsEach;
    if (isSynced && this.synced < this.last) await this.sync();
    while (this.current === null) {
      await this.lastTurn;
      await this.prepare(false);
      this.switchIfDue();
    }
    const segment = this.beginWrite(number);
    const length = sumOf(parts, (part) => part.length);
    const isCopied = length <= COPIED_BYTES;
    let end = HEADER_BYTES;
    if (isCopied) for (const part of parts) end = copyBytes(this.scratch, end, part, 0, part.length);
    const rest = isCopied ? NO_PARTS : parts;
    putHeader(this.scratch, end, rest, segment.tag, { number, previous: this.last, synced: this.synced });
    this.isWriting = true;
    try {
      const all = [this.scratch.subarray(0, end)].concat(rest);
      await segment.file!.write(all, segment.end, isSynced && !breaks.repliesBeforeSync);
    } catch (error) {
      this.abandon(segment);
      throw error;
    } finally {
      this.isWriting = false;
    }
    this.endWrite(segment, number, length);
    if (!isSynced || breaks.repliesBeforeSync) return;
    segment.syncedEnd = segment.end;
    this.noteSynced(number);
  }

  /**
   * Appends bytes[0, length) on the calling thread. Returns false if that might block or has failed, and the caller
   * must then use `append` with the same record.
   */
  appendNow(number: number, bytes: Buffer, length: number): boolean {
    if (this.syncsEach || this.current === null || MAX_NOW_BYTES.isExceededBy(length) || !this.folder.isQuick)
      return false;
    const segment = this.beginWrite(number);
    const isCopied = length <= COPIED_BYTES;
    const end = isCopied ? copyBytes(this.scratch, HEADER_BYTES, bytes, 0, length) : HEADER_BYTES;
    const rest = isCopied ? NO_PARTS : [bytes.subarray(0, length)];
    putHeader(this.scratch, end, rest, segment.tag, { number, previous: this.last, synced: this.synced });
    try {
      segment.file!.writeNow(this.scratch, end, segment.end);
      if (!isCopied) segment.file!.writeNow(bytes, length, segment.end + end);
    } catch {
      this.abandon(segment);
      return false;
    }
    this.endWrite(segment, number, length);
    return true;
  }

  private beginWrite(number: number): Segment {
    assert(this.isRecovered && !this.isWriting, 'a log is read first, and then gets one record at a time');
    assert(number > this.last, 'the numbers of records rise');
    this.switchIfDue();
    return this.current!;
  }

  private endWrite(segment: Segment, number: number, length: number): void {
    segment.end += HEADER_BYTES + length;
    this.last = segment.last = number;
    if (this.next !== null || this.preparing !== null || segment.end < this.retryAt) return;
    const half = this.capacityOf(segment) / 2;
    // No append waits for the next file. If that is late, the current one grows.
    if (segment.end >= half)
      this.prepare(this.syncsEach && length <= SHORT_RECORD_BYTES).catch(() => (this.retryAt = segment.end + half));
  }

  /** Gives a file no more records after a failed write, and returns the room that this write has taken. */
  private abandon(segment: Segment): void {
    this.current = null;
    this.inTurn(async () => {
      await segment.file?.truncate(segment.end).catch(() => {});
      await this.closeFinished();
      if (segment.end > 0 || segment === this.segments[0] || !this.segments.includes(segment)) return;
      this.segments = this.segments.filter((other) => other !== segment);
      await this.folder.remove(segment.name);
    }).catch(() => {});
  }

  // ------------------------------------------------------------------ the next file

  private capacityOf({ capacity }: Pick<Segment, 'capacity'>): number {
    return Math.min(capacity, FILE_BYTES.value, this.supply.hasRoom ? this.maxFileBytes : FIRST_FILE_BYTES);
  }

  private isFull(segment: Segment): boolean {
    return FILE_BYTES.countIf(segment.end >= this.capacityOf(segment)) || this.isWasteful(segment);
  }

  /** Returns true if the file may hold unused room, which a full disk needs. */
  private isWasteful({ capacity }: Segment): boolean {
    return !this.supply.hasRoom && capacity > FIRST_FILE_BYTES;
  }

  /** Resolves when `next` is set. */
  private prepare(isFilled: boolean): Promise<void> {
    if (this.next !== null) return Promise.resolve();
    const make = async () => {
      const capacity = this.capacityOf({ capacity: GROWTH * (this.current?.capacity ?? 0) || FIRST_FILE_BYTES });
      // A mark whose files were deleted must not apply to the new ones.
      if (this.segments.length === 0) await this.saveMark();
      const { file, ...name } = await this.supply.take(isFilled ? capacity : 0);
      this.next = this.segmentOf(name, file, capacity);
    };
    return (this.preparing ??= make().finally(() => (this.preparing = null)));
  }

  private switchIfDue(): void {
    const { current, next } = this;
    if (next === null || this.isWriting || (current !== null && !this.isFull(current))) return;
    this.segments.push(next);
    [this.current, this.next, this.retryAt] = [next, null, 0];
    void this.inTurn(() => this.closeFinished());
  }

  private async closeFinished(): Promise<void> {
    for (const segment of this.segments)
      if (segment !== this.current && segment.syncedEnd === segment.end) await closeSegment(segment);
  }

  // ------------------------------------------------------------------ syncing and dropping

  private inTurn(work: () => Promise<void>): Promise<void> {
    const done = this.lastTurn.then(work);
    this.lastTurn = done.catch(() => {});
    return done;
  }

  /** Makes all records so far survive a power cut. Appends go on meanwhile. */
  async sync(): Promise<void> {
    if (!this.isRecovered || this.synced === this.last) return;
    await this.inTurn(async () => {
      const { last } = this;
      for (const segment of [...this.segments]) await syncSegment(segment);
      this.noteSynced(last);
      await this.closeFinished();
    });
  }

  /** Moves the mark. Nobody waits for that, because the old mark is still true. */
  private noteSynced(number: number): void {
    this.synced = Math.max(this.synced, number);
    this.mark?.writeSoon(this.encodeMark());
  }

  private encodeMark(): Buffer {
    const buf = Buffer.allocUnsafe(MARK_BYTES);
    putMark(buf, { synced: this.synced, dropped: this.dropped, firstFile: this.segments[0]?.serial ?? 0 });
    return buf;
  }

  private async saveMark(): Promise<void> {
    this.mark ??= await this.folder.open(markName(this.name));
    const { synced } = this;
    await this.mark.write([this.encodeMark()], 0, false);
    // That write may have replaced a later one.
    if (this.synced > synced) this.noteSynced(synced);
    await this.mark.sync();
  }

  /** Declares the records up to this number obsolete, for good, and gives up the files that have no others. */
  async drop(upTo: number): Promise<void> {
    if (upTo > this.synced) await this.sync();
    await this.inTurn(async () => {
      if (!this.isRecovered) return;
      this.dropped = Math.max(this.dropped, Math.min(upTo, this.synced));
      // Without this, a full file would stay for as long as no record comes.
      if (this.isCurrentObsolete) await this.prepare(false).catch(() => {});
      this.switchIfDue();
      const count = this.segments.findIndex((one, i, all) => one.last > this.dropped || i === all.length - 1);
      const obsolete = this.segments.splice(0, count);
      for (const segment of obsolete) await closeSegment(segment);
      await this.saveMark().catch((error) => {
        this.segments = obsolete.concat(this.segments);
        throw error;
      });
      await this.supply.giveBack(
        obsolete.map(({ name }) => name),
        obsolete.every(({ end }) => end <= 2 * this.capacityOf({ capacity: FILE_BYTES.value })),
      );
    });
  }

  private get isCurrentObsolete(): boolean {
    return this.current !== null && this.current.last <= this.dropped && this.isFull(this.current);
  }

  /**
   * Adapts the log to its disk. While that is short of room, the log has small files and no spares.
   * @param maxFileBytes the size from which a file gets no more records, if the disk is small
   */
  async fit(maxFileBytes: number, hasRoom: boolean): Promise<void> {
    this.maxFileBytes = Math.max(FIRST_FILE_BYTES, maxFileBytes);
    this.supply.hasRoom = hasRoom;
    if (hasRoom || !this.isRecovered) return;
    if (this.next !== null && this.isWasteful(this.next)) await this.removeNext();
    await this.supply.giveBack([], false);
    if (this.isCurrentObsolete) await this.drop(this.dropped);
  }

  private async removeNext(): Promise<void> {
    const { next } = this;
    this.next = null;
    if (next === null) return;
    await closeSegment(next);
    await this.folder.remove(next.name).catch(() => {});
  }

  /** Closes the files, and syncs nothing. No append may be running. */
  async close(): Promise<void> {
    await this.preparing?.catch(() => {});
    await this.inTurn(async () => {
      const { mark } = this;
      [this.isRecovered, this.current, this.mark] = [false, null, null];
      for (const segment of this.segments.splice(0)) await closeSegment(segment);
      await mark?.close();
      await this.removeNext();
    });
  }
}

async function closeSegment(segment: Segment): Promise<void> {
  const { file } = segment;
  segment.file = null;
  await file?.close().catch(() => {});
}

async function syncSegment(segment: Segment): Promise<void> {
  const { file, end } = segment;
  if (segment.syncedEnd === end) return;
  try {
    // After a failed fsync, the next one would succeed without the bytes that were dropped.
    for (let at = segment.syncedEnd; segment.isDoubted && at < end; at += REWRITE_BYTES)
      await file!.write([await file!.read(at, Math.min(REWRITE_BYTES, end - at))], at, false);
    await file!.sync();
  } catch (error) {
    segment.isDoubted = true;
    throw error;
  }
  segment.isDoubted = false;
  segment.syncedEnd = Math.max(segment.syncedEnd, end);
}
