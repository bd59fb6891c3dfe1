/** The packed keys of a partition, for whoever goes through all of them. Each record knows its index in its list. */
import type { PackedKeys } from './packed-keys.ts';

const FIRST_LISTED = 4;

/** Records in order of insertion. */
export class RecordList {
  size = 0;
  /** Counts insertions and removals. */
  changes = 0;
  private list = new Int32Array(FIRST_LISTED);
  private listed = 0;
  private readonly keys: PackedKeys;

  constructor(keys: PackedKeys) {
    this.keys = keys;
  }

  /** Adds a record, and returns its index. */
  push(a: number): number {
    if (this.listed === this.list.length) this.makeRoom();
    this.size++;
    this.changes++;
    this.list[this.listed] = a;
    return this.listed++;
  }

  /** Replaces the record at an index; 0 removes it. */
  set(index: number, a: number): void {
    this.list[index] = a;
    if (a !== 0) return;
    this.changes++;
    if (--this.size === 0) this.clear();
  }

  clear(): void {
    if (this.list.length > FIRST_LISTED) this.list = new Int32Array(FIRST_LISTED);
    this.listed = this.size = 0;
  }

  /** Makes room, by closing gaps if that is enough. */
  private makeRoom(): void {
    const old = this.list;
    const next = this.size > old.length * 0.75 ? new Int32Array(2 * old.length) : old;
    let n = 0;
    for (let k = 0; k < this.listed; k++) {
      const a = old[k];
      if (a === 0) continue;
      if (k !== n) this.keys.setIndex(a, n);
      next[n++] = a;
    }
    this.list = next;
    this.listed = n;
  }

  /** Whoever needs all records must not wait between two of them. */
  *values(): IterableIterator<number> {
    for (let k = 0; k < this.listed; k++) {
      const a = this.list[k];
      if (a !== 0) yield a;
    }
  }
}
