/**
 * The head of a collection: its type, its deadline, and whether it has become too large for Redis's compact encoding.
 *
 * It is written when the collection is created and when one of these changes. A head alone is not visible: a collection
 * without items is a tombstone. Emptying a collection keeps the head, so that items added concurrently keep the
 * deadline. Deleting the collection or creating it again replaces the head.
 */

import { laterDot } from '../../causality/dot.ts';
import type { Entry } from '../core/entry.ts';
import type { Addition } from '../core/event.ts';
import type { Items } from '../core/items.ts';
import {
  COLLECTION_TYPES,
  DEADLINE,
  EDITS,
  FOUND,
  HEAD,
  ITEM_KINDS,
  NONE,
  STRING,
  typeOfField,
} from '../core/kinds.ts';
import { isTwin } from '../state/duplicate-writes.ts';
import { type Claim, claimOf, settleDeadline } from '../state/key-deadline.ts';
import type { KeyState } from '../state/state.ts';
import { COLLECTIONS } from './index.ts';

/** In a head: the collection has become too large for the compact encoding, and stays so. */
const LARGE = 'l';

const FIELDS: string[] = [];
for (const type of COLLECTION_TYPES) FIELDS[type] = HEAD + ITEM_KINDS[type];

export function headField(type: number): string {
  return FIELDS[type];
}

export function makeHead(type: number, deadline: number, large: boolean): Addition {
  return { field: headField(type), data: '', num: deadline, aux: large ? LARGE : '' };
}

/**
 * A collection's deadline, 0 for never (`crdt/state/key-deadline`). In a head, "never" counts as found, and any other
 * deadline as asked. The two other cases are entries of the kind DEADLINE.
 */
export function headDeadline(state: KeyState, type: number): number {
  const field = headField(type);
  const head = state.get(field);
  if (head?.next === null && !state.fields.has(DEADLINE)) return head.num;
  const claims: Claim[] = state.siblings(field).map(({ num, hlc }) => ({ num, hlc, isAsked: num !== 0 }));
  for (const e of state.siblings(DEADLINE)) if (e.data === FOUND || e.aux === field) claims.push(claimOf(e));
  return settleDeadline(claims);
}

export function isLarge(state: KeyState, type: number): boolean {
  for (let e = state.get(headField(type)); e !== null; e = e.next) if (e.aux === LARGE) return true;
  return false;
}

/**
 * The visible type of a key: the one with the latest head among those with live content. For a string, its register,
 * chunks and increments are the head. A change of the deadline has made no key, so its head counts after all others. A
 * key whose head was deleted comes last, and so does a stream without entries.
 */
export function shownType(state: KeyState): number {
  let best: Entry | null = null;
  let isBestDated = false;
  let shown = NONE;
  for (const head of state.fields.values()) {
    const kind = head.field.charAt(0);
    const type = typeOfField(kind === HEAD ? head.field.slice(1) : kind);
    if (type === NONE || (kind === HEAD && !hasVisibleItems(state, type))) continue;
    for (let e: Entry | null = head; e !== null; e = e.next) {
      const isDated = kind === HEAD && (e.num !== 0 || state.find(DEADLINE, e.actor, e.hlc) !== null);
      if (best !== null && (isDated === isBestDated ? !laterDot(e.actor, e.hlc, best.actor, best.hlc) : isDated))
        continue;
      best = e;
      isBestDated = isDated;
      shown = type;
    }
  }
  if (shown !== NONE) return shown;
  if (state.itemsOfKind(EDITS)?.size) return STRING;
  // a stream's bookkeeping does not make it exist
  const exists = (type: number) =>
    state.fields.has(headField(type))
      ? rootedItems(state, type) !== null
      : hasOwnContent(rootedItems(state, type), type);
  return COLLECTION_TYPES.find(exists) ?? NONE;
}

/** What was written into a document whose root is gone does not count. */
function rootedItems(state: KeyState, type: number): Items | null {
  const items = state.itemsOf(type);
  const { root } = COLLECTIONS[type];
  if (items === null || root === undefined) return items;
  // a leaf knows its first field also while it is on disk
  const leaf = items.leaves.leafFor(root);
  return leaf.count > 0 && leaf.firstField() === root ? items : null;
}

function hasOwnContent(items: Items | null, type: number): boolean {
  return items !== null && (COLLECTIONS[type].hasVisibleItems?.(items) ?? true);
}

function hasVisibleItems(state: KeyState, type: number): boolean {
  const items = rootedItems(state, type);
  // a collection that is alone shows in any case, and its leaves may be on disk
  return items !== null && (state.isOneCollection || hasOwnContent(items, type));
}

/** Is nothing left that shows, or that must be kept for a write elsewhere? Then the key can be forgotten. */
export function isTombstone(state: KeyState): boolean {
  return shownType(state) === NONE && !(state.hasTwins && [...state.nonItemEntries()].some(isTwin));
}
