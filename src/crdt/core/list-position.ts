/**
 * Decodes the numbers in the *place* of a list element, which is the sort key that fixes its position in the list
 * (`crdt/collections/list`). A place is a path of one or more *steps*, each with a number, an actor's name and an
 * index. Elements pushed on the left have negative numbers, which sort first.
 */
export const NUMBER_BYTES = 7;
/** The length in bytes of a list position with one step: the kind, a number, an actor's name and an index. */
export const PLACE_BYTES = 1 + NUMBER_BYTES + 8 + 3;
/** The offset of the actor's name in the first step of a list position. */
export const PLACED_ACTOR = 1 + NUMBER_BYTES;

export const TWO_32 = 2 ** 32;
export const TWO_53 = 2 ** 53;

/** Decodes the signed number that begins at offset `at` in a list position. */
export function numberAt(place: string, at: number): number {
  let v = place.charCodeAt(at) & 127;
  for (let i = 1; i < NUMBER_BYTES; i++) v = v * 256 + place.charCodeAt(at + i);
  return place.charCodeAt(at) >= 128 ? v : v - TWO_53;
}

/** Returns the magnitude of a list position's first number, which is usually the timestamp of the element's push. */
export function timestampIn(place: string): number {
  return Math.abs(numberAt(place, 1));
}

/** Returns the same value as `timestampIn` for a list position that begins at offset `at` in a buffer. */
export function timestampAt(b: Buffer, at: number): number {
  return Math.abs(firstNumberAt(b, at));
}

/** Decodes the signed first number of a list position that begins at offset `at` in a buffer. */
export function firstNumberAt(b: Buffer, at: number): number {
  const high = ((b[at + 1] & 127) << 16) | (b[at + 2] << 8) | b[at + 3];
  const low = ((b[at + 4] << 24) | (b[at + 5] << 16) | (b[at + 6] << 8) | b[at + 7]) >>> 0;
  const v = high * TWO_32 + low;
  return b[at + 1] >= 128 ? v : v - TWO_53;
}
