/**
 * The byte layout of a small collection in a packed record (`packed-records`). As JavaScript objects, such a collection
 * would take a hundred times the size of its fields, and applications keep millions of them, such as a hash per user.
 *
 * A packed collection has one *head*, the entry that holds its type and expiry time. Its items have no siblings, except
 * for the per-actor sums of counters. The items are stored as one B-tree leaf (`crdt/btree/leaf`), whose bytes are
 * copied unchanged when the key is packed or unpacked.
 *
 * The record's header holds one interval of the causal context: the latest range of write timestamps of one actor.
 * `store/in-place/collection-editor` extends that interval and updates the fixed fields below. If other nodes or earlier
 * processes have written the key, the context has further intervals, which this file calls *older*.
 *
 * The value consists of:
 * - the fixed fields, at the offsets below;
 * - if there are older intervals, the sum of their hashes and then the intervals;
 * - the number of items, as a varint that always takes two bytes;
 * - the items.
 */
import { ByteReader, ByteWriter, copyBytes, moveBytes, putU53, u53At } from '../../base/bytes.ts';
import { subtractHash } from '../../base/hash.ts';
import { INLINE_STATE_BYTES, MAX_PACKED_INTERVALS } from '../../base/limits.ts';
import { intervalHash } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { Leaf, lengthBytes, putLength } from '../../crdt/btree/leaf.ts';
import { headField, isLarge, makeHead } from '../../crdt/collections/head.ts';
import { COLLECTIONS } from '../../crdt/collections/index.ts';
import type { EncodedItems } from '../../crdt/core/encoded-items.ts';
import { countEntries, Entry, HLC_BYTES } from '../../crdt/core/entry.ts';
import { Items } from '../../crdt/core/items.ts';
import { COUNTING_TYPES, ITEM_KINDS } from '../../crdt/core/kinds.ts';
import { KeyState } from '../../crdt/state/state.ts';
import type { StoredKey } from './stored-key.ts';
import type { LazyEntries } from './undo-log.ts';

const scratch = ByteWriter.scratch(8192);

/** The offset of the u16 that says where the items begin, relative to the value's start. Byte 0 holds the type. */
export const ITEMS_AT = 1;
/** The offset of a byte that is 1 if the collection is too large for Redis's compact encoding. */
export const LARGE_AT = 3;
/** The offsets of the actor number and the timestamp (the dot) of the collection's head entry. */
export const HEAD_ACTOR_AT = 4;
export const HEAD_AT = 8;
/** The offsets of the state's checksum and of its size in bytes. */
export const SUM_AT = 15;
export const BYTES_AT = 22;
const OLDER_AT = 24;
const HASH_BYTES = 7;
const COUNT_BYTES = 2;
/** The offset at which the items begin if the causal context has no older intervals. */
export const FIRST_ITEMS_AT = OLDER_AT + COUNT_BYTES;

export function u16At(buf: Buffer, at: number): number {
  return buf[at] | (buf[at + 1] << 8);
}

export function putU16(buf: Buffer, at: number, n: number): void {
  buf[at] = n;
  buf[at + 1] = n >>> 8;
}

/** Returns the offset in `buf` of the first item of the packed collection at `start`. */
export function itemsAt(buf: Buffer, start: number): number {
  return start + u16At(buf, start + ITEMS_AT);
}

/** Returns the item count, which is stored in the two bytes before the first item at offset `items`. */
export function countBefore(buf: Buffer, items: number): number {
  return (buf[items - 2] & 127) | (buf[items - 1] << 7);
}

export function putCount(buf: Buffer, items: number, count: number): void {
  buf[items - 2] = (count & 127) | 128;
  buf[items - 1] = count >>> 7;
}

export function headActorAt(buf: Buffer, start: number): number {
  return u16At(buf, start + HEAD_ACTOR_AT) | (u16At(buf, start + HEAD_ACTOR_AT + 2) << 16);
}

export function putHead(buf: Buffer, actor: number, timestamp: number): void {
  putU16(buf, HEAD_ACTOR_AT, actor);
  putU16(buf, HEAD_ACTOR_AT + 2, actor >>> 16);
  putU53(buf, HEAD_AT, timestamp);
}

/** Returns true if the packed collection at `start` stores context intervals besides the one in its record's header. */
export function hasOlderIntervals(buf: Buffer, start: number): boolean {
  return u16At(buf, start + ITEMS_AT) > FIRST_ITEMS_AT;
}

/** Returns the sum of the hashes of the collection's older context intervals. `hasOlderIntervals` must be true. */
export function olderIntervalsHash(buf: Buffer, start: number): number {
  return u53At(buf, start + OLDER_AT);
}

/** Adds the older intervals of the packed collection at `start` to `context`. */
export function addOlderIntervals(context: Context, buf: Buffer, start: number): void {
  const r = new ByteReader(buf, start + OLDER_AT + HASH_BYTES, itemsAt(buf, start) - COUNT_BYTES);
  while (!r.done) context.add(r.varint(), r.u53(), r.u53());
}

/**
 * Returns the offset of the two timestamps (from, to) of the latest interval of `actor` among the collection's older
 * context intervals, or -1 if the actor has none there.
 */
export function olderIntervalAt(buf: Buffer, start: number, actor: number): number {
  const end = itemsAt(buf, start) - COUNT_BYTES;
  let found = -1;
  for (let p = start + OLDER_AT + HASH_BYTES; p < end; p += 2 * HLC_BYTES) {
    let n = buf[p] & 127;
    for (let scale = 128; buf[p++] > 127; scale *= 128) n += (buf[p] & 127) * scale;
    if (n === actor && (found < 0 || u53At(buf, p) > u53At(buf, found))) found = p;
  }
  return found;
}

/** Returns the number of older context intervals that the packed collection at `start` stores. */
export function countOlderIntervals(buf: Buffer, start: number): number {
  const end = itemsAt(buf, start) - COUNT_BYTES;
  let count = 0;
  for (let p = start + OLDER_AT + HASH_BYTES; p < end; p += 2 * HLC_BYTES, count++) while (buf[p++] > 127);
  return count;
}

/**
 * Overwrites an older context interval of `oldActor` with the interval (from, to] of `actor`. Returns false, and
 * changes nothing, if the varints of the two actor numbers differ in length.
 * @param at the offset of the old interval's timestamps
 * @param hash the sum of the older intervals' hashes after the replacement
 */
export function replaceOlderInterval(
  buf: Buffer,
  start: number,
  at: number,
  oldActor: number,
  actor: number,
  from: number,
  to: number,
  hash: number,
): boolean {
  const bytes = lengthBytes(actor);
  if (bytes !== lengthBytes(oldActor)) return false;
  putLength(buf, at - bytes, actor);
  putU53(buf, putU53(buf, at, from), to);
  putU53(buf, start + OLDER_AT, hash);
  return true;
}

/**
 * Returns true if the key holds one small collection and nothing else. A key cannot be packed while it has leftovers of
 * concurrent writes, such as siblings or a second type.
 */
export function canPackCollection({ type, state, deadline }: StoredKey): boolean {
  if (COLLECTIONS[type] === undefined || state === null || !state.isOneCollection) return false;
  // A state larger than INLINE_STATE_BYTES is not packed, because a checkpoint will spread it over several rows.
  if (state.rememberedRemovals !== null || state.rowChanges !== null || INLINE_STATE_BYTES.isExceededBy(state.bytes))
    return false;
  const items = state.itemsOf(type);
  if (items === null || items.leaves.onlyLeaf === null || state.get(headField(type))?.next !== null) return false;
  if (state.count !== items.size + 1 && !COUNTING_TYPES.includes(type)) return false;
  return !MAX_PACKED_INTERVALS.isExceededBy(state.context.size) && state.get(headField(type))?.num === deadline;
}

/**
 * Encodes a collection in the packed layout. The returned buffer is shared, and is valid until the next call.
 * @param latest the index of the context interval that the record's header holds, which is left out here
 */
export function packCollection({ type, state }: StoredKey, latest: number): ByteWriter {
  const w = scratch;
  const s = state!;
  const { leaves } = s.itemsOf(type)!;
  const head = s.get(headField(type))!;
  writeOlderIntervals(w, s.context, latest);
  const b = w.buf;
  b[0] = type;
  putU16(b, ITEMS_AT, w.pos);
  b[LARGE_AT] = isLarge(s, type) ? 1 : 0;
  putHead(b, head.actor, head.hlc);
  putU53(b, SUM_AT, s.checksum());
  putU16(b, BYTES_AT, s.bytes);
  putCount(b, w.pos, leaves.size);
  leaves.onlyLeaf!.encodeRecords(w);
  return w;
}

/** Writes all intervals of `context` but the one at index `latest`, and leaves `w` at the offset of the first item. */
function writeOlderIntervals(w: ByteWriter, context: Context, latest: number): void {
  const { actors, froms, tos } = context;
  w.pos = OLDER_AT;
  if (actors.length > 1) w.u53(subtractHash(context.hash(), intervalHash(actors[latest], froms[latest], tos[latest])));
  for (let i = 0; i < actors.length; i++) {
    if (i === latest) continue;
    w.varint(actors[i]);
    w.u53(froms[i]);
    w.u53(tos[i]);
  }
  w.ensure(COUNT_BYTES);
  w.pos += COUNT_BYTES;
}

/**
 * Replaces the older intervals in a working copy of a packed collection, which begins at offset 0 of the buffer of
 * `items`, and moves the items accordingly. The caller must then store the items' offset and count. Returns the lower
 * bound of the latest interval of `actor`, which is left out because it belongs into the record's header.
 */
export function setOlderIntervals(items: EncodedItems, context: Context, actor: number): number {
  const { buffer, start, end } = items;
  const latest = context.actors.lastIndexOf(actor);
  writeOlderIntervals(scratch, context, latest);
  if (scratch.pos !== start) moveBytes(buffer, scratch.pos, start, end);
  copyBytes(buffer, OLDER_AT, scratch.buf, OLDER_AT, scratch.pos);
  items.set(buffer, scratch.pos, scratch.pos + end - start);
  return context.froms[latest];
}

function leafOf(buf: Buffer, start: number, end: number, isBrief: boolean): Leaf {
  return Leaf.decode(new ByteReader(buf, itemsAt(buf, start) - COUNT_BYTES, end), isBrief);
}

/**
 * Decodes the packed collection in buf[start, end) into a full state.
 * @param context the key's complete causal context, including the older intervals
 */
export function unpackCollection(
  buf: Buffer,
  start: number,
  end: number,
  context: Context,
  deadline: number,
): KeyState {
  const type = buf[start];
  const { field, data, num, aux } = makeHead(type, deadline, buf[start + LARGE_AT] === 1);
  const head = new Entry(field, headActorAt(buf, start), u53At(buf, start + HEAD_AT), data, num, aux);
  const leaf = leafOf(buf, start, end, false);
  const state = KeyState.ofLeaf(context, head, ITEM_KINDS[type], leaf);
  let count = 1;
  for (let i = 0; i < leaf.count; i++) {
    leaf.readRecord(i);
    count += countEntries(leaf);
  }
  state.adoptSums(count, u16At(buf, start + BYTES_AT), u53At(buf, start + SUM_AT));
  return state;
}

/** Returns a copy of the items of the packed collection in buf[start, end), for reading only. */
export function packedItems(buf: Buffer, start: number, end: number): Items {
  return new Items(ITEM_KINDS[buf[start]], leafOf(buf, start, end, true));
}

/** The bytes of a deleted packed collection, kept for the undo log. They are decoded only if the delete is undone. */
export class RemovedCollection implements LazyEntries {
  readonly isEmpty = false;
  readonly entries: () => Entry[];

  constructor(value: Buffer, deadline: number) {
    this.entries = () => [...unpackCollection(value, 0, value.length, new Context(), deadline).entries()];
  }
}
