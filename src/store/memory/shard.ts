/**
 * A *shard* holds the in-memory keys of one partition of one database. Each key is either a packed record of bytes
 * (`packed-keys`) or a `StoredKey` object, never both.
 *
 * Memory is a cache of the rows on disk, so the shard also tracks whether a key that is not in memory may exist on
 * disk.
 */

import { tunable } from '../../base/tunable.ts';
import type { BloomFilter } from './bloom-filter.ts';
import { KeyMap } from './key-map.ts';
import { KeyOrder, type NameAndSlot, type SortedKeys } from './key-order.ts';
import type { MoveLock } from './move-lock.ts';
import type { PackedKeys } from './packed-keys.ts';
import { RecordList } from './record-list.ts';
import { NOT_PACKED } from './slab.ts';
import type { StoredKey } from './stored-key.ts';

/** Sorting the names of a shard with more keys than this would keep clients waiting for over 10 ms. */
const LARGE_SHARD_KEYS = tunable('large-shard-keys', 16_384, 1);

/** The journal records of one partition that still have to be replayed after a start (`store/disk/replay`). */
export interface PendingReplay {
  /** An error of the replay that no retry can overcome. */
  failure?: unknown;
  /** The locations of the partition's records in the journal, in journal order. */
  places: Float64Array;
  /** The ring position below which the partition's keys have been replayed. */
  replayedBelow: number;
  /** True if the partition has no rows on disk, so that all its keys are in memory once the records are replayed. */
  complete: boolean;
  /** The hidden shard with the keys that were replayed from the records before a flush, or null if there were none. */
  keysBeforeFlush: Shard | null;
}

/** Returns the partition count, halved until all databases together have at most `maxShards` shards or it reaches 1. */
export function fewerPartitions(databases: number, partitions: number, maxShards: number): number {
  let n = partitions;
  while (n > 1 && databases * n > maxShards) n /= 2;
  return n;
}

/** Turns a packed key into an object, which represents the key from then on. */
export type Unpack = (shard: Shard, record: number) => StoredKey;

export class Shard {
  readonly objects = new KeyMap<StoredKey>();
  /** A Bloom filter of the keys that may have a row on disk and are not in memory. Null if those keys are unknown. */
  filter: BloomFilter | null = null;
  /**
   * True if live keys outside of key groups may exist only on disk. An `allkeys` eviction policy loads such keys in
   * order to evict them.
   */
  hasKeysOnDiskOnly: boolean;
  /**
   * The journal records that still have to be replayed, or null. Until then the shard has only keys that have been
   * replayed, and no key is known to be missing.
   */
  pendingReplay: PendingReplay | null = null;
  /** The shard's packed records, except for new records that have not been listed yet. Use `records` to get all. */
  readonly list: RecordList;
  private readonly db: number;
  private readonly partition: number;
  private readonly memory: PackedKeys;
  private readonly unpack: Unpack;
  /**
   * The database's `onlyRecords` array. This shard sets its element to 1 while all its keys are in memory and packed.
   */
  private readonly onlyRecords: Uint8Array;
  private readonly lock: MoveLock;
  private isComplete: boolean;
  /** The key names sorted by ring position, or null until a scan needs them. */
  private order: KeyOrder | null = null;
  /**
   * The number of insertions and removals left until `order` is discarded. By then a fresh sort is as cheap as updating
   * the order.
   */
  private changesLeft = 0;

  constructor(
    place: { db: number; partition: number; plain: Uint8Array; lock: MoveLock },
    complete: boolean,
    memory: PackedKeys,
    unpack: Unpack,
  ) {
    this.db = place.db;
    this.partition = place.partition;
    this.onlyRecords = place.plain;
    this.lock = place.lock;
    this.memory = memory;
    this.unpack = unpack;
    this.list = new RecordList(memory);
    this.isComplete = complete;
    this.hasKeysOnDiskOnly = !complete;
    this.updateOnlyRecords();
  }

  updateOnlyRecords(): void {
    this.onlyRecords[this.partition] = this.isComplete && this.objects.size === 0 && this.lock.move === null ? 1 : 0;
  }

  /** True if every key that has a row on disk is in memory, so that a key that is not in memory does not exist. */
  get complete(): boolean {
    return this.isComplete;
  }

  set complete(complete: boolean) {
    this.isComplete = complete;
    this.updateOnlyRecords();
  }

  /** Returns the list of all packed records of this shard, after adding any new records to it. */
  get records(): RecordList {
    this.memory.listNewRecords();
    return this.list;
  }

  get size(): number {
    return this.objects.size + this.records.size;
  }

  /**
   * Returns the key names sorted by ring position. The result may name keys that have left the shard, so check each
   * name with `has`.
   */
  inOrder(): SortedKeys {
    return this.keyOrder().snapshot();
  }

  /**
   * Takes a step towards `inOrder` in a large shard, and returns true. Returns false once `inOrder` is cheap.
   */
  sortStep(): boolean {
    return LARGE_SHARD_KEYS.isExceededBy(this.size) && this.keyOrder().step();
  }

  private keyOrder(): KeyOrder {
    const { memory, records } = this;
    if (this.order !== null) return this.order;
    this.order = new KeyOrder(this.namesAndSlots());
    this.changesLeft = this.size >> 1;
    records.onChange = (added) => {
      if (added !== NOT_PACKED) this.order!.add(memory.key(added), memory.slot(added));
      this.countChange();
    };
    return this.order;
  }

  /**
   * Yields every key that stays in its list meanwhile. The lists are walked backwards, because closing their gaps moves
   * keys only to the front. Such a key may then be yielded again, but is never skipped.
   */
  private *namesAndSlots(): Iterator<NameAndSlot> {
    const { objects, list, memory } = this;
    for (let at = objects.positions - 1; at >= 0; at--) {
      const o = objects.at(at);
      if (o !== null) yield [o.key, o.slot];
    }
    for (let at = list.positions - 1; at >= 0; at--) {
      const address = list.at(at);
      if (address !== null) yield [memory.key(address), memory.slot(address)];
    }
  }

  /** Frees the sorted key names when memory is short. A large shard keeps them, or each scan would sort anew. */
  shedOrder(): void {
    if (this.order !== null && !LARGE_SHARD_KEYS.isExceededBy(this.size)) this.discardOrder();
  }

  /** Discards the sorted key names to free their memory. The next scan sorts all keys again. */
  discardOrder(): void {
    this.order = this.list.onChange = null;
  }

  private countChange(): void {
    if (this.order !== null && --this.changesLeft < 0) this.discardOrder();
  }

  /** Returns the names of the keys in memory whose ring position is in [first, end). */
  inPlaces(first: number, end: number): readonly string[] {
    return this.inOrder()
      .between(first, end)
      .filter((name) => this.has(name));
  }

  /** Adds an object to the shard, replacing any object with the same key. */
  put(o: StoredKey): void {
    this.objects.set(o);
    this.order?.add(o.key, o.slot);
    this.countChange();
    this.onlyRecords[this.partition] = 0;
  }

  drop(o: StoredKey): void {
    this.objects.delete(o.key);
    this.countChange();
    if (this.objects.size === 0) this.updateOnlyRecords();
  }

  /** Returns the address of the key's packed record, or NOT_PACKED if the key has none. */
  recordOf(key: string): number {
    return this.memory.findKey(this.db, key);
  }

  has(key: string): boolean {
    return this.recordOf(key) !== 0 || (this.objects.size > 0 && this.objects.has(key));
  }

  /** Returns true if a key that is not in memory is certain to have no row on disk either. */
  isKnownAbsent(key: string): boolean {
    if (this.lock.has(key)) return false;
    return this.isComplete || (this.filter !== null && !this.filter.has(key));
  }

  /**
   * Returns the key's object, or undefined if the key is not in memory. A packed key is unpacked and stays an object.
   */
  get(key: string): StoredKey | undefined {
    const o = this.objects.size > 0 ? this.objects.get(key) : undefined;
    if (o !== undefined) return o;
    const address = this.recordOf(key);
    return address === NOT_PACKED ? undefined : this.unpack(this, address);
  }

  /**
   * Returns the key's object, or a temporary copy if the key is packed. The caller must not keep or change the result.
   */
  peek(key: string): StoredKey | undefined {
    const address = this.recordOf(key);
    if (address !== NOT_PACKED) return this.memory.toObject(address);
    return this.objects.get(key);
  }

  /** Yields all keys as objects. Packed keys are yielded as temporary copies, which must not be kept or changed. */
  *values(): IterableIterator<StoredKey> {
    yield* this.objects.values();
    for (const address of this.records.values()) yield this.memory.toObject(address);
  }

  *names(): IterableIterator<string> {
    yield* this.objects.keys();
    for (const address of this.records.values()) yield this.memory.key(address);
  }
}
