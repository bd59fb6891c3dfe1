/**
 * The sums of equal parts of one crowded bucket of a Merkle tree (`tree.ts`). A bucket's sum can't be divided, so new
 * leaves are filled from its keys in the order of their positions. They follow the changes of the part that is filled.
 *
 * A leaf takes 12 bytes. With the usual `LEAF_KEYS` that is at most 1.5 bytes for a key while a bucket grows, at most 6
 * while it shrinks, and at most 768 KiB for a bucket.
 */
import { addHash } from '../base/hash.ts';
import { tunable } from '../base/tunable.ts';

/** A bucket gets more leaves when they have more than this many keys on average. */
export const LEAF_KEYS = tunable('merkle-leaf-keys', 128, 1);
/** The numbers of leaves that a bucket may have. They are powers of `TREE_FANOUT`, as the ranges of an exchange are. */
const SIZES = [256, 4096, 65_536];
const GROWTH = 16;
/** Leaves are dropped when their bucket has shrunk to this fraction of the keys for which it got them. */
const SHRUNK = 1 / 4;

/** Returns the number of keys above which a bucket gets this many leaves. */
const keysFor = (leaves: number) => (LEAF_KEYS.value * leaves) / GROWTH;

/** Returns the number of leaves for a bucket with this many keys, which is 0 if it needs none. */
export function wantedLeaves(keys: number): number {
  let wanted = 0;
  for (let i = 0; i < SIZES.length && LEAF_KEYS.countIf(keys > keysFor(SIZES[i])); i++) wanted = SIZES[i];
  return wanted;
}

export class Leaves {
  /** The positions of the bucket are [first, end). */
  readonly first: number;
  readonly end: number;
  /** The leaves count the keys below this position. */
  filledTo: number;
  private readonly leafSpan: number;
  private readonly sums: Float64Array;
  private readonly counts: Uint32Array;

  constructor(first: number, span: number, length: number) {
    this.first = this.filledTo = first;
    this.end = first + span;
    this.leafSpan = span / length;
    this.sums = new Float64Array(length);
    this.counts = new Uint32Array(length);
  }

  get length(): number {
    return this.sums.length;
  }

  get isFilled(): boolean {
    return this.filledTo === this.end;
  }

  /** Returns true if a bucket with this many keys should give up these leaves. */
  areTooManyFor(keys: number): boolean {
    return keys < SHRUNK * keysFor(this.length);
  }

  /** Adds to the sum and the count of the leaf at a position, unless that is outside of the filled part. */
  shift(pos: number, sum: number, count: number): void {
    if (pos < this.first || pos >= this.filledTo) return;
    const leaf = Math.floor((pos - this.first) / this.leafSpan);
    this.sums[leaf] = addHash(this.sums[leaf], sum);
    this.counts[leaf] += count;
  }

  /** Returns the sum and the number of keys of a range of whole leaves, or null if the range is finer than a leaf. */
  range(from: number, span: number): { sum: number; count: number } | null {
    if (span < this.leafSpan) return null;
    const total = { sum: 0, count: 0 };
    const first = (from - this.first) / this.leafSpan;
    for (let leaf = first; leaf < first + span / this.leafSpan; leaf++) {
      total.sum = addHash(total.sum, this.sums[leaf]);
      total.count += this.counts[leaf];
    }
    return total;
  }
}
