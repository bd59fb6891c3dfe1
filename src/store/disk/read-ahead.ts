/**
 * Reads ahead for a command that walks over a collection on disk. Such a command misses one leaf after the other, and
 * runs again from its start after each miss. Without reading ahead, its cost would grow with the square of its range.
 */
import type { Leaf } from '../../crdt/btree/leaf.ts';
import type { KeyState } from '../../crdt/state/state.ts';

/** One read ahead takes at most about this many bytes. */
const AHEAD_BYTES = 16 * 1024 * 1024;
const GROWTH = 4;

/**
 * Returns the leaves to read for the miss of `leaf`, in the order of the walk. If the leaf continues a walk through the
 * leaves of the previous read, they are `GROWTH` times as many as those.
 */
export function withLeavesAhead(state: KeyState, leaf: Leaf, previous: readonly Leaf[]): Leaf[] {
  const all = state.collections()[0].trees.flatMap((tree): Leaf[] => [...tree.leaves()]);
  if (all.indexOf(leaf) < all.indexOf(previous.at(-1)!)) all.reverse();
  const behind = all.indexOf(previous.at(-1)!);
  const absent = all.slice(behind + 1).filter(({ absentFrom }) => absentFrom !== null);
  if (behind < 0 || absent[0] !== leaf) return [leaf];
  return absent.slice(0, Math.max(1, Math.min(GROWTH * previous.length, AHEAD_BYTES / state.absent!.bytesPerLeaf)));
}
