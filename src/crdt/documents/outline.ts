/**
 * In-memory indexes for a JSON container that is split into parts or has many later writes (see `layout.ts`). They
 * spare a path lookup from scanning the container. An *outline* records which part holds each member name of an object,
 * or which *ordinals* (indexes in the original text) of an array still have an element. An outline is derived from the
 * document's items on first use.
 */
import { hash32 } from '../../base/hash.ts';
import { bisect } from '../../base/lists.ts';
import { endOfString } from '../../json/text.ts';
import type { Index, Item } from '../core/items.ts';
import { INSERTED, ordinalsOf, PART, PREFIX_BYTES } from './layout.ts';
import type { Part } from './value.ts';

/** The maximum number of queued changes to an outline's `spans`. Beyond this, rebuilding the spans is cheaper. */
const MAX_STALE = 256;
/** The estimated memory in bytes of an outline without its names and spans. */
const OUTLINE_BYTES = 600;

/** Returns how many numbers in `sorted` are less than `n`. */
function rankIn(sorted: readonly number[], n: number): number {
  return bisect(0, sorted.length, (i) => sorted[i] < n);
}

/** A set of array indexes, stored as sorted, disjoint ranges (spans). */
export class Spans {
  /** The start and the exclusive end of each span, alternating and in ascending order. */
  private readonly bounds: number[] = [];
  private readonly knownSums = [0];

  /** The estimated memory of the spans in bytes, with the spare room of the arrays. */
  get bytes(): number {
    return 12 * (this.bounds.length + this.knownSums.length);
  }

  /** Adds the range [from, to) to the set if `isIn` is true, and otherwise removes the range. */
  set(from: number, to: number, isIn: boolean): void {
    const { bounds, knownSums } = this;
    const [i, j] = [rankIn(bounds, from), rankIn(bounds, to + 1)];
    const turns = (k: number) => (k % 2 === 0) === isIn;
    if (from < to) bounds.splice(i, j - i, ...(turns(i) ? [from] : []), ...(turns(j) ? [to] : []));
    knownSums.length = Math.min(knownSums.length, (i >> 1) + 1);
  }

  /** Returns prefix sums: element k is the total size of the spans before span k. The last is the size of the set. */
  private get sums(): readonly number[] {
    const { bounds, knownSums } = this;
    for (let k = knownSums.length - 1; 2 * k < bounds.length; k++)
      knownSums.push(knownSums[k] + bounds[2 * k + 1] - bounds[2 * k]);
    return knownSums;
  }

  countBelow(limit: number): number {
    const i = rankIn(this.bounds, limit);
    return this.sums[i >> 1] + (i % 2 === 0 ? 0 : limit - this.bounds[i - 1]);
  }

  /** Returns the n-th smallest index in the set, counting from 0. */
  at(n: number): number {
    const { sums } = this;
    const k = rankIn(sums, n + 1) - 1;
    return this.bounds[2 * k] + n - sums[k];
  }
}

/**
 * Maps the member names of a large object to the parts that may contain them. This is a hash table with linear probing
 * that stores no names, so it takes about five bytes per name and can return false positives.
 */
export class Names {
  /** Each slot holds a part's number (from 1) in the bits of `partMask`, and the name's hash in the other bits. */
  private readonly slots: Int32Array;
  private readonly partMask: number;
  /** The index of each part's first member, by part number. */
  private readonly firsts = [0];

  constructor(names: number, parts: number) {
    this.slots = new Int32Array(Math.ceil(names * 1.25) + 1);
    this.partMask = -1 >>> Math.clz32(parts);
  }

  get bytes(): number {
    return this.slots.byteLength + 12 * this.firsts.length;
  }

  add(part: Part): void {
    const { slots } = this;
    const n = this.firsts.push(part.first) - 1;
    for (let k = 0; k < part.count; k++) {
      const start = part.startOf(k);
      const hash = hash32(part.text.slice(start, endOfString(part.text, start)));
      let i = (hash >>> 1) % slots.length;
      while (slots[i] !== 0) i = (i + 1) % slots.length;
      slots[i] = (hash & ~this.partMask) | n;
    }
  }

  /** Returns the parts that may contain a member with this name, each as the index of its first member. */
  candidates(name: string): number[] {
    const { slots, partMask } = this;
    const hash = hash32(name);
    const found: number[] = [];
    for (let i = (hash >>> 1) % slots.length; slots[i] !== 0; i = (i + 1) % slots.length)
      if (((slots[i] ^ hash) & ~partMask) === 0) found.push(this.firsts[slots[i] & partMask]);
    return found;
  }
}

export interface Outline {
  /** The number of the container's `PART` and `MEMBER` items. The outline is dropped when this reaches 0. */
  items: number;
  names: Names | null;
  spans: Spans | null;
  /** The ranges of array indexes whose items have changed since `spans` was last brought up to date. */
  stale: [from: number, to: number][];
  /** The outline's part of `Outlines.bytes`. */
  bytes: number;
}

export class Outlines implements Index {
  readonly byPrefix = new Map<string, Outline>();
  bytes = 0;

  /** Counts the memory of an outline again, after its names or spans have been built. */
  measure(outline: Outline): void {
    const bytes = OUTLINE_BYTES + (outline.names?.bytes ?? 0) + (outline.spans?.bytes ?? 0);
    this.bytes += bytes - outline.bytes;
    outline.bytes = bytes;
  }

  /** Does nothing, because each outline is built on first use. */
  fill(): void {}

  change(before: Item | null, after: Item | null): void {
    const { field } = (before ?? after)!;
    const prefix = field.slice(0, PREFIX_BYTES);
    const outline = this.byPrefix.get(prefix);
    if (outline === undefined || field[PREFIX_BYTES] === INSERTED) return;
    outline.items += Number(before === null) - Number(after === null);
    if (outline.items === 0 || (field[PREFIX_BYTES] === PART && after !== null)) {
      this.byPrefix.delete(prefix);
      this.bytes -= outline.bytes;
    } else if (outline.spans !== null && outline.stale.push(ordinalsOf(field)) > MAX_STALE) outline.spans = null;
  }
}
