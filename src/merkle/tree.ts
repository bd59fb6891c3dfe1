/**
 * The Merkle tree of one partition (Dynamo paper, 4.7), which every write updates in place.
 *
 * Each *bucket* of the tree covers an equal range of the partition's ring positions (`ring/position`), so the keys of a
 * bucket are consecutive rows on disk. A bucket's value is the sum of one hash for each key, the key's *term*. A sum
 * does not depend on order, and a term can be subtracted again. A term is computed from the key's position, the hash of
 * its context and the checksum of its state, so it identifies versions rather than values.
 *
 * An inner node is also a plain sum over its range. Its value therefore depends only on the range and not on the shape
 * of the tree, and `diff` can compute comparable sums of finer ranges from rows. Two different sets of keys have equal
 * sums with a probability of 2^-52.
 *
 * TREE_FANOUT and TREE_DEPTH are chosen for 1024 partitions with a few thousand keys each: 256 buckets take 3 KiB for
 * each partition, and hold a few keys each. The header of `diff` gives the cost of an exchange.
 *
 * A hash tag or a key group can put millions of keys into the 16 buckets of one slot. The tree therefore *grows*: a
 * crowded bucket is divided into `Leaves`, so that an exchange reads few rows for each key that differs. Each node does
 * so by itself, because no sum depends on it.
 */
import { assert } from '../base/assert.ts';
import type { ByteReader, ByteWriter } from '../base/bytes.ts';
import { addHash, subtractHash } from '../base/hash.ts';
import { POSITIONS } from '../ring/position.ts';
import { Leaves, wantedLeaves } from './leaves.ts';

/** Number of children of an inner node, and of subranges into which `diff` splits any range. */
export const TREE_FANOUT = 16;
/** Levels from the root down to the buckets. */
export const TREE_DEPTH = 2;
/** Buckets of one tree. */
export const TREE_BUCKETS = TREE_FANOUT ** TREE_DEPTH;

function mix32(h: number): number {
  h ^= h >>> 16;
  h = Math.imul(h, 0x7feb352d);
  h ^= h >>> 15;
  h = Math.imul(h, 0x846ca68b);
  return (h ^ (h >>> 16)) >>> 0;
}

/**
 * Returns the 52-bit hash that a key adds to its bucket's sum. It uses only numbers that the write path already has:
 * `pos` contains the slot and a hash of the key, so the key's name is not hashed again.
 */
export function leafTerm(db: number, pos: number, contextHash: number, checksum: number): number {
  let a = mix32((pos >>> 0) ^ 0x9e3779b9);
  a = mix32(a ^ ((pos / 4294967296) >>> 0) ^ Math.imul(db + 1, 0x85ebca6b));
  a = mix32(a ^ (contextHash >>> 0));
  a = mix32(a ^ ((contextHash / 4294967296) >>> 0));
  a = mix32(a ^ (checksum >>> 0));
  a = mix32(a ^ ((checksum / 4294967296) >>> 0));
  // The high bits mix all inputs again in another way. Otherwise the result would have only 32 bits of entropy.
  let b = mix32((checksum >>> 0) ^ 0xc2b2ae35);
  b = mix32(b ^ ((checksum / 4294967296) >>> 0) ^ (contextHash >>> 0));
  b = mix32(b + ((contextHash / 4294967296) >>> 0));
  b = mix32(b ^ (pos >>> 0) ^ Math.imul(db + 1, 0x27d4eb2f));
  b = mix32(b + ((pos / 4294967296) >>> 0));
  return (b & 0xfffff) * 4294967296 + a;
}

/** Returns the ring positions of one partition, as the range [first, first + span). */
export function partitionRange(partition: number, partitions: number): { first: number; span: number } {
  const span = POSITIONS / partitions;
  return { first: partition * span, span };
}

export class MerkleTree {
  readonly partition: number;
  readonly first: number;
  readonly span: number;
  private readonly bucketSpan: number;
  /** The sum of each bucket. It is allocated on the first write, so that empty partitions take little memory. */
  private sums: Float64Array | null = null;
  private counts: Uint32Array | null = null;
  /** Cached sums and counts of the root's children. A bit in `dirty` marks each child that must be recomputed. */
  private readonly topSums = new Float64Array(TREE_FANOUT);
  private readonly topCounts = new Float64Array(TREE_FANOUT);
  private dirty = 0;
  /** The leaves of the buckets that have been divided, by bucket. Null until the first one is. */
  private divided: Map<number, Leaves> | null = null;
  /** The leaves that are being filled (`beginGrowth`), or null. */
  private growing: Leaves | null = null;
  private readonly onCrowded: (tree: MerkleTree) => void;

  /** @param onCrowded is called when keys come or go in a bucket that needs more leaves */
  constructor(partition: number, partitions: number, onCrowded: (tree: MerkleTree) => void = () => {}) {
    this.onCrowded = onCrowded;
    this.partition = partition;
    const { first, span } = partitionRange(partition, partitions);
    this.first = first;
    this.span = span;
    this.bucketSpan = span / TREE_BUCKETS;
  }

  bucketOf(pos: number): number {
    return Math.floor((pos - this.first) / this.bucketSpan);
  }

  private holds(pos: number): boolean {
    return pos >= this.first && pos < this.first + this.span;
  }

  private shift(pos: number, term: number, added: boolean): void {
    this.sums ??= new Float64Array(TREE_BUCKETS);
    this.counts ??= new Uint32Array(TREE_BUCKETS);
    const b = this.bucketOf(pos);
    this.sums[b] = added ? addHash(this.sums[b], term) : subtractHash(this.sums[b], term);
    this.counts[b] += added ? 1 : -1;
    this.dirty |= 1 << Math.floor(b / TREE_FANOUT);
    this.shiftLeaves(b, pos, added ? term : subtractHash(0, term), added ? 1 : -1);
    if (!added && this.divided?.get(b)?.areTooManyFor(this.counts[b])) this.divided.delete(b);
    if (this.isCrowded(b)) this.onCrowded(this);
  }

  private shiftLeaves(b: number, pos: number, sum: number, count: number): void {
    this.divided?.get(b)?.shift(pos, sum, count);
    this.growing?.shift(pos, sum, count);
  }

  /** Adds a key that was not there. */
  add(pos: number, term: number): void {
    this.shift(pos, term, true);
  }

  /** Removes a key, after its tombstone was reaped or its partition was handed off. */
  remove(pos: number, term: number): void {
    assert(this.holds(pos), 'a key is removed from the tree of its own partition');
    this.shift(pos, term, false);
  }

  /** Replaces the term of a key whose context or state has changed. */
  replace(pos: number, oldTerm: number, newTerm: number): void {
    const { sums } = this;
    assert(sums !== null && this.holds(pos), 'a term is replaced in the tree to which it was added');
    const b = this.bucketOf(pos);
    sums[b] = addHash(subtractHash(sums[b], oldTerm), newTerm);
    this.dirty |= 1 << Math.floor(b / TREE_FANOUT);
    if (this.divided !== null) this.shiftLeaves(b, pos, subtractHash(newTerm, oldTerm), 0);
  }

  clear(): void {
    this.sums = null;
    this.counts = null;
    this.divided = this.growing = null;
    this.topSums.fill(0);
    this.topCounts.fill(0);
    this.dirty = 0;
  }

  private isCrowded(b: number): boolean {
    return wantedLeaves(this.counts?.[b] ?? 0) > (this.divided?.get(b)?.length ?? 0);
  }

  /**
   * Returns new leaves for a crowded bucket, or null if there is none. The caller fills them with the bucket's keys,
   * while the tree goes on changing, and then calls `endGrowth`.
   */
  beginGrowth(): Leaves | null {
    const b = this.counts?.findIndex((_, at) => this.isCrowded(at)) ?? -1;
    if (b < 0) return null;
    this.divided ??= new Map();
    this.growing = new Leaves(this.first + b * this.bucketSpan, this.bucketSpan, wantedLeaves(this.counts![b]));
    return this.growing;
  }

  /** Puts the new leaves to use and returns true, if they add up to their bucket. Otherwise they are discarded. */
  endGrowth(): boolean {
    const leaves = this.growing;
    this.growing = null;
    if (leaves === null) return false;
    const b = this.bucketOf(leaves.first);
    const { sum, count } = leaves.range(leaves.first, this.bucketSpan)!;
    if (!leaves.isFilled || sum !== this.sums![b] || count !== this.counts![b]) return false;
    this.divided!.set(b, leaves);
    return true;
  }

  private refresh(): void {
    if (this.dirty === 0 || this.sums === null || this.counts === null) return;
    for (let top = 0; top < TREE_FANOUT; top++) {
      if ((this.dirty & (1 << top)) === 0) continue;
      let sum = 0;
      let count = 0;
      for (let b = top * TREE_FANOUT; b < (top + 1) * TREE_FANOUT; b++) {
        sum = addHash(sum, this.sums[b]);
        count += this.counts[b];
      }
      this.topSums[top] = sum;
      this.topCounts[top] = count;
    }
    this.dirty = 0;
  }

  /** Returns the root hash, which is the sum over the whole partition. */
  root(): number {
    this.refresh();
    return this.topSums.reduce(addHash, 0);
  }

  /** Returns the number of keys in the tree, including tombstones. */
  count(): number {
    this.refresh();
    return this.topCounts.reduce((a, b) => a + b, 0);
  }

  /**
   * Returns the sum and the number of keys of a range, which must be one of TREE_FANOUT^n equal parts of the
   * partition. Returns null for a range that is finer than the tree, whose sum must be computed from rows.
   */
  range(from: number, span: number): { sum: number; count: number } | null {
    if (span < this.bucketSpan) return this.divided?.get(this.bucketOf(from))?.range(from, span) ?? null;
    assert(this.holds(from) && (from - this.first) % span === 0, 'a range is one of the equal parts of its partition');
    if (span === this.span) return { sum: this.root(), count: this.count() };
    const b = this.bucketOf(from);
    if (span === this.bucketSpan) return { sum: this.sums?.[b] ?? 0, count: this.counts?.[b] ?? 0 };
    this.refresh();
    const top = Math.floor(b / TREE_FANOUT);
    return { sum: this.topSums[top], count: this.topCounts[top] };
  }

  /** Returns a copy of the buckets' current sums. */
  bucketSums(): Float64Array {
    return this.sums?.slice() ?? new Float64Array(TREE_BUCKETS);
  }

  /** Writes the buckets' sums for a peer: a bitmap of the buckets whose sum is not 0, and then those sums. */
  writeSums(w: ByteWriter): void {
    const at = w.pos;
    for (let i = 0; i < TREE_BUCKETS / 8; i++) w.u8(0);
    for (let b = 0; b < TREE_BUCKETS; b++) {
      const sum = this.sums?.[b] ?? 0;
      if (sum === 0) continue;
      w.buf[at + (b >> 3)] |= 1 << (b & 7);
      w.u53(sum);
    }
  }

  /** Reads what a peer's `writeSums` wrote. Returns 1 for each bucket whose sum differs at the peer. */
  differingBuckets(r: ByteReader): Uint8Array {
    const used: number[] = [];
    for (let i = 0; i < TREE_BUCKETS / 8; i++) used.push(r.u8());
    const differ = new Uint8Array(TREE_BUCKETS);
    for (let b = 0; b < TREE_BUCKETS; b++) {
      const sum = used[b >> 3] & (1 << (b & 7)) ? r.u53() : 0;
      if (sum !== (this.sums?.[b] ?? 0)) differ[b] = 1;
    }
    return differ;
  }
}
