/**
 * Treats memory as a cache of the rows on disk, bounded by `maxmemory`. This file loads the keys that commands need,
 * and `partition-loader` loads others while there is room. `unloader` removes keys when memory is short, and
 * `leaf-cache` moves large collections in and out one B-tree leaf at a time. A collection with only some leaves in
 * memory is a *partial key*.
 *
 * A key with changes that are not checkpointed never leaves memory, so a key that is not in memory has a current row.
 *
 * The loads of one tick share their reads, page by page. A load that needs more than that *takes its turn*: such loads
 * run one at a time, and pin their keys. So each of them ends, and only one at a time holds much memory.
 */

import { EVICT_OVERSHOOT } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { sleep, type Timers } from '../../ports/clock.ts';
import type { Engine, KeyRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { positionOf } from '../../ring/position.ts';
import type { Database, KeyPlace } from '../keyspace/database.ts';
import type { Shard } from '../memory/shard.ts';
import { NOT_PACKED, type RecordAddress } from '../memory/slab.ts';
import { CHECKPOINTING, DIRTY, type StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { type Damage, DamagedKeyError, isMisplaced, nameOf } from './damage.ts';
import { Eviction } from './eviction.ts';
import { LeafCache } from './leaf-cache.ts';
import { PACK_IDLE_SECONDS, Packer } from './packer.ts';
import { PAGE_BYTES } from './pages.ts';
import { PartitionLoader } from './partition-loader.ts';
import { RowReads } from './row-reads.ts';
import { leafSummaryOfRow, rowDeadline } from './rows.ts';
import type { Slicer } from './slicer.ts';
import { Unloader } from './unloader.ts';

/** The most keys that one query reads. */
const FETCH_KEYS = tunable('load-keys', 4096, 1);
/** What one command needs at once may exceed the limit for keys on the heap by this factor. */
export const LOAD_FACTOR = 1.5;

/** A partial key with a damaged leaf waits for its checkpoint at most this many times, for this many ms each. */
const CHECKPOINT_WAITS = 250;
const CHECKPOINT_WAIT_MS = 20;

interface LoadRequest {
  places: KeyPlace[];
  maxBytes: number;
  resolve: () => void;
  reject: (error: unknown) => void;
}

export class KeyCache {
  /** The limits in bytes for all keys in memory, and for the keys that are objects on the JavaScript heap. */
  limit = Number.MAX_SAFE_INTEGER;
  objectLimit = Number.MAX_SAFE_INTEGER;
  loads = 0;
  isStopped = false;

  private queue: LoadRequest[] = [];
  /** Settles when the last load that has asked for a turn has ended. */
  private lastTurn: Promise<unknown> = Promise.resolve();
  /** An object is packed after it has been unused for this many seconds. */
  packIdleSeconds = PACK_IDLE_SECONDS;
  /**
   * What waiting commands need, each with the number of such commands. A name keeps its key in memory, a leaf keeps
   * itself, and an object keeps all of its leaves.
   */
  private readonly pinned = new Map<string | Leaf | StoredKey, number>();
  private wasAllResident = false;
  private evictionsWhenWhole = 0;
  private wholeChecked = -1;
  private largeChecked = -1;
  readonly eviction: Eviction;
  readonly leafCache: LeafCache;
  readonly unloader: Unloader;
  readonly partitions: PartitionLoader;
  readonly rows: RowReads;
  readonly damage: Damage;
  private readonly slicer: Slicer;
  private readonly packer: Packer;
  private readonly keys: WritableKeyspace;
  private readonly timers: Timers;

  constructor(engine: Engine, keys: WritableKeyspace, damage: Damage, slicer: Slicer, timers: Timers, log: Log) {
    this.damage = damage;
    this.keys = keys;
    this.timers = timers;
    this.slicer = slicer;
    this.eviction = new Eviction(keys);
    this.leafCache = new LeafCache(engine, keys, this.pinned);
    this.rows = new RowReads(engine, keys, damage, this.eviction, this.leafCache);
    this.partitions = new PartitionLoader(this, this.rows, engine, keys, damage, log);
    this.unloader = new Unloader(this, keys, timers);
    this.packer = new Packer(keys, this.unloader);
    keys.residents.beforeUnload = (o) => this.rows.onUnloadObject(o);
  }

  get evictions(): number {
    return this.unloader.evictions;
  }

  isPinned(o: StoredKey): boolean {
    return this.pinned.has(o);
  }

  /** Returns true if a waiting command needs the key of this object or packed record. */
  isNeeded(db: Database, x: StoredKey | RecordAddress): boolean {
    const { pinned, keys } = this;
    return pinned.size > 0 && pinned.has(nameOf(db.index, typeof x === 'number' ? keys.packed.key(x) : x.key));
  }

  /**
   * True if the keys exceed their limits so far that no new command may begin until some of them have been unloaded.
   */
  get isOverfull(): boolean {
    const { bytes, objectBytes, reservedBytes } = this.keys.accounts;
    return bytes > this.limit * 1.5 + 16 * 1024 * 1024 || objectBytes + reservedBytes > this.objectLimit * 1.25;
  }

  /** The most bytes of keys that one command may need in memory at once. */
  get loadLimit(): number {
    return Math.max(this.limit, LOAD_FACTOR * this.objectLimit);
  }

  /** True if memory use is well above the limit, and no `allkeys-*` policy deletes keys to reduce it. */
  get isShort(): boolean {
    const { bytes, objectBytes } = this.keys.accounts;
    return (
      !this.eviction.appliesToAllKeys && Math.max(bytes / this.limit, objectBytes / this.objectLimit) > EVICT_OVERSHOOT
    );
  }

  /** True if every key is completely in memory, so that no command needs to read the disk. */
  get isAllResident(): boolean {
    if (!this.keys.partialKeys.isEmpty || this.keys.lock.move !== null) return false;
    if (!this.damage.isEmpty) return (this.wasAllResident = false);
    if (this.wasAllResident && this.evictions === this.evictionsWhenWhole) return true;
    if (this.wholeChecked === this.keys.scope.seconds) return false;
    this.wholeChecked = this.keys.scope.seconds;
    this.wasAllResident = this.keys.databases.every((db) => db.shards.every((s) => s.complete));
    this.evictionsWhenWhole = this.evictions;
    return this.wasAllResident;
  }

  /**
   * Resolves when each of these keys is in memory or known not to exist. For a place that lists `leaves`, only those
   * leaves are certain to be loaded.
   * @param maxBytes ends the load early, at the first place with which `bytesOf` exceeds it. The size of a large
   *   collection is checked before its leaves are read, and any other key's size after its page has been read
   */
  load(places: KeyPlace[], maxBytes = Number.POSITIVE_INFINITY): Promise<void> {
    if (this.keys.partitionsToReplay > 0) {
      const behind = this.whenReplayed(places);
      if (behind !== null) return behind.then(() => this.load(places, maxBytes));
    }
    const { keys } = this;
    if (keys.lock.move !== null && places.some((p) => keys.lock.has(p.key) && !keys.isAtHand(p)))
      return keys.lock.whenReleased().then(() => this.load(places, maxBytes));
    if (keys.lock.recent !== null) places = places.map((p) => ({ ...p, slot: keys.groups.slotOf(p.key) }));
    const ahead = places.flatMap((p) => p.preparation ?? []);
    const plain = places.filter((p) => p.preparation === undefined && !p.needsAllKeys);
    if (ahead.length > 0)
      return this.withPinned(places, async () => {
        await this.slicer.runPreparations(ahead);
        await this.load(plain, maxBytes);
      });
    const enqueue = () =>
      new Promise<void>((resolve, reject) => {
        if (this.queue.push({ places: plain, maxBytes, resolve, reject }) === 1)
          this.timers.endOfTick(() => void this.loadQueued());
      });
    return places.some((p) => p.leaves?.length) ? this.withPinned(places, enqueue, []) : enqueue();
  }

  /**
   * Loads keys that this node is about to read or write. A cluster replaces this hook, since replicas need them too.
   */
  loadForUse = (places: KeyPlace[], _writes: boolean, maxBytes?: number): Promise<void> => this.load(places, maxBytes);

  /** Loads keys a page at a time, and calls `use` for each. A collection that is larger than a page stays partial. */
  async loadEach(places: KeyPlace[], writes: boolean, use: (place: KeyPlace) => void): Promise<void> {
    const { keys } = this;
    for (let at = 0; at < places.length;) {
      const some = places.slice(at, at + FETCH_KEYS.value).filter((p) => !keys.isAtHand(p));
      if (some.length > 0)
        await (writes ? this.loadForUse(some, true, PAGE_BYTES.value) : this.load(some, PAGE_BYTES.value));
      do use(places[at++]);
      while (at < places.length && keys.isAtHand(places[at]));
    }
  }

  /**
   * Returns the memory that these places take once they are loaded. A key that is on disk only counts as empty.
   * @param counted the keys and leaves that are left out, because they have been counted before
   */
  bytesOf(places: readonly KeyPlace[], counted = new Set<unknown>()): number {
    const { keys } = this;
    const isNew = (x: unknown) => !counted.has(x) && counted.add(x).has(x);
    let bytes = 0;
    for (const { db, key, slot, leaves } of places) {
      const shard = keys.shard(db, slot);
      const address = shard.recordOf(key);
      const o = shard.objects.get(key);
      const absent = o?.state?.absent;
      if (absent && leaves !== undefined)
        for (const leaf of leaves.filter(isNew))
          bytes += leaf.absentFrom === null ? leaf.buffer.length : absent.bytesPerLeaf;
      else if (!isNew(o ?? address)) continue;
      else if (address !== NOT_PACKED) bytes += keys.packed.valueBytes(address);
      else bytes += absent ? o.cost + absent.savedBytes : (o?.state?.bytes ?? o?.size() ?? 0);
    }
    return bytes;
  }

  /**
   * Unloads a partial key with a damaged leaf, once its changes are checkpointed. The key is then treated like any key
   * with a damaged row.
   */
  private async giveUp(place: KeyPlace, o: StoredKey): Promise<void> {
    const { db, key, slot } = place;
    for (let waits = 0; this.keys.partialKeys.at(place) === o; waits++) {
      if ((o.flags & (DIRTY | CHECKPOINTING)) === 0) {
        const deadline = rowDeadline(o);
        this.unloader.dropKey(db, this.keys.shard(db, slot), o);
        this.damage.noteDamagedRow({ db: db.index, pos: positionOf(slot, key), key, deadline });
      } else if (waits === CHECKPOINT_WAITS || this.isStopped)
        throw new DamagedKeyError(key, ', and its changes are not checkpointed yet');
      else await sleep(this.timers, CHECKPOINT_WAIT_MS);
    }
  }

  /**
   * Keeps the keys, and the leaves that the places list, in memory. Call the result once to end that.
   * @param whole those of the places that keep all their leaves in memory. A collection that is pinned like that again
   *   and again can't shrink, so the default leaves out the places that list their leaves
   */
  pin(places: readonly KeyPlace[], whole = places.filter((p) => p.leaves === undefined || p.preparation)): () => void {
    const { pinned } = this;
    const objects = whole.flatMap(({ db, key, slot }) => this.keys.shard(db, slot).objects.get(key) ?? []);
    const all = [...objects, ...places.flatMap(({ db, key, leaves = [] }) => [nameOf(db.index, key), ...leaves])];
    for (const o of all) pinned.set(o, (pinned.get(o) ?? 0) + 1);
    return () => {
      for (const o of all) {
        const others = pinned.get(o)! - 1;
        if (others > 0) pinned.set(o, others);
        else pinned.delete(o);
      }
    };
  }

  /** Keeps these keys in memory until `work` is done and the waiting client has run, at the end of that tick. */
  async withPinned(places: readonly KeyPlace[], work: () => Promise<void>, whole?: KeyPlace[]): Promise<void> {
    const unpin = this.pin(places, whole);
    try {
      await work();
    } finally {
      this.timers.endOfTick(unpin);
    }
  }

  /** Returns a promise for the replay of these keys' partitions, or null if all of them have been replayed. */
  private whenReplayed(places: KeyPlace[]): Promise<unknown> | null {
    const { keys } = this;
    if (places.some((p) => p.needsAllKeys)) return keys.catchUpAll();
    const behind = places.filter((p) => keys.shard(p.db, p.slot).pendingReplay !== null);
    if (behind.length === 0) return null;
    return Promise.all(behind.map((p) => keys.catchUp(p.db, keys.partitionOf(p.slot))));
  }

  /** Reads the rows of the tick's requests. Each request is passed on as soon as a page has reached its keys. */
  private async loadQueued(): Promise<void> {
    const queue = this.queue.reverse();
    this.queue = [];
    const places = queue.toReversed().flatMap((request) => request.places);
    try {
      for (let at = 0; queue.length > 0;) {
        if (at > 0 && this.isOverfull) await this.whenNotOverfull();
        const end = await this.loadPage(places, at);
        do {
          const request = queue.pop()!;
          at += request.places.length;
          if (request.places.every((p) => this.keys.isAtHand(p))) request.resolve();
          else this.finish(request).then(request.resolve, (error) => request.reject(this.damage.fileError ?? error));
        } while (queue.length > 0 && at < end);
      }
    } catch (error) {
      for (const { reject } of queue) reject(this.damage.fileError ?? error);
    }
  }

  /**
   * Lets the commands that have waited for a load go on only while there is room, as new commands do. Those that write
   * keep their keys in memory until a checkpoint. The wait is limited, because the waiting commands may hold the
   * memory.
   */
  private async whenNotOverfull(): Promise<void> {
    const mustWait = () => this.isOverfull && !this.isStopped && this.keys.journal.failure === null;
    for (let waits = 0; waits < CHECKPOINT_WAITS && mustWait(); waits++) await sleep(this.timers, CHECKPOINT_WAIT_MS);
  }

  /** Loads about a page of the keys from `places[from]` on. Returns the index of the first place that is left. */
  private async loadPage(places: readonly KeyPlace[], from: number): Promise<number> {
    const { keys, damage } = this;
    const wanted = new Map<string, number>();
    let end = from;
    for (; end < places.length && !FETCH_KEYS.isReachedBy(wanted.size); end++) {
      const { db, key, slot } = places[end];
      if (!keys.isKnown(db, key, slot) && !wanted.has(nameOf(db.index, key))) wanted.set(nameOf(db.index, key), end);
    }
    if (wanted.size === 0) return end;
    const flat = [...wanted.values()].flatMap((i) => [places[i].db.index, positionOf(places[i].slot, places[i].key)]);
    return this.rows.trackRead(async (read) => {
      let { rows, count } = await this.rows.pageAt(flat);
      const found = new Map<string, KeyRow>();
      for (const row of rows)
        if (isMisplaced(row, keys.groups)) await this.rows.install(row, read, false);
        else found.set(nameOf(row.db, row.key), row);
      let spreadBytes = 0;
      for (const [name, i] of wanted) {
        if (count-- === 0 || PAGE_BYTES.isExceededBy(spreadBytes)) return i;
        this.loads++;
        const [place, row] = [places[i], found.get(name)];
        // A large collection first comes without its leaves, so that its size is known before they are read.
        const isWhole = row && !place.leaves && !PAGE_BYTES.isExceededBy(leafSummaryOfRow(row)?.bytes ?? 0);
        const isSound = row !== undefined && (await this.rows.install(row, read, isWhole === true));
        if (!isSound && !damage.mayHideKey(place)) this.rows.installAbsent(place, read);
        if (row?.spread) spreadBytes += this.bytesOf([place]);
      }
      return end;
    });
  }

  /** Loads the rows and leaves that a request still lacks after the shared reads, and has damaged keys healed. */
  private async finish({ places, maxBytes }: LoadRequest): Promise<void> {
    const { keys, damage } = this;
    const isKnown = ({ db, key, slot }: KeyPlace) => keys.isKnown(db, key, slot);
    let loaded = places;
    const loadRest = async () => {
      loaded = await this.loadRows(places, maxBytes);
      const lacking = loaded.filter((p) => keys.partialKeys.lacks(p));
      const read = (p: KeyPlace) => this.leafCache.read(keys.partialKeys.at(p)!, p.leaves);
      await this.withPinned(loaded, async () => void (await Promise.all(lacking.map(read))));
    };
    const work = () => this.withPinned(places, loadRest, []);
    if (places.every(isKnown) && !PAGE_BYTES.isExceededBy(this.bytesOf(places))) await work();
    else await (this.lastTurn = this.lastTurn.then(work, work));
    // Healing loads keys itself, so it must not be part of the turn.
    const heal = async (place: KeyPlace) => {
      const o = keys.partialKeys.at(place);
      if (o?.state?.absent?.isDamaged) {
        await this.giveUp(place, o);
        await this.load([{ ...place, leaves: undefined }]);
      } else if (!isKnown(place) && damage.mayHideKey(place)) await damage.heal(place);
    };
    if (!damage.isEmpty || !keys.partialKeys.isEmpty) await Promise.all(loaded.map(heal));
  }

  /** Loads the rows of these places until they exceed `maxBytes`. Returns the places that fit. */
  private async loadRows(places: KeyPlace[], maxBytes: number): Promise<KeyPlace[]> {
    const counted = new Set<unknown>();
    for (let at = 0, end = 0, bytes = 0; at < places.length; at++) {
      const { db, key, slot } = places[at];
      if (at >= end && !this.keys.isKnown(db, key, slot)) end = await this.loadPage(places, at);
      bytes += this.bytesOf([places[at]], counted);
      if (bytes > maxBytes) return places.slice(0, at);
    }
    return places;
  }

  stop(): void {
    this.isStopped = true;
  }

  // ------------------------------------------------------------------ keys that move to other slots

  /** Unloads a locked key whose row is up to date. Its shard stays complete, because the row is about to leave it. */
  unloadLocked(db: Database, o: StoredKey): void {
    this.keys.shard(db, o.slot).discardOrder();
    this.keys.residents.unload(db, o);
  }

  /** Records that a row has moved into the shard's partition. */
  onRowAdded(shard: Shard, key: string): void {
    this.unloader.noteKeysOnDisk(shard);
    shard.filter?.add(key);
    shard.hasKeysOnDiskOnly = true;
  }

  /** Keeps the loads of whole partitions that are in flight from counting as complete. They skipped the locked keys. */
  onKeysMoved(): void {
    this.unloader.evictions++;
  }

  // ------------------------------------------------------------------ eviction

  /** Runs one step of freeing memory (`Unloader.evict`). */
  evict(): void {
    this.checkLargeKeys();
    this.unloader.evict();
  }

  /** Unloads every key whose row is up to date. */
  clear(): void {
    this.unloader.clear();
  }

  /** Checks the large collections for leaves that need rows, once a second, or at every call while damage is known. */
  private checkLargeKeys(): void {
    const { accounts, partialKeys, scope } = this.keys;
    if (this.damage.isEmpty && scope.seconds === this.largeChecked) return;
    this.largeChecked = scope.seconds;
    for (const o of accounts.largeKeys) this.unloader.saveLeaves(o);
    // If the scrub has found damage in a partial key's rows, the absent leaves must be read to learn whether the key
    // can be rewritten from memory.
    for (const o of partialKeys.list())
      if (!this.isPinned(o) && this.damage.rowsReplacedBy(o).length > 0)
        this.load([partialKeys.placeOf(o)]).catch(() => {});
  }

  /** Runs one step of packing objects into records (`Packer.step`). The store calls this every few ms. */
  pack(): void {
    this.packer.step(this.objectLimit, this.packIdleSeconds);
  }
}
