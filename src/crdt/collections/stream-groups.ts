/**
 * The consumer groups of a stream, which track which entries were delivered to which consumer.
 *
 * A single last-delivered id is not enough, because a merge can add entries below that id. A group's progress is
 * therefore a list of *positions*. A position pairs an id with a causal context, and means that every entry in that
 * context up to that id was delivered. An entry below the last delivered id that no position covers is *late*, and is
 * delivered next. While late entries are being delivered, the group has one position for them and one for the other
 * entries. Each delivery replaces the positions that its node has seen. If two sides of a network partition have both
 * delivered, the positions of both apply.
 *
 * A group's *origin* is the write that created it. Positions name their origin, and are ignored once it is removed, so
 * a delivery cannot revive a group that was destroyed elsewhere. This check skips positions that name no origin, as
 * written by a single node or by 0.4.0. Positions also name the last `XGROUP SETID` that they have seen, and lose
 * against positions that have seen a later one.
 *
 * All this state is stored as items of the stream. `stream-index.ts` keeps an in-memory index over these items.
 */

import { ByteReader, ByteWriter, readList } from '../../base/bytes.ts';
import { actorName } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { afterPrefix } from '../btree/field-set.ts';
import type { Entry } from '../core/entry.ts';
import { listOf } from '../core/item-counter.ts';
import type { Item, Items, ShownItem } from '../core/items.ts';
import { STREAM_ITEMS } from '../core/kinds.ts';
import { bottomId, FIRST_ID, lastIdOf, lengthOf, maxDeletedOf, removedCountOf, type StreamId } from './stream.ts';

// The second byte of an item's field identifies which kind of consumer group state the item holds.
export const ORIGIN = 0x04;
export const GROUP = 0x10;
export const CONSUMER = 0x11;
export const PENDING = 0x12;

/** The value of a group's `entries-read` when the number is unknown. */
export const UNKNOWN_READ_COUNT = -1;
/** The `active` time of a consumer that has not received an entry yet. */
export const NEVER_ACTIVE = -1;

export interface GroupPosition {
  /** The id up to which entries were delivered, provided that `seen` includes them. */
  last: StreamId;
  /** The causal context at the time of delivery. Entries outside this context were not delivered. */
  seen: Context;
  /** The stream's last id, if the position was set beyond it. Entries between the two ids count as delivered. */
  skipsAbove?: StreamId;
}

/** Returns the position of a group that is set to the id `last`, in a stream whose last id is `top`. */
export function positionAt(last: StreamId, seen: Context, top: StreamId): GroupPosition {
  return last > top ? { last, seen, skipsAbove: top } : { last, seen };
}

// ---------------------------------------------------------------------- items

const scratch = ByteWriter.scratch(256);

function fieldOf(kind: number, group: string, rest: string): string {
  scratch.reset();
  scratch.rawStr(STREAM_ITEMS);
  scratch.u8(kind);
  scratch.str(group);
  scratch.rawStr(rest);
  return scratch.latin1();
}

/** Splits the field of a consumer group's item into the group's name and the remainder. */
export function partsOf(field: string): [group: string, rest: string] {
  const r = ByteReader.latin1(field);
  r.skip(2);
  const group = r.str();
  return [group, field.slice(r.pos)];
}

/**
 * Returns the field of the item in which one actor (writing node) stores a group's delivery positions. The item's `num`
 * is the number of entries that the group has read.
 */
export function groupField(group: string, actor: number): string {
  return fieldOf(GROUP, group, actorName(actor));
}

/** Returns the field of the item that records a group's creation. @param origin identifies the creating write */
export function originField(group: string, origin: string): string {
  return fieldOf(ORIGIN, group, origin);
}

/**
 * Identifies the writes that a group's delivery positions are based on. `origin` is the write that created the group,
 * and `setAt` is the last `XGROUP SETID`. Each is '' if there is none.
 */
export interface Lineage {
  origin: string;
  setAt: string;
}

export function encodePositions(positions: readonly GroupPosition[], lineage?: Lineage): string {
  scratch.reset();
  scratch.varint(positions.length);
  for (const { last, seen } of positions) {
    scratch.str(last);
    seen.encode(scratch);
  }
  const skips = positions.some(({ skipsAbove }) => skipsAbove !== undefined);
  if (lineage?.origin || lineage?.setAt || skips) {
    scratch.str(lineage?.origin ?? '');
    scratch.str(lineage?.setAt ?? '');
  }
  if (skips) for (const { last, skipsAbove = last } of positions) scratch.str(skipsAbove);
  return scratch.latin1();
}

export function decodePositions(data: string): Lineage & { positions: GroupPosition[] } {
  const r = ByteReader.latin1(data);
  const positions = readList<GroupPosition>(r, () => ({ last: r.str(), seen: Context.decode(r) }));
  const [origin, setAt] = [r.done ? '' : r.str(), r.done ? '' : r.str()];
  if (!r.done) for (const position of positions) position.skipsAbove = r.str();
  return { positions, origin, setAt };
}

/** Returns the field of a consumer's item. The item's `num` is the time of the consumer's last command. */
export function consumerField(group: string, consumer: string): string {
  return fieldOf(CONSUMER, group, consumer);
}

/** Returns the field of the item for a pending (delivered, unacknowledged) entry. Its `num` is the delivery time. */
export function pendingField(group: string, id: StreamId): string {
  return fieldOf(PENDING, group, id);
}

export interface Delivery {
  consumer: string;
  /** How many times the entry has been delivered. */
  count: number;
}

/**
 * The highest stored delivery count, which `XNACK ... FATAL` sets. A double cannot hold Redis's 64-bit counts, so
 * stored counts from 2^52 up to this value represent counts just below 2^63.
 */
export const MAX_DELIVERIES = Number.MAX_SAFE_INTEGER;
const HIGH_COUNTS = 2 ** 52;
const HIGH_OFFSET = 2n ** 63n - 2n ** 53n;

export function shownCount(count: number): number | bigint {
  return count < HIGH_COUNTS ? count : BigInt(count) + HIGH_OFFSET;
}

export function storedCount(count: bigint): number {
  if (count < HIGH_COUNTS) return Number(count);
  return Math.min(MAX_DELIVERIES, Math.max(HIGH_COUNTS - 1, Number(count - HIGH_OFFSET)));
}

/**
 * Returns the delivery time to store for an entry that `XNACK` has released. It is earlier than any real time.
 * @param turn orders the released entries among themselves
 */
export function releaseTime(turn: number): number {
  return turn - Number.MAX_SAFE_INTEGER;
}

/** Returns true if a pending entry was released by `XNACK`, so that no consumer owns it. */
export function isReleased({ data, num }: Item): boolean {
  return num <= 0 && decodeDelivery(data).consumer === '';
}

export function encodeDelivery({ consumer, count }: Delivery): string {
  scratch.reset();
  scratch.varint(Math.min(count, MAX_DELIVERIES));
  scratch.rawStr(consumer);
  return scratch.latin1();
}

export function decodeDelivery(data: string): Delivery {
  const r = ByteReader.latin1(data);
  const count = r.varint();
  return { count, consumer: data.slice(r.pos) };
}

/** Returns the entry id in the field of a pending entry's item. */
export function pendingId(field: string): StreamId {
  return partsOf(field)[1];
}

/**
 * Encodes a consumer's `active` time as the data of its item. The data is empty if that time equals `seen`, which the
 * item stores in its `num`.
 */
export function encodeActivity(seen: number, active: number): string {
  return active === seen ? '' : String(active);
}

/** Returns the rank range [from, to) of one kind of a group's items. */
export function ranksOf(items: Items, kind: number, group: string): [from: number, to: number] {
  const prefix = fieldOf(kind, group, '');
  return [items.rank(prefix), items.rank(afterPrefix(prefix))];
}

/** Returns the rank range [from, to) of one kind of items, of all groups. */
export function ranksOfKind(items: Items, kind: number): [from: number, to: number] {
  const prefix = STREAM_ITEMS + String.fromCharCode(kind);
  return [items.rank(prefix), items.rank(afterPrefix(prefix))];
}

/** Visits the items in a range of ranks, until `visit` returns false. */
export function eachInRanks(items: Items, [rank, end]: [number, number], visit: (item: ShownItem) => unknown): void {
  if (rank < end) items.walk(rank, 1, (item) => visit(item) !== false && ++rank < end);
}

/** Returns true if the stream holds the delivery positions of any group. */
export function hasGroupItems(items: Items): boolean {
  const [from, to] = ranksOfKind(items, GROUP);
  return from < to;
}

/** Returns the rank ranges of all items of a group, in ascending order. */
export function groupRanks(items: Items, group: string): [from: number, to: number][] {
  return [ORIGIN, GROUP, CONSUMER, PENDING].map((kind) => ranksOf(items, kind, group));
}

/**
 * Returns a test for the items of groups that do not exist. The test is true if an entry is known to belong to a
 * destroyed group. The proof is a delivery whose writer had the entry, and had seen nothing that `context` lacks.
 */
export function leftoversIn(items: Items, context: Context): (e: Entry) => boolean {
  const proven = new Map<string, Context>();
  const provenFor = (group: string) => {
    const writes = new Context();
    for (let [rank, end] = ranksOf(items, GROUP, group); rank < end; rank++)
      for (const { actor, hlc, data } of listOf(items.entry(items.fieldAt(rank)!))) {
        const { positions } = decodePositions(data);
        if (!positions.every(({ seen }) => context.covers(seen))) continue;
        for (const { seen } of positions) writes.join(seen);
        writes.add(actor, hlc - 1, hlc);
      }
    return writes;
  };
  return ({ field, actor, hlc }) => {
    if (![ORIGIN, GROUP, CONSUMER, PENDING].includes(field.charCodeAt(1))) return false;
    const [group] = partsOf(field);
    return proven.getOrInsertComputed(group, () => provenFor(group)).has(actor, hlc);
  };
}

/** Returns the rank range [from, to) of the items for a group's pending entries. */
export function pendingRanks(items: Items, group: string): [from: number, to: number] {
  return ranksOf(items, PENDING, group);
}

// ---------------------------------------------------------------------- entries read, and lag

/** A summary of a stream's entries that is available without scanning them. */
export interface StreamExtent {
  length: number;
  /** The number of entries ever added to the stream, including removed entries. */
  added: number;
  first: StreamId;
  last: StreamId;
  /** The highest id that XDEL has removed. */
  deleted: StreamId;
}

export function extentOf(items: Items): StreamExtent {
  const length = lengthOf(items);
  return {
    length,
    added: length + removedCountOf(items),
    first: bottomId(items) ?? FIRST_ID,
    last: lastIdOf(items),
    deleted: maxDeletedOf(items),
  };
}

/**
 * Computes a consumer group's `entries-read` and `lag` as Redis does. The results are exact as long as no entry was
 * deleted from the middle of the stream.
 */
export class EntryCounts {
  readonly extent: StreamExtent;

  constructor(extent: StreamExtent) {
    this.extent = extent;
  }

  /** Returns true if the stream is not empty and `XDEL` has removed an entry with an id of at least `from`. */
  private hasGaps(from: StreamId): boolean {
    if (this.extent.length === 0 || this.extent.deleted === FIRST_ID) return false;
    return from <= this.extent.deleted;
  }

  /** Returns the number of entries ever added up to and including `id`, or `UNKNOWN_READ_COUNT`. */
  addedUpTo(id: StreamId): number {
    const { length, added, first, last, deleted } = this.extent;
    if (added === 0) return 0;
    if (id === last || (length === 0 && id < last)) return added;
    if (id !== FIRST_ID && id < deleted) return UNKNOWN_READ_COUNT;
    if (id > last || (deleted !== FIRST_ID && deleted >= first)) return UNKNOWN_READ_COUNT;
    if (id < first) return added - length;
    return id === first ? added - length + 1 : UNKNOWN_READ_COUNT;
  }

  /** Returns a group's new `entries-read` after `id` is delivered, given its previous count and last delivered id. */
  readAfter(read: number, last: StreamId, id: StreamId): number {
    if (read !== UNKNOWN_READ_COUNT && last >= this.extent.first && !this.hasGaps(last)) return read + 1;
    return this.extent.added > 0 ? this.addedUpTo(id) : read;
  }

  /** Returns the number of entries that the group has yet to read; null if the number is unknown. */
  lag({ last, entriesRead }: { last: StreamId; entriesRead: number }): number | null {
    if (this.extent.length === 0 || (last < this.extent.first && this.extent.deleted < this.extent.first))
      return this.extent.length;
    const done = entriesRead !== UNKNOWN_READ_COUNT && !this.hasGaps(last) ? entriesRead : this.addedUpTo(last);
    return done === UNKNOWN_READ_COUNT ? null : this.extent.added - done;
  }
}
