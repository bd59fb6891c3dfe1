/**
 * Indexes the packed keys, which are held as byte records outside the JavaScript heap (`packed-records`). Hash tables
 * find a record by its key's name, and a list per partition enumerates the records.
 *
 * Both indexes refer to records by address, so a record that moves must be replaced in both. This file does that, and
 * also moves records to defragment the memory.
 */

import { tunable } from '../../base/tunable.ts';
import { secretHash, secretHashOfBytes } from './key-map.ts';
import { PackedObjects } from './packed-objects.ts';
import { DEAD, FLAGS, HASH, HEADER_BYTES, INDEX, KEY, LISTED, SLOT, UNLISTED } from './packed-records.ts';
import { RecordList } from './record-list.ts';
import { NOT_PACKED, type RecordAddress, Slab } from './slab.ts';
import { SLOT_BITS, SLOT_MASK } from './timing-wheel.ts';

/** The address that marks a removed record in a hash table. */
const REMOVED_PAIR = -1;
/**
 * The number of leading hash bits that select a hash table. The index is split into many small tables so that resizing
 * a table blocks the event loop only briefly.
 */
const TABLE_BITS = 8;
const TABLES = 1 << TABLE_BITS;
const TABLE_SHIFT = 32 - TABLE_BITS;
/** The number of 32-bit words in a CPU cache line. */
const LINE_WORDS = 16;
/** Fewer keys than this fit into the CPU cache, so that prefetching gains nothing. */
const MANY_KEYS = tunable('cpu-prefetch-keys', 10_000, 1);
const FIRST_PAIRS = 8;
/** A table of at least `SHRINK_FROM_PAIRS` pairs shrinks when only one in `SPARSE_FACTOR` of them is used. */
const SHRINK_FROM_PAIRS = 256;
const SPARSE_FACTOR = 32;

/** The packed records of all partitions, with the hash tables that find them by key name. */
export class PackedKeys extends PackedObjects {
  /** The number of packed keys. */
  size = 0;
  /** The estimated memory use of all packed keys, in bytes. */
  keyBytes = 0;
  /**
   * Open-addressing hash tables of (hash, record address) pairs. All partitions share the tables, which keeps the
   * frequently accessed memory small.
   */
  private readonly tables: Int32Array[] = [];
  /** For each table, its capacity in pairs minus one. */
  private readonly masks = new Int32Array(TABLES).fill(FIRST_PAIRS - 1);
  /** For each table, the number of pairs that are not free, including removed pairs. */
  private readonly usedPairs = new Int32Array(TABLES);
  /** For each table, the number of records in it. */
  private readonly sizes = new Int32Array(TABLES);
  /** New records that are not in their partition's list yet. They are moved there when a list is next read. */
  private readonly unlisted = new RecordList(this);
  private readonly listOf: (db: number, slot: number) => RecordList;

  /**
   * @param listOf returns the record list of the partition that contains a slot
   */
  constructor(listOf: (db: number, slot: number) => RecordList) {
    super();
    this.listOf = listOf;
    for (let t = 0; t < TABLES; t++) this.tables.push(new Int32Array(2 * FIRST_PAIRS));
  }

  // ------------------------------------------------------------------ lookups

  /** Returns the address of the record for the key buf[start, end), or NOT_PACKED if there is none. */
  find(db: number, buf: Uint8Array, start: number, end: number): RecordAddress {
    const h = secretHashOfBytes(buf, start, end);
    const t = h >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    const { words, bytes } = this.slab;
    const head = (end - start) | (db << 16);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const address = table[2 * i + 1];
      if (address === NOT_PACKED) return NOT_PACKED;
      if (table[2 * i] !== h || address === REMOVED_PAIR) continue;
      if (words[Slab.chunk(address)][Slab.word(address) + KEY] !== head) continue;
      const b = bytes[Slab.chunk(address)];
      let p = Slab.byte(address) + HEADER_BYTES;
      let k = start;
      while (k < end && b[p] === buf[k]) {
        p++;
        k++;
      }
      if (k === end) return address;
    }
  }

  /** Returns the address of the record for a key given as a string, or NOT_PACKED if there is none. */
  findKey(db: number, key: string): RecordAddress {
    const h = secretHash(key);
    const t = h >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    const { words, bytes } = this.slab;
    const n = key.length;
    const head = n | (db << 16);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const address = table[2 * i + 1];
      if (address === NOT_PACKED) return 0;
      if (table[2 * i] !== h || address === REMOVED_PAIR) continue;
      if (words[Slab.chunk(address)][Slab.word(address) + KEY] !== head) continue;
      const b = bytes[Slab.chunk(address)];
      const p = Slab.byte(address) + HEADER_BYTES;
      let k = 0;
      while (k < n && b[p + k] === key.charCodeAt(k)) k++;
      if (k === n) return address;
    }
  }

  get isWorthPrefetching(): boolean {
    return MANY_KEYS.isReachedBy(this.size);
  }

  /**
   * Warms the CPU cache with the table slots and records that lookups of keys with these hashes will read (see
   * `server/clients/prefetch`). Overwrites `hashes`.
   */
  prefetch(hashes: Int32Array, count: number): void {
    const { tables, masks } = this;
    const { words } = this.slab;
    let sum = 0;
    // This loop has no branch that depends on the loaded values, so the CPU can overlap its cache misses.
    for (let k = 0; k < count; k++) {
      const t = hashes[k] >>> TABLE_SHIFT;
      sum ^= tables[t][2 * (hashes[k] & masks[t])];
    }
    let found = 0;
    for (let k = 0; k < count; k++) {
      const h = hashes[k];
      const table = tables[h >>> TABLE_SHIFT];
      const mask = masks[h >>> TABLE_SHIFT];
      let i = h & mask;
      while (table[2 * i + 1] !== 0 && table[2 * i] !== h) i = (i + 1) & mask;
      if (table[2 * i + 1] > 0) hashes[found++] = table[2 * i + 1];
    }
    for (let k = 0; k < found; k++) {
      const w = words[Slab.chunk(hashes[k])];
      const at = Math.min(Slab.word(hashes[k]), w.length - 1 - 3 * LINE_WORDS);
      sum ^= w[at] ^ w[at + LINE_WORDS] ^ w[at + 2 * LINE_WORDS] ^ w[at + 3 * LINE_WORDS];
    }
    // Store the sum, because the compiler would remove reads whose results are unused.
    hashes[0] = sum;
  }

  /**
   * Returns the record that an entry of the timing wheel refers to: the record with this key hash, database, slot and
   * bucket id. Returns NOT_PACKED if there is none.
   */
  findScheduled(h: number, db: number, slot: number, bucketId: number): RecordAddress {
    const t = h >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    const { words } = this.slab;
    const place = slot | (bucketId << SLOT_BITS);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const address = table[2 * i + 1];
      if (address === NOT_PACKED) return 0;
      if (table[2 * i] !== h || address === REMOVED_PAIR) continue;
      const w = words[Slab.chunk(address)];
      const at = Slab.word(address);
      if (w[at + SLOT] === place && w[at + KEY] >>> 16 === db) return address;
    }
  }

  /** Adds a new record to the indexes. Its key must not have a record already. */
  add(address: RecordAddress): void {
    const h = secretHashOfBytes(this.bytes(address), this.keyStart(address), this.keyEnd(address));
    const t = h >>> TABLE_SHIFT;
    // Keep half of the table free, so that probe sequences stay short.
    if (2 * (this.usedPairs[t] + 1) > this.masks[t]) this.resize(t);
    const table = this.tables[t];
    const mask = this.masks[t];
    let i = h & mask;
    // A removed pair is used again. Otherwise a lock or queue that comes and goes would lengthen its own probe sequence.
    while (table[2 * i + 1] > 0) i = (i + 1) & mask;
    if (table[2 * i + 1] !== REMOVED_PAIR) this.usedPairs[t]++;
    table[2 * i] = h;
    table[2 * i + 1] = address;
    this.sizes[t]++;
    this.size++;
    this.keyBytes += this.cost(address);
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address);
    w[at + HASH] = h;
    w[at + FLAGS] |= UNLISTED;
    w[at + INDEX] = this.unlisted.push(address);
  }

  /** Rebuilds hash table `t` at a size that suits its number of records, and drops its removed pairs. */
  private resize(t: number): void {
    const old = this.tables[t];
    let pairs = FIRST_PAIRS;
    while (pairs < 4 * (this.sizes[t] + 1)) pairs *= 2;
    const table = new Int32Array(2 * pairs);
    const mask = pairs - 1;
    for (let at = 0; at < old.length; at += 2) {
      const address = old[at + 1];
      if (address <= 0) continue;
      const h = old[at];
      let i = h & mask;
      while (table[2 * i + 1] !== 0) i = (i + 1) & mask;
      table[2 * i] = h;
      table[2 * i + 1] = address;
    }
    this.tables[t] = table;
    this.masks[t] = mask;
    this.usedPairs[t] = this.sizes[t];
  }

  /**
   * Overwrites a record's address with `inTable` in its hash table and with `inList` in its list. To remove the record,
   * pass REMOVED_PAIR and 0.
   */
  private replaceInIndexes(address: RecordAddress, inTable: number, inList: number): void {
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address);
    const t = w[at + HASH] >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    let i = w[at + HASH] & mask;
    while (table[2 * i + 1] !== address) i = (i + 1) & mask;
    table[2 * i + 1] = inTable;
    const list = w[at + FLAGS] & UNLISTED ? this.unlisted : this.listOf(w[at + KEY] >>> 16, w[at + SLOT] & SLOT_MASK);
    list.set(w[at + INDEX], inList);
    if (inTable !== REMOVED_PAIR) return;
    if (--this.sizes[t] * SPARSE_FACTOR <= mask && mask + 1 >= SHRINK_FROM_PAIRS) this.resize(t);
  }

  /** Removes a record from the indexes, because its key is no longer packed. The record's memory is not freed. */
  remove(address: RecordAddress): void {
    this.replaceInIndexes(address, REMOVED_PAIR, 0);
    this.size--;
    this.keyBytes -= this.cost(address);
  }

  /** Makes the indexes refer to record `b` instead of the record at `address`. Both records hold the same key. */
  replace(address: RecordAddress, b: number): void {
    this.replaceInIndexes(address, b, b);
    this.keyBytes += this.cost(b) - this.cost(address);
  }

  /** Moves the records that were added since the last call into the lists of their partitions. */
  listNewRecords(): void {
    const { unlisted, slab } = this;
    if (unlisted.size === 0) return;
    for (const address of unlisted.values()) {
      const w = slab.words[Slab.chunk(address)];
      const at = Slab.word(address);
      w[at + FLAGS] &= ~UNLISTED;
      w[at + INDEX] = this.listOf(w[at + KEY] >>> 16, w[at + SLOT] & SLOT_MASK).push(address);
    }
    unlisted.clear();
  }

  /** Stores in a record's header its index in the `RecordList` that contains the record. */
  setIndex(address: RecordAddress, index: number): void {
    this.slab.words[Slab.chunk(address)][Slab.word(address) + INDEX] = index;
  }

  // ------------------------------------------------------------------ defragmentation

  /**
   * Defragments the slab by moving the records out of one sparsely used chunk. Returns false if no chunk is worth
   * emptying at present.
   */
  compact(): boolean {
    const chunk = this.slab.sparsestChunk();
    if (chunk === 0) {
      this.slab.reopen();
      return false;
    }
    this.vacate(chunk);
    return true;
  }

  /**
   * Moves the records of a chunk to other chunks. A record stays if a dirty list or a running checkpoint still holds
   * its address.
   */
  private vacate(chunk: number): void {
    this.slab.close(chunk);
    for (const address of this.slab.addressesIn(chunk)) {
      const flags = this.flags(address);
      if (flags === 0 || flags & (DEAD | LISTED)) continue;
      this.replace(address, this.copy(address));
      this.retire(address);
    }
  }
}
