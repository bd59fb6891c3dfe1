/**
 * The layout of a *packed* key: a key that is stored as one record of bytes outside the JavaScript heap (`slab`), which
 * saves memory and garbage collection. Nearly all strings, counters and small collections (`packed-collection`) are
 * packed. Other keys are `StoredKey` objects (`stored-key`). `packed-keys` finds the record of a key.
 *
 * A record has a header with the same fields as a `StoredKey`, followed by the key's name, its expiry time (`deadline`)
 * and its value. The header also holds one interval (from, to] of the causal context, which is a range of one actor's
 * write timestamps. Strings are read and written in place. When code needs an object, the record is unpacked
 * (`packed-objects`), and the object represents the key until it is packed again.
 *
 * The dirty lists (`dirty-lists`) and a running checkpoint refer to records by address. A record on such a list is
 * neither moved nor freed until the list has been processed. If the record stops representing its key before then, it
 * is flagged DEAD.
 */

import { ByteWriter, copyBytes, copyOf, f64At, putF64, textOf, u53At } from '../../base/bytes.ts';
import { addHash, subtractHash } from '../../base/hash.ts';
import { tunable } from '../../base/tunable.ts';
import { intervalHash } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { EncodedItems } from '../../crdt/core/encoded-items.ts';
import { type Entry, HLC_BYTES, hashEntry } from '../../crdt/core/entry.ts';
import type { Items } from '../../crdt/core/items.ts';
import { STRING } from '../../crdt/core/kinds.ts';
import { ABRIDGED_TAIL_BYTES, type Interval, restoreTail } from './abridged-tail.ts';
import {
  addOlderIntervals,
  countBefore,
  hasOlderIntervals,
  itemsAt,
  LARGE_AT,
  olderIntervalAt,
  olderIntervalsHash,
  packedItems,
  RemovedCollection,
  replaceOlderInterval,
  SUM_AT,
} from './packed-collection.ts';
import { packedContextBytes, packedContextHash, unpackContext } from './packed-context.ts';
import { countRegisters, omitsValue, PackedEntries, packedEntriesBytes, unpackEntries } from './packed-entries.ts';
import { plainEntryAt, ReplacedValue } from './plain-entry.ts';
import { MAX_RECORD_BYTES, type RecordAddress, Slab } from './slab.ts';
import { COUNTED, COUNTED_EXPIRES, COUNTER, RAW } from './stored-key.ts';
import { SLOT_BITS, SLOT_MASK } from './timing-wheel.ts';
import type { LazyEntries } from './undo-log.ts';

/** Flag: the record no longer represents its key, but cannot be freed because a list still holds its address. */
export const DEAD = 1 << 13;
/**
 * Flags for the lists that hold the record's address: the keys to checkpoint (LISTED_DIRTY), the keys whose Merkle hash
 * is stale (LISTED_STALE), and the keys of a running checkpoint (LISTED_CHECKPOINT). These flags stay with the record.
 * In contrast, DIRTY, STALE and CHECKPOINTING describe the key, and move with the key to a new record.
 */
export const LISTED_DIRTY = 1 << 14;
export const LISTED_STALE = 1 << 15;
export const LISTED_CHECKPOINT = 1 << 16;
export const LISTED = LISTED_DIRTY | LISTED_STALE | LISTED_CHECKPOINT;
/** Flag: the record is new, and has not been added to its partition's `RecordList` yet. */
export const UNLISTED = 1 << 17;
/** Flag: the record's value is a collection, in the layout of `packed-collection`. */
export const COLLECTION = 1 << 18;
/** Flag: the record holds a string whose whole causal context is stored after the value (`packed-context`). */
export const HAS_CONTEXT = 1 << 27;
/**
 * Flag: the string's CRDT entries are stored after its value and context (`packed-entries`). The actor and interval in
 * the record's header are then zero, unless the context and the entries are abridged (`abridged-tail`).
 */
export const HAS_ENTRIES = 1 << 28;
/** Flag: the key may have writes that can still be rolled back, whose undo records are in `packed-undo`. */
export const HAS_UNDO_RECORDS = 1 << 30;
/** The flags that describe a record and not its key. An object never has them. */
export const RECORD_FLAGS = DEAD | LISTED | UNLISTED | COLLECTION | HAS_CONTEXT | HAS_ENTRIES | HAS_UNDO_RECORDS;

/**
 * The index of the key's hash among the 32-bit words of a record's header. The next constants index the other words. A
 * number of more than 32 bits takes two words, low word first.
 */
export const HASH = 0;
/** The header word with the key's length in bytes (low 16 bits) and the database index (high 16 bits). */
export const KEY = 1;
const VALUE = 2;
export const FLAGS = 3;
/** The header word with the key's slot (low 14 bits) and, in the higher bits, its bucket in the `timing-wheel`. */
export const SLOT = 4;
/**
 * The header word with the record's index in its partition's list, or in the list of new records if UNLISTED is set.
 */
export const INDEX = 5;
const USED = 6;
const ACTOR = 7;
const FROM = 8;
const TO = 10;
const TERM = 12;
export const HEADER_BYTES = 14 * 4;
/** The size of the expiry time, which is stored between key and value only if COUNTED_EXPIRES is set. */
const DEADLINE_BYTES = 8;
const MAX_KEY_BYTES = tunable('packed-key-bytes', 1024, 2);
const KEY_MASK = 0xffff;

/**
 * A record larger than this many bytes is replaced by a smaller record if a new value would leave half of it unused.
 */
const SPACIOUS_BYTES = tunable('packed-spacious-bytes', 4096, 32);

/** The bytes that a packed key takes besides its record: an entry in a half-empty hash table and one in a list. */
export const PLACE_BYTES = 28;

const TWO_32 = 4294967296;

/** Returns true if a string key with a name and a value of these lengths fits into a record. */
export function isPackable(keyBytes: number, valueBytes: number): boolean {
  return (
    !MAX_KEY_BYTES.isExceededBy(keyBytes) && HEADER_BYTES + keyBytes + DEADLINE_BYTES + valueBytes <= MAX_RECORD_BYTES
  );
}

function deadlineBytes(flags: number): number {
  return flags & COUNTED_EXPIRES ? DEADLINE_BYTES : 0;
}

/** The place of a packed string's context, which its entries follow. */
export interface Tail {
  buf: Buffer;
  at: number;
}

/** Returns the offset just after a string's packed context, which is where its packed entries begin. */
export function entriesAt({ buf, at }: Tail): number {
  return at + packedContextBytes(buf, at);
}

/** Creates, reads and changes the packed records of all partitions. A record is identified by its slab address. */
export class PackedRecords {
  readonly slab = new Slab();
  private readonly itemsView = new EncodedItems();
  private readonly entriesView = new PackedEntries();
  private readonly restoredTail = new ByteWriter();
  private readonly tailView: Tail = { buf: this.restoredTail.buf, at: 0 };
  private readonly intervalView: Interval = { actor: 0, from: 0, to: 0 };

  // ------------------------------------------------------------------ a record's fields

  flags(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + FLAGS];
  }

  setFlags(address: RecordAddress, flags: number): void {
    this.slab.words[Slab.chunk(address)][Slab.word(address) + FLAGS] = flags;
  }

  db(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + KEY] >>> 16;
  }

  slot(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + SLOT] & SLOT_MASK;
  }

  hash(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + HASH];
  }

  bucketId(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + SLOT] >>> SLOT_BITS;
  }

  setBucketId(address: RecordAddress, bucketId: number): void {
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address) + SLOT;
    w[at] = (w[at] & SLOT_MASK) | (bucketId << SLOT_BITS);
  }

  used(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + USED] >>> 0;
  }

  /**
   * Sets the time of the key's last access. An unchanged time is not written, so that reads do not dirty the CPU cache
   * line.
   */
  setUsed(address: RecordAddress, seconds: number): void {
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address) + USED;
    if (w[at] !== (seconds | 0)) w[at] = seconds;
  }

  actor(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + ACTOR];
  }

  private number(address: RecordAddress, field: number): number {
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address) + field;
    return w[at + 1] * TWO_32 + (w[at] >>> 0);
  }

  private setNumber(address: RecordAddress, field: number, x: number): void {
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address) + field;
    w[at] = x | 0;
    w[at + 1] = (x / TWO_32) | 0;
  }

  from(address: RecordAddress): number {
    return this.number(address, FROM);
  }

  to(address: RecordAddress): number {
    return this.number(address, TO);
  }

  setTo(address: RecordAddress, to: number): void {
    this.setNumber(address, TO, to);
  }

  term(address: RecordAddress): number {
    return this.number(address, TERM);
  }

  setTerm(address: RecordAddress, term: number): void {
    this.setNumber(address, TERM, term);
  }

  isAbridged(address: RecordAddress): boolean {
    return (this.flags(address) & HAS_ENTRIES) !== 0 && this.to(address) !== 0;
  }

  /**
   * Returns the place of the context and entries of a string with HAS_CONTEXT. The result and its bytes are shared, and
   * are valid only until the next write or the next call for another key.
   */
  tail(address: RecordAddress): Readonly<Tail> {
    const { tailView: tail, intervalView: interval, restoredTail: w } = this;
    tail.buf = this.bytes(address);
    tail.at = this.valueEnd(address);
    if (!this.isAbridged(address)) return tail;
    interval.actor = this.actor(address);
    interval.from = this.from(address);
    interval.to = this.to(address);
    w.reset();
    restoreTail(w, interval, this.deadline(address), tail.buf, this.valueStart(address), tail.at);
    tail.buf = w.buf;
    tail.at = 0;
    return tail;
  }

  /**
   * Marks a string whose value, context and entries `setValue` has stored in one piece.
   * @param abridged the result of `abridgeTail`
   */
  splitOffEntries(address: RecordAddress, valueBytes: number, abridged: Interval | null): void {
    this.splitOffContext(address, valueBytes);
    this.setFlags(address, (this.flags(address) & ~COUNTER) | HAS_ENTRIES);
    if (abridged === null) this.setTimestamps(address, 0, 0, 0);
    else this.setTimestamps(address, abridged.actor, abridged.from, abridged.to);
  }

  /** Returns true if the key's causal context may have intervals that are stored outside the record's header. */
  hasOlderIntervals(address: RecordAddress): boolean {
    const flags = this.flags(address);
    if ((flags & COLLECTION) === 0) return (flags & HAS_CONTEXT) !== 0;
    return hasOlderIntervals(this.bytes(address), this.valueStart(address));
  }

  /** Returns the highest timestamp in the key's causal context. */
  highestTimestamp(address: RecordAddress): number {
    return this.hasOlderIntervals(address) ? this.context(address).highest() : this.to(address);
  }

  /**
   * Swaps the latest context interval of `actor` into the header of a packed collection, so that the actor's next write
   * can extend the interval in place. The causal context as a whole does not change. Returns false if the actor has no
   * interval, or if the swap would change the value's length.
   */
  turnToActor(address: RecordAddress, actor: number): boolean {
    const own = this.actor(address);
    if (own === actor) return true;
    const bytes = this.bytes(address);
    const start = this.valueStart(address);
    const at = olderIntervalAt(bytes, start, actor);
    if (at < 0) return false;
    const from = u53At(bytes, at);
    const to = u53At(bytes, at + HLC_BYTES);
    const others = subtractHash(this.contextHash(address), intervalHash(actor, from, to));
    if (!replaceOlderInterval(bytes, start, at, actor, own, this.from(address), this.to(address), others)) return false;
    this.setTimestamps(address, actor, from, to);
    return true;
  }

  context(address: RecordAddress): Context {
    if (this.isAbridged(address)) return Context.of(this.actor(address), this.from(address), this.to(address));
    if (this.flags(address) & HAS_CONTEXT) return unpackContext(this.bytes(address), this.valueEnd(address));
    const context = Context.of(this.actor(address), this.from(address), this.to(address));
    if (this.hasOlderIntervals(address)) addOlderIntervals(context, this.bytes(address), this.valueStart(address));
    return context;
  }

  contextHash(address: RecordAddress): number {
    if (this.isAbridged(address)) return intervalHash(this.actor(address), this.from(address), this.to(address));
    if (this.flags(address) & HAS_CONTEXT) return packedContextHash(this.bytes(address), this.valueEnd(address));
    const own = intervalHash(this.actor(address), this.from(address), this.to(address));
    return this.hasOlderIntervals(address)
      ? addHash(own, olderIntervalsHash(this.bytes(address), this.valueStart(address)))
      : own;
  }

  key(address: RecordAddress): string {
    return textOf(this.bytes(address), this.keyStart(address), this.keyEnd(address));
  }

  keyStart(address: RecordAddress): number {
    return Slab.byte(address) + HEADER_BYTES;
  }

  keyEnd(address: RecordAddress): number {
    return this.keyStart(address) + this.keyLength(address);
  }

  keyLength(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + KEY] & KEY_MASK;
  }

  /** Returns the slab chunk that contains a record. The record's value is at [valueStart, valueEnd) in this buffer. */
  bytes(address: RecordAddress): Buffer {
    return this.slab.bytes[Slab.chunk(address)];
  }

  valueStart(address: RecordAddress): number {
    // Every command calls this several times, so it reads the header once and not through the other accessors.
    const words = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address);
    return this.keyStart(address) + (words[at + KEY] & KEY_MASK) + deadlineBytes(words[at + FLAGS]);
  }

  /** Returns the key's expiry time in ms since 1970, or 0 if the key does not expire. */
  deadline(address: RecordAddress): number {
    if ((this.flags(address) & COUNTED_EXPIRES) === 0) return 0;
    return f64At(this.bytes(address), this.keyEnd(address));
  }

  valueBytes(address: RecordAddress): number {
    return this.slab.words[Slab.chunk(address)][Slab.word(address) + VALUE];
  }

  protected setValueBytes(address: RecordAddress, bytes: number): void {
    this.slab.words[Slab.chunk(address)][Slab.word(address) + VALUE] = bytes;
  }

  valueEnd(address: RecordAddress): number {
    return this.valueStart(address) + this.valueBytes(address);
  }

  /**
   * Shortens the value to its first `valueBytes` bytes and sets HAS_CONTEXT. Call this after `setValue` has stored a
   * string's value and its packed context in one piece.
   */
  splitOffContext(address: RecordAddress, valueBytes: number): void {
    this.setValueBytes(address, valueBytes);
    this.setFlags(address, this.flags(address) | HAS_CONTEXT);
  }

  /** Returns the estimated memory use of a packed key in bytes, including its index entries. */
  cost(address: RecordAddress): number {
    return this.slab.room(address) + PLACE_BYTES;
  }

  // ------------------------------------------------------------------ creating and freeing records

  /**
   * Creates a record for the key buf[start, end), with room for a value of `valueBytes` bytes. The caller must set the
   * value next.
   * @param deadline the expiry time, or 0 for none
   */
  createRecord(
    db: number,
    slot: number,
    buf: Uint8Array,
    start: number,
    end: number,
    deadline: number,
    valueBytes: number,
  ): RecordAddress {
    const flags = deadline === 0 ? COUNTED : COUNTED | COUNTED_EXPIRES;
    const address = this.blank(db, slot, end - start, valueBytes, flags);
    copyBytes(this.bytes(address), Slab.byte(address) + HEADER_BYTES, buf, start, end);
    return address;
  }

  protected blank(db: number, slot: number, keyBytes: number, valueBytes: number, flags: number): number {
    const address = this.slab.allocate(HEADER_BYTES + keyBytes + deadlineBytes(flags) + valueBytes);
    const w = this.slab.words[Slab.chunk(address)];
    const at = Slab.word(address);
    w[at + KEY] = keyBytes | (db << 16);
    w[at + FLAGS] = flags;
    w[at + SLOT] = slot;
    w[at + TERM] = 0;
    w[at + TERM + 1] = 0;
    return address;
  }

  setTimestamps(address: RecordAddress, actor: number, from: number, to: number): void {
    this.slab.words[Slab.chunk(address)][Slab.word(address) + ACTOR] = actor;
    this.setNumber(address, FROM, from);
    this.setNumber(address, TO, to);
  }

  /**
   * Sets the expiry time of a record that has room for it. The value must be set afterwards, because adding or removing
   * an expiry time shifts the value's offset.
   */
  protected setDeadline(address: RecordAddress, deadline: number): void {
    const flags = this.flags(address) & ~COUNTED_EXPIRES;
    this.setFlags(address, deadline === 0 ? flags : flags | COUNTED_EXPIRES);
    if (deadline !== 0) putF64(this.bytes(address), this.keyEnd(address), deadline);
  }

  /** Returns true if the record has room for this expiry time and value, without wasting much of its space. */
  fits(address: RecordAddress, deadline: number, valueBytes: number): boolean {
    const bytes = HEADER_BYTES + this.keyLength(address) + (deadline === 0 ? 0 : DEADLINE_BYTES) + valueBytes;
    const room = this.slab.room(address);
    return bytes <= room && (!SPACIOUS_BYTES.isExceededBy(room) || 2 * bytes > room);
  }

  /**
   * Sets the record's expiry time (0 for none) and copies buf[start, end) into its value. The record must have room.
   */
  setValue(address: RecordAddress, deadline: number, buf: Uint8Array, start: number, end: number): void {
    if (deadline !== 0 || this.flags(address) & COUNTED_EXPIRES) this.setDeadline(address, deadline);
    this.slab.words[Slab.chunk(address)][Slab.word(address) + VALUE] = end - start;
    copyBytes(this.bytes(address), this.valueStart(address), buf, start, end);
  }

  /** Returns a copy of the key's CRDT entries, which the undo log keeps in order to undo their removal. */
  entries(address: RecordAddress): Entry[] | LazyEntries {
    const flags = this.flags(address);
    if ((flags & (COLLECTION | HAS_ENTRIES)) === 0) return new ReplacedValue(this, address);
    const start = this.valueStart(address);
    const end = start + this.valueBytes(address);
    if (flags & COLLECTION)
      return new RemovedCollection(copyOf(this.bytes(address), start, end), this.deadline(address));
    const tail = this.tail(address);
    const at = entriesAt(tail);
    const copy = copyOf(tail.buf, at, at + packedEntriesBytes(tail.buf, at));
    const value = omitsValue(copy, 0) ? textOf(this.bytes(address), start, end) : '';
    return { isEmpty: false, entries: () => [...unpackEntries(copy, 0, new Context(), value).entries()] };
  }

  /** Returns the number of concurrent versions (siblings) of a packed string, which is at least 1. */
  siblingCount(address: RecordAddress): number {
    if ((this.flags(address) & HAS_ENTRIES) === 0 || this.isAbridged(address)) return 1;
    const tail = this.tail(address);
    return Math.max(1, countRegisters(tail.buf, entriesAt(tail)));
  }

  /** Returns the data type of the key, as a constant of `crdt/core/kinds`. */
  type(address: RecordAddress): number {
    return this.flags(address) & COLLECTION ? this.bytes(address)[this.valueStart(address)] : STRING;
  }

  isCollection(address: RecordAddress): boolean {
    return (this.flags(address) & COLLECTION) !== 0;
  }

  /** Returns the checksum of the key's entries, like `KeyState.checksum`. */
  checksum(address: RecordAddress): number {
    const flags = this.flags(address);
    const bytes = this.bytes(address);
    if (flags & COLLECTION) return u53At(bytes, this.valueStart(address) + SUM_AT);
    if ((flags & HAS_ENTRIES) === 0) return hashEntry(plainEntryAt(this, address));
    const tail = this.tail(address);
    this.entriesView.read(tail.buf, entriesAt(tail));
    return this.entriesView.checksum(bytes, this.valueStart(address), this.valueEnd(address));
  }

  /**
   * Returns a view of a packed collection's items without copying them. The view is shared, and is valid only until the
   * next write or the next call.
   */
  itemsInPlace(address: RecordAddress): EncodedItems {
    const bytes = this.bytes(address);
    const start = this.valueStart(address);
    const items = itemsAt(bytes, start);
    this.itemsView.set(bytes, items, start + this.valueBytes(address), countBefore(bytes, items));
    return this.itemsView;
  }

  /** Returns the number of items in a packed collection. */
  itemCount(address: RecordAddress): number {
    return countBefore(this.bytes(address), itemsAt(this.bytes(address), this.valueStart(address)));
  }

  /** Returns true if Redis would have converted this collection from its compact encoding to its large encoding. */
  hasOutgrown(address: RecordAddress): boolean {
    return (this.flags(address) & RAW) !== 0 || this.bytes(address)[this.valueStart(address) + LARGE_AT] === 1;
  }

  /** Returns a copy of a packed collection's items, for reading only. */
  items(address: RecordAddress): Items {
    return packedItems(this.bytes(address), this.valueStart(address), this.valueEnd(address));
  }

  /**
   * Creates a record with the same header and key, and with room for this expiry time and value. The value is not
   * copied, and the new record is not on any list.
   */
  copyResized(address: RecordAddress, deadline: number, valueBytes: number): RecordAddress {
    const b = this.slab.allocate(
      HEADER_BYTES + this.keyLength(address) + (deadline === 0 ? 0 : DEADLINE_BYTES) + valueBytes,
    );
    const from = this.slab.words[Slab.chunk(address)];
    const to = this.slab.words[Slab.chunk(b)];
    const i = Slab.word(address);
    const k = Slab.word(b);
    for (let n = 0; n < HEADER_BYTES / 4; n++) to[k + n] = from[i + n];
    to[k + FLAGS] &= ~LISTED;
    copyBytes(this.bytes(b), this.keyStart(b), this.bytes(address), this.keyStart(address), this.keyEnd(address));
    return b;
  }

  /** Creates a complete copy of a record, and returns its address. The copy is not on any list. */
  protected copy(address: RecordAddress): RecordAddress {
    const flags = this.flags(address);
    const valueBytes = this.valueBytes(address);
    let end = this.valueEnd(address);
    if (this.isAbridged(address)) end += ABRIDGED_TAIL_BYTES;
    else {
      if (flags & HAS_CONTEXT) end += packedContextBytes(this.bytes(address), end);
      if (flags & HAS_ENTRIES) end += packedEntriesBytes(this.bytes(address), end);
    }
    const start = this.valueStart(address);
    const deadline = this.deadline(address);
    const b = this.copyResized(address, deadline, end - start);
    this.setValue(b, deadline, this.bytes(address), start, end);
    if (flags & HAS_CONTEXT) this.splitOffContext(b, valueBytes);
    return b;
  }

  /**
   * Frees a record that no longer represents its key. If a dirty list or a checkpoint still holds the address, the
   * record is only flagged DEAD, and `unlist` frees it later.
   */
  retire(address: RecordAddress): void {
    const flags = this.flags(address);
    if (flags & LISTED) {
      this.setFlags(address, flags | DEAD);
      return;
    }
    this.setFlags(address, 0);
    this.slab.release(address);
  }

  /**
   * Clears the LISTED_* flag `by` after that list has processed the record. Frees a DEAD record that is on no other
   * list.
   */
  unlist(address: RecordAddress, by: number): void {
    const flags = this.flags(address) & ~by;
    this.setFlags(address, flags);
    if (flags & DEAD) this.retire(address);
  }
}
