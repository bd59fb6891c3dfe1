/**
 * The base class for scans that measure this node's live keys, whether they are packed records, objects or rows on
 * disk.
 *
 * A scan has no side effects: no key is cached, unpacked or counted as used. It works in slices of one millisecond, so
 * a key that changes its form between slices may be missed or visited twice.
 */

import { tunable } from '../../base/tunable.ts';
import type { SpreadState } from '../../crdt/state/encoding.ts';
import { type BasicPorts, sleep } from '../../ports/clock.ts';
import type { KeyRow } from '../../ports/engine.ts';
import { firstPositionOfSlot } from '../../ring/position.ts';
import { SLOTS } from '../../ring/slots.ts';
import { readRange } from '../../store/disk/pages.ts';
import { decodeRow } from '../../store/disk/rows.ts';
import type { Database } from '../../store/keyspace/database.ts';
import type { Shard } from '../../store/memory/shard.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';

/** The length of a slice of work, and of the pause after it, in ms. */
const SLICE_MS = 1;
/** While keys in memory are scanned, the clock is checked once for this many keys. */
const SLICE_KEYS = tunable('key-walk-slice-keys', 128, 1);
/** The most rows that are read at once. */
const PAGE_ROWS = tunable('key-walk-page-rows', 128, 1);

export interface WalkDeps extends Pick<BasicPorts, 'clock' | 'timers' | 'random'> {
  readonly store: Store;
}

export abstract class KeyWalk {
  /** When the time for the present partition ends, and when the next rest is due, in monotonic ms. */
  protected until = Infinity;
  private restAt: number;
  protected readonly deps: WalkDeps;

  constructor(deps: WalkDeps) {
    this.deps = deps;
    this.restAt = deps.clock.monotonic() + SLICE_MS;
  }

  protected abstract addRecord(address: number): void;
  /** @param row what it was read from, if it is not in memory */
  protected abstract addObject(o: StoredKey, row: KeyRow | null): void;
  /** A key on disk whose entries have rows of their own. */
  protected abstract addSpread(row: KeyRow): Promise<void>;

  /** Returns false if the time was not enough. */
  protected async walk(db: Database, p: number): Promise<boolean> {
    const { keys } = this.deps.store;
    if (db.shards[p].pendingReplay !== null) await keys.catchUp(db, p);
    const shard = db.shards[p];
    // A flush replaces the shard, which makes the records of the old shard invalid.
    const goesOn = async () => (await this.rest()) && db.shards[p] === shard;
    let n = 0;
    for (const address of shard.records.values()) {
      if (keys.isLiveRecord(address)) this.addRecord(address);
      if (SLICE_KEYS.countIf(++n % SLICE_KEYS.value === 0) && !(await goesOn())) return false;
    }
    for (const o of shard.objects.values()) {
      if (keys.isLive(o)) this.addObject(o, null);
      if (SLICE_KEYS.countIf(++n % SLICE_KEYS.value === 0) && !(await goesOn())) return false;
    }
    if (!shard.complete) return this.walkRows(db, p, shard);
    await this.rest();
    return true;
  }

  private async walkRows(db: Database, p: number, shard: Shard): Promise<boolean> {
    const { keys, engine, damage } = this.deps.store;
    const [first, end] = [p, p + 1].map((x) => firstPositionOfSlot((x * SLOTS) / keys.partitions));
    for (let at = first; ;) {
      if (damage.fileError !== null) throw damage.fileError;
      const { rows, next } = await readRange(engine, db.index, at, end, PAGE_ROWS.value);
      for (const row of damage.withoutDeletedRows(rows)) {
        if (db.shards[p] !== shard) return false;
        if (shard.has(row.key)) continue;
        if (row.spread) await this.addSpread(row);
        else this.addRow(row);
        if (this.deps.clock.monotonic() >= this.restAt && !(await this.rest())) return false;
      }
      if (!PAGE_ROWS.countIf(next < end)) return true;
      if (!(await this.rest())) return false;
      at = next;
    }
  }

  /** Lets clients have their turn if that is due. Returns false when the time is over. */
  private async rest(): Promise<boolean> {
    const { clock, timers } = this.deps;
    if (clock.monotonic() >= this.restAt) {
      await sleep(timers, SLICE_MS);
      this.restAt = clock.monotonic() + SLICE_MS;
    }
    return clock.monotonic() < this.until;
  }

  protected addRow(row: KeyRow, entries: SpreadState | null = null): void {
    const { keys } = this.deps.store;
    // A damaged row is skipped here. The background scrub reports it.
    const o = decodeRow(keys, row, entries);
    if (o !== null && keys.isLive(o)) this.addObject(o, row);
  }
}

/**
 * Returns true if the partition may have keys. Its count alone is not enough, because the count may lag after a start,
 * or omit the rows of an older release.
 */
export function mayHaveKeys(db: Database, p: number): boolean {
  return db.keysByPartition[p] > 0 || db.shards[p].pendingReplay !== null || (db.keys > 0 && !db.shards[p].complete);
}
