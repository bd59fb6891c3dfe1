/**
 * Keeps a removal of many items from filling the disk with its own journal record. The record names each removed item,
 * so it may be as large as the items themselves. A record that the disk can't take would block the journal, and with it
 * every command that could make room.
 */
import { REMOVAL_TOO_LARGE } from '../../base/errors.ts';
import { sumOf } from '../../base/lists.ts';
import type { KeyEvent } from '../../crdt/core/event.ts';
import { ENTRY_ROOM, type KeyState } from '../../crdt/state/state.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';

/** The bytes that name a removed entry beside its field: the field's length and the entry's dot. */
const REF_BYTES = 17;
/** A record of up to this many bytes fits into the room that the journal always leaves. */
const SHORT_RECORD_BYTES = 128 * 1024;

/**
 * Returns true if the journal must get the state that a removal leaves, because only that fits on the disk. A node with
 * peers has no such choice, since it replicates its records. Throws if nothing fits, and may throw MISS.
 */
export function mustRecordState(
  keys: Keyspace,
  state: KeyState,
  { removes, removals }: Pick<KeyEvent, 'removes' | 'removals'>,
): boolean {
  const bytes = sumOf(removes, ({ field }) => field.length + REF_BYTES) + (removals?.eventBytes ?? 0);
  const room = keys.journal.roomForRemovals;
  if (bytes <= SHORT_RECORD_BYTES || bytes < room) return false;
  const left = state.count - removes.length - (removals?.count ?? 0);
  // The items that are left are taken to be of average size.
  const leftBytes = left * (state.bytes / state.count + ENTRY_ROOM);
  if (!keys.isSoleMember || keys.outbox !== null || leftBytes >= room) throw REMOVAL_TOO_LARGE;
  state.absent?.miss(null);
  return true;
}
