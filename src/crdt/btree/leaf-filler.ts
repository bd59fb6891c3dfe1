/** Bulk-loads records that arrive in sorted order into a sequence of full leaves (`crdt/btree/leaf`). */
import { Leaf } from './leaf.ts';

export class LeafFiller {
  readonly leaves: Leaf[] = [];
  private leaf = new Leaf();

  /** Reserves space for the next record, in a new leaf if necessary. Returns the record's offset in `buffer`. */
  openRecord(bytes: number): number {
    const at = this.leaf.openRecord(bytes);
    if (at >= 0) return at;
    this.close();
    this.leaf = new Leaf();
    return this.leaf.openRecord(bytes);
  }

  get buffer(): Buffer {
    return this.leaf.buffer;
  }

  /** Finishes the current leaf and adds it to `leaves`. Must be called after the last record. */
  close(): void {
    if (this.leaf.count === 0) return;
    this.leaf.trim();
    this.leaves.push(this.leaf);
  }
}
