/** Turns objects into packed records in the background, so that the JavaScript heap stays small. */
import type { Database } from '../keyspace/database.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { Shard } from '../memory/shard.ts';
import type { StoredKey } from '../memory/stored-key.ts';

/** One step of packing looks at this many objects, in at most this many partitions. */
const PACK_STEP_OBJECTS = 500;
const PACK_STEP_SHARDS = 64;
/**
 * Objects are packed when they have not been used for this many seconds, and sooner if all of them take more than this
 * many bytes.
 */
export const PACK_IDLE_SECONDS = 10;
const PACK_MANY_IDLE_SECONDS = 2;
const MANY_OBJECTS_BYTES = 64 * 1024 * 1024;

/** Frees the memory of an object, or some of it. */
type MakeRoom = (db: Database, shard: Shard, o: StoredKey, isIdle: boolean) => void;

export class Packer {
  private packHand = 0;
  /** Iterates over the objects of the partition that is being packed. */
  private packIterator: IterableIterator<StoredKey> | null = null;
  private packShard: Shard | null = null;
  /** When no memory was left to free. */
  private tidySeconds = 0;
  private readonly keys: Keyspace;
  private readonly makeRoom: MakeRoom;

  constructor(keys: Keyspace, makeRoom: MakeRoom) {
    this.keys = keys;
    this.makeRoom = makeRoom;
  }

  /**
   * Packs small collections and unused strings, and frees memory. Called every few ms. Objects that can't be packed
   * leave memory if the heap has no room for so many.
   */
  step(objectLimit: number, packIdleSeconds: number): void {
    const { keys } = this;
    // `COPY`, `RESTORE` and repairs make objects faster than the walk below would find them
    for (const o of keys.residents.newObjects.splice(0)) {
      const shard = keys.shard(keys.databases[o.db], o.slot);
      if (o.isBetterPacked && shard.objects.get(o.key) === o) keys.residents.repack(shard, o);
    }
    keys.dirtyLists.freeDeadRecords();
    if (keys.scope.seconds !== this.tidySeconds && !keys.packed.compact()) this.tidySeconds = keys.scope.seconds;
    const { databases, partitions } = keys;
    const isMany = keys.accounts.objectBytes > Math.min(MANY_OBJECTS_BYTES, objectLimit / 2);
    const isTooMany = keys.accounts.objectBytes > objectLimit;
    const idleSeconds = isTooMany ? 0 : isMany ? Math.min(PACK_MANY_IDLE_SECONDS, packIdleSeconds) : packIdleSeconds;
    const most = (isTooMany ? 4 : isMany ? 2 : 1) * PACK_STEP_OBJECTS;
    let looked = 0;
    // with few partitions, one step must not look at the same objects again and again
    const shards = Math.min(PACK_STEP_SHARDS, partitions + databases.length);
    for (let n = 0; n < shards && looked < most; ) {
      const db = databases[Math.floor(this.packHand / partitions) % databases.length];
      if (db.keys === 0) {
        this.packHand = (Math.floor(this.packHand / partitions + 1) * partitions) % (databases.length * partitions);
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
          const { cost } = o;
          const idle = keys.scope.seconds - o.used;
          if (idle < idleSeconds && !o.isBetterPacked) continue;
          keys.residents.repack(shard, o);
          // a long value was copied, so it counts as many
          if (o.cost === 0) looked += cost >> 10;
          // a command may be waiting for this key and for others that are still being read
          else if (isTooMany && keys.accounts.objectBytes > objectLimit)
            this.makeRoom(db, shard, o, idle >= PACK_MANY_IDLE_SECONDS);
          continue;
        }
      }
      this.packIterator = null;
      this.packShard = null;
      this.packHand = (this.packHand + 1) % (databases.length * partitions);
      n++;
    }
  }
}
