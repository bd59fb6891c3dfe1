/**
 * A key as other nodes may see it: without writes of this node that may still have to be undone. A node that built on
 * one of those would reply with something that never was.
 */
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import type { UncommittedWrites } from './uncommitted.ts';

/** How often it waits for writes to be decided. */
const MAX_WAITS = 3;

/**
 * Rejects if the key does not come to rest.
 * @param look takes what is needed of the key, as it is at that moment; null for nothing
 */
export async function whenDecided<T>(
  { keys, keyCache }: Store,
  uncommitted: UncommittedWrites,
  { db, key, slot }: KeyPlace,
  look: (o: StoredKey | null) => T,
): Promise<T> {
  for (let tries = 0; ; tries++) {
    while (!keys.isResident(db, key, slot)) await keyCache.load([{ db, key, slot }]);
    const found = look(keys.objectOf(db, key, slot));
    if (!uncommitted.isOpen(slot)) return found;
    const undone = keys.undoCounts[slot];
    await uncommitted.whenDecided(slot);
    // what was there when it was asked for is final now
    if (keys.undoCounts[slot] === undone) return found;
    if (tries >= MAX_WAITS) throw new Error('writes to the key are undone again and again');
  }
}
