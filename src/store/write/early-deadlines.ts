/**
 * Recognizes *early* deadlines: expiry times that have arrived before the write that created their key or hash field.
 * That happens if the creation is large, or was dropped by the feed between sites. A write at this node must leave an
 * early deadline in place, so that the result is the same as if the deadline had arrived just after that write.
 *
 * A deadline that has survived a concurrent deletion also lacks its key, but must not pass to a new key. So a deadline
 * counts as early only if the key's state shows that a write is missing which the deadline's writer had seen. Some
 * states can result from both kinds of history (docs/internals/CAUSALITY.md, *Deadlines*). No rule is right for both.
 *
 * In three such cases a new collection or field starts without the deadline:
 * - A collection looks empty, and a node other than the deadline's has recently written to it. That write may have been
 *   a deletion. The same holds after a recent flush.
 * - A collection looks empty, the missing write is its node's first write to that key, and that node has removed the
 *   items after it has set the deadline.
 * - The missing write of a hash field is its node's first write to that hash, and another node has recently written to
 *   the hash.
 *
 * In two cases it gets the deadline:
 * - This node has deleted a collection, while another node has set its deadline twice, and only the second has arrived.
 *   The missing write may have been a creation.
 * - This node has deleted a hash field, while another node has set its deadline, and an earlier write of that
 *   node to the hash is missing. A restart of the other node can look like a missing write. The same happens if the
 *   deadline has survived a flush of the field.
 *
 * A write or flush is recent until all nodes have been in contact for a minute after it. The write that has created the
 * key does not count, because it can't have deleted anything.
 */

import { CATCH_UP_MS, UNNOTICED_MS } from '../../base/limits.ts';
import { COUNTS_PER_MS } from '../../causality/clock.ts';
import type { Entry } from '../../crdt/core/entry.ts';
import { DEADLINE, FOUND, HEAD, NONE, STRING } from '../../crdt/core/kinds.ts';
import { awaitedValue } from '../../crdt/state/key-deadline.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { StoredKey } from '../memory/stored-key.ts';

const NO_ENTRIES: readonly Entry[] = [];
/** The span of timestamps within which nodes that are in contact get all of each other's earlier writes. */
const DELIVERY_COUNTS = (CATCH_UP_MS + UNNOTICED_MS) * COUNTS_PER_MS;

/**
 * Returns true if the entry may belong to a creation that this node has not seen. That is impossible for a write of
 * this process, and for a write so old that all earlier writes have arrived.
 */
export function mayHaveOvertaken(keys: Keyspace, { actor, hlc }: Entry): boolean {
  return !keys.isSoleMember && !keys.canFollow(actor, hlc) && !keys.isBehindHorizon(hlc);
}

/** Returns the entries that hold early deadlines of the key. A key that holds a collection has none. */
export function earlyDeadlines(keys: Keyspace, { db, state, type }: StoredKey): readonly Entry[] {
  if (state === null || keys.isSoleMember || (type !== NONE && type !== STRING)) return NO_ENTRIES;
  const isPlain = type === STRING || state.fields.size === 0;
  if (isPlain && !state.fields.has(DEADLINE) && state.rememberedRemovals === null) return NO_ENTRIES;
  const { floor } = keys.databases[db];
  return [...state.nonItemEntries()].filter((e) => {
    // A string's deadline names the write of its value.
    const value = awaitedValue(state, e);
    if (value !== null) return value.hlc > floor && !keys.isBehindHorizon(e.hlc);
    const head = e.field === DEADLINE ? e.aux : e.field;
    if (head.charAt(0) !== HEAD) return false;
    if (type === NONE && awaitsItems(keys, state, e, floor)) return true;
    // A collection's deadline has replaced a head, whose removal is remembered until that head arrives.
    if (!mayHaveOvertaken(keys, e)) return false;
    return state.listRememberedRemovals().some(({ field, hlc }) => field === head && hlc < e.hlc);
  });
}

/**
 * Returns true if `head` holds the deadline of a collection that only looks empty, because its items have not arrived.
 * The head's writer had items. If that writer had removed the last one, it would have left a found deadline in place of
 * the head. So the collection still has items, unless another node has removed them concurrently.
 */
function awaitsItems(keys: Keyspace, state: KeyState, head: Entry, floor: number): boolean {
  if (head.num === 0 || keys.canFollow(head.actor, head.hlc) || mayHaveMissedRemoval(keys, state, head, floor))
    return false;
  if (state.siblings(DEADLINE).some(({ data }) => data === FOUND)) return false;
  const { context } = state;
  if (head.hlc === context.highestOf(head.actor)) return !keys.isBehindHorizon(head.hlc);
  // Release 0.7.0 leaves the head when it removes the last item. So if the head's writer has written again, one of its
  // writes must be missing too.
  const { actors, froms } = context;
  return actors.some((actor, i) => actor === head.actor && actors[i - 1] === actor && !keys.isBehindHorizon(froms[i]));
}

/**
 * Returns true if the deadline of a missing hash field is early. Such an entry does not name its field's write. That
 * write is taken to be missing if the deadline's writer has a gap in the context, or if no other node can have deleted
 * the field.
 */
export function isEarlyFieldDeadline(keys: Keyspace, state: KeyState, e: Entry, floor: number): boolean {
  if (e.data === FOUND || e.num <= keys.scope.now || !mayHaveOvertaken(keys, e)) return false;
  // The removal of a later deadline shows that this one has been replaced, and perhaps deleted with its field.
  if (state.listRememberedRemovals().some(({ field, hlc }) => field === e.field && hlc > e.hlc)) return false;
  const { actors, tos } = state.context;
  const followsGap = actors.some((actor, i) => actor === e.actor && tos[i] < e.hlc);
  return followsGap || actors.every((actor) => actor === e.actor) || !mayHaveMissedRemoval(keys, state, e, floor);
}

/**
 * Returns true if the state may include a flush, or a removal by another actor, that the writer of `e` had not seen.
 * The writer had seen a write if all nodes were in contact for long enough between that write and `e`.
 * @param floor The flush floor of the key's database.
 */
function mayHaveMissedRemoval(keys: Keyspace, state: KeyState, e: Entry, floor: number): boolean {
  const followsContact = !keys.isBehindHorizon(e.hlc - DELIVERY_COUNTS);
  const wasSeen = (hlc: number) => followsContact && keys.isBehindHorizon(hlc);
  if (floor !== 0 && !wasSeen(floor)) return true;
  const { actors, tos } = state.context;
  return actors.some((actor, i) => actor !== e.actor && !wasSeen(tos[i]) && !isFirstWrite(state, i));
}

/** Returns true if interval `i` of the context holds only the key's first write, which had nothing to remove. */
function isFirstWrite(state: KeyState, i: number): boolean {
  const { froms, tos } = state.context;
  if (tos[i] - froms[i] > 1 || froms.some((from, j) => j !== i && from < tos[i])) return false;
  return !state.listRememberedRemovals().some(({ hlc }) => hlc < tos[i]);
}
