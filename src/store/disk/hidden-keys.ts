/**
 * Lists the keys in memory that have expired but are not removed yet, so that eviction takes them before any live key.
 * In a cluster such *hidden* keys wait for seconds, or for up to `expire-wait` while a member is unreachable.
 *
 * An entry is a copy of the key's entry in the timing wheel. It becomes stale when the key leaves memory or is checked
 * again, and is dropped with its bucket at the latest. So the list is never larger than the wheel.
 */
import type { Keyspace } from '../keyspace/keyspace.ts';
import { secretHash } from '../memory/key-map.ts';
import type { RecordAddress } from '../memory/slab.ts';
import type { StoredKey } from '../memory/stored-key.ts';

/** For each bucket id of the wheel, three numbers for each key: its hash, database and slot. */
type Buckets = Map<number, number[]>;

export class HiddenKeys {
  /** The keys that this node may remove, and those that their coordinator must. */
  private readonly own: Buckets = new Map();
  private readonly foreign: Buckets = new Map();
  /** The id of the bucket that expiry has worked on last. */
  private checkedBucketId = 0;
  private readonly keys: Keyspace;

  constructor(keys: Keyspace) {
    this.keys = keys;
  }

  /** Lists a hidden key whose next check has just been scheduled. */
  add(x: StoredKey | RecordAddress): void {
    const { packed } = this.keys;
    const [bucketId, hash, db, slot] =
      typeof x === 'number'
        ? [packed.bucketId(x), packed.hash(x), packed.db(x), packed.slot(x)]
        : [x.bucketId, secretHash(x.key), x.db, x.slot];
    const buckets = this.keys.removals.mayRemove(slot) ? this.own : this.foreign;
    if (!buckets.has(bucketId)) buckets.set(bucketId, []);
    buckets.get(bucketId)!.push(hash, db, slot);
  }

  /** Notes that expiry checks the keys with this bucket id, and so has listed those of the previous bucket anew. */
  onCheck(bucketId: number): void {
    if (bucketId === this.checkedBucketId) return;
    this.own.delete(this.checkedBucketId);
    this.foreign.delete(this.checkedBucketId);
    this.checkedBucketId = bucketId;
  }

  /** Returns a hidden key that this node may remove, or null. The key is taken off the list. */
  take(): StoredKey | RecordAddress | null {
    for (let x = this.last(this.own, true); x !== null; x = this.last(this.own, true))
      if (this.keys.removals.mayRemove(typeof x === 'number' ? this.keys.packed.slot(x) : x.slot)) return x;
    return null;
  }

  /** True if a hidden key is waiting for another node to remove it. */
  get hasForeign(): boolean {
    return this.last(this.foreign, false) !== null;
  }

  /** Drops stale entries until it finds a key that is still hidden. */
  private last(buckets: Buckets, drops: boolean): StoredKey | RecordAddress | null {
    const { keys } = this;
    for (const [bucketId, list] of buckets) {
      for (; list.length > 0; list.length -= 3) {
        const x = keys.residents.findScheduled(list.at(-3)!, list.at(-2)!, list.at(-1)!, bucketId);
        if (x === null || !keys.isHidden(x)) continue;
        if (drops) list.length -= 3;
        return x;
      }
      buckets.delete(bucketId);
    }
    return null;
  }
}
