/**
 * Encodes and decodes the files of a log (docs/internals/STORAGE.md#logs): their names, their records and the mark.
 *
 * Each use of a file has a random *tag*, which is part of the file's name and of each record. So a rename voids all
 * records of a file, a reader can find the next record behind a bad one, and no client can forge a record in a value.
 */
import { crc32 } from 'node:zlib';
import { putU32, putU53, u32At, u53At } from '../../base/bytes.ts';
import { crcOf } from '../../base/hash.ts';
import { sumOf } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Random } from '../../ports/clock.ts';
import type { PlainFile } from '../../ports/log-folder.ts';

const TAG_BYTES = 8;
/** The offsets of a record's fields. The checksum comes first, and covers all the rest. */
const TAG_AT = 4;
const LENGTH_AT = TAG_AT + TAG_BYTES;
const NUMBER_AT = LENGTH_AT + 4;
const PREVIOUS_AT = NUMBER_AT + 7;
const SYNCED_AT = PREVIOUS_AT + 7;
export const HEADER_BYTES = SYNCED_AT + 7;
export const MARK_BYTES = 4 + 3 * 7;
/** A file is read in pieces of this many bytes, or of one record. */
const READ_BYTES = 256 * 1024;
/** A record up to this size is copied behind its header, so that it needs one checksum and is one part of a write. */
export const COPIED_BYTES = 16 * 1024;

export interface FileName {
  readonly name: string;
  /** The files of a log are numbered in the order of their records. */
  readonly serial: number;
  readonly tag: Buffer;
}

/** The numbers in a record's header. */
export interface Numbers {
  /** Numbers rise along the log, but need not be consecutive. */
  readonly number: number;
  /** The number of the record before this one, which reveals a hole. */
  readonly previous: number;
  /** The last record that was synced when this one was written. A hole up to there is damage. */
  readonly synced: number;
}

export interface LogRecord extends Numbers {
  readonly bytes: Buffer;
  /** The offsets in the file at which the header begins, and at which the bytes end. */
  readonly at: number;
  readonly end: number;
}

export type EachRecord = (record: LogRecord) => Promise<void> | void;
export type ReadableFile = Pick<PlainFile, 'size' | 'read'>;

/** A record that is about to be written. Its bytes are the parts, one behind the other. */
export interface NewRecord {
  readonly number: number;
  readonly parts: readonly Buffer[];
}

/** The *mark* holds what the records can't say about themselves. It may be behind the truth, but is never ahead. */
export interface Mark {
  /** The last record that is synced, which reveals a lost end. */
  readonly synced: number;
  /** The last record that is obsolete, and the serial of the first file that is not. */
  readonly dropped: number;
  readonly firstFile: number;
}

export const markName = (log: string) => `${log}.mark`;

export function newFileName(log: string, serial: number, random: Random): FileName {
  const tag = Buffer.from(random.bytes(TAG_BYTES));
  return { name: `${log}-${serial}-${tag.toString('hex')}.log`, serial, tag };
}

/** Returns those of a folder's files that hold records of the log, oldest first. */
export function recordFiles(log: string, names: readonly string[]): FileName[] {
  return names
    .flatMap((name) => {
      const found = name.startsWith(log) ? /^-(\d+)-([0-9a-f]{16})\.log$/.exec(name.slice(log.length)) : null;
      return found === null ? [] : [{ name, serial: Number(found[1]), tag: Buffer.from(found[2], 'hex') }];
    })
    .sort((a, b) => a.serial - b.serial);
}

/** Returns those of a folder's files that belong to the log, with the mark last. */
export function logFiles(log: string, names: readonly string[]): string[] {
  return [...recordFiles(log, names).map(({ name }) => name), ...names.filter((name) => name === markName(log))];
}

/** Writes the header of a record whose bytes are buf[HEADER_BYTES, end), followed by the parts in `rest`. */
export function putHeader(buf: Buffer, end: number, rest: readonly Buffer[], tag: Buffer, numbers: Numbers): void {
  let length = end - HEADER_BYTES;
  for (const part of rest) length += part.length;
  buf.set(tag, TAG_AT);
  putU32(buf, LENGTH_AT, length);
  putU53(buf, NUMBER_AT, numbers.number);
  putU53(buf, PREVIOUS_AT, numbers.previous);
  putU53(buf, SYNCED_AT, numbers.synced);
  let crc = crcOf(buf, TAG_AT, end);
  for (const part of rest) if (part.length > 0) crc = crc32(part, crc);
  putU32(buf, 0, crc);
}

export const lengthOf = (parts: readonly Buffer[]) => sumOf(parts, (part) => part.length);

/**
 * Returns the parts of one write of these records.
 * @param before what the header of the first record says about the earlier records
 */
export function encodeRecords(records: readonly NewRecord[], tag: Buffer, before: Omit<Numbers, 'number'>): Buffer[] {
  const isCopied = records.map(({ parts }) => lengthOf(parts) <= COPIED_BYTES);
  const copiedBytes = records.reduce((sum, { parts }, i) => sum + (isCopied[i] ? lengthOf(parts) : 0), 0);
  const buf = Buffer.allocUnsafe(records.length * HEADER_BYTES + copiedBytes);
  const all: Buffer[] = [];
  let [from, at, previous] = [0, 0, before.previous];
  for (const [i, { number, parts }] of records.entries()) {
    const record = buf.subarray(at);
    let end = HEADER_BYTES;
    if (isCopied[i]) for (const part of parts) end += part.copy(record, end);
    putHeader(record, end, isCopied[i] ? [] : parts, tag, { number, previous, synced: before.synced });
    [at, previous] = [at + end, number];
    if (isCopied[i]) continue;
    all.push(buf.subarray(from, at));
    for (const part of parts) all.push(part);
    from = at;
  }
  if (from < at) all.push(buf.subarray(from, at));
  return all;
}

/** Returns true if these bytes begin like a record of the file with this tag. */
export function hasTag(bytes: Buffer, tag: Buffer): boolean {
  return tag.equals(bytes.subarray(TAG_AT, LENGTH_AT));
}

/** Passes on all sound records of a file in order, including those behind a bad one. Their bytes stay valid. */
export async function readRecords(file: ReadableFile, tag: Buffer, each: EachRecord, from = 0): Promise<void> {
  const [low, high] = [u32At(tag, 0), u32At(tag, 4)];
  let size = await file.size();
  /** `buf` holds the file's bytes from the offset `base` on. */
  let buf: Buffer = Buffer.alloc(0);
  let base = 0;
  for (let at = from, needed = HEADER_BYTES; at + HEADER_BYTES <= size;) {
    if (at + needed > base + buf.length) {
      const length = Math.min(size - at, Math.max(needed, READ_BYTES));
      [buf, base] = [await file.read(at, length), at];
      if (buf.length < length) [size, needed] = [at + buf.length, HEADER_BYTES];
      continue;
    }
    needed = HEADER_BYTES;
    const start = at - base;
    const end = start + HEADER_BYTES + u32At(buf, start + LENGTH_AT);
    const isTagged = u32At(buf, start + TAG_AT) === low && u32At(buf, start + TAG_AT + 4) === high;
    const isCandidate = (isTagged || breaks.readsReusedFiles) && base + end <= size;
    if (isCandidate && end > buf.length) needed = end - start;
    else if (isCandidate && crcOf(buf, start + TAG_AT, end) === u32At(buf, start)) {
      const pending = each({
        number: u53At(buf, start + NUMBER_AT),
        previous: u53At(buf, start + PREVIOUS_AT),
        synced: u53At(buf, start + SYNCED_AT),
        bytes: buf.subarray(start + HEADER_BYTES, end),
        at,
        end: base + end,
      });
      if (pending !== undefined) await pending;
      at = base + end;
    } else {
      const found = buf.indexOf(tag, start + TAG_AT + 1);
      at = base + (found < 0 ? buf.length - HEADER_BYTES + 1 : found - TAG_AT);
    }
  }
}

export function putMark(buf: Buffer, { synced, dropped, firstFile }: Mark): void {
  putU53(buf, putU53(buf, putU53(buf, 4, synced), dropped), firstFile);
  putU32(buf, 0, crcOf(buf, 4, MARK_BYTES));
}

/** Returns the mark, or null if the file is empty or damaged. */
export async function readMark(file: PlainFile): Promise<Mark | null> {
  const buf = await file.read(0, MARK_BYTES);
  if (buf.length < MARK_BYTES || u32At(buf, 0) !== crcOf(buf, 4, MARK_BYTES)) return null;
  return { synced: u53At(buf, 4), dropped: u53At(buf, 11), firstFile: u53At(buf, 18) };
}
