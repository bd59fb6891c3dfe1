/**
 * The CRDT state of one key of any type: a causal context (the writes that have been seen) and a set of live *entries*
 * `(field, dot, payload)`, as in an observed-remove set (OR-set). An entry is immutable. A write, called an *event*,
 * adds entries and removes others.
 *
 * This file alone defines what an event does to a state, and `join` merges two states (docs/internals/CAUSALITY.md). If
 * a removal arrives before the entry that it removes, the state keeps it as a *remembered removal* until that entry's
 * event arrives. Invariant: two states with equal contexts are equal.
 *
 * The first character of a field is the entry's *kind* (`crdt/core/kinds`), which determines the meaning of the
 * payload: bytes (`data`), a number (`num`) and a short string (`aux`). The *items* of a collection can number
 * millions, and are kept in a B-tree (`crdt/core/items`). All other entries are kept in a map.
 */

import { assert } from '../../base/assert.ts';
import { addHash, subtractHash } from '../../base/hash.ts';
import { SWEPT_ITEMS } from '../../base/limits.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { atOnce } from '../../base/time-slices.ts';
import { Context } from '../../causality/context.ts';
import type { AbsentLeaves } from '../btree/absent-leaves.ts';
import type { Leaf } from '../btree/leaf.ts';
import { LeafFiller } from '../btree/leaf-filler.ts';
import type { BulkItems, BulkRemovals, LoadedLeaves } from '../core/bulk-items.ts';
import { prepareRemoval, type Remainder } from '../core/bulk-remove.ts';
import { Entry, hashEntry, hashInPlace, payloadBytes } from '../core/entry.ts';
import type { Addition, EntryRef, KeyEvent } from '../core/event.ts';
import { isOnlyRecords, listOf } from '../core/item-counter.ts';
import { Items, unlink } from '../core/items.ts';
import { FIELD_DEADLINE, ITEM_KINDS, ITEM_RECORDS, isItem, newOrderOf } from '../core/kinds.ts';
import { LARGE_BYTES, MissedEvents, RecentEvents } from '../core/recent-events.ts';
import type { DisplacedEntries } from './displaced.ts';
import { isTwin, replacedTwins } from './duplicate-writes.ts';

/** Copies an entry for use in another state. States cannot share an entry, because it links to its siblings. */
export const copyEntry = (e: Entry) => new Entry(e.field, e.actor, e.hlc, e.data, e.num, e.aux);

export function refKey(field: string, actor: number, hlc: number): string {
  return `${hlc}:${actor}:${field}`;
}

/**
 * The changes that the next checkpoint must write for a state whose entries have database rows of their own. Only
 * entries that are not collection items are listed. Items have one row per B-tree leaf, and each leaf tracks its own
 * changes.
 */
export interface RowChanges {
  /** True if all existing rows of the state must be deleted first. */
  cleared: boolean;
  added: Entry[];
  removed: EntryRef[];
}

/** Describes how rolling back uncommitted events has changed a state (`store/write/erase`), so it can be replayed. */
export interface Erasure {
  /** The key's context before the rollback. `added` lists the entries that the rolled-back events had added. */
  seen: Context;
  added: EntryRef[];
  /** The context and remembered removals after the rollback, with only the entries that the rollback restored. */
  remainder: KeyState;
}

/** An upper bound on the encoded size of an entry's dot, number, lengths and flags, in bytes. */
export const ENTRY_ROOM = 34;

const NO_ITEMS: readonly Items[] = [];

function moveItem(field: string, from: Items, to: Items): void {
  for (let e = from.entry(field); e !== null; e = from.entry(field)) {
    to.add(copyEntry(e));
    from.remove(e);
  }
}

export class KeyState {
  context: Context;
  /** The live entries that are not collection items, by field. Siblings are linked through `Entry.next`. */
  readonly fields = new Map<string, Entry>();
  /**
   * The collection items, with one `Items` for each kind. A collection usually has one kind, and a plain string none.
   */
  private items: readonly Items[] = NO_ITEMS;
  /** Removals that arrived before the entries that they remove, indexed by `refKey`. Null if there are none. */
  rememberedRemovals: Map<string, EntryRef> | null = null;
  /** The number of live entries. */
  count = 0;
  /** The total size of the fields and payloads of the live entries, in bytes. */
  bytes = 0;
  /** The changes to write at the next checkpoint. Null while all entries are stored in the key's main row. */
  rowChanges: RowChanges | null = null;
  /** `lastRow` and `lastVersion` are the last row number and version number that were assigned to a B-tree leaf. */
  lastRow = 0;
  lastVersion = 0;
  /** The checksums of the directory rows, which list the state's leaves (`store/disk/directory`), by row number. */
  directory: Map<number, number> | null = null;
  /** Non-null while the state is *partial*: it is one collection, and some of its leaves may be on disk only. */
  absent: AbsentLeaves | null = null;
  /** Collects the entries that the current event removes. Non-null only while applying an event that may be undone. */
  displaced: DisplacedEntries | null = null;
  /** The latest events of a large collection in a cluster, kept so that a lagging replica can catch up from them. */
  private recentEvents: RecentEvents | null = null;
  /** The sum of the entries' hashes (see `checksum`). */
  private sum = 0;
  /** True if the state may contain `TWIN` entries (`duplicate-writes`), which is rare. */
  hasTwins = false;

  constructor(context = new Context()) {
    this.context = context;
  }

  /** Creates the state of a small collection from its metadata entry `head` and the one leaf that holds its items. */
  static ofLeaf(context: Context, head: Entry, kind: string, leaf: Leaf): KeyState {
    const s = new KeyState(context);
    s.link(head);
    s.adoptLeaves(kind, [leaf], []);
    return s;
  }

  // ------------------------------------------------------------------ entries

  get(field: string): Entry | null {
    if (!isItem(field)) return this.fields.get(field) ?? null;
    return this.itemsOfKind(field.charAt(0))?.entry(field) ?? this.removedItems?.entry(field) ?? null;
  }

  /** Returns all entries of a field. There are several if the field was written concurrently. */
  siblings(field: string): Entry[] {
    return listOf(this.get(field));
  }

  find(field: string, actor: number, hlc: number): Entry | null {
    let e = this.get(field);
    while (e !== null && (e.hlc !== hlc || e.actor !== actor)) e = e.next;
    return e;
  }

  itemsOfKind(kind: string): Items | null {
    for (const items of this.items) if (items.kind === kind) return items;
    return null;
  }

  /** Returns the items of a kind like `itemsOfKind`, but null if all of them have been removed. */
  nonEmptyItems(kind: string): Items | null {
    const items = this.itemsOfKind(kind);
    return items === null || items.size === 0 ? null : items;
  }

  /** The removed items of which only counter records remain (`ITEM_RECORDS`), or null if there are none. */
  get removedItems(): Items | null {
    return this.nonEmptyItems(ITEM_RECORDS);
  }

  /** Returns the items of the given collection type, or null if there are none. */
  itemsOf(type: number): Items | null {
    return this.nonEmptyItems(ITEM_KINDS[type]);
  }

  /** Yields the live entries that are not collection items. They are few, however many items the key has. */
  *nonItemEntries(): IterableIterator<Entry> {
    for (const head of this.fields.values()) for (let e: Entry | null = head; e !== null; e = e.next) yield e;
  }

  get hasItems(): boolean {
    return this.items.length > 0;
  }

  /** True if the state may contain expiry times of hash fields, which is rare. */
  get mayHaveFieldDeadlines(): boolean {
    return this.items.length > 1;
  }

  /** The expiry times of a hash's fields, or null if there are none. */
  get deadlines(): Items | null {
    return this.mayHaveFieldDeadlines ? this.nonEmptyItems(FIELD_DEADLINE) : null;
  }

  /** True if the live entries are just the items of one collection and its metadata entry (`HEAD`). */
  get isOneCollection(): boolean {
    if (this.fields.size !== 1) return false;
    return this.items.length === 1 || this.items.filter((items) => items.size > 0).length === 1;
  }

  *entries(): IterableIterator<Entry> {
    yield* this.nonItemEntries();
    for (const items of this.collections())
      for (const head of items.all()) for (let e: Entry | null = head; e !== null; e = e.next) yield e;
  }

  /** Adds an entry, which must not be in the state yet, and updates the count, size and checksum. */
  insert(e: Entry): void {
    if (isItem(e.field)) this.addItem(e);
    else this.link(e);
    this.count++;
    this.bytes += e.field.length + e.data.length + e.aux.length;
    this.sum = addHash(this.sum, this.hashOf(e));
    if (this.rowChanges !== null && !isItem(e.field)) this.rowChanges.added.push(e);
  }

  private addItem(e: Entry): void {
    const kind = e.field.charAt(0);
    if (isOnlyRecords(e)) {
      this.ensureItems(this.itemsOfKind(kind)?.entry(e.field) ? kind : ITEM_RECORDS).add(e);
      return;
    }
    const items = this.ensureItems(kind);
    items.add(e);
    const { removedItems } = this;
    if (removedItems !== null) moveItem(e.field, removedItems, items);
  }

  private removeItem(e: Entry): void {
    const items = this.itemsOfKind(e.field.charAt(0));
    if (isOnlyRecords(e) && !items?.entry(e.field)) {
      this.removedItems!.remove(e);
      return;
    }
    const head = items!.remove(e);
    for (let rest = head; rest !== null; rest = rest.next) if (!isOnlyRecords(rest)) return;
    if (head !== null) moveItem(e.field, items!, this.ensureItems(ITEM_RECORDS));
  }

  private link(e: Entry): void {
    e.next = this.fields.get(e.field) ?? null;
    this.fields.set(e.field, e);
    if (isTwin(e)) this.hasTwins = true;
  }

  /** Returns the state's collection items, with one `Items` for each kind. */
  collections(): readonly Items[] {
    return this.items;
  }

  /**
   * Installs ready-made B-tree leaves as the items of one kind. The caller must then call `adoptSums`.
   * @param order The leaves of the items' secondary order (such as by score), or an empty array if there are none.
   *   An incomplete order, as an interrupted `store/disk/pruner` leaves it, is discarded.
   */
  adoptLeaves(kind: string, leaves: Leaf[], order: Leaf[]): void {
    const items = this.ensureItems(kind);
    items.leaves.adoptLeaves(leaves);
    const other = order.length > 0 ? newOrderOf(kind) : null;
    if (other === null) return;
    other.leaves.adoptLeaves(order);
    if (other.leaves.size === items.size) items.adoptOrder(other);
    else items.discardOrder(other.leaves);
  }

  /** Makes the state partial (leaves may be on disk only), or complete if given null. Do not call during a command. */
  setAbsent(absent: AbsentLeaves | null): void {
    this.absent = absent;
    for (const tree of this.items.flatMap((items) => items.trees)) {
      tree.absent = absent;
      if (absent !== null) continue;
      tree.dropEmptyLeaves();
      tree.measureLeaves();
    }
  }

  /** Sets the number, total size and checksum of all entries to values that the caller knows, as from the key's row. */
  adoptSums(count: number, bytes: number, sum: number): void {
    this.count = count;
    this.bytes = bytes;
    this.sum = sum;
  }

  ensureItems(kind: string): Items {
    let items = this.itemsOfKind(kind);
    if (items === null) {
      items = new Items(kind);
      items.keyState = this;
      this.items = [...this.items, items];
    }
    return items;
  }

  /** Returns the hash of an entry that is in this state. Hashes the bytes in the entry's leaf where possible. */
  private hashOf(e: Entry): number {
    const leaf = isItem(e.field) ? (this.itemsOfKind(e.field.charAt(0))?.leaves.leafWith(e.field) ?? null) : null;
    return (leaf === null ? null : hashInPlace(leaf)) ?? hashEntry(e);
  }

  deleteEntry(e: Entry): void {
    this.sum = subtractHash(this.sum, this.hashOf(e));
    if (isItem(e.field)) this.removeItem(e);
    else {
      const rest = unlink(this.fields.get(e.field)!, e);
      if (rest === null) this.fields.delete(e.field);
      else this.fields.set(e.field, rest);
    }
    this.count--;
    this.bytes -= e.field.length + e.data.length + e.aux.length;
    if (this.rowChanges !== null && !isItem(e.field)) this.rowChanges.removed.push(e);
    this.displaced?.push(e);
  }

  /**
   * Replaces an item with `e` in a single step, which is faster than an insertion and a removal. Returns false and
   * changes nothing unless the referenced entry is the only entry of its field.
   */
  private replaceItem({ field, actor, hlc }: EntryRef, e: Entry): boolean {
    if (!isItem(field) || isOnlyRecords(e)) return false;
    const items = this.ensureItems(field.charAt(0));
    const leaf = items.leaves.leafWith(field);
    // Usually the old entry's dot can be checked in the leaf's bytes, without decoding the entry.
    const before = leaf === null ? -1 : payloadBytes(leaf, actor, hlc);
    if (before < 0) return this.replaceDecodedItem(items, { field, actor, hlc }, e);
    const old = this.displaced === null ? null : items.entry(field)!;
    this.sum = subtractHash(this.sum, hashInPlace(leaf!)!);
    items.replace(e);
    this.sum = addHash(this.sum, this.hashOf(e));
    this.bytes += e.data.length + e.aux.length - before;
    if (old !== null) this.displaced!.push(old);
    return true;
  }

  private replaceDecodedItem(items: Items, { field, actor, hlc }: EntryRef, e: Entry): boolean {
    const old = items.entry(field);
    if (old === null || old.next !== null || old.hlc !== hlc || old.actor !== actor) return false;
    this.sum = subtractHash(this.sum, this.hashOf(old));
    items.replace(e);
    this.sum = addHash(this.sum, this.hashOf(e));
    this.bytes += e.data.length + e.aux.length - old.data.length - old.aux.length;
    this.displaced?.push(old);
    return true;
  }

  /** Removes all entries. */
  clear(): void {
    if (this.displaced !== null) {
      this.absent?.miss(null);
      for (const e of this.nonItemEntries()) this.displaced.push(e);
      for (const items of this.collections()) this.displaced.pushAll(items);
    }
    this.fields.clear();
    this.items = NO_ITEMS;
    this.absent = null;
    this.count = this.bytes = this.sum = 0;
    if (this.rowChanges !== null) this.rowChanges = { cleared: true, added: [], removed: [] };
  }

  /** Deletes the entries and remembered removals for which `isVoid` returns true. The context is not changed. */
  dropEntries(isVoid: (e: EntryRef) => boolean): void {
    for (const e of [...this.entries()]) if (isVoid(e)) this.deleteEntry(e);
    this.forgetSeenRemovals(isVoid);
  }

  // ------------------------------------------------------------------ removals

  removeOne(field: string, actor: number, hlc: number): void {
    const e = this.find(field, actor, hlc);
    if (e !== null) this.deleteEntry(e);
    if (this.context.has(actor, hlc) || breaks.forgetsRemovals) return;
    this.rememberedRemovals ??= new Map();
    this.rememberedRemovals.set(refKey(field, actor, hlc), { field, actor, hlc });
  }

  /**
   * Removes many items, with the same effect as `removeOne` for each. If they are a large enough share of the
   * collection, the items without siblings are removed in one pass over the leaves.
   */
  private removeMany(removals: BulkRemovals): void {
    const items = this.itemsOfKind(removals.kind);
    const { displaced } = this;
    let rest: Remainder | null = null;
    if (items !== null && !items.isPartial && removals.count >= items.size / SWEPT_ITEMS) {
      rest = displaced === null ? removals.remainder : null;
      if (!rest?.commit(items)) {
        const removed = displaced === null ? null : new LeafFiller();
        rest = atOnce(prepareRemoval(items, removals, removed));
        rest.commit(items);
        displaced?.pushRecords(items.kind, removed!);
      }
      this.sum = subtractHash(this.sum, rest.sum);
      this.count -= rest.count;
      this.bytes -= rest.bytes;
    }
    for (let i = 0; i < removals.count; i++) {
      if (rest?.isGone[i] === 1) continue;
      const { field, actor, hlc } = removals.ref(i);
      this.removeOne(field, actor, hlc);
    }
  }

  /**
   * Forgets the remembered removals of the entries that this event adds, because the event has now arrived. Where
   * possible it looks up only those entries, since a node that was unreachable may remember thousands of removals.
   */
  private forgetRemovalsOf({ actor, to, covers, adds, bulk }: KeyEvent): void {
    const { rememberedRemovals } = this;
    if (rememberedRemovals === null) return;
    if (covers !== null || bulk !== undefined) {
      this.forgetSeenRemovals();
      return;
    }
    for (const { field } of adds) rememberedRemovals.delete(refKey(field, actor, to));
    if (rememberedRemovals.size === 0) this.rememberedRemovals = null;
  }

  /** Forgets each remembered removal whose target can no longer be added: the context covers it, or it is void. */
  forgetSeenRemovals(isVoid?: (e: EntryRef) => boolean): void {
    if (this.rememberedRemovals === null) return;
    for (const [k, g] of this.rememberedRemovals)
      if (this.context.has(g.actor, g.hlc) || isVoid?.(g)) this.rememberedRemovals.delete(k);
    if (this.rememberedRemovals.size === 0) this.rememberedRemovals = null;
  }

  remembersRemoval(e: EntryRef): boolean {
    return this.rememberedRemovals?.has(refKey(e.field, e.actor, e.hlc)) ?? false;
  }

  listRememberedRemovals(): EntryRef[] {
    // `forgetRemovalsOf` misses the entries that an event has lost to a flush, a rollback or a transfer in parts.
    this.forgetSeenRemovals();
    return this.rememberedRemovals === null ? [] : [...this.rememberedRemovals.values()];
  }

  // ------------------------------------------------------------------ events

  /** Returns true if this replica knows that the entry has been removed or replaced. */
  hasReplaced(e: EntryRef): boolean {
    return (
      (this.context.has(e.actor, e.hlc) || this.remembersRemoval(e)) && this.find(e.field, e.actor, e.hlc) === null
    );
  }

  /**
   * Returns the entries to remove because a write that was executed twice has been overwritten (`duplicate-writes`).
   * Either this event overwrites the execution that was undone, or this event is the undo and the overwrite came first.
   */
  private twinsOf({ actor, to: hlc, covers, removes, adds }: KeyEvent): EntryRef[] {
    const here = [...this.nonItemEntries()].filter(isTwin);
    const newerState = adds.filter(isTwin).map((a) => ({ field: a.field, actor, hlc, aux: a.aux }));
    return replacedTwins([...here, ...newerState], (run, undo) => {
      if (undo.actor === actor && undo.hlc === hlc) return this.hasReplaced(run);
      if (covers?.has(undo.actor, undo.hlc)) return false;
      return covers?.has(run.actor, run.hlc) || removes.some((e) => e.actor === run.actor && e.hlc === run.hlc);
    });
  }

  /**
   * Applies an event to the state. Returns true if the event replaced all earlier content, as `SET` and `DEL` usually
   * do.
   * @param remembers True to keep the event if the collection is large, so that lagging replicas can request it.
   */
  apply(event: KeyEvent, remembers = false): boolean {
    const isWhole = event.covers?.covers(this.context) ?? false;
    // An undo puts its `TWIN` entries first, so checking the first addition is enough.
    const hasTwins = this.hasTwins || (event.adds.length > 0 && isTwin(event.adds[0]));
    const twins = hasTwins && !this.context.has(event.actor, event.to) ? this.twinsOf(event) : [];
    if (event.covers !== null) {
      if (isWhole) this.clear();
      else for (const e of [...this.entries()]) if (event.covers.has(e.actor, e.hlc)) this.deleteEntry(e);
      for (const g of event.coversGone) this.removeOne(g.field, g.actor, g.hlc);
      this.context.join(event.covers);
    }
    const seen = this.context.has(event.actor, event.to);
    if (this.items.length === 0) this.reserve(event.adds);
    // Add the new entries before removing the old entries, so that a rewritten field keeps its position.
    const { removes } = event;
    let next = 0;
    if (!seen) {
      for (const a of event.adds) {
        const e = new Entry(a.field, event.actor, event.to, a.data, a.num, a.aux);
        if (this.rememberedRemovals !== null && this.remembersRemoval(e)) continue;
        // An event lists replaced entries in `removes` in the same order as their replacements in `adds`.
        const old = next < removes.length && removes[next].field === a.field ? removes[next++] : null;
        if (old !== null && this.replaceItem(old, e)) continue;
        this.insert(e);
        if (old !== null) this.removeOne(old.field, old.actor, old.hlc);
      }
      if (event.bulk !== undefined) this.addBulk(event.bulk, event.actor, event.to);
    }
    for (; next < removes.length; next++) this.removeOne(removes[next].field, removes[next].actor, removes[next].hlc);
    if (event.removals !== undefined) this.removeMany(event.removals);
    this.context.add(event.actor, event.from, event.to);
    for (const e of twins) this.removeOne(e.field, e.actor, e.hlc);
    if (!seen || event.covers !== null) this.forgetRemovalsOf(event);
    if (this.bytes < LARGE_BYTES) this.recentEvents = null;
    else if (remembers && !seen) (this.recentEvents ??= new RecentEvents()).add(event, this.bytes);
    return isWhole;
  }

  /** Keeps the encoded event buf[start, end) for replicas that may have missed it, if the collection is large. */
  rememberEvent(buf: Buffer, start: number, end: number): void {
    if (this.bytes >= LARGE_BYTES) (this.recentEvents ??= new RecentEvents()).addBytes(buf, start, end, this.bytes);
    else this.recentEvents = null;
  }

  /**
   * Removes rolled-back events from the recent events that lagging replicas can request.
   * @param drops True if the events' dots are discarded too. Otherwise the dots remain, as events that do nothing.
   */
  forgetEvents(actor: number, timestamps: readonly number[], drops: boolean): void {
    this.recentEvents?.erase(actor, new Set(timestamps), drops);
  }

  /**
   * Replays a rollback (`store/write/erase`) on this state. If the state already contains later events, it loses them
   * too, and the caller must apply them again.
   */
  rewind({ seen, added, remainder }: Erasure): void {
    if (!seen.covers(this.context)) this.dropEntries((e) => !remainder.context.has(e.actor, e.hlc));
    for (const e of added) this.removeOne(e.field, e.actor, e.hlc);
    for (const e of remainder.entries()) if (this.find(e.field, e.actor, e.hlc) === null) this.insert(copyEntry(e));
    this.context = remainder.context;
    this.rememberedRemovals = remainder.rememberedRemovals;
    this.recentEvents = null;
  }

  /** The memory, in bytes, that holds the recent events of a large collection. */
  get recentBytes(): number {
    return this.recentEvents?.bytes ?? 0;
  }

  /** Returns the events that a replica with the context `seen` lacks, or null if they are not all in memory. */
  eventsMissedBy(seen: Context): MissedEvents | null {
    if (seen.covers(this.context)) return MissedEvents.nothing(this.context);
    return this.recentEvents?.between(seen, this.context) ?? null;
  }

  /** Reserves room for all items of a new small collection at once, so that its leaf is allocated only once. */
  private reserve(adds: readonly Addition[]): void {
    if (adds.length < 3) return;
    const { field } = adds[adds.length - 1];
    if (!isItem(field) || isOnlyRecords(adds[adds.length - 1])) return;
    let bytes = 0;
    for (const a of adds) bytes += a.field.length + a.data.length + a.aux.length + ENTRY_ROOM;
    this.ensureItems(field.charAt(0)).leaves.onlyLeaf?.reserve(bytes);
  }

  private addBulk(bulk: BulkItems, actor: number, hlc: number): void {
    const { kind } = bulk;
    if (this.rememberedRemovals === null && this.itemsOfKind(kind) === null && this.removedItems === null) {
      this.adoptBulk(kind, bulk.load(actor, hlc), bulk.order);
      return;
    }
    for (const { field, data, num, aux } of bulk.additions()) {
      const e = new Entry(field, actor, hlc, data, num, aux);
      if (!this.remembersRemoval(e)) this.insert(e);
    }
  }

  /** Installs ready-made leaves as the items of a kind that the state does not have yet, and updates the totals. */
  adoptBulk(kind: string, { leaves, count, bytes, sum }: LoadedLeaves, order: Leaf[]): void {
    this.adoptLeaves(kind, leaves, order);
    this.adoptSums(this.count + count, this.bytes + bytes, addHash(this.sum, sum));
  }

  clone(): KeyState {
    const s = new KeyState();
    s.copyFrom(this);
    return s;
  }

  /** Copies another state into this empty state. The two states share their B-tree leaves, which are copy-on-write. */
  copyFrom(other: KeyState): void {
    assert(this.count === 0 && this.rememberedRemovals === null, 'the target of a copy must be an empty state');
    this.context = other.context.clone();
    for (const e of other.nonItemEntries()) this.insert(copyEntry(e));
    for (const items of other.items)
      this.adoptLeaves(
        items.kind,
        Array.from(items.leaves.leaves(), (leaf) => leaf.share()),
        Array.from(items.order?.leaves() ?? [], (leaf) => leaf.share()),
      );
    this.adoptSums(other.count, other.bytes, other.sum);
    if (other.rememberedRemovals !== null) this.rememberedRemovals = new Map(other.rememberedRemovals);
  }

  /** Returns the sum of the live entries' hashes. Equal contexts with different checksums indicate corruption. */
  checksum(): number {
    return this.sum;
  }
}
