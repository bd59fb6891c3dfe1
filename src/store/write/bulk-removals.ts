/** Adds to a `CollectionDraft` the removals of many items, which take one pass over the collection if that pays off. */
import { BULK_ITEMS, COPY_AT_ONCE, SWEPT_ITEMS } from '../../base/limits.ts';
import { textsOf } from '../../base/sorting.ts';
import { collectRemovals } from '../../crdt/batch/remove.ts';
import type { MemberCursor, MemberSource } from '../../crdt/batch/set-algebra.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { BulkRemovals } from '../../crdt/core/bulk-items.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import { ENTRY_CODEC, plainNumber } from '../../crdt/core/entry.ts';
import type { Item } from '../../crdt/core/items.ts';
import { runSliced, type Waiter } from '../keyspace/sliced-work.ts';
import { CollectionDraft } from './collection-draft.ts';
import { refOf } from './collections.ts';

export class DraftWithBulkRemovals extends CollectionDraft {
  /** Removes the given items. They must exist, and the command must not change them in any other way. */
  removeAll(items: readonly Item[]): void {
    if (!this.prepareBulkRemoval(items.length)) {
      for (const { field } of items) this.remove(field);
      return;
    }
    const fields = textsOf(items.map((item) => item.field));
    this.items!.leaves.sweep(fields, fields.order(), (leaf) => {
      this.removeAt(leaf);
      return false;
    });
  }

  /**
   * Removes the `count` items that `run` visits in the order of their fields.
   * @param sets The collections that `run` iterates over.
   * @param waiter The client that waits for the command. With a waiter, a single node collects a large removal in
   *   slices, between which other clients' commands run. Null if the command can't be run again.
   */
  removeEach(count: number, sets: readonly MemberCursor[], run: MemberSource, waiter: Waiter | null): void {
    const { keys, db, key, slot, size } = this;
    const items = this.items!;
    if (keys.isSoleMember && count === size) {
      // All items are removed, so `done` deletes the whole key and needs no list of them.
      this.size = 0;
      this.removals ??= new BulkRemovals(0);
      return;
    }
    if (COPY_AT_ONCE.isExceededBy(count)) items.requireAllLeaves();
    if (waiter !== null && keys.isSoleMember && this.prepareBulkRemoval(count)) {
      const begin = () => collectRemovals(items, sets, run, count);
      const gone = runSliced(keys, { db, key, slot }, { waiter, most: count, sources: [items], begin });
      this.removals = gone.removals;
      for (const ref of gone.withSiblings) this.removes.push(ref);
      this.size -= gone.count;
    } else if (this.prepareBulkRemoval(count)) run((leaf) => this.removeAt(leaf));
    else this.removeOneByOne(run);
  }

  /**
   * Removes the `count` items that `run` visits in the order of their fields. Unlike `removeEach`, it loads only their
   * leaves, and the collection must keep another item. A large removal needs no object for each item, and `get` does
   * not show it.
   */
  removeSome(count: number, run: (visit: (leaf: Leaf) => void) => void): void {
    if (COPY_AT_ONCE.isExceededBy(count) && this.prepareBulkRemoval(count)) run((leaf) => this.removeAt(leaf));
    else this.removeOneByOne(run);
  }

  /** Removes the items in these ascending ranges [from, to) of ranks, like `removeSome`. */
  removeRanks(ranges: readonly (readonly [from: number, to: number])[]): void {
    const count = ranges.reduce((sum, [from, to]) => sum + to - from, 0);
    this.removeSome(count, (visit) => {
      for (const [from, to] of ranges) {
        let left = to - from;
        if (left > 0)
          this.items!.leaves.visit(from, 1, (leaf) => {
            visit(leaf);
            return --left > 0;
          });
      }
    });
  }

  private removeOneByOne(run: (visit: (leaf: Leaf) => unknown) => void): void {
    const fields: string[] = [];
    run(({ buffer, fieldAt, fieldEnd }) => fields.push(buffer.latin1Slice(fieldAt, fieldEnd)));
    for (const field of fields) this.remove(field);
  }

  /**
   * Prepares to remove `count` items in one pass over the collection. Returns false if they are too few for that to pay
   * off, or if the collection is packed or only partly in memory.
   */
  private prepareBulkRemoval(count: number): boolean {
    if (this.isPacked || !BULK_ITEMS.isReachedBy(count) || count < this.items!.size / SWEPT_ITEMS) return false;
    if (this.items!.isPartial) return false;
    this.removals ??= new BulkRemovals(this.items!.size);
    return true;
  }

  /** Adds the item at the leaf's cursor, with all of its entries, to the event's removals. */
  private removeAt(leaf: Leaf): void {
    this.size--;
    if (this.hasSteps && plainNumber(leaf) === null) this.noteRecords(ENTRY_CODEC.read(leaf, null));
    if (this.removals!.add(leaf)) return;
    for (let e: Entry | null = ENTRY_CODEC.read(leaf, null); e !== null; e = e.next) this.removes.push(refOf(e));
  }
}
