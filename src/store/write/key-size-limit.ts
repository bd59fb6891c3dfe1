/**
 * Limits the size of a collection that must be wholly in memory to be used. Other collections may outgrow memory,
 * because their leaves are loaded one by one (`store/keyspace/partial-keys.ts`).
 * Only the number of their leaves is limited.
 *
 * Only this node's own commands are refused, and only if they make the collection larger. The limit is checked before
 * the write, so the last accepted command may pass it.
 */

import { hasGroupItems } from '../../crdt/collections/stream-groups.ts';
import { DOCUMENT, STREAM } from '../../crdt/core/kinds.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { fadedRecords } from '../keyspace/item-records.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { StoredKey } from '../memory/stored-key.ts';

/** The share of `Keyspace.wholeKeyBytes` from which a collection refuses writes that make it larger. */
export const GROWING_SHARE = 1 / 2;
/**
 * The share from which a stream also refuses deliveries. It is higher, because consumers must read the entries of a
 * full stream before those entries can be removed.
 */
export const DELIVERING_SHARE = 3 / 4;
/** The share above which a collection of any kind is not copied, renamed or moved. */
export const COPYING_SHARE = 1;
/** The share that the absent leaves of any collection may hold, which leaves room for the leaves that are in use. */
const ABSENT_SHARE = 3 / 4;
/** The share for a command that removes something, and is therefore never refused, even if it adds a note of that. */
export const UNLIMITED = Number.POSITIVE_INFINITY;

/**
 * Returns true if the key would take more than this share of `Keyspace.wholeKeyBytes` with all of its leaves loaded.
 */
export function exceedsShare(keys: Keyspace, { cost, state }: StoredKey, share: number): boolean {
  return cost + (state?.absent?.savedBytes ?? 0) > keys.wholeKeyBytes * share;
}

/** Returns true if the part of a collection that can't move to disk has reached its limit. */
export function hasTooManyLeaves(keys: Keyspace, { absent }: KeyState): boolean {
  return absent !== null && absent.count * absent.heldPerLeaf > keys.wholeKeyBytes * ABSENT_SHARE;
}

/**
 * Returns true if ordinary commands on this collection need all of it in memory. Entries that writes clean up, such as
 * faded records of removed items, do not count, because refusing those writes would keep them there. May throw MISS.
 */
export function isUsedWhole(keys: Keyspace, { type, slot, state, fieldDeadlines }: StoredKey): boolean {
  if (type === DOCUMENT || fieldDeadlines !== null || keys.isLogged(slot) || state!.hasLongFields) return true;
  if (state!.removedItems !== null) return fadedRecords(keys, state!, keys.clock.next()).length === 0;
  return type === STREAM && hasGroupItems(state!.itemsOf(STREAM)!);
}
