/**
 * The *hand* of `unloader`, which visits the keys in memory in a scattered order. Keys of one database, hash tag or age
 * tend to be equally hot, so any run of visits must be a fair sample of all keys.
 *
 * The hand numbers the positions in the lists of all shards, and advances by the golden section of their number, as in
 * Fibonacci hashing. While the lists do not change, a *round* visits each position exactly once.
 */

import type { Database } from '../keyspace/database.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { Shard } from '../memory/shard.ts';
import type { RecordAddress } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';

const GOLDEN_SECTION = (Math.sqrt(5) - 1) / 2;
/** A list with more positions than this for each key has its gaps closed, so that the hand finds keys quickly. */
const MAX_POSITIONS_PER_KEY = 2;

/** The positions of one shard. Its objects begin at `first`, and its packed records at `firstRecord`. */
interface Span {
  db: Database;
  partition: number;
  first: number;
  firstRecord: number;
}

export class KeyHand {
  /** The database of the key that `next` has returned last. */
  db: Database;
  private partition = 0;
  /** The number of positions, including the gaps that removed keys have left. */
  positions = 0;
  private spans: Span[] = [];
  private position = 0;
  private stride = 1;
  private visitsInRound = 0;
  /** The second in which the positions were numbered, or -1 if a round has ended since. */
  private numberedAt = -1;
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
    this.db = keys.databases[0];
  }

  /** The shard of the key that `next` has returned last. */
  get shard(): Shard {
    return this.db.shards[this.partition];
  }

  /** Numbers the positions again to take in new keys. That walks all shards, so it happens once a round or second. */
  refresh(): void {
    const { databases, scope } = this.keys;
    if (this.numberedAt === scope.seconds) return;
    this.numberedAt = scope.seconds;
    this.spans = [];
    let count = 0;
    for (const db of databases)
      for (let partition = 0; partition < db.shards.length; partition++) {
        const { objects, records } = db.shards[partition];
        if (objects.size + records.size === 0) continue;
        if (objects.positions > MAX_POSITIONS_PER_KEY * objects.size) objects.rebuild();
        if (records.positions > MAX_POSITIONS_PER_KEY * records.size) records.makeRoom();
        this.spans.push({ db, partition, first: count, firstRecord: count + objects.positions });
        count += objects.positions + records.positions;
      }
    this.positions = count;
    this.stride = Math.max(1, Math.round(count * GOLDEN_SECTION));
    while (greatestCommonDivisor(this.stride, count) > 1) this.stride++;
  }

  /** Advances the hand. Returns the key at its new position, or null for a gap. There must be a position. */
  next(): StoredKey | RecordAddress | null {
    const { spans } = this;
    const at = (this.position = (this.position + this.stride) % this.positions);
    this.visitsInRound++;
    let low = 0;
    for (let high = spans.length - 1; low < high;) {
      const middle = (low + high + 1) >> 1;
      if (spans[middle].first <= at) low = middle;
      else high = middle - 1;
    }
    const { db, partition, first, firstRecord } = spans[low];
    this.db = db;
    this.partition = partition;
    return at < firstRecord ? this.shard.objects.at(at - first) : this.shard.records.at(at - firstRecord);
  }

  /** Begins a new round if the current one is complete, and returns true in that case. */
  turnsRound(): boolean {
    if (this.visitsInRound < this.positions) return false;
    this.visitsInRound = 0;
    this.numberedAt = -1;
    this.refresh();
    return true;
  }
}

function greatestCommonDivisor(a: number, b: number): number {
  return b === 0 ? a : greatestCommonDivisor(b, a % b);
}
