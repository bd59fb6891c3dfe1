/**
 * Treats memory as a cache of the rows on disk, bounded by `maxmemory`. This file loads the keys that commands need,
 * and `partition-loader` loads others while there is room. `unloader` removes keys when memory is short, and
 * `leaf-cache` moves large collections in and out one B-tree leaf at a time. A collection with only some leaves in
 * memory is a *partial key*.
 *
 * A key with changes that are not checkpointed never leaves memory, so a key that is not in memory has a current row.
 */

import { EVICT_OVERSHOOT } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Engine, JournalPosition } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { positionOf, slotOfPosition } from '../../ring/position.ts';
import type { Database, KeyPlace } from '../keyspace/database.ts';
import type { Shard } from '../memory/shard.ts';
import type { RecordAddress } from '../memory/slab.ts';
import { CHECKPOINTING, DIRTY, ROW_EXISTS, type StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { type Damage, DamagedKeyError, isMisplaced } from './damage.ts';
import { Eviction } from './eviction.ts';
import { LeafCache } from './leaf-cache.ts';
import { PACK_IDLE_SECONDS, Packer } from './packer.ts';
import { PartitionLoader } from './partition-loader.ts';
import { RowReads } from './row-reads.ts';
import { readEntries, rowDeadline } from './rows.ts';
import type { Slicer } from './slicer.ts';
import { Unloader } from './unloader.ts';

/** The number of keys that one query reads for the replay of a partition. */
const FETCH_KEYS = tunable('replay-fetch-keys', 4096, 1);

/** A partial key with a damaged leaf waits for its checkpoint at most this many times, for this many ms each. */
const CHECKPOINT_WAITS = 250;
const CHECKPOINT_WAIT_MS = 20;

interface LoadRequest {
  places: KeyPlace[];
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
  private scheduled = false;
  /** An object is packed after it has been unused for this many seconds. */
  packIdleSeconds = PACK_IDLE_SECONDS;
  /**
   * The keys that must stay in memory because a waiting command has prepared work on them, each with the number of such
   * commands.
   */
  private readonly pinnedKeys = new Map<StoredKey, number>();
  private wasAllResident = false;
  private evictionsWhenWhole = 0;
  private wholeChecked = -1;
  private largeChecked = -1;
  readonly eviction: Eviction;
  readonly leafCache: LeafCache;
  readonly unloader: Unloader;
  readonly partitions: PartitionLoader;
  private readonly rows: RowReads;
  private readonly slicer: Slicer;
  private readonly packer: Packer;
  private readonly damage: Damage;
  private readonly engine: Engine;
  private readonly keys: WritableKeyspace;
  private readonly timers: Timers;

  constructor(engine: Engine, keys: WritableKeyspace, damage: Damage, slicer: Slicer, timers: Timers, log: Log) {
    this.damage = damage;
    this.engine = engine;
    this.keys = keys;
    this.timers = timers;
    this.slicer = slicer;
    this.eviction = new Eviction(keys);
    this.leafCache = new LeafCache(engine, keys, timers);
    this.rows = new RowReads(engine, keys, damage, this.eviction, this.leafCache);
    this.partitions = new PartitionLoader(this, this.rows, engine, keys, damage, log);
    this.unloader = new Unloader(this, keys, damage, timers);
    this.packer = new Packer(keys, (db, shard, o, isIdle) => this.unloader.unloadObject(db, shard, o, isIdle));
    const evict = keys.residents.unload.bind(keys);
    keys.residents.unload = (db, o) => {
      this.rows.onUnloadObject(o);
      keys.partialKeys.delete(o);
      evict(db, o);
    };
  }

  get evictions(): number {
    return this.unloader.evictions;
  }

  isPinned(o: StoredKey): boolean {
    return this.pinnedKeys.has(o);
  }

  onUnloadRecord(db: Database, address: RecordAddress): void {
    this.rows.onUnloadRecord(db, address);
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
    if (this.wholeChecked === this.keys.scope.seconds)
      return this.wasAllResident && this.evictions === this.evictionsWhenWhole;
    this.wholeChecked = this.keys.scope.seconds;
    this.wasAllResident = this.keys.databases.every((db) => db.shards.every((s) => s.complete));
    this.evictionsWhenWhole = this.evictions;
    return this.wasAllResident;
  }

  /**
   * Resolves when each of these keys is in memory or known not to exist. For a place that lists `leaves`, only those
   * leaves are certain to be loaded. The reads of one tick are combined into one query.
   */
  load(places: KeyPlace[]): Promise<void> {
    if (this.keys.partitionsToReplay > 0) {
      const behind = this.whenReplayed(places);
      if (behind !== null) return behind.then(() => this.load(places));
    }
    const { keys } = this;
    if (keys.lock.move !== null && places.some((p) => keys.lock.has(p.key) && !keys.isAtHand(p)))
      return keys.lock.whenReleased().then(() => this.load(places));
    if (keys.lock.recent !== null) places = places.map((p) => ({ ...p, slot: keys.groups.slotOf(p.key) }));
    const ahead = places.flatMap((p) => p.preparation ?? []);
    if (ahead.length > 0)
      return this.withPinned(places, async () => {
        await this.slicer.runPreparations(ahead);
        await this.load(places.filter((p) => p.preparation === undefined));
      });
    if (places.some((p) => p.leaves?.length)) return this.leafCache.withHeld(places, () => this.enqueue(places));
    return this.enqueue(places);
  }

  private enqueue(places: KeyPlace[]): Promise<void> {
    return new Promise((resolve, reject) => {
      this.queue.push({ places, resolve, reject });
      if (this.scheduled) return;
      this.scheduled = true;
      this.timers.endOfTick(() => {
        this.scheduled = false;
        void this.loadQueued();
      });
    });
  }

  /**
   * Loads keys that this node is about to read or write. A cluster replaces this hook, since replicas need them too.
   */
  loadForUse: (places: KeyPlace[], writes: boolean) => Promise<void> = (places) => this.load(places);

  /** Reads the leaves that these places need and that their partial keys lack. */
  private loadLeaves(places: KeyPlace[]): Promise<void> {
    const { partialKeys } = this.keys;
    const whole = places.filter((p) => p.leaves === undefined);
    const read = async (place: KeyPlace) => {
      const o = partialKeys.at(place)!;
      await this.leafCache.read(o, place.leaves);
      if (!o.state?.absent?.isDamaged) return;
      await this.giveUp(place, o);
      await this.load([{ ...place, leaves: undefined }]);
    };
    return this.withPinned(whole, async () => {
      await Promise.all(places.filter((p) => partialKeys.lacks(p)).map(read));
    });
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
      else await new Promise<void>((resolve) => this.timers.after(CHECKPOINT_WAIT_MS, resolve));
    }
  }

  /** Keeps those of the keys that are in memory from being unloaded. Call the result once to end that. */
  pin(places: readonly KeyPlace[]): () => void {
    const { pinnedKeys } = this;
    const all = places.flatMap(({ db, key, slot }) => this.keys.shard(db, slot).objects.get(key) ?? []);
    for (const o of all) pinnedKeys.set(o, (pinnedKeys.get(o) ?? 0) + 1);
    return () => {
      for (const o of all) {
        const others = pinnedKeys.get(o)! - 1;
        if (others > 0) pinnedKeys.set(o, others);
        else pinnedKeys.delete(o);
      }
    };
  }

  /** Keeps these keys in memory until `work` is done and the waiting client has run, at the end of that tick. */
  async withPinned(places: readonly KeyPlace[], work: () => Promise<void>): Promise<void> {
    const unpin = this.pin(places);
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

  private async loadQueued(): Promise<void> {
    const queue = this.queue;
    this.queue = [];
    const wanted = new Map<string, KeyPlace>();
    const flat: number[] = [];
    for (const w of queue) {
      for (const p of w.places) {
        const name = `${p.db.index}:${p.key}`;
        if (p.needsAllKeys || this.keys.isKnown(p.db, p.key, p.slot)) continue;
        if (!wanted.has(name)) flat.push(p.db.index, positionOf(p.slot, p.key));
        if (!wanted.has(name) || p.leaves === undefined) wanted.set(name, p);
      }
    }
    try {
      if (wanted.size > 0) {
        this.loads += wanted.size;
        await this.rows.trackRead(async (read) => {
          for (const row of await this.rows.rowsAt(flat)) {
            const name = `${row.db}:${row.key}`;
            const isWhole = wanted.get(name)?.leaves === undefined;
            if (
              (wanted.has(name) || isMisplaced(row, this.keys.groups)) &&
              (await this.rows.install(row, read, isWhole))
            )
              wanted.delete(name);
          }
          for (const p of wanted.values()) if (!this.damage.mayHideKey(p)) this.rows.installAbsent(p, read);
        });
      }
      for (const w of queue) {
        const isDamaged = (p: KeyPlace) => wanted.has(`${p.db.index}:${p.key}`) && this.damage.mayHideKey(p);
        if (this.damage.isEmpty) this.finish(w);
        else
          Promise.all(w.places.filter(isDamaged).map((p) => this.damage.heal(p))).then(() => this.finish(w), w.reject);
      }
    } catch (error) {
      for (const w of queue) w.reject(this.damage.fileError ?? error);
    }
  }

  /** Completes a request whose rows have been read, after loading any leaves that its partial keys still lack. */
  private finish({ places, resolve, reject }: LoadRequest): void {
    const { partialKeys } = this.keys;
    if (partialKeys.isEmpty || !places.some((p) => partialKeys.lacks(p))) resolve();
    else this.loadLeaves(places).then(resolve, (error) => reject(this.damage.fileError ?? error));
  }

  /**
   * Reads the rows at these ring positions for the replay, and returns them as objects that belong to no shard yet. The
   * partition must still await its replay, so that nothing else loads these keys. Damaged rows are left out.
   * @param journalPositions receives the journal position of each row, by key
   */
  async fetch(
    db: Database,
    places: Float64Array,
    journalPositions: Map<string, JournalPosition>,
  ): Promise<StoredKey[]> {
    const found: StoredKey[] = [];
    for (let at = 0; at < places.length; at += FETCH_KEYS.value) {
      const flat: number[] = [];
      for (const pos of places.subarray(at, at + FETCH_KEYS.cap(places.length - at))) flat.push(db.index, pos);
      for (const row of await this.rows.rowsAt(flat)) {
        const o = this.rows.objectOf(row, slotOfPosition(row.pos), await readEntries(this.engine, row));
        if (o === null || isMisplaced(row, this.keys.groups)) this.damage.noteDamagedRow(row);
        else if (o.flags & ROW_EXISTS) {
          found.push(o);
          if (row.mark !== undefined) journalPositions.set(row.key, row.mark);
        }
      }
      this.loads += flat.length >> 1;
    }
    return found;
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
