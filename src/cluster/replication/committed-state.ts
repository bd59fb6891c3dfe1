/**
 * Reads the committed state of a key, for sending to other nodes. The state must not include writes that this node may
 * still undo: a node that built on such a write could give a client a value that never existed.
 */
import type { KeyState } from '../../crdt/state/state.ts';
import { headOf, isOversized, OVERSIZED, withoutLeaves } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { wholeDelta } from './delta.ts';
import type { UncommittedWrites } from './uncommitted.ts';

/** The maximum number of retries when writes to the key's slot are undone during the wait. */
const MAX_WAITS = 3;

/**
 * Takes a snapshot of a key, and resolves with it once all writes in the snapshot are committed. Retries if a write to
 * the slot was undone meanwhile, and rejects if that keeps happening.
 * @param look Extracts the snapshot from the key's head, which is null if the key does not exist. If it returns
 *   undefined, the snapshot is the whole state.
 */
export async function whenDecided<T>(
  { keys, keyCache }: Store,
  uncommitted: UncommittedWrites,
  { db, key, slot }: KeyPlace,
  look: (o: StoredKey | null) => T | undefined,
): Promise<T | KeyState> {
  const place = { db, key, slot };
  for (let tries = 0; ;) {
    while (!keys.isKnown(db, key, slot)) await keyCache.load([withoutLeaves(place)]);
    const o = headOf(keys, place);
    const part = look(o);
    if (part === undefined && o?.state?.absent) {
      if (isOversized(keys, place)) throw new Error(OVERSIZED);
      await keyCache.load([place]);
      continue;
    }
    const found = part === undefined ? wholeDelta(o) : part;
    if (!uncommitted.isOpen(slot)) return found;
    const undone = keys.undoCounts[slot];
    await uncommitted.whenDecided(slot);
    // Nothing was undone during the wait, so the snapshot is committed.
    if (keys.undoCounts[slot] === undone) return found;
    if (tries++ >= MAX_WAITS)
      throw new Error('the key has no committed state to send, because writes to its slot keep being undone');
  }
}
