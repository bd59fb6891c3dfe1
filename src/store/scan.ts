/**
 * Iterates over a database in order of ring position, for `SCAN`, `KEYS`, `RANDOMKEY` and `DYNAMO SIBLINGS`.
 *
 * A cursor is a ring position. A scan finds every key that exists from its start to its end. Keys that share a position
 * are always returned in the same step.
 *
 * A partition that is completely in memory is scanned there. Any other partition is loaded first if memory has room.
 * Otherwise its rows are read and merged with the keys in memory, which may be newer. Their keys stay on disk, so that a
 * scan pushes no key out of memory.
 */

import { SCAN_DISK_ROWS, SCAN_MAX_PARTITIONS } from '../base/limits.ts';
import { tunable } from '../base/tunable.ts';
import { NONE, REGISTER, STRING } from '../crdt/core/kinds.ts';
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
import type { SortedKeys } from './memory/key-order.ts';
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

export interface TypedStep extends ScanStep {
  /** The type of each key. The scanner gives `NONE` where a row does not show it, because the key is large or damaged. */
  types: number[];
}

/** Which keys a scan lists: all live keys, or only the keys for which `DGET` returns several values. */
export type Sought = 'live' | 'siblings';

/** The keys that a step has found so far, and the number of live keys that it has examined. */
interface Progress {
  keys: string[];
  types: number[];
  looked: number;
}

/** The type of a key that the scan lists, or null for a key that it leaves out. */
type Verdict = number | null;

/** Ends the scan of a shard. */
function leave(shard: Shard, sorted: SortedKeys): void {
  if (MAX_KEPT_NAMES.isExceededBy(sorted.size)) shard.discardOrder();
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
  ): TypedStep | Promise<TypedStep> {
    const progress: Progress = { keys: [], types: [], looked: 0 };
    const { keys, types } = progress;
    if (cursor < 0 || cursor >= POSITIONS) return { keys, types, cursor: 0 };
    let at = cursor;
    for (let steps = 0; !SCAN_MAX_PARTITIONS.isReachedBy(steps); steps++) {
      const partition = this.keys.partitionOf(slotOfPosition(at));
      const shard = db.shards[partition];
      if (wanted !== undefined && !wanted(partition)) {
        at = this.partitionEnd(partition);
        if (at >= POSITIONS) return { keys, types, cursor: 0 };
        continue;
      }
      if (!shard.complete) {
        if (this.damage.fileError !== null) return Promise.reject(this.damage.fileError);
        // The keys found in memory so far make a reply, so this step does not wait for the disk.
        if (progress.looked > 0) return { keys, types, cursor: at };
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
      if (at >= POSITIONS) return { keys, types, cursor: 0 };
      if (progress.looked >= count) break;
    }
    return { keys, types, cursor: at };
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
      if (isLive && this.isSought(shard, name, sought)) {
        progress.keys.push(name);
        progress.types.push(this.typeIn(shard, name));
      }
      return true;
    });
    if (next < 0) leave(shard, sorted);
    return next;
  }

  private async stepOnDisk(
    db: Database,
    partition: number,
    at: number,
    count: number,
    wanted: ((partition: number) => boolean) | undefined,
    sought: Sought,
  ): Promise<TypedStep> {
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
    const found = new Map<string, number>();
    const note = (name: string, type: Verdict) => (type === null ? found.delete(name) : found.set(name, type));
    const inMemory = (name: string): Verdict =>
      keys.isLiveIn(shard, name) && this.isSought(shard, name, sought) ? this.typeIn(shard, name) : null;
    const onDisk = (row: KeyRow) => (sought === 'live' ? this.liveTypeOf(row) : this.siblingsTypeOf(row));
    for (const row of this.damage.withoutDeletedRows(rows)) {
      const type = shard.has(row.key) ? inMemory(row.key) : onDisk(row);
      note(row.key, type instanceof Promise ? await type : type);
    }
    for (const name of sorted.between(at, upTo)) {
      if (!shard.has(name)) {
        shard.discardOrder();
        return this.step(db, at, count, wanted, sought);
      }
      note(name, inMemory(name));
    }
    if (upTo >= end) leave(shard, sorted);
    return { keys: [...found.keys()], types: [...found.values()], cursor: upTo >= POSITIONS ? 0 : upTo };
  }

  private typeIn(shard: Shard, name: string): number {
    const address = shard.recordOf(name);
    return address === NOT_PACKED ? shard.objects.get(name)!.type : this.keys.packed.type(address);
  }

  /** Decides whether the row of a key that is not in memory holds a live value. */
  private liveTypeOf(row: KeyRow): Verdict | Promise<Verdict> {
    if (!row.spread) return this.decodeLiveType(row, null);
    // The row's expiry time is that of its earliest part, so the rest of the key may still be live.
    if (row.deadline === 0 || row.deadline > this.keys.scope.now) return NONE;
    return readOutline(this.engine, row).then((entries) => this.decodeLiveType(row, entries));
  }

  /** A damaged key counts as live. */
  private decodeLiveType(row: KeyRow, entries: SpreadState | null): Verdict {
    const o = decodeRow(this.keys, row, entries);
    if (o === null) return NONE;
    return this.keys.isLive(o) ? o.type : null;
  }

  /** Returns true if a live key in memory matches `sought`. */
  private isSought(shard: Shard, name: string, sought: Sought): boolean {
    if (sought === 'live') return true;
    const address = shard.recordOf(name);
    if (address !== NOT_PACKED && this.keys.packed.siblingCount(address) === 1) return false;
    return this.hasSiblings(shard.peek(name) ?? null);
  }

  /** Decides whether a row has siblings, which only a string can have. */
  private siblingsTypeOf(row: KeyRow): Verdict | Promise<Verdict> {
    const verdict = (hasSiblings: boolean) => (hasSiblings ? STRING : null);
    if (row.spread) return this.spreadHasSiblings(row).then(verdict);
    return verdict(this.hasSiblings(decodeRow(this.keys, row, null)));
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
