/** Keeps what an event removes from a state, in case the event must be undone. */
import type { Entry } from '../core/entry.ts';
import type { Items } from '../core/items.ts';

/**
 * What an event has removed. A whole collection is kept as it was, and its entries are only listed when they are
 * needed.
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

  /** @param items they must not change any more */
  pushAll(items: Items): void {
    if (items.size > 0) this.collections.push(items);
  }

  entries(): Entry[] {
    const list = [...this.singleEntries];
    for (const items of this.collections)
      for (const head of items.all()) for (let e: Entry | null = head; e !== null; e = e.next) list.push(e);
    return list;
  }
}
