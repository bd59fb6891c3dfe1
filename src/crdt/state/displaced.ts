/**
 * Collects the entries that a write removes from a key's state, so that they can be restored if the write is undone.
 */
import type { LeafFiller } from '../btree/leaf-filler.ts';
import type { Entry } from '../core/entry.ts';
import { Items } from '../core/items.ts';

/**
 * The entries that one write has removed. A collection that was removed as a whole is kept by reference, and its
 * entries are listed only when `entries` is called.
 */
export class DisplacedEntries {
  private readonly singleEntries: Entry[] = [];
  private readonly collections: Items[] = [];

  get isEmpty(): boolean {
    return this.singleEntries.length === 0 && this.collections.length === 0;
  }

  push(e: Entry): void {
    this.singleEntries.push(e);
  }

  /** Keeps all items of a removed collection by reference. The caller must not change `items` afterwards. */
  pushAll(items: Items): void {
    if (items.size > 0) this.collections.push(items);
  }

  /** Keeps the items of a bulk removal as encoded records, which take a fraction of the memory of entries. */
  pushRecords(kind: string, records: LeafFiller): void {
    const items = new Items(kind);
    records.close();
    items.leaves.adoptLeaves(records.leaves);
    this.pushAll(items);
  }

  entries(): Entry[] {
    const list = [...this.singleEntries];
    for (const items of this.collections)
      for (const head of items.all()) for (let e: Entry | null = head; e !== null; e = e.next) list.push(e);
    return list;
  }
}
