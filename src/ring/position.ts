/**
 * A key's position on the ring is a 53-bit number: the slot in the high 14 bits, and a hash of the key in the low 39.
 * Rows are stored in this order, so a partition is one range of positions and a `SCAN` cursor is a position.
 */
import { hash52 } from '../base/hash.ts';
import { SLOTS } from './slots.ts';

const HASH_SPAN = 2 ** 39;

/** The number of positions on the ring, which is 2^53. Positions are counted from 0. */
export const POSITIONS = SLOTS * HASH_SPAN;

/** The positions from the first number up to the second, which is excluded. */
export type PositionRange = readonly [from: number, end: number];

export function positionOf(slot: number, key: string): number {
  return slot * HASH_SPAN + (hash52(key) % HASH_SPAN);
}

export function firstPositionOfSlot(slot: number): number {
  return slot * HASH_SPAN;
}

export function slotOfPosition(pos: number): number {
  return Math.floor(pos / HASH_SPAN);
}
