/**
 * Generates position identifiers for elements that are inserted into a JSON array. Lists use the same scheme
 * (`crdt/collections/list`).
 */
import { OwnError } from '../../base/errors.ts';
import { ACTOR_BYTES, actorNumber } from '../../causality/actors.ts';
import { placeBetween, placeOf } from '../../crdt/collections/list.ts';
import { numberAt } from '../../crdt/core/list-position.ts';
import { isInserted } from '../../crdt/documents/document.ts';
import { INSERTED, PLACE_GAP, PREFIX_BYTES } from '../../crdt/documents/layout.ts';
import type { Value } from '../../crdt/documents/value.ts';

/**
 * The longest position identifier (place). A place grows by about a byte with each element that is inserted between the
 * two newest elements.
 */
export const MAX_PLACE_BYTES = 4096;
const CROWDED = new OwnError('ERR too many elements were inserted at this place; write the array anew with JSON.SET');

/**
 * The actor in the places of the elements that were written as part of the array's text. It sorts before all others.
 */
const FIRST_ACTOR = '\0'.repeat(ACTOR_BYTES);

/** Returns an element's place. As in a list, the place begins with one byte that does not affect the order. */
function placeIn({ field, position }: Value): string {
  return isInserted(field)
    ? field.slice(PREFIX_BYTES)
    : placeOf((position + 1) * PLACE_GAP, actorNumber(FIRST_ACTOR), 0);
}

/**
 * Returns a function that gives the field of the k-th new element. The field includes the timestamp, so it never equals
 * the field of a removed element, which another node may still write to concurrently.
 */
export function fieldsBetween(
  array: Value,
  before: Value | null,
  after: Value | null,
  actor: number,
  timestamp: number,
): (k: number) => string {
  let path = '';
  let n = timestamp;
  if (before !== null && after !== null) path = placeBetween(placeIn(before), placeIn(after), actor).slice(1);
  else if (before !== null) n = Math.max(timestamp, numberAt(placeIn(before), 1) + 1);
  else if (after !== null) n = Math.min(-timestamp, numberAt(placeIn(after), 1) - 1);
  if (path.length > MAX_PLACE_BYTES) throw CROWDED;
  return (k) => array.prefix + INSERTED + path + placeOf(n, actor, k).slice(1);
}
