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
 * All this state is stored as items of the stream. `Groups` is an in-memory index over these items, which finds a
 * consumer's pending entries and a group's late entries without a full scan.
 */

import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { actorName } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { BTree, Cursor } from '../btree/btree.ts';
import { type Entry, SHOWN_CODEC } from '../core/entry.ts';
import { listOf } from '../core/item-counter.ts';
import type { Index, Item, Items, ShownItem } from '../core/items.ts';
import { STREAM_ITEMS } from '../core/kinds.ts';
import {
  bottomId,
  FIRST_ID,
  firstRank,
  idBefore,
  idIn,
  isEntry,
  lastIdOf,
  laterId,
  lengthOf,
  maxDeletedOf,
  rankAfter,
  removedCountOf,
  type StreamId,
  topId,
} from './stream.ts';

// The second byte of an item's field identifies which kind of consumer group state the item holds.
const ORIGIN = 0x04;
const GROUP = 0x10;
const CONSUMER = 0x11;
const PENDING = 0x12;

/** The value of a group's `entries-read` when the number is unknown. */
export const UNKNOWN_READ_COUNT = -1;
/** The `active` time of a consumer that has not received an entry yet. */
export const NEVER_ACTIVE = -1;

export interface GroupPosition {
  /** The id up to which entries were delivered, provided that `seen` includes them. */
  last: StreamId;
  /** The causal context at the time of delivery. Entries outside this context were not delivered. */
  seen: Context;
}

// ---------------------------------------------------------------------- items

const scratch = new ByteWriter(256);

function fieldOf(kind: number, group: string, rest: string): string {
  scratch.reset();
  scratch.rawStr(STREAM_ITEMS);
  scratch.u8(kind);
  scratch.str(group);
  scratch.rawStr(rest);
  return scratch.latin1();
}

/** Splits the field of a consumer group's item into the group's name and the remainder. */
function partsOf(field: string): [group: string, rest: string] {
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
  if (lineage?.origin || lineage?.setAt) {
    scratch.str(lineage.origin);
    scratch.str(lineage.setAt);
  }
  return scratch.latin1();
}

function decodePositions(data: string): Lineage & { positions: GroupPosition[] } {
  const r = ByteReader.latin1(data);
  const positions: GroupPosition[] = [];
  for (let n = r.varint(); n > 0; n--) positions.push({ last: r.str(), seen: Context.decode(r) });
  return { positions, origin: r.done ? '' : r.str(), setAt: r.done ? '' : r.str() };
}

/** Returns the field of a consumer's item. The item's `num` is the time of the consumer's last command. */
export function consumerField(group: string, consumer: string): string {
  return fieldOf(CONSUMER, group, consumer);
}

/** Returns the field of the item for a pending (delivered, unacknowledged) entry. Its `num` is the delivery time. */
export function pendingField(group: string, id: StreamId): string {
  return fieldOf(PENDING, group, id);
}

export function isGroup(field: string): boolean {
  return field.startsWith(STREAM_ITEMS) && field.charCodeAt(1) === GROUP;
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
function ranksOf(items: Items, kind: number, group: string): [from: number, to: number] {
  const prefix = fieldOf(kind, group, '');
  return [items.rank(prefix), items.rank(afterPrefix(prefix))];
}

/** Returns the lowest string that sorts after all strings that begin with `prefix`. */
function afterPrefix(prefix: string): string {
  let last = prefix.length - 1;
  while (prefix.charCodeAt(last) === 0xff) last--;
  return prefix.slice(0, last) + String.fromCharCode(prefix.charCodeAt(last) + 1);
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
    if (!proven.has(group)) proven.set(group, provenFor(group));
    return proven.get(group)!.has(actor, hlc);
  };
}

// ---------------------------------------------------------------------- the index

const CURSOR = new Cursor<ShownItem>();

export class Consumer {
  readonly name: string;
  /**
   * The time at which the consumer last read or claimed, or was created. `active` is the time at which it last received
   * an entry, or `NEVER_ACTIVE`.
   */
  seen = 0;
  active = NEVER_ACTIVE;
  readonly pending = new BTree(SHOWN_CODEC, CURSOR);
  /**
   * True if the stream has an item for this consumer. A consumer without an item can still own pending entries that
   * were delivered on the other side of a network partition.
   */
  hasOwnItem = false;

  constructor(name: string) {
    this.name = name;
  }
}

interface GroupItem extends Lineage {
  positions: GroupPosition[];
  read: number;
}

export class Group {
  readonly name: string;
  readonly consumers = new Map<string, Consumer>();
  /**
   * The items that hold this group's delivery positions, by field. `validItems` excludes the items whose creating write
   * was removed, and the items that a later `XGROUP SETID` has superseded.
   */
  private readonly ownItems = new Map<string, GroupItem>();
  private validItems: GroupItem[] = [];
  /** The writes that created this group. There are several if both sides of a network partition created it. */
  readonly origins = new Set<string>();
  /**
   * Late entries: those that were merged in below the last delivered id. Some may have been delivered since, and
   * `lateEntries` removes these lazily.
   */
  private readonly lateIds = new BTree(SHOWN_CODEC, CURSOR);
  /** The group's delivery positions, combined from the valid items of all writers. */
  positions: GroupPosition[] = [];
  /** The highest delivered id. Undelivered entries may have been merged in below it. */
  last: StreamId = FIRST_ID;
  /** The id up to which the stream has been scanned for late entries to put in `lateIds`; '' before the first scan. */
  private checkedUpTo: StreamId = '';

  constructor(name: string) {
    this.name = name;
  }

  get exists(): boolean {
    return this.validItems.length > 0;
  }

  /** True if no positions, creation records or consumers remain, so the index can drop the group. */
  get isEmpty(): boolean {
    return this.ownItems.size + this.origins.size + this.consumers.size === 0;
  }

  /** Returns the creating write and the last `XGROUP SETID`, which the group's next delivery positions must name. */
  get lineage(): Lineage {
    return { origin: [...this.origins].sort()[0] ?? '', setAt: this.validItems[0]?.setAt ?? '' };
  }

  /** Returns the fields of the items that hold this group's delivery positions. */
  fields(): string[] {
    return [...this.ownItems.keys()];
  }

  /** Returns the number of entries that the group has read, or `UNKNOWN_READ_COUNT`. */
  get entriesRead(): number {
    const { last } = this;
    for (const w of this.validItems) if (w.positions.some((p) => p.last === last)) return w.read;
    return UNKNOWN_READ_COUNT;
  }

  private has(e: ShownItem): boolean {
    const id = idIn(e.field);
    return this.positions.some((p) => id <= p.last && p.seen.has(e.actor, e.hlc));
  }

  /** Returns up to `most` undelivered entries that were merged in at or below the last delivered id, in id order. */
  lateEntries(items: Items, most: number): Item[] {
    const { last, lateIds } = this;
    if (this.checkedUpTo < last) {
      const from = this.checkedUpTo === '' ? firstRank(items) : rankAfter(items, this.checkedUpTo);
      let left = rankAfter(items, last) - from;
      if (left > 0)
        items.walk(from, 1, (e) => {
          if (!this.has(e)) lateIds.put(e);
          return --left > 0;
        });
      this.checkedUpTo = last;
    }
    const found: Item[] = [];
    const delivered: Item[] = [];
    lateIds.walk(0, 1, (e) => {
      (this.has(e) ? delivered : found).push(e);
      return found.length < most;
    });
    for (const { field } of delivered) lateIds.delete(field);
    return found;
  }

  /**
   * Returns the highest id up to which every entry has been delivered. Resuming after this id misses no entry, but may
   * deliver some entries again.
   */
  safeLastId(items: Items): StreamId {
    const [first] = this.lateEntries(items, 1);
    return first === undefined ? this.last : (idBefore(idIn(first.field)) ?? FIRST_ID);
  }

  // ---------------------------------------------------------------- updates from the `Groups` index

  write(field: string, item: Item | null): void {
    if (item === null) this.ownItems.delete(field);
    else this.ownItems.set(field, { ...decodePositions(item.data), read: item.num });
    this.updatePositions();
  }

  writeOrigin(origin: string, isLive: boolean): void {
    if (isLive) this.origins.add(origin);
    else this.origins.delete(origin);
    this.updatePositions();
  }

  private updatePositions(): void {
    const before = this.positions;
    const rooted = [...this.ownItems.values()].filter(({ origin }) => origin === '' || this.origins.has(origin));
    this.validItems = rooted.filter(({ setAt }) => rooted.every((other) => other.setAt <= setAt));
    const now = this.validItems.flatMap((w) => w.positions);
    this.positions = now;
    this.last = now.reduce((last, p) => laterId(last, p.last), FIRST_ID);
    if (before.every((old) => now.some((p) => p.last >= old.last && p.seen.covers(old.seen)))) return;
    // The progress has moved backwards, so delivered entries may count as undelivered. Scan for late entries anew.
    this.checkedUpTo = '';
    this.lateIds.adoptLeaves([]);
  }

  entry(before: ShownItem | null, after: ShownItem | null): void {
    const { field } = (after ?? before)!;
    if (this.checkedUpTo === '' || idIn(field) > this.checkedUpTo) return;
    if (after === null) this.lateIds.delete(field);
    else if (!this.has(after)) this.lateIds.put(after);
  }

  consumer(name: string): Consumer {
    let consumer = this.consumers.get(name);
    if (consumer === undefined) {
      consumer = new Consumer(name);
      this.consumers.set(name, consumer);
    }
    return consumer;
  }

  nameConsumer(name: string, item: Item | null): void {
    const consumer = this.consumer(name);
    consumer.hasOwnItem = item !== null;
    consumer.seen = item?.num ?? 0;
    consumer.active = item === null ? NEVER_ACTIVE : Number(item.data || item.num);
    this.dropConsumerIfUnused(consumer);
  }

  changePending(before: ShownItem | null, after: ShownItem | null): void {
    if (before !== null && !isReleased(before)) {
      const old = this.consumer(decodeDelivery(before.data).consumer);
      old.pending.delete(before.field);
      this.dropConsumerIfUnused(old);
    }
    if (after !== null && !isReleased(after)) this.consumer(decodeDelivery(after.data).consumer).pending.put(after);
  }

  private dropConsumerIfUnused(consumer: Consumer): void {
    if (!consumer.hasOwnItem && consumer.pending.size === 0) this.consumers.delete(consumer.name);
  }
}

export class Groups implements Index {
  private readonly byName = new Map<string, Group>();

  /** Returns the group with this name; null if it does not exist. */
  get(name: string): Group | null {
    const group = this.byName.get(name);
    return group?.exists ? group : null;
  }

  /** Returns the state stored under a group's name, even if it is only left over from a destroyed group; or null. */
  remainsOf(name: string): Group | null {
    return this.byName.get(name) ?? null;
  }

  /** Returns all existing groups, sorted by name. */
  all(): Group[] {
    return [...this.byName.values()].filter((g) => g.exists).sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  change(before: ShownItem | null, after: ShownItem | null): void {
    const { field } = (after ?? before)!;
    if (isEntry(field)) {
      for (const group of this.byName.values()) group.entry(before, after);
      return;
    }
    const kind = field.charCodeAt(1);
    if (kind < GROUP && kind !== ORIGIN) return;
    const [name, rest] = partsOf(field);
    let group = this.byName.get(name);
    if (group === undefined) {
      group = new Group(name);
      this.byName.set(name, group);
    }
    if (kind === ORIGIN) group.writeOrigin(rest, after !== null);
    else if (kind === GROUP) group.write(field, after);
    else if (kind === CONSUMER) group.nameConsumer(rest, after);
    else group.changePending(before, after);
    if (group.isEmpty) this.byName.delete(name);
  }
}

export function groupsOf(items: Items): Groups {
  return items.indexOf(() => new Groups());
}

/** Returns the stream's consumer group with this name; null if the stream or the group does not exist. */
export function groupIn(items: Items | null, name: string): Group | null {
  return items === null ? null : groupsOf(items).get(name);
}

/** Returns true if the stream has entries that have not been delivered to the group. */
export function hasUndelivered(items: Items, group: Group): boolean {
  return (topId(items) ?? FIRST_ID) > group.last || group.lateEntries(items, 1).length > 0;
}

/**
 * Returns a version token that changes whenever the stream's entries or its groups' progress change, that is, whenever
 * a blocked reader might get a different result.
 */
export function progressMark(items: Items): string {
  let mark = `${lengthOf(items)} ${removedCountOf(items)} ${lengthOf(items) > 0 ? items.at(items.size - 1)!.hlc : 0}`;
  for (const kind of [ORIGIN, GROUP])
    items.walk(items.rank(STREAM_ITEMS + String.fromCharCode(kind)), 1, ({ field, hlc }) => {
      const isOfKind = field.charCodeAt(1) === kind;
      if (isOfKind) mark += ` ${hlc}`;
      return isOfKind;
    });
  return mark;
}

/**
 * Returns the data that a group's position item must have in a copy of the stream, in which all entries have the new
 * causal context `seen`. Returns null for any other item, which is copied unchanged.
 */
export function copiedItem({ field }: Item, items: Items, seen: Context): string | null {
  if (field.charCodeAt(1) !== GROUP) return null;
  const [name] = partsOf(field);
  const group = groupsOf(items).get(name);
  return group === null ? null : encodePositions([{ last: group.safeLastId(items), seen }], group.lineage);
}

/** Returns the rank range [from, to) of the items for a group's pending entries. */
export function pendingRanks(items: Items, group: string): [from: number, to: number] {
  return [items.rank(pendingField(group, '')), items.rank(pendingField(group, '\xff'))];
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
  readonly added: number;
  private readonly length: number;
  private readonly first: StreamId;
  private readonly last: StreamId;
  private readonly deleted: StreamId;

  constructor({ length, added, first, last, deleted }: StreamExtent) {
    this.length = length;
    this.added = added;
    this.first = first;
    this.last = last;
    this.deleted = deleted;
  }

  /** Returns true if the stream is not empty and `XDEL` has removed an entry with an id of at least `from`. */
  private hasGaps(from: StreamId): boolean {
    if (this.length === 0 || this.deleted === FIRST_ID) return false;
    return from <= this.deleted;
  }

  /** Returns the number of entries ever added up to and including `id`, or `UNKNOWN_READ_COUNT`. */
  addedUpTo(id: StreamId): number {
    if (this.added === 0) return 0;
    if (id === this.last || (this.length === 0 && id < this.last)) return this.added;
    if (id !== FIRST_ID && id < this.deleted) return UNKNOWN_READ_COUNT;
    if (id > this.last || (this.deleted !== FIRST_ID && this.deleted >= this.first)) return UNKNOWN_READ_COUNT;
    if (id < this.first) return this.added - this.length;
    return id === this.first ? this.added - this.length + 1 : UNKNOWN_READ_COUNT;
  }

  /** Returns a group's new `entries-read` after `id` is delivered, given its previous count and last delivered id. */
  readAfter(read: number, last: StreamId, id: StreamId): number {
    if (read !== UNKNOWN_READ_COUNT && last >= this.first && !this.hasGaps(last)) return read + 1;
    return this.added > 0 ? this.addedUpTo(id) : read;
  }

  /** Returns the number of entries that the group has yet to read; null if the number is unknown. */
  lag({ last, entriesRead }: Group): number | null {
    if (this.length === 0 || (last < this.first && this.deleted < this.first)) return this.length;
    const done = entriesRead !== UNKNOWN_READ_COUNT && !this.hasGaps(last) ? entriesRead : this.addedUpTo(last);
    return done === UNKNOWN_READ_COUNT ? null : this.added - done;
  }
}
