/**
 * Which leaves an event needs. An event can't stop halfway, so with a partial state (`KeyState.absent`) these are read
 * before it is applied.
 */

import type { Leaf } from '../btree/leaf.ts';
import type { KeyEvent } from '../core/event.ts';
import { isOnlyRecords } from '../core/item-counter.ts';
import { HEAD } from '../core/kinds.ts';
import type { KeyState } from './state.ts';

/** May leaves of this state be absent? Anything beside one collection and its head is shown by looking at all items. */
export function mayBePartial(state: KeyState): boolean {
  const all = state.collections();
  return all.length === 1 && state.fields.size === 1 && state.fields.has(HEAD + all[0].kind);
}

/**
 * The leaves of a partial state that an event uses, absent or not; null if it needs the whole state. An item's place in
 * the other order is only known once its own leaf is there, so the answer may grow when these have been read.
 */
export function leavesNeededBy(state: KeyState, { covers, bulk, removes, removals, adds }: KeyEvent): Leaf[] | null {
  if (covers !== null || bulk !== undefined || adds.some(isOnlyRecords)) return null;
  const [items] = state.collections();
  const { kind, order } = items;
  const fields = [...removes, ...adds].map(({ field }) => field);
  for (let i = 0; i < (removals?.count ?? 0); i++) fields.push(removals!.ref(i).field);
  const leaves = new Set<Leaf>();
  for (const field of fields) {
    if (field === HEAD + kind) continue;
    if (field.charAt(0) !== kind) return null;
    const leaf = items.leaves.leafFor(field);
    leaves.add(leaf);
    // its records may be all that is left of the item
    if (leaf.absentFrom === null && state.siblings(field).some(isOnlyRecords)) return null;
    const old = order === null || leaf.absentFrom !== null ? null : items.get(field);
    if (old !== null) leaves.add(order!.leafOf(old));
  }
  if (order !== null) for (const item of adds) if (item.field.charAt(0) === kind) leaves.add(order.leafOf(item));
  return [...leaves];
}
