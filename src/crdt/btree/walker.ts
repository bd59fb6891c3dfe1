/** Walks through two trees side by side, as set operations and joins do. */
import { textOf } from '../../base/bytes.ts';
import type { BTree } from './btree.ts';
import type { Leaf } from './leaf.ts';

/**
 * Goes from record to record. None may change meanwhile. Its leaf has read the present record, and is null at the end.
 */
export class Walker<T> {
  leaf: Leaf | null = null;
  index = 0;
  /** The number of records before its leaf. */
  private recordsBefore = 0;
  private readonly sorted: BTree<T> | null;

  /** @param sorted null stands for an empty collection */
  constructor(sorted: BTree<T> | null) {
    this.sorted = sorted;
    this.leaf = sorted?.leafAtRank(0) ?? null;
  }

  /** Reads the present record again, since others may have used the leaf. */
  resume(): void {
    this.leaf?.readRecord(this.index);
  }

  nextLeaf(): void {
    this.recordsBefore += this.leaf!.count;
    this.leaf = this.sorted!.leafAtRank(this.recordsBefore);
    this.index = 0;
  }

  next(): void {
    this.goTo(this.index + 1);
  }

  private goTo(index: number): void {
    this.index = index;
    if (index < this.leaf!.count) this.leaf!.readRecord(index);
    else this.nextLeaf();
  }

  /**
   * Moves to the first record that does not come before the one that another leaf has read. Returns whether their
   * fields are equal, without the first bytes, which are the same in all fields of either collection.
   */
  advanceTo(other: Leaf): boolean {
    const { leaf } = this;
    if (leaf === null) return false;
    const order = leaf.compareTo(other, 1);
    if (order >= 0) return order === 0;
    // it is usually near
    let low = this.index;
    let step = 1;
    for (; low + step < leaf.count && isBefore(leaf, low + step, other); step *= 2) low += step;
    let high = Math.min(low + step, leaf.count);
    while (high - low > 1) {
      const middle = (low + high) >>> 1;
      if (isBefore(leaf, middle, other)) low = middle;
      else high = middle;
    }
    if (high < leaf.count) this.goTo(high);
    else this.seek(other);
    return this.leaf?.compareTo(other, 1) === 0;
  }

  /** Searches from the root. */
  private seek({ buffer, fieldAt, fieldEnd }: Leaf): void {
    const { leaf, sorted } = this;
    const first = textOf(leaf!.buffer, leaf!.fieldAt, leaf!.fieldAt + 1);
    const field = first + textOf(buffer, fieldAt + 1, fieldEnd);
    const { path, depth, index } = sorted!.seek(field);
    this.recordsBefore = sorted!.rank(field) - index;
    this.leaf = path[depth].leaf;
    this.goTo(index);
  }
}

/** Does a record come before the one that another leaf has read, without their first bytes? */
function isBefore(leaf: Leaf, i: number, other: Leaf): boolean {
  leaf.readRecord(i);
  return leaf.compareTo(other, 1) < 0;
}

/** The fields whose records differ between two collections. */
export function differingFields<T>(one: BTree<T>, other: BTree<T>): string[] {
  const fields: string[] = [];
  const a = new Walker(one);
  const b = new Walker(other);
  while (a.leaf !== null || b.leaf !== null) {
    if (a.leaf !== null && b.leaf !== null && a.index === 0 && b.index === 0 && a.leaf.isCopyOf(b.leaf)) {
      a.nextLeaf();
      b.nextLeaf();
      continue;
    }
    const order = a.leaf === null ? 1 : b.leaf === null ? -1 : a.leaf.compareTo(b.leaf);
    if (order !== 0 || !a.leaf!.hasSameRest(b.leaf!)) {
      const { buffer, fieldAt, fieldEnd } = order > 0 ? b.leaf! : a.leaf!;
      fields.push(textOf(buffer, fieldAt, fieldEnd));
    }
    if (order <= 0) a.next();
    if (order >= 0) b.next();
  }
  return fields;
}
