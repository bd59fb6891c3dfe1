/**
 * A hash table for short-lived objects, which link themselves into its buckets (intrusive chaining).
 *
 * A `Map` whose entries come and go keeps replacing its internal table, and each replaced table refers to the next.
 * Once one of them has reached V8's old generation, it keeps all later ones alive, together with their entries, until a
 * full collection. This table allocates nothing while its size is steady.
 */

export interface Chained<T> {
  /** An integer whose low bits select the bucket. It must not change while the object is in a table. */
  readonly hash: number;
  nextInBucket: T | null;
}

const FEWEST_BUCKETS = 256;
/** The table shrinks when it has this many buckets for each object. */
const SPARSE_FACTOR = 32;

export class ChainedTable<T extends Chained<T>> {
  size = 0;
  private buckets = emptyBuckets<T>(FEWEST_BUCKETS);

  /** Returns the first object in the bucket of a hash. The caller follows `nextInBucket`, and compares each object. */
  first(hash: number): T | null {
    return this.buckets[hash & (this.buckets.length - 1)];
  }

  add(item: T): void {
    if (++this.size > this.buckets.length) this.resize(4 * this.buckets.length);
    this.link(item);
  }

  /** Removes an object. It does nothing if the object is not in the table. */
  remove(item: T): void {
    const { buckets } = this;
    const bucket = item.hash & (buckets.length - 1);
    let before = buckets[bucket];
    if (before === item) buckets[bucket] = item.nextInBucket;
    else {
      while (before !== null && before.nextInBucket !== item) before = before.nextInBucket;
      if (before === null) return;
      before.nextInBucket = item.nextInBucket;
    }
    item.nextInBucket = null;
    if (--this.size * SPARSE_FACTOR < buckets.length && buckets.length > FEWEST_BUCKETS)
      this.resize(buckets.length / 4);
  }

  /** Returns a list of all objects, in no particular order. */
  values(): T[] {
    const all: T[] = [];
    for (let bucket = 0; all.length < this.size && bucket < this.buckets.length; bucket++)
      for (let item = this.buckets[bucket]; item !== null; item = item.nextInBucket) all.push(item);
    return all;
  }

  private link(item: T): void {
    const bucket = item.hash & (this.buckets.length - 1);
    item.nextInBucket = this.buckets[bucket];
    this.buckets[bucket] = item;
  }

  private resize(buckets: number): void {
    const all = this.values();
    this.buckets = emptyBuckets(buckets);
    for (const item of all) this.link(item);
  }
}

function emptyBuckets<T>(count: number): (T | null)[] {
  return new Array<T | null>(count).fill(null);
}
