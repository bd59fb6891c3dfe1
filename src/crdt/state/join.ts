/**
 * Merges two replicas' states of a key: the CRDT join, as in an observed-remove set (OR-set). The join is idempotent,
 * commutative and associative.
 *
 * An entry survives if both states have it. An entry that only one state has survives unless the other state has
 * removed it, which means that the other state has seen the entry's dot or remembers its removal
 * (docs/internals/CAUSALITY.md).
 */

import { BULK_ITEMS } from '../../base/limits.ts';
import { differingFields } from '../btree/walker.ts';
import type { Entry } from '../core/entry.ts';
import { Items } from '../core/items.ts';
import { isTwin, replacedTwins } from './duplicate-writes.ts';

import { copyEntry, type KeyState } from './state.ts';

export function joinInto(own: KeyState, other: KeyState): void {
  if (own.count === 0 && own.context.size === 0 && own.rememberedRemovals === null) {
    own.copyFrom(other);
    return;
  }
  const { here, there } = unlikeEntries(own, other);
  const twins =
    own.hasTwins || other.hasTwins
      ? replacedTwins([...here, ...there].filter(isTwin), (run, { actor, hlc }) => {
          const who = own.context.has(actor, hlc) ? other : own;
          return !who.context.has(actor, hlc) && who.hasReplaced(run);
        })
      : [];
  // If `other` has seen everything that `own` has and many items differ, copying is faster than merging.
  if (BULK_ITEMS.isReachedBy(there.length) && there.length > other.count >> 3 && other.context.covers(own.context)) {
    own.clear();
    own.rememberedRemovals = null;
    own.copyFrom(other);
    return;
  }
  for (const e of here) {
    if (
      other.find(e.field, e.actor, e.hlc) === null &&
      (other.context.has(e.actor, e.hlc) || other.remembersRemoval(e))
    ) {
      own.deleteEntry(e);
    }
  }
  for (const e of there) {
    if (own.find(e.field, e.actor, e.hlc) === null && !own.context.has(e.actor, e.hlc) && !own.remembersRemoval(e)) {
      own.insert(copyEntry(e));
    }
  }
  own.context.join(other.context);
  if (other.rememberedRemovals !== null) {
    own.rememberedRemovals ??= new Map();
    for (const [k, g] of other.rememberedRemovals) own.rememberedRemovals.set(k, g);
  }
  for (const e of twins) own.removeOne(e.field, e.actor, e.hlc);
  own.forgetSeenRemovals();
}

/** Returns the entries of `own` (`here`) and of `other` (`there`), without the items that are identical in both. */
function unlikeEntries(own: KeyState, other: KeyState): { here: Entry[]; there: Entry[] } {
  const here = [...own.nonItemEntries()];
  const there = [...other.nonItemEntries()];
  for (const kind of new Set([...own.collections(), ...other.collections()].map((items) => items.kind))) {
    const mine = own.itemsOfKind(kind) ?? new Items(kind);
    const theirs = other.itemsOfKind(kind) ?? new Items(kind);
    for (const field of differingFields(mine.leaves, theirs.leaves)) {
      for (let e = mine.entry(field); e !== null; e = e.next) here.push(e);
      for (let e = theirs.entry(field); e !== null; e = e.next) there.push(e);
    }
  }
  return { here, there };
}
