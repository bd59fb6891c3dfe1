/**
 * Bulk loading of collection items that arrive sorted by field, as from `COPY`, a `*STORE` command or another replica.
 * The items stay encoded all the way into the B-tree's leaves (`crdt/btree/leaf`). Creating an object for each item,
 * searching for its position and splitting leaves would take ten times as long, and would block all clients meanwhile.
 *
 * `BulkRemovals` holds the items of a large removal in the same encoded way.
 */

import {
  ByteReader,
  ByteWriter,
  compareBytes,
  copyBytes,
  f64At,
  putU53,
  TruncatedError,
  u53At,
} from '../../base/bytes.ts';
import { addHash, crcOf, spread52 } from '../../base/hash.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { Texts } from '../../base/sorting.ts';
import { atOnce, inSlices, type Work } from '../../base/time-slices.ts';
import { ACTOR_BYTES, actorName, actorNumber } from '../../causality/actors.ts';
import { type Leaf, lengthBytes, putLength } from '../btree/leaf.ts';
import { LeafFiller } from '../btree/leaf-filler.ts';
import type { Remainder } from './bulk-remove.ts';
import {
  DOT_BYTES,
  decodeEntry,
  decodePayload,
  type Entry,
  encodePayload,
  HAS_AUX,
  HAS_NUM,
  PLACED,
  PLAIN,
  type RecordView,
} from './entry.ts';
import type { Addition, EntryRef } from './event.ts';
import { ONLY_RECORDS } from './item-counter.ts';
import { isItem } from './kinds.ts';
import { PLACE_BYTES, PLACED_ACTOR, timestampAt } from './list-position.ts';

/**
 * The character code of 'L', the kind of list elements. Their field (their position in the list) may contain their dot.
 */
const PLACED_KIND = 76;

/**
 * The offsets of the parts of one encoded item: its field, its dot (absent in an event's additions), and its payload.
 */
export class ItemOffsets {
  start = 0;
  fieldAt = 0;
  fieldEnd = 0;
  dotAt = 0;
  payloadAt = 0;
  /** The offset of the payload's `aux` string. `auxBytes` is its length, which is 0 if the payload has none. */
  auxAt = 0;
  auxBytes = 0;
  dataAt = 0;
  end = 0;

  /** Reads the item's field and dot, which precede the payload. A removal consists of only these two parts. */
  readName(r: ByteReader, dotBytes: number): void {
    this.start = r.pos;
    this.fieldAt = r.skip(r.varint());
    this.fieldEnd = r.pos;
    this.dotAt = r.skip(dotBytes);
  }

  read(r: ByteReader, dotBytes: number): void {
    this.readName(r, dotBytes);
    this.payloadAt = r.pos;
    const flags = r.u8();
    if (flags > (HAS_NUM | HAS_AUX)) throw new TruncatedError();
    if (flags & HAS_NUM) r.skip(8);
    this.auxBytes = flags & HAS_AUX ? r.varint() : 0;
    this.auxAt = r.skip(this.auxBytes);
    this.dataAt = r.skip(r.varint());
    this.end = r.pos;
  }

  /** The combined length of the payload's `data` and `aux`, in bytes. */
  get contentBytes(): number {
    return this.auxBytes + this.end - this.dataAt;
  }

  /**
   * Returns true if the entry holds only the counter records of a removed item. Such entries are stored apart from the
   * live items.
   * @param buf The buffer from which the offsets were read.
   */
  isOnlyRecordsIn(buf: Buffer): boolean {
    return this.auxBytes > 0 && buf[this.auxAt] === ONLY_RECORDS;
  }

  /**
   * Returns the payload's `num`.
   * @param buf The buffer from which the offsets were read.
   */
  numIn(buf: Buffer): number {
    return buf[this.payloadAt] & HAS_NUM ? f64At(buf, this.payloadAt + 1) : 0;
  }
}

/** Builds B-tree leaves from encoded items that arrive sorted by field. */
class LeafLoader extends LeafFiller {
  /** `count`, `bytes` and `sum` are the number, size and checksum of the loaded items, as `KeyState` counts them. */
  count = 0;
  bytes = 0;
  sum = 0;

  /**
   * Appends the item that `x` locates in `buf` to the current leaf.
   * @param dots The buffer that contains the item's dot, at offset `dotAt`.
   */
  add(buf: Buffer, x: ItemOffsets, dots: Buffer, dotAt: number): void {
    const { start, fieldAt, fieldEnd, payloadAt, dataAt, end } = x;
    this.sum = addHash(this.sum, spread52(crcOfParts(buf, x, dots, dotAt)));
    this.count++;
    this.bytes += fieldEnd - fieldAt + x.auxBytes + end - dataAt;
    const placed = buf[fieldAt] === PLACED_KIND && isPlacedAt(buf, fieldAt, fieldEnd, dots, dotAt);
    // `head` is the length of the payload before its data. The `PLACED` form omits the data's length prefix.
    const head = dataAt - payloadAt - (placed ? lengthBytes(end - dataAt) : 0);
    const rest = placed ? head + end - dataAt : 1 + DOT_BYTES + end - payloadAt;
    let at = this.openRecord(fieldEnd - start + lengthBytes(rest) + rest);
    const b = this.buffer;
    if (!placed) {
      writePlain(b, at, buf, x, rest, dots, dotAt);
      return;
    }
    at = putLength(b, copyBytes(b, at, buf, start, fieldEnd), rest);
    const form = at;
    at = copyBytes(b, at, buf, payloadAt, payloadAt + head);
    b[form] |= PLACED;
    copyBytes(b, at, buf, dataAt, end);
  }
}

/** Returns the CRC of an item's canonical encoding, taking the field and payload from `buf` and the dot from `dots`. */
export function crcOfParts(
  buf: Buffer,
  { start, fieldEnd, payloadAt, end }: ItemOffsets,
  dots: Buffer,
  dotAt: number,
): number {
  return crcOf(buf, payloadAt, end, crcOf(dots, dotAt, dotAt + DOT_BYTES, crcOf(buf, start, fieldEnd)));
}

/**
 * Writes an item into `b` at offset `at` as a `PLAIN` leaf record, and returns the offset of the record's dot.
 * @param rest The length of the part of the record that follows the field.
 */
export function writePlain(
  b: Buffer,
  at: number,
  buf: Buffer,
  { start, fieldEnd, payloadAt, end }: ItemOffsets,
  rest: number,
  dots: Buffer,
  dotAt: number,
): number {
  at = putLength(b, copyBytes(b, at, buf, start, fieldEnd), rest);
  b[at++] = PLAIN;
  for (let i = 0; i < DOT_BYTES; i++) b[at + i] = dots[dotAt + i];
  copyBytes(b, at + DOT_BYTES, buf, payloadAt, end);
  return at;
}

/** Returns true if the list element's field buf[at, end) embeds the dot that is at `dotAt` in `dots`. */
export function isPlacedAt(buf: Buffer, at: number, end: number, dots: Buffer, dotAt: number): boolean {
  if (end - at !== PLACE_BYTES) return false;
  for (let i = 0; i < ACTOR_BYTES; i++) if (buf[at + PLACED_ACTOR + i] !== dots[dotAt + i]) return false;
  return timestampAt(buf, at) === u53At(dots, dotAt + ACTOR_BYTES);
}

/** Returns true if the record holds a single entry, and that entry has the dot at offset `at` in `buf`. */
export function hasDot({ buffer: b, fieldAt, fieldEnd, restAt }: RecordView, buf: Buffer, at: number): boolean {
  if (b[restAt] === PLAIN) return compareBytes(b, restAt + 1, restAt + 1 + DOT_BYTES, buf, at, at + DOT_BYTES) === 0;
  return b[restAt] === PLACED && isPlacedAt(b, fieldAt, fieldEnd, buf, at);
}

/** The B-tree leaves that a bulk load has built, with the number, size and checksum of their items. */
export type LoadedLeaves = Pick<LeafLoader, 'leaves' | 'count' | 'bytes' | 'sum'>;

/**
 * The encoded items that an event adds in bulk. They are of one kind and sorted by field, and no field occurs twice.
 */
export class BulkItems {
  /** The encoded items, split over one or more buffers. */
  readonly parts: readonly Buffer[];
  readonly count: number;
  /** The leaves of the secondary order (such as by score), if the caller has built them. They may be shared. */
  order: Leaf[] = [];
  /** If set, `load` calls this function to complete leaves that were built in advance, instead of building them. */
  finish: ((hlc: number) => LoadedLeaves) | null = null;

  constructor(parts: readonly Buffer[], count: number) {
    this.parts = parts;
    this.count = count;
  }

  get kind(): string {
    return this.additions().next().value!.field.charAt(0);
  }

  *additions(): IterableIterator<Addition> {
    for (const part of this.parts) {
      const r = new ByteReader(part);
      while (!r.done) yield { field: r.str(), ...decodePayload(r) };
    }
  }

  /** The size of the items in an encoded event, in bytes. */
  get eventBytes(): number {
    let bytes = 0;
    for (const part of this.parts) bytes += part.length;
    return bytes;
  }

  encode(w: ByteWriter): void {
    w.ensure(this.eventBytes);
    for (const part of this.parts) w.bytes(part);
  }

  load(actor: number, hlc: number): LoadedLeaves {
    if (this.finish !== null) return this.finish(hlc);
    const dot = dotOf(actor, hlc);
    const loader = new LeafLoader();
    const x = new ItemOffsets();
    for (const part of this.parts) {
      const r = new ByteReader(part);
      while (!r.done) {
        x.read(r, 0);
        loader.add(part, x, dot, 0);
      }
    }
    loader.close();
    return loader;
  }

  /**
   * Reads an event's additions in bulk if they are at least `BULK_ITEMS` items of one kind, sorted by field. Otherwise
   * returns null and leaves the reader's position unchanged.
   */
  static read(r: ByteReader, count: number): BulkItems | null {
    if (!BULK_ITEMS.isReachedBy(count)) return null;
    const { buf, pos: start } = r;
    const known = BulkReader.readAheadAt(r)?.bulk ?? null;
    if (known !== null) return known;
    r.pos = start;
    const x = new ItemOffsets();
    x.read(r, 0);
    const kind = buf[x.fieldAt];
    let inOrder = isItem(String.fromCharCode(kind));
    for (let i = 1; i < count && inOrder; i++) {
      const { fieldAt, fieldEnd } = x;
      x.read(r, 0);
      inOrder = buf[x.fieldAt] === kind && compareBytes(buf, fieldAt, fieldEnd, buf, x.fieldAt, x.fieldEnd) < 0;
    }
    if (inOrder) return new BulkItems([buf.subarray(start, r.pos)], count);
    r.pos = start;
    return null;
  }

  /** Sorts and encodes the items. Returns null if there are fewer than `BULK_ITEMS`, or if a field occurs twice. */
  static of(items: readonly Addition[]): BulkItems | null {
    if (!BULK_ITEMS.isReachedBy(items.length)) return null;
    const all = new BulkCollector(items.length);
    for (const item of items) all.add(item);
    return all.toBulk();
  }
}

/** Collects items in any order, and sorts them by field into a `BulkItems`. */
export class BulkCollector {
  private readonly fields: Texts;
  /** The offset at which each encoded item begins, followed by the offset at which the last item ends. */
  private readonly starts: Uint32Array;

  constructor(most: number) {
    this.fields = new Texts(most, most * 32);
    this.starts = new Uint32Array(most + 1);
  }

  add({ field, data, num, aux }: Addition): void {
    const { fields, starts } = this;
    const { w } = fields;
    w.str(field);
    fields.end(w.pos - field.length);
    encodePayload(w, data, num, aux);
    starts[fields.count] = w.pos;
  }

  toBulk(): BulkItems | null {
    return atOnce(this.sortInSlices());
  }

  /** Sorts the items by field, pausing regularly so that other work can run. Returns null if a field occurs twice. */
  *sortInSlices(): Work<BulkItems | null> {
    const { fields, starts } = this;
    const { buf, pos } = fields.w;
    const w = new ByteWriter(pos);
    const order = yield* fields.orderInSlices();
    let isTwice = false;
    yield* inSlices(order.length, (from, to) => {
      for (let at = from; at < to; at++) {
        const i = order[at];
        if (at > 0 && fields.compare(order[at - 1], i) === 0) isTwice = true;
        w.copy(buf, starts[i], starts[i + 1]);
      }
    });
    return isTwice ? null : new BulkItems([w.buf.subarray(0, w.pos)], fields.count);
  }
}

/** The encoded items that an event removes in bulk. They are sorted by field, and no field occurs twice. */
export class BulkRemovals {
  /** The fields of the removed items. The buffer has the event's encoding: length, field and dot for each item. */
  readonly fields: Texts;
  /** The prepared result of the removal (`prepareRemoval`), if it was computed in advance. */
  remainder: Remainder | null = null;

  constructor(most: number, bytes?: number) {
    this.fields = new Texts(most, bytes);
  }

  get count(): number {
    return this.fields.count;
  }

  get kind(): string {
    return String.fromCharCode(this.fields.w.buf[this.fields.starts[0]]);
  }

  /** The size of the removals in an encoded event, in bytes. */
  get eventBytes(): number {
    return this.fields.w.pos;
  }

  /** Adds the leaf's current item to the removals. Returns false and adds nothing if the item has siblings. */
  add({ buffer, recordAt, fieldAt, fieldEnd, restAt }: Leaf): boolean {
    const { fields } = this;
    const { w } = fields;
    const isPlaced = (buffer[restAt] & PLACED) !== 0;
    if (!isPlaced && buffer[restAt] !== PLAIN) return false;
    w.copy(buffer, recordAt, fieldAt);
    w.copy(buffer, fieldAt, fieldEnd);
    fields.end(w.pos - (fieldEnd - fieldAt));
    if (isPlaced) {
      w.copy(buffer, fieldAt + PLACED_ACTOR, fieldAt + PLACED_ACTOR + ACTOR_BYTES);
      w.u53(timestampAt(buffer, fieldAt));
    } else w.copy(buffer, restAt + 1, restAt + 1 + DOT_BYTES);
    return true;
  }

  ref(i: number): EntryRef {
    const { starts, ends, w } = this.fields;
    const r = new ByteReader(w.buf, ends[i], w.pos);
    const field = w.buf.latin1Slice(starts[i], ends[i]);
    return { field, actor: actorNumber(r.rawStr(ACTOR_BYTES)), hlc: r.u53() };
  }

  /** Returns true if all removed items have timestamps above `floor`. */
  isAbove(floor: number): boolean {
    const { ends, w } = this.fields;
    for (let i = 0; i < this.count; i++) if (u53At(w.buf, ends[i] + ACTOR_BYTES) <= floor) return false;
    return true;
  }

  encode(w: ByteWriter): void {
    w.copy(this.fields.w.buf, 0, this.fields.w.pos);
  }

  /**
   * Reads an event's removals in bulk if they are at least `BULK_ITEMS` items of one kind, sorted by field. Otherwise
   * returns null and leaves the reader's position unchanged.
   */
  static read(r: ByteReader, count: number): BulkRemovals | null {
    if (!BULK_ITEMS.isReachedBy(count)) return null;
    const { buf, pos: start } = r;
    const removals = new BulkRemovals(count);
    const { fields } = removals;
    let [before, beforeEnd] = [start, start];
    for (let i = 0; i < count; i++) {
      const length = r.varint();
      const at = r.skip(length);
      const end = r.pos;
      r.skip(DOT_BYTES);
      const isNext = i === 0 || (buf[at] === buf[before] && compareBytes(buf, before, beforeEnd, buf, at, end) < 0);
      if (!isNext || !isItem(String.fromCharCode(buf[at]))) {
        r.pos = start;
        return null;
      }
      fields.starts[i] = at - start;
      fields.ends[i] = end - start;
      [before, beforeEnd] = [at, end];
    }
    fields.count = count;
    fields.w.copy(buf, start, r.pos);
    return removals;
  }
}

export function dotOf(actor: number, hlc: number): Buffer {
  const dot = Buffer.alloc(DOT_BYTES);
  dot.latin1Write(actorName(actor), 0);
  putU53(dot, ACTOR_BYTES, hlc);
  return dot;
}

/** Readers that have loaded items ahead of the decoding of their event or state, by buffer and start offset. */
const itemsReadAhead = new WeakMap<Buffer, Map<number, BulkReader>>();

/** Builds B-tree leaves from a sequence of encoded items. The caller can spread the work over several steps. */
export class BulkReader {
  readonly loader = new LeafLoader();
  /** The entries that are not in the leaves and must be inserted singly, such as a second version of a field. */
  readonly siblings: Entry[] = [];
  private readonly r: ByteReader;
  private readonly start: number;
  private readonly dot: Buffer | null;
  private readonly offsets = new ItemOffsets();
  private readonly count: number;
  private left: number;
  private kind = 0;
  /** `fieldAt` and `fieldEnd` delimit the field of the item that was loaded last. */
  private fieldAt = 0;
  private fieldEnd = 0;

  /** @param dot The dot that all items of an event share. Null for a state, in which each item has its own dot. */
  constructor(r: ByteReader, count: number, dot: Buffer | null = null) {
    this.r = r;
    this.start = r.pos;
    this.count = this.left = count;
    this.dot = dot;
  }

  /** Reads up to `most` more items. Returns false once it reaches the end, or an entry that cannot be bulk-loaded. */
  step(most = Number.POSITIVE_INFINITY): boolean {
    const { r, offsets, dot } = this;
    for (let n = 0; n < most; n++) {
      if (this.left === 0) break;
      const { fieldAt, fieldEnd } = this;
      const start = r.pos;
      offsets.read(r, dot === null ? DOT_BYTES : 0);
      if (this.kind === 0) this.kind = r.buf[offsets.fieldAt];
      if (r.buf[offsets.fieldAt] !== this.kind || !isItem(String.fromCharCode(this.kind))) {
        r.pos = start;
        break;
      }
      this.left--;
      const follows = compareBytes(r.buf, fieldAt, fieldEnd, r.buf, offsets.fieldAt, offsets.fieldEnd) < 0;
      if (follows && !offsets.isOnlyRecordsIn(r.buf)) {
        this.loader.add(r.buf, offsets, dot ?? r.buf, dot === null ? offsets.dotAt : 0);
        this.fieldAt = offsets.fieldAt;
        this.fieldEnd = offsets.fieldEnd;
      } else if (dot === null) this.siblings.push(decodeEntry(new ByteReader(r.buf, start)));
      else break;
      if (n === most - 1) return true;
    }
    this.loader.close();
    return false;
  }

  /** Registers the loaded items, so that the next decoder of the same bytes can take them from `readAheadAt`. */
  offerToNextReader(): void {
    const { buf } = this.r;
    itemsReadAhead.getOrInsertComputed(buf, () => new Map()).set(this.start, this);
  }

  /**
   * Returns the `BulkReader` that has already loaded the items at the position of `r`, and moves `r` past those items.
   * Returns null if the items were not read ahead.
   */
  static readAheadAt(r: ByteReader): BulkReader | null {
    const found = itemsReadAhead.get(r.buf)?.get(r.pos);
    if (found === undefined) return null;
    itemsReadAhead.get(r.buf)!.delete(r.pos);
    r.pos = found.r.pos;
    return found;
  }

  /** The number of bytes read so far. */
  get size(): number {
    return this.r.pos - this.start;
  }

  get kindOfItems(): string {
    return String.fromCharCode(this.kind);
  }

  /** The loaded items as an event's bulk additions, or null if some of the event's additions were not loaded. */
  get bulk(): BulkItems | null {
    const { r, start, loader, count } = this;
    if (loader.count < count) return null;
    const bulk = new BulkItems([r.buf.subarray(start, r.pos)], count);
    bulk.finish = () => loader;
    return bulk;
  }
}
