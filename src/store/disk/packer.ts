/**
 * Converts idle keys from JavaScript objects into *packed records*, which are bytes outside of the heap. This runs in
 * the background, and keeps the heap small and garbage collection short.
 */

import { tunable } from '../../base/tunable.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { Database } from '../keyspace/database.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { Shard } from '../memory/shard.ts';
import type { StoredKey } from '../memory/stored-key.ts';

/** The part of `Unloader` that the packer uses. */
interface UnloaderView {
  unloadObject(db: Database, shard: Shard, o: StoredKey, isIdle: boolean): void;
  noteObject(o: StoredKey): void;
  onPackRoundEnd(): void;
}

/** One step of packing normally examines this many objects, in at most this many partitions. */
const PACK_STEP_OBJECTS = tunable('pack-step-keys', 500, 1);
const PACK_STEP_SHARDS = tunable('pack-step-shards', 64, 2);
/**
 * An object is packed after `PACK_IDLE_SECONDS` without a use. The shorter time applies while all objects together take
 * more than `MANY_OBJECTS_BYTES`.
 */
export const PACK_IDLE_SECONDS = 10;
const PACK_MANY_IDLE_SECONDS = 2;
const MANY_OBJECTS_BYTES = tunable('pack-many-bytes', 64 * 1024 * 1024, 1024);

/**
 * After a round over all objects, the walk rests for this share of the idle time. Objects that can never be packed,
 * such as tombstones, would otherwise be examined over and over, with several cache misses each.
 */
const REST_SHARE = 1 / 2;

export class Packer {
  private packHand = 0;
  /** Iterates over the objects of the partition that is being packed. */
  private packIterator: IterableIterator<StoredKey> | null = null;
  private packShard: Shard | null = null;
  /** The last second in which compacting the packed records had nothing left to do. It rests until the next second. */
  private tidySeconds = 0;
  /** The second in which the walk last returned to the first partition. */
  private roundSeconds = 0;
  private readonly keys: Keyspace;
  private readonly unloader: UnloaderView;

  constructor(keys: Keyspace, unloader: UnloaderView) {
    this.keys = keys;
    this.unloader = unloader;
  }

  /**
   * Packs small collections and idle strings, and compacts the packed records. Objects that can't be packed are
   * unloaded if the objects exceed `objectLimit`. The store calls this every few ms.
   */
  step(objectLimit: number, packIdleSeconds: number): void {
    const { keys } = this;
    // New objects come first, because `COPY`, `RESTORE` and repairs create them faster than the walk below finds them.
    for (const o of keys.residents.newObjects.splice(0)) {
      const shard = keys.shard(keys.databases[o.db], o.slot);
      if (o.isBetterPacked && shard.objects.get(o.key) === o) keys.residents.repack(shard, o);
    }
    keys.dirtyLists.freeDeadRecords();
    if (keys.scope.seconds !== this.tidySeconds && !keys.packed.compact()) this.tidySeconds = keys.scope.seconds;
    const { databases, partitions } = keys;
    const isMany =
      MANY_OBJECTS_BYTES.isExceededBy(keys.accounts.objectBytes) || keys.accounts.objectBytes > objectLimit / 2;
    const isAboveLimit = () => keys.accounts.objectBytes + keys.accounts.reservedBytes > objectLimit;
    const isTooMany = isAboveLimit();
    const idleSeconds = isTooMany ? 0 : isMany ? Math.min(PACK_MANY_IDLE_SECONDS, packIdleSeconds) : packIdleSeconds;
    if (Math.abs(keys.scope.seconds - this.roundSeconds) < idleSeconds * REST_SHARE) return;
    const most = (isTooMany ? 4 : isMany ? 2 : 1) * PACK_STEP_OBJECTS.value;
    let looked = 0;
    // The bound keeps one step from examining the same objects repeatedly when there are few partitions.
    const shards = PACK_STEP_SHARDS.cap(partitions + databases.length);
    for (let n = 0; n < shards && !PACK_STEP_OBJECTS.countIf(looked >= most);) {
      const db = databases[Math.floor(this.packHand / partitions) % databases.length];
      if (db.keys === 0) {
        this.moveHand(Math.floor(this.packHand / partitions + 1) * partitions);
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
          // A tombstone is never packed, and nothing reads it.
          if (o.type === NONE && !isMany && !isTooMany) continue;
          // A read may have built an index, which the account would otherwise miss until the next write.
          if (o.state !== null || o.bytes !== null) keys.accounts.updateBytes(o);
          if (isMany) this.unloader.noteObject(o);
          const { cost } = o;
          const idle = keys.scope.seconds - o.used;
          if (idle < idleSeconds && !o.isBetterPacked) continue;
          keys.residents.repack(shard, o);
          // The object was packed. Copying its value took time, so each KiB counts as one more object.
          if (o.cost === 0) looked += cost >> 10;
          // Only an idle object is unloaded whole, because a command may be waiting to use a key that was just loaded.
          else if (isTooMany && isAboveLimit())
            this.unloader.unloadObject(db, shard, o, idle >= PACK_MANY_IDLE_SECONDS);
          continue;
        }
      }
      this.packIterator = null;
      this.packShard = null;
      this.moveHand(this.packHand + 1);
      n++;
    }
  }

  /** Moves the walk to a shard, which is numbered across all databases. The round ends after the last shard. */
  private moveHand(shard: number): void {
    const { databases, partitions, scope } = this.keys;
    this.packHand = shard % (databases.length * partitions);
    if (this.packHand > 0) return;
    this.roundSeconds = scope.seconds;
    this.unloader.onPackRoundEnd();
  }
}
