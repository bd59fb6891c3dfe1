/**
 * An append-only log of numbered records with checksums, in a series of plain files (docs/internals/STORAGE.md#logs).
 * The journal has one such log, and the key groups share another.
 *
 * Invariants:
 * - Neither a record nor the mark claims that a record is synced before it is. So a missing record is *damage* if
 *   anything makes that claim for it. Otherwise the log has a *torn end*, as a power cut leaves it.
 * - No sound record lies behind the end. A start cuts such records off, and a failed write ends its file.
 * - After a failed fsync, nothing more counts as synced until the unsynced records have gone from memory into a new
 *   file. The system reports lost bytes only once, so another fsync of the old file would prove nothing.
 * - A file is removed or used again only after a synced mark has declared its records obsolete.
 */

import { assert } from '../../base/assert.ts';
import { copyBytes, workBuffer } from '../../base/bytes.ts';
import { sumOf } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { Turns } from '../../base/turns.ts';
import type { Random } from '../../ports/clock.ts';
import type { LogFolder, PlainFile } from '../../ports/log-folder.ts';
import { FileSupply } from './file-supply.ts';
import {
  COPIED_BYTES,
  type EachRecord,
  encodeRecords,
  HEADER_BYTES,
  lengthOf,
  MARK_BYTES,
  markName,
  type NewRecord,
  putHeader,
  putMark,
  readMark,
  readRecords,
  recordFiles,
} from './format.ts';
import { Recovery } from './recovery.ts';
import { FIRST_FILE_BYTES, Segment } from './segment.ts';
import { UnsyncedRecords } from './unsynced-records.ts';

/** Each file takes `GROWTH` times as many bytes as the one before, up to `FILE_BYTES`. */
const GROWTH = 4;
const FILE_BYTES = tunable('log-file-bytes', 8 * 1024 * 1024, 256);
/** Files are not filled in advance for records above this size, because that would take longer than it saves. */
const SHORT_RECORD_BYTES = 64 * 1024;
/** `appendNow` writes at most this many bytes, which takes well under a millisecond. */
const MAX_NOW_BYTES = tunable('log-direct-bytes', 1024 * 1024, 64);
const NO_PARTS: readonly Buffer[] = [];

/** A place at which the log ends although it has had more records. */
export interface Hole {
  readonly isDamage: boolean;
  /** True if the disk can't read a part of what lies behind the last record. */
  readonly isUnreadable: boolean;
  /** The last record before the hole, and the number of sound records behind it. */
  readonly last: number;
  readonly recordsBehind: number;
  /** The file that is about to be cut, followed by those that are about to be removed. */
  readonly files: readonly string[];
}

export class RecordLog {
  /** True if each append is synced before it resolves. */
  syncsEach = false;
  /** The numbers of the last record, and of the last one that is obsolete. */
  last = 0;
  dropped = 0;
  /** Is called with the error of each failed fsync. The next call of `sync` tries to repair the log. */
  onSyncFailure = (_error: Error) => {};
  private synced = 0;
  private readonly unsynced = new UnsyncedRecords();
  /** True from a failed fsync until `repair` has succeeded. */
  private isDoubted = false;
  /** The files in use, oldest first. */
  private segments: Segment[] = [];
  /** The file that gets the next record. It is null before the first record, after a failed write, and in a repair. */
  private current: Segment | null = null;
  /** The file that will follow it, and the work that makes it. */
  private next: Segment | null = null;
  private preparing: Promise<void> | null = null;
  /** After a failure, the next file is prepared again only when the current one has reached this offset. */
  private retryAt = 0;
  private maxFileBytes = Number.POSITIVE_INFINITY;
  private mark: PlainFile | null = null;
  private isRecovered = false;
  /** The running write of records, or null. */
  private writing: Promise<void> | null = null;
  /** Syncs, drops and closes of files run one after another, and beside the appends. */
  private readonly turns = new Turns();
  private readonly scratch = workBuffer(HEADER_BYTES + COPIED_BYTES);
  private readonly supply: FileSupply;
  private readonly folder: LogFolder;
  private readonly name: string;

  /** @param name the beginning of the name of each file */
  constructor(folder: LogFolder, name: string, random: Random) {
    this.folder = folder;
    this.name = name;
    this.supply = new FileSupply(folder, name, random, this.doubt);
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
    if (this.isDoubted) await this.sync();
    const { last } = this;
    let seen = this.dropped;
    // A repair may move the last records into a new file meanwhile.
    for (let serial = 0; seen < last;) {
      const segment = this.segments.find((one) => one.serial > serial);
      if (segment === undefined) break;
      serial = segment.serial;
      await this.readFile(segment, (record) => {
        if (record.number <= seen || record.number > last || record.previous > seen) return;
        seen = record.number;
        return each(record);
      });
    }
    if (seen < last) throw new Error(`the files of ${this.name} are damaged behind record ${seen}`);
    return last;
  }

  /** Passes on the sound records of the oldest file. No record may be dropped meanwhile. */
  readOldestFile(each: EachRecord): Promise<void> {
    return this.readFile(this.segments[0], each);
  }

  /** Reads nothing behind the end of the records, where a failed write or fsync may have left anything. */
  private async readFile(segment: Segment, each: EachRecord): Promise<void> {
    const file = await this.folder.open(segment.name);
    const size = async () => (segment.isGivenUp && this.isDoubted ? segment.syncedEnd : segment.end);
    const read = (at: number, length: number) => file.read(at, length);
    await readRecords({ size, read }, segment.tag, each).finally(() => file.close());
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
    this.supply.lastSerial = Math.max(found.at(-1)?.serial ?? 0, mark?.firstFile ?? 0);
    const obsolete = found.filter(({ serial }, i) => serial < (mark?.firstFile ?? 0) && i < found.length - 1);
    const recovery = new Recovery(this.folder, mark);
    for (const name of found.slice(obsolete.length)) await recovery.readFile(name, each);
    const { segments, last, recordsBehind, readError } = recovery;
    const isDamage = recovery.lacksSynced || (isEmptied && recovery.isEmpty);
    // Synced records are not cut off for an error that may pass.
    if (readError !== null && (isDamage || mark === null)) throw readError;
    [this.last, this.synced, this.dropped, this.segments] = [last, last, recovery.dropped, segments];
    if (isDamage || recordsBehind > 0 || readError !== null) {
      const cut = segments.slice(
        Math.max(
          0,
          segments.findLastIndex(({ end }) => end > 0),
        ),
      );
      await onHole({
        isDamage,
        isUnreadable: readError !== null,
        last,
        recordsBehind,
        files: cut.map(({ name }) => name),
      });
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

  // ------------------------------------------------------------------ appending

  /** Appends a record of these parts. Calls must not overlap, and the parts must not change until the call settles. */
  append(number: number, parts: readonly Buffer[]): Promise<void> {
    return this.appendAll([{ number, parts }]);
  }

  /** Appends records with one write, under the rules of `append`. */
  async appendAll(records: readonly NewRecord[]): Promise<void> {
    const length = sumOf(records, ({ parts }) => HEADER_BYTES + lengthOf(parts));
    const isSynced = this.syncsEach || !this.unsynced.hasRoomFor(length);
    if (isSynced && (this.synced < this.last || this.isDoubted)) await this.sync();
    while (this.current === null) {
      await this.turns.last;
      if (this.isDoubted) await this.sync();
      else if (this.current === null) await this.prepare(false);
      this.switchIfDue();
    }
    const segment = this.beginWrite(records[0].number);
    const all = encodeRecords(records, segment.tag, { previous: this.last, synced: this.synced });
    const padding = segment.paddingFor(length);
    if (padding !== null) all.push(padding);
    const syncs = isSynced && !breaks.repliesBeforeSync;
    try {
      await (this.writing = segment.file!.write(all, segment.end, syncs));
    } catch (error) {
      this.abandon(segment);
      throw error;
    } finally {
      this.writing = null;
    }
    this.endWrite(segment, records.at(-1)!.number, length);
    if (syncs) {
      segment.syncedEnd = segment.end;
      this.noteSynced(this.last);
    } else
      for (const { number, parts } of records)
        this.unsynced.add(number, parts.length === 1 ? parts[0] : Buffer.concat(parts), lengthOf(parts));
  }

  /**
   * Appends bytes[0, length) on the calling thread. Returns false if that might block or has failed, and the caller
   * must then use `append` with the same record.
   */
  appendNow(number: number, bytes: Buffer, length: number): boolean {
    if (this.syncsEach || this.current === null || MAX_NOW_BYTES.isExceededBy(length)) return false;
    if (!this.folder.isQuick || !this.unsynced.hasRoomFor(length)) return false;
    const segment = this.beginWrite(number);
    const isCopied = length <= COPIED_BYTES;
    const end = isCopied ? copyBytes(this.scratch, HEADER_BYTES, bytes, 0, length) : HEADER_BYTES;
    const rest = isCopied ? NO_PARTS : [bytes.subarray(0, length)];
    putHeader(this.scratch, end, rest, segment.tag, { number, previous: this.last, synced: this.synced });
    const padding = segment.paddingFor(HEADER_BYTES + length);
    try {
      segment.file!.writeNow(this.scratch, end, padding === null ? rest : rest.concat([padding]), segment.end);
    } catch {
      this.abandon(segment);
      return false;
    }
    this.endWrite(segment, number, HEADER_BYTES + length);
    this.unsynced.add(number, bytes, length);
    return true;
  }

  private beginWrite(number: number): Segment {
    assert(this.isRecovered && this.writing === null, 'a log is read first, and then gets one write at a time');
    assert(number > this.last, 'the numbers of records rise');
    this.switchIfDue();
    return this.current!;
  }

  private endWrite(segment: Segment, number: number, length: number): void {
    segment.end += length;
    this.last = segment.last = number;
    if (this.next !== null || this.preparing !== null || segment.end < this.retryAt || this.isDoubted) return;
    const half = this.capacityOf(segment) / 2;
    // No append waits for the next file. If that is late, the current one grows.
    if (segment.end >= half)
      this.prepare(this.syncsEach && length <= SHORT_RECORD_BYTES).catch(() => (this.retryAt = segment.end + half));
  }

  /** Gives a file no more records after a failed write, and returns the room that this write has taken. */
  private abandon(segment: Segment): void {
    this.current = null;
    segment.isGivenUp = true;
    this.turns
      .run(async () => {
        await segment.file?.truncate(segment.end).catch(() => {});
        await this.closeFinished();
        if (segment.end > 0 || segment === this.segments[0] || !this.segments.includes(segment)) return;
        this.segments = this.segments.filter((other) => other !== segment);
        await this.folder.remove(segment.name);
      })
      .catch(() => {});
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
      const { file, size, ...name } = await this.supply.take(isFilled ? capacity : 0);
      this.next = new Segment(name, file, size, capacity);
    };
    return (this.preparing ??= make().finally(() => (this.preparing = null)));
  }

  private switchIfDue(): void {
    const { current, next } = this;
    if (this.writing !== null || this.isDoubted) return;
    if (next === null || (current !== null && !this.isFull(current))) return;
    this.segments.push(next);
    [this.current, this.next, this.retryAt] = [next, null, 0];
    void this.turns.run(() => this.closeFinished());
  }

  private async closeFinished(): Promise<void> {
    for (const segment of this.segments)
      if (segment !== this.current && segment.syncedEnd === segment.end) await segment.close();
  }

  // ------------------------------------------------------------------ syncing and dropping

  /** Makes all records so far survive a power cut. Appends go on meanwhile, unless the log needs a repair. */
  async sync(): Promise<void> {
    if (!this.isRecovered || (this.synced === this.last && !this.isDoubted)) return;
    await this.turns.run(async () => {
      if (this.isDoubted && this.isRecovered) return this.repair();
      const { last } = this;
      for (const segment of [...this.segments]) {
        const { file, end } = segment;
        if (segment.syncedEnd === end) continue;
        await file!.sync().catch((error) => {
          segment.isGivenUp = true;
          this.doubt(error);
        });
        segment.syncedEnd = Math.max(segment.syncedEnd, end);
      }
      this.noteSynced(last);
      await this.closeFinished();
    });
  }

  /** Takes note of a failed fsync of any of the log's files, or of their folder, and throws its error. */
  private readonly doubt = (error: Error): never => {
    this.isDoubted = true;
    this.onSyncFailure(error);
    throw error;
  };

  /** Writes the unsynced records from memory into a new file, and then cuts them off the files that had them. */
  private async repair(): Promise<void> {
    this.current = null;
    while (this.writing !== null) await this.writing.catch(() => {});
    await this.saveMark();
    while (this.next === null) await this.prepare(false);
    const segment = this.next;
    this.next = null;
    try {
      for (const records of this.unsynced.behind(this.synced)) {
        const all = encodeRecords(records, segment.tag, { previous: segment.last || this.synced, synced: this.synced });
        await segment.file!.write(all, segment.end, false);
        [segment.end, segment.last] = [segment.end + lengthOf(all), records.at(-1)!.number];
      }
      await segment.file!.sync();
    } catch (error) {
      await segment.close();
      await this.folder.remove(segment.name).catch(() => {});
      throw error;
    }
    segment.syncedEnd = segment.end;
    for (const old of this.segments) {
      if (old.syncedEnd === old.end) continue;
      [old.end, old.isGivenUp] = [old.syncedEnd, true];
      await old.file!.truncate(old.end).catch(() => {});
    }
    this.segments.push(segment);
    [this.current, this.retryAt, this.isDoubted] = [segment, 0, false];
    this.noteSynced(this.last);
    await this.closeFinished();
  }

  /** Moves the mark. Nobody waits for that, because the old mark is still true. */
  private noteSynced(number: number): void {
    this.synced = Math.max(this.synced, number);
    this.unsynced.release(this.synced);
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
    // Each save writes the whole mark, so an earlier failure of its fsync leaves nothing behind.
    await this.mark.sync().catch(this.doubt);
  }

  /** Declares the records up to this number obsolete, for good, and gives up the files that have no others. */
  async drop(upTo: number): Promise<void> {
    if (upTo > this.synced) await this.sync();
    await this.turns.run(async () => {
      if (!this.isRecovered) return;
      this.dropped = Math.max(this.dropped, Math.min(upTo, this.synced));
      // Without this, a full file would stay for as long as no record comes.
      if (this.isCurrentObsolete) await this.prepare(false).catch(() => {});
      this.switchIfDue();
      const count = this.segments.findIndex((one, i, all) => one.last > this.dropped || i === all.length - 1);
      const obsolete = this.segments.splice(0, count);
      for (const segment of obsolete) await segment.close();
      await this.saveMark().catch((error) => {
        this.segments = obsolete.concat(this.segments);
        throw error;
      });
      await this.supply.giveBack(
        obsolete.map(({ name }) => name),
        obsolete.every(
          ({ end, isGivenUp }) => !isGivenUp && end <= 2 * this.capacityOf({ capacity: FILE_BYTES.value }),
        ),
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
    await next.close();
    await this.folder.remove(next.name).catch(() => {});
  }

  // ------------------------------------------------------------------ files that are taken away

  /**
   * Resolves with the name of a file that another program has deleted, moved, replaced or emptied, or with null. Writes
   * to such a file still succeed, but no start would find them.
   */
  async findLostFile(): Promise<string | null> {
    const { folder, mark } = this;
    const inUse = () => this.segments.concat(this.next ?? []).filter(({ isLost }) => !isLost);
    const segments = inUse();
    // An error says nothing about the file.
    const [hasMark, areInPlace] = await Promise.all([
      mark === null ||
        folder.inspect(markName(this.name), 0, 0).then(
          (found) => found?.id === mark.id,
          () => true,
        ),
      Promise.all(segments.map((segment) => segment.isInPlace(folder).catch(() => true))),
    ]);
    if (!hasMark && mark === this.mark) return markName(this.name);
    // The log itself may have removed a file meanwhile.
    const stillInUse = new Set(inUse());
    return segments.find((segment, i) => !areInPlace[i] && stillInUse.has(segment))?.name ?? null;
  }

  /** Goes on in a new file and with a new mark, so that a start finds a whole log once the old files are dropped. */
  async leaveFiles(): Promise<void> {
    await this.turns.run(async () => {
      if (!this.isRecovered) return;
      const { mark } = this;
      [this.isDoubted, this.mark] = [true, null];
      for (const segment of this.segments) segment.isLost = segment.isGivenUp = true;
      await mark?.close();
      await this.preparing?.catch(() => {});
      await this.removeNext();
      await this.supply.giveBack([], false);
    });
    await this.sync();
  }

  /** Closes the files, and syncs nothing. No append may be running. */
  async close(): Promise<void> {
    await this.preparing?.catch(() => {});
    await this.turns.run(async () => {
      const { mark } = this;
      [this.isRecovered, this.isDoubted, this.current, this.mark] = [false, false, null, null];
      this.unsynced.release(this.last);
      for (const segment of this.segments.splice(0)) await segment.close();
      await mark?.close();
      await this.removeNext();
    });
  }
}
