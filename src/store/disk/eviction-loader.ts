/**
 * Applies an `allkeys-*` eviction policy to keys that are on disk only.
 *
 * Under such a policy only the keys of key groups may be on disk without being in memory. Other keys can be in that
 * state after a start, or because memory was short while this node was not allowed to delete them. They are loaded one
 * partition at a time, and deleted if memory has no room for them.
 */
import type { Log } from '../../ports/log.ts';
import { SLOTS } from '../../ring/slots.ts';
import type { Database } from '../keyspace/database.ts';
import { DIRTY } from '../memory/stored-key.ts';
import type { WritableKeyspace } from '../write/writable-keyspace.ts';
import type { KeyCache } from './key-cache.ts';

export class EvictionLoader {
  private isLoading = false;
  private readonly keys: WritableKeyspace;
  private readonly keyCache: KeyCache;
  private readonly log: Log;

  constructor(keys: WritableKeyspace, keyCache: KeyCache, log: Log) {
    this.keys = keys;
    this.keyCache = keyCache;
    this.log = log;
  }

  /** Loads the next partition that has keys on disk only, and deletes the loaded keys that do not fit. */
  async step(): Promise<void> {
    const { keys, keyCache } = this;
    const { eviction, unloader } = keyCache;
    if (!eviction.appliesToAllKeys || keyCache.partitions.warming || this.isLoading || keys.partitionsToReplay > 0)
      return;
    for (const db of keys.databases) {
      if (db.keys === 0) continue;
      const p = db.shards.findIndex((x, i) => x.hasKeysOnDiskOnly && !x.complete && this.mayEvictFrom(i));
      if (p < 0) continue;
      const shard = db.shards[p];
      const here = new Set(shard.names());
      shard.hasKeysOnDiskOnly = false;
      this.isLoading = true;
      try {
        await this.loadOutsideOfGroups(db, p);
      } catch (error) {
        shard.hasKeysOnDiskOnly = true;
        this.log.warn({ error: String(error) }, 'keys on disk could not be loaded for eviction; this will be retried');
      } finally {
        this.isLoading = false;
      }
      // A flush has replaced the shard during the load.
      if (db.shards[p] !== shard) return;
      unloader.repack();
      for (const name of [...shard.names()]) {
        if (!unloader.isFull) return;
        const o = here.has(name) ? undefined : shard.get(name);
        // A key that a client wrote during the load is in use, and is kept.
        if (o === undefined || o.flags & DIRTY || !eviction.appliesTo(o) || !keys.removals.mayRemove(o.slot)) continue;
        unloader.deleteKey(db, o);
      }
      return;
    }
  }

  /**
   * Returns true if this node may delete keys of the partition. The slot of a key group has rules of its own, so the
   * first slot outside of any group decides.
   */
  private mayEvictFrom(partition: number): boolean {
    const { keys } = this;
    const slots = SLOTS / keys.partitions;
    for (let slot = partition * slots; slot < (partition + 1) * slots; slot++)
      if (keys.groups.at(slot) === null) return keys.removals.mayRemove(slot);
    return false;
  }

  /** Loads a partition's keys except those of key groups, which are never evicted and may be larger than memory. */
  private async loadOutsideOfGroups(db: Database, partition: number): Promise<void> {
    const { keys } = this;
    const skipped = keys.groups.list.map(({ slot }) => slot).filter((slot) => keys.partitionOf(slot) === partition);
    if (skipped.length === 0) {
      await this.keyCache.partitions.loadPartition(db, partition);
      return;
    }
    const slots = SLOTS / keys.partitions;
    let first = partition * slots;
    for (const last of [...skipped.sort((a, b) => a - b), (partition + 1) * slots]) {
      if (first < last) await this.keyCache.partitions.loadSlots(db, first, last);
      first = last + 1;
    }
  }
}
