/**
 * Determines which B-tree leaves of a collection a write event touches. A *partial* state has some of its leaves only
 * on disk (`KeyState.absent`). Applying an event cannot pause for a disk read, so the needed leaves are loaded
 * beforehand.
 */

import type { Leaf } from '../btree/leaf.ts';
import type { KeyEvent } from '../core/event.ts';
import { isOnlyRecords } from '../core/item-counter.ts';
import { HEAD } from '../core/kinds.ts';
import type { KeyState } from './state.ts';

/**
 * Returns true if the state may leave some of its leaves on disk. That requires exactly one collection and at most its
 * metadata entry (`HEAD`), because reading any other state needs all of its items.
 */
export function mayBePartial(state: KeyState): boolean {
  const all = state.collections();
  return all.length === 1 && state.fields.size === Number(state.fields.has(HEAD + all[0].kind));
}

/**
 * Returns the leaves of a partial state that an event touches, whether they are in memory or not. Returns null if the
 * event needs the whole state.
 *
 * An item's position in the secondary order (such as by score) is known only once the item's own leaf is loaded. A
 * second call after loading may therefore return more leaves.
 */
export function leavesNeededBy(
  state: KeyState,
  { covers, bulk, removes, removals, adds: single }: KeyEvent,
): Leaf[] | null {
  if (covers !== null) return null;
  const adds = bulk === undefined ? single : [...single, ...bulk.additions()];
  if (adds.some(isOnlyRecords)) return null;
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
    // The event may leave only counter records of this item. Such an item moves to another tree, so load everything.
    if (leaf.absentFrom === null && state.siblings(field).some(isOnlyRecords)) return null;
    const old = order === null || leaf.absentFrom !== null ? null : items.get(field);
    if (old !== null) leaves.add(order!.leafOf(old));
  }
  if (order !== null) for (const item of adds) if (item.field.charAt(0) === kind) leaves.add(order.leafOf(item));
  return [...leaves];
}
