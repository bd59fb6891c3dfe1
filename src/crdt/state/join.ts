/**
 * Joins two states of a key. An entry stays if both have it, or if one has it and the other has neither seen its dot
 * nor remembers its removal (docs/CAUSALITY.md).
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
  // a replica that has missed much takes the whole collection
  if (there.length >= BULK_ITEMS && there.length > other.count >> 3 && other.context.covers(own.context)) {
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

/** The entries of two states, without items that are the same in both. */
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
