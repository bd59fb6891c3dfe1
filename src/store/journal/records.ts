/**
 * Encodes and decodes the journal's records. Each record describes one change of the node's data
 * (docs/internals/STORAGE.md, "Formats").
 *
 * A record consists of its length (u32), a kind, and the fields of that kind. Nearly all writes use one of the two
 * *compact* kinds, `OVERWRITE` and `STEP`, which are short forms of a `KEY_EVENT`. A test checks that both forms mean
 * the same event.
 *
 * An event covers the timestamps (`from`, `to`] of its actor. A *chain* is a series of one actor's writes to a key,
 * each of which continues the interval of the write before. A *run* is a series of one actor's increments.
 */
import { ByteReader, type ByteWriter, putU32, TruncatedError, textOf, u32At, u53At } from '../../base/bytes.ts';
import { BYTE_DATABASES } from '../../base/limits.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import type { BulkReader } from '../../crdt/core/bulk-items.ts';
import {
  decodeEvent,
  decodeRefs,
  encodeEvent,
  encodeRefs,
  itemsOfEvent,
  type KeyEvent,
} from '../../crdt/core/event.ts';
import { REGISTER } from '../../crdt/core/kinds.ts';
import { runField, sumPayload } from '../../crdt/state/counter.ts';
import { decodeState, encodeState } from '../../crdt/state/encoding.ts';
import type { Erasure, KeyState } from '../../crdt/state/state.ts';

/** Any write to a key. Fields: db, key, event. */
export const KEY_EVENT = 1;
/**
 * A write of a string that replaces only earlier writes of its own chain. Fields: db, key, actor, to, from, start of
 * the chain, expiry time, value.
 */
export const OVERWRITE = 2;
/** An increment of a counter. Fields: db, key, actor, to, from, start of the run, sum of the run. */
export const STEP = 3;
/** A flush, which deletes all of a database's writes with timestamps up to the flush floor. Fields: db, floor. */
const FLUSH = 4;
/** A `SWAPDB`. Fields: db, db. */
const SWAP = 5;

/** Another replica's state of a key, to be merged into the local state. Fields: db, key, state. */
const STATE = 6;

/** The local removal of a key without a tombstone, as for a stray key or a collected tombstone. Fields: db, key. */
const FORGET = 7;
/** The rollback of some writes to a large key. Fields: db, key, and an `Erasure`. */
const ERASURE = 8;

/**
 * A flag in the kind byte: the record's database numbers have two bytes. Only a single node can have more than 256
 * databases, so such a record is never sent over the bus.
 */
const WIDE_DATABASES = 128;

type Interval = Pick<KeyEvent, 'actor' | 'from' | 'to'>;
type Step = Interval & { runStart: number; sum: number };
type Overwrite = Interval & { start: number; deadline: number; value: string };

export type JournalRecord =
  | { kind: 'forget'; db: number; key: string }
  | { kind: 'erasure'; db: number; key: string; erasure: Erasure }
  | { kind: 'state'; db: number; key: string; state: KeyState }
  | { kind: 'event'; db: number; key: string; event: KeyEvent }
  | ({ kind: 'step'; db: number; key: string } & Step)
  | ({ kind: 'overwrite'; db: number; key: string } & Overwrite)
  | { kind: 'flush'; db: number; floor: number }
  | { kind: 'swap'; a: number; b: number };

function beginRecord(w: ByteWriter, kind: number, db: number, isWide = db >= BYTE_DATABASES): number {
  const at = w.pos;
  w.ensure(7);
  w.pos = at + 4;
  w.buf[w.pos++] = isWide ? kind | WIDE_DATABASES : kind;
  w.buf[w.pos++] = db;
  if (isWide) w.buf[w.pos++] = db >>> 8;
  return at;
}

/** Begins a record for the key buf[start, end). Returns the record's offset, for `finishRecord`. */
export function beginKeyRecord(
  w: ByteWriter,
  kind: number,
  db: number,
  buf: Uint8Array,
  start: number,
  end: number,
): number {
  const at = beginRecord(w, kind, db);
  w.varint(end - start);
  w.copy(buf, start, end);
  return at;
}

/** Writes the actor and the three timestamps that follow the key in both compact kinds. */
function putTimestamps(w: ByteWriter, actor: number, to: number, from: number, start: number): void {
  w.rawStr(actorName(actor));
  w.u53(to);
  w.u53(from);
  w.u53(start);
}

/** Removes the records of writes to keys from `offset` on. Other records, such as a flush or a swap, stay. */
export function dropWrites(w: ByteWriter, offset: number): void {
  const { buf, pos: end } = w;
  w.pos = offset;
  for (let at = offset; at < end;) {
    const next = at + 4 + buf.readUInt32LE(at);
    const kind = buf[at + 4] & ~WIDE_DATABASES;
    if (kind !== KEY_EVENT && kind !== OVERWRITE && kind !== STEP) w.pos += buf.copy(buf, w.pos, at, next);
    at = next;
  }
}

export function finishRecord(w: ByteWriter, at: number): void {
  putU32(w.buf, at, w.pos - at - 4);
}

export function recordEvent(w: ByteWriter, db: number, key: string, event: KeyEvent): void {
  const at = beginRecord(w, KEY_EVENT, db);
  w.str(key);
  encodeEvent(w, event);
  finishRecord(w, at);
}

/**
 * Writes an `OVERWRITE` record.
 * @param start the start of the chain's interval. It equals `from` if this write begins the chain
 */
export function recordOverwrite(
  w: ByteWriter,
  db: number,
  key: string,
  actor: number,
  to: number,
  from: number,
  start: number,
  deadline: number,
  value: string,
): void {
  const at = beginRecord(w, OVERWRITE, db);
  w.str(key);
  putTimestamps(w, actor, to, from, start);
  w.varint(deadline);
  w.rawStr(value);
  finishRecord(w, at);
}

/** Like `recordOverwrite`, but takes the key and the value as ranges of `buf`. */
export function recordOverwriteBytes(
  w: ByteWriter,
  db: number,
  buf: Uint8Array,
  keyStart: number,
  keyEnd: number,
  actor: number,
  to: number,
  from: number,
  start: number,
  deadline: number,
  valueStart: number,
  valueEnd: number,
): void {
  const at = beginKeyRecord(w, OVERWRITE, db, buf, keyStart, keyEnd);
  putTimestamps(w, actor, to, from, start);
  w.varint(deadline);
  w.copy(buf, valueStart, valueEnd);
  finishRecord(w, at);
}

/** Appends the compact record of an increment of the key buf[keyStart, keyEnd). */
export function recordStep(
  w: ByteWriter,
  db: number,
  buf: Uint8Array,
  keyStart: number,
  keyEnd: number,
  actor: number,
  to: number,
  from: number,
  runStart: number,
  sum: number,
): void {
  const at = beginKeyRecord(w, STEP, db, buf, keyStart, keyEnd);
  putTimestamps(w, actor, to, from, runStart);
  w.f64(sum);
  finishRecord(w, at);
}

export function recordState(w: ByteWriter, db: number, key: string, state: KeyState): void {
  const at = beginRecord(w, STATE, db);
  w.str(key);
  encodeState(w, state, false);
  finishRecord(w, at);
}

/** Like `recordState`, but takes the state already encoded, as buf[start, end). */
export function recordStateBytes(
  w: ByteWriter,
  db: number,
  key: string,
  buf: Uint8Array,
  start: number,
  end: number,
): void {
  const at = beginRecord(w, STATE, db);
  w.str(key);
  w.copy(buf, start, end);
  finishRecord(w, at);
}

export function recordForget(w: ByteWriter, db: number, key: string): void {
  const at = beginRecord(w, FORGET, db);
  w.str(key);
  finishRecord(w, at);
}

export function recordErasure(w: ByteWriter, db: number, key: string, { seen, added, remainder }: Erasure): void {
  const at = beginRecord(w, ERASURE, db);
  w.str(key);
  seen.encode(w);
  encodeRefs(w, added);
  encodeState(w, remainder, false);
  finishRecord(w, at);
}

export function recordFlush(w: ByteWriter, db: number, floor: number): void {
  const at = beginRecord(w, FLUSH, db);
  w.u53(floor);
  finishRecord(w, at);
}

export function recordSwap(w: ByteWriter, a: number, b: number): void {
  const isWide = Math.max(a, b) >= BYTE_DATABASES;
  const at = beginRecord(w, SWAP, a, isWide);
  w.u8(b & 255);
  if (isWide) w.u8(b >>> 8);
  finishRecord(w, at);
}

/** Expands an `OVERWRITE` record into the event that it stands for. */
export function overwriteEvent(r: Overwrite): KeyEvent {
  return {
    actor: r.actor,
    from: r.from,
    to: r.to,
    covers: r.start < r.from ? Context.of(r.actor, r.start, r.from) : null,
    coversGone: [],
    removes: [],
    adds: [{ field: REGISTER, data: r.value, num: r.deadline, aux: '' }],
  };
}

/** Expands a `STEP` record into the event that it stands for. */
export function stepEvent(r: Step): KeyEvent {
  const field = runField(r.actor, r.runStart);
  return {
    actor: r.actor,
    from: r.from,
    to: r.to,
    covers: null,
    coversGone: [],
    removes: r.from >= r.runStart ? [{ field, actor: r.actor, hlc: r.from }] : [],
    adds: [{ field, ...sumPayload(String(r.sum)), aux: '' }],
  };
}

/** Returns the event of a general or compact write record. */
export function eventOf(r: Extract<JournalRecord, { kind: 'event' | 'overwrite' | 'step' }>): KeyEvent {
  return r.kind === 'event' ? r.event : r.kind === 'step' ? stepEvent(r) : overwriteEvent(r);
}

function readDatabase(r: ByteReader, kind: number): number {
  const low = r.u8();
  return kind & WIDE_DATABASES ? low | (r.u8() << 8) : low;
}

/** Reads the next record. Returns null at the end of the input. */
export function readRecord(r: ByteReader): JournalRecord | null {
  if (r.done) return null;
  const at = r.pos;
  const length = r.u32();
  const end = r.pos + length;
  if (end > r.end) throw new TruncatedError();
  const kind = r.u8();
  const db = readDatabase(r, kind);
  switch (kind & ~WIDE_DATABASES) {
    case KEY_EVENT: {
      const key = r.str();
      return { kind: 'event', db, key, event: decodeEvent(r) };
    }
    case OVERWRITE:
    case STEP: {
      const { buf } = r;
      compact.read(buf, at, end);
      r.pos = end;
      const { actor, to, from, start } = compact;
      const key = textOf(buf, compact.keyStart, compact.keyEnd);
      if (compact.kind === STEP) return { kind: 'step', db, key, actor, to, from, runStart: start, sum: compact.sum };
      const value = textOf(buf, compact.valueStart, end);
      return { kind: 'overwrite', db, key, actor, to, from, start, deadline: compact.deadline, value };
    }
    case STATE: {
      const key = r.str();
      return { kind: 'state', db, key, state: decodeState(r) };
    }
    case FORGET:
      return { kind: 'forget', db, key: r.str() };
    case ERASURE: {
      const key = r.str();
      const erasure = { seen: Context.decode(r), added: decodeRefs(r), remainder: decodeState(r) };
      return { kind: 'erasure', db, key, erasure };
    }
    case FLUSH:
      return { kind: 'flush', db, floor: r.u53() };
    case SWAP:
      return { kind: 'swap', a: db, b: readDatabase(r, kind) };
    default:
      throw new TruncatedError();
  }
}

/**
 * Returns a reader for the items that the record at `start` adds, so that they can be decoded in slices. Returns null
 * unless the record is an event with many items.
 */
export function itemsOfRecord(buf: Buffer, start: number): BulkReader | null {
  if (buf[start + 4] !== KEY_EVENT) return null;
  const r = new ByteReader(buf, start + 6);
  r.str();
  return itemsOfEvent(r);
}

/** The size of a compact record's three timestamps: `to`, `from`, and the start of the chain or run. */
const TIMESTAMPS_BYTES = 3 * 7;
/** The largest valid value of a timestamp's most significant byte. */
const MAX_HIGH_BYTE = 0x1f;

/**
 * A reusable view that reads a compact record in place, without allocating objects or strings. For a record of another
 * kind it provides only the kind, the database, the key (if there is one) and the end.
 */
export class CompactRecord {
  kind = 0;
  db = 0;
  keyStart = 0;
  keyEnd = 0;
  actor = 0;
  to = 0;
  from = 0;
  /** The timestamp at which the overwrite's chain or the counter's run starts. */
  start = 0;
  /** The expiry time and the value's offset, set only for an overwrite. The value extends to `end`. */
  deadline = 0;
  valueStart = 0;
  /** The sum of the counter's run, set only for an increment. */
  sum = 0;
  /** The offset just past the record. */
  end = 0;
  /** The eight bytes of the actor that was looked up last, as two 32-bit words. They save repeating the lookup. */
  private nameLow = 0;
  private nameHigh = 0;

  /** Like `read`, but sets only `kind`, `db`, the key, `to` and `end`, and checks that the rest is well-formed. */
  skim(buf: Buffer, at: number, limit: number): boolean {
    if (at + 6 > limit) throw new TruncatedError();
    const end = at + 4 + u32At(buf, at);
    if (end > limit || end < at + 6) throw new TruncatedError();
    this.end = end;
    const kind = (this.kind = buf[at + 4] & ~WIDE_DATABASES);
    this.db = buf[at + 5];
    let p = at + 6;
    if (kind !== buf[at + 4]) this.db |= buf[p++] << 8;
    if (kind === FLUSH || kind === SWAP) return false;
    p = this.varint(buf, p, end);
    this.keyStart = p;
    if (this.length > end - p) throw new TruncatedError();
    // V8 stores `length` as a double, because it also holds expiry times. Without `| 0` the key's end would be a double
    // too, and so would every offset that is computed from it, in all readers and collections of the process.
    p += this.length | 0;
    this.keyEnd = p;
    if (kind !== OVERWRITE && kind !== STEP) return false;
    p += ACTOR_BYTES;
    if (p + TIMESTAMPS_BYTES > end) throw new TruncatedError();
    // A timestamp has 53 bits in seven bytes, so a larger value means damage.
    if ((buf[p + 6] | buf[p + 13] | buf[p + 20]) > MAX_HIGH_BYTE) throw new TruncatedError();
    this.to = u53At(buf, p);
    p += TIMESTAMPS_BYTES;
    if (kind === STEP) {
      if (p + 8 > end) throw new TruncatedError();
    } else this.varint(buf, p, end);
    return true;
  }

  /** Reads the record at `at`, which must not extend past `limit`. Returns false if its kind is not compact. */
  read(buf: Buffer, at: number, limit: number): boolean {
    if (!this.skim(buf, at, limit)) return false;
    let p = this.keyEnd;
    const low = u32At(buf, p);
    const high = u32At(buf, p + 4);
    if (this.actor === 0 || low !== this.nameLow || high !== this.nameHigh) {
      this.actor = actorNumber(buf.latin1Slice(p, p + ACTOR_BYTES));
      this.nameLow = low;
      this.nameHigh = high;
    }
    p += ACTOR_BYTES;
    this.from = u53At(buf, p + 7);
    this.start = u53At(buf, p + 14);
    p += TIMESTAMPS_BYTES;
    if (this.kind === STEP) this.sum = buf.readDoubleLE(p);
    else {
      this.valueStart = this.varint(buf, p, this.end);
      this.deadline = this.length;
      if (this.start > this.from || this.from >= this.to) throw new TruncatedError();
    }
    return true;
  }

  /** The number that the last call of `varint` decoded. */
  private length = 0;

  /** Decodes a number as `ByteReader.varint` does, and stores it in `length`. Returns the offset after the number. */
  private varint(buf: Buffer, at: number, end: number): number {
    if (at < end && buf[at] < 128) {
      this.length = buf[at];
      return at + 1;
    }
    let v = 0;
    let scale = 1;
    for (let i = 0; i < 8; i++) {
      if (at >= end) throw new TruncatedError();
      const b = buf[at++];
      v += (b & 127) * scale;
      if (b < 128) {
        if (v > Number.MAX_SAFE_INTEGER) throw new TruncatedError();
        this.length = v;
        return at;
      }
      scale *= 128;
    }
    throw new TruncatedError();
  }
}

/** The view that `readRecord` reuses for every compact record. */
const compact = new CompactRecord();
