/** Keeps the first items in a given order, up to a fixed number, in a heap with the last of them on top. */
import type { Work } from '../../base/time-slices.ts';

export type Order<T> = (a: T, b: T) => number;

export class Top<T> {
  /** The items that are kept, in no useful order. */
  readonly items: T[] = [];
  private readonly most: number;
  private readonly order: Order<T>;

  constructor(most: number, order: Order<T>) {
    this.most = most;
    this.order = order;
  }

  /** The item that the next better one will replace. It is undefined while there is room. */
  get worst(): T | undefined {
    return this.items.length < this.most ? undefined : this.items[0];
  }

  /** Returns the item that drops out, which may be the offered one, or undefined if there was room. */
  offer(item: T): T | undefined {
    const { items, order } = this;
    if (items.length < this.most) {
      let at = items.length;
      for (; at > 0 && order(items[(at - 1) >> 1], item) < 0; at = (at - 1) >> 1) items[at] = items[(at - 1) >> 1];
      items[at] = item;
      return undefined;
    }
    if (items.length === 0 || order(item, items[0]) >= 0) return item;
    const [worst] = items;
    this.replaceTop(item, items.length);
    return worst;
  }

  /** Sorts and returns the items, one in each step because they may be long. Nothing may be offered afterwards. */
  *sorted(): Work<T[]> {
    const { items } = this;
    for (let size = items.length - 1; size > 0; size--) {
      const [last] = items;
      this.replaceTop(items[size], size);
      items[size] = last;
      yield;
    }
    return items;
  }

  private replaceTop(item: T, size: number): void {
    const { items, order } = this;
    let at = 0;
    for (let child = 1; child < size; at = child, child = 2 * at + 1) {
      if (child + 1 < size && order(items[child], items[child + 1]) < 0) child++;
      if (order(item, items[child]) >= 0) break;
      items[at] = items[child];
    }
    items[at] = item;
  }
}

/** Returns the first `most` items of all the lists in the given order, and yields after each item. */
export function* firstOf<T>(lists: readonly Iterable<T>[], most: number, order: Order<T>): Work<T[]> {
  const top = new Top(most, order);
  for (const list of lists)
    for (const item of list) {
      top.offer(item);
      yield;
    }
  return yield* top.sorted();
}
