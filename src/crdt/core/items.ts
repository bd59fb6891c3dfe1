/**
 * The items of one collection, such as the fields of a hash or the elements of a list, in a B-tree sorted by field.
 *
 * Concurrent writes can leave several entries (siblings) for one field (`crdt/state/state`). Here each field counts as
 * one item, whose value `crdt/core/item-counter` merges from the siblings. Commands therefore see an `Item` and never
 * an `Entry`. Objects of both types are valid only until the collection next changes.
 */
import { assert } from '../../base/assert.ts';
import type { ByteWriter } from '../../base/bytes.ts';
import type { Texts } from '../../base/sorting.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Context } from '../../causality/context.ts';
import type { Dot } from '../../causality/dot.ts';
import { BTree } from '../btree/btree.ts';
import { Leaf } from '../btree/leaf.ts';
import { dataStart, ENTRY_CODEC, ENTRY_CURSOR, type Entry, numberIn } from './entry.ts';
import { shownOf } from './item-counter.ts';
import { FIELD_DEADLINE } from './kinds.ts';

/** One element of a collection as commands see it, with its concurrent versions merged. */
export interface Item {
  /** The item's sort key: one character for its kind, followed by bytes that each collection type defines. */
  readonly field: string;
  readonly data: string;
  readonly num: number;
}

/** An item with the dot of the write that produced it. If there are siblings, it is the dot of the latest sibling. */
export interface ShownItem extends Item, Dot {}

/**
 * A secondary index or an aggregate over a collection's items, such as the order by score. The index is notified of
 * each change, so it does not have to be rebuilt.
 */
export interface Index {
  /**
   * The estimated memory of the index in bytes. An `Order` omits it, because its leaves are counted with the items'.
   */
  readonly bytes?: number;
  /** Updates the index after one item has changed. `before` is null for a new item, and `after` for a removed item. */
  change(before: ShownItem | null, after: ShownItem | null): void;
  /**
   * A variant of `change` that allocates no objects, for an index that needs only each item's `num`. `Items.write`
   * prefers this method. Expiry times of hash fields are never written through `Items.write`.
   */
  move?(item: Leaf, before: number | null, after: number | null): void;
  /**
   * Fills a new index with all existing items. An index implements this if it is faster than `change` for each item.
   */
  fill?(items: Items): void;
  /**
   * Begins a bulk removal of up to `most` items. An index implements this if it is faster than `change` for each, and
   * returns undefined to be told of each item after all.
   */
  beginRemoval?(most: number): IndexRemoval | undefined;
}

/** Collects items that will be removed from an index. */
export interface IndexRemoval {
  /** Adds the leaf's current item, whose number is `num`, to the items to remove. */
  add(num: number, leaf: Leaf): void;
  /** Computes the index without the collected items, and returns a function that commits the result. */
  prepare(): Work<() => void>;
}

/**
 * A secondary order of the items, such as by score. Its leaves are stored on disk like those of the items, because
 * rebuilding it after a restart would take seconds.
 */
export interface Order extends Index {
  readonly leaves: BTree<Item>;
}

export class Items {
  /** The kind of the items (`crdt/core/kinds`), which is the first character of each item's field. */
  readonly kind: string;
  private readonly tree: BTree<Entry>;
  private index: Index | null = null;
  /** A counter that increases with every change to the items. */
  version = 0;
  /** The numbers of the database rows that held a discarded secondary order, and that must still be deleted. */
  obsoleteOrderRows: number[] = [];
  /** The state that holds these items; null for a snapshot, and for the copy of a packed collection. */
  keyState: { readonly context: Context } | null = null;

  constructor(kind: string, leaf = new Leaf()) {
    this.kind = kind;
    this.tree = new BTree(ENTRY_CODEC, ENTRY_CURSOR, leaf);
  }

  /** The number of items. A field with siblings counts once. */
  get size(): number {
    return this.tree.size;
  }

  /** True if some of the B-tree's leaves may be on disk only. */
  get isPartial(): boolean {
    return this.tree.absent !== null;
  }

  /**
   * Throws `MISS` unless all leaves are in memory, so that the command is retried after they have been loaded. Work
   * that continues after its command's handler has stopped must call this method first.
   */
  requireAllLeaves(): void {
    this.tree.absent?.miss(null);
  }

  /**
   * The `Items` from which this object's contents derive. The contents stay the same while none of the sources changes.
   */
  get sources(): readonly Items[] {
    return [this];
  }

  /** Returns a snapshot for reading. The snapshot shares the B-tree's leaves, which are copy-on-write. */
  snapshot(): Items {
    const copy = new Items(this.kind);
    copy.tree.adoptLeaves(Array.from(this.tree.leaves(), (leaf) => leaf.share()));
    return copy;
  }

  get(field: string): ShownItem | null {
    const e = this.tree.get(field);
    return e === null ? null : shownOf(e);
  }

  /** Returns the number of items that sort before `field`. The field itself need not exist. */
  rank(field: string): number {
    return this.tree.rank(field);
  }

  /** Returns the item at a zero-based rank, or null if the rank is beyond the end. */
  at(rank: number): ShownItem | null {
    const e = this.tree.at(rank);
    return e === null ? null : shownOf(e);
  }

  /** Returns the field of the item at a zero-based rank, or null if the rank is beyond the end. */
  fieldAt(rank: number): string | null {
    return this.tree.fieldAt(rank);
  }

  /** Visits items like `walk`, but passes only each item's `data`, as buf[start, end). */
  walkData(rank: number, step: 1 | -1, visit: (buf: Buffer, start: number, end: number) => unknown): void {
    this.tree.visit(rank, step, (leaf) => {
      const start = dataStart(leaf);
      if (start >= 0) return visit(leaf.buffer, start, leaf.restEnd);
      const data = Buffer.from(shownOf(ENTRY_CODEC.read(leaf, null)).data, 'latin1');
      return visit(data, 0, data.length);
    });
  }

  /** Visits items from a rank on, forwards or backwards, until `visit` returns false. */
  walk(rank: number, step: 1 | -1, visit: (item: ShownItem) => unknown): void {
    this.tree.walk(rank, step, (e) => visit(shownOf(e)));
  }

  /** Visits the items between two ranks as they are now, in time slices between which other commands can run. */
  each(visit: (item: ShownItem) => void, backwards = false, from = 0, to = this.size): Work<void> {
    return this.tree.each(from, to, backwards, (leaf) => visit(shownOf(ENTRY_CODEC.read(leaf, null))));
  }

  /** Visits items forwards like `walk`, but passes only each item's `num` and the leaf, positioned at the item. */
  eachNumber(rank: number, visit: (num: number, leaf: Leaf) => unknown): void {
    this.tree.visit(rank, 1, (leaf) => visit(numberShown(leaf), leaf));
  }

  /**
   * Returns the collection's secondary index. The index is built with `make` on first use, and then kept up to date.
   * @param needsAll False if the index reads only some items, and is safely discarded if that throws `MISS`.
   */
  indexOf<T extends Index>(make: () => T, needsAll = true): T {
    if (this.index === null) {
      if (needsAll) this.requireAllLeaves();
      const index = make();
      if (index.fill !== undefined) index.fill(this);
      else this.walk(0, 1, (item) => index.change(null, item));
      this.index = index;
    }
    return this.index as T;
  }

  /** Discards an index that is not an `Order`. It is built again when it is next needed. */
  discardIndex(): void {
    this.index = null;
  }

  /** The estimated memory in bytes of an index that is not an `Order`, or 0 if none has been built. */
  get indexBytes(): number {
    return this.index?.bytes ?? 0;
  }

  /** The memory in bytes of the leaves of the items and of their secondary order. It is valid unless `isPartial`. */
  get leafBytes(): number {
    return this.tree.memoryBytes + (this.order?.memoryBytes ?? 0);
  }

  // ------------------------------------------------------------------ for `crdt/state/state`

  /** Returns the first entry of a field, which links to its siblings, or null if the field does not exist. */
  entry(field: string): Entry | null {
    return this.tree.get(field);
  }

  add(e: Entry): void {
    this.version++;
    const head = this.tree.get(e.field);
    const before = this.index === null || head === null ? null : shownOf(head);
    e.next = head;
    this.tree.put(e);
    if (this.index !== null) this.tellIndex(before, shownOf(e));
  }

  private tellIndex(before: ShownItem | null, after: ShownItem | null): void {
    const order = this.tree.absent === null ? null : this.order;
    if (order !== null && [before, after].some((item) => item !== null && order.leafOf(item).absentFrom !== null))
      this.discardOrder(order);
    this.index?.change(before, after);
  }

  /**
   * Discards the secondary order, which is rebuilt when it is next needed. This happens if a change affects a leaf of
   * the order that is not in memory. A write's leaves are normally loaded in advance (`crdt/state/needed-leaves`), but
   * the score that results from concurrent increments is known only when the write is applied.
   */
  discardOrder(order: BTree<Item>): void {
    for (const row of order.obsoleteRows) this.obsoleteOrderRows.push(row);
    for (const leaf of order.leaves()) {
      if (leaf.row !== 0) this.obsoleteOrderRows.push(leaf.row);
      leaf.endAbsence();
    }
    this.index = null;
  }

  /** Replaces the existing entry of the field `e.field` with `e`. The field must not have siblings. */
  replace(e: Entry): void {
    this.version++;
    const before = this.index === null ? null : this.tree.get(e.field);
    this.tree.put(e);
    this.tellIndex(before, e);
  }

  /**
   * Writes an encoded record at the position of the last search in `leaves`. The record replaces the item that the
   * search found, or is inserted if it found none. If `record` is null, the item that was found is removed.
   */
  write(record: ByteWriter | null): void {
    const { index, tree } = this;
    assert(this.kind !== FIELD_DEADLINE, 'expiry times of hash fields must not be written as encoded records');
    assert(tree.absent === null, 'all leaves must be in memory before an encoded record is written');
    this.version++;
    if (index?.move !== undefined) {
      const old = tree.leafAtCursor();
      const before = old === null ? null : numberShown(old);
      if (record !== null) tree.write(record);
      const item = tree.leafAtCursor()!;
      index.move(item, before, record === null ? null : numberShown(item));
      if (record === null) tree.removeAtCursor();
      return;
    }
    const before = index === null ? null : this.current();
    if (record === null) tree.removeAtCursor();
    else tree.write(record);
    index?.change(before, this.current());
  }

  private current(): ShownItem | null {
    const e = this.tree.current();
    return e === null ? null : shownOf(e);
  }

  /** Removes an entry, which must exist. Returns the first of its remaining siblings, or null if there are none. */
  remove(e: Entry): Entry | null {
    this.version++;
    const head = this.tree.get(e.field)!;
    const before = this.index === null ? null : shownOf(head);
    const rest = unlink(head, e);
    if (rest === null) this.tree.delete(e.field);
    else this.tree.put(rest);
    if (this.index !== null) this.tellIndex(before, rest === null ? null : shownOf(rest));
    return rest;
  }

  /**
   * Prepares the removal of those of the sorted `fields` for which `goes` returns true. The work runs in time slices,
   * between which other commands can run. Returns a function that commits the removal. That function returns false and
   * changes nothing if the items have changed meanwhile.
   */
  *prepareRemoval(fields: Texts, goes: (leaf: Leaf, i: number) => boolean): Work<() => boolean> {
    const { tree, index, version } = this;
    const order = Uint32Array.from({ length: fields.count }, (_, i) => i);
    const leaving = index?.beginRemoval?.(fields.count);
    const gone: ShownItem[] = [];
    const left = yield* tree.prepareSweep(fields, order, (leaf, i) => {
      if (!goes(leaf, i)) return false;
      if (leaving !== undefined) leaving.add(numberShown(leaf), leaf);
      else if (index !== null) gone.push(shownOf(ENTRY_CODEC.read(leaf, null)));
      return true;
    });
    const leave = leaving === undefined ? null : yield* leaving.prepare();
    return () => {
      if (this.version !== version || this.index !== index) return false;
      this.version++;
      tree.commitSweep(left);
      leave?.();
      for (const item of gone) index!.change(item, null);
      return true;
    };
  }

  /** Iterates over the first entry of each field. The items must not change during the iteration. */
  all(): IterableIterator<Entry> {
    return this.tree.all();
  }

  /** The B-tree that stores the items, for code that works on its leaves, such as `store/disk/checkpointer`. */
  get leaves(): BTree<Entry> {
    return this.tree;
  }

  /** The B-tree of the secondary order (such as by score), or null if no such order has been built. */
  get order(): BTree<Item> | null {
    return (this.index as Partial<Order> | null)?.leaves ?? null;
  }

  /** The B-tree of the items, followed by the B-tree of the secondary order if there is one. */
  get trees(): readonly (BTree<Entry> | BTree<Item>)[] {
    const { tree, order } = this;
    return order === null ? [tree] : [tree, order];
  }

  adoptOrder(order: Order): void {
    this.index = order;
  }
}

/** Returns the `num` of the leaf's current item, after merging any siblings. */
export function numberShown(leaf: Leaf): number {
  return numberIn(leaf) ?? shownOf(ENTRY_CODEC.read(leaf, null)).num;
}

/** Removes the entry with the dot of `e` from the list of siblings at `head`. Returns the new head of the list. */
export function unlink(head: Entry, e: Entry): Entry | null {
  let before: Entry | null = null;
  let x = head;
  while (x.hlc !== e.hlc || x.actor !== e.actor) {
    before = x;
    x = x.next!;
  }
  const after = x.next;
  x.next = e.next = null;
  if (before === null) return after;
  before.next = after;
  return head;
}
