/**
 * Merges two replicas' states of a key: the CRDT join, as in an observed-remove set (OR-set). The join is idempotent,
 * commutative and associative.
 *
 * An entry survives if both states have it. An entry that only one state has survives unless the other state has
 * removed it, which means that the other state has seen the entry's dot or remembers its removal
 * (docs/internals/CAUSALITY.md).
 *
 * A new replica of a large collection gets the latest writes before it gets the collection. So a large state is often
 * joined with a *fragment*, a state with far fewer entries. Such a join decodes only the entries that the fragment can
 * affect, whichever of the two is the local state.
 */

import { BULK_ITEMS } from '../../base/limits.ts';
import { differingFields } from '../btree/walker.ts';
import { type Entry, hasDotIn, readEntries } from '../core/entry.ts';
import { Items } from '../core/items.ts';
import { isTwin, replacedTwins } from './duplicate-writes.ts';

import { copyEntry, type KeyState, refKey } from './state.ts';

/** A state is a fragment beside one that has more than this many times its entries. */
const FRAGMENT_FACTOR = 8;

function isFragment(small: KeyState, large: KeyState): boolean {
  if (small.absent !== null || large.absent !== null) return false;
  return large.count > FRAGMENT_FACTOR * small.count && BULK_ITEMS.isReachedBy(large.count);
}

function replace(own: KeyState, other: KeyState): void {
  own.clear();
  own.rememberedRemovals = null;
  own.copyFrom(other);
}

export function joinInto(own: KeyState, other: KeyState): void {
  if (own.count === 0 && own.context.size === 0 && own.rememberedRemovals === null) {
    own.copyFrom(other);
    return;
  }
  if (isFragment(own, other)) {
    // The join is commutative, and a copy shares the leaves.
    const fragment = own.clone();
    replace(own, other);
    other = fragment;
  }
  const { here, there } = isFragment(other, own) ? affectedEntries(own, other) : unlikeEntries(own, other);
  const twins =
    own.hasTwins || other.hasTwins
      ? replacedTwins([...here, ...there].filter(isTwin), (run, { actor, hlc }) => {
          const who = own.context.has(actor, hlc) ? other : own;
          return !who.context.has(actor, hlc) && who.hasReplaced(run);
        })
      : [];
  // If `other` has seen everything that `own` has and many items differ, copying is faster than merging.
  if (BULK_ITEMS.isReachedBy(there.length) && there.length > other.count >> 3 && other.context.covers(own.context)) {
    replace(own, other);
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

/** Returns the entries of `own` that a fragment may have removed (`here`), and all of the fragment's (`there`). */
function affectedEntries(own: KeyState, fragment: KeyState): { here: Entry[]; there: Entry[] } {
  const here = new Map<string, Entry>();
  const add = (e: Entry) => here.set(refKey(e.field, e.actor, e.hlc), e);
  for (const e of own.nonItemEntries()) add(e);
  for (const { field, actor, hlc } of fragment.rememberedRemovals?.values() ?? []) {
    const e = own.find(field, actor, hlc);
    if (e !== null) add(e);
  }
  // A state that has seen all events of the fragment has also applied their removals.
  if (!own.context.covers(fragment.context))
    for (const items of own.collections())
      items.leaves.visit(0, 1, (leaf) => {
        if (!hasDotIn(leaf, fragment.context)) return;
        for (let e: Entry | null = readEntries(leaf, null); e !== null; e = e.next) add(e);
      });
  return { here: [...here.values()], there: [...fragment.entries()] };
}
