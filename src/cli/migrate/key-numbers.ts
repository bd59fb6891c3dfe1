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

  /** Returns the key's number, or 0 if it has none. */
  get(db: number, key: string): number {
    return this.used === 0 ? 0 : this.slots[this.find(hashOf(db, key)) + 1];
  }

  /** Sets the key's number. The number 0 removes the key. */
  set(db: number, key: string, number: number): void {
    if (number === 0 && this.used === 0) return;
    this.put(hashOf(db, key), number);
    if (this.used > (this.slots.length / 2) * MAX_LOAD) this.rebuild();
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

const hashOf = (db: number, key: string) => 1 + hash52(`${db} ${key}`);
