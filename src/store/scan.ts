/**
 * Walks through a database in order of place, for SCAN, KEYS and RANDOMKEY.
 *
 * A cursor is a place on the ring. A walk finds every key that exists from its start to its end. In a complete
 * partition it reads memory; elsewhere it reads rows, combined with keys that are not folded yet. If there is room, it
 * loads the partitions that it reaches. Keys with the same place are never divided between two steps.
 */
import { SCAN_DISK_ROWS, SCAN_MAX_PARTITIONS } from '../base/limits.ts';
import type { Spread } from '../crdt/core/state.ts';
import type { Engine, KeyRow } from '../ports/engine.ts';
import { firstPositionOfSlot, POSITIONS, slotOfPosition } from '../ring/position.ts';
import { SLOTS } from '../ring/slots.ts';
import type { Damage } from './disk/damage.ts';
import type { KeyCache } from './disk/key-cache.ts';
import { decodeObject, readEntries } from './disk/rows.ts';
import type { Database, Keyspace } from './memory/keyspace.ts';
import { firstAt, type Shard } from './memory/shard.ts';
import { StoredKey } from './memory/stored-key.ts';

/**
 * The sorted view of a partition with more keys than this is dropped when a walk has passed it: it takes much memory.
 */
const MOST_KEPT_NAMES = 2000;

export interface ScanStep {
  keys: string[];
  /** Where to continue; 0 at the end. */
  cursor: number;
}

export class Scanner {
  private readonly keys: Keyspace;
  private readonly engine: Engine;
  private readonly keyCache: KeyCache;
  private readonly damage: Damage;

  constructor(keys: Keyspace, engine: Engine, keyCache: KeyCache, damage: Damage) {
    this.damage = damage;
    this.keys = keys;
    this.engine = engine;
    this.keyCache = keyCache;
  }

  private partitionEnd(partition: number): number {
    return firstPositionOfSlot((partition + 1) * (SLOTS / this.keys.partitions));
  }

  /**
   * Returns about `count` live keys from `cursor` on, directly if memory is enough, otherwise as a promise.
   * @param wanted the partitions to walk through; all by default
   */
  step(
    db: Database,
    cursor: number,
    count: number,
    wanted?: (partition: number) => boolean,
  ): ScanStep | Promise<ScanStep> {
    const found: string[] = [];
    if (cursor < 0 || cursor >= POSITIONS) return { keys: found, cursor: 0 };
    let at = cursor;
    for (let steps = 0; steps < SCAN_MAX_PARTITIONS; steps++) {
      const partition = this.keys.partitionOf(slotOfPosition(at));
      const shard = db.shards[partition];
      if (wanted !== undefined && !wanted(partition)) {
        at = this.partitionEnd(partition);
        if (at >= POSITIONS) return { keys: found, cursor: 0 };
        continue;
      }
      if (!shard.complete) {
        if (this.damage.fileError !== null) return Promise.reject(this.damage.fileError);
        // the keys found in memory are enough for one reply
        if (found.length > 0) return { keys: found, cursor: at };
        if (shard.behind !== null) return this.keys.catchUp(db, partition).then(() => this.step(db, at, count, wanted));
        // a walk that reaches a partition needs all of it
        if (this.keyCache.hasRoom && at === this.partitionEnd(partition - 1))
          return this.keyCache
            .loadPartition(db, partition)
            .then((isHere) =>
              isHere ? this.step(db, at, count, wanted) : this.stepOnDisk(db, partition, at, count, wanted),
            );
        return this.stepOnDisk(db, partition, at, count, wanted);
      }
      const next = this.stepInMemory(shard, at, count - found.length, found);
      at = next < 0 ? this.partitionEnd(partition) : next;
      if (at >= POSITIONS) return { keys: found, cursor: 0 };
      if (found.length >= count) break;
    }
    return { keys: found, cursor: at };
  }

  /** Adds keys from `at` on. Returns where to continue, or -1 at the end of the partition. */
  private stepInMemory(shard: Shard, at: number, count: number, found: string[]): number {
    if (shard.size === 0) return -1;
    const view = shard.inOrder();
    const { names, places } = view;
    let taken = 0;
    for (let i = firstAt(places, at); i < names.length; i++) {
      if (taken >= count && places[i] !== places[i - 1]) return places[i];
      taken++;
      if (this.keys.livesIn(shard, names[i])) found.push(names[i]);
    }
    if (names.length > MOST_KEPT_NAMES) shard.sorted = null;
    return -1;
  }

  private async stepOnDisk(
    db: Database,
    partition: number,
    at: number,
    count: number,
    wanted?: (partition: number) => boolean,
  ): Promise<ScanStep> {
    const { keys } = this;
    const end = this.partitionEnd(partition);
    const shard = db.shards[partition];
    // taken before the read: a key that is folded and leaves memory during the read might be missing in both
    const { names, places } = shard.inOrder();
    // reading from disk takes longer than a few more keys
    const most = Math.max(count, SCAN_DISK_ROWS);
    const rows = await this.engine.range(db.index, at, end, most);
    if (db.shards[partition] !== shard || this.damage.file !== null) return this.step(db, at, count, wanted);
    const upTo = rows.length >= most ? rows[rows.length - 1].pos + 1 : end;
    const found = new Set<string>();
    for (const row of this.damage.listed(rows)) {
      const lives = shard.has(row.key) ? keys.livesIn(shard, row.key) : this.rowLives(row);
      if (typeof lives === 'boolean' ? lives : await lives) found.add(row.key);
    }
    for (let i = firstAt(places, at); i < names.length && places[i] < upTo; i++) {
      const name = names[i];
      if (!shard.has(name)) return this.step(db, at, count, wanted);
      if (keys.livesIn(shard, name)) found.add(name);
      else found.delete(name);
    }
    return { keys: [...found], cursor: upTo >= POSITIONS ? 0 : upTo };
  }

  /** Does the row of a key that is not in memory hold something live? Tombstones of a single node have no rows. */
  private rowLives(row: KeyRow): boolean | Promise<boolean> {
    // some part of it has expired, perhaps not all
    const isDue = row.deadline !== 0 && row.deadline <= this.keys.now;
    if (!isDue && (this.keys.sole || row.spread)) return true;
    if (!row.spread) return this.holdsLive(row, null);
    return readEntries(this.engine, row).then((entries) => this.holdsLive(row, entries));
  }

  private holdsLive(row: KeyRow, entries: Spread | null): boolean {
    const o = new StoredKey(row.key, 0, row.db);
    try {
      decodeObject(this.keys, o, row.state, entries);
    } catch {
      return true;
    }
    return this.keys.isLive(o);
  }
}

/**
 * A live key near a random place, or null if there is none.
 * @param step makes one step of a walk from a cursor
 */
export async function randomKey(
  step: (cursor: number) => ScanStep | Promise<ScanStep>,
  fraction: number,
): Promise<string | null> {
  const start = Math.floor(fraction * POSITIONS);
  for (const [from, to] of [
    [start, POSITIONS],
    [0, start + 1],
  ]) {
    let cursor = from;
    do {
      const { keys, cursor: next } = await step(cursor);
      if (keys.length > 0) return keys[0];
      cursor = next;
    } while (cursor !== 0 && cursor < to);
  }
  return null;
}
