/**
 * The environment variables that make glibc's `malloc` return memory to the system. glibc reads them only when a
 * process starts, so whatever starts a server sets them: the scripts in `bin/`, and `gramme local`.
 *
 * glibc gives a large block a mapping of its own, and unmaps it when the block is freed. Smaller blocks share a heap
 * that can shrink only at its end. By default, each large block that is freed raises the threshold between the two, up
 * to 32 MB. The slab's chunks and large values would then lie in that heap, and their memory would never be returned.
 */
export const ALLOCATOR_SETTINGS = {
  /**
   * Blocks from this many bytes on get a mapping. It is below the size of the slab's chunks. It is above the size of a
   * checkpoint's batches, because a new mapping costs a page fault for each of its pages.
   */
  MALLOC_MMAP_THRESHOLD_: '655360',
  /** The free bytes that a heap keeps at its end. They spare the smaller blocks those page faults. */
  MALLOC_TRIM_THRESHOLD_: '2097152',
} as const;
