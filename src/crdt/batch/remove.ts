/**
 * Prepares the removal of many items from a collection in time slices, so that other commands can run in between. The
 * collection itself is not changed here.
 */
import { AHEAD_ITEMS } from '../../base/limits.ts';
import type { Work } from '../../base/time-slices.ts';
import { BulkRemovals } from '../core/bulk-items.ts';
import { prepareRemoval } from '../core/bulk-remove.ts';
import { ENTRY_CODEC, type Entry } from '../core/entry.ts';
import type { EntryRef } from '../core/event.ts';
import type { Items } from '../core/items.ts';
import { type MemberCursor, type MemberSource, resumeCursors } from './set-algebra.ts';

/** The result of `collectRemovals`: the items that a command removes, prepared for its write event. */
export interface CollectedRemovals {
  removals: BulkRemovals;
  /** The entries of the items that have siblings, which `removals` cannot represent. */
  withSiblings: EntryRef[];
  /** The number of removed items. An item with siblings counts once. */
  count: number;
  eventBytes: number;
}

/** The typical size in bytes of one item's removal in a write event, used to presize the buffer. */
const REF_BYTES = 40;

/**
 * Collects the items to remove from `items`, in time slices.
 * @param sets the cursors that `run` advances, which must be repositioned after each pause
 * @param run produces the items to remove, sorted by field
 * @param most an upper bound for the number of items, used to presize the buffer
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
    let left = AHEAD_ITEMS.value;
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
