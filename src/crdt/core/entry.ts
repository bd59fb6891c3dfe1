/**
 * An *entry* is the unit of a key's CRDT state: the payload that one write, identified by its dot, gave to one field.
 * This file defines entries and their two encodings: the canonical encoding, which is hashed and sent to other nodes,
 * and the *record* that stores all entries of a field in a B-tree leaf.
 *
 * A record usually holds the canonical bytes after a tag byte, so the hash can be computed in place. Siblings follow
 * one another in the same record. The field of a list element usually contains the dot already
 * (`crdt/collections/list`), so its record omits the dot, which halves its size.
 */
import { type ByteReader, ByteWriter, f64At, TruncatedError, textOf, u53At } from '../../base/bytes.ts';
import { crcOf, spread52 } from '../../base/hash.ts';
import { ACTOR_BYTES, actorAt, actorName, actorNumber, compareActors } from '../../causality/actors.ts';
import { type Codec, Cursor } from '../btree/btree.ts';
import { PLACE_BYTES, PLACED_ACTOR, timestampAt, timestampIn } from './list-position.ts';

/** The offsets of a leaf record in `buffer`: its start, its field, and the rest (tag byte, dots and payloads). */
export interface RecordView {
  readonly buffer: Buffer;
  readonly recordAt: number;
  readonly fieldAt: number;
  readonly fieldEnd: number;
  readonly restAt: number;
  readonly restEnd: number;
}

export class Entry {
  readonly field: string;
  readonly actor: number;
  readonly hlc: number;
  readonly data: string;
  readonly num: number;
  readonly aux: string;
  /** The next sibling: another live entry of the same field, from a concurrent write. */
  next: Entry | null = null;

  constructor(field: string, actor: number, hlc: number, data: string, num = 0, aux = '') {
    this.field = field;
    this.actor = actor;
    this.hlc = hlc;
    this.data = data;
    this.num = num;
    this.aux = aux;
  }
}

// ---------------------------------------------------------------------- canonical bytes

export const HAS_NUM = 1;
export const HAS_AUX = 2;
export const HLC_BYTES = 7;
export const DOT_BYTES = ACTOR_BYTES + HLC_BYTES;

function payloadFlags(num: number, hasAux: boolean): number {
  // Negative zero is stored explicitly, because a sorted set's score of -0 differs from 0 in replies.
  return (num !== 0 || Object.is(num, -0) ? HAS_NUM : 0) | (hasAux ? HAS_AUX : 0);
}

/** Writes a payload's flags and `num`. The caller then writes `aux`, if any, and `data`, each with a length prefix. */
export function beginPayload(w: ByteWriter, num: number, hasAux: boolean): void {
  const flags = payloadFlags(num, hasAux);
  w.u8(flags);
  if (flags & HAS_NUM) w.f64(num);
}

export function encodePayload(w: ByteWriter, data: string, num: number, aux: string): void {
  beginPayload(w, num, aux !== '');
  if (aux !== '') w.str(aux);
  w.str(data);
}

export function decodePayload(r: ByteReader): { data: string; num: number; aux: string } {
  const flags = r.u8();
  if (flags > (HAS_NUM | HAS_AUX)) throw new TruncatedError();
  const num = flags & HAS_NUM ? r.f64() : 0;
  const aux = flags & HAS_AUX ? r.str() : '';
  return { num, aux, data: r.str() };
}

function encodeWrite(w: ByteWriter, e: Entry): void {
  w.rawStr(actorName(e.actor));
  w.u53(e.hlc);
  encodePayload(w, e.data, e.num, e.aux);
}

export function encodeEntry(w: ByteWriter, e: Entry): void {
  w.str(e.field);
  encodeWrite(w, e);
}

export function decodeEntry(r: ByteReader): Entry {
  const field = r.str();
  const actor = actorNumber(r.rawStr(ACTOR_BYTES));
  const hlc = r.u53();
  const { data, num, aux } = decodePayload(r);
  return new Entry(field, actor, hlc, data, num, aux);
}

const scratch = ByteWriter.scratch(8192);
/** Longer data is hashed in pieces of this many bytes, so that no copy of a whole value is made. */
const HASHED_BYTES = 64 * 1024;

/** Returns the 52-bit hash of an entry's canonical encoding (field, dot and payload). */
export function hashEntry(e: Entry): number {
  const { data } = e;
  const isLong = data.length > HASHED_BYTES;
  scratch.reset();
  encodeEntry(scratch, isLong ? { ...e, data: '' } : e);
  let crc = 0;
  if (isLong) {
    // The encoding ends with the length of the empty data, which the real length replaces.
    scratch.pos--;
    scratch.varint(data.length);
    for (let at = 0; at < data.length; at += HASHED_BYTES) {
      crc = crcOf(scratch.buf, 0, scratch.pos, crc);
      scratch.reset();
      scratch.rawStr(data.slice(at, at + HASHED_BYTES));
    }
  }
  crc = crcOf(scratch.buf, 0, scratch.pos, crc);
  scratch.clear();
  return spread52(crc);
}

/** Returns the same hash as `hashEntry` for an entry that is already encoded in buf[start, end). */
export function hashEncoded(buf: Buffer, start: number, end: number): number {
  return spread52(crcOf(buf, start, end));
}

// ---------------------------------------------------------------------- bytes in a leaf

/** The tag byte after a record's field. `PLAIN` precedes one canonical dot and payload, and `SIBLINGS` several. */
export const PLAIN = 0;
const SIBLINGS = 0x10;
/**
 * The tag of a record whose field contains the dot. The tag includes the payload's flags, and only `num`, `aux` and
 * `data` follow.
 */
export const PLACED = 0x20;

/** Returns the hash of a record's entry without decoding it, or null if the record is not in the `PLAIN` form. */
export function hashInPlace({ buffer, recordAt, fieldEnd, restAt, restEnd }: RecordView): number | null {
  if (buffer[restAt] !== PLAIN) return null;
  return spread52(crcOf(buffer, restAt + 1, restEnd, crcOf(buffer, recordAt, fieldEnd)));
}

/**
 * Writes a record's field and payload, without the dot, as an event's addition is encoded. Returns false and writes
 * nothing if the record has siblings or an `aux`.
 */
export function encodeShown(w: ByteWriter, { buffer, recordAt, fieldEnd, restAt, restEnd }: RecordView): boolean {
  const form = buffer[restAt];
  if (form === PLACED) {
    w.copy(buffer, recordAt, fieldEnd);
    w.u8(0);
    w.varint(restEnd - restAt - 1);
    w.copy(buffer, restAt + 1, restEnd);
    return true;
  }
  const payload = restAt + 1 + ACTOR_BYTES + HLC_BYTES;
  if (form !== PLAIN || buffer[payload] & HAS_AUX) return false;
  w.copy(buffer, recordAt, fieldEnd);
  w.copy(buffer, payload, restEnd);
  return true;
}

/** Compares two entries by timestamp and then by actor name, which orders siblings identically on all nodes. */
export function compareWrites(a: Entry, b: Entry): number {
  return a.hlc - b.hlc || compareActors(a.actor, b.actor);
}

/** Writes all entries of a leaf record in their canonical encoding and order. */
export function encodeRecord(w: ByteWriter, leaf: RecordView): void {
  const { buffer, recordAt, fieldEnd, restAt, restEnd } = leaf;
  if (buffer[restAt] === PLAIN) {
    w.copy(buffer, recordAt, fieldEnd);
    w.copy(buffer, restAt + 1, restEnd);
    return;
  }
  const all: Entry[] = [];
  for (let e: Entry | null = readEntries(leaf, null); e !== null; e = e.next) all.push(e);
  for (const e of all.length === 1 ? all : all.sort(compareWrites)) encodeEntry(w, e);
}

function isPlaced({ field, actor, hlc }: Entry): boolean {
  if (field.length !== PLACE_BYTES || field.charCodeAt(0) !== 76) return false;
  const name = actorName(actor);
  for (let i = 0; i < ACTOR_BYTES; i++) if (field.charCodeAt(PLACED_ACTOR + i) !== name.charCodeAt(i)) return false;
  return timestampIn(field) === hlc;
}

/** The offset of the next byte to decode, shared by the reading functions below. */
let readPosition = 0;

function lengthAt(b: Buffer): number {
  let n = b[readPosition++];
  if (n < 128) return n;
  n &= 127;
  for (let scale = 128; ; scale *= 128) {
    const x = b[readPosition++];
    n += (x & 127) * scale;
    if (x < 128) return n;
  }
}

function textAt(b: Buffer, length: number): string {
  if (length === 0) return '';
  const s = textOf(b, readPosition, readPosition + length);
  readPosition += length;
  return s;
}

/**
 * Decodes the payload at `readPosition`, whose flags have already been read, and returns the complete entry.
 * @param end The offset at which the data ends, or -1 if the data has a length prefix.
 */
function readPayload(b: Buffer, flags: number, end: number, field: string, actor: number, hlc: number): Entry {
  let num = 0;
  if (flags & HAS_NUM) {
    num = f64At(b, readPosition);
    readPosition += 8;
  }
  const aux = flags & HAS_AUX ? textAt(b, lengthAt(b)) : '';
  const length = end < 0 ? lengthAt(b) : end - readPosition;
  return new Entry(field, actor, hlc, textAt(b, length), num, aux);
}

function readWrite(b: Buffer, field: string): Entry {
  const actor = actorAt(b, readPosition);
  const hlc = u53At(b, readPosition + ACTOR_BYTES);
  readPosition += ACTOR_BYTES + HLC_BYTES;
  return readPayload(b, b[readPosition++], -1, field, actor, hlc);
}

/** Returns the offset of a record's `data`, which extends to the record's end, or -1 if the record has siblings. */
export function dataStart({ buffer: b, restAt }: RecordView): number {
  readPosition = restAt;
  const form = b[readPosition++];
  if (form === SIBLINGS) return -1;
  let flags = form;
  if (form === PLAIN) {
    readPosition += ACTOR_BYTES + HLC_BYTES;
    flags = b[readPosition++];
  }
  if (flags & HAS_NUM) readPosition += 8;
  if (flags & HAS_AUX) {
    const length = lengthAt(b);
    readPosition += length;
  }
  if (form === PLAIN) lengthAt(b);
  return readPosition;
}

/** Returns a record's `num` without decoding the entry, or null if the record is not in the `PLAIN` form. */
export function numberIn({ buffer: b, restAt }: RecordView): number | null {
  if (b[restAt] !== PLAIN) return null;
  const payload = restAt + 1 + ACTOR_BYTES + HLC_BYTES;
  return b[payload] & HAS_NUM ? f64At(b, payload + 1) : 0;
}

/** Returns a record's `num` like `numberIn`, but also returns null if the entry has an `aux`. */
export function plainNumber(record: RecordView): number | null {
  const { buffer: b, restAt } = record;
  return b[restAt] === PLAIN && (b[restAt + 1 + ACTOR_BYTES + HLC_BYTES] & HAS_AUX) === 0 ? numberIn(record) : null;
}

/**
 * Returns the combined length of a record's `data` and `aux`. Returns -1 unless the record is a single `PLAIN` entry
 * with the given dot.
 */
export function payloadBytes({ buffer: b, restAt }: RecordView, actor: number, hlc: number): number {
  if (b[restAt] !== PLAIN || actorAt(b, restAt + 1) !== actor || u53At(b, restAt + 1 + ACTOR_BYTES) !== hlc) return -1;
  return contentOf(b, restAt + 1 + DOT_BYTES);
}

/** Returns the combined length of `data` and `aux` in the encoded payload at offset `at`. */
export function contentOf(b: Buffer, at: number): number {
  readPosition = at;
  const flags = b[readPosition++];
  if (flags & HAS_NUM) readPosition += 8;
  let bytes = 0;
  if (flags & HAS_AUX) {
    bytes = lengthAt(b);
    readPosition += bytes;
  }
  return bytes + lengthAt(b);
}

/**
 * Decodes a record, and returns its first entry, which links to its siblings.
 * @param known The record's field if the caller already has it, or null to decode the field too.
 */
export function readEntries(
  { buffer: b, fieldAt, fieldEnd, restAt, restEnd }: RecordView,
  known: string | null,
): Entry {
  const field = known ?? textOf(b, fieldAt, fieldEnd);
  readPosition = restAt;
  const form = b[readPosition++];
  if (form & PLACED)
    return readPayload(b, form, restEnd, field, actorAt(b, fieldAt + PLACED_ACTOR), timestampAt(b, fieldAt));
  const head = readWrite(b, field);
  for (let e = head; readPosition < restEnd; e = e.next) e.next = readWrite(b, field);
  return head;
}

/** Returns true if the context has the dot of one of a record's entries. Only a record with siblings is decoded. */
export function hasDotIn(record: RecordView, context: { has(actor: number, hlc: number): boolean }): boolean {
  const { buffer: b, fieldAt, restAt } = record;
  if (b[restAt] === PLAIN) return context.has(actorAt(b, restAt + 1), u53At(b, restAt + 1 + ACTOR_BYTES));
  if (b[restAt] & PLACED) return context.has(actorAt(b, fieldAt + PLACED_ACTOR), timestampAt(b, fieldAt));
  for (let e: Entry | null = readEntries(record, ''); e !== null; e = e.next)
    if (context.has(e.actor, e.hlc)) return true;
  return false;
}

/** Returns the number of entries (siblings) in a record. */
export function countEntries(record: RecordView): number {
  if (record.buffer[record.restAt] !== SIBLINGS) return 1;
  let count = 0;
  for (let e: Entry | null = readEntries(record, ''); e !== null; e = e.next) count++;
  return count;
}

/** The B-tree codec that stores an entry and all its siblings as one record. */
export const ENTRY_CODEC: Codec<Entry> = {
  fieldOf: (e) => e.field,
  write(w: ByteWriter, head: Entry): void {
    if (head.next !== null) {
      w.u8(SIBLINGS);
      for (let e: Entry | null = head; e !== null; e = e.next) encodeWrite(w, e);
    } else if (isPlaced(head)) {
      const { data, num, aux } = head;
      const flags = payloadFlags(num, aux !== '');
      w.u8(PLACED | flags);
      if (flags & HAS_NUM) w.f64(num);
      if (flags & HAS_AUX) w.str(aux);
      w.rawStr(data);
    } else {
      w.u8(PLAIN);
      encodeWrite(w, head);
    }
  },
  read: readEntries,
};

export const ENTRY_CURSOR = new Cursor<Entry>();
