/**
 * Decides what the creation of a collection does with *orphans*: items that a node holds although their collection does
 * not exist there. Examples are a stream's consumers without the stream, a JSON member without its document, and the
 * TTL of a hash field without the hash.
 *
 * An orphan has either survived a concurrent deletion, or has overtaken the write that created its collection on
 * another node. The two cases can look the same, and removing an orphan of the second kind would lose an acknowledged
 * write. A creation therefore removes only the orphans that are known to be of the first kind. The others stay, with
 * the same result as if they had arrived just after the creation.
 */

import { deadlineField } from '../../crdt/collections/field-expiry.ts';
import { headDeadline } from '../../crdt/collections/head.ts';
import { COLLECTIONS } from '../../crdt/collections/index.ts';
import type { Addition, EntryRef } from '../../crdt/core/event.ts';
import { listOf } from '../../crdt/core/item-counter.ts';
import { FIELD_DEADLINE, HASH, ITEM_KINDS, NONE } from '../../crdt/core/kinds.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { StoredKey } from '../memory/stored-key.ts';
import { headsAndStrangers, refOf } from './collections.ts';
import { earlyDeadlines, mayHaveOvertaken } from './early-deadlines.ts';

/**
 * Returns the entries that a new collection must remove from a missing key in which orphans stay. Returns null if no
 * orphan stays, so that the collection replaces everything. Orphans do not outlive the key's expiry time.
 * @param adds The new collection's items, without the hash fields that keep their expiry times.
 */
export function entriesBesideOrphans(
  keys: Keyspace,
  o: StoredKey,
  type: number,
  adds: readonly Addition[],
): EntryRef[] | null {
  const { state } = o;
  const orphans = o.type === NONE ? state?.itemsOfKind(type === HASH ? FIELD_DEADLINE : ITEM_KINDS[type]) : null;
  if (state === null || !orphans?.size) return null;
  const deadline = headDeadline(state, type);
  if (deadline !== 0 && deadline <= keys.scope.now) return null;
  // Writing a hash field removes the field's TTL, whether the hash is new or not.
  const replaced = new Set(type === HASH ? adds.map(({ field }) => deadlineField(field)) : []);
  const isLeftover = COLLECTIONS[type].leftoversIn?.(orphans, state.context);
  const early = earlyDeadlines(keys, o);
  const removes = headsAndStrangers(state, type)
    .filter((e) => !early.includes(e))
    .map(refOf);
  let staysAny = false;
  for (const head of orphans.all())
    for (const e of listOf(head)) {
      if (mayHaveOvertaken(keys, e) && !replaced.has(e.field) && !isLeftover?.(e)) staysAny = true;
      else removes.push(refOf(e));
    }
  return staysAny ? removes : null;
}
