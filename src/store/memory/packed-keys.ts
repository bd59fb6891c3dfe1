/**
 * Keys as bytes, which nearly all are: strings without siblings whose context is one interval, and small collections
 * (`store/memory/packed-collection`). `store/memory/stored-key` has the other forms.
 *
 * A record has the fields of such an object with its key, deadline and value, in one piece of memory outside of the
 * JavaScript heap (`store/memory/slab`). Strings are read and written in place. If somebody needs an object, one is
 * created, and represents the key until it is packed again.
 *
 * The lists of keys to fold and of stale Merkle terms name records by address. A listed record stays where it is until
 * the list has been processed. If it no longer belongs to its key by then, it is DEAD.
 */
import { copyBytes, copyOf, f64At, putF64, textOf, u53At } from '../../base/bytes.ts';
import { addHash } from '../../base/hash.ts';
import { intervalHash } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { EncodedItems } from '../../crdt/core/encoded-items.ts';
import { Entry } from '../../crdt/core/entry.ts';
import type { Items } from '../../crdt/core/items.ts';
import { REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { secretHash, secretHashOfBytes } from './key-map.ts';
import {
  addOlder,
  canPackCollection,
  countBefore,
  hasOlder,
  itemsAt,
  LARGE_AT,
  olderHash,
  packCollection,
  packedItems,
  RemovedCollection,
  SUM_AT,
  unpackCollection,
} from './packed-collection.ts';
import { RecordList } from './record-list.ts';
import { MAX_RECORD_BYTES, Slab } from './slab.ts';
import { COUNTED, COUNTED_EXPIRES, COUNTER, RAW, StoredKey } from './stored-key.ts';
import { SLOT_BITS, SLOT_MASK } from './timing-wheel.ts';
import type { Removed } from './undo-log.ts';

/** It no longer belongs to a key, and lists still name it. */
export const DEAD = 1 << 13;
/**
 * It is named by the list of keys to fold, by that of stale Merkle terms, or by that of a running fold. These flags
 * belong to the record. DIRTY, STALE and FOLDING belong to the key, and move with it.
 */
export const LISTED_DIRTY = 1 << 14;
export const LISTED_STALE = 1 << 15;
export const LISTED_FOLD = 1 << 16;
export const LISTED = LISTED_DIRTY | LISTED_STALE | LISTED_FOLD;
/** It is not in its partition's list yet. */
const ARRIVED = 1 << 17;
/** Its value is a collection, as `store/memory/packed-collection` writes it. */
export const COLLECTION = 1 << 18;
/** Commands have changed it in ways that may have to be undone (`packed-undo`). */
export const NOTED = 1 << 30;

/** The words of a record. Numbers of more than 32 bits take two, the lower one first. */
const HASH = 0;
/** The length of the key in bytes, and above it the database. */
const KEY = 1;
const VALUE = 2;
const FLAGS = 3;
/** The slot, and above it the mark (`store/memory/timing-wheel`). */
const SLOT = 4;
/** Its index in its partition's list, or among the new records. */
const INDEX = 5;
const USED = 6;
const ACTOR = 7;
const FROM = 8;
const TO = 10;
const TERM = 12;
const HEADER_BYTES = 14 * 4;
/** The deadline is between key and value, if COUNTED_EXPIRES is set. */
const DEADLINE_BYTES = 8;
const MAX_KEY_BYTES = 1024;
const KEY_MASK = 0xffff;

/** A larger record than this is replaced if the value would leave half of it free. */
const SPACIOUS_BYTES = 4096;

/** What a key costs beside its record: a place in a half empty table, and one in a list. */
export const PLACE_BYTES = 28;

const TWO_32 = 4294967296;
/** Marks a removed record in a table. */
const GONE = -1;
/** There is a table for each beginning of a hash. Only one grows at a time, so nobody waits long. */
const TABLE_BITS = 8;
const TABLES = 1 << TABLE_BITS;
const TABLE_SHIFT = 32 - TABLE_BITS;
/** The words in a line of the processor's cache. */
const LINE_WORDS = 16;
const FIRST_PAIRS = 8;

/** Can a string of this length be packed? */
export function isPackable(keyBytes: number, valueBytes: number): boolean {
  return keyBytes <= MAX_KEY_BYTES && HEADER_BYTES + keyBytes + DEADLINE_BYTES + valueBytes <= MAX_RECORD_BYTES;
}

function deadlineBytes(flags: number): number {
  return flags & COUNTED_EXPIRES ? DEADLINE_BYTES : 0;
}

/** Does this object have a form that can be packed? */
export function canPack(o: StoredKey): boolean {
  if (o.state !== null) return o.key.length <= MAX_KEY_BYTES && canPackCollection(o);
  return (
    o.rest === null &&
    o.run === null &&
    o.bytes === null &&
    o.type === STRING &&
    o.to > 0 &&
    typeof o.value === (o.flags & COUNTER ? 'number' : 'string') &&
    isPackable(o.key.length, o.size())
  );
}

/** The records of all partitions, and the tables that they are found in. */
export class PackedKeys {
  readonly slab = new Slab();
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
  private readonly taken = new Int32Array(TABLES);
  private readonly sizes = new Int32Array(TABLES);
  /** Records that are in no partition's list yet. They are distributed when somebody reads a list. */
  private readonly arrived = new RecordList(this);
  private readonly listOf: (db: number, slot: number) => RecordList;
  private readonly looked = new EncodedItems();

  /** @param listOf returns the list of a slot's partition */
  constructor(listOf: (db: number, slot: number) => RecordList) {
    this.listOf = listOf;
    for (let t = 0; t < TABLES; t++) this.tables.push(new Int32Array(2 * FIRST_PAIRS));
  }

  // ------------------------------------------------------------------ finding

  /** The record of the key in buf[start, end); 0 when there is none. */
  find(db: number, buf: Uint8Array, start: number, end: number): number {
    const h = secretHashOfBytes(buf, start, end);
    const t = h >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    const { words, bytes } = this.slab;
    const head = (end - start) | (db << 16);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const a = table[2 * i + 1];
      if (a === 0) return 0;
      if (table[2 * i] !== h || a === GONE) continue;
      if (words[Slab.chunk(a)][Slab.word(a) + KEY] !== head) continue;
      const b = bytes[Slab.chunk(a)];
      let p = Slab.byte(a) + HEADER_BYTES;
      let k = start;
      while (k < end && b[p] === buf[k]) {
        p++;
        k++;
      }
      if (k === end) return a;
    }
  }

  /** The same of a key as a string. */
  findKey(db: number, key: string): number {
    const h = secretHash(key);
    const t = h >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    const { words, bytes } = this.slab;
    const n = key.length;
    const head = n | (db << 16);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const a = table[2 * i + 1];
      if (a === 0) return 0;
      if (table[2 * i] !== h || a === GONE) continue;
      if (words[Slab.chunk(a)][Slab.word(a) + KEY] !== head) continue;
      const b = bytes[Slab.chunk(a)];
      const p = Slab.byte(a) + HEADER_BYTES;
      let k = 0;
      while (k < n && b[p + k] === key.charCodeAt(k)) k++;
      if (k === n) return a;
    }
  }

  /**
   * Reads the memory that finding keys with these hashes will need (`server/clients/prefetch`). It overwrites the
   * hashes.
   */
  warm(hashes: Int32Array, count: number): void {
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
  findMarked(h: number, db: number, slot: number, mark: number): number {
    const t = h >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    const { words } = this.slab;
    const place = slot | (mark << SLOT_BITS);
    for (let i = h & mask; ; i = (i + 1) & mask) {
      const a = table[2 * i + 1];
      if (a === 0) return 0;
      if (table[2 * i] !== h || a === GONE) continue;
      const w = words[Slab.chunk(a)];
      const at = Slab.word(a);
      if (w[at + SLOT] === place && w[at + KEY] >>> 16 === db) return a;
    }
  }

  /** Adds the record of a key that is not packed yet. */
  add(a: number): void {
    const start = this.keyStart(a);
    this.put(a, secretHashOfBytes(this.bytes(a), start, start + this.keyLength(a)));
  }

  private put(a: number, h: number): void {
    const t = h >>> TABLE_SHIFT;
    // half of the pairs stay free, so that searches are short
    if (2 * (this.taken[t] + 1) > this.masks[t]) this.grow(t);
    const table = this.tables[t];
    const mask = this.masks[t];
    let i = h & mask;
    while (table[2 * i + 1] !== 0) i = (i + 1) & mask;
    table[2 * i] = h;
    table[2 * i + 1] = a;
    this.taken[t]++;
    this.sizes[t]++;
    this.size++;
    this.keyBytes += this.cost(a);
    const w = this.slab.words[Slab.chunk(a)];
    const at = Slab.word(a);
    w[at + HASH] = h;
    w[at + FLAGS] |= ARRIVED;
    w[at + INDEX] = this.arrived.push(a);
  }

  /** Resizes a table for its content, and drops removed records. */
  private grow(t: number): void {
    const old = this.tables[t];
    let pairs = FIRST_PAIRS;
    while (pairs < 4 * (this.sizes[t] + 1)) pairs *= 2;
    const table = new Int32Array(2 * pairs);
    const mask = pairs - 1;
    for (let at = 0; at < old.length; at += 2) {
      const a = old[at + 1];
      if (a <= 0) continue;
      const h = old[at];
      let i = h & mask;
      while (table[2 * i + 1] !== 0) i = (i + 1) & mask;
      table[2 * i] = h;
      table[2 * i + 1] = a;
    }
    this.tables[t] = table;
    this.masks[t] = mask;
    this.taken[t] = this.sizes[t];
  }

  /** Replaces a record in its table, by another or GONE, and in its list, by another or 0. */
  private exchange(a: number, inTable: number, inList: number): void {
    const w = this.slab.words[Slab.chunk(a)];
    const at = Slab.word(a);
    const t = w[at + HASH] >>> TABLE_SHIFT;
    const table = this.tables[t];
    const mask = this.masks[t];
    let i = w[at + HASH] & mask;
    while (table[2 * i + 1] !== a) i = (i + 1) & mask;
    table[2 * i + 1] = inTable;
    const list = w[at + FLAGS] & ARRIVED ? this.arrived : this.listOf(w[at + KEY] >>> 16, w[at + SLOT] & SLOT_MASK);
    list.set(w[at + INDEX], inList);
    if (inTable === GONE) this.sizes[t]--;
  }

  /** Removes a record, because its key is not packed any more. */
  remove(a: number): void {
    this.exchange(a, GONE, 0);
    this.size--;
    this.keyBytes -= this.cost(a);
  }

  /** Puts record b in place of a. */
  replace(a: number, b: number): void {
    this.exchange(a, b, b);
    this.keyBytes += this.cost(b) - this.cost(a);
  }

  /** Adds new records to their partitions' lists. */
  distribute(): void {
    const { arrived, slab } = this;
    if (arrived.size === 0) return;
    for (const a of arrived.values()) {
      const w = slab.words[Slab.chunk(a)];
      const at = Slab.word(a);
      w[at + FLAGS] &= ~ARRIVED;
      w[at + INDEX] = this.listOf(w[at + KEY] >>> 16, w[at + SLOT] & SLOT_MASK).push(a);
    }
    arrived.clear();
  }

  /** Sets a record's index in its list. */
  setIndex(a: number, index: number): void {
    this.slab.words[Slab.chunk(a)][Slab.word(a) + INDEX] = index;
  }

  // ------------------------------------------------------------------ a record's fields

  flags(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + FLAGS];
  }

  setFlags(a: number, flags: number): void {
    this.slab.words[Slab.chunk(a)][Slab.word(a) + FLAGS] = flags;
  }

  db(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + KEY] >>> 16;
  }

  slot(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + SLOT] & SLOT_MASK;
  }

  hash(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + HASH];
  }

  mark(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + SLOT] >>> SLOT_BITS;
  }

  setMark(a: number, mark: number): void {
    const w = this.slab.words[Slab.chunk(a)];
    const at = Slab.word(a) + SLOT;
    w[at] = (w[at] & SLOT_MASK) | (mark << SLOT_BITS);
  }

  used(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + USED] >>> 0;
  }

  /** It is only written when it changes, so that a read does not touch the record's memory. */
  setUsed(a: number, seconds: number): void {
    const w = this.slab.words[Slab.chunk(a)];
    const at = Slab.word(a) + USED;
    if (w[at] !== (seconds | 0)) w[at] = seconds;
  }

  actor(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + ACTOR];
  }

  private number(a: number, field: number): number {
    const w = this.slab.words[Slab.chunk(a)];
    const at = Slab.word(a) + field;
    return w[at + 1] * TWO_32 + (w[at] >>> 0);
  }

  private setNumber(a: number, field: number, x: number): void {
    const w = this.slab.words[Slab.chunk(a)];
    const at = Slab.word(a) + field;
    w[at] = x | 0;
    w[at + 1] = (x / TWO_32) | 0;
  }

  from(a: number): number {
    return this.number(a, FROM);
  }

  to(a: number): number {
    return this.number(a, TO);
  }

  setTo(a: number, to: number): void {
    this.setNumber(a, TO, to);
  }

  term(a: number): number {
    return this.number(a, TERM);
  }

  setTerm(a: number, term: number): void {
    this.setNumber(a, TERM, term);
  }

  /** Has its context more intervals than the record's own? Only a collection can have such. */
  hasOlder(a: number): boolean {
    return (this.flags(a) & COLLECTION) !== 0 && hasOlder(this.bytes(a), this.valueStart(a));
  }

  context(a: number): Context {
    const context = Context.of(this.actor(a), this.from(a), this.to(a));
    if (this.hasOlder(a)) addOlder(context, this.bytes(a), this.valueStart(a));
    return context;
  }

  contextHash(a: number): number {
    const own = intervalHash(this.actor(a), this.from(a), this.to(a));
    return this.hasOlder(a) ? addHash(own, olderHash(this.bytes(a), this.valueStart(a))) : own;
  }

  key(a: number): string {
    const start = this.keyStart(a);
    return textOf(this.bytes(a), start, start + this.keyLength(a));
  }

  keyStart(a: number): number {
    return Slab.byte(a) + HEADER_BYTES;
  }

  keyLength(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + KEY] & KEY_MASK;
  }

  /** The memory that contains a record. Its value is the part [valueStart, valueStart + valueBytes). */
  bytes(a: number): Buffer {
    return this.slab.bytes[Slab.chunk(a)];
  }

  valueStart(a: number): number {
    return Slab.byte(a) + HEADER_BYTES + this.keyLength(a) + deadlineBytes(this.flags(a));
  }

  /** Wall-clock ms after which the key is hidden; 0 for never. */
  deadline(a: number): number {
    if ((this.flags(a) & COUNTED_EXPIRES) === 0) return 0;
    return f64At(this.bytes(a), Slab.byte(a) + HEADER_BYTES + this.keyLength(a));
  }

  valueBytes(a: number): number {
    return this.slab.words[Slab.chunk(a)][Slab.word(a) + VALUE];
  }

  /** The estimated size of a key. */
  cost(a: number): number {
    return this.slab.room(a) + PLACE_BYTES;
  }

  // ------------------------------------------------------------------ making and leaving

  /**
   * Creates a record for the key buf[start, end), with room for a value of this length. The caller sets the value next.
   * @param deadline 0 for never
   */
  make(
    db: number,
    slot: number,
    buf: Uint8Array,
    start: number,
    end: number,
    deadline: number,
    valueBytes: number,
  ): number {
    const flags = deadline === 0 ? COUNTED : COUNTED | COUNTED_EXPIRES;
    const a = this.blank(db, slot, end - start, valueBytes, flags);
    copyBytes(this.bytes(a), Slab.byte(a) + HEADER_BYTES, buf, start, end);
    return a;
  }

  private blank(db: number, slot: number, keyBytes: number, valueBytes: number, flags: number): number {
    const a = this.slab.allocate(HEADER_BYTES + keyBytes + deadlineBytes(flags) + valueBytes);
    const w = this.slab.words[Slab.chunk(a)];
    const at = Slab.word(a);
    w[at + KEY] = keyBytes | (db << 16);
    w[at + FLAGS] = flags;
    w[at + SLOT] = slot;
    w[at + TERM] = 0;
    w[at + TERM + 1] = 0;
    return a;
  }

  setStamps(a: number, actor: number, from: number, to: number): void {
    this.slab.words[Slab.chunk(a)][Slab.word(a) + ACTOR] = actor;
    this.setNumber(a, FROM, from);
    this.setNumber(a, TO, to);
  }

  /** Changes the deadline of a record that has room for it, before its value is set. */
  private expire(a: number, deadline: number): void {
    const flags = this.flags(a) & ~COUNTED_EXPIRES;
    this.setFlags(a, deadline === 0 ? flags : flags | COUNTED_EXPIRES);
    if (deadline !== 0) putF64(this.bytes(a), Slab.byte(a) + HEADER_BYTES + this.keyLength(a), deadline);
  }

  /** Does the record have room for this deadline and value, and not far too much? */
  fits(a: number, deadline: number, valueBytes: number): boolean {
    const bytes = HEADER_BYTES + this.keyLength(a) + (deadline === 0 ? 0 : DEADLINE_BYTES) + valueBytes;
    const room = this.slab.room(a);
    return bytes <= room && (room <= SPACIOUS_BYTES || 2 * bytes > room);
  }

  /** @param deadline 0 for never */
  setValue(a: number, deadline: number, buf: Uint8Array, start: number, end: number): void {
    if (deadline !== 0 || this.flags(a) & COUNTED_EXPIRES) this.expire(a, deadline);
    this.slab.words[Slab.chunk(a)][Slab.word(a) + VALUE] = end - start;
    copyBytes(this.bytes(a), this.valueStart(a), buf, start, end);
  }

  /** Creates a record with everything that the object holds. */
  pack(o: StoredKey): number {
    const context = o.state?.context ?? null;
    const latest = context?.tos.indexOf(context.highest()) ?? 0;
    const flags =
      (o.flags & ~COUNTED_EXPIRES) | (o.deadline === 0 ? 0 : COUNTED_EXPIRES) | (context === null ? 0 : COLLECTION);
    // a counter's value is its decimal text, as readers expect
    const value = context === null ? String(o.value) : '';
    const bytes = context === null ? null : packCollection(o, latest);
    const length = bytes?.pos ?? value.length;
    const a = this.blank(o.db, o.slot, o.key.length, length, flags);
    const memory = this.bytes(a);
    memory.latin1Write(o.key, Slab.byte(a) + HEADER_BYTES);
    if (bytes !== null) this.setValue(a, o.deadline, bytes.buf, 0, length);
    else {
      if (o.deadline !== 0) this.expire(a, o.deadline);
      memory.latin1Write(value, this.valueStart(a));
      this.slab.words[Slab.chunk(a)][Slab.word(a) + VALUE] = length;
    }
    if (context === null) this.setStamps(a, o.actor, o.from, o.to);
    else this.setStamps(a, context.actors[latest], context.froms[latest], context.tos[latest]);
    this.setTerm(a, o.term);
    this.setUsed(a, o.used);
    this.setMark(a, o.mark);
    return a;
  }

  /** An object for a record that is about to be removed, without its value. */
  bare(a: number): StoredKey {
    const o = new StoredKey(this.key(a), this.slot(a), this.db(a));
    o.type = STRING;
    o.value = '';
    o.actor = this.actor(a);
    o.from = this.from(a);
    o.to = this.to(a);
    o.deadline = this.deadline(a);
    o.term = this.term(a);
    o.flags = this.flags(a) & ~(DEAD | LISTED | ARRIVED | COLLECTION | NOTED | COUNTER);
    o.used = this.used(a);
    o.mark = this.mark(a);
    return o;
  }

  /** An object with everything that the record holds, in no partition. */
  copy(a: number): StoredKey {
    const o = new StoredKey(this.key(a), this.slot(a), this.db(a));
    const start = this.valueStart(a);
    const end = start + this.valueBytes(a);
    const flags = this.flags(a);
    if (flags & COLLECTION) {
      o.type = this.type(a);
      o.state = unpackCollection(this.bytes(a), start, end, this.context(a), this.deadline(a));
    } else {
      o.type = STRING;
      const text = textOf(this.bytes(a), start, end);
      o.value = flags & COUNTER ? Number(text) : text;
      o.actor = this.actor(a);
      o.from = this.from(a);
      o.to = this.to(a);
    }
    o.deadline = this.deadline(a);
    o.term = this.term(a);
    o.flags = flags & ~(DEAD | LISTED | ARRIVED | COLLECTION | NOTED);
    o.used = this.used(a);
    o.mark = this.mark(a);
    return o;
  }

  /** Its entries, for undoing their removal. */
  entries(a: number): Entry[] | Removed {
    const start = this.valueStart(a);
    const end = start + this.valueBytes(a);
    const flags = this.flags(a);
    if (flags & COLLECTION) return new RemovedCollection(copyOf(this.bytes(a), start, end), this.deadline(a));
    if (flags & COUNTER) return [...this.copy(a).toState().entries()];
    return [new Entry(REGISTER, this.actor(a), this.to(a), textOf(this.bytes(a), start, end), this.deadline(a))];
  }

  /** The type of the record's value. */
  type(a: number): number {
    return this.flags(a) & COLLECTION ? this.bytes(a)[this.valueStart(a)] : STRING;
  }

  isCollection(a: number): boolean {
    return (this.flags(a) & COLLECTION) !== 0;
  }

  /** The checksum of a collection's entries. */
  checksum(a: number): number {
    return u53At(this.bytes(a), this.valueStart(a) + SUM_AT);
  }

  /** The items of a collection, in place. They are valid until the next write or the next call. */
  look(a: number): EncodedItems {
    const bytes = this.bytes(a);
    const start = this.valueStart(a);
    const items = itemsAt(bytes, start);
    this.looked.set(bytes, items, start + this.valueBytes(a), countBefore(bytes, items));
    return this.looked;
  }

  /** The number of items. */
  count(a: number): number {
    return countBefore(this.bytes(a), itemsAt(this.bytes(a), this.valueStart(a)));
  }

  /** Would Redis use its larger encoding by now? */
  hasOutgrown(a: number): boolean {
    return (this.flags(a) & RAW) !== 0 || this.bytes(a)[this.valueStart(a) + LARGE_AT] === 1;
  }

  /** The items of a packed collection, for reading. */
  items(a: number): Items {
    const start = this.valueStart(a);
    return packedItems(this.bytes(a), start, start + this.valueBytes(a));
  }

  /** Creates a record with the same fields and key, and room for this deadline and value. No list names it. */
  move(a: number, deadline: number, valueBytes: number): number {
    const b = this.slab.allocate(HEADER_BYTES + this.keyLength(a) + (deadline === 0 ? 0 : DEADLINE_BYTES) + valueBytes);
    const from = this.slab.words[Slab.chunk(a)];
    const to = this.slab.words[Slab.chunk(b)];
    const i = Slab.word(a);
    const k = Slab.word(b);
    for (let n = 0; n < HEADER_BYTES / 4; n++) to[k + n] = from[i + n];
    to[k + FLAGS] &= ~LISTED;
    const start = this.keyStart(a);
    copyBytes(this.bytes(b), Slab.byte(b) + HEADER_BYTES, this.bytes(a), start, start + this.keyLength(a));
    return b;
  }

  /** Called when the record no longer belongs to its key. Its memory is freed when no list names it. */
  leave(a: number): void {
    const flags = this.flags(a);
    if (flags & LISTED) {
      this.setFlags(a, flags | DEAD);
      return;
    }
    this.setFlags(a, 0);
    this.slab.give(a);
  }

  /** Frees sparsely used memory, a chunk at a time. Returns false if there is nothing to do for now. */
  tidy(): boolean {
    const chunk = this.slab.sparse();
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
    for (const a of this.slab.places(chunk)) {
      const flags = this.flags(a);
      if (flags === 0 || flags & (DEAD | LISTED)) continue;
      const n = this.valueBytes(a);
      const deadline = this.deadline(a);
      const b = this.move(a, deadline, n);
      const start = this.valueStart(a);
      this.setValue(b, deadline, this.bytes(a), start, start + n);
      this.replace(a, b);
      this.leave(a);
    }
  }

  /** A list that named the record has been processed. */
  unlist(a: number, by: number): void {
    const flags = this.flags(a) & ~by;
    this.setFlags(a, flags);
    if (flags & DEAD) this.leave(a);
  }
}
