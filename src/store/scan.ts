/**
 * Iterates over a database in order of ring position, for `SCAN`, `KEYS`, `RANDOMKEY` and `DYNAMO SIBLINGS`.
 *
 * A cursor is a ring position. A scan finds every key that exists from its start to its end. Keys that share a position
 * are always returned in the same step.
 *
 * A partition that is completely in memory is scanned there. Any other partition is loaded first if memory has room.
 * Otherwise its rows are read and merged with the keys in memory, which may be newer.
 */

import { SCAN_DISK_ROWS, SCAN_MAX_PARTITIONS } from '../base/limits.ts';
import { tunable } from '../base/tunable.ts';
import { REGISTER, STRING } from '../crdt/core/kinds.ts';
import type { SpreadState } from '../crdt/state/encoding.ts';
import { liveSiblings } from '../crdt/strings/register.ts';
import type { Engine, KeyRow } from '../ports/engine.ts';
import { firstPositionOfSlot, POSITIONS, slotOfPosition } from '../ring/position.ts';
import { SLOTS } from '../ring/slots.ts';
import type { Damage } from './disk/damage.ts';
import { rowBefore } from './disk/leaf-rows.ts';
import { readRange } from './disk/pages.ts';
import type { PartitionLoader } from './disk/partition-loader.ts';
import { decodeRow, readEntries, readOutline } from './disk/rows.ts';
import type { Database } from './keyspace/database.ts';
import type { Keyspace } from './keyspace/keyspace.ts';
import type { Shard } from './memory/shard.ts';
import { NOT_PACKED } from './memory/slab.ts';
import type { StoredKey } from './memory/stored-key.ts';

/** A partition's sorted list of names is discarded after a scan if it is longer than this, to save memory. */
const MAX_KEPT_NAMES = tunable('scan-kept-names', 2000, 1);

export interface ScanStep {
  keys: string[];
  /** The cursor for the next step, or 0 if the scan is complete. */
  cursor: number;
}

/** Which keys a scan lists: all live keys, or only the keys for which `DGET` returns several values. */
export type Sought = 'live' | 'siblings';

/** The keys that a step has found so far, and the number of live keys that it has examined. */
interface Progress {
  found: string[];
  looked: number;
}

export class Scanner {
  private readonly keys: Keyspace;
  private readonly engine: Engine;
  private readonly partitions: PartitionLoader;
  private readonly damage: Damage;

  constructor(keys: Keyspace, engine: Engine, partitions: PartitionLoader, damage: Damage) {
    this.keys = keys;
    this.engine = engine;
    this.partitions = partitions;
    this.damage = damage;
  }

  private partitionEnd(partition: number): number {
    return firstPositionOfSlot((partition + 1) * (SLOTS / this.keys.partitions));
  }

  /**
   * Examines about `count` live keys from `cursor` on, and returns those that match `sought`. The result is a promise
   * only if the step has to wait for the disk or the replay.
   * @param wanted selects the partitions to scan. The default is all partitions
   */
  step(
    db: Database,
    cursor: number,
    count: number,
    wanted?: (partition: number) => boolean,
    sought: Sought = 'live',
  ): ScanStep | Promise<ScanStep> {
    const found: string[] = [];
    const progress: Progress = { found, looked: 0 };
    if (cursor < 0 || cursor >= POSITIONS) return { keys: found, cursor: 0 };
    let at = cursor;
    for (let steps = 0; !SCAN_MAX_PARTITIONS.isReachedBy(steps); steps++) {
      const partition = this.keys.partitionOf(slotOfPosition(at));
      const shard = db.shards[partition];
      if (wanted !== undefined && !wanted(partition)) {
        at = this.partitionEnd(partition);
        if (at >= POSITIONS) return { keys: found, cursor: 0 };
        continue;
      }
      if (!shard.complete) {
        if (this.damage.fileError !== null) return Promise.reject(this.damage.fileError);
        // The keys found in memory so far make a reply, so this step does not wait for the disk.
        if (progress.looked > 0) return { keys: found, cursor: at };
        if (shard.pendingReplay !== null)
          return this.keys.catchUp(db, partition).then(() => this.step(db, at, count, wanted, sought));
        // A scan that enters a partition at its start will read all of it, so the partition is loaded if there is room.
        if (this.partitions.hasRoom && at === this.partitionEnd(partition - 1))
          return this.partitions
            .loadPartition(db, partition)
            .then((isHere) =>
              isHere
                ? this.step(db, at, count, wanted, sought)
                : this.stepOnDisk(db, partition, at, count, wanted, sought),
            );
        return this.stepOnDisk(db, partition, at, count, wanted, sought);
      }
      const next = this.stepInMemory(shard, at, count - progress.looked, sought, progress);
      at = next < 0 ? this.partitionEnd(partition) : next;
      if (at >= POSITIONS) return { keys: found, cursor: 0 };
      if (progress.looked >= count) break;
    }
    return { keys: found, cursor: at };
  }

  /** Adds a shard's keys from position `at` on to `progress`. Returns the next position, or -1 at the shard's end. */
  private stepInMemory(shard: Shard, at: number, count: number, sought: Sought, progress: Progress): number {
    if (shard.size === 0) return -1;
    const sorted = shard.inOrder();
    let taken = 0;
    let last = -1;
    let next = -1;
    sorted.walk(at, (name, place) => {
      const isLive = this.keys.isLiveIn(shard, name);
      if (!isLive && !shard.has(name)) return true;
      if (taken >= count && place !== last) {
        next = place;
        return false;
      }
      taken++;
      last = place;
      if (isLive) progress.looked++;
      if (isLive && this.isSought(shard, name, sought)) progress.found.push(name);
      return true;
    });
    if (next < 0 && MAX_KEPT_NAMES.isExceededBy(sorted.size)) shard.discardOrder();
    return next;
  }

  private async stepOnDisk(
    db: Database,
    partition: number,
    at: number,
    count: number,
    wanted: ((partition: number) => boolean) | undefined,
    sought: Sought,
  ): Promise<ScanStep> {
    const { keys } = this;
    const end = this.partitionEnd(partition);
    const shard = db.shards[partition];
    // The names in memory are taken before the read. Otherwise a key that is checkpointed and unloaded during the read
    // could be missing from both the rows and the names.
    const sorted = shard.inOrder();
    // A disk read costs more than a few extra keys, so a small `count` is raised.
    const most = Math.max(count, SCAN_DISK_ROWS.value);
    const { rows, next: upTo } = await readRange(this.engine, db.index, at, end, most);
    if (db.shards[partition] !== shard || this.damage.fileDamage !== null)
      return this.step(db, at, count, wanted, sought);
    SCAN_DISK_ROWS.countIf(upTo < end);
    const found = new Set<string>();
    const inMemory = (name: string) => keys.isLiveIn(shard, name) && this.isSought(shard, name, sought);
    const onDisk = (row: KeyRow) => (sought === 'live' ? this.rowLives(row) : this.rowHasSiblings(row));
    for (const row of this.damage.withoutDeletedRows(rows)) {
      const counts = shard.has(row.key) ? inMemory(row.key) : onDisk(row);
      if (typeof counts === 'boolean' ? counts : await counts) found.add(row.key);
    }
    for (const name of sorted.between(at, upTo)) {
      if (!shard.has(name)) {
        shard.discardOrder();
        return this.step(db, at, count, wanted, sought);
      }
      if (inMemory(name)) found.add(name);
      else found.delete(name);
    }
    return { keys: [...found], cursor: upTo >= POSITIONS ? 0 : upTo };
  }

  /** Returns true if the row of a key that is not in memory holds a live value. A single node stores no tombstones. */
  private rowLives(row: KeyRow): boolean | Promise<boolean> {
    // The row's expiry time is that of its earliest part, so the rest of the key may still be live.
    const isDue = row.deadline !== 0 && row.deadline <= this.keys.scope.now;
    if (!isDue && (this.keys.isSoleMember || row.spread)) return true;
    if (!row.spread) return this.holdsLive(row, null);
    return readOutline(this.engine, row).then((entries) => this.holdsLive(row, entries));
  }

  /** Decodes a row, and returns true if the key is live. A damaged key counts as live. */
  private holdsLive(row: KeyRow, entries: SpreadState | null): boolean {
    const o = decodeRow(this.keys, row, entries);
    return o === null || this.keys.isLive(o);
  }

  /** Returns true if a live key in memory matches `sought`. */
  private isSought(shard: Shard, name: string, sought: Sought): boolean {
    if (sought === 'live') return true;
    const address = shard.recordOf(name);
    if (address !== NOT_PACKED && this.keys.packed.siblingCount(address) === 1) return false;
    return this.hasSiblings(shard.peek(name) ?? null);
  }

  /** Returns true if a row has siblings. The key is not loaded, so that the scan pushes no other key out of memory. */
  private rowHasSiblings(row: KeyRow): boolean | Promise<boolean> {
    return row.spread ? this.spreadHasSiblings(row) : this.hasSiblings(decodeRow(this.keys, row, null));
  }

  /** Checks a large key for siblings. All its entries are read only if the first two are versions of a string. */
  private async spreadHasSiblings(row: KeyRow): Promise<boolean> {
    const [, second] = await this.engine.entries(row.db, row.pos, row.key, rowBefore(REGISTER), 2);
    return (
      second?.field === REGISTER && this.hasSiblings(decodeRow(this.keys, row, await readEntries(this.engine, row)))
    );
  }

  private hasSiblings(o: StoredKey | null): boolean {
    if (o === null || o.state === null || !this.keys.isLive(o) || o.type !== STRING) return false;
    return liveSiblings(o.state, this.keys.scope.now).length > 1;
  }
}

/**
 * Returns the first live key after a random ring position, wrapping around, or null if there is no live key.
 * @param step runs one step of a scan from a cursor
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
