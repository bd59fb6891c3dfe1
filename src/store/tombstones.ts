/**
 * Finds the tombstones of a partition, in memory and on disk, and deletes them. `cluster/repair/tombstone-gc` decides
 * when a tombstone may be deleted.
 *
 * No index lists the rows that are tombstones. So each search reads the next few rows of the partition, and reads larger
 * pages for as long as it keeps finding tombstones, up to once round the partition.
 */

import { tunable } from '../base/tunable.ts';
import { isTombstone } from '../crdt/collections/head.ts';
import { NONE } from '../crdt/core/kinds.ts';
import { partitionRange } from '../merkle/tree.ts';
import { readRange } from './disk/pages.ts';
import { decodeRow } from './disk/rows.ts';
import type { Database, KeyPlace } from './keyspace/database.ts';
import type { StoredKey } from './memory/stored-key.ts';
import type { Store } from './store.ts';

/** The sizes of the first and of the largest page of rows that a search reads. */
const FEW_ROWS = tunable('tombstone-first-page-rows', 32, 1);
const MAX_ROWS = tunable('tombstone-page-rows', 2048, 1);

export interface Tombstone extends KeyPlace {
  /** The hash of the tombstone's causal context. */
  hash: number;
}

function isOld(o: StoredKey, horizon: number): boolean {
  if (o.type !== NONE || o.highestTimestamp() > horizon || o.contextHash() === 0) return false;
  return o.state === null || (isTombstone(o.state) && o.state.rememberedRemovals === null);
}

export class Tombstones {
  private readonly store: Store;
  /** The ring position at which the next search of the rows begins, by `db:partition`. */
  private readonly scanPositions = new Map<string, number>();

  constructor(store: Store) {
    this.store = store;
  }

  /**
   * Yields the partition's tombstones with no timestamp above `horizon`: all in memory, and those on disk for as long as
   * the search keeps finding some. The last list, which may be empty, is the generator's result.
   */
  async *find(p: number, horizon: number): AsyncGenerator<Tombstone[], Tombstone[]> {
    let found = this.inMemory(p, horizon);
    for (const db of this.store.keys.databases) {
      if (db.shards[p].complete) continue;
      for await (const page of this.onDisk(db, p, horizon)) {
        found = found.concat(page);
        if (!MAX_ROWS.isReachedBy(found.length)) continue;
        yield found;
        found = [];
      }
    }
    return found;
  }

  private inMemory(p: number, horizon: number): Tombstone[] {
    const found: Tombstone[] = [];
    // Only objects are searched, because a packed key is never a tombstone.
    for (const db of this.store.keys.databases)
      for (const o of db.shards[p].objects.values())
        if (isOld(o, horizon)) found.push({ db, key: o.key, slot: o.slot, hash: o.contextHash() });
    return found;
  }

  /** Yields the tombstones of each page of rows, until a page has none or the search is back where it began. */
  private async *onDisk(db: Database, p: number, horizon: number): AsyncGenerator<Tombstone[]> {
    const { engine, keys } = this.store;
    const { first, span } = partitionRange(p, keys.partitions);
    const hand = `${db.index}:${p}`;
    const start = this.scanPositions.get(hand) ?? first;
    let most = Math.min(FEW_ROWS.value, MAX_ROWS.value);
    for (let [at, end] of [
      [start, first + span],
      [first, start],
    ])
      while (at < end) {
        const { rows, next } = await readRange(engine, db.index, at, end, most);
        const isCutShort = FEW_ROWS.countIf(next < end);
        at = isCutShort ? next : end;
        this.scanPositions.set(hand, at);
        const found: Tombstone[] = [];
        for (const row of rows) {
          // A damaged row is left to other readers to report.
          const o = row.spread || db.shards[p].has(row.key) ? null : decodeRow(keys, row, null);
          if (o !== null && isOld(o, horizon)) found.push({ ...this.store.placeOf(db, o.key), hash: o.contextHash() });
        }
        if (found.length > 0) yield found;
        else if (isCutShort) return;
        most = MAX_ROWS.cap(2 * most);
      }
  }

  /** Returns the hash of a key's context, 0 if this node knows nothing of the key, or -1 if it may be on disk only. */
  hashOf({ db, key, slot }: KeyPlace): number {
    const { keys } = this.store;
    return keys.isResident(db, key, slot) ? (keys.shard(db, slot).peek(key)?.contextHash() ?? 0) : -1;
  }

  /** Deletes a tombstone. Returns false, and does nothing, if the key has changed or has left memory. */
  drop({ db, key, slot, hash }: Tombstone): boolean {
    const { keys } = this.store;
    const o = keys.shard(db, slot).objects.get(key);
    if (o === undefined || o.type !== NONE || o.contextHash() !== hash) return false;
    keys.remoteEvents.forgetKey(db, o);
    // The object stays in memory until its row is deleted, and a busy node's next full checkpoint is minutes away.
    keys.expiredToCheckpoint.push(o);
    return true;
  }
}
