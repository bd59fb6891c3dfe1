/**
 * Keeps the number of keys of each database, and the estimated size of the keys in memory. `DBSIZE` and eviction need
 * these at any time, so they are adjusted with each change. A key's flags say how it is counted at present.
 */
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

/** From this estimated size on a key is *large*: a start that finds it in the journal takes noticeably longer. */
export const LARGE_KEY_BYTES = 1024 * 1024;

export class KeyAccounts {
  readonly largeKeys = new Set<StoredKey>();
  /** The estimated size of all objects. */
  objectBytes = 0;
  /**
   * The estimated size of keys that are deleted or never existed. They leave memory with the next fold, whatever else
   * is deleted.
   */
  goneBytes = 0;
  /** By a database's index: the hashes in memory whose fields have deadlines. These are never packed. */
  readonly expiringHashes: (number | undefined)[] = [];
  private readonly packed: PackedKeys;
  private readonly listener: KeyspaceListener;

  constructor(packed: PackedKeys, listener: KeyspaceListener) {
    this.packed = packed;
    this.listener = listener;
  }

  /** The estimated size of everything in memory. */
  get bytes(): number {
    return this.objectBytes + this.packed.keyBytes;
  }

  updateBytes(o: StoredKey): void {
    const cost = o.estimateBytes();
    this.objectBytes += cost - o.cost;
    if ((o.flags & COUNTED) === 0) this.goneBytes += cost - o.cost;
    if (cost >= LARGE_KEY_BYTES !== o.cost >= LARGE_KEY_BYTES) {
      if (cost > o.cost) this.largeKeys.add(o);
      else this.largeKeys.delete(o);
    }
    o.cost = cost;
  }

  updateExpiringHashes(o: StoredKey): void {
    if (o.hasExpiringFields !== ((o.flags & COUNTED_FIELDS) !== 0)) this.toggleExpiringHash(o);
  }

  private toggleExpiringHash(o: StoredKey): void {
    o.flags ^= COUNTED_FIELDS;
    this.expiringHashes[o.db] = (this.expiringHashes[o.db] ?? 0) + (o.flags & COUNTED_FIELDS ? 1 : -1);
  }

  /** Called when an object leaves memory, or is packed. */
  releaseBytes(o: StoredKey): void {
    this.objectBytes -= o.cost;
    if (o.flags & COUNTED_FIELDS) this.toggleExpiringHash(o);
    if (o.cost >= LARGE_KEY_BYTES) this.largeKeys.delete(o);
    if ((o.flags & COUNTED) === 0) this.goneBytes -= o.cost;
  }

  /** Updates the database's counts for one object. */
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

  /** Counts a key with these flags as its row has it, because its changes in memory are dropped. */
  revertToRow(db: Database, slot: number, flags: number): void {
    db.countKeys(slot, (flags & ROW_LIVE ? 1 : 0) - (flags & COUNTED ? 1 : 0));
    db.expires -= (flags & COUNTED_EXPIRES ? 1 : 0) - (flags & ROW_EXPIRES ? 1 : 0);
  }
}
