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
import { COLLECTION_TYPES, EXPIRED, HEAD, ITEM_KINDS, NONE, RECORD, typeOfField } from '../core/kinds.ts';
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

/** A collection's deadline, 0 for never. Of concurrent ones the latest applies, and "never" is the latest. */
export function headDeadline(state: KeyState, type: number): number {
  let latest = 0;
  for (let e = state.get(headField(type)); e !== null; e = e.next) {
    if (e.num === 0) return 0;
    if (e.num > latest) latest = e.num;
  }
  return latest;
}

export function isLarge(state: KeyState, type: number): boolean {
  for (let e = state.get(headField(type)); e !== null; e = e.next) if (e.aux === LARGE) return true;
  return false;
}

/**
 * The visible type of a key: the one with the latest head among those with live content. For a string, its register,
 * chunks and increments are the head. A collection whose head was deleted comes last, and so does a stream without
 * entries.
 */
export function shownType(state: KeyState): number {
  let best: Entry | null = null;
  let shown = NONE;
  for (const head of state.fields.values()) {
    const kind = head.field.charAt(0);
    const type = typeOfField(kind === HEAD ? head.field.slice(1) : kind);
    if (type === NONE || (kind === HEAD && !hasVisibleItems(state, type))) continue;
    for (let e: Entry | null = head; e !== null; e = e.next) {
      if (best !== null && !laterDot(e.actor, e.hlc, best.actor, best.hlc)) continue;
      best = e;
      shown = type;
    }
  }
  return shown !== NONE ? shown : (COLLECTION_TYPES.find((type) => state.itemsOf(type) !== null) ?? NONE);
}

function hasVisibleItems(state: KeyState, type: number): boolean {
  const items = state.itemsOf(type);
  // a collection that is alone shows in any case, and its leaves may be on disk
  return items !== null && (state.isOneCollection || (COLLECTIONS[type].hasVisibleItems?.(items) ?? true));
}

/** Are only heads, notes and records of sums left? They are not visible, and can be forgotten like any tombstone. */
export function isTombstone(state: KeyState): boolean {
  for (const field of state.fields.keys())
    if (field[0] !== HEAD && field[0] !== RECORD && field[0] !== EXPIRED) return false;
  return COLLECTION_TYPES.every((type) => state.itemsOf(type) === null);
}
