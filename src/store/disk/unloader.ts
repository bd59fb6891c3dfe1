/**
 * Frees memory when the keys exceed `maxmemory`. As in the CLOCK algorithm, a *hand* moves round all keys in memory. It
 * unloads cold keys, which stay on disk, and unloads large collections one leaf at a time (`leaf-cache`). Keys to which
 * `maxmemory-policy` applies are deleted instead (`eviction`).
 *
 * Keys that can't be packed have a limit of their own, because they stay on the JavaScript heap. A cache of such keys
 * may never reach `maxmemory`, so the policy also deletes them when they fill the heap.
 */

import { EVICT_OVERSHOOT, EVICT_STEP_OBJECTS } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Database } from '../keyspace/database.ts';
import { BloomFilter } from '../memory/bloom-filter.ts';
import { canPack } from '../memory/packed-objects.ts';
import type { Shard } from '../memory/shard.ts';
import type { RecordAddress } from '../memory/slab.ts';
import { CHECKPOINTING, DIRTY, type StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import type { Damage } from './damage.ts';
import type { Eviction } from './eviction.ts';
import { KeyHand } from './key-hand.ts';
import type { LeafCache } from './leaf-cache.ts';
import type { RowReads } from './row-reads.ts';

/** The part of `KeyCache` that the unloader uses. */
interface Cache {
  readonly eviction: Eviction;
  readonly leafCache: LeafCache;
  readonly limit: number;
  readonly objectLimit: number;
  readonly isStopped: boolean;
  readonly damage: Damage;
  readonly rows: RowReads;
  isPinned(o: StoredKey): boolean;
  isNeeded(db: Database, x: StoredKey | RecordAddress): boolean;
}

/** Leaves are unloaded until this share of the limit is free, because each attempt walks all of a key's leaves. */
const SHED_SHARE = 1 / 16;
/**
 * A large collection is unloaded whole after this many idle seconds. The second value applies if none of its leaves is
 * in memory.
 */
const LARGE_IDLE_SECONDS = 10;
const BARE_IDLE_SECONDS = 2;
/** A key that has been idle for this many seconds is always cold. */
const MAX_IDLE_SECONDS = 64;
/** The number of keys in a sample of idle times, and the share of them that counts as cold. */
const IDLE_SAMPLE_KEYS = tunable('unload-sample-keys', 256, 2);
const COLD_SHARE = 1 / 4;
/**
 * While only deleted keys keep a cache above its limit, little can be freed before the next checkpoint. A visit then
 * counts as this many, which shortens the step.
 */
const IDLE_VISIT_WEIGHT = 10;
/**
 * The heap is full if the objects take `HEAP_FULL_SHARE` of their limit, and those that only a deletion can remove take
 * `HEAP_BOUND_SHARE`. The first share is below 1, because at the limit the packer moves objects to the disk.
 */
const HEAP_FULL_SHARE = 7 / 8;
const HEAP_BOUND_SHARE = 1 / 2;

export class Unloader {
  /** The number of keys that have been unloaded from memory. */
  evictions = 0;
  /** True if another step of `evict` is scheduled for the end of the tick. */
  private isEvictionScheduled = false;
  /** The number of `keepAll` calls whose time has not run out. */
  private keepers = 0;
  private readonly hand: KeyHand;
  /**
   * A key is cold after this many idle seconds. The value falls to that of the coldest keys in a sample, is halved by a
   * round of the hand that does not free enough, and recovers when memory is within the limit.
   */
  idleSeconds = MAX_IDLE_SECONDS;
  private readonly idleSample = new Float64Array(IDLE_SAMPLE_KEYS.value);
  private sampled = 0;
  /** True if memory has been within the limit during the current round of the hand. */
  private hadRoom = false;
  /** The bytes that packing will free after the running checkpoint, as of the last `repack`. */
  private pendingBytes = 0;
  /** The bytes of the heap-bound keys that the packer has met in its last round, and so far in its current one. */
  private heapBoundBytes = 0;
  private heapBoundInRound = 0;
  private readonly cache: Cache;
  private readonly eviction: Eviction;
  private readonly leafCache: LeafCache;
  private readonly keys: WritableKeyspace;
  private readonly timers: Timers;

  constructor(cache: Cache, keys: WritableKeyspace, timers: Timers) {
    this.cache = cache;
    this.eviction = cache.eviction;
    this.leafCache = cache.leafCache;
    this.keys = keys;
    this.hand = new KeyHand(keys);
    this.timers = timers;
  }

  /**
   * Lets the keys exceed `maxmemory` for `ms` milliseconds, as far as the process has room. This is for a command that
   * loads many keys and needs them all in memory at the same time.
   */
  keepAll(ms: number): void {
    this.keepers++;
    this.timers.after(ms, () => this.keepers--);
  }

  /**
   * Unloads or deletes cold keys until memory is within the limit, or until this step has examined its quota of keys.
   */
  evict(): void {
    const { keys, eviction, hand } = this;
    this.repack();
    // New records are added to their partitions' lists at every step, because adding them all at once would take long.
    if (eviction.isOn) keys.packed.listNewRecords();
    const takenBytes = () => keys.accounts.bytes + keys.accounts.reservedBytes;
    const isAboveLimit = () => takenBytes() > this.cache.limit;
    const isShort = () => isAboveLimit() || this.isHeapFull;
    if (!isShort()) {
      this.noteRoom();
      return;
    }
    if (this.keepers > 0 && keys.accounts.bytes <= this.cache.objectLimit) return;
    const { events } = keys.stats;
    let looked = this.deleteHidden();
    hand.refresh();
    for (let visited = 0; !EVICT_STEP_OBJECTS.isReachedBy(looked) && isShort(); visited++) {
      if (hand.turnsRound()) this.endRound();
      if (visited >= hand.positions) break;
      const x = hand.next();
      if (x === null) continue;
      const { db, shard } = hand;
      if (this.isHeapFull && !isAboveLimit()) {
        looked++;
        if (typeof x !== 'number' && this.isHeapBound(x) && eviction.isColdest(x) && keys.removals.mayRemove(x.slot))
          this.deleteKey(db, x);
        continue;
      }
      looked += eviction.appliesToAllKeys && !this.isFull ? IDLE_VISIT_WEIGHT : 1;
      this.sampleIdleTime(x);
      if (eviction.appliesTo(x)) this.deleteIfColdest(db, shard, x);
      else if (typeof x !== 'number' && this.leafCache.hasLeavesToShed(x)) {
        if (keys.scope.seconds - x.used >= this.idleSeconds)
          this.shed(db, shard, x, takenBytes() - this.cache.limit * (1 - SHED_SHARE));
      } else if (this.isCold(x)) this.unloadKey(db, shard, x);
    }
    if (!isAboveLimit()) this.noteRoom();
    // Clients may write faster than the timer's steps evict, so another step follows at the end of the tick.
    if (keys.stats.events === events || this.isEvictionScheduled || this.cache.isStopped) return;
    if (!this.isFull && !this.isHeapFull) return;
    this.isEvictionScheduled = true;
    this.timers.endOfTick(() => {
      this.isEvictionScheduled = false;
      this.evict();
    });
  }

  /** Deletes expired keys while memory is full, as far as one step may. Returns their number. */
  private deleteHidden(): number {
    const { keys, eviction } = this;
    let count = 0;
    for (; this.isFull && !EVICT_STEP_OBJECTS.isReachedBy(count); count++) {
      const x = eviction.hidden.take();
      if (x === null) break;
      if (!eviction.appliesTo(x)) continue;
      const db = keys.databases[typeof x === 'number' ? keys.packed.db(x) : x.db];
      const o = typeof x === 'number' ? keys.shard(db, keys.packed.slot(x)).get(keys.packed.key(x))! : x;
      // Expiry removes a collection that is partly on disk by itself.
      if (!o.state?.absent) this.deleteKey(db, o);
    }
    return count;
  }

  /** Takes back the memory that unpacking has cost, as far as the limit requires, so that no key is deleted for it. */
  repack(): void {
    this.pendingBytes = this.keys.residents.repackDownTo(this.cache.limit);
  }

  private noteRoom(): void {
    this.hadRoom = true;
    this.idleSeconds = Math.min(MAX_IDLE_SECONDS, Math.max(1, 2 * this.idleSeconds));
  }

  private endRound(): void {
    if (!this.hadRoom) this.idleSeconds = Math.floor(this.idleSeconds / 2);
    this.hadRoom = false;
    this.eviction.endRound();
  }

  /** Samples a key that could leave memory now. A full sample lowers `idleSeconds` to that of its coldest keys. */
  private sampleIdleTime(x: StoredKey | number): void {
    const { packed, scope } = this.keys;
    const isPacked = typeof x === 'number';
    if (!isPacked && x.type === NONE) return;
    if ((isPacked ? packed.flags(x) : x.flags) & (DIRTY | CHECKPOINTING) && !this.eviction.appliesTo(x)) return;
    this.idleSample[this.sampled++] = Math.max(0, scope.seconds - (isPacked ? packed.used(x) : x.used));
    if (!IDLE_SAMPLE_KEYS.isReachedBy(this.sampled)) return;
    const seen = this.idleSample.subarray(0, this.sampled).sort();
    this.idleSeconds = Math.min(this.idleSeconds, seen[Math.floor(seen.length * (1 - COLD_SHARE))]);
    this.sampled = 0;
  }

  /** Unloads an object or some of its leaves, because the objects exceed their limit on the JavaScript heap. */
  unloadObject(db: Database, shard: Shard, o: StoredKey, isIdle: boolean): void {
    const { objectBytes, reservedBytes } = this.keys.accounts;
    const excess = objectBytes + reservedBytes - this.cache.objectLimit * (1 - SHED_SHARE);
    if (this.leafCache.hasLeavesToShed(o)) this.shed(db, shard, o, excess);
    else if (isIdle && (o.flags & (DIRTY | CHECKPOINTING)) === 0) this.unloadKey(db, shard, o);
  }

  /**
   * Marks a clean large collection as dirty if some of its leaves have no rows, so that a checkpoint writes them. A
   * leaf can't leave memory until it has a row.
   */
  saveLeaves(o: StoredKey): void {
    const { journal, dirtyLists } = this.keys;
    if (journal.failure !== null || journal.checkpointFailure !== null || o.flags & (DIRTY | CHECKPOINTING)) return;
    if (this.leafCache.hasLeavesToShed(o) && this.leafCache.hasUnsavedLeaves(o)) dirtyLists.markObject(o);
  }

  /** Frees about this many bytes by unloading leaves of a large collection, or unloads the whole key if it is idle. */
  private shed(db: Database, shard: Shard, o: StoredKey, bytes: number): void {
    // A key with a damaged row must keep its leaves in memory until a checkpoint has written them again.
    if (this.cache.isPinned(o) || this.cache.damage.rowsReplacedBy(o).length > 0) return;
    // Uncommitted writes to a key group may be rolled back at any moment, which needs the leaves in memory.
    if (o.changes !== null && this.keys.isLogged(o.slot)) return;
    this.saveLeaves(o);
    const idle = this.keys.scope.seconds - o.used;
    const isClean = (o.flags & (DIRTY | CHECKPOINTING)) === 0;
    // `eviction-loader` would read such a key again at once, with all its leaves.
    const mayLeave = isClean && !(this.eviction.appliesToAllKeys && this.eviction.appliesTo(o));
    const isOver = mayLeave && idle >= LARGE_IDLE_SECONDS;
    if (isOver || (!this.leafCache.shed(o, bytes) && mayLeave && idle >= BARE_IDLE_SECONDS))
      this.unloadKey(db, shard, o);
  }

  /** True if memory is above the limit even without what deleted and unpacked keys take until a checkpoint ends. */
  get isFull(): boolean {
    return this.liveBytes > this.cache.limit;
  }

  /** True if keys that the policy may delete fill the heap, so that the cache is full below `maxmemory`. */
  private get isHeapFull(): boolean {
    const { objectLimit } = this.cache;
    const { objectBytes, goneBytes } = this.keys.accounts;
    return (
      this.heapBoundBytes > objectLimit * HEAP_BOUND_SHARE && objectBytes - goneBytes > objectLimit * HEAP_FULL_SHARE
    );
  }

  /**
   * Returns true if a key may be deleted to make room on the heap. A key that would fill the heap alone does
   * not count, because it sheds its leaves instead.
   */
  private isHeapBound(o: StoredKey): boolean {
    const { limit, objectLimit } = this.cache;
    return objectLimit < limit && o.cost <= objectLimit * HEAP_BOUND_SHARE && this.eviction.appliesTo(o) && !canPack(o);
  }

  /** Counts an object that the packer has met. */
  noteObject(o: StoredKey): void {
    if (this.isHeapBound(o)) this.heapBoundInRound += o.cost;
  }

  onPackRoundEnd(): void {
    this.heapBoundBytes = this.heapBoundInRound;
    this.heapBoundInRound = 0;
  }

  private get liveBytes(): number {
    return this.keys.accounts.bytes - this.keys.accounts.goneBytes - this.pendingBytes;
  }

  /** Deletes a key if it is among the coldest, this node may remove it, and memory is still full. */
  private deleteIfColdest(db: Database, shard: Shard, x: StoredKey | number): void {
    const { eviction, keys } = this;
    const { limit } = this.cache;
    if (!eviction.isColdest(x)) return;
    const isPacked = typeof x === 'number';
    if (!keys.removals.mayRemove(isPacked ? keys.packed.slot(x) : x.slot)) {
      // Only the key's coordinator may delete it, and that node is usually short of memory too. So this node waits, and
      // unloads the key only when it is well above its limit.
      if (keys.accounts.bytes > limit * EVICT_OVERSHOOT && this.isCold(x)) this.unloadKey(db, shard, x);
      return;
    }
    if (!this.isFull) return;
    // The other nodes are about as full, and delete their expired keys as soon as they notice.
    if (this.liveBytes <= limit * EVICT_OVERSHOOT && eviction.hidden.hasForeign) return;
    this.deleteKey(db, isPacked ? shard.get(keys.packed.key(x))! : x);
  }

  deleteKey(db: Database, o: StoredKey): void {
    this.keys.writer.evict(db, o);
    this.keys.listener.onBackgroundWrite?.();
  }

  /** Unloads every key whose row is up to date. */
  clear(): void {
    const { idleSeconds } = this;
    this.idleSeconds = 0;
    for (const db of this.keys.databases)
      for (const shard of db.shards) for (const x of residents(shard)) if (this.isCold(x)) this.unloadKey(db, shard, x);
    this.idleSeconds = idleSeconds;
  }

  private unloadKey(db: Database, shard: Shard, x: StoredKey | number): void {
    if (!this.cache.isNeeded(db, x)) this.dropKey(db, shard, x);
  }

  /** Records that the shard is about to have keys that are on disk only. */
  noteKeysOnDisk(shard: Shard): void {
    if (!shard.complete) return;
    // Until now all the partition's keys were in memory, so its Bloom filter of keys on disk starts empty.
    shard.filter = new BloomFilter();
    shard.complete = false;
  }

  /** Unloads a key, even if a waiting command has pinned it. */
  dropKey(db: Database, shard: Shard, x: StoredKey | number): void {
    this.noteKeysOnDisk(shard);
    const isPacked = typeof x === 'number';
    const isOfGroup = this.keys.groups.at(isPacked ? this.keys.packed.slot(x) : x.slot) !== null;
    if (!isOfGroup && (isPacked || x.type !== NONE)) shard.hasKeysOnDiskOnly = true;
    shard.shedOrder();
    this.evictions++;
    if (typeof x !== 'number') this.keys.residents.unload(db, x);
    else {
      this.cache.rows.onUnloadRecord(db, x);
      this.keys.residents.unloadRecord(shard, x);
    }
  }

  /** Returns true if the key's row is up to date, and the key is deleted or has been idle for `idleSeconds`. */
  private isCold(x: StoredKey | number): boolean {
    const { packed } = this.keys;
    const { seconds } = this.keys.scope;
    if (typeof x !== 'number') {
      if (x.flags & (DIRTY | CHECKPOINTING)) return false;
      return x.type === NONE || seconds - x.used >= this.idleSeconds;
    }
    return (packed.flags(x) & (DIRTY | CHECKPOINTING)) === 0 && seconds - packed.used(x) >= this.idleSeconds;
  }
}

/** Yields a shard's keys in memory: the objects, and then the addresses of the packed records. */
function* residents(shard: Shard): IterableIterator<StoredKey | number> {
  yield* shard.objects.values();
  yield* shard.records.values();
}
