/** Sets of small numbers, such as partitions, as bitmaps. The lowest bit of the first byte stands for 0. */

/** Returns an empty set with room for the numbers below `count`. */
export const emptyBitmap = (count: number) => Buffer.alloc(Math.ceil(count / 8));

export const hasBit = (bitmap: Uint8Array, i: number) => (bitmap[i >> 3] & (1 << (i & 7))) !== 0;

export function setBit(bitmap: Uint8Array, i: number): void {
  bitmap[i >> 3] |= 1 << (i & 7);
}
