/**
 * Limits the size of a collection that must be wholly in memory to be used. Other collections may outgrow memory,
 * because their leaves are loaded one by one (`store/keyspace/partial-keys.ts`). Copies are limited too.
 *
 * Only this node's own commands are refused, and only if they make the collection larger. The limit is checked before
 * the write, so the last accepted command may pass it.
 */

import { keyTooLarge } from '../../base/errors.ts';
import { MAX_COMMAND_BYTES, MAX_DIRECTORY_LEAF_BYTES } from '../../base/limits.ts';
import { hasGroupItems } from '../../crdt/collections/stream-groups.ts';
import { DOCUMENT, LIST, STREAM } from '../../crdt/core/kinds.ts';
import { fadedRecords } from '../keyspace/item-records.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { ITEM_BYTES, type StoredKey } from '../memory/stored-key.ts';

/** The share of `Keyspace.wholeKeyBytes` from which a collection refuses writes that make it larger. */
export const GROWING_SHARE = 1 / 2;
/**
 * The share from which a stream also refuses deliveries. It is higher, because consumers must read the entries of a
 * full stream before those entries can be removed.
 */
export const DELIVERING_SHARE = 3 / 4;
/** The share that the absent leaves of any collection may hold, which leaves room for the leaves that are in use. */
const ABSENT_SHARE = 2 / 3;
/** The share for a command that removes something, and is therefore never refused, even if it adds a note of that. */
export const UNLIMITED = Number.POSITIVE_INFINITY;
/**
 * The measured multiple of its size that storing a collection takes, with its source and journal record. Lists and
 * streams have `full` leaves, and other types have `split` ones. A node with peers also holds what it has `sent`.
 */
export const COPIES = { full: 4, split: 6.5, sent: 5 };
/** Fields of up to this average length always fit into a directory, together with a leaf's numbers and a score. */
const LISTED_FIELD_BYTES = MAX_DIRECTORY_LEAF_BYTES - 20;

/**
 * Returns true if the key would take more than this share of `Keyspace.wholeKeyBytes` with all of its leaves loaded.
 */
export function exceedsShare(keys: Keyspace, { cost, state }: StoredKey, share: number): boolean {
  return cost + (state?.absent?.savedBytes ?? 0) > keys.wholeKeyBytes * share;
}

/** Throws if a copy or a result of `count` items, whose fields and data have `bytes` bytes, is too large to store. */
export function checkResult(keys: Keyspace, type: number, count: number, bytes: number): void {
  const copies = type === LIST || type === STREAM ? COPIES.full : COPIES.split;
  const most = Math.min(MAX_COMMAND_BYTES, keys.spareBytes / (keys.isSoleMember ? copies : copies + COPIES.sent));
  if (bytes + count * ITEM_BYTES > most) throw keyTooLarge(most);
}

/**
 * Returns true if ordinary commands on this collection need all of it in memory, or if its absent leaves hold too much.
 * Faded records of removed items do not count, because refusing writes would keep them there. May throw MISS.
 */
export function isBoundToMemory(keys: Keyspace, { type, slot, state, fieldDeadlines }: StoredKey): boolean {
  if (type === DOCUMENT || fieldDeadlines !== null || keys.isLogged(slot)) return true;
  const { absent, directory } = state!;
  const tree = state!.itemsOf(type)?.leaves;
  if (directory === null && tree !== undefined && tree.bytesPerBound > LISTED_FIELD_BYTES) return true;
  const heldBytes = Math.max(tree?.boundBytes ?? 0, absent === null ? 0 : absent.count * absent.heldPerLeaf);
  if (heldBytes > keys.wholeKeyBytes * ABSENT_SHARE) return true;
  if (state!.removedItems !== null) return fadedRecords(keys, state!, keys.clock.next()).length === 0;
  return type === STREAM && hasGroupItems(state!.itemsOf(STREAM)!);
}
