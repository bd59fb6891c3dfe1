/**
 * Finds the keys in memory that fall due. It is a ring of buckets of a quarter of a second each, and `store/expiry`
 * moves a hand around it as time passes.
 *
 * A key with a deadline is in one bucket, whose number is the key's *mark*. It stands for the deadline or an earlier
 * time. So a later deadline changes nothing here. An earlier one puts the key into another bucket, and the old bucket's
 * entry is ignored, because the key's mark is a different one by then.
 *
 * An entry has eight bytes: the key's hash and its database and slot. The key itself is looked up when its time comes.
 * Deadlines beyond the ring are checked once or twice on the way.
 */

const BUCKET_MS = 256;
/** Buckets of the ring, for 17 minutes. */
const BUCKETS = 4096;
const BUCKET_MASK = BUCKETS - 1;
/** If the clock goes back by this many buckets or fewer, the hand waits for it. */
const SMALL_STEP = 8;
const FIRST_ENTRIES = 16;
const NOTHING = new Int32Array(0);

/** Database and slot are stored as one number. */
export const SLOT_BITS = 14;
export const SLOT_MASK = (1 << SLOT_BITS) - 1;

type Visit = (hash: number, db: number, slot: number, mark: number) => void;

export class TimingWheel {
  /** Pairs of a hash and a place, and how many numbers each bucket holds. */
  private readonly buckets: Int32Array[] = new Array<Int32Array>(BUCKETS).fill(NOTHING);
  private readonly sizes = new Int32Array(BUCKETS);
  /** The bucket that the hand has reached, counted from 1970, and how much of it is left. */
  private hand = 0;
  private taken: Int32Array = NOTHING;
  private left = 0;
  /** Entries that were ever put. */
  puts = 0;
  /** The result of `next`. */
  hash = 0;
  db = 0;
  slot = 0;
  mark = 0;

  start(now: number): void {
    this.hand = Math.floor(now / BUCKET_MS);
  }

  /** Will the hand have passed this mark at `at` (ms since 1970)? */
  passesMarkBy(at: number, mark: number): boolean {
    // the hand's own bucket is being emptied
    const ahead = (mark - 1 - this.hand) & BUCKET_MASK;
    return mark !== 0 && ahead !== 0 && ahead <= Math.max(1, Math.ceil(at / BUCKET_MS) - this.hand);
  }

  /** Makes a key fall due at a time, in ms since 1970. Returns its mark. */
  schedule(at: number, hash: number, db: number, slot: number): number {
    let ahead = Math.max(1, Math.ceil(at / BUCKET_MS) - this.hand);
    // distant deadlines are spread over many buckets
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
    this.puts++;
    return b + 1;
  }

  /**
   * Finds the next key that is due now; `hash`, `db`, `slot` and `mark` describe it. Returns false if there is none.
   */
  next(now: number): boolean {
    while (this.left === 0) {
      const ahead = Math.floor(now / BUCKET_MS) - this.hand;
      if (ahead <= 0 && ahead >= -SMALL_STEP) return false;
      // the clock has been changed: the hand goes round once, and every key gets a new place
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
    this.mark = (this.hand & BUCKET_MASK) + 1;
    if (this.left === 0) this.taken = NOTHING;
    return true;
  }

  /** Visits about this many of all entries, evenly spread. */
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

  /** Visits everything that falls due until a time. */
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
