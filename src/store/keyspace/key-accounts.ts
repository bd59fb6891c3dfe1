/**
 * Maintains the number of keys in each database, and the estimated memory use of the keys. `DBSIZE` and eviction need
 * these totals at any time, so they are adjusted with each change. A key's COUNTED flags record which counts include
 * the key at present, so that no key is counted twice. The accounts also reserve memory for the copies of huge values.
 */

import { tunable } from '../../base/tunable.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { PackedKeys } from '../memory/packed-keys.ts';
import {
  COUNTED,
  COUNTED_EXPIRES,
  COUNTED_FIELDS,
  ROW_EXPIRES,
  ROW_LIVE,
  type StoredKey,
} from '../memory/stored-key.ts';
import type { Database } from './database.ts';
import type { KeyspaceListener } from './keyspace-listener.ts';

/**
 * The estimated size in bytes from which a key counts as *large*. Replaying journal records of such a key slows a start
 * noticeably, so large keys are checkpointed earlier.
 */
export const LARGE_KEY_BYTES = tunable('large-key-bytes', 1024 * 1024, 1024);

/**
 * A value exists in many copies on its way to the replicas and the disk, and back. For a huge value those would not
 * fit beside a full budget, so this many of them are reserved while its key is in memory.
 */
const RESERVED_COPIES = 3;

export class KeyAccounts {
  readonly largeKeys = new Set<StoredKey>();
  /** The estimated memory use in bytes of all keys that are held as objects rather than packed. */
  objectBytes = 0;
  /**
   * The part of `objectBytes` that belongs to deleted or nonexistent keys. The next checkpoint frees this memory, so
   * eviction need not delete other keys to make up for it.
   */
  goneBytes = 0;
  /** For each database index, the number of hashes in memory that have field TTLs. Such hashes are never packed. */
  readonly expiringHashes: (number | undefined)[] = [];
  /** A value above this many bytes is *huge*. The value of a collection is its average item. */
  hugeBytes = Number.POSITIVE_INFINITY;
  /** False in a cache that evicts keys, because it could make room for a reservation only by deleting keys. */
  reserves = true;
  /** The memory that is reserved for copies of huge values, in bytes. */
  reservedBytes = 0;
  /** The objects that were unpacked, each with the bytes that its record took. Null unless a policy evicts keys. */
  unpacked: Map<StoredKey, number> | null = null;
  private readonly reservations = new Map<StoredKey, number>();
  private readonly packed: PackedKeys;
  private readonly listener: KeyspaceListener;

  constructor(packed: PackedKeys, listener: KeyspaceListener) {
    this.packed = packed;
    this.listener = listener;
  }

  /** The estimated memory use in bytes of all keys, both objects and packed records. */
  get bytes(): number {
    return this.objectBytes + this.packed.keyBytes;
  }

  updateBytes(o: StoredKey): void {
    const cost = o.estimateBytes();
    this.objectBytes += cost - o.cost;
    if ((o.flags & COUNTED) === 0) this.goneBytes += cost - o.cost;
    if (LARGE_KEY_BYTES.isReachedBy(cost) !== LARGE_KEY_BYTES.isReachedBy(o.cost)) {
      if (cost > o.cost) this.largeKeys.add(o);
      else this.largeKeys.delete(o);
    }
    this.unreserve(o);
    o.cost = cost;
    if (cost <= this.hugeBytes || !this.reserves) return;
    const { state, value, bytes } = o;
    // A string's edits and siblings are no copies of its value. One of a collection's entries is its head.
    const entryBytes = state === null ? 0 : Math.floor(state.bytes / Math.max(1, state.count - 1));
    const valueBytes = Math.max(entryBytes, typeof value === 'string' ? value.length : (bytes?.length ?? 0));
    if (valueBytes <= this.hugeBytes) return;
    this.reservations.set(o, RESERVED_COPIES * valueBytes);
    this.reservedBytes += RESERVED_COPIES * valueBytes;
  }

  /** Reserves at most `most` bytes for the copies of a huge write, while `work` prepares that write. */
  whileReserving(writeBytes: number, work: () => Promise<void>, most = Number.POSITIVE_INFINITY): Promise<void> {
    const isHuge = this.reserves && writeBytes > this.hugeBytes;
    const bytes = isHuge ? Math.max(0, Math.floor(Math.min(RESERVED_COPIES * writeBytes, most))) : 0;
    this.reservedBytes += bytes;
    return work().finally(() => (this.reservedBytes -= bytes));
  }

  private unreserve(o: StoredKey): void {
    if (this.reservedBytes === 0) return;
    this.reservedBytes -= this.reservations.get(o) ?? 0;
    this.reservations.delete(o);
  }

  updateExpiringHashes(o: StoredKey): void {
    if (o.hasExpiringFields !== ((o.flags & COUNTED_FIELDS) !== 0)) this.toggleExpiringHash(o);
  }

  private toggleExpiringHash(o: StoredKey): void {
    o.flags ^= COUNTED_FIELDS;
    this.expiringHashes[o.db] = (this.expiringHashes[o.db] ?? 0) + (o.flags & COUNTED_FIELDS ? 1 : -1);
  }

  /** Subtracts an object from the memory totals, when the object leaves memory or is packed. */
  releaseBytes(o: StoredKey): void {
    this.unpacked?.delete(o);
    this.objectBytes -= o.cost;
    this.unreserve(o);
    if (o.flags & COUNTED_FIELDS) this.toggleExpiringHash(o);
    if (LARGE_KEY_BYTES.isReachedBy(o.cost)) this.largeKeys.delete(o);
    if ((o.flags & COUNTED) === 0) this.goneBytes -= o.cost;
  }

  /**
   * Updates the database's counts of keys and of keys with a TTL after an object has changed. Emits the `new` keyspace
   * notification if the key has just been created.
   */
  updateCounts(db: Database, o: StoredKey): void {
    const live = o.type !== NONE;
    if (live !== ((o.flags & COUNTED) !== 0)) {
      o.flags ^= COUNTED;
      this.goneBytes += live ? -o.cost : o.cost;
      db.countKeys(o.slot, live ? 1 : -1);
      if (live) this.listener.notify?.(db, 'new', o.key, 'n');
    }
    const expires = live && o.deadline !== 0;
    if (expires !== ((o.flags & COUNTED_EXPIRES) !== 0)) {
      o.flags ^= COUNTED_EXPIRES;
      db.expires += expires ? 1 : -1;
    }
  }

  /**
   * Adjusts the database's counts to reflect a key's row on disk, because the key's changes in memory are being
   * discarded.
   * @param flags the key's flags, which tell how it is counted now and what its row holds
   */
  revertToRow(db: Database, slot: number, flags: number): void {
    db.countKeys(slot, (flags & ROW_LIVE ? 1 : 0) - (flags & COUNTED ? 1 : 0));
    db.expires -= (flags & COUNTED_EXPIRES ? 1 : 0) - (flags & ROW_EXPIRES ? 1 : 0);
  }
}
