/**
 * Redis streams, stored as one CRDT item per entry, whose field (sort key) is the entry's id. The stream's metadata is
 * stored in items too. Metadata sorts before all entries, so that the stream grows only at its end. Whether a stream
 * without entries exists is decided in `head.ts`.
 *
 * An id is encoded as a string that sorts like the id: each of its two numbers is a length byte followed by big-endian
 * bytes. In a cluster, the low bits of a generated sequence number are a hash of the node's actor name, which keeps the
 * ids of different nodes apart.
 *
 * If clients on two sides of a network partition supply the same id, both entries are kept, the earlier one first. For
 * this, the field of an entry with a client-supplied id ends with the write's timestamp and actor.
 */
import { ByteWriter } from '../../base/bytes.ts';
import { hash32 } from '../../base/hash.ts';
import { actorName } from '../../causality/actors.ts';
import { numberOfSortable } from '../../causality/dot.ts';
import type { Items } from '../core/items.ts';
import { STREAM_ITEMS } from '../core/kinds.ts';

/** A stream id, encoded as a byte string whose order equals the numeric order of ids. */
export type StreamId = string;

const U64 = 2n ** 64n;
export const MAX_U64 = U64 - 1n;
/** In a cluster, a generated sequence number modulo this value is a hash that identifies the generating node. */
const ACTOR_OFFSETS = 2 ** 24;

/** An encoded id starts with this value plus the byte length of its ms part, so entries sort after all metadata. */
const ENTRY_FIRST_BYTE = 0x80;
const ENTRIES = STREAM_ITEMS + String.fromCharCode(ENTRY_FIRST_BYTE);
/** A suffix that makes a field sort after all entries with the same id, whatever their tie-breakers are. */
const AFTER_ANY_SUFFIX = '\xff';

/** The field of the item that stores the stream's last id, for when the last entry does not have that id. */
export const LAST_ID_FIELD = `${STREAM_ITEMS}\x01`;
/** The field of the item that stores the highest id that `XDEL` has removed. */
export const MAX_DELETED_FIELD = `${STREAM_ITEMS}\x02`;
/** The field of the counter item that stores how many entries have been removed from the stream. */
export const REMOVED_COUNT_FIELD = `${STREAM_ITEMS}\x03`;

// ---------------------------------------------------------------------- ids

const scratch = ByteWriter.scratch(1024);

/** The ms or sequence part of an id. Typical values are numbers, because bigint operations are ten times slower. */
type IdPart = bigint | number;

function putNumber(n: IdPart, flag: number): void {
  const high = typeof n === 'number' ? Math.floor(n / 2 ** 32) : Number(n >> 32n);
  const low = typeof n === 'number' ? n >>> 0 : Number(BigInt.asUintN(32, n));
  const bytes = high > 0 ? 4 + bytesOf(high) : bytesOf(low);
  scratch.u8(flag + bytes);
  for (let i = bytes - 1; i >= 4; i--) scratch.u8(high >>> (8 * (i - 4)));
  for (let i = Math.min(bytes, 4) - 1; i >= 0; i--) scratch.u8(low >>> (8 * i));
}

/** Returns how many bytes a 32-bit number takes without its leading zero bytes. */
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

/** Decodes the id part at offset `at`. Returns a number if the part has at most six bytes, and otherwise a bigint. */
function numberAt(s: string, at: number): IdPart {
  const end = at + 1 + (s.charCodeAt(at) & 15);
  if (end - at <= 7) return numberOfSortable(s, at + 1, end);
  return (BigInt(numberOfSortable(s, at + 1, end - 4)) << 32n) + BigInt(numberOfSortable(s, end - 4, end));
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

/** Returns `id` minus `from`, separately for the ms and sequence parts. The result is approximate for parts > 2^53. */
export function distanceOf(id: StreamId, from: StreamId): [ms: number, seq: number] {
  const minus = (at: number, fromAt: number) => Number(numberAt(id, at)) - Number(numberAt(from, fromAt));
  return [minus(0, 0), minus(secondAt(id, 0), secondAt(from, 0))];
}

/** Formats an id as clients see it: `<ms>-<seq>`. */
export function idText(id: StreamId): string {
  return `${numberAt(id, 0)}-${numberAt(id, secondAt(id, 0))}`;
}

export function laterId(a: StreamId, b: StreamId): StreamId {
  if (a < b) return b;
  return a;
}

/** Returns the smallest id greater than `id`; null if `id` is the highest possible id. */
export function idAfter(id: StreamId): StreamId | null {
  const seq = seqOf(id);
  if (seq < MAX_U64) return makeId(msOf(id), seq + 1n);
  return msOf(id) < MAX_U64 ? makeId(msOf(id) + 1n, 0n) : null;
}

/** Returns the greatest id less than `id`; null if `id` is 0-0. */
export function idBefore(id: StreamId): StreamId | null {
  const seq = seqOf(id);
  if (seq > 0n) return makeId(msOf(id), seq - 1n);
  return msOf(id) > 0n ? makeId(msOf(id) - 1n, MAX_U64) : null;
}

/**
 * Generates an id greater than `last`: at time `ms` if that is later than `last`, and otherwise with a higher sequence
 * number. Returns null if no such id is possible.
 * @param fixed true if the client supplied `ms`, so that the id must have exactly that time
 * @param actor this node's actor, which is hashed into the sequence number; 0 on a single node
 */
export function generateId(last: StreamId, ms: IdPart, fixed: boolean, actor: number): StreamId | null {
  const step = actor === 0 ? 1 : ACTOR_OFFSETS;
  const offset = actor === 0 ? 0 : hash32(actorName(actor)) % step;
  const lastMs = numberAt(last, 0);
  if (ms > lastMs) return makeId(ms, offset);
  if (fixed && ms < lastMs) return null;
  const seq = numberAt(last, secondAt(last, 0));
  if (typeof seq === 'number') return makeId(lastMs, seq - (seq % step) + step + offset);
  const next = seq - (seq % BigInt(step)) + BigInt(step + offset);
  if (next < U64) return makeId(lastMs, next);
  return fixed || lastMs === MAX_U64 ? null : makeId(BigInt(lastMs) + 1n, offset);
}

// ---------------------------------------------------------------------- entries

/**
 * Returns the field (sort key) of the entry with this id.
 * @param tie a tie-breaker that keeps the entry apart from one that a client added elsewhere with the same id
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

/** Returns the id in an entry's field, without any tie-breaker. */
export function idIn(field: string): StreamId {
  return field.slice(1, secondAt(field, secondAt(field, 1)));
}

/** Encodes an entry's field names and values: their count, then each string prefixed with its length. */
export function encodeParts(parts: readonly string[]): string {
  let bytes = 0;
  for (const part of parts) bytes += part.length;
  const w = bytes < scratch.buf.length ? scratch : new ByteWriter(bytes);
  w.reset();
  w.varint(parts.length);
  for (const part of parts) w.str(part);
  return w.latin1();
}

/**
 * Encodes a command's arguments from index `first` on, in the format of `encodeParts`.
 * @param bytes the total length of these arguments
 */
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

/** Decodes the result of `encodeParts`. It works on the string, which is faster to slice than a buffer. */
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

// ---------------------------------------------------------------------- reading a stream

/** Returns the rank of the first entry among the stream's items, which equals the number of metadata items. */
export function firstRank(items: Items): number {
  return items.rank(ENTRIES);
}

export function lengthOf(items: Items): number {
  return items.size - firstRank(items);
}

/** Returns the rank of the first entry whose id is at least `id`. */
export function rankOf(items: Items, id: StreamId): number {
  return items.rank(entryField(id));
}

/** Returns the rank of the first entry whose id is greater than `id`. */
export function rankAfter(items: Items, id: StreamId): number {
  return items.rank(entryField(id, AFTER_ANY_SUFFIX));
}

/** Returns the id of the last entry; null if the stream has no entries. */
export function topId(items: Items): StreamId | null {
  const last = items.fieldAt(items.size - 1);
  return last !== null && isEntry(last) ? idIn(last) : null;
}

/** Returns the id of the first entry; null if the stream has no entries. */
export function bottomId(items: Items): StreamId | null {
  const first = items.fieldAt(firstRank(items));
  return first === null ? null : idIn(first);
}

/** Returns true if the stream has a `LAST_ID_FIELD` item. That item sorts first, so only rank 0 is checked. */
function hasLast(items: Items): boolean {
  const { buffer, fieldAt } = items.leaves.leafAtRank(0)!;
  return buffer[fieldAt + 1] === LAST_ID_FIELD.charCodeAt(1);
}

/** Returns the stream's last id (Redis's `last-generated-id`), even if that entry has been removed. */
export function lastIdOf(items: Items | null): StreamId {
  const top = items === null ? null : topId(items);
  if (top !== null && !hasLast(items!)) return top;
  const kept = items?.get(LAST_ID_FIELD)?.data ?? FIRST_ID;
  return top === null ? kept : laterId(top, kept);
}

export function maxDeletedOf(items: Items): StreamId {
  return items.get(MAX_DELETED_FIELD)?.data ?? FIRST_ID;
}

/** Returns how many entries have been removed from the stream. */
export function removedCountOf(items: Items | null): number {
  return Number(items?.get(REMOVED_COUNT_FIELD)?.data ?? 0);
}
