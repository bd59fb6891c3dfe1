/**
 * Decides what a replica accepts although its disk refuses new data. Like a coordinator, it takes removals out of its
 * reserve, since it would otherwise never get its room back. They come as replicated writes, or as keys for which their
 * coordinator has kept hints.
 */
import { ByteReader } from '../../base/bytes.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { KeyState } from '../../crdt/state/state.ts';
import type { Journal } from '../../store/journal/journal.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { bytesOf, type Delta } from './delta.ts';
import { hasOnlyRemovals, hasWrites, journalBytes } from './replicate-frame.ts';

/** Returns true if the disk can't take the writes among the operations of a frame, which are buf[start, end). */
export function skipsWrites({ journal, checkpointer }: Store, buf: Buffer, start: number, end: number): boolean {
  if (journal.failure === null || !hasWrites(new ByteReader(buf, start, end))) return false;
  if (!journal.acceptsRemovals || !hasOnlyRemovals(new ByteReader(buf, start, end))) return true;
  // The frame may also carry replies, such as the members that SPOP has removed, and these take no room on the disk.
  const bytes = journalBytes(new ByteReader(buf, start, end));
  // The frame can't wait for this checkpoint, because reads wait behind it. Its coordinator tries again.
  void checkpointer.whenRoomForRemovals(bytes);
  return bytes >= journal.roomForRemovals;
}

/**
 * Returns true if what has arrived makes a key smaller, and fits into the room that is kept for removals.
 * @param own this node's copy of the key, whose leaves need not be in memory
 * @param bytes the encoded size of `theirs`, which is what the journal has to take
 */
export function freesRoom(journal: Journal, own: StoredKey | null, theirs: Delta | StoredKey, bytes: number): boolean {
  if (own === null || bytes >= journal.roomForRemovals) return false;
  if (theirs instanceof MissedEvents) return theirs.removesMoreThanItAdds;
  return (theirs instanceof KeyState ? theirs.bytes : bytesOf(theirs)) < bytesOf(own);
}
