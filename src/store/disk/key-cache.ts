/**
 * Treats memory as a cache of the rows on disk, bounded by `maxmemory`. This file loads keys: when a command needs
 * them, and after a start while there is room. `unloader` removes them when memory is short, and `leaf-cache` moves
 * large collections in and out one B-tree leaf at a time. A collection with only some leaves in memory is a *partial
 * key*.
 *
 * A key with changes that are not checkpointed never leaves memory, so a key that is not in memory has a current row.
 */

import { CATCHING_UP, type Task } from '../../background/task.ts';
import { ByteReader, type ByteWriter } from '../../base/bytes.ts';
import { AHEAD_BYTES, AHEAD_ITEMS, AHEAD_KEPT_MS, EVICT_OVERSHOOT, RANGE_PAGE_ROWS } from '../../base/limits.ts';
import { minOf } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import { msOfHlc } from '../../causality/clock.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import { encodeState, itemsOfState, type SpreadState, StateEncoder } from '../../crdt/state/encoding.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Timers } from '../../ports/clock.ts';
import type { Engine, JournalPosition, KeyRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { firstPositionOfSlot, POSITIONS, positionOf, slotOfPosition } from '../../ring/position.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Database, KeyPlace, Preparation } from '../keyspace/database.ts';
import { BloomFilter } from '../memory/bloom-filter.ts';
import type { Shard } from '../memory/shard.ts';
import type { RecordAddress } from '../memory/slab.ts';
import {
  CHECKPOINTING,
  COUNTED,
  COUNTED_EXPIRES,
  DIRTY,
  ITEM_BYTES,
  ROW_EXISTS,
  ROW_EXPIRES,
  ROW_LIVE,
  StoredKey,
} from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { type Damage, DamagedKeyError, isMisplaced } from './damage.ts';
import { Eviction } from './eviction.ts';
import { LeafCache } from './leaf-cache.ts';
import { PACK_IDLE_SECONDS, Packer } from './packer.ts';
import { decodeObject, leafSummaryOfRow, readEntries, readWithoutLeaves, rowDeadline } from './rows.ts';
import { Unloader } from './unloader.ts';

/** The number of keys that one query reads for the replay of a partition. */
const FETCH_KEYS = tunable('replay-fetch-keys', 4096, 1);
/** When `unloadedDuringReads` has more entries than this, the entries that no running read needs are removed. */
const MAX_DROPPED = tunable('unloaded-during-reads', 100_000, 1);

/** Keys that no command has requested are loaded only until memory reaches this share of the limit. */
const WARM_SHARE = 0.7;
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
  warming = false;
  isStopped = false;

  private queue: LoadRequest[] = [];
  private scheduled = false;
  /** The tail of the queue of preparations that may wait (`Preparation.mayWait`). They run one after another. */
  private deferredWork: Promise<void> = Promise.resolve();
  /**
   * The keys that left memory while reads were running, each with the number of the newest read at that time. That read
   * and older ones may return an outdated row of the key.
   */
  private readonly unloadedDuringReads = new Map<string, number>();
  /** The sequence numbers of the disk reads in flight. */
  private readonly reads = new Set<number>();
  private lastRead = 0;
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
  private readonly packer: Packer;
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
    this.leafCache = new LeafCache(engine, keys, timers);
    this.unloader = new Unloader(this, keys, damage, timers);
    this.packer = new Packer(keys, (db, shard, o, isIdle) => this.unloader.unloadObject(db, shard, o, isIdle));
    const evict = keys.residents.unload.bind(keys);
    keys.residents.unload = (db, o) => {
      if (this.reads.size > 0) this.unloadedDuringReads.set(`${o.db}:${o.key}`, this.lastRead);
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
    if (this.reads.size > 0)
      this.unloadedDuringReads.set(`${db.index}:${this.keys.packed.key(address)}`, this.lastRead);
  }

  /** True if memory has enough room to load whole partitions ahead of their use. */
  get hasRoom(): boolean {
    return this.keys.accounts.bytes <= this.limit * WARM_SHARE;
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
        await this.runPreparations(ahead);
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

  /** Runs, in slices, the long computations that commands need before they can execute. */
  private async runPreparations(all: readonly Preparation[]): Promise<void> {
    for (const ahead of all) {
      if (ahead.mayWait) await (this.deferredWork = this.deferredWork.then(() => this.inSlices(ahead)));
      else await this.inSlices(ahead);
      if (ahead.eventBytes > 0) await this.makeRoom(ahead.eventBytes);
      this.timers.after(AHEAD_KEPT_MS, () => ahead.drop());
    }
  }

  /** Runs a long computation in slices, and lets clients run between the slices. */
  async inSlices(work: { step(most: number): boolean }): Promise<void> {
    while (work.step(AHEAD_ITEMS.value)) await this.pause();
  }

  /** Encodes a state, in slices if it is large. The state must not change until the promise resolves. */
  async encode(w: ByteWriter, state: KeyState): Promise<void> {
    if (!AHEAD_ITEMS.isExceededBy(state.count)) encodeState(w, state, false);
    else await this.inSlices(new StateEncoder(w, state));
  }

  /**
   * Decodes in slices the items of the state that is encoded at `start`, if there are many. The next `decodeState` of
   * these bytes uses the result, and so does not block for long.
   */
  async readAhead(buf: Buffer, start: number): Promise<void> {
    const items = itemsOfState(new ByteReader(buf, start));
    if (items === null) return;
    await this.inSlices(items);
    items.offerToNextReader();
    await this.makeRoom(items.size);
  }

  /** Gives the journal a buffer for this many bytes. The buffer is touched in slices first, so that no write stalls. */
  async makeRoom(bytes: number): Promise<void> {
    const room = Buffer.allocUnsafeSlow(bytes + AHEAD_BYTES.value);
    for (let at = 0; at < room.length; at += AHEAD_BYTES.value) {
      room.fill(0, at, Math.min(at + AHEAD_BYTES.value, room.length));
      await this.pause();
    }
    this.keys.journal.offerBuffer(room);
  }

  private pause(): Promise<void> {
    return new Promise((resolve) => this.timers.endOfTick(resolve));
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
        await this.trackRead(async (read) => {
          for (const row of await this.rowsAt(flat)) {
            const name = `${row.db}:${row.key}`;
            const isWhole = wanted.get(name)?.leaves === undefined;
            if ((wanted.has(name) || isMisplaced(row, this.keys.groups)) && (await this.install(row, read, isWhole)))
              wanted.delete(name);
          }
          for (const p of wanted.values()) if (!this.damage.mayHideKey(p)) this.installAbsent(p, read);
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
   * Reads the rows at these positions. If the file is damaged, it returns the rows that are still readable.
   * @param places a flat list of pairs: database, ring position
   */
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

  /** Runs a disk read under a sequence number, so that `isStale` can tell which keys left memory during the read. */
  private async trackRead<T>(work: (read: number) => Promise<T>): Promise<T> {
    const read = ++this.lastRead;
    this.reads.add(read);
    try {
      return await work(read);
    } finally {
      this.reads.delete(read);
      if (this.reads.size === 0) this.unloadedDuringReads.clear();
      else if (MAX_DROPPED.isExceededBy(this.unloadedDuringReads.size)) this.forgetUnloaded();
    }
  }

  /** Forgets the keys that left memory before the oldest running read began. */
  private forgetUnloaded(): void {
    const oldest = minOf(this.reads);
    for (const [name, at] of this.unloadedDuringReads) if (at < oldest) this.unloadedDuringReads.delete(name);
  }

  /** Returns true if the key left memory after this read began, so that the read's row may be outdated. */
  private isStale(name: string, read: number): boolean {
    const at = this.unloadedDuringReads.get(name);
    return at !== undefined && at >= read;
  }

  /**
   * Puts the key of a row into memory, unless it is there already or the row is outdated. Returns false if the row is
   * damaged.
   * @param isWhole true to read a large collection with all its leaves
   * @param unasked true if no command has requested the key. Its last write then counts as its last use, so that
   *   eviction does not take it for a hot key
   */
  private async install(row: KeyRow, read: number, isWhole: boolean, unasked = false): Promise<boolean> {
    const db = this.keys.databases[row.db];
    const slot = slotOfPosition(row.pos);
    const { floor } = db;
    // The key is read whole if eviction must know its size, or if it may be damaged and would look sound without its
    // leaves.
    const mayBePartial =
      !isWhole && row.spread && !this.eviction.appliesToAllKeys && !this.damage.mayHideKey({ db, key: row.key, slot });
    const bare = mayBePartial ? await readWithoutLeaves(this.engine, row) : null;
    const entries = bare !== null && db.floor === floor ? bare : await readEntries(this.engine, row);
    const shard = this.keys.shard(db, slot);
    if (this.keys.lock.hidesRow(row)) return true;
    if (isMisplaced(row, this.keys.groups)) {
      this.damage.noteDamagedRow(row);
      return false;
    }
    if (shard.has(row.key) || this.isStale(`${row.db}:${row.key}`, read)) return true;
    const o = this.objectOf(row, slot, entries);
    if (o === null) {
      // This need not be damage: a checkpoint or a flush may have changed the rows between two reads. So the row is
      // read again.
      const rows = await this.engine.load([row.db, row.pos]);
      if (!rows.some((x) => x.key === row.key && x.state.equals(row.state)) || db.floor !== floor) return true;
      if (this.keys.lock.hidesRow(row)) return true;
      if (!shard.has(row.key) && !this.isStale(`${row.db}:${row.key}`, read)) this.damage.noteDamagedRow(row);
      return false;
    }
    if ((o.flags & ROW_EXISTS) === 0) {
      this.installAbsent({ db, key: row.key, slot }, read);
      return true;
    }
    if (unasked) o.used = Math.floor(msOfHlc(o.highestTimestamp()) / 1000);
    if (o.state?.absent) this.leafCache.adopt(o);
    this.keys.listener.onLoaded?.(o);
    this.keys.residents.addPackedIfPossible(shard, o);
    return true;
  }

  /** Decodes a row into an object. Returns an empty object if a flush has deleted the key, and null for damage. */
  private objectOf(row: KeyRow, slot: number, entries: SpreadState | null): StoredKey | null {
    const o = new StoredKey(row.key, slot, row.db);
    try {
      decodeObject(this.keys, o, row.state, entries);
    } catch {
      return null;
    }
    if (o.highestTimestamp() <= this.keys.databases[row.db].floor) {
      // The key is not newer than the flush floor, and the next checkpoint will delete its row.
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

  /** Resolves to true if the partition certainly has no rows on disk. */
  async hasNoRows(db: Database, partition: number): Promise<boolean> {
    if (this.damage.fileDamage !== null) return false;
    const slots = SLOTS / this.keys.partitions;
    const [from, to] = [partition, partition + 1].map((p) => firstPositionOfSlot(p * slots));
    return (await this.engine.range(db.index, from, to, 1)).length === 0;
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
      for (const row of await this.rowsAt(flat)) {
        const o = this.objectOf(row, slotOfPosition(row.pos), await readEntries(this.engine, row));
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

  /** Caches the fact that a key has no row, as an empty object that is unloaded like any other key. */
  private installAbsent(p: KeyPlace, read: number): void {
    const shard = this.keys.shard(p.db, p.slot);
    if (this.keys.lock.has(p.key) || this.keys.currentSlot(p.key, p.slot) !== p.slot) return;
    if (shard.complete || shard.has(p.key) || this.isStale(`${p.db.index}:${p.key}`, read)) return;
    this.keys.residents.addObject(shard, this.absent(p.key, p.slot, p.db.index));
  }

  // ------------------------------------------------------------------ whole partitions

  /** Loads a whole partition. Resolves to false if it is still incomplete, because of unloading or damage. */
  loadPartition(db: Database, partition: number): Promise<boolean> {
    return this.loadPartitions(db, partition, partition + 1);
  }

  /**
   * Loads the partitions [first, last) page by page, so that one query can cover many small partitions. Resolves to
   * true if all of them are then completely in memory.
   */
  async loadPartitions(db: Database, first: number, last: number, task?: Task): Promise<boolean> {
    for (let p = first; p < last; p++) if (db.shards[p].pendingReplay !== null) await this.keys.catchUp(db, p);
    const shards = db.shards.slice(first, last);
    if (shards.every((shard) => shard.complete)) return true;
    const slots = SLOTS / this.keys.partitions;
    const evictions = this.evictions;
    await this.loadSlots(db, first * slots, last * slots, task);
    // A partition with damaged keys is never marked complete, or those keys would look missing.
    if (evictions === this.evictions && this.keys.lock.move === null)
      for (const [i, shard] of shards.entries()) {
        if (db.shards[first + i] !== shard || this.damage.mayHideKeysOf(db, first + i)) continue;
        shard.complete = true;
        shard.filter = null;
      }
    return db.shards.slice(first, last).every((shard) => shard.complete);
  }

  /** Loads the keys of the slots [first, last), page by page. Their partitions must have been replayed. */
  loadSlots(db: Database, first: number, last: number, task?: Task): Promise<void> {
    const end = firstPositionOfSlot(last);
    let from = firstPositionOfSlot(first);
    return this.trackRead(async (read) => {
      for (;;) {
        const most = task?.pieceOf(RANGE_PAGE_ROWS.value) ?? RANGE_PAGE_ROWS.value;
        const rows = await this.engine.range(db.index, from, end, most);
        for (const row of rows) {
          if (task?.mustYield()) await task.turn();
          const shard = db.shards[this.keys.partitionOf(slotOfPosition(row.pos))];
          // A large key takes long to read, so `install` is not called for one that is in memory already.
          if (row.spread && !isMisplaced(row, this.keys.groups) && shard.has(row.key)) await this.completeIfRoom(row);
          else if (!shard.complete) await this.install(row, read, this.hasRoomFor(row), this.eviction.appliesToAllKeys);
        }
        if (!RANGE_PAGE_ROWS.countIf(rows.length >= most)) break;
        from = rows[rows.length - 1].pos + 1;
      }
    });
  }

  /**
   * Loads the rest of a partial key if memory has room, because commands are faster on a whole key. Errors are ignored
   * here, and are reported to the commands that need the key.
   */
  private async completeIfRoom(row: KeyRow): Promise<void> {
    const place = { db: this.keys.databases[row.db], key: row.key, slot: slotOfPosition(row.pos) };
    if (this.keys.partialKeys.lacks(place) && this.hasRoomFor(row)) await this.load([place]).catch(() => {});
  }

  private hasRoomFor(row: KeyRow): boolean {
    const { accounts } = this.keys;
    const summary = leafSummaryOfRow(row);
    const room = Math.min(
      this.limit * WARM_SHARE - accounts.bytes,
      this.objectLimit * WARM_SHARE - accounts.objectBytes,
    );
    return summary === null || summary.bytes + summary.entries * ITEM_BYTES <= room;
  }

  /** Builds a Bloom filter of a partition's key names, for a partition whose keys don't fit into memory. */
  private async loadKeyNames(db: Database, partition: number): Promise<void> {
    if (db.shards[partition].pendingReplay !== null) await this.keys.catchUp(db, partition);
    const shard = db.shards[partition];
    if (shard.complete || shard.filter !== null) return;
    const slots = SLOTS / this.keys.partitions;
    const filter = new BloomFilter();
    const { groups } = this.keys;
    // A key that is checkpointed and unloaded during this read may be missing from the result, so the keys in
    // `unloadedDuringReads` are added too.
    await this.trackRead(async (read) => {
      const from = firstPositionOfSlot(partition * slots);
      const names = await this.engine.keyNames(db.index, from, firstPositionOfSlot((partition + 1) * slots));
      for (const name of names) filter.add(name);
      const prefix = `${db.index}:`;
      for (const [name, at] of this.unloadedDuringReads)
        if (at >= read && name.startsWith(prefix)) filter.add(name.slice(prefix.length));
    });
    if (this.keys.lock.move !== null || this.keys.groups !== groups) return;
    if (db.shards[partition] === shard && !shard.complete && !this.damage.mayHideKeysOf(db, partition))
      shard.filter = filter;
  }

  /** Loads partitions after a start while memory has room, and builds Bloom filters for the remaining partitions. */
  async warmUp(task: Task): Promise<void> {
    task.backlog = () => 2 * CATCHING_UP;
    this.warming = true;
    let loaded = 0;
    let partly = false;
    try {
      for (const db of this.keys.databases) {
        if (db.keys === 0 && this.damage.isEmpty) {
          // The key counts are exact, so an empty database needs no loading, unless it has tombstones on disk.
          const bare = this.keys.isSoleMember || (await this.engine.range(db.index, 0, POSITIONS, 1)).length === 0;
          if (bare) for (const shard of db.shards) if (shard.size === 0) shard.complete = true;
          if (this.keys.isSoleMember || bare) continue;
        }
        for (let p = 0; p < db.shards.length; p++) {
          if (this.isStopped) return;
          if (db.shards[p].complete) continue;
          if (!this.hasRoom) {
            await this.loadKeyNames(db, p);
            partly = true;
            continue;
          }
          await this.loadPartitions(db, p, p + 1, task);
          loaded++;
        }
      }
      if (loaded > 0 || partly) {
        this.log.info(
          { partitions: loaded, bytes: this.keys.accounts.bytes },
          partly ? 'as many keys as fit are in memory; the others are read on demand' : 'all keys are in memory',
        );
      }
    } catch (error) {
      this.log.error({ error: String(error) }, 'loading keys after the start has failed; the rest are read on demand');
    } finally {
      this.warming = false;
    }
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
