/**
 * Computes the *records* that remain when incremented items of a collection, such as `HINCRBY` fields, are removed, and
 * finds the records that can be discarded (see `crdt/core/item-counter`).
 *
 * A record holds the sum of a writer's increments that the removal had seen. If that writer increments the item
 * concurrently, the recorded sum is subtracted, so only the unseen increments survive. A record *fades*, that is,
 * becomes unnecessary, once no concurrent write can still arrive.
 */
import { FADED_ITEMS } from '../../base/limits.ts';
import type { Context } from '../../causality/context.ts';
import { ENTRY_CODEC, type Entry, plainNumber } from '../../crdt/core/entry.ts';
import type { Addition } from '../../crdt/core/event.ts';
import { recordsOfRemoval, type Writer } from '../../crdt/core/item-counter.ts';
import { COUNTING_TYPES } from '../../crdt/core/kinds.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Keyspace } from './keyspace.ts';

export function writerOf(keys: Keyspace, hlc: number, context: Context): Writer {
  const { actor, chainStart: since } = keys;
  return {
    actor,
    hlc,
    since,
    runsSince: Math.max(since, keys.runsSince),
    context,
    isOld: (timestamp) => keys.isBehindHorizon(timestamp),
  };
}

/**
 * Returns the records of increments that must remain when all items of a collection are removed. A key that only this
 * process has written needs no records, so its items are not read.
 */
export function recordsOfAllItems(keys: Keyspace, state: KeyState, timestamp: number): Addition[] {
  const { context, removedItems } = state;
  const isOwn = context.actors.every((actor, i) => actor === keys.actor && context.froms[i] >= keys.chainStart);
  if (!keys.writesChanges || isOwn || state.absent !== null) return [];
  const by = writerOf(keys, timestamp, context);
  const records: Addition[] = [];
  for (const items of [...COUNTING_TYPES.map((type) => state.itemsOf(type)), removedItems])
    items?.leaves.visit(0, 1, (leaf) => {
      const left = plainNumber(leaf) === null ? recordsOfRemoval(ENTRY_CODEC.read(leaf, null), by) : null;
      if (left !== null) records.push(left);
    });
  return records;
}

/**
 * Returns the entries of a few removed items whose records of increments are no longer needed. Each write to the key
 * deletes such a batch, which spreads out the cleanup.
 */
export function fadedRecords(keys: Keyspace, state: KeyState, timestamp: number): Entry[] {
  const { removedItems, context } = state;
  if (removedItems === null) return [];
  const by = writerOf(keys, timestamp, context);
  const heads: Entry[] = [];
  // Start at a varying index, so that successive writes examine different items.
  const first = FADED_ITEMS.isExceededBy(removedItems.size) ? keys.stats.events % removedItems.size : 0;
  removedItems.leaves.walk(first, 1, (head) => !FADED_ITEMS.isReachedBy(heads.push(head)));
  const faded = heads.filter((head) => keys.isSoleMember || recordsOfRemoval(head, by) === null);
  return faded.flatMap(({ field }) => state.siblings(field));
}
