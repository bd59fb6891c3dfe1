/**
 * Recognizes *early* deadlines: expiry times that have arrived before the write that created their key or hash field.
 * That happens if the creation is large, or was dropped by the feed between sites. A write at this node must leave an
 * early deadline in place, so that the result is the same as if the deadline had arrived just after that write.
 *
 * A deadline that has survived a concurrent deletion also lacks its key, but must not pass to a new key. So a deadline
 * counts as early only if the key's state shows that a write is missing which the deadline's writer had seen.
 */

import type { Entry } from '../../crdt/core/entry.ts';
import { DEADLINE, FOUND, HEAD, NONE, STRING } from '../../crdt/core/kinds.ts';
import { awaitedValue } from '../../crdt/state/key-deadline.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { StoredKey } from '../memory/stored-key.ts';

const NO_ENTRIES: readonly Entry[] = [];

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
  if (!state.fields.has(DEADLINE) && state.rememberedRemovals === null) return NO_ENTRIES;
  return [...state.nonItemEntries()].filter((e) => {
    // A string's deadline names the write of its value.
    const value = awaitedValue(state, e);
    if (value !== null) return value.hlc > keys.databases[db].floor && !keys.isBehindHorizon(e.hlc);
    // A collection's deadline has replaced a head, whose removal is remembered until that head arrives.
    const head = e.field === DEADLINE ? e.aux : e.field;
    if (head.charAt(0) !== HEAD || !mayHaveOvertaken(keys, e)) return false;
    return state.listRememberedRemovals().some(({ field, hlc }) => field === head && hlc < e.hlc);
  });
}

/**
 * Returns true if the deadline of a missing hash field is early. Such an entry does not name its field's write. That
 * write is taken to be missing if the deadline's writer has a gap in the context, or if no other node has written to
 * the key and so could have deleted the field.
 */
export function isEarlyFieldDeadline(keys: Keyspace, { context }: KeyState, e: Entry): boolean {
  if (e.data === FOUND || e.num <= keys.scope.now || !mayHaveOvertaken(keys, e)) return false;
  const followsGap = context.actors.some((actor, i) => actor === e.actor && context.tos[i] < e.hlc);
  return followsGap || context.actors.every((actor) => actor === e.actor);
}
