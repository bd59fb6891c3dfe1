/**
 * The in-memory index over a stream's consumer groups and idempotent producers. It lets a command find a group's
 * progress, a consumer's pending entries or a group's late entries without a scan. `stream-groups.ts` describes the
 * items from which the index is derived, and defines *positions*, *origins* and *late* entries.
 *
 * Clients choose how many consumers and pending entries there are, so these have no objects. They are short strings in
 * sorted sets outside the JavaScript heap, and everything else about them is read from the stream's items. Only a group
 * has an object, which keeps its positions encoded.
 *
 * The index never reads the stream's items while it is told of a change, because their leaves may be on disk only.
 */

import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { COPY_AT_ONCE } from '../../base/limits.ts';
import type { Context } from '../../causality/context.ts';
import { afterPrefix, FieldSet } from '../btree/field-set.ts';
import type { Index, IndexRemoval, Item, Items, ShownItem } from '../core/items.ts';
import {
  FIRST_ID,
  firstRank,
  idBefore,
  idIn,
  isEntry,
  LAST_ID,
  lastIdOf,
  laterId,
  lengthOf,
  rankAfter,
  removedCountOf,
  type StreamId,
  topId,
} from './stream.ts';
import {
  CONSUMER,
  consumerField,
  decodeDelivery,
  decodePositions,
  eachInRanks,
  encodePositions,
  GROUP,
  type GroupPosition,
  isReleased,
  type Lineage,
  NEVER_ACTIVE,
  ORIGIN,
  PENDING,
  partsOf,
  pendingField,
  positionAt,
  ranksOf,
  ranksOfKind,
  UNKNOWN_READ_COUNT,
} from './stream-groups.ts';
import { isMessage, LiveMessages } from './stream-producers.ts';
import { putScore } from './zset.ts';

/** The estimated memory in bytes of an empty index, of a group, and of each of a group's positions and origins. */
const INDEX_BYTES = 400;
const GROUP_BYTES = 300;
const GROUP_ITEM_BYTES = 150;
/** Up to this many entries are searched for late ones without asking first whether there can be any. */
const FEW_ENTRIES = 16;
/** Beyond this many pending entries a stream keeps them ordered by time, so that no `CLAIM` has to visit them all. */
const FEW_PENDING = 256;
/** Up to this many groups are asked one by one whether they hold an entry pending. */
const FEW_GROUPS = 16;
/** The sum in `StreamIndex.progress` is taken modulo this number, so that it stays exact. */
const PROGRESS_MODULUS = 2 ** 48;
const TIME_BYTES = 8;

const scratch = ByteWriter.scratch(256);

/** Returns the names, each after its length, so that the result is no prefix of the result for other names. */
function prefixOf(group: string, consumer?: string): string {
  scratch.reset();
  scratch.str(group);
  if (consumer !== undefined) scratch.str(consumer);
  return scratch.latin1();
}

function timeKey(group: string, id: StreamId, time: number): string {
  scratch.reset();
  scratch.str(group);
  putScore(scratch, time);
  scratch.rawStr(id);
  return scratch.latin1();
}

export interface Consumer {
  name: string;
  /** The time at which the consumer last read or claimed, or was created. */
  seen: number;
  /** The time at which the consumer last received an entry, or `NEVER_ACTIVE`. */
  active: number;
}

const isDelivered = (positions: readonly GroupPosition[], { field, actor, hlc }: ShownItem) =>
  positions.some(
    ({ last, seen, skipsAbove = last }) => idIn(field) <= last && (seen.has(actor, hlc) || idIn(field) > skipsAbove),
  );

const NONE: readonly never[] = [];

export class Group {
  readonly name: string;
  /** The highest delivered id. Undelivered entries may have been merged in below it. */
  last: StreamId = FIRST_ID;
  /** The number of entries that the group has read, or `UNKNOWN_READ_COUNT`. */
  entriesRead = UNKNOWN_READ_COUNT;
  consumerCount = 0;
  private readonly index: StreamIndex;
  /**
   * The items that hold this group's delivery positions. `validItems` excludes the items whose creating write was
   * removed, and the items that a later `XGROUP SETID` has superseded.
   */
  private ownItems: readonly ShownItem[] = NONE;
  private validItems: readonly ShownItem[] = NONE;
  /** The writes that created this group, in order. There are several if both sides of a network partition did. */
  private origins: readonly string[] = NONE;
  /** The id up to which the stream has been searched for late entries, or '' before the first search. */
  private checkedUpTo: StreamId = '';

  constructor(name: string, index: StreamIndex) {
    this.name = name;
    this.index = index;
  }

  get exists(): boolean {
    return this.validItems.length > 0;
  }

  /** True if no positions, creation records or consumers remain, so the index can drop the group. */
  get isEmpty(): boolean {
    return this.ownItems.length + this.origins.length + this.consumerCount === 0;
  }

  /** The creating write and the last `XGROUP SETID`, which the group's next delivery positions must name. */
  get lineage(): Lineage {
    return { origin: this.origins[0] ?? '', setAt: this.exists ? decodePositions(this.validItems[0].data).setAt : '' };
  }

  /** The group's delivery positions, combined from the valid items of all writers. */
  get positions(): GroupPosition[] {
    return this.validItems.flatMap(({ data }) => decodePositions(data).positions);
  }

  /** Returns the fields of the items that hold this group's delivery positions. */
  fields(): string[] {
    return this.ownItems.map(({ field }) => field);
  }

  // ---------------------------------------------------------------- consumers and pending entries

  /**
   * Returns the consumer with this name, or null. A consumer without an item exists too, if it owns pending entries
   * that were delivered on the other side of a network partition.
   */
  consumer(name: string): Consumer | null {
    const item = this.index.items.get(consumerField(this.name, name));
    if (item !== null) return { name, seen: item.num, active: Number(item.data || item.num) };
    return this.pendingCount(name) > 0 ? { name, seen: 0, active: NEVER_ACTIVE } : null;
  }

  /** Returns all consumers, sorted by name, each with the number of its pending entries. */
  consumers(): (Consumer & { pending: number })[] {
    const { items } = this.index;
    const counts = this.pendingCounts();
    const all: (Consumer & { pending: number })[] = [];
    eachInRanks(items, ranksOf(items, CONSUMER, this.name), ({ field, data, num }) => {
      const [, name] = partsOf(field);
      all.push({ name, seen: num, active: Number(data || num), pending: counts.get(name) ?? 0 });
      counts.delete(name);
    });
    for (const [name, pending] of counts) all.push({ name, seen: 0, active: NEVER_ACTIVE, pending });
    return counts.size === 0 ? all : all.sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** Returns the number of pending entries of each consumer that has some. */
  pendingCounts(): Map<string, number> {
    const { byConsumer } = this.index;
    const prefix = prefixOf(this.name);
    const counts = new Map<string, number>();
    for (let rank = byConsumer.rank(prefix), end = byConsumer.rank(afterPrefix(prefix)); rank < end;) {
      const r = ByteReader.latin1(byConsumer.fieldAt(rank)!);
      r.skip(prefix.length);
      const name = r.str();
      // Without an id after the name, the string stands for the consumer's own item.
      if (r.done) rank++;
      else {
        const next = byConsumer.rank(afterPrefix(prefixOf(this.name, name)));
        counts.set(name, next - rank);
        rank = next;
      }
    }
    return counts;
  }

  pendingCount(consumer: string): number {
    const { byConsumer } = this.index;
    const prefix = prefixOf(this.name, consumer);
    return byConsumer.countWith(prefix) - Number(byConsumer.has(prefix));
  }

  /** Visits the fields of a consumer's pending entries from the id `from` on, until `visit` returns false. */
  eachPendingField(consumer: string, from: StreamId, visit: (field: string) => unknown): void {
    this.index.byConsumer.eachWith(prefixOf(this.name, consumer), from, (id) => visit(pendingField(this.name, id)));
  }

  /** Visits the items of a consumer's pending entries from the id `from` on, until `visit` returns false. */
  eachPending(consumer: string, from: StreamId, visit: (item: Item) => unknown): void {
    this.eachPendingField(consumer, from, (field) => visit(this.index.items.get(field)!));
  }

  /** Visits the items of all pending entries in the order of their delivery times, until `visit` returns false. */
  eachPendingByTime(visit: (item: Item) => unknown): void {
    const { index, name } = this;
    index
      .orderByTime()
      .eachWith(prefixOf(name), '', (rest) => visit(index.items.get(pendingField(name, rest.slice(TIME_BYTES)))!));
  }

  /** Builds the order by time while that is still quick, if the pending entries are about to become many. */
  beforeDelivery(): void {
    if (this.index.byConsumer.size > FEW_PENDING) this.index.orderByTime();
  }

  // ---------------------------------------------------------------- late entries

  /** Returns up to `most` undelivered entries that were merged in at or below the last delivered id, in id order. */
  lateEntries(most: number): Item[] {
    this.findLateEntries();
    const { late, items } = this.index;
    if (late === null) return [];
    const { positions } = this;
    const prefix = prefixOf(this.name);
    const found: Item[] = [];
    const delivered: string[] = [];
    late.eachWith(prefix, '', (field) => {
      const entry = items.get(field)!;
      if (isDelivered(positions, entry)) delivered.push(field);
      else found.push(entry);
      return found.length < most;
    });
    for (const field of delivered) this.index.noteLate(this.name, field, false);
    return found;
  }

  findLateEntries(): void {
    if (this.checkedUpTo >= this.last) return;
    const { index, last, positions } = this;
    const { items } = index;
    const from = this.checkedUpTo === '' ? firstRank(items) : rankAfter(items, this.checkedUpTo);
    const end = rankAfter(items, last);
    let left = end - from;
    const stopsEarly = left > FEW_ENTRIES && this.hasSeenAllButAppends();
    const found: string[] = [];
    if (left > 0)
      items.walk(end - 1, -1, (e) => {
        if (!isDelivered(positions, e)) found.push(e.field);
        else if (stopsEarly) return false;
        return --left > 0;
      });
    for (const field of found) index.noteLate(this.name, field, true);
    this.checkedUpTo = last;
    index.checkedUpTo = laterId(index.checkedUpTo, last);
  }

  /**
   * Returns true if the position at `last` has seen all writes to the stream, except later ones in its writer's own
   * chain. Each of those has appended its entry to all that were there, so no late entry precedes a delivered one.
   */
  private hasSeenAllButAppends(): boolean {
    const context = this.index.items.keyState?.context;
    if (context === undefined) return false;
    const { actors, froms, tos } = context;
    return this.validItems.some(({ data, actor, hlc }) => {
      const { positions } = decodePositions(data);
      const chain = actors.findIndex((other, i) => other === actor && froms[i] < hlc && hlc <= tos[i]);
      if (positions.length !== 1 || positions[0].last !== this.last || chain < 0) return false;
      positions[0].seen.add(actor, froms[chain], tos[chain]);
      return positions[0].seen.covers(context);
    });
  }

  /**
   * Returns the highest id up to which every entry has been delivered. Resuming after this id misses no entry, but may
   * deliver some entries again.
   */
  safeLastId(): StreamId {
    const [first] = this.lateEntries(1);
    return first === undefined ? this.last : (idBefore(idIn(first.field)) ?? FIRST_ID);
  }

  // ---------------------------------------------------------------- updates from `StreamIndex`

  changePositions(field: string, item: ShownItem | null): void {
    // `concat` allocates no spare room, unlike `push` and `filter`.
    this.ownItems = this.ownItems.filter((other) => other.field !== field).concat(item === null ? NONE : [item]);
    this.updatePositions();
  }

  changeOrigin(origin: string, isLive: boolean): void {
    const others = this.origins.filter((other) => other !== origin);
    this.origins = others.concat(isLive ? [origin] : NONE).sort();
    this.updatePositions();
  }

  private updatePositions(): void {
    const before = this.checkedUpTo === '' ? NONE : this.positions;
    const rooted = this.ownItems
      .map((item) => ({ item, decoded: decodePositions(item.data) }))
      .filter(({ decoded: { origin } }) => origin === '' || this.origins.includes(origin));
    const valid = rooted.filter(({ decoded }) => rooted.every((other) => other.decoded.setAt <= decoded.setAt));
    const now = valid.flatMap(({ decoded }) => decoded.positions);
    const last = now.reduce((highest, p) => laterId(highest, p.last), FIRST_ID);
    this.validItems = valid.length === this.ownItems.length ? this.ownItems : valid.map(({ item }) => item);
    this.last = last;
    // The counts of concurrent readers can't be added, since both may have read the same entries.
    this.entriesRead = now.length === 1 ? valid[0].item.num : UNKNOWN_READ_COUNT;
    const isKept = ({ last, seen, skipsAbove }: GroupPosition) =>
      now.some((p) => p.last >= last && p.seen.covers(seen) && (skipsAbove ?? p.skipsAbove) === p.skipsAbove);
    if (before.every(isKept)) return;
    // The progress has moved backwards, so delivered entries may count as undelivered. Search for late entries anew.
    this.checkedUpTo = '';
    const fields: string[] = [];
    this.index.late?.eachWith(prefixOf(this.name), '', (field) => fields.push(field));
    for (const field of fields) this.index.noteLate(this.name, field, false);
  }

  changeEntry(field: string, entry: ShownItem | null): void {
    if (idIn(field) > this.checkedUpTo) return;
    this.index.noteLate(this.name, field, entry !== null && !isDelivered(this.positions, entry));
  }
}

export class StreamIndex implements Index {
  readonly items: Items;
  /** The number of groups that exist. */
  groupCount = 0;
  /** The sum of the timestamps of all positions and origins, which changes whenever the progress of a group does. */
  progress = 0;
  /** Holds group and consumer for each consumer's item, and group, consumer and id for each entry that it owns. */
  readonly byConsumer = new FieldSet();
  /**
   * Holds group and field of each late entry, or is null if there are none. Some may have been delivered since, and
   * `Group.lateEntries` removes these lazily.
   */
  late: FieldSet | null = null;
  /** The highest id up to which any group has searched for late entries. Entries above it concern no group. */
  checkedUpTo: StreamId = '';
  private readonly byName = new Map<string, Group>();
  /** The groups whose positions have changed since the last `isLate`. */
  private readonly unsearched = new Set<Group>();
  private groupBytes = 0;
  /** The lowest last delivered id of all groups, or null if it must be computed again. */
  private knownLowestLast: StreamId | null = null;
  /** Two more orders of the pending entries, and the recent messages. Few commands need them, so they start as null. */
  private pendingByTime: FieldSet | null = null;
  private pendingById: FieldSet | null = null;
  private messages: LiveMessages | null = null;

  constructor(items: Items) {
    this.items = items;
  }

  get bytes(): number {
    const { byConsumer, late, pendingByTime, pendingById, messages } = this;
    const optional = (late?.bytes ?? 0) + (pendingByTime?.bytes ?? 0) + (pendingById?.bytes ?? 0);
    return INDEX_BYTES + this.groupBytes + byConsumer.bytes + optional + (messages?.bytes ?? 0);
  }

  /** Returns the group with this name; null if it does not exist. */
  get(name: string): Group | null {
    const group = this.byName.get(name);
    return group?.exists ? group : null;
  }

  /** Returns all existing groups, sorted by name. */
  all(): Group[] {
    return [...this.byName.values()].filter((g) => g.exists).sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** Returns true if some group's last delivered id is below `id`. */
  isAheadOfAGroup(id: StreamId): boolean {
    if (this.knownLowestLast === null) {
      this.knownLowestLast = LAST_ID;
      for (const { exists, last } of this.byName.values())
        if (exists && last < this.knownLowestLast) this.knownLowestLast = last;
    }
    return this.knownLowestLast < id;
  }

  /** Returns true if the entry was merged in below a group's last delivered id, and that group has not been given it. */
  isLate(field: string): boolean {
    for (const group of this.unsearched) if (group.exists) group.findLateEntries();
    this.unsearched.clear();
    return this.late !== null && this.all().some(({ positions }) => !isDelivered(positions, this.items.get(field)!));
  }

  /** Returns the fields of the items with which existing groups hold the entry `id` pending. */
  pendingFieldsOf(id: StreamId): string[] {
    if (this.byName.size <= FEW_GROUPS)
      return this.all().flatMap(({ name }) => this.items.get(pendingField(name, id))?.field ?? []);
    this.pendingById ??= this.orderOfPending((group, pending) => pending + group);
    const fields: string[] = [];
    this.pendingById.eachWith(id, '', (group) => this.get(group) === null || fields.push(pendingField(group, id)));
    return fields;
  }

  /** Returns the set of group, delivery time and id of each pending entry. */
  orderByTime(): FieldSet {
    return (this.pendingByTime ??= this.orderOfPending(timeKey));
  }

  private orderOfPending(keyOf: (group: string, id: StreamId, time: number) => string): FieldSet {
    const order = new FieldSet();
    eachInRanks(this.items, ranksOfKind(this.items, PENDING), ({ field, num }) => {
      const [group, id] = partsOf(field);
      order.put(keyOf(group, id, num));
    });
    return order;
  }

  /** Returns the idempotent messages whose entries have an id of at least `oldest`. */
  messagesSince(oldest: StreamId): LiveMessages {
    if (this.messages === null || oldest < this.messages.oldest) this.messages = new LiveMessages(this.items, oldest);
    else this.messages.advanceTo(oldest);
    return this.messages;
  }

  noteLate(group: string, field: string, isLate: boolean): void {
    if (isLate) (this.late ??= new FieldSet()).put(prefixOf(group) + field);
    else this.late?.delete(prefixOf(group) + field);
    if (this.late?.size === 0) this.late = null;
  }

  // ---------------------------------------------------------------- following the items

  /** Reads the items of the groups. The entries are not needed, so their leaves may stay on disk. */
  fill(): void {
    for (const kind of [ORIGIN, GROUP, CONSUMER, PENDING])
      eachInRanks(this.items, ranksOfKind(this.items, kind), (item) => this.change(null, item));
  }

  /** Lets a very large removal discard the index, because following it would need an object for each removed item. */
  beginRemoval(most: number): IndexRemoval | undefined {
    if (!COPY_AT_ONCE.isExceededBy(most)) return undefined;
    let isAffected = false;
    const commit = () => {
      if (isAffected || this.late !== null) this.items.discardIndex();
    };
    return {
      add: (_, { buffer, fieldAt, fieldEnd }) => {
        isAffected ||= !isEntry(buffer.latin1Slice(fieldAt, fieldEnd));
      },
      *prepare() {
        yield;
        return commit;
      },
    };
  }

  change(before: ShownItem | null, after: ShownItem | null): void {
    const { field } = (after ?? before)!;
    const kind = field.charCodeAt(1);
    if (isEntry(field)) {
      if (after === null ? this.late === null : this.checkedUpTo === '' || idIn(field) > this.checkedUpTo) return;
      for (const group of this.byName.values()) group.changeEntry(field, after);
    } else if (kind === ORIGIN || kind >= GROUP) this.changeGroup(kind, field, before, after);
    else if (this.messages !== null && isMessage(field)) this.messages.change(before, after);
  }

  private changeGroup(kind: number, field: string, before: ShownItem | null, after: ShownItem | null): void {
    const [name, rest] = partsOf(field);
    let group = this.byName.get(name);
    if (group === undefined) {
      group = new Group(name, this);
      this.byName.set(name, group);
      this.groupBytes += GROUP_BYTES + name.length;
    }
    if (kind === ORIGIN || kind === GROUP) {
      const { exists, last } = group;
      if (kind === ORIGIN) group.changeOrigin(rest, after !== null);
      else group.changePositions(field, after);
      this.unsearched.add(group);
      this.countGroupItem(before, -1);
      this.countGroupItem(after, 1);
      this.groupCount += Number(group.exists) - Number(exists);
      const lowest = this.knownLowestLast;
      if (lowest !== null && ((exists && last === lowest) || (group.exists && group.last < lowest)))
        this.knownLowestLast = null;
    } else if (kind === PENDING) {
      if (before !== null) this.notePending(group, rest, before, false);
      if (after !== null) this.notePending(group, rest, after, true);
    } else if (before === null || after === null) this.noteOfConsumer(group, rest, '', after !== null);
    if (!group.isEmpty) return;
    this.byName.delete(name);
    this.unsearched.delete(group);
    this.groupBytes -= GROUP_BYTES + name.length;
  }

  private countGroupItem(item: ShownItem | null, sign: 1 | -1): void {
    if (item === null) return;
    this.groupBytes += sign * (GROUP_ITEM_BYTES + item.field.length + item.data.length);
    this.progress = (this.progress + PROGRESS_MODULUS + sign * (item.hlc % PROGRESS_MODULUS)) % PROGRESS_MODULUS;
  }

  private notePending(group: Group, id: StreamId, item: ShownItem, isAdded: boolean): void {
    if (this.pendingById !== null) include(this.pendingById, id + group.name, isAdded);
    if (this.pendingByTime !== null) include(this.pendingByTime, timeKey(group.name, id, item.num), isAdded);
    if (!isReleased(item)) this.noteOfConsumer(group, decodeDelivery(item.data).consumer, id, isAdded);
  }

  /**
   * Adds or removes a consumer's pending entry, or its own item if `id` is ''. The consumer exists while it has either.
   */
  private noteOfConsumer(group: Group, consumer: string, id: StreamId, isAdded: boolean): void {
    const { byConsumer } = this;
    const prefix = prefixOf(group.name, consumer);
    include(byConsumer, prefix + id, isAdded);
    if (id !== '' && byConsumer.has(prefix)) return;
    if (byConsumer.countWith(prefix) === Number(isAdded)) group.consumerCount += isAdded ? 1 : -1;
  }
}

function include(set: FieldSet, field: string, isIn: boolean): void {
  if (isIn) set.put(field);
  else set.delete(field);
}

export function indexOfStream(items: Items): StreamIndex {
  return items.indexOf(() => new StreamIndex(items), false);
}

/** Returns the stream's consumer group with this name; null if the stream or the group does not exist. */
export function groupIn(items: Items | null, name: string): Group | null {
  return items === null ? null : indexOfStream(items).get(name);
}

/** Returns true if the stream has entries that have not been delivered to the group. */
export function hasUndelivered(items: Items, group: Group): boolean {
  return (topId(items) ?? FIRST_ID) > group.last || group.lateEntries(1).length > 0;
}

/**
 * Returns a version token that changes whenever the stream's entries or its groups' progress change, that is, whenever
 * a blocked reader might get a different result.
 */
export function progressToken(items: Items): string {
  const length = lengthOf(items);
  const newest = length > 0 ? items.at(items.size - 1)!.hlc : 0;
  return `${length} ${removedCountOf(items)} ${newest} ${indexOfStream(items).progress}`;
}

/**
 * Returns the data that a group's position item must have in a copy of the stream, in which all entries have the new
 * causal context `seen`. Returns null for any other item, which is copied unchanged.
 */
export function copiedItem({ field }: Item, items: Items, seen: Context): string | null {
  if (field.charCodeAt(1) !== GROUP) return null;
  const group = groupIn(items, partsOf(field)[0]);
  return group && encodePositions([positionAt(group.safeLastId(), seen, lastIdOf(items))], group.lineage);
}
