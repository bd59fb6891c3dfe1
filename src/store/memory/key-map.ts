/**
 * A hash map from key names to objects that is faster than `Map` for millions of keys. It keeps insertion order.
 *
 * An open-addressing table of 32-bit hashes points into a dense list of the objects. A lookup of a missing key usually
 * reads only the table, with one memory access, whereas a `Map` first compares the strings of other keys. Clients
 * choose the key names, so the hash is seeded with a secret of the process to resist hash flooding.
 */
import { getRandomValues } from 'node:crypto';

/**
 * The list index that marks a removed pair. The hash table consists of pairs of a hash and a 1-based index into the
 * list of objects, and index 0 marks a free pair.
 */
const REMOVED_PAIR = -1;
const NO_TABLE = new Int32Array(2);
const FIRST_PAIRS = 8;

const secret = getRandomValues(new Int32Array(3));
const SEED = secret[0];
const FACTOR_1 = secret[1] | 1;
const FACTOR_2 = secret[2] | 1;

/** The key of the last failed lookup, and its hash. That key is usually inserted next, so `set` reuses the hash. */
let missedKey = '';
let missedHash = secretHash('');

/** Returns a 32-bit hash of a key with 8-bit characters, seeded with a random secret of this process. */
export function secretHash(key: string): number {
  const n = key.length;
  let h = SEED ^ n;
  let i = 0;
  for (; i + 3 < n; i += 4) {
    const word =
      key.charCodeAt(i) | (key.charCodeAt(i + 1) << 8) | (key.charCodeAt(i + 2) << 16) | (key.charCodeAt(i + 3) << 24);
    h = Math.imul(h ^ word, FACTOR_1);
    h ^= h >>> 15;
  }
  for (; i < n; i++) h = Math.imul(h ^ key.charCodeAt(i), FACTOR_1);
  h ^= h >>> 16;
  h = Math.imul(h, FACTOR_2);
  return h ^ (h >>> 15);
}

/** Returns the same hash as `secretHash`, for a key given as the bytes buf[start, end). */
export function secretHashOfBytes(buf: Uint8Array, start: number, end: number): number {
  let h = SEED ^ (end - start);
  let i = start;
  for (; i + 3 < end; i += 4) {
    h = Math.imul(h ^ (buf[i] | (buf[i + 1] << 8) | (buf[i + 2] << 16) | (buf[i + 3] << 24)), FACTOR_1);
    h ^= h >>> 15;
  }
  for (; i < end; i++) h = Math.imul(h ^ buf[i], FACTOR_1);
  h ^= h >>> 16;
  h = Math.imul(h, FACTOR_2);
  return h ^ (h >>> 15);
}

export class KeyMap<T extends { readonly key: string }> {
  size = 0;
  private table = NO_TABLE;
  private mask = 0;
  /** The objects in insertion order. A removed object leaves null until the table is resized. */
  private list: (T | null)[] = [];

  get(key: string): T | undefined {
    const { table, mask, list } = this;
    const h = secretHash(key);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const n = table[2 * i + 1];
      if (n === 0) {
        missedKey = key;
        missedHash = h;
        return undefined;
      }
      if (n === REMOVED_PAIR || table[2 * i] !== h) continue;
      const o = list[n - 1]!;
      if (o.key === key) return o;
    }
  }

  /** Returns an object whose key has the hash `h` and for which `isIt` returns true, or undefined. */
  find(h: number, isIt: (o: T) => boolean): T | undefined {
    const { table, mask, list } = this;
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const n = table[2 * i + 1];
      if (n === 0) return undefined;
      if (n === REMOVED_PAIR || table[2 * i] !== h) continue;
      const o = list[n - 1]!;
      if (isIt(o)) return o;
    }
  }

  /** The length of the list, including its gaps. */
  get positions(): number {
    return this.list.length;
  }

  /** Returns the object at a position of the list, or null if there is none. */
  at(position: number): T | null {
    return this.list[position] ?? null;
  }

  has(key: string): boolean {
    return this.get(key) !== undefined;
  }

  /** Inserts an object, or replaces the one with the same key. */
  set(o: T): void {
    // Keep half of the table free, so that probe sequences stay short. Each used pair has a position in the list.
    if (2 * (this.list.length + 1) > this.mask) this.rebuild();
    const { table, mask, list } = this;
    const h = o.key === missedKey ? missedHash : secretHash(o.key);
    let i = h & mask;
    let removed = -1;
    for (; table[2 * i + 1] !== 0; i = (i + 1) & mask) {
      const n = table[2 * i + 1];
      if (n === REMOVED_PAIR && removed < 0) removed = i;
      if (n === REMOVED_PAIR || table[2 * i] !== h || list[n - 1]!.key !== o.key) continue;
      list[n - 1] = o;
      return;
    }
    // A removed pair is used again, so that a key that comes and goes does not lengthen its own probe sequence.
    if (removed >= 0) i = removed;
    this.size++;
    table[2 * i] = h;
    table[2 * i + 1] = list.push(o);
  }

  delete(key: string): boolean {
    const { table, mask, list } = this;
    const h = secretHash(key);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const n = table[2 * i + 1];
      if (n === 0) return false;
      if (n === REMOVED_PAIR || table[2 * i] !== h || list[n - 1]!.key !== key) continue;
      table[2 * i + 1] = REMOVED_PAIR;
      list[n - 1] = null;
      this.size--;
      if (this.size === 0) this.clear();
      return true;
    }
  }

  private clear(): void {
    this.table = NO_TABLE;
    this.mask = 0;
    this.list = [];
  }

  /** Rebuilds the table at a size that suits the number of objects, and closes the gaps left by removals. */
  rebuild(): void {
    const old = this.table;
    if (old === NO_TABLE) {
      // Take a shortcut for the first insertion. This case is frequent, because most maps are empty most of the time.
      this.table = new Int32Array(2 * FIRST_PAIRS);
      this.mask = FIRST_PAIRS - 1;
      return;
    }
    let pairs = FIRST_PAIRS;
    while (pairs < 4 * (this.size + 1)) pairs *= 2;
    const table = new Int32Array(2 * pairs);
    const mask = pairs - 1;
    const { list } = this;
    // `places` maps each object's old list index to its new 1-based index after the gaps are closed.
    const places = new Int32Array(list.length);
    let count = 0;
    for (let k = 0; k < list.length; k++) {
      const o = list[k];
      if (o === null) continue;
      list[count] = o;
      places[k] = ++count;
    }
    list.length = count;
    for (let at = 0; at < old.length; at += 2) {
      const n = old[at + 1];
      if (n <= 0) continue;
      const h = old[at];
      let i = h & mask;
      while (table[2 * i + 1] !== 0) i = (i + 1) & mask;
      table[2 * i] = h;
      table[2 * i + 1] = places[n - 1];
    }
    this.table = table;
    this.mask = mask;
  }

  /**
   * Yields the objects in insertion order, including objects inserted during the iteration. A `rebuild` compacts
   * the list, and the iteration then skips objects. A caller that needs all objects must therefore not await between
   * steps.
   */
  *values(): IterableIterator<T> {
    for (let k = 0; k < this.list.length; k++) {
      const o = this.list[k];
      if (o !== null) yield o;
    }
  }

  *keys(): IterableIterator<string> {
    for (const o of this.values()) yield o.key;
  }
}
