/** Collects the items that a command removes, in slices while others have their turn. */
import { AHEAD_ITEMS } from '../../base/limits.ts';
import type { Work } from '../../base/time-slices.ts';
import { BulkRemovals } from '../core/bulk-items.ts';
import { prepareRemoval } from '../core/bulk-remove.ts';
import { ENTRY_CODEC, type Entry } from '../core/entry.ts';
import type { EntryRef } from '../core/event.ts';
import type { Items } from '../core/items.ts';
import { type MemberCursor, type MemberSource, resumeCursors } from './set-algebra.ts';

/** The items that a command removes. */
export interface CollectedRemovals {
  removals: BulkRemovals;
  /** Those with siblings. */
  withSiblings: EntryRef[];
  /** The number of fields. */
  count: number;
  eventBytes: number;
}

/** The usual size of a removed item in an event. */
const REF_BYTES = 40;

/**
 * @param run visits them in the order of their fields
 * @param sets the collections that `run` goes through
 */
export function* collectRemovals(
  items: Items,
  sets: readonly MemberCursor[],
  run: MemberSource,
  most: number,
): Work<CollectedRemovals> {
  const removals = new BulkRemovals(items.size, most * REF_BYTES);
  const others: EntryRef[] = [];
  let count = 0;
  for (;;) {
    let left = AHEAD_ITEMS;
    run((leaf) => {
      count++;
      if (!removals.add(leaf))
        for (let e: Entry | null = ENTRY_CODEC.read(leaf, null); e !== null; e = e.next)
          others.push({ field: e.field, actor: e.actor, hlc: e.hlc });
      return --left > 0;
    });
    if (left > 0) break;
    yield;
    resumeCursors(sets);
  }
  removals.remainder = yield* prepareRemoval(items, removals, null);
  return { removals, withSiblings: others, count, eventBytes: removals.fields.w.pos };
}
