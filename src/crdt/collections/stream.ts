/**
 * Streams: an item for each entry, whose field is its id. The stream's other facts are items too. They come before all
 * entries, so that the stream grows at its end. A stream exists as long as it has any item.
 *
 * Here an id is a string that sorts like the id: for each of its two numbers the length, then the bytes, the highest
 * first. In a cluster the ids that a node generates end in bits of its actor's name, so that two nodes never generate
 * the same. If clients on two sides of a cut give the same id, both entries stay, the earlier one first: the field of
 * such an entry ends with the event's stamp and actor.
 */
import { ByteWriter } from '../../base/bytes.ts';
import { hash32 } from '../../base/hash.ts';
import { actorName } from '../../causality/actors.ts';
import type { Items } from '../core/items.ts';
import { STREAM_ITEMS } from '../core/kinds.ts';

/** Bytes that sort like ids. */
export type StreamId = string;

const U64 = 2n ** 64n;
export const MAX_U64 = U64 - 1n;
/** The remainder of a generated sequence number by this identifies its node. */
const ACTOR_MARKS = 2 ** 24;

/** The first byte of an id: this plus the length of its first number. So entries come after everything else. */
const ENTRY_FIRST_BYTE = 0x80;
const ENTRIES = STREAM_ITEMS + String.fromCharCode(ENTRY_FIRST_BYTE);
/** Greater than anything that can follow an id. */
const AFTER_ANY_SUFFIX = '\xff';

/** The last generated or given id, if it is not the last entry's. */
export const LAST_ID_FIELD = `${STREAM_ITEMS}\x01`;
/** The highest id that XDEL has removed. */
export const MAX_DELETED_FIELD = `${STREAM_ITEMS}\x02`;
/** The number of removed entries, a counter. */
export const REMOVED_COUNT_FIELD = `${STREAM_ITEMS}\x03`;

// ---------------------------------------------------------------------- ids

const scratch = new ByteWriter(1024);

/** A part of an id. Operations on a bigint take ten times as long, so usual values are numbers. */
type IdPart = bigint | number;

function putNumber(n: IdPart, flag: number): void {
  const high = typeof n === 'number' ? Math.floor(n / 2 ** 32) : Number(n >> 32n);
  const low = typeof n === 'number' ? n >>> 0 : Number(BigInt.asUintN(32, n));
  const bytes = high > 0 ? 4 + bytesOf(high) : bytesOf(low);
  scratch.u8(flag + bytes);
  for (let i = bytes - 1; i >= 4; i--) scratch.u8(high >>> (8 * (i - 4)));
  for (let i = Math.min(bytes, 4) - 1; i >= 0; i--) scratch.u8(low >>> (8 * i));
}

/** The length of a 32-bit number without leading zeros. */
function bytesOf(n: number): number {
  return (39 - Math.clz32(n)) >> 3;
}

export function makeId(ms: IdPart, seq: IdPart): StreamId {
  scratch.reset();
  putNumber(ms, ENTRY_FIRST_BYTE);
  putNumber(seq, 0);
  return scratch.latin1();
}

export const FIRST_ID = makeId(0n, 0n);
export const LAST_ID = makeId(MAX_U64, MAX_U64);

/** Returns a bigint only for numbers that a double can't hold. */
function numberAt(s: string, at: number): IdPart {
  const end = at + 1 + (s.charCodeAt(at) & 15);
  if (end - at <= 7) return numberOf(s, at + 1, end);
  return (BigInt(numberOf(s, at + 1, end - 4)) << 32n) + BigInt(numberOf(s, end - 4, end));
}

function numberOf(s: string, from: number, to: number): number {
  let n = 0;
  for (let i = from; i < to; i++) n = n * 256 + s.charCodeAt(i);
  return n;
}

function secondAt(s: string, at: number): number {
  return at + 1 + (s.charCodeAt(at) & 15);
}

export function msOf(id: StreamId): bigint {
  return BigInt(numberAt(id, 0));
}

export function seqOf(id: StreamId): bigint {
  return BigInt(numberAt(id, secondAt(id, 0)));
}

/** By how much the two numbers of an id exceed those of another; roughly, if they are huge. */
export function distanceOf(id: StreamId, from: StreamId): [ms: number, seq: number] {
  const minus = (at: number, fromAt: number) => Number(numberAt(id, at)) - Number(numberAt(from, fromAt));
  return [minus(0, 0), minus(secondAt(id, 0), secondAt(from, 0))];
}

/** An id as clients see it. */
export function idText(id: StreamId): string {
  return `${numberAt(id, 0)}-${numberAt(id, secondAt(id, 0))}`;
}

export function laterId(a: StreamId, b: StreamId): StreamId {
  if (a < b) return b;
  return a;
}

/** The next id; null after the last possible one. */
export function idAfter(id: StreamId): StreamId | null {
  const seq = seqOf(id);
  if (seq < MAX_U64) return makeId(msOf(id), seq + 1n);
  return msOf(id) < MAX_U64 ? makeId(msOf(id) + 1n, 0n) : null;
}

/** The previous id; null before the first possible one. */
export function idBefore(id: StreamId): StreamId | null {
  const seq = seqOf(id);
  if (seq > 0n) return makeId(msOf(id), seq - 1n);
  return msOf(id) > 0n ? makeId(msOf(id) - 1n, MAX_U64) : null;
}

/**
 * Generates an id for this time or, if that is already past, right after the last one.
 * @param fixed the client has given the ms, so later ones are not allowed
 * @param actor identifies this node; 0 if it is the only one
 */
export function generateId(last: StreamId, ms: IdPart, fixed: boolean, actor: number): StreamId | null {
  const step = actor === 0 ? 1 : ACTOR_MARKS;
  const mark = actor === 0 ? 0 : hash32(actorName(actor)) % step;
  const lastMs = numberAt(last, 0);
  if (ms > lastMs) return makeId(ms, mark);
  if (fixed && ms < lastMs) return null;
  const seq = numberAt(last, secondAt(last, 0));
  if (typeof seq === 'number') return makeId(lastMs, seq - (seq % step) + step + mark);
  const next = seq - (seq % BigInt(step)) + BigInt(step + mark);
  if (next < U64) return makeId(lastMs, next);
  return fixed || lastMs === MAX_U64 ? null : makeId(BigInt(lastMs) + 1n, mark);
}

// ---------------------------------------------------------------------- entries

/**
 * The field of an entry. @param tie distinguishes it from another entry with the same id, which a client elsewhere may
 * have given
 */
export function entryField(id: StreamId, tie = ''): string {
  scratch.reset();
  scratch.rawStr(STREAM_ITEMS);
  scratch.rawStr(id);
  scratch.rawStr(tie);
  return scratch.latin1();
}

export function isEntry(field: string): boolean {
  return field.charCodeAt(1) >= ENTRY_FIRST_BYTE;
}

/** The id in an entry's field. */
export function idIn(field: string): StreamId {
  return field.slice(1, secondAt(field, secondAt(field, 1)));
}

/** Writes an entry's fields and values: their number, then each with its length. */
export function encodeParts(parts: readonly string[]): string {
  let bytes = 0;
  for (const part of parts) bytes += part.length;
  const w = bytes < scratch.buf.length ? scratch : new ByteWriter(bytes);
  w.reset();
  w.varint(parts.length);
  for (const part of parts) w.str(part);
  return w.latin1();
}

/** The same for a command's arguments from `first` on. @param bytes their length together */
export function encodeArguments(
  argv: { write(w: ByteWriter, first: number): void },
  first: number,
  bytes: number,
): string {
  const w = bytes < scratch.buf.length ? scratch : new ByteWriter(bytes);
  w.reset();
  argv.write(w, first);
  return w.latin1();
}

/** Reads them again. Slicing a string is faster than slicing bytes. */
export function decodeParts(data: string): string[] {
  let at = 0;
  const varint = () => {
    let n = 0;
    for (let scale = 1; ; scale *= 128) {
      const b = data.charCodeAt(at++);
      n += (b & 127) * scale;
      if (b < 128) return n;
    }
  };
  const parts: string[] = new Array(varint());
  for (let i = 0; i < parts.length; i++) {
    const n = varint();
    parts[i] = data.slice(at, at + n);
    at += n;
  }
  return parts;
}

// ---------------------------------------------------------------------- a stream as it is

/** The rank of the first entry. */
export function firstRank(items: Items): number {
  return items.rank(ENTRIES);
}

export function lengthOf(items: Items): number {
  return items.size - firstRank(items);
}

/** The rank of the first entry with this id or a later one. */
export function rankOf(items: Items, id: StreamId): number {
  return items.rank(entryField(id));
}

/** The rank of the first entry with a later id. */
export function rankAfter(items: Items, id: StreamId): number {
  return items.rank(entryField(id, AFTER_ANY_SUFFIX));
}

/** The id of the last entry; null if there is none. */
export function topId(items: Items): StreamId | null {
  const last = items.fieldAt(items.size - 1);
  return last !== null && isEntry(last) ? idIn(last) : null;
}

/** The id of the first entry; null if there is none. */
export function bottomId(items: Items): StreamId | null {
  const first = items.fieldAt(firstRank(items));
  return first === null ? null : idIn(first);
}

/** `LAST_ID_FIELD` sorts before all other items. */
function hasLast(items: Items): boolean {
  const { buffer, fieldAt } = items.leaves.leafAtRank(0)!;
  return buffer[fieldAt + 1] === LAST_ID_FIELD.charCodeAt(1);
}

/** The last generated or given id. */
export function lastIdOf(items: Items | null): StreamId {
  const top = items === null ? null : topId(items);
  if (top !== null && !hasLast(items!)) return top;
  const kept = items?.get(LAST_ID_FIELD)?.data ?? FIRST_ID;
  return top === null ? kept : laterId(top, kept);
}

export function maxDeletedOf(items: Items): StreamId {
  return items.get(MAX_DELETED_FIELD)?.data ?? FIRST_ID;
}

/** The number of removed entries. */
export function removedCountOf(items: Items | null): number {
  return Number(items?.get(REMOVED_COUNT_FIELD)?.data ?? 0);
}
