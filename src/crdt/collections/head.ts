/**
 * The *head* of a collection: the CRDT entry that records the collection's type, its expiry time (deadline), and
 * whether it has outgrown Redis's compact encoding. This file also decides which type a key has after concurrent writes
 * of different types.
 *
 * The head is written when the collection is created, and when one of these properties changes. A head alone is
 * invisible: a collection without items is a tombstone. Deleting or recreating the collection replaces the head. So
 * does emptying it, if it has an expiry time.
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

/** The flag in a head's `aux` for a collection that has outgrown the compact encoding. Shrinking does not clear it. */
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
 * Returns a collection's expiry time, or 0 for none. An expiry that a command explicitly *asked* for wins over one that
 * a command merely *found* and kept (`crdt/state/key-deadline`). In a head, 0 counts as found and any other value as
 * asked. An asked "never" and a found expiry time are stored in separate `DEADLINE` entries.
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
 * Returns the type that clients see for a key, which may hold several types after concurrent writes. Among the types
 * with live content, the type with the latest head wins. A string's register, chunks and increments count as its head.
 *
 * A head that carries an expiry may come from `EXPIRE`, which creates no key, so it ranks below all other heads. A
 * collection whose head was deleted ranks last, and so does a stream without entries.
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
  // Without a head, a stream exists only if it has entries. Metadata such as consumer groups is not enough.
  const exists = (type: number) =>
    state.fields.has(headField(type))
      ? rootedItems(state, type) !== null
      : hasOwnContent(rootedItems(state, type), type);
  return COLLECTION_TYPES.find(exists) ?? NONE;
}

/** Returns the key's items of this type; null if there are none, or if they belong to a JSON document without root. */
function rootedItems(state: KeyState, type: number): Items | null {
  const items = state.itemsOf(type);
  const { root } = COLLECTIONS[type];
  if (items === null || root === undefined) return items;
  // `firstField` needs no disk read, even if the leaf is not in memory.
  const leaf = items.leaves.leafFor(root);
  return leaf.count > 0 && leaf.firstField() === root ? items : null;
}

function hasOwnContent(items: Items | null, type: number): boolean {
  return items !== null && (items.isPartial || (COLLECTIONS[type].hasVisibleItems?.(items) ?? true));
}

function hasVisibleItems(state: KeyState, type: number): boolean {
  const items = rootedItems(state, type);
  // If the key holds only this collection, it is visible anyway. Skip the check, which might need a disk read.
  return items !== null && (state.isOneCollection || hasOwnContent(items, type));
}

/**
 * Returns true if the key is a tombstone that may be garbage-collected: it has no visible value, and no record of a
 * write that ran twice, which a later merge may still need (`crdt/state/duplicate-writes`).
 */
export function isTombstone(state: KeyState): boolean {
  return shownType(state) === NONE && !(state.hasTwins && [...state.nonItemEntries()].some(isTwin));
}
