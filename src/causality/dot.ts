/**
 * Dots, as in dotted version vectors. A *dot* identifies one write by its writer (the actor) and its hybrid logical
 * clock timestamp (`hlc`).
 *
 * Of two writes, the later one has the higher timestamp, and the higher actor name breaks a tie. This order is the same
 * on every node.
 */
import { actorName, compareActors } from './actors.ts';

export const SORTABLE_BYTES = 7;

export interface Dot {
  actor: number;
  hlc: number;
}

export function laterDot(actorA: number, hlcA: number, actorB: number, hlcB: number): boolean {
  return hlcA > hlcB || (hlcA === hlcB && compareActors(actorA, actorB) > 0);
}

/** Encodes an integer as seven big-endian bytes, so that the strings sort in numeric order. */
export function sortableBytes(n: number): string {
  const high = Math.floor(n / 2 ** 32);
  return String.fromCharCode(
    (high >>> 16) & 255,
    (high >>> 8) & 255,
    high & 255,
    (n >>> 24) & 255,
    (n >>> 16) & 255,
    (n >>> 8) & 255,
    n & 255,
  );
}

/** Decodes the big-endian number in bytes[from, to). By default it has the length that `sortableBytes` gives it. */
export function numberOfSortable(bytes: string, from: number, to = from + SORTABLE_BYTES): number {
  let n = 0;
  for (let i = from; i < to; i++) n = n * 256 + bytes.charCodeAt(i);
  return n;
}

/** Encodes a dot as a latin1 string (big-endian timestamp, then actor name), so that later dots sort higher. */
export function sortableDot(actor: number, hlc: number): string {
  return sortableBytes(hlc) + actorName(actor);
}
