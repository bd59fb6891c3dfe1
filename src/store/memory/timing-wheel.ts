/**
 * A timing wheel that finds the keys in memory whose expiry time has come. It is a ring of buckets of about a quarter
 * of a second each. `store/expiry` advances a cursor, the *hand*, around the ring as time passes.
 *
 * A key with an expiry time is scheduled in one bucket, and stores that bucket's index plus one as its *bucket id*. The
 * bucket is due at the key's expiry time (rounded up to a bucket) or earlier, so extending a TTL needs no change here.
 * Shortening a TTL schedules the key in another bucket. The old entry stays, and is ignored because it no longer
 * matches the key's bucket id.
 *
 * An entry takes eight bytes: the key's hash, database and slot. The key itself is looked up when its bucket is due. A
 * key that expires beyond the ring's span is checked and rescheduled once or twice per revolution.
 */

const BUCKET_MS = 256;
/** The number of buckets. One revolution of the wheel takes about 17 minutes. */
const BUCKETS = 4096;
const BUCKET_MASK = BUCKETS - 1;
/** If the clock steps back by at most this many buckets, the wheel pauses until the clock has caught up. */
const SMALL_STEP = 8;
const FIRST_ENTRIES = 16;
const NOTHING = new Int32Array(0);

/**
 * The number of low bits that hold the slot when it shares a 32-bit word with a database index or a wheel bucket id.
 */
export const SLOT_BITS = 14;
export const SLOT_MASK = (1 << SLOT_BITS) - 1;

type Visit = (hash: number, db: number, slot: number, bucketId: number) => void;

export class TimingWheel {
  /** The entries of each bucket. An entry is two numbers: the key's hash, and its database and slot combined. */
  private readonly buckets: Int32Array[] = new Array<Int32Array>(BUCKETS).fill(NOTHING);
  /** For each bucket, how many numbers are in use, which is twice its number of entries. */
  private readonly sizes = new Int32Array(BUCKETS);
  /** The time that the wheel has reached, in units of BUCKET_MS since 1970. */
  private hand = 0;
  /** The entries of the bucket that is being emptied. Its first `left` numbers are still unprocessed. */
  private taken: Int32Array = NOTHING;
  private left = 0;
  /** The key hash, database, slot and bucket id of the entry that `next` found last. */
  hash = 0;
  db = 0;
  slot = 0;
  bucketId = 0;

  start(now: number): void {
    this.hand = Math.floor(now / BUCKET_MS);
  }

  /**
   * Returns true if the bucket `bucketId` will be processed in time for an expiry at `at` (ms since 1970). A key in
   * that bucket then needs no new entry.
   */
  reachesBucketBy(at: number, bucketId: number): boolean {
    // The current bucket (`ahead` is 0) does not count, because it is already being emptied.
    const ahead = (bucketId - 1 - this.hand) & BUCKET_MASK;
    return bucketId !== 0 && ahead !== 0 && ahead <= Math.max(1, Math.ceil(at / BUCKET_MS) - this.hand);
  }

  /**
   * Schedules a key to be checked at `at` (ms since 1970). Returns the bucket id (bucket index plus one) that the key
   * must store.
   */
  schedule(at: number, hash: number, db: number, slot: number): number {
    let ahead = Math.max(1, Math.ceil(at / BUCKET_MS) - this.hand);
    // Expiry times beyond one revolution are spread by hash over the far half of the ring, so that no single bucket
    // gets them all.
    if (ahead > BUCKET_MASK) ahead = BUCKET_MASK - (hash & (BUCKET_MASK >> 1));
    const b = (this.hand + ahead) & BUCKET_MASK;
    const n = this.sizes[b];
    let bucket = this.buckets[b];
    if (n === bucket.length) {
      const larger = new Int32Array(Math.max(FIRST_ENTRIES, 2 * n));
      larger.set(bucket);
      this.buckets[b] = bucket = larger;
    }
    bucket[n] = hash;
    bucket[n + 1] = (db << SLOT_BITS) | slot;
    this.sizes[b] = n + 2;
    return b + 1;
  }

  /**
   * Takes the next entry that is due at `now`, and stores it in `hash`, `db`, `slot` and `bucketId`. Returns false if
   * no entry is due.
   */
  next(now: number): boolean {
    while (this.left === 0) {
      const ahead = Math.floor(now / BUCKET_MS) - this.hand;
      if (ahead <= 0 && ahead >= -SMALL_STEP) return false;
      // If the clock has jumped, run through one full revolution, so that every key is checked and rescheduled.
      if (ahead < 0 || ahead > BUCKETS) this.hand += ahead - BUCKETS;
      this.hand++;
      const b = this.hand & BUCKET_MASK;
      this.taken = this.buckets[b];
      this.left = this.sizes[b];
      this.buckets[b] = NOTHING;
      this.sizes[b] = 0;
    }
    this.left -= 2;
    const place = this.taken[this.left + 1];
    this.hash = this.taken[this.left];
    this.db = place >>> SLOT_BITS;
    this.slot = place & SLOT_MASK;
    this.bucketId = (this.hand & BUCKET_MASK) + 1;
    if (this.left === 0) this.taken = NOTHING;
    return true;
  }

  /** Visits an evenly spaced sample of at most `most` entries. */
  sample(most: number, visit: Visit): void {
    const all = this.sizes.reduce((sum, size) => sum + size, 0) / 2;
    const stride = 2 * Math.ceil(all / most);
    let skip = 0;
    for (let b = 0; b < BUCKETS && all > 0; b++) {
      const [bucket, size] = [this.buckets[b], this.sizes[b]];
      let i = skip;
      for (; i < size; i += stride) visit(bucket[i], bucket[i + 1] >>> SLOT_BITS, bucket[i + 1] & SLOT_MASK, b + 1);
      skip = i - size;
    }
  }

  /** Visits all entries that are due by `at` (ms since 1970), without removing them. */
  eachUpTo(at: number, visit: Visit): void {
    const last = Math.min(Math.ceil(at / BUCKET_MS), this.hand + BUCKET_MASK);
    for (let hand = this.hand; hand <= last; hand++) {
      const b = hand & BUCKET_MASK;
      const bucket = hand === this.hand ? this.taken : this.buckets[b];
      const size = hand === this.hand ? this.left : this.sizes[b];
      for (let i = 0; i < size; i += 2) visit(bucket[i], bucket[i + 1] >>> SLOT_BITS, bucket[i + 1] & SLOT_MASK, b + 1);
    }
  }
}
