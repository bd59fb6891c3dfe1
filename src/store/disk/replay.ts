/**
 * Crash recovery: after a start, applies the journal records that the rows don't include yet, one partition at a time.
 *
 * One quick pass over the journal assigns each record to its partition, so that even a large journal delays the start
 * only briefly. Until a key has been replayed it is not visible, and no key of its partition is known to be missing. A
 * command that needs such a key waits (`KeyCache.load`), and its partition is replayed next. The other partitions
 * follow in the background. A partition is replayed in *pieces*: the rows of some keys are read, and all records of
 * those keys are then applied in order, in one synchronous step. So a key in memory is never partly replayed.
 *
 * Partitions are independent of each other, except at a flush. All records before a flush are applied before the flush.
 *
 * A key's row may be newer than some of the key's records. The row therefore stores a journal position: records before
 * that position are skipped, and all others are applied (docs/internals/STORAGE.md). A key whose records are all
 * skipped stays on disk. The others had not been checkpointed, so their changes have fitted into memory before.
 */

import { ByteReader, TruncatedError } from '../../base/bytes.ts';
import { GrammeError } from '../../base/errors.ts';
import { pushAll } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import type { HybridClock } from '../../causality/clock.ts';
import { type Clock, sleep, type Timers } from '../../ports/clock.ts';
import type { Engine, KeyRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { POSITIONS, positionOf } from '../../ring/position.ts';
import { CompactRecord, type JournalRecord, readRecord } from '../journal/records.ts';
import type { Database } from '../keyspace/database.ts';
import { firstAt } from '../memory/key-order.ts';
import type { PendingReplay, Shard } from '../memory/shard.ts';
import { ROW_EXISTS, type StoredKey } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { BATCH_BYTES } from './batch-loads.ts';
import type { StoreParts } from './checkpointer.ts';
import { type Damage, isMisplaced } from './damage.ts';
import type { KeyCache } from './key-cache.ts';
import { NO_POSITION, ReplayApplier, type RowPlaces } from './replay-applier.ts';
import { keyAt, ReplayBlocks } from './replay-blocks.ts';
import { readForReplay } from './replay-rows.ts';

/** After this many ms of replay, clients get a turn. */
const SLICE_MS = 4;
/** The wait in ms before the replay of a partition is tried again after a failure. */
const RETRY_MS = 1000;
/** Replayed collections keep their unchanged leaves until the objects take this share of their limit. */
const WHOLE_SHARE = 1 / 4;

/** The initial capacity of the arrays `places` and `owners`. */
const FIRST_PLACES = tunable('replay-first-places', 65_536, 1);
const NO_PLACES = new Float64Array(0);

interface ReplayWaiter {
  resolve: () => void;
  reject: (error: unknown) => void;
}

/** The records of a partition's keys from `PendingReplay.replayedBelow` up to the ring position `end`. */
interface Piece {
  places: Float64Array;
  end: number;
  rows: RowPlaces;
  /** The keys whose rows lack some of these records. Damaged rows are left out. */
  found: StoredKey[];
}

interface PendingPartition {
  db: Database;
  partition: number;
}

export class Replay {
  /** The batches read, the records processed and the ms spent so far. */
  batches = 0;
  events = 0;
  ms = 0;
  readonly applier: ReplayApplier;

  private readonly blocks = new ReplayBlocks();

  /** The offset of each record and the index of its partition, until `assignToPartitions` groups the records. */
  private places: Float64Array = NO_PLACES;
  private owners = new Int32Array(0);
  private notedCount = 0;

  /** The partitions that await their replay. Those in `wanted` have waiting callers, and are replayed first. */
  private pendingPartitions: PendingPartition[] = [];
  private wanted: PendingPartition[] = [];
  private waiting = new Map<PendingReplay, ReplayWaiter[]>();
  private waitingForAll: ReplayWaiter[] = [];
  /** True until all batches of the journal have been added. */
  private reading = true;
  private running = false;
  private stopped = false;
  private readonly record = new CompactRecord();
  private readonly engine: Engine;
  private readonly keys: WritableKeyspace;
  private readonly keyCache: KeyCache;
  private readonly damage: Damage;
  private readonly hlc: HybridClock;
  private readonly clock: Clock;
  private readonly timers: Timers;
  private readonly log: Log;

  constructor(store: StoreParts & { hlc: HybridClock }, timers: Timers, log: Log) {
    this.engine = store.engine;
    this.keys = store.keys;
    this.keyCache = store.keyCache;
    this.damage = store.damage;
    this.hlc = store.hlc;
    this.clock = store.time;
    this.timers = timers;
    this.log = log;
    this.applier = new ReplayApplier(store.keys, store.damage, this.blocks);
  }

  // ------------------------------------------------------------------ the pass over the journal

  /**
   * Adds the journal's next batch, and assigns its records to partitions.
   * @param swaps false if the stored database numbering already includes this batch's `SWAPDB` records
   */
  async addBatch(seq: number, bytes: Buffer, swaps: boolean): Promise<void> {
    this.batches++;
    const block = this.blocks.add(seq, bytes);
    const { start, end } = block;
    try {
      for (let at = this.addCompact(block.buf, block.from, end, start); at < end;) {
        await this.addOther(block.buf, at, start + at, swaps);
        at = this.addCompact(block.buf, this.record.end, end, start);
      }
    } catch (error) {
      if (!(error instanceof TruncatedError)) throw error;
      throw new GrammeError(
        'DATA_DAMAGED',
        `journal batch ${seq} has a good checksum and bad contents; was it written by a newer version?`,
      );
    }
  }

  /** Notes the consecutive compact records from `at` on. Returns the offset of the next other record, or `end`. */
  private addCompact(buf: Buffer, at: number, end: number, start: number): number {
    const { record, hlc } = this;
    for (; at < end; at = record.end) {
      if (!record.skim(buf, at, end)) return at;
      this.note(record.db, this.keys.groups.slotOfBytes(buf, record.keyStart, record.keyEnd), start + at);
      hlc.observe(record.to);
    }
    return at;
  }

  /**
   * Notes a record that is not compact, or applies it if it is a flush or a swap. The record is fully decoded, so that
   * damage shows at startup and not later in the replay.
   */
  private async addOther(buf: Buffer, at: number, place: number, swaps: boolean): Promise<void> {
    const { end } = this.record;
    const record = readRecord(new ByteReader(buf, at, end));
    if (record === null) throw new TruncatedError();
    if (record.kind === 'flush') {
      const db = this.database(record.db);
      if (db.floor < record.floor) {
        this.assignToPartitions();
        await this.catchUpAll();
        if (!this.keys.isSoleMember) await this.keyCache.partitions.loadAbove(db, record.floor);
        this.keys.wholeDatabases.applyFlush(db, record.floor);
      }
    } else if (record.kind === 'swap') {
      if (swaps) this.keys.wholeDatabases.applySwap(this.database(record.a).index, this.database(record.b).index);
    } else {
      this.note(record.db, this.keys.groups.slotOf(record.key), place);
      if (record.kind === 'event') this.hlc.observe(record.event.to);
      else if (record.kind === 'state') this.hlc.observe(record.state.context.highest());
    }
    this.record.end = end;
  }

  private database(index: number): Database {
    const db = this.keys.databases[index];
    if (db === undefined)
      throw new GrammeError('CONFIG', `the journal has keys in database ${index}; raise 'databases'`);
    return db;
  }

  private note(index: number, slot: number, place: number): void {
    const db = this.keys.databases[index] ?? this.database(index);
    const partition = this.keys.partitionOf(slot);
    let shard = db.shards[partition];
    if (shard.pendingReplay === null) {
      const { complete } = shard;
      let kept: Shard | null = null;
      if (shard.size > 0) {
        // These keys were loaded for an earlier flush. Later records may change them, so they are hidden until the
        // replay.
        kept = shard;
        shard = this.keys.residents.hideShard(db, partition);
      }
      shard.pendingReplay = { places: NO_PLACES, replayedBelow: 0, complete, keysBeforeFlush: kept };
      shard.complete = false;
      // The filter of an earlier round would report the keys that these records create as missing.
      shard.filter = null;
      this.keys.partitionsToReplay++;
      this.pendingPartitions.push({ db, partition });
    }
    const n = this.notedCount++;
    if (n === this.places.length) this.grow();
    this.places[n] = place;
    this.owners[n] = index * this.keys.partitions + partition;
  }

  private grow(): void {
    const size = FIRST_PLACES.isReachedBy(this.notedCount) ? this.notedCount * 2 : FIRST_PLACES.value;
    const places = new Float64Array(size);
    const owners = new Int32Array(size);
    places.set(this.places);
    owners.set(this.owners);
    this.places = places;
    this.owners = owners;
  }

  /** Groups the noted records by partition with a counting sort, which keeps their order within each partition. */
  private assignToPartitions(): void {
    const { notedCount, places, owners, keys } = this;
    const ends = new Int32Array(keys.databases.length * keys.partitions);
    for (let i = 0; i < notedCount; i++) ends[owners[i]]++;
    let end = 0;
    for (let i = 0; i < ends.length; i++) {
      const count = ends[i];
      ends[i] = end;
      end += count;
    }
    const shared = new Float64Array(notedCount);
    for (let i = 0; i < notedCount; i++) shared[ends[owners[i]]++] = places[i];
    for (const { db, partition } of this.pendingPartitions) {
      const owner = db.index * keys.partitions + partition;
      db.shards[partition].pendingReplay!.places = shared.subarray(owner === 0 ? 0 : ends[owner - 1], ends[owner]);
    }
    this.notedCount = 0;
  }

  /** The bytes of the journal that are in memory. */
  get heldBytes(): number {
    return this.blocks.heldBytes;
  }

  /** Applies the batches so far and frees their memory, in the middle of the pass over the journal. */
  async applySoFar(): Promise<void> {
    this.assignToPartitions();
    await this.catchUpAll();
    this.blocks.clear();
  }

  /** Ends the pass over the journal. Call it after the last `addBatch`. */
  endReading(): void {
    this.reading = false;
    this.assignToPartitions();
    this.places = NO_PLACES;
    this.owners = new Int32Array(0);
    this.release();
  }

  private release(): void {
    if (!this.reading && this.keys.partitionsToReplay === 0) this.blocks.clear();
  }

  // ------------------------------------------------------------------ catching up

  /** Moves a partition to the priority queue, and resolves when its records have been applied. */
  catchUp(db: Database, partition: number): Promise<void> {
    const { pendingReplay } = db.shards[partition];
    if (pendingReplay === null) return Promise.resolve();
    return new Promise((resolve, reject) => {
      const list = this.waiting.get(pendingReplay);
      if (list === undefined) {
        this.waiting.set(pendingReplay, [{ resolve, reject }]);
        this.wanted.push({ db, partition });
      } else list.push({ resolve, reject });
      this.resume();
    });
  }

  /** Resolves when all partitions have been replayed. Rejects if the replay of any partition fails. */
  catchUpAll(): Promise<void> {
    if (this.keys.partitionsToReplay === 0) return Promise.resolve();
    return new Promise((resolve, reject) => {
      this.waitingForAll.push({ resolve, reject });
      this.resume();
    });
  }

  /** Like `catchUpAll`, but retries failed partitions until they succeed. It may never resolve after `stop`. */
  async finish(): Promise<void> {
    for (;;) {
      try {
        await this.catchUpAll();
        return;
      } catch {
        await sleep(this.timers, RETRY_MS);
        if (this.stopped) return new Promise(() => {});
      }
    }
  }

  /** Stops the replay after the current partition. The remaining records stay in the journal for the next start. */
  async stop(): Promise<void> {
    this.stopped = true;
    while (this.running) await new Promise<void>((resolve) => this.timers.endOfTick(resolve));
  }

  private resume(): void {
    if (!this.running) void this.run();
  }

  private async run(): Promise<void> {
    this.running = true;
    // Partitions are replayed in ring order, which is also the order in which a checkpoint writes their keys.
    const all = this.pendingPartitions.sort((a, b) => b.db.index - a.db.index || b.partition - a.partition);
    this.pendingPartitions = [];
    let failure: unknown = null;
    let began = this.clock.monotonic();
    while (!this.stopped) {
      const part = this.wanted.shift() ?? (this.waitingForAll.length > 0 ? all.pop() : undefined);
      if (part === undefined) break;
      const { pendingReplay } = part.db.shards[part.partition];
      if (pendingReplay === null) continue;
      const waiting = () => {
        const list = this.waiting.get(pendingReplay) ?? [];
        this.waiting.delete(pendingReplay);
        return list;
      };
      try {
        await this.apply(part, pendingReplay);
        for (const w of waiting()) w.resolve();
      } catch (error) {
        failure = error;
        this.pendingPartitions.push(part);
        this.log.error(
          { db: part.db.index, partition: part.partition, error: String(error) },
          "the journal can't be replayed for a partition: its keys are unavailable and no checkpoint runs until a retry succeeds; check the disk",
        );
        for (const w of waiting()) w.reject(error);
      }
      const now = this.clock.monotonic();
      if (now - began < SLICE_MS) continue;
      this.ms += now - began;
      await new Promise<void>((resolve) => this.timers.endOfTick(resolve));
      began = this.clock.monotonic();
    }
    this.ms += this.clock.monotonic() - began;
    pushAll(this.pendingPartitions, all);
    this.running = false;
    this.release();
    for (const w of this.waitingForAll.splice(0)) {
      if (this.keys.partitionsToReplay === 0) w.resolve();
      else w.reject(failure ?? new GrammeError('IO', 'the store is closed'));
    }
  }

  private async apply({ db, partition }: PendingPartition, behind: PendingReplay): Promise<void> {
    if (behind.failure !== undefined) throw behind.failure;
    // Each partition is checked separately, because an interrupted checkpoint may have written only some of them.
    const hasNoRows = behind.complete || (await this.keyCache.partitions.hasNoRows(db, partition));
    const whole = { places: behind.places, end: POSITIONS, rows: new Map(), found: [] };
    for await (const piece of hasNoRows ? [whole] : this.readPieces(db, behind))
      this.applyPiece({ db, partition }, behind, piece, hasNoRows);
  }

  private applyPiece({ db, partition }: PendingPartition, behind: PendingReplay, piece: Piece, hasNoRows: boolean) {
    const isDamaged = this.damage.mayHideKeysOf(db, partition);
    const complete = hasNoRows && !isDamaged;
    const shard = behind.keysBeforeFlush ?? db.shards[partition];
    this.keys.residents.showShard(db, partition, shard);
    shard.pendingReplay = null;
    // The piece has the row of every key to which a record applies. So while the records are applied, a key that is not
    // in memory counts as missing.
    shard.complete = true;
    try {
      for (const o of piece.found) {
        if (shard.has(o.key)) continue;
        if (o.state?.absent) this.keyCache.leafCache.adopt(o);
        this.keys.listener.onLoaded?.(o);
        this.keys.residents.addPackedIfPossible(shard, o);
      }
      this.keys.scope.withLeavesAtHand(() => this.applier.applyAll(db, piece.places, piece.rows, isDamaged));
      this.events += piece.places.length;
      shard.complete = complete;
      this.shedLeaves(shard, piece.rows);
      behind.replayedBelow = piece.end;
      if (piece.end === POSITIONS) this.keys.partitionsToReplay--;
      else if (behind.keysBeforeFlush === null) shard.pendingReplay = behind;
      else this.keys.residents.hideShard(db, partition).pendingReplay = behind;
    } catch (error) {
      // A partly replayed partition must not be visible, so it is emptied and awaits its replay again.
      // That loses the effect of earlier records, which only the next start can apply again.
      const failure = behind.keysBeforeFlush === null && behind.replayedBelow === 0 ? undefined : error;
      this.keys.residents.clearShard(db, partition, false).pendingReplay = {
        ...behind,
        keysBeforeFlush: null,
        failure,
      };
      throw error;
    }
  }

  /** Unloads the unchanged leaves of replayed keys if memory is filling up, as the node had done while it ran. */
  private shedLeaves(shard: Shard, rows: RowPlaces): void {
    const { leafCache, objectLimit } = this.keyCache;
    if (this.keys.accounts.objectBytes <= objectLimit * WHOLE_SHARE) return;
    for (const [key, first] of rows) {
      const o = first === NO_POSITION ? undefined : shard.objects.get(key);
      if (o && leafCache.hasLeavesToShed(o) && this.damage.rowsReplacedBy(o).length === 0) leafCache.shed(o, o.cost);
    }
  }

  /**
   * Yields a partition's remaining pieces, each of which must be applied before the next is read. The rows of a whole
   * partition may not fit into memory, for example if its records delete large values.
   */
  private async *readPieces(db: Database, behind: PendingReplay): AsyncGenerator<Piece> {
    const { places, keysBeforeFlush } = behind;
    const { groups } = this.keys;
    const block = this.blocks.cursor();
    const all = places.map((place) => {
      const at = block.seek(place);
      const key = keyAt(this.record, block.buf, at);
      return positionOf(groups.slotOf(key), key);
    });
    const positions = all.toSorted().filter((pos, i, sorted) => pos >= behind.replayedBelow && pos !== sorted[i - 1]);
    const lastPlaces = new Float64Array(positions.length);
    for (let i = 0; i < all.length; i++)
      if (all[i] >= behind.replayedBelow) lastPlaces[firstAt(positions, all[i])] = places[i];
    const placesAt = (pos: number) => places.filter((_, i) => all[i] === pos);
    const recordsOf = (row: KeyRow) => this.recordsOf(row, placesAt(row.pos));
    const placesBelow = (end: number) => places.filter((_, i) => all[i] >= behind.replayedBelow && all[i] < end);
    let [rows, found, bytes, lastPos] = [new Map<string, number>(), [] as StoredKey[], 0, 0];
    const read = readForReplay(this.engine, this.keyCache, db, positions, keysBeforeFlush?.objects, recordsOf);
    for await (const [row, o] of read) {
      if (o === null || isMisplaced(row, groups)) this.damage.noteDamagedRow(row);
      else if (o.flags & ROW_EXISTS) {
        if (row.pos > lastPos && BATCH_BYTES.isExceededBy(bytes)) {
          yield { places: placesBelow(row.pos), end: row.pos, rows, found };
          [rows, found, bytes] = [new Map(), [], 0];
        }
        const first = row.position === undefined ? NO_POSITION : this.blocks.placeOf(row.position);
        rows.set(row.key, first);
        if (first <= lastPlaces[firstAt(positions, row.pos)]) found.push(o);
        bytes += o.estimateBytes();
        lastPos = row.pos;
      }
    }
    yield { places: placesBelow(POSITIONS), end: POSITIONS, rows, found };
  }

  /** Yields those of the records at these places that belong to the row's key, and that the row does not include. */
  private *recordsOf({ key, position }: KeyRow, places: Float64Array): Iterable<JournalRecord | null> {
    const block = this.blocks.cursor();
    const first = this.blocks.placeOf(position!);
    for (const place of places) {
      const at = block.seek(place);
      if (place >= first && keyAt(this.record, block.buf, at) === key) yield readRecord(new ByteReader(block.buf, at));
    }
  }
}
