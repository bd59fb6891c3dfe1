/**
 * Decides which transferred keys a node accepts although its disk refuses writes. Such a node refuses replicated
 * writes, including those that shrink a key, so their coordinator keeps hints. If it refused the hinted keys too, it
 * would never get the room back that the other replicas have got.
 */
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { KeyState } from '../../crdt/state/state.ts';
import type { Journal } from '../../store/journal/journal.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import { bytesOf, type Delta, isLarge } from './delta.ts';

/**
 * Returns true if what has arrived makes a large key smaller, and fits into the room that is kept for removals.
 * @param own this node's copy of the key, whose leaves need not be in memory
 * @param bytes the encoded size of `theirs`, which is what the journal has to take
 */
export function freesRoom(journal: Journal, own: StoredKey | null, theirs: Delta | StoredKey, bytes: number): boolean {
  if (!isLarge(own) || bytes >= journal.roomForRemovals) return false;
  if (theirs instanceof MissedEvents) return theirs.removesMoreThanItAdds;
  return (theirs instanceof KeyState ? theirs.bytes : bytesOf(theirs)) < bytesOf(own);
}
