/**
 * Lists the packed records (keys held as bytes) of one partition, for code that iterates over all of them. Each record
 * stores its own index in the list, so it can be replaced or removed in constant time.
 */

import type { RecordAddress } from './slab.ts';

/** The part of `PackedKeys` that stores a record's position in its list. */
interface IndexedKeys {
  setIndex(address: RecordAddress, index: number): void;
}

const FIRST_LISTED = 4;

/** A list of record addresses in insertion order. A removal leaves a gap, which is closed when the array is full. */
export class RecordList {
  size = 0;
  /** Called with the address of each record that is added, and with 0 whenever a record is removed. */
  onChange: ((added: RecordAddress) => void) | null = null;
  private list = new Int32Array(FIRST_LISTED);
  private listed = 0;
  private readonly keys: IndexedKeys;

  constructor(keys: IndexedKeys) {
    this.keys = keys;
  }

  /** The length of the list, including its gaps. */
  get positions(): number {
    return this.listed;
  }

  /** Returns the record at a position of the list, or null if there is none. */
  at(position: number): RecordAddress | null {
    return position < this.listed ? this.list[position] || null : null;
  }

  /** Adds a record, and returns its index. */
  push(address: RecordAddress): number {
    if (this.listed === this.list.length) this.makeRoom();
    this.size++;
    this.onChange?.(address);
    this.list[this.listed] = address;
    return this.listed++;
  }

  /** Replaces the record at an index. An address of 0 removes the record. */
  set(index: number, address: RecordAddress): void {
    this.list[index] = address;
    if (address !== 0) return;
    this.onChange?.(address);
    if (--this.size === 0) this.clear();
  }

  clear(): void {
    if (this.list.length > FIRST_LISTED) this.list = new Int32Array(FIRST_LISTED);
    this.listed = this.size = 0;
  }

  /** Makes room for more records by closing the gaps, and doubles the array if it is more than three quarters full. */
  makeRoom(): void {
    const old = this.list;
    const next = this.size > old.length * 0.75 ? new Int32Array(2 * old.length) : old;
    let n = 0;
    for (let k = 0; k < this.listed; k++) {
      const address = old[k];
      if (address === 0) continue;
      if (k !== n) this.keys.setIndex(address, n);
      next[n++] = address;
    }
    this.list = next;
    this.listed = n;
  }

  /**
   * Yields the record addresses in insertion order. `makeRoom` closes gaps, and the iteration then skips records.
   * A caller that needs all records must therefore not await between steps.
   */
  *values(): IterableIterator<number> {
    for (let k = 0; k < this.listed; k++) {
      const address = this.list[k];
      if (address !== 0) yield address;
    }
  }
}
