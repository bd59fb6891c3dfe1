/**
 * The state of one key of any type: a context, and live entries `(field, dot, payload)`.
 *
 * All types share this form, and events and joins are only defined here. The rules are those of docs/CAUSALITY.md:
 * `gone` remembers the removal of an entry that was not seen yet. An entry survives a join if both sides hold it, or if
 * one holds it and the other has neither seen its dot nor remembers its removal. Equal contexts mean equal states.
 *
 * The first character of a field is the kind of the entry (`crdt/core/kinds`). A payload has up to three values: bytes,
 * a number and a short string. Their meaning depends on the kind. Items of collections, of which there may be millions,
 * are kept in order (`crdt/core/items`), and all other entries in a map. An entry never changes: a write adds one and
 * removes others.
 */

import { type ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { addHash, subtractHash } from '../../base/hash.ts';
import { BULK_ITEMS, SWEPT_ITEMS } from '../../base/limits.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { atOnce } from '../../base/time-slices.ts';
import { Context } from '../../causality/context.ts';
import type { Leaf } from '../btree/leaf.ts';
import { type Bulk, BulkReader, type Loaded, type Removals } from './bulk-items.ts';
import { prepareRemoval, type Rest } from './bulk-remove.ts';
import { isTwin, replacedWith } from './duplicate-writes.ts';
import {
  compareWrites,
  decodeEntry,
  Entry,
  encodeEntry,
  encodeRecord,
  hashEntry,
  hashInPlace,
  payloadBytes,
} from './entry.ts';
import { type Addition, decodeRefs, type EntryRef, encodeRefs, type KeyEvent } from './event.ts';
import { Items, unlink } from './items.ts';
import { COLLECTIONS, isItem, orderOf, TIMED } from './kinds.ts';
import { LARGE_BYTES, MissedEvents, RecentEvents } from './recent-events.ts';

export { decodeEntry, decodePayload, Entry, encodeEntry, encodePayload, hashEncoded, hashEntry } from './entry.ts';
export {
  type Addition,
  decodeEvent,
  type EntryRef,
  encodeEvent,
  itemsOfEvent,
  type KeyEvent,
} from './event.ts';

const scratch = new ByteWriter(8192);

/** An entry is linked to its siblings, so it can be in one state only. */
export const copyOf = (e: Entry) => new Entry(e.field, e.actor, e.hlc, e.data, e.num, e.aux);

function refKey(field: string, actor: number, hlc: number): string {
  return `${hlc}:${actor}:${field}`;
}

/**
 * Changes of a state's entries since the last fold, if they have rows of their own: one for each leaf of items (which
 * know their changes themselves), and one for each other entry.
 */
export interface RowChanges {
  /** All existing rows must be deleted first. */
  cleared: boolean;
  added: Entry[];
  removed: EntryRef[];
}

/** What a state's row says of its leaves' rows, to notice rows that don't belong to it. */
export interface LeafRows {
  count: number;
  /** The sum of their versions. */
  sum: number;
}

/** What erasing events has changed in a state (`store/write/erase`). */
export interface Erasure {
  /** The context before, and the entries that the events had added. */
  seen: Context;
  made: EntryRef[];
  /** Context and remembered removals afterwards, with only those entries that came back. */
  left: KeyState;
}

/**
 * What an event has removed. A whole collection is kept as it was, and its entries are only listed when they are
 * needed.
 */
export class Displaced {
  private readonly some: Entry[] = [];
  private readonly collections: Items[] = [];

  get isEmpty(): boolean {
    return this.some.length === 0 && this.collections.length === 0;
  }

  push(e: Entry): void {
    this.some.push(e);
  }

  /** @param items they must not change any more */
  pushAll(items: Items): void {
    if (items.size > 0) this.collections.push(items);
  }

  entries(): Entry[] {
    const list = [...this.some];
    for (const items of this.collections)
      for (const head of items.all()) for (let e: Entry | null = head; e !== null; e = e.next) list.push(e);
    return list;
  }
}

const NO_ITEMS: readonly Items[] = [];

export class KeyState {
  context: Context;
  /** Live entries that are no items, by field. Siblings are linked. */
  readonly fields = new Map<string, Entry>();
  /** The items of collections. Usually they are of one kind; strings have none. */
  private items: readonly Items[] = NO_ITEMS;
  /** Remembered removals, by hlc, actor and field. */
  gone: Map<string, EntryRef> | null = null;
  /** The number of live entries. */
  count = 0;
  /** The size of the fields and payloads of live entries. */
  bytes = 0;
  /** Null while all entries are in the key's row. */
  rows: RowChanges | null = null;
  /** The last row number and the last version that a leaf got. */
  lastRow = 0;
  lastVersion = 0;
  /** Set while an event is applied that may have to be undone. It collects what the event removes. */
  displaced: Displaced | null = null;
  /** The latest events, for a large collection in a cluster. */
  private recent: RecentEvents | null = null;
  /** The sum of the entries' hashes; negative if it must be computed again. */
  private sum = 0;
  /** There may be entries of the kind TWIN, which is rare. */
  private hasTwins = false;

  constructor(context = new Context()) {
    this.context = context;
  }

  /** Creates the state of one small collection: its items, and its other entries. */
  static ofLeaf(context: Context, head: Entry, kind: string, leaf: Leaf): KeyState {
    const s = new KeyState(context);
    s.link(head);
    s.adoptLeaves(kind, [leaf], []);
    return s;
  }

  // ------------------------------------------------------------------ entries

  get(field: string): Entry | null {
    return (isItem(field) ? this.ofKind(field.charAt(0))?.entry(field) : this.fields.get(field)) ?? null;
  }

  find(field: string, actor: number, hlc: number): Entry | null {
    let e = this.get(field);
    while (e !== null && (e.hlc !== hlc || e.actor !== actor)) e = e.next;
    return e;
  }

  private ofKind(kind: string): Items | null {
    for (const items of this.items) if (items.kind === kind) return items;
    return null;
  }

  /** The items of a type of collection; null if there are none. */
  itemsOf(type: number): Items | null {
    const items = this.ofKind(COLLECTIONS[type].kind);
    return items === null || items.size === 0 ? null : items;
  }

  /** Live entries that are no items. There are few, whatever the key holds. */
  *others(): IterableIterator<Entry> {
    for (const head of this.fields.values()) for (let e: Entry | null = head; e !== null; e = e.next) yield e;
  }

  get hasItems(): boolean {
    return this.items.length > 0;
  }

  /** May there be deadlines of a hash's fields? That is rare. */
  get isTimed(): boolean {
    return this.items.length > 1;
  }

  /** The deadlines of a hash's fields; null if there are none. */
  get deadlines(): Items | null {
    if (!this.isTimed) return null;
    const items = this.ofKind(TIMED);
    return items === null || items.size === 0 ? null : items;
  }

  /** Is everything live part of one collection and its head? */
  get isOneCollection(): boolean {
    if (this.fields.size !== 1) return false;
    return this.items.length === 1 || this.items.filter((items) => items.size > 0).length === 1;
  }

  *entries(): IterableIterator<Entry> {
    yield* this.others();
    for (const items of this.collections())
      for (const head of items.all()) for (let e: Entry | null = head; e !== null; e = e.next) yield e;
  }

  /** Adds an entry that does not exist yet. */
  insert(e: Entry): void {
    if (isItem(e.field)) this.itemsFor(e.field.charAt(0)).add(e);
    else this.link(e);
    this.count++;
    this.bytes += e.field.length + e.data.length + e.aux.length;
    if (this.sum >= 0) this.sum = addHash(this.sum, this.hashOf(e));
    if (this.rows !== null && !isItem(e.field)) this.rows.added.push(e);
  }

  private link(e: Entry): void {
    e.next = this.fields.get(e.field) ?? null;
    this.fields.set(e.field, e);
    if (isTwin(e)) this.hasTwins = true;
  }

  /** All items, grouped by kind. */
  collections(): readonly Items[] {
    return this.items;
  }

  /**
   * Takes the items of one kind from their rows. `adoptSums` must follow.
   * @param order the leaves of their other order, if there are any
   */
  adoptLeaves(kind: string, leaves: Leaf[], order: Leaf[]): void {
    const items = this.itemsFor(kind);
    items.leaves.adopt(leaves);
    const other = order.length > 0 ? orderOf(kind) : null;
    if (other === null) return;
    other.leaves.adopt(order);
    if (other.leaves.size === items.size) items.adoptOrder(other);
  }

  /** Takes the totals of all entries from the state's row. */
  adoptSums(count: number, bytes: number, sum: number): void {
    this.count = count;
    this.bytes = bytes;
    this.sum = sum;
  }

  itemsFor(kind: string): Items {
    let items = this.ofKind(kind);
    if (items === null) {
      items = new Items(kind);
      this.items = [...this.items, items];
    }
    return items;
  }

  /** The hash of an existing entry. */
  private hashOf(e: Entry): number {
    const leaf = isItem(e.field) ? this.itemsFor(e.field.charAt(0)).leaves.lookFor(e.field) : null;
    return (leaf === null ? null : hashInPlace(leaf)) ?? hashEntry(e);
  }

  private delete(e: Entry): void {
    if (this.sum >= 0) this.sum = subtractHash(this.sum, this.hashOf(e));
    if (isItem(e.field)) this.ofKind(e.field.charAt(0))!.remove(e);
    else {
      const rest = unlink(this.fields.get(e.field)!, e);
      if (rest === null) this.fields.delete(e.field);
      else this.fields.set(e.field, rest);
    }
    this.count--;
    this.bytes -= e.field.length + e.data.length + e.aux.length;
    if (this.rows !== null && !isItem(e.field)) this.rows.removed.push(e);
    this.displaced?.push(e);
  }

  /**
   * Replaces the only item of its field directly. Returns false, with nothing changed, if the field has another one.
   */
  private replace({ field, actor, hlc }: EntryRef, e: Entry): boolean {
    if (!isItem(field)) return false;
    const items = this.itemsFor(field.charAt(0));
    const leaf = items.leaves.lookFor(field);
    // usually the item can be recognized without reading it
    const before = leaf === null ? -1 : payloadBytes(leaf, actor, hlc);
    if (before < 0) return this.replaceRead(items, { field, actor, hlc }, e);
    const old = this.displaced === null ? null : items.entry(field)!;
    if (this.sum >= 0) this.sum = subtractHash(this.sum, hashInPlace(leaf!)!);
    items.replace(e);
    if (this.sum >= 0) this.sum = addHash(this.sum, this.hashOf(e));
    this.bytes += e.data.length + e.aux.length - before;
    if (old !== null) this.displaced!.push(old);
    return true;
  }

  private replaceRead(items: Items, { field, actor, hlc }: EntryRef, e: Entry): boolean {
    const old = items.entry(field);
    if (old === null || old.next !== null || old.hlc !== hlc || old.actor !== actor) return false;
    if (this.sum >= 0) this.sum = subtractHash(this.sum, this.hashOf(old));
    items.replace(e);
    if (this.sum >= 0) this.sum = addHash(this.sum, this.hashOf(e));
    this.bytes += e.data.length + e.aux.length - old.data.length - old.aux.length;
    this.displaced?.push(old);
    return true;
  }

  /** Removes all entries. */
  private clear(): void {
    if (this.displaced !== null) {
      for (const e of this.others()) this.displaced.push(e);
      for (const items of this.collections()) this.displaced.pushAll(items);
    }
    this.fields.clear();
    this.items = NO_ITEMS;
    this.count = this.bytes = this.sum = 0;
    if (this.rows !== null) this.rows = { cleared: true, added: [], removed: [] };
  }

  /** Removes entries and remembered removals without a trace. */
  drop(isVoid: (e: EntryRef) => boolean): void {
    for (const e of [...this.entries()]) if (isVoid(e)) this.delete(e);
    if (this.gone === null) return;
    for (const [k, g] of this.gone) if (isVoid(g)) this.gone.delete(k);
    if (this.gone.size === 0) this.gone = null;
  }

  // ------------------------------------------------------------------ removals

  removeOne(field: string, actor: number, hlc: number): void {
    const e = this.find(field, actor, hlc);
    if (e !== null) this.delete(e);
    if (this.context.has(actor, hlc) || breaks.forgetsRemovals) return;
    this.gone ??= new Map();
    this.gone.set(refKey(field, actor, hlc), { field, actor, hlc });
  }

  /** The same for many items. Those without siblings are removed leaf by leaf. */
  private removeMany(removals: Removals): void {
    const items = this.ofKind(removals.kind);
    const { displaced } = this;
    let rest: Rest | null = null;
    if (items !== null && removals.count >= items.size / SWEPT_ITEMS) {
      rest = displaced === null ? removals.rest : null;
      if (!rest?.put(items)) {
        rest = atOnce(prepareRemoval(items, removals, displaced === null ? null : (e) => displaced.push(e)));
        rest.put(items);
      }
      if (this.sum >= 0) this.sum = subtractHash(this.sum, rest.sum);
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
   * The event has arrived, so removals of its entries need not be remembered. A node that was away may remember
   * thousands.
   */
  private forgetRemovalsOf({ actor, to, covers, adds, bulk, isCut }: KeyEvent): void {
    const { gone } = this;
    if (gone === null) return;
    if (covers !== null || bulk !== undefined || isCut) {
      this.forgetSeen();
      return;
    }
    for (const { field } of adds) gone.delete(refKey(field, actor, to));
    if (gone.size === 0) this.gone = null;
  }

  /** Forgets removals whose entries' events have arrived. */
  private forgetSeen(): void {
    if (this.gone === null) return;
    for (const [k, g] of this.gone) if (this.context.has(g.actor, g.hlc)) this.gone.delete(k);
    if (this.gone.size === 0) this.gone = null;
  }

  remembersRemoval(e: EntryRef): boolean {
    return this.gone?.has(refKey(e.field, e.actor, e.hlc)) ?? false;
  }

  goneList(): EntryRef[] {
    return this.gone === null ? [] : [...this.gone.values()];
  }

  // ------------------------------------------------------------------ events and joins

  /** Has this entry been replaced, as far as this replica knows? */
  private hasReplaced(e: EntryRef): boolean {
    return (
      (this.context.has(e.actor, e.hlc) || this.remembersRemoval(e)) && this.find(e.field, e.actor, e.hlc) === null
    );
  }

  /**
   * The runs to remove because the event replaces their twins, or because their twins were replaced before this undo
   * (`duplicate-writes`).
   */
  private twinsOf({ actor, to: hlc, covers, removes, adds }: KeyEvent): EntryRef[] {
    const here = [...this.others()].filter(isTwin);
    const news = adds.filter(isTwin).map((a) => ({ field: a.field, actor, hlc, aux: a.aux }));
    return replacedWith([...here, ...news], (run, undo) => {
      if (undo.actor === actor && undo.hlc === hlc) return this.hasReplaced(run);
      if (covers?.has(undo.actor, undo.hlc)) return false;
      return covers?.has(run.actor, run.hlc) || removes.some((e) => e.actor === run.actor && e.hlc === run.hlc);
    });
  }

  /**
   * Returns whether nothing is left of the earlier content.
   * @param remembers keep the event if the collection is large, since others may ask for what they have missed
   */
  apply(event: KeyEvent, remembers = false): boolean {
    const isWhole = event.covers?.covers(this.context) ?? false;
    // an undo names them first
    const hasTwins = this.hasTwins || (event.adds.length > 0 && isTwin(event.adds[0]));
    const twins = hasTwins && !this.context.has(event.actor, event.to) ? this.twinsOf(event) : [];
    if (event.covers !== null) {
      if (isWhole) this.clear();
      else for (const e of [...this.entries()]) if (event.covers.has(e.actor, e.hlc)) this.delete(e);
      for (const g of event.coversGone) this.removeOne(g.field, g.actor, g.hlc);
      this.context.join(event.covers);
    }
    const seen = this.context.has(event.actor, event.to);
    if (this.items.length === 0) this.reserve(event.adds);
    // before the old entries are removed, so that a field that is written again keeps its place
    const { removes } = event;
    let next = 0;
    if (!seen) {
      for (const a of event.adds) {
        const e = new Entry(a.field, event.actor, event.to, a.data, a.num, a.aux);
        if (this.gone !== null && this.remembersRemoval(e)) continue;
        // replaced entries are in the same order in both lists
        const old = next < removes.length && removes[next].field === a.field ? removes[next++] : null;
        if (old !== null && this.replace(old, e)) continue;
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
    if (this.bytes < LARGE_BYTES) this.recent = null;
    else if (remembers && !seen) (this.recent ??= new RecentEvents()).add(event, this.bytes);
    return isWhole;
  }

  /** Remembers an event of a large collection, buf[start, end), for replicas that may have missed it. */
  remember(buf: Buffer, start: number, end: number): void {
    if (this.bytes >= LARGE_BYTES) (this.recent ??= new RecentEvents()).addBytes(buf, start, end, this.bytes);
    else this.recent = null;
  }

  /**
   * These events have been erased: a replica that has missed them gets nothing but their dots, unless they are dropped.
   */
  forgetEvents(actor: number, stamps: readonly number[], drops: boolean): void {
    this.recent?.erase(actor, new Set(stamps), drops);
  }

  /** Repeats an erasure. This state may be a later one: it then forgets the later events, which must follow again. */
  rewind({ seen, made, left }: Erasure): void {
    if (!seen.covers(this.context)) this.drop((e) => !left.context.has(e.actor, e.hlc));
    for (const e of made) this.removeOne(e.field, e.actor, e.hlc);
    for (const e of left.entries()) if (this.find(e.field, e.actor, e.hlc) === null) this.insert(copyOf(e));
    this.context = left.context;
    this.gone = left.gone;
    this.recent = null;
  }

  /** The size of the latest events that a large collection remembers. */
  get recentBytes(): number {
    return this.recent?.bytes ?? 0;
  }

  /** The events of a large collection that are missing in this context; null if they are unknown or too large. */
  missedBy(seen: Context): MissedEvents | null {
    if (seen.covers(this.context)) return MissedEvents.nothing(this.context);
    return this.recent?.between(seen, this.context) ?? null;
  }

  /** A small collection is created in one piece of memory. */
  private reserve(adds: readonly Addition[]): void {
    if (adds.length < 3) return;
    const { field } = adds[adds.length - 1];
    if (!isItem(field)) return;
    let bytes = 0;
    for (const a of adds) bytes += a.field.length + a.data.length + a.aux.length + ENTRY_ROOM;
    this.itemsFor(field.charAt(0)).leaves.onlyLeaf?.reserve(bytes);
  }

  private addBulk(bulk: Bulk, actor: number, hlc: number): void {
    const { kind } = bulk;
    if (this.gone === null && this.ofKind(kind) === null) {
      this.adoptBulk(kind, bulk.load(actor, hlc), bulk.order);
      return;
    }
    for (const { field, data, num, aux } of bulk.additions()) {
      const e = new Entry(field, actor, hlc, data, num, aux);
      if (!this.remembersRemoval(e)) this.insert(e);
    }
  }

  /** Takes the items of a kind that did not exist yet. */
  private adoptBulk(kind: string, { leaves, count, bytes, sum }: Loaded, order: Leaf[]): void {
    const all = this.checksum();
    this.adoptLeaves(kind, leaves, order);
    this.adoptSums(this.count + count, this.bytes + bytes, addHash(all, sum));
  }

  /** Reads the output of `encodeEntries` into an empty state. */
  decodeEntries(r: ByteReader, count: number): void {
    const all = this.count + count;
    if (count >= BULK_ITEMS) {
      let items = BulkReader.at(r);
      if (items === null) {
        items = new BulkReader(r, count);
        items.step();
      }
      if (items.loader.count > 0) this.adoptBulk(items.kindOfItems, items.loader, []);
      for (const e of items.strays) this.insert(e);
    }
    while (this.count < all) this.insert(decodeEntry(r));
  }

  join(other: KeyState): void {
    if (this.count === 0 && this.context.size === 0 && this.gone === null) {
      this.copy(other);
      return;
    }
    const { here, there } = this.unlike(other);
    const twins =
      this.hasTwins || other.hasTwins
        ? replacedWith([...here, ...there].filter(isTwin), (run, { actor, hlc }) => {
            const who = this.context.has(actor, hlc) ? other : this;
            return !who.context.has(actor, hlc) && who.hasReplaced(run);
          })
        : [];
    // a replica that has missed much takes the whole collection
    if (there.length >= BULK_ITEMS && there.length > other.count >> 3 && other.context.covers(this.context)) {
      this.clear();
      this.gone = null;
      this.copy(other);
      return;
    }
    for (const e of here) {
      if (
        other.find(e.field, e.actor, e.hlc) === null &&
        (other.context.has(e.actor, e.hlc) || other.remembersRemoval(e))
      ) {
        this.delete(e);
      }
    }
    for (const e of there) {
      if (
        this.find(e.field, e.actor, e.hlc) === null &&
        !this.context.has(e.actor, e.hlc) &&
        !this.remembersRemoval(e)
      ) {
        this.insert(copyOf(e));
      }
    }
    this.context.join(other.context);
    if (other.gone !== null) {
      this.gone ??= new Map();
      for (const [k, g] of other.gone) this.gone.set(k, g);
    }
    for (const e of twins) this.removeOne(e.field, e.actor, e.hlc);
    this.forgetSeen();
  }

  /** The entries of two states, without items that are the same in both. */
  private unlike(other: KeyState): { here: Entry[]; there: Entry[] } {
    const here = [...this.others()];
    const there = [...other.others()];
    for (const kind of new Set([...this.items, ...other.items].map((items) => items.kind))) {
      const mine = this.ofKind(kind) ?? new Items(kind);
      const theirs = other.ofKind(kind) ?? new Items(kind);
      for (const field of mine.leaves.unlike(theirs.leaves)) {
        for (let e = mine.entry(field); e !== null; e = e.next) here.push(e);
        for (let e = theirs.entry(field); e !== null; e = e.next) there.push(e);
      }
    }
    return { here, there };
  }

  clone(): KeyState {
    const s = new KeyState();
    s.copy(this);
    return s;
  }

  /** Copies another state into this empty one. Leaves of collections are shared until one of the two changes. */
  private copy(other: KeyState): void {
    this.context = other.context.clone();
    for (const e of other.others()) this.insert(copyOf(e));
    for (const items of other.items)
      this.adoptLeaves(
        items.kind,
        Array.from(items.leaves.leaves(), (leaf) => leaf.share()),
        Array.from(items.order?.leaves() ?? [], (leaf) => leaf.share()),
      );
    this.adoptSums(other.count, other.bytes, other.sum);
    if (other.gone !== null) this.gone = new Map(other.gone);
  }

  /** The sum of the live entries' hashes. Equal contexts with unequal sums mean damage. */
  checksum(): number {
    if (this.sum < 0) {
      let sum = 0;
      for (const e of this.entries()) sum = addHash(sum, hashEntry(e));
      this.sum = sum;
    }
    return this.sum;
  }

  /** Writes live entries in canonical order: by field, then dot. Items come first, because their kinds do. */
  encodeEntries(w: ByteWriter): void {
    for (const { leaves } of this.collectionsInOrder()) leaves.visit(0, 1, (leaf) => encodeRecord(w, leaf));
    this.encodeOthers(w);
  }

  collectionsInOrder(): Items[] {
    return [...this.items].sort((a, b) => (a.kind < b.kind ? -1 : 1));
  }

  encodeOthers(w: ByteWriter): void {
    for (const e of [...this.others()].sort(inOrder)) encodeEntry(w, e);
  }
}

function inOrder(a: Entry, b: Entry): number {
  return (a.field < b.field ? -1 : a.field > b.field ? 1 : 0) || compareWrites(a, b);
}

export const STATE_FORMAT = 1;
const SPREAD = 1;
const HAS_LEAVES = 2;

/**
 * Writes the canonical bytes of a state: format, flags, context, remembered removals, checksum, count, and the entries,
 * unless they are `spread` over rows of their own.
 * @param leaves what to write about the rows of collections
 */
export function encodeState(w: ByteWriter, s: KeyState, spread: boolean, leaves: LeafRows | null = null): void {
  encodeHead(w, s, spread, leaves);
  if (!spread) s.encodeEntries(w);
}

/** The same in slices, for a state that does not change meanwhile. */
export class StateEncoder {
  private readonly w: ByteWriter;
  private readonly s: KeyState;
  private readonly leaves: Leaf[] = [];

  constructor(w: ByteWriter, s: KeyState) {
    this.w = w;
    this.s = s;
    encodeHead(w, s, false, null);
    w.ensure(s.bytes + s.count * ENTRY_ROOM);
    for (const items of s.collectionsInOrder()) this.leaves.push(...items.leaves.leaves());
    this.leaves.reverse();
  }

  /** Writes about this many more entries. Returns false when all are written. */
  step(most: number): boolean {
    for (let n = 0; n < most; ) {
      const leaf = this.leaves.pop();
      if (leaf === undefined) {
        this.s.encodeOthers(this.w);
        return false;
      }
      for (let i = 0; i < leaf.count; i++) {
        leaf.look(i);
        encodeRecord(this.w, leaf);
      }
      n += leaf.count;
    }
    return true;
  }
}

/** The most room for an entry's dot, number, lengths and flags. */
const ENTRY_ROOM = 34;

function encodeHead(w: ByteWriter, s: KeyState, spread: boolean, leaves: LeafRows | null): void {
  w.u8(STATE_FORMAT);
  w.u8((spread ? SPREAD : 0) | (leaves !== null ? HAS_LEAVES : 0));
  s.context.encode(w);
  const gone = s.goneList();
  gone.sort((a, b) => (refKey(a.field, a.actor, a.hlc) < refKey(b.field, b.actor, b.hlc) ? -1 : 1));
  encodeRefs(w, gone);
  w.u53(s.checksum());
  w.varint(s.count);
  if (leaves !== null) {
    w.varint(s.bytes);
    w.varint(leaves.count);
    w.varint(leaves.sum);
  }
}

/** Thrown if a row's entries do not match its checksum. */
export class DamagedStateError extends Error {
  constructor() {
    super('the entries of a key do not add up to its checksum');
    this.name = 'DamagedStateError';
  }
}

/** Reads the hash of the context and the checksum from an encoded state, without its entries. */
export function summaryOf(r: ByteReader): { contextHash: number; checksum: number } {
  if (r.u8() !== STATE_FORMAT) throw new TruncatedError();
  r.u8();
  const contextHash = Context.decode(r).hash();
  decodeRefs(r);
  return { contextHash, checksum: r.u53() };
}

/** The content of a state's own rows. */
export interface Spread {
  state: KeyState;
  leaves: LeafRows;
}

/** @param spread the content of the state's own rows. It becomes the state */
export function decodeState(r: ByteReader, spread: Spread | null = null): KeyState {
  if (r.u8() !== STATE_FORMAT) throw new TruncatedError();
  const flags = r.u8();
  const s = (flags & SPREAD ? spread?.state : null) ?? new KeyState();
  s.context = Context.decode(r);
  const gone = decodeRefs(r);
  if (gone.length > 0) s.gone = new Map(gone.map((g) => [refKey(g.field, g.actor, g.hlc), g]));
  const sum = r.u53();
  const count = r.varint();
  if (flags & HAS_LEAVES) {
    const bytes = r.varint();
    if (spread?.leaves.count !== r.varint() || spread.leaves.sum !== r.varint()) throw new DamagedStateError();
    s.adoptSums(count, bytes, sum);
  }
  if (flags & SPREAD) {
    // earlier versions wrote a row for each item; with the next change everything is written again
    const isOld = (flags & HAS_LEAVES) === 0 && s.hasItems;
    s.rows = { cleared: isOld, added: isOld ? [...s.others()] : [], removed: [] };
  } else {
    s.decodeEntries(r, count);
  }
  if (s.count !== count || s.checksum() !== sum) throw new DamagedStateError();
  return s;
}

/** The same for a state. */
export function itemsOfState(r: ByteReader): BulkReader | null {
  r.skip(2);
  Context.decode(r);
  decodeRefs(r);
  r.u53();
  const count = r.varint();
  return count < BULK_ITEMS ? null : new BulkReader(r, count);
}

/** The canonical bytes as a latin1 string. Two states are the same if and only if these are equal. */
export function fingerprint(s: KeyState): string {
  scratch.reset();
  encodeState(scratch, s, false);
  return scratch.latin1();
}
