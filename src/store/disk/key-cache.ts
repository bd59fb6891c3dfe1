/**
 * What is in memory. Keys are loaded when a command needs them and after a start, and leave when memory is short.
 * Memory is a cache bounded by `maxmemory`; keys that are not folded yet must stay.
 */
import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import {
  AHEAD_BYTES,
  AHEAD_ITEMS,
  AHEAD_KEPT_MS,
  EVICT_PATIENCE,
  EVICT_STEP_OBJECTS,
  RANGE_PAGE_ROWS,
} from '../../base/limits.ts';
import { msOfHlc } from '../../causality/clock.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import { encodeState, itemsOfState, type SpreadState, StateEncoder } from '../../crdt/state/encoding.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Engine, KeyRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { firstPositionOfSlot, POSITIONS, positionOf, slotOfPosition } from '../../ring/position.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Database, KeyPlace, Preparation } from '../keyspace/database.ts';
import { BloomFilter } from '../memory/bloom-filter.ts';
import type { Shard } from '../memory/shard.ts';
import {
  COUNTED,
  COUNTED_EXPIRES,
  DIRTY,
  FOLDING,
  ROW_EXISTS,
  ROW_EXPIRES,
  ROW_LIVE,
  StoredKey,
} from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { type Damage, isMisplaced } from './damage.ts';
import { Eviction } from './eviction.ts';
import { decodeObject, readEntries } from './rows.ts';

/** Keys that are read at once for the replay of a partition. */
const FETCH_KEYS = 4096;
/** When more dropped keys than this are remembered, those are forgotten that no read needs. */
const MAX_DROPPED = 100_000;

/** One step of packing looks at this many objects, in at most this many partitions. */
const PACK_STEP_OBJECTS = 500;
const PACK_STEP_SHARDS = 64;
/**
 * Objects are packed when they have not been used for this many seconds, and sooner if all of them take more than this
 * many bytes.
 */
const PACK_IDLE_SECONDS = 10;
const PACK_MANY_IDLE_SECONDS = 2;
const MANY_OBJECTS_BYTES = 64 * 1024 * 1024;

interface LoadRequest {
  places: KeyPlace[];
  resolve: () => void;
  reject: (error: unknown) => void;
}

export class KeyCache {
  /** The limit for all keys in memory, and for those that are objects in the JavaScript heap. */
  limit = Number.MAX_SAFE_INTEGER;
  objectLimit = Number.MAX_SAFE_INTEGER;
  loads = 0;
  evictions = 0;
  warming = false;

  private queue: LoadRequest[] = [];
  private scheduled = false;
  /** Settles when all tasks are finished that may wait. */
  private deferredWork: Promise<void> = Promise.resolve();
  /** Keys that left memory during reads, with the number of the newest read. Older reads may have old rows. */
  private readonly unloadedDuringReads = new Map<string, number>();
  /** The numbers of running reads. */
  private readonly reads = new Set<number>();
  private lastRead = 0;
  /** Eviction continues at the end of the tick. */
  private isEvictionScheduled = false;
  private isLoadingForEviction = false;
  private hand = 0;
  /** Iterates over the hand's partition: objects, and records of packed keys. */
  private handIterator: IterableIterator<StoredKey | number> | null = null;
  /** The shard that it iterates over. A flush replaces it. */
  private handShard: Shard | null = null;
  private packHand = 0;
  /** Iterates over the objects of the partition that is being packed. */
  private packIterator: IterableIterator<StoredKey> | null = null;
  private packShard: Shard | null = null;
  /** Objects are packed after this many seconds without a use. */
  packIdleSeconds = PACK_IDLE_SECONDS;
  /** When no memory was left to free. */
  private tidySeconds = 0;
  private idleSeconds = 64;
  /**
   * Keys that prepared work of commands depends on, with the number of such commands. They stay in memory until these
   * have run.
   */
  private readonly pinnedKeys = new Map<StoredKey, number>();
  private stopped = false;
  private wasAllResident = false;
  private evictionsWhenWhole = 0;
  private wholeChecked = -1;
  readonly eviction: Eviction;
  private readonly damage: Damage;
  private readonly engine: Engine;
  private readonly keys: WritableKeyspace;
  private readonly timers: Timers;
  private readonly log: Log;

  constructor(engine: Engine, keys: WritableKeyspace, damage: Damage, timers: Timers, log: Log) {
    this.damage = damage;
    this.engine = engine;
    this.keys = keys;
    this.timers = timers;
    this.log = log;
    this.eviction = new Eviction(keys);
    const evict = keys.residents.unload.bind(keys);
    keys.residents.unload = (db, o) => {
      if (this.reads.size > 0) this.unloadedDuringReads.set(`${o.db}:${o.key}`, this.lastRead);
      evict(db, o);
    };
  }

  /** Partitions may be loaded before somebody needs all of their keys. */
  get hasRoom(): boolean {
    return this.keys.accounts.bytes <= this.limit * 0.7;
  }

  /** Everything is in memory, so nothing can be missing. */
  get isAllResident(): boolean {
    if (!this.damage.isEmpty) return (this.wasAllResident = false);
    if (this.wasAllResident && this.evictions === this.evictionsWhenWhole) return true;
    if (this.wholeChecked === this.keys.scope.seconds)
      return this.wasAllResident && this.evictions === this.evictionsWhenWhole;
    this.wholeChecked = this.keys.scope.seconds;
    this.wasAllResident = this.keys.databases.every((db) => db.shards.every((s) => s.complete));
    this.evictionsWhenWhole = this.evictions;
    return this.wasAllResident;
  }

  /** Resolves when all of these keys are in memory, or known to be missing. Reads of a tick are combined. */
  load(places: KeyPlace[]): Promise<void> {
    if (this.keys.partitionsToReplay > 0) {
      const behind = this.whenReplayed(places);
      if (behind !== null) return behind.then(() => this.load(places));
    }
    const ahead = places.flatMap((p) => p.preparation ?? []);
    if (ahead.length > 0)
      return this.withPinned(places, async () => {
        await this.runPreparations(ahead);
        await this.load(places.filter((p) => p.preparation === undefined));
      });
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

  /** Loads keys that this node is about to read or write. In a cluster their replicas then need them too. */
  loadForUse: (places: KeyPlace[], writes: boolean) => Promise<void> = (places) => this.load(places);

  /** Keeps these keys in memory until the work is done and the waiting client has had its turn. */
  async withPinned(places: readonly KeyPlace[], work: () => Promise<void>): Promise<void> {
    const { pinnedKeys: held } = this;
    const all = places.flatMap(({ db, key, slot }) => this.keys.shard(db, slot).objects.get(key) ?? []);
    for (const o of all) held.set(o, (held.get(o) ?? 0) + 1);
    try {
      await work();
    } finally {
      this.timers.endOfTick(() => {
        for (const o of all) {
          const others = held.get(o)! - 1;
          if (others > 0) held.set(o, others);
          else held.delete(o);
        }
      });
    }
  }

  /** Does the work that commands need done before they run. */
  private async runPreparations(all: readonly Preparation[]): Promise<void> {
    for (const ahead of all) {
      if (ahead.mayWait) await (this.deferredWork = this.deferredWork.then(() => this.inSlices(ahead)));
      else await this.inSlices(ahead);
      if (ahead.eventBytes > 0) await this.makeRoom(ahead.eventBytes);
      this.timers.after(AHEAD_KEPT_MS, () => ahead.drop());
    }
  }

  /** Does long work in slices, while others have their turn. */
  async inSlices(work: { step(most: number): boolean }): Promise<void> {
    while (work.step(AHEAD_ITEMS)) await this.pause();
  }

  /** Writes a state that nobody changes meanwhile, a large one in slices. */
  async encode(w: ByteWriter, state: KeyState): Promise<void> {
    if (state.count <= AHEAD_ITEMS) encodeState(w, state, false);
    else await this.inSlices(new StateEncoder(w, state));
  }

  /** Reads the items of the state that begins here in slices, if there are many. `decodeState` then uses them. */
  async readAhead(buf: Buffer, start: number): Promise<void> {
    const items = itemsOfState(new ByteReader(buf, start));
    if (items === null) return;
    await this.inSlices(items);
    items.offerToNextReader();
    await this.makeRoom(items.size);
  }

  /** Prepares the journal for this many bytes. */
  async makeRoom(bytes: number): Promise<void> {
    const room = Buffer.allocUnsafeSlow(bytes + AHEAD_BYTES);
    for (let at = 0; at < room.length; at += AHEAD_BYTES) {
      room.fill(0, at, Math.min(at + AHEAD_BYTES, room.length));
      await this.pause();
    }
    this.keys.journal.offerBuffer(room);
  }

  private pause(): Promise<void> {
    return new Promise((resolve) => this.timers.endOfTick(resolve));
  }

  /** Resolves when the partitions of these keys are no longer behind the journal. Returns null if none is. */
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
        if (p.needsAllKeys || this.keys.isResident(p.db, p.key, p.slot) || wanted.has(name)) continue;
        wanted.set(name, p);
        flat.push(p.db.index, positionOf(p.slot, p.key));
      }
    }
    try {
      if (wanted.size > 0) {
        this.loads += wanted.size;
        await this.trackRead(async (read) => {
          for (const row of await this.rowsAt(flat)) {
            const name = `${row.db}:${row.key}`;
            if ((wanted.has(name) || isMisplaced(row)) && (await this.install(row, read))) wanted.delete(name);
          }
          for (const p of wanted.values()) if (!this.damage.mayHideKey(p)) this.installAbsent(p, read);
        });
      }
      for (const w of queue) {
        const isDamaged = (p: KeyPlace) => wanted.has(`${p.db.index}:${p.key}`) && this.damage.mayHideKey(p);
        if (this.damage.isEmpty) w.resolve();
        else Promise.all(w.places.filter(isDamaged).map((p) => this.damage.heal(p))).then(() => w.resolve(), w.reject);
      }
    } catch (error) {
      for (const w of queue) w.reject(this.damage.fileError ?? error);
    }
  }

  /** In a damaged file, the rows that can be read. @param places flat pairs of database and place */
  private async rowsAt(places: number[]): Promise<KeyRow[]> {
    try {
      return await this.engine.load(places);
    } catch (error) {
      if (this.damage.fileDamage === null) throw error;
      if (places.length === 2) return [];
      const half = 2 * (places.length >> 2);
      return [...(await this.rowsAt(places.slice(0, half))), ...(await this.rowsAt(places.slice(half)))];
    }
  }

  /** Runs a read. Keys that leave memory meanwhile are not installed from it. */
  private async trackRead<T>(work: (read: number) => Promise<T>): Promise<T> {
    const read = ++this.lastRead;
    this.reads.add(read);
    try {
      return await work(read);
    } finally {
      this.reads.delete(read);
      if (this.reads.size === 0) this.unloadedDuringReads.clear();
      else if (this.unloadedDuringReads.size > MAX_DROPPED) this.forgetUnloaded();
    }
  }

  /** Forgets dropped keys that no running read is older than. */
  private forgetUnloaded(): void {
    const oldest = Math.min(...this.reads);
    for (const [name, at] of this.unloadedDuringReads) if (at < oldest) this.unloadedDuringReads.delete(name);
  }

  /** Did the key leave memory after this read began? */
  private isStale(name: string, read: number): boolean {
    const at = this.unloadedDuringReads.get(name);
    return at !== undefined && at >= read;
  }

  /**
   * Returns false if the row is damaged.
   * @param unasked nobody asked for the key. In a cache it is then as old as its last write, since it may have to leave
   *   before others
   */
  private async install(row: KeyRow, read: number, unasked = false): Promise<boolean> {
    const db = this.keys.databases[row.db];
    const slot = slotOfPosition(row.pos);
    const { floor } = db;
    const entries = await readEntries(this.engine, row);
    const shard = this.keys.shard(db, slot);
    if (isMisplaced(row)) {
      this.damage.noteDamagedRow(row);
      return false;
    }
    if (shard.has(row.key) || this.isStale(`${row.db}:${row.key}`, read)) return true;
    const o = this.objectOf(row, slot, entries);
    if (o === null) {
      // the rows of a flushed database may have been deleted between two reads
      const rows = await this.engine.load([row.db, row.pos]);
      if (!rows.some((x) => x.key === row.key && x.state.equals(row.state)) || db.floor !== floor) return true;
      if (!shard.has(row.key) && !this.isStale(`${row.db}:${row.key}`, read)) this.damage.noteDamagedRow(row);
      return false;
    }
    if ((o.flags & ROW_EXISTS) === 0) {
      this.installAbsent({ db, key: row.key, slot }, read);
      return true;
    }
    if (unasked) o.used = Math.floor(msOfHlc(o.highestStamp()) / 1000);
    this.keys.listener.onLoaded?.(o);
    this.keys.residents.addPackedIfPossible(shard, o);
    return true;
  }

  /** The object of a row. It is empty if the row's database was flushed, and null if the row is damaged. */
  private objectOf(row: KeyRow, slot: number, entries: SpreadState | null): StoredKey | null {
    const o = new StoredKey(row.key, slot, row.db);
    try {
      decodeObject(this.keys, o, row.state, entries);
    } catch {
      return null;
    }
    if (o.highestStamp() <= this.keys.databases[row.db].floor) {
      // its row will be deleted
      return this.absent(row.key, slot, row.db);
    }
    o.used = this.keys.scope.seconds;
    o.flags |= ROW_EXISTS;
    if (o.type !== NONE) {
      o.flags |= ROW_LIVE | COUNTED;
      if (o.deadline !== 0) o.flags |= ROW_EXPIRES | COUNTED_EXPIRES;
    }
    return o;
  }

  private absent(key: string, slot: number, db: number): StoredKey {
    const o = new StoredKey(key, slot, db);
    o.used = this.keys.scope.seconds;
    return o;
  }

  /** Is there no row of this partition? */
  async hasNoRows(db: Database, partition: number): Promise<boolean> {
    if (this.damage.fileDamage !== null) return false;
    const slots = SLOTS / this.keys.partitions;
    const [from, to] = [partition, partition + 1].map((p) => firstPositionOfSlot(p * slots));
    return (await this.engine.range(db.index, from, to, 1)).length === 0;
  }

  /**
   * Reads the rows at these places into objects that are in no partition yet. The partition must be behind, so that
   * nothing else loads them. Damaged rows are left out.
   */
  async fetch(db: Database, places: Float64Array): Promise<StoredKey[]> {
    const found: StoredKey[] = [];
    for (let at = 0; at < places.length; at += FETCH_KEYS) {
      const flat: number[] = [];
      for (const pos of places.subarray(at, at + FETCH_KEYS)) flat.push(db.index, pos);
      for (const row of await this.rowsAt(flat)) {
        const o = this.objectOf(row, slotOfPosition(row.pos), await readEntries(this.engine, row));
        if (o === null || isMisplaced(row)) this.damage.noteDamagedRow(row);
        else if (o.flags & ROW_EXISTS) found.push(o);
      }
      this.loads += flat.length >> 1;
    }
    return found;
  }

  /** Notes that a key has no row, until the note leaves memory like any key. */
  private installAbsent(p: KeyPlace, read: number): void {
    const shard = this.keys.shard(p.db, p.slot);
    if (shard.complete || shard.has(p.key) || this.isStale(`${p.db.index}:${p.key}`, read)) return;
    this.keys.residents.addObject(shard, this.absent(p.key, p.slot, p.db.index));
  }

  // ------------------------------------------------------------------ whole partitions

  /** Loads a whole partition. Returns false if keys left memory meanwhile. */
  loadPartition(db: Database, partition: number): Promise<boolean> {
    return this.loadPartitions(db, partition, partition + 1);
  }

  /** The same for partitions [first, last), page by page. One query is enough for many small ones. */
  async loadPartitions(db: Database, first: number, last: number): Promise<boolean> {
    for (let p = first; p < last; p++) if (db.shards[p].pendingReplay !== null) await this.keys.catchUp(db, p);
    const shards = db.shards.slice(first, last);
    if (shards.every((shard) => shard.complete)) return true;
    const slots = SLOTS / this.keys.partitions;
    const end = firstPositionOfSlot(last * slots);
    let from = firstPositionOfSlot(first * slots);
    const evictions = this.evictions;
    await this.trackRead(async (read) => {
      for (;;) {
        const rows = await this.engine.range(db.index, from, end, RANGE_PAGE_ROWS);
        for (const row of rows) {
          const shard = db.shards[this.keys.partitionOf(slotOfPosition(row.pos))];
          if (!shard.complete) await this.install(row, read, this.eviction.appliesToAllKeys);
        }
        if (rows.length < RANGE_PAGE_ROWS) break;
        from = rows[rows.length - 1].pos + 1;
      }
    });
    // a partition with damaged keys is never complete, or they would look missing
    if (evictions === this.evictions)
      for (const [i, shard] of shards.entries()) {
        if (db.shards[first + i] !== shard || this.damage.mayHideKeysOf(db, first + i)) continue;
        shard.complete = true;
        shard.filter = null;
      }
    return db.shards.slice(first, last).every((shard) => shard.complete);
  }

  /** Reads the names of a partition's keys, if there is no room for the keys. */
  private async loadKeyNames(db: Database, partition: number): Promise<void> {
    if (db.shards[partition].pendingReplay !== null) await this.keys.catchUp(db, partition);
    const shard = db.shards[partition];
    if (shard.complete || shard.filter !== null) return;
    const slots = SLOTS / this.keys.partitions;
    const filter = new BloomFilter();
    // a key that is folded and leaves during this read is among the dropped keys
    await this.trackRead(async (read) => {
      const from = firstPositionOfSlot(partition * slots);
      const names = await this.engine.keyNames(db.index, from, firstPositionOfSlot((partition + 1) * slots));
      for (const name of names) filter.add(name);
      const prefix = `${db.index}:`;
      for (const [name, at] of this.unloadedDuringReads)
        if (at >= read && name.startsWith(prefix)) filter.add(name.slice(prefix.length));
    });
    if (db.shards[partition] === shard && !shard.complete && !this.damage.mayHideKeysOf(db, partition))
      shard.filter = filter;
  }

  /** After a start: loads partitions while there is room. */
  async warmUp(): Promise<void> {
    this.warming = true;
    let loaded = 0;
    let partly = false;
    try {
      for (const db of this.keys.databases) {
        if (db.keys === 0 && this.damage.isEmpty) {
          // the counts are exact, so a database without keys needs no reading, unless it has tombstones
          const bare = this.keys.isSoleMember || (await this.engine.range(db.index, 0, POSITIONS, 1)).length === 0;
          if (bare) for (const shard of db.shards) if (shard.size === 0) shard.complete = true;
          if (this.keys.isSoleMember || bare) continue;
        }
        for (let p = 0; p < db.shards.length; p++) {
          if (this.stopped) return;
          if (db.shards[p].complete) continue;
          if (!this.hasRoom) {
            await this.loadKeyNames(db, p);
            partly = true;
            continue;
          }
          await this.loadPartition(db, p);
          loaded++;
        }
      }
      if (loaded > 0 || partly) {
        this.log.info(
          { partitions: loaded, bytes: this.keys.accounts.bytes },
          partly ? 'memory is warm' : 'all keys are in memory',
        );
      }
    } catch (error) {
      this.log.error({ error: String(error) }, 'warming up stopped');
    } finally {
      this.warming = false;
    }
  }

  stop(): void {
    this.stopped = true;
  }

  // ------------------------------------------------------------------ eviction

  /** Removes cold keys from memory until the rest fits, or until this step has done its share. */
  evict(): void {
    const { keys, eviction } = this;
    // new keys are added to the partitions' lists; all at once would take long
    if (eviction.isOn) keys.packed.listNewRecords();
    if (keys.accounts.bytes <= this.limit) {
      if (this.idleSeconds < 64) this.idleSeconds *= 2;
      return;
    }
    const { databases } = keys;
    const { evicted } = keys.stats;
    const shards = keys.partitions;
    const total = databases.length * shards;
    // if everything above the limit is already deleted, little can be done before the next fold
    let looked = eviction.appliesToAllKeys && !this.isFull ? EVICT_STEP_OBJECTS * 0.9 : 0;
    let visited = 0;
    while (looked < EVICT_STEP_OBJECTS && visited <= total && keys.accounts.bytes > this.limit) {
      const db = databases[Math.floor(this.hand / shards) % databases.length];
      const shard: Shard = db.shards[this.hand % shards];
      if (this.handIterator === null || this.handShard !== shard) {
        this.handIterator = shard.size === 0 ? null : residents(shard);
        this.handShard = shard;
      }
      const next = this.handIterator?.next();
      if (next === undefined || next.done) {
        this.handIterator = null;
        this.handShard = null;
        this.hand = (this.hand + 1) % total;
        visited++;
        if (this.hand === 0) {
          this.idleSeconds = Math.max(0, Math.floor(this.idleSeconds / 2));
          eviction.endRound();
        }
        continue;
      }
      looked++;
      const x = next.value;
      if (eviction.appliesTo(x)) this.deleteIfColdest(db, shard, x);
      else if (this.isCold(x)) this.unloadKey(db, shard, x);
    }
    // clients write as fast as they can: it continues after their turn
    if (keys.stats.evicted === evicted || !this.isFull || this.isEvictionScheduled || this.stopped) return;
    this.isEvictionScheduled = true;
    this.timers.endOfTick(() => {
      this.isEvictionScheduled = false;
      this.evict();
    });
  }

  /** Is more in memory than allowed, not counting deleted keys? These take memory until the next fold. */
  private get isFull(): boolean {
    return this.keys.accounts.bytes - this.keys.accounts.goneBytes > this.limit;
  }

  /** Deletes a key if the policy allows it and the key is one of the coldest. */
  private deleteIfColdest(db: Database, shard: Shard, x: StoredKey | number): void {
    const { eviction, keys, limit } = this;
    if (!eviction.isColdest(x)) return;
    const isPacked = typeof x === 'number';
    if (!eviction.mayDelete(isPacked ? keys.packed.slot(x) : x.slot)) {
      // its coordinator is usually short of memory too
      if (keys.accounts.bytes > limit * EVICT_PATIENCE && this.isCold(x)) this.unloadKey(db, shard, x);
      return;
    }
    if (!this.isFull) return;
    this.deleteKey(db, isPacked ? shard.get(keys.packed.key(x))! : x);
  }

  /**
   * Under allkeys-* no key stays on disk only. Keys may be there after a start, or from a time when memory was short
   * and this node could not delete. They are loaded, a partition at a time, and deleted if there is no room for them.
   */
  async loadForEviction(): Promise<void> {
    const { keys, eviction } = this;
    if (!eviction.appliesToAllKeys || this.warming || this.isLoadingForEviction || keys.partitionsToReplay > 0) return;
    const slots = SLOTS / keys.partitions;
    for (const db of keys.databases) {
      if (db.keys === 0) continue;
      const p = db.shards.findIndex((x, i) => x.hasKeysOnDiskOnly && !x.complete && eviction.mayDelete(i * slots));
      if (p < 0) continue;
      const shard = db.shards[p];
      const here = new Set(shard.names());
      shard.hasKeysOnDiskOnly = false;
      this.isLoadingForEviction = true;
      try {
        await this.loadPartition(db, p);
      } catch (error) {
        shard.hasKeysOnDiskOnly = true;
        this.log.warn({ error: String(error) }, 'keys on disk could not be looked at');
      } finally {
        this.isLoadingForEviction = false;
      }
      // a flush has replaced it
      if (db.shards[p] !== shard) return;
      for (const name of [...shard.names()]) {
        if (!this.isFull) return;
        const o = here.has(name) ? undefined : shard.get(name);
        // a key that was written meanwhile is wanted
        if (o === undefined || o.flags & DIRTY || !eviction.appliesTo(o) || !eviction.mayDelete(o.slot)) continue;
        this.deleteKey(db, o);
      }
      return;
    }
  }

  private deleteKey(db: Database, o: StoredKey): void {
    this.keys.writer.evict(db, o);
    this.keys.listener.onBackgroundWrite?.();
  }

  /** Removes everything from memory that is on disk. */
  clear(): void {
    const { idleSeconds } = this;
    this.idleSeconds = 0;
    for (const db of this.keys.databases)
      for (const shard of db.shards) for (const x of residents(shard)) if (this.isCold(x)) this.unloadKey(db, shard, x);
    this.idleSeconds = idleSeconds;
  }

  private unloadKey(db: Database, shard: Shard, x: StoredKey | number): void {
    if (typeof x !== 'number' && this.pinnedKeys.has(x)) return;
    if (shard.complete) {
      // from now on the filter names the keys that only have a row: none so far
      shard.filter = new BloomFilter();
      shard.complete = false;
    }
    if (typeof x === 'number' || x.type !== NONE) shard.hasKeysOnDiskOnly = true;
    shard.sorted = null;
    this.evictions++;
    if (typeof x !== 'number') this.keys.residents.unload(db, x);
    else {
      if (this.reads.size > 0) this.unloadedDuringReads.set(`${db.index}:${this.keys.packed.key(x)}`, this.lastRead);
      this.keys.residents.unloadRecord(shard, x);
    }
  }

  /** Is it folded and unused for a while? */
  private isCold(x: StoredKey | number): boolean {
    const { packed } = this.keys;
    const { seconds } = this.keys.scope;
    if (typeof x !== 'number') {
      if (x.flags & (DIRTY | FOLDING)) return false;
      return x.type === NONE || seconds - x.used >= this.idleSeconds;
    }
    return (packed.flags(x) & (DIRTY | FOLDING)) === 0 && seconds - packed.used(x) >= this.idleSeconds;
  }

  // ------------------------------------------------------------------ packing

  /**
   * Packs small collections and unused strings, and frees memory. Called every few ms. Objects that can't be packed
   * leave memory if the heap has no room for so many.
   */
  pack(): void {
    const { keys } = this;
    // `COPY`, `RESTORE` and repairs make objects faster than the walk below would find them
    for (const o of keys.residents.newObjects.splice(0)) {
      const shard = keys.shard(keys.databases[o.db], o.slot);
      if (o.isBetterPacked && shard.objects.get(o.key) === o) keys.residents.repack(shard, o);
    }
    keys.dirtyLists.freeDeadRecords();
    if (keys.scope.seconds !== this.tidySeconds && !keys.packed.compact()) this.tidySeconds = keys.scope.seconds;
    const { databases, partitions } = keys;
    const isMany = keys.accounts.objectBytes > Math.min(MANY_OBJECTS_BYTES, this.objectLimit / 2);
    const isTooMany = keys.accounts.objectBytes > this.objectLimit;
    const idleSeconds = isTooMany
      ? 0
      : isMany
        ? Math.min(PACK_MANY_IDLE_SECONDS, this.packIdleSeconds)
        : this.packIdleSeconds;
    const most = (isTooMany ? 4 : isMany ? 2 : 1) * PACK_STEP_OBJECTS;
    let looked = 0;
    for (let n = 0; n < PACK_STEP_SHARDS && looked < most; ) {
      const db = databases[Math.floor(this.packHand / partitions) % databases.length];
      if (db.keys === 0) {
        this.packHand = (Math.floor(this.packHand / partitions + 1) * partitions) % (databases.length * partitions);
        n++;
        continue;
      }
      const shard = db.shards[this.packHand % partitions];
      if (shard.objects.size > 0) {
        if (this.packIterator === null || this.packShard !== shard) {
          this.packIterator = shard.objects.values();
          this.packShard = shard;
        }
        const next = this.packIterator.next();
        if (!next.done) {
          looked++;
          const o = next.value;
          const { cost } = o;
          const idle = keys.scope.seconds - o.used;
          if (idle < idleSeconds && !o.isBetterPacked) continue;
          keys.residents.repack(shard, o);
          // a long value was copied, so it counts as many
          if (o.cost === 0) looked += cost >> 10;
          // a command may be waiting for this key and for others that are still being read
          else if (isTooMany && idle >= PACK_MANY_IDLE_SECONDS && (o.flags & (DIRTY | FOLDING)) === 0)
            this.unloadKey(db, shard, o);
          continue;
        }
      }
      this.packIterator = null;
      this.packShard = null;
      this.packHand = (this.packHand + 1) % (databases.length * partitions);
      n++;
    }
  }
}

/** What is in memory of a shard: objects, and records of packed keys. */
function* residents(shard: Shard): IterableIterator<StoredKey | number> {
  yield* shard.objects.values();
  yield* shard.records.values();
}
