/**
 * Sizes and allocates the buffers of B-tree leaves (`crdt/btree/leaf`). Small and short-lived leaves get parts of
 * pooled buffers.
 */
import { workBuffer } from '../../base/bytes.ts';

/** The size limit of a leaf in bytes. A larger leaf is split, unless it has only one record. */
export const LEAF_BYTES = 4096;
/** The smallest buffer that a growing leaf gets. The buffer doubles in size until it reaches `SMALL_BYTES`. */
export const LEAST_BYTES = 64;
export const SMALL_BYTES = 512;

export const NO_BYTES = Buffer.alloc(0);

/** The size of one pooled buffer from which short-lived leaves are allocated. */
const BRIEF_BYTES = 65_536;

/**
 * The size of one pooled buffer for small leaves, for which a separate allocation would cost more than the content. The
 * pool is kept small because it is freed only when its last leaf is.
 */
const SHARED_BYTES = 2048;

/** Returns an allocator that cuts the buffers of up to `mostBytes` from pooled buffers of `poolBytes`. */
function pooled(poolBytes: number, mostBytes: number): (bytes: number) => Buffer {
  let pool: Buffer = NO_BYTES;
  let used = 0;
  return (bytes) => {
    if (bytes > mostBytes) return Buffer.allocUnsafeSlow(bytes);
    if (used + bytes > pool.length) {
      pool = Buffer.allocUnsafeSlow(poolBytes);
      used = 0;
    }
    used += bytes;
    return pool.subarray(used - bytes, used);
  };
}

export const allocate = pooled(SHARED_BYTES, SMALL_BYTES);

/** Allocates the buffer for a leaf that is being modified. A large buffer is a `workBuffer`, for faster copying. */
export function allocateToChange(bytes: number): Buffer {
  return bytes > LEAF_BYTES / 2 ? workBuffer(bytes) : allocate(bytes);
}

/** Allocates the buffer for a leaf that will be discarded soon, from the pool for short-lived leaves if it fits. */
export const allocateBriefly = pooled(BRIEF_BYTES, LEAF_BYTES);

/** Returns the capacity for a growing leaf of this size: 25% more, capped at `LEAF_BYTES` if the content fits. */
export function withSpare(bytes: number): number {
  const room = bytes + (bytes >> 2);
  return bytes <= LEAF_BYTES ? Math.min(room, LEAF_BYTES) : room;
}
