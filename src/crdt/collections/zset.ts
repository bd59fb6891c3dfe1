/**
 * Redis sorted sets, stored as one CRDT item per member, with the score in the item's `num`.
 *
 * The items are sorted by the hashes of the members' names. `ScoreOrder` is a secondary index by (score, name) that
 * answers rank and range queries. The index is built on first use, and then updated with each change.
 */
import { ByteWriter, copyBytes } from '../../base/bytes.ts';
import { bisect } from '../../base/lists.ts';
import { Texts } from '../../base/sorting.ts';
import type { Work } from '../../base/time-slices.ts';
import { BTree, type Codec, Cursor } from '../btree/btree.ts';
import { Leaf } from '../btree/leaf.ts';
import { LEAF_BYTES } from '../btree/leaf-buffers.ts';
import { LeafFiller } from '../btree/leaf-filler.ts';
import type { EncodedItems } from '../core/encoded-items.ts';
import type { RecordView } from '../core/entry.ts';
import { namedField, nameIn, PREFIX_BYTES } from '../core/hashed-fields.ts';
import type { IndexRemoval, Item, Items, Order } from '../core/items.ts';
import { ZSET_ITEMS } from '../core/kinds.ts';

export function scoredField(name: string): string {
  return namedField(ZSET_ITEMS, name);
}

/** Returns true if the item is a member of a sorted set rather than of a plain set. */
export function isScored({ field }: Item): boolean {
  return field.startsWith(ZSET_ITEMS);
}

const bits = new DataView(new ArrayBuffer(8));
const HIGHEST_BIT = 1 << 31;
const scratch = ByteWriter.scratch(256);

/** Writes a score as eight bytes whose bytewise order equals the numeric order of scores. */
export function putScore(w: ByteWriter, score: number): void {
  // Adding 0 turns -0 into 0, so that both sort as equal.
  bits.setFloat64(0, score + 0);
  const high = bits.getInt32(0);
  const flip = high >> 31;
  putWord(w, high ^ (flip | HIGHEST_BIT));
  putWord(w, bits.getInt32(4) ^ flip);
}

function putWord(w: ByteWriter, x: number): void {
  w.ensure(4);
  const { buf } = w;
  buf[w.pos++] = x >>> 24;
  buf[w.pos++] = x >>> 16;
  buf[w.pos++] = x >>> 8;
  buf[w.pos++] = x;
}

/**
 * Returns a member's key in the score index: the sortable score, followed by the name.
 * @param from the offset at which the name starts in `text`; at most `SCORE_BYTES`
 */
function rankedField(score: number, text: string, from = 0): string {
  // Copy all of `text` so that the name lands after the score. The score then overwrites the bytes before the name.
  scratch.pos = SCORE_BYTES - from;
  scratch.rawStr(text);
  const end = scratch.pos;
  scratch.reset();
  putScore(scratch, score);
  scratch.pos = end;
  return scratch.latin1();
}

const SCORE_BYTES = 8;

function scoreAt(b: Buffer, at: number): number {
  const flip = b[at] < 128 ? -1 : 0;
  bits.setInt32(0, wordAt(b, at) ^ (flip | HIGHEST_BIT));
  bits.setInt32(4, wordAt(b, at + 4) ^ flip);
  return bits.getFloat64(0);
}

function wordAt(b: Buffer, at: number): number {
  return (b[at] << 24) | (b[at + 1] << 16) | (b[at + 2] << 8) | b[at + 3];
}

/** Returns the score of a record in the score index. An extra byte at the end of the record marks -0. */
function scoreIn({ buffer, fieldAt, restAt, restEnd }: RecordView): number {
  return restAt + PREFIX_BYTES < restEnd ? -0 : scoreAt(buffer, fieldAt);
}

/**
 * The codec of the score index. A record's key is the member's score and name. Its value is the prefix of the item's
 * field (type byte and name hash), followed by one extra byte if the score is -0.
 */
const RANKED: Codec<Item> = {
  fieldOf: ({ field, num }) => rankedField(num, field, PREFIX_BYTES),
  write(w, { field, num }) {
    for (let i = 0; i < PREFIX_BYTES; i++) w.u8(field.charCodeAt(i));
    if (Object.is(num, -0)) w.u8(0);
  },
  read(leaf) {
    const b = leaf.buffer;
    const name = leaf.fieldAt + SCORE_BYTES;
    scratch.reset();
    scratch.copy(b, leaf.restAt, leaf.restAt + PREFIX_BYTES);
    scratch.copy(b, name, leaf.fieldEnd);
    return { field: scratch.latin1(), data: '', num: scoreIn(leaf) };
  },
};

/** Writes the first half of a member's score index record: the key's length and the key. Returns the key's offset. */
function putRankedField(w: ByteWriter, score: number, { buffer, fieldAt, fieldEnd }: RecordView): number {
  const name = fieldAt + PREFIX_BYTES;
  w.varint(SCORE_BYTES + fieldEnd - name);
  const start = w.pos;
  putScore(w, score);
  w.copy(buffer, name, fieldEnd);
  return start;
}

/** Writes the second half of a member's score index record, after `putRankedField` has written the key. */
function putRankedRest(w: ByteWriter, score: number, { buffer, fieldAt }: RecordView): void {
  const isMinusZero = Object.is(score, -0);
  w.varint(isMinusZero ? PREFIX_BYTES + 1 : PREFIX_BYTES);
  w.copy(buffer, fieldAt, fieldAt + PREFIX_BYTES);
  if (isMinusZero) w.u8(0);
}

/** A buffer of encoded score index records, which are collected so that they can be sorted in bulk. */
class RankedRecords {
  /** The records' keys (score and name). `texts.w` is the buffer that holds the complete records. */
  readonly texts: Texts;
  /** The offset at which each record starts, followed by the offset at which the last record ends. */
  readonly records: Uint32Array;

  constructor(most: number) {
    this.texts = new Texts(most, most * 32);
    this.records = new Uint32Array(most + 1);
  }

  reset(): void {
    this.texts.count = 0;
    this.texts.w.reset();
  }

  /** Appends the index record for a member with this score. */
  add(score: number, member: RecordView): void {
    const { texts, records } = this;
    const { w } = texts;
    texts.end(putRankedField(w, score, member));
    putRankedRest(w, score, member);
    records[texts.count] = w.pos;
  }
}

/** An upper bound for the number of members in one leaf, since each member takes more than 16 bytes. */
const MAX_LEAF_MEMBERS = LEAF_BYTES / 16;
const leafRecords = new RankedRecords(MAX_LEAF_MEMBERS);

/** Builds the score index of a set that fits into one leaf, and returns the index as a single leaf. */
function rankedLeaf(items: Pick<EncodedItems, 'eachNumber'>): Leaf {
  const { texts, records } = leafRecords;
  leafRecords.reset();
  items.eachNumber((score, item) => leafRecords.add(score, item));
  const { buf, pos } = texts.w;
  const leaf = Leaf.ofSize(pos, texts.count);
  for (const i of texts.order())
    copyBytes(leaf.buffer, leaf.openRecord(records[i + 1] - records[i]), buf, records[i], records[i + 1]);
  return leaf;
}

/** Returns the smallest double that is greater than `score`. */
function nextDouble(score: number): number {
  if (score === 0) return Number.MIN_VALUE;
  bits.setFloat64(0, score);
  bits.setBigInt64(0, bits.getBigInt64(0) + (score > 0 ? 1n : -1n));
  return bits.getFloat64(0);
}

// The score index has its own cursor, because each write also looks up the item tree and would move a shared one.
const CURSOR = new Cursor<Item>();

export class ScoreOrder implements Order {
  readonly leaves: BTree<Item>;

  constructor(leaf = new Leaf()) {
    this.leaves = new BTree(RANKED, CURSOR, leaf);
  }

  /** Builds the score index of a small sorted set directly from its encoded bytes. */
  static of(items: EncodedItems): ScoreOrder {
    return new ScoreOrder(rankedLeaf(items));
  }

  change(before: Item | null, after: Item | null): void {
    if (before !== null && Object.is(before.num, after?.num)) return;
    if (before !== null) this.leaves.delete(RANKED.fieldOf(before));
    if (after !== null) this.leaves.put(after);
  }

  move(member: Leaf, before: number | null, after: number | null): void {
    if (Object.is(before, after)) return;
    if (before !== null && this.find(before, member)) this.leaves.removeAtCursor();
    if (after === null) return;
    this.find(after, member);
    putRankedRest(scratch, after, member);
    this.leaves.write(scratch);
  }

  /**
   * Moves the index's cursor to a member with this score, and returns true if that record exists. Leaves the record's
   * encoded key in `scratch`, so that the caller can complete the record.
   */
  private find(score: number, member: RecordView): boolean {
    scratch.clear();
    const start = putRankedField(scratch, score, member);
    return this.leaves.find(scratch.buf, start, scratch.pos) !== null;
  }

  fill(items: Items): void {
    if (items.leaves.onlyLeaf !== null) {
      this.leaves.adoptLeaves([rankedLeaf({ eachNumber: (visit) => items.eachNumber(0, visit) })], []);
      return;
    }
    const ordering = new ScoreOrderBuilder(items, this);
    while (ordering.make(Number.POSITIVE_INFINITY));
  }

  beginRemoval(most: number): IndexRemoval {
    const { leaves } = this;
    const ranked = new RankedRecords(most);
    return {
      add: (score, leaf) => ranked.add(score, leaf),
      *prepare() {
        const left = yield* leaves.prepareSweep(ranked.texts, yield* ranked.texts.orderInSlices(), () => true);
        return () => leaves.commitSweep(left);
      },
    };
  }

  get size(): number {
    return this.leaves.size;
  }

  rank({ num, field }: Item): number {
    return this.leaves.rank(rankedField(num, field, PREFIX_BYTES));
  }

  /** Returns the number of members whose score is below `score`, or at most `score` if `orEqual` is true. */
  countBelow(score: number, orEqual: boolean): number {
    if (!orEqual) return this.leaves.rank(rankedField(score, ''));
    return score === Number.POSITIVE_INFINITY ? this.size : this.leaves.rank(rankedField(nextDouble(score), ''));
  }

  /**
   * Returns the number of members whose name sorts before `name`, or equals it if `orEqual` is true. As with
   * `ZRANGEBYLEX`, the members must be in name order, usually because all have the same score.
   */
  countBefore(name: string, orEqual: boolean): number {
    const first = this.at(0);
    if (first === null) return 0;
    // Appending a zero byte gives the smallest name that is greater than `name`.
    const after = orEqual ? `${name}\0` : name;
    if (first.num === this.at(this.size - 1)!.num) return this.leaves.rank(rankedField(first.num, after));
    return bisect(0, this.size, (i) => nameIn(this.at(i)!.field) < after);
  }

  at(rank: number): Item | null {
    return this.leaves.at(rank);
  }

  /** Visits the members at ranks [from, to), in either direction, until `visit` returns false. */
  walk(from: number, to: number, visit: (item: Item) => unknown, backwards = false): void {
    let left = to - from;
    if (left > 0)
      this.leaves.walk(backwards ? to - 1 : from, backwards ? -1 : 1, (item) => visit(item) !== false && --left > 0);
  }

  /** Visits the members at ranks [from, to) without decoding them: `visit` gets each name as buf[start, end). */
  walkNames(
    from: number,
    to: number,
    visit: (score: number, buf: Buffer, start: number, end: number) => void,
    backwards = false,
  ): void {
    let left = to - from;
    if (left > 0)
      this.leaves.visit(backwards ? to - 1 : from, backwards ? -1 : 1, (leaf) => {
        visit(scoreIn(leaf), leaf.buffer, leaf.fieldAt + SCORE_BYTES, leaf.fieldEnd);
        return --left > 0;
      });
  }

  /** Visits a snapshot of the members at ranks [from, to), in time slices between which other commands may run. */
  each(visit: (item: Item) => void, backwards = false, from = 0, to = this.size): Work<void> {
    return this.leaves.each(from, to, backwards, (leaf) => visit(RANKED.read(leaf, null)));
  }

  slice(from: number, to: number, backwards = false): Item[] {
    const found: Item[] = [];
    this.walk(from, to, (item) => found.push(item), backwards);
    return found;
  }
}

/**
 * Builds the score index of a large sorted set in time slices, so that other commands can run in between. Records are
 * copied as bytes, because decoding them into objects would take ten times as long.
 */
export class ScoreOrderBuilder {
  readonly eventBytes = 0;
  private readonly items: Items;
  private readonly order: ScoreOrder;
  private readonly version: number;
  private readonly ranked: RankedRecords;
  private readonly filler = new LeafFiller();
  private sorting: Work<Uint32Array> | null = null;
  private places: Uint32Array | null = null;
  private next = 0;

  constructor(items: Items, order = new ScoreOrder()) {
    this.items = items;
    this.order = order;
    this.version = items.version;
    this.ranked = new RankedRecords(items.size);
  }

  /**
   * Processes about `most` members, and returns true if work remains. If the set has changed since the build began, the
   * index is built from scratch within this call.
   */
  step(most: number): boolean {
    const { items, version, order } = this;
    if (items.order !== null || items.size === 0) return false;
    if (items.version !== version) scoreOrderOf(items);
    else if (this.make(most)) return true;
    else items.adoptOrder(order);
    return false;
  }

  make(most: number): boolean {
    const { items, ranked, filler } = this;
    const { texts, records } = ranked;
    if (texts.count < items.size) {
      const end = Math.min(items.size, texts.count + most);
      items.eachNumber(texts.count, (score, leaf) => {
        ranked.add(score, leaf);
        return texts.count < end;
      });
      return true;
    }
    if (this.places === null) {
      this.sorting ??= texts.orderInSlices();
      const sorted = this.sorting.next();
      if (sorted.done) this.places = sorted.value;
      return true;
    }
    const { buf } = texts.w;
    const end = Math.min(this.places.length, this.next + most);
    for (; this.next < end; this.next++) {
      const i = this.places[this.next];
      const at = filler.openRecord(records[i + 1] - records[i]);
      copyBytes(filler.buffer, at, buf, records[i], records[i + 1]);
    }
    if (this.next < this.places.length) return true;
    filler.close();
    this.order.leaves.adoptLeaves(filler.leaves);
    return false;
  }

  drop(): void {}
}

export function scoreOrderOf(items: Items): ScoreOrder {
  return items.indexOf(() => new ScoreOrder());
}
