/**
 * Finds the record of a packed key (`store/memory/packed-records`): by its name in a hash table, and by its partition
 * in a list. Both name records by address, so a record that moves is replaced in them here.
 */

import { secretHash, secretHashOfBytes } from './key-map.ts';
import {
  DEAD,
  FLAGS,
  HASH,
  HEADER_BYTES,
  INDEX,
  KEY,
  LISTED,
  PackedRecords,
  SLOT,
  UNLISTED,
} from './packed-records.ts';
import { RecordList } from './record-list.ts';
import { NOT_PACKED, type RecordAddress, Slab } from './slab.ts';
import { SLOT_BITS, SLOT_MASK } from './timing-wheel.ts';

/** Marks a removed record in a table. */
const REMOVED_PAIR = -1;
/** There is a table for each beginning of a hash. Only one grows at a time, so nobody waits long. */
const TABLE_BITS = 8;
const TABLES = 1 << TABLE_BITS;
const TABLE_SHIFT = 32 - TABLE_BITS;
/** The words in a line of the processor's cache. */
const LINE_WORDS = 16;
const FIRST_PAIRS = 8;

/** The records of all partitions, and the tables that they are found in. */
export class PackedKeys extends PackedRecords {
  /** The number of packed keys, and their estimated size. */
  size = 0;
  keyBytes = 0;
  /**
   * Pairs of a hash and a record. All partitions share one set of tables, so that little memory is touched again and
   * again.
   */
  private readonly tables: Int32Array[] = [];
  /** By table: the number of pairs less one, and how many of them are in use. */
  private readonly masks = new Int32Array(TABLES).fill(FIRST_PAIRS - 1);
  private readonly usedPairs = new Int32Array(TABLES);
  private readonly sizes = new Int32Array(TABLES);
  /** Records that are in no partition's list yet. They are distributed when somebody reads a list. */
  private readonly unlisted = new RecordList(this);
  private readonly listOf: (db: number, slot: number) => RecordList;

  /** @param listOf returns the list of a slot's partition */
  constructor(listOf: (db: number, slot: number) => RecordList) {
    super();
    this.listOf = listOf;
    for (let t = 0; t < TABLES; t++) this.tables.push(new Int32Array(2 * FIRST_PAIRS));
  }

  // ------------------------------------------------------------------ finding

  /** The record of the key in buf[start, end); 0 when there is none. */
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

  /** The same of a key as a string. */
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

  /**
   * Reads the memory that finding keys with these hashes will need (`server/clients/prefetch`). It overwrites the
   * hashes.
   */
  prefetch(hashes: Int32Array, count: number): void {
    const { tables, masks } = this;
    const { words } = this.slab;
    let sum = 0;
    // no branch of a loop that waits may depend on what it reads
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
    // the compiler would drop reads whose results are not used
    hashes[0] = sum;
  }

  /** The record with this hash, place and mark; 0 if there is none. */
  findMarked(h: number, db: number, slot: number, mark: number): RecordAddress {
    const t = h >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    const { words } = this.slab;
    const place = slot | (mark << SLOT_BITS);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const address = table[2 * i + 1];
      if (address === NOT_PACKED) return 0;
      if (table[2 * i] !== h || address === REMOVED_PAIR) continue;
      const w = words[Slab.chunk(address)];
      const at = Slab.word(address);
      if (w[at + SLOT] === place && w[at + KEY] >>> 16 === db) return address;
    }
  }

  /** Adds the record of a key that is not packed yet. */
  add(address: RecordAddress): void {
    const start = this.keyStart(address);
    this.put(address, secretHashOfBytes(this.bytes(address), start, start + this.keyLength(address)));
  }

  private put(address: RecordAddress, h: number): void {
    const t = h >>> TABLE_SHIFT;
    // half of the pairs stay free, so that searches are short
    if (2 * (this.usedPairs[t] + 1) > this.masks[t]) this.grow(t);
    const table = this.tables[t];
    const mask = this.masks[t];
    let i = h & mask;
    while (table[2 * i + 1] !== 0) i = (i + 1) & mask;
    table[2 * i] = h;
    table[2 * i + 1] = address;
    this.usedPairs[t]++;
    this.sizes[t]++;
    this.size++;
    this.keyBytes += this.cost(address);
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address);
    w[at + HASH] = h;
    w[at + FLAGS] |= UNLISTED;
    w[at + INDEX] = this.unlisted.push(address);
  }

  /** Resizes a table for its content, and drops removed records. */
  private grow(t: number): void {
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

  /** Replaces a record in its table, by another or GONE, and in its list, by another or 0. */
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
    if (inTable === REMOVED_PAIR) this.sizes[t]--;
  }

  /** Removes a record, because its key is not packed any more. */
  remove(address: RecordAddress): void {
    this.replaceInIndexes(address, REMOVED_PAIR, 0);
    this.size--;
    this.keyBytes -= this.cost(address);
  }

  /** Puts record b in place of a. */
  replace(address: RecordAddress, b: number): void {
    this.replaceInIndexes(address, b, b);
    this.keyBytes += this.cost(b) - this.cost(address);
  }

  /** Adds new records to their partitions' lists. */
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

  /** Sets a record's index in its list. */
  setIndex(address: RecordAddress, index: number): void {
    this.slab.words[Slab.chunk(address)][Slab.word(address) + INDEX] = index;
  }

  // ------------------------------------------------------------------ moving

  /** Frees sparsely used memory, a chunk at a time. Returns false if there is nothing to do for now. */
  compact(): boolean {
    const chunk = this.slab.sparsestChunk();
    if (chunk === 0) {
      this.slab.reopen();
      return false;
    }
    this.vacate(chunk);
    return true;
  }

  /** Moves the records of a chunk elsewhere, except those that lists name. */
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
