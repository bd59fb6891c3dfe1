/**
 * Tracks the *absent* leaves of a collection: B+ tree leaves whose bytes are on disk only. An absent leaf keeps its
 * place in the tree, its first field and its record count, so sizes and ranks stay correct. Any access to its bytes
 * throws, so an absent leaf is never mistaken for an empty one.
 */
import type { Leaf } from './leaf.ts';

export class AbsentLeaves {
  count = 0;
  /** The approximate number of bytes of memory saved by not having all leaves loaded. */
  savedBytes = 0;
  /** The average memory in bytes that a leaf takes even while it is absent: its objects and its first field. */
  heldPerLeaf = 0;
  /** The average number of bytes that loading an absent leaf brings into memory. */
  bytesPerLeaf = 0;
  /** True if the disk row of an absent leaf was found to be missing or corrupt. */
  isDamaged = false;
  /**
   * Throws to abort an operation that needs these absent leaves (null means all leaves). The store replaces this
   * default with a function that also has the leaves loaded from disk.
   */
  miss: (leaves: readonly Leaf[] | null) => never = () => {
    throw new Error('a leaf of the collection is not in memory');
  };
}
