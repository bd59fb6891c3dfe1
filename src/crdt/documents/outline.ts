/**
 * What is remembered of a container that is cut, so that a path need not go through its parts: which part has a name,
 * and which elements of the text are left. It is derived from the items when it is first needed.
 */
import { hash32 } from '../../base/hash.ts';
import { endOfString } from '../../json/text.ts';
import type { Index, Item } from '../core/items.ts';
import { INSERTED, ordinalsOf, PART, PREFIX_BYTES } from './layout.ts';
import type { Part } from './value.ts';

/** After this many changes without a reader, it is cheaper to begin anew. */
const MOST_STALE = 256;

/** A set of ordinals. */
export class Spans {
  /** Where each span begins and ends. */
  private readonly bounds: number[] = [];

  /** Adds or removes [from, to). */
  set(from: number, to: number, isIn: boolean): void {
    if (from >= to) return;
    const [i, j] = [this.boundsBelow(from), this.boundsBelow(to + 1)];
    const turns = (k: number) => (k % 2 === 0) === isIn;
    this.bounds.splice(i, j - i, ...(turns(i) ? [from] : []), ...(turns(j) ? [to] : []));
  }

  private boundsBelow(n: number): number {
    let low = 0;
    for (let high = this.bounds.length; low < high; ) {
      const middle = (low + high) >>> 1;
      if (this.bounds[middle] < n) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  countBelow(limit: number): number {
    const { bounds } = this;
    let n = 0;
    for (let i = 0; i < bounds.length && bounds[i] < limit; i += 2) n += Math.min(limit, bounds[i + 1]) - bounds[i];
    return n;
  }

  /** The ordinal that has n others below it. */
  at(n: number): number {
    const { bounds } = this;
    let i = 0;
    for (; n >= bounds[i + 1] - bounds[i]; i += 2) n -= bounds[i + 1] - bounds[i];
    return bounds[i] + n;
  }
}

/** A hash table with linear probing, of about five bytes for a name. */
export class Names {
  /** The low bits have a part's number, from 1 on. The others are those of the name's hash. */
  private readonly slots: Int32Array;
  private readonly partMask: number;
  /** The first ordinal of each part. */
  private readonly firsts = [0];

  constructor(names: number, parts: number) {
    this.slots = new Int32Array(Math.ceil(names * 1.25) + 1);
    this.partMask = -1 >>> Math.clz32(parts);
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

  /** The first ordinals of the parts that may have it. */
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
  parts: number;
  names: Names | null;
  spans: Spans | null;
  /** The ordinals whose items have changed since `spans` was read. */
  stale: [from: number, to: number][];
}

export class Outlines implements Index {
  readonly byPrefix = new Map<string, Outline>();

  /** Each is made when it is needed. */
  fill(): void {}

  change(before: Item | null, after: Item | null): void {
    const { field } = (before ?? after)!;
    const prefix = field.slice(0, PREFIX_BYTES);
    const outline = this.byPrefix.get(prefix);
    if (outline === undefined || field[PREFIX_BYTES] === INSERTED) return;
    if (field[PREFIX_BYTES] === PART && (after !== null || --outline.parts === 0)) this.byPrefix.delete(prefix);
    else if (outline.spans !== null && outline.stale.push(ordinalsOf(field)) > MOST_STALE) outline.spans = null;
  }
}
