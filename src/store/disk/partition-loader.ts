/**
 * Loads whole partitions into memory, in the background after a start and for work that needs all keys of a partition.
 *
 * A partition whose keys are all in memory is *complete*, so that looking up a missing key needs no disk read. A
 * partition that does not fit gets a Bloom filter of its key names for the same purpose. The filter is built anew when
 * many of its keys have been deleted.
 */

import { CATCHING_UP, START_PAGE_ROWS, type Task } from '../../background/task.ts';
import { RANGE_PAGE_ROWS } from '../../base/limits.ts';
import { partitionRange } from '../../merkle/tree.ts';
import type { Engine, KeyRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { firstPositionOfSlot, POSITIONS, slotOfPosition } from '../../ring/position.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Database, KeyPlace } from '../keyspace/database.ts';
import { BloomFilter } from '../memory/bloom-filter.ts';
import { ITEM_BYTES } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import { type Damage, DamagedKeyError, isMisplaced } from './damage.ts';
import type { Eviction } from './eviction.ts';
import { readRange } from './pages.ts';
import type { RowReads } from './row-reads.ts';
import { highestTimestampOfRow, leafSummaryOfRow } from './rows.ts';

/** The part of `KeyCache` that the loader uses. */
interface Cache {
  readonly limit: number;
  readonly evictions: number;
  readonly eviction: Eviction;
  readonly objectLimit: number;
  readonly isStopped: boolean;
  load(places: KeyPlace[], maxBytes?: number): Promise<void>;
}

/** Keys that no command has requested are loaded only until memory reaches this share of the limit. */
const WARM_SHARE = 0.7;
/** A filter is built from pages of this many names. */
const NAMES_PER_PAGE = 1000;

export class PartitionLoader {
  /** True while `warmUp` runs. */
  warming = false;
  private isRenewing = false;
  /** The second in which `renewFilters` last began. It walks all shards, so it does that once a second. */
  private renewedSeconds = 0;
  private readonly cache: Cache;
  private readonly rows: RowReads;
  private readonly engine: Engine;
  private readonly keys: WritableKeyspace;
  private readonly damage: Damage;
  private readonly log: Log;

  constructor(cache: Cache, rows: RowReads, engine: Engine, keys: WritableKeyspace, damage: Damage, log: Log) {
    this.cache = cache;
    this.rows = rows;
    this.engine = engine;
    this.keys = keys;
    this.damage = damage;
    this.log = log;
  }

  /** True if memory has enough room to load whole partitions ahead of their use. */
  get hasRoom(): boolean {
    return this.keys.accounts.bytes <= this.cache.limit * WARM_SHARE;
  }

  /** Resolves to true if the partition certainly has no rows on disk. */
  async hasNoRows(db: Database, partition: number): Promise<boolean> {
    if (this.damage.fileDamage !== null) return false;
    const { first, span } = partitionRange(partition, this.keys.partitions);
    return (await this.engine.range(db.index, first, first + span, 1)).length === 0;
  }

  /** Loads a whole partition. Resolves to false if it is still incomplete, because of unloading or damage. */
  async loadPartition(db: Database, p: number, task?: Task): Promise<boolean> {
    if (db.shards[p].pendingReplay !== null) await this.keys.catchUp(db, p);
    const shard = db.shards[p];
    if (shard.complete) return true;
    const slots = SLOTS / this.keys.partitions;
    const evictions = this.cache.evictions;
    await this.loadSlots(db, p * slots, (p + 1) * slots, task);
    const isSteady = evictions === this.cache.evictions && this.keys.lock.move === null && db.shards[p] === shard;
    // A partition with damaged keys is never marked complete, or those keys would look missing.
    if (isSteady && !this.damage.mayHideKeysOf(db, p)) {
      shard.complete = true;
      shard.filter = null;
    }
    return db.shards[p].complete;
  }

  /**
   * Loads the keys that survive a flush from another node, because they have writes above its floor. They must be
   * wholly in memory at the flush, since the next checkpoint deletes all rows of the database.
   */
  async loadAbove(db: Database, floor: number): Promise<void> {
    const { keys } = this;
    await keys.catchUpAll();
    const above: KeyPlace[] = [];
    for (let from = db.shards.every((shard) => shard.complete) ? POSITIONS : 0; from < POSITIONS;) {
      const { rows, next } = await readRange(this.engine, db.index, from, POSITIONS, RANGE_PAGE_ROWS.value);
      for (const row of rows)
        if (highestTimestampOfRow(row) > floor) above.push({ db, key: row.key, slot: keys.groups.slotOf(row.key) });
      from = next;
    }
    // A key whose row is damaged can't survive here, and must not hold up the flush.
    const all = () => [
      ...above.filter((place) => !this.damage.mayHideKey(place)),
      ...keys.wholeDatabases.partialAbove(db, floor).map((o) => keys.partialKeys.placeOf(o)),
    ];
    while (!all().every((place) => keys.isAtHand(place)))
      await this.cache.load(all()).catch((error) => {
        if (!(error instanceof DamagedKeyError)) throw error;
      });
  }

  /** Loads the keys of the slots [first, last), page by page. Their partitions must have been replayed. */
  loadSlots(db: Database, first: number, last: number, task?: Task): Promise<void> {
    const end = firstPositionOfSlot(last);
    return this.rows.trackRead(async (read) => {
      for (let from = firstPositionOfSlot(first); from < end;) {
        const most = task?.pieceOf(RANGE_PAGE_ROWS.value, START_PAGE_ROWS) ?? RANGE_PAGE_ROWS.value;
        const { rows, next } = await readRange(this.engine, db.index, from, end, most);
        for (const row of rows) {
          if (task?.mustYield()) await task.turn();
          const shard = db.shards[this.keys.partitionOf(slotOfPosition(row.pos))];
          // A large key takes long to read, so `install` is not called for one that is in memory already.
          if (row.spread && !isMisplaced(row, this.keys.groups) && shard.has(row.key)) await this.completeIfRoom(row);
          else if (!shard.complete)
            await this.rows.install(row, read, this.hasRoomFor(row), this.cache.eviction.appliesToAllKeys);
        }
        RANGE_PAGE_ROWS.countIf(next < end);
        from = next;
      }
    });
  }

  /**
   * Loads the rest of a partial key if memory has room, because commands are faster on a whole key. Errors are ignored
   * here, and are reported to the commands that need the key.
   */
  private async completeIfRoom(row: KeyRow): Promise<void> {
    const place = { db: this.keys.databases[row.db], key: row.key, slot: slotOfPosition(row.pos) };
    if (this.keys.partialKeys.lacks(place) && this.hasRoomFor(row)) await this.cache.load([place]).catch(() => {});
  }

  private hasRoomFor(row: KeyRow): boolean {
    const { accounts } = this.keys;
    const summary = leafSummaryOfRow(row);
    const room = Math.min(
      this.cache.limit * WARM_SHARE - accounts.bytes,
      this.cache.objectLimit * WARM_SHARE - accounts.objectBytes,
    );
    return summary === null || summary.bytes + summary.entries * ITEM_BYTES <= room;
  }

  /** Builds a Bloom filter of a partition's key names, for a partition whose keys don't fit into memory. */
  private async loadKeyNames(db: Database, partition: number): Promise<void> {
    if (db.shards[partition].pendingReplay !== null) await this.keys.catchUp(db, partition);
    const shard = db.shards[partition];
    if (!shard.complete && shard.filter === null) await this.buildFilter(db, partition);
  }

  private buildFilter(db: Database, partition: number): Promise<void> {
    const { keys, engine } = this;
    const shard = db.shards[partition];
    const { first, span } = partitionRange(partition, keys.partitions);
    const [{ groups }, former, filter] = [keys, shard.filter, new BloomFilter()];
    return this.rows.trackRead(async (read) => {
      for (let from = first; !this.cache.isStopped;) {
        const page = await engine.rowNames(db.index, from, first + span, NAMES_PER_PAGE);
        for (const { key } of page) filter.add(key);
        if (page.length === 0) break;
        from = page.at(-1)!.pos + 1;
      }
      if (this.cache.isStopped || keys.lock.move !== null || keys.groups !== groups) return;
      if (db.shards[partition] !== shard || shard.complete || shard.filter !== former) return;
      if (this.damage.mayHideKeysOf(db, partition)) return;
      // A key that is checkpointed and unloaded during this read may be missing from the result, so it is added too.
      for (const key of this.rows.unloadedSince(db, read))
        if (keys.partitionOf(groups.slotOf(key)) === partition) filter.add(key);
      shard.filter = filter;
    });
  }

  /** Builds the stale filters anew, so that they forget the keys whose rows have been deleted. */
  async renewFilters(): Promise<void> {
    const { cache, keys } = this;
    if (this.isRenewing || this.warming || keys.lock.move !== null || keys.scope.seconds === this.renewedSeconds)
      return;
    this.isRenewing = true;
    this.renewedSeconds = keys.scope.seconds;
    try {
      for (const db of keys.databases)
        for (let p = 0; p < db.shards.length && !cache.isStopped; p++)
          if (db.shards[p].filter?.isStale && !this.damage.mayHideKeysOf(db, p)) await this.buildFilter(db, p);
    } catch (error) {
      if (!cache.isStopped)
        this.log.debug({ error: String(error) }, 'a filter of the keys on disk could not be renewed');
    } finally {
      this.isRenewing = false;
    }
  }

  /** Marks the partitions of a database without rows as complete. Resolves to false if the database has rows. */
  private async completeIfEmpty(db: Database): Promise<boolean> {
    if (db.keys > 0 || !this.damage.isEmpty) return false;
    // The key counts are exact, so an empty database needs no loading, unless it has tombstones on disk.
    if (!this.keys.isSoleMember && (await this.engine.range(db.index, 0, POSITIONS, 1)).length > 0) return false;
    for (const shard of db.shards) if (shard.size === 0) shard.complete = true;
    return true;
  }

  /** Loads partitions after a start while memory has room, and builds Bloom filters for the remaining partitions. */
  async warmUp(task: Task): Promise<void> {
    task.backlog = () => 2 * CATCHING_UP;
    this.warming = true;
    let loaded = 0;
    let partly = false;
    try {
      // The empty databases come first, or each look into them would read the disk until the others are loaded.
      const filled: Database[] = [];
      for (const db of this.keys.databases) {
        if (this.cache.isStopped) return;
        if (!(await this.completeIfEmpty(db))) filled.push(db);
      }
      for (const db of filled) {
        for (let p = 0; p < db.shards.length; p++) {
          if (this.cache.isStopped) return;
          if (db.shards[p].complete) continue;
          if (!this.hasRoom) {
            await this.loadKeyNames(db, p);
            partly = true;
            continue;
          }
          await this.loadPartition(db, p, task);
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
      // The store closes its files without waiting for a partition that is half read.
      if (this.cache.isStopped) return;
      this.log.error({ error: String(error) }, 'loading keys after the start has failed; the rest are read on demand');
    } finally {
      this.warming = false;
    }
  }
}
