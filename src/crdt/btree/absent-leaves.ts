/**
 * What a collection knows of its leaves that are on disk only. Such a leaf keeps its place in its tree, its first field
 * and its count, so sizes and ranks stay right. It has no bytes, and whatever asks for them throws: it never looks
 * empty.
 */
import type { Leaf } from './leaf.ts';

export class AbsentLeaves {
  count = 0;
  /** The collection takes about this much less memory than it would with all leaves. */
  savedBytes = 0;
  /** The row of one of them is damaged. */
  isDamaged = false;
  /** Stops whatever needs these leaves; null stands for all. The store sets it, to have them read. */
  miss: (leaves: readonly Leaf[] | null) => never = () => {
    throw new Error('a leaf of the collection is not in memory');
  };
}
