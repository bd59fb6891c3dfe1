/**
 * Keeps one number for each of the source's keys, in about 32 bytes outside of the JavaScript heap, because a source
 * may have more keys than a `Map` can hold. This is a hash table with linear probing, which knows a key only by its
 * hash.
 */
import { hash52 } from '../../base/hash.ts';

const FIRST_SLOTS = 1024;
const MAX_LOAD = 3 / 4;

export class KeyNumbers {
  /** Each slot is a hash and a number. A slot with the hash 0 is free. */
  private slots = new Float64Array(2 * FIRST_SLOTS);
  private used = 0;
  /** For each swapped database, the number with which its keys are hashed. */
  private readonly swapped = new Map<number, number>();

  /** Returns the key's number, or 0 if it has none. */
  get(db: number, key: string): number {
    return this.used === 0 ? 0 : this.slots[this.find(this.hashOf(db, key)) + 1];
  }

  /** Sets the key's number. The number 0 removes the key. */
  set(db: number, key: string, number: number): void {
    if (number === 0 && this.used === 0) return;
    this.put(this.hashOf(db, key), number);
    if (this.used > (this.slots.length / 2) * MAX_LOAD) this.rebuild();
  }

  /** Exchanges the keys of two databases, as `SWAPDB` does. */
  swap(a: number, b: number): void {
    const [ofA, ofB] = [a, b].map((db) => this.swapped.get(db) ?? db);
    this.swapped.set(a, ofB).set(b, ofA);
  }

  private hashOf(db: number, key: string): number {
    return 1 + hash52(`${this.swapped.get(db) ?? db} ${key}`);
  }

  private find(hash: number): number {
    const { slots } = this;
    let at = 2 * (hash % (slots.length / 2));
    while (slots[at] !== 0 && slots[at] !== hash) at = (at + 2) % slots.length;
    return at;
  }

  private put(hash: number, number: number): void {
    const at = this.find(hash);
    if (this.slots[at] === 0) {
      if (number === 0) return;
      this.used++;
    }
    this.slots[at] = hash;
    this.slots[at + 1] = number;
  }

  /** Frees the slots of removed keys, and makes room for twice as many keys as are left. */
  private rebuild(): void {
    const old = this.slots;
    let left = 0;
    for (let at = 1; at < old.length; at += 2) if (old[at] !== 0) left++;
    this.slots = new Float64Array(2 * Math.max(FIRST_SLOTS, 2 * left));
    this.used = 0;
    for (let at = 0; at < old.length; at += 2) this.put(old[at], old[at + 1]);
  }
}
