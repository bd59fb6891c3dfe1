/**
 * Tunes and drives V8's garbage collector. These settings apply to the whole process, so only a server or proxy that
 * has a process of its own uses this file. `background/reclaimer` decides when to collect.
 */
import { performance } from 'node:perf_hooks';
import * as v8 from 'node:v8';
import * as vm from 'node:vm';
import type { Heap } from '../../ports/host.ts';

/**
 * Makes V8 begin a full collection when nine tenths of the room below the heap's limit are used. By itself V8 begins one
 * whenever that room is smaller than the young generation. With a small heap that is so again as soon as one has ended.
 */
export function spaceOutCollections(): void {
  v8.setFlagsFromString('--incremental-marking-hard-trigger=90');
}

/**
 * Makes V8 collect garbage earlier, at the price of more collections. Otherwise the heap grows to several times its
 * live size, which is too much for a server with a small `maxmemory`.
 */
export function keepHeapTight(): void {
  v8.setFlagsFromString('--heap-growing-percent=25');
}

type Collect = (options?: { type: 'minor' }) => void;

/** Runs `work` while these boolean options of V8 are on. */
function withOptions<T>(names: readonly string[], work: () => T): T {
  for (const name of names) v8.setFlagsFromString(`--${name}`);
  try {
    return work();
  } finally {
    for (const name of names) v8.setFlagsFromString(`--no-${name}`);
  }
}

let collect: Collect | null = null;
const collector = () => (collect ??= withOptions(['expose-gc'], () => vm.runInNewContext('gc') as Collect));

export const systemHeap: Heap = {
  sizes() {
    const { total_physical_size, external_memory, used_heap_size } = v8.getHeapStatistics();
    return { heldBytes: total_physical_size + external_memory, objectBytes: used_heap_size };
  },
  youngBytes: () => v8.getHeapSpaceStatistics().find((s) => s.space_name === 'new_space')?.physical_space_size ?? 0,
  workedMs: () => performance.eventLoopUtilization().active,
  /**
   * Node.js offers only full collections that block the thread until they end, which takes seconds with a large heap.
   * But after each collection of the young generation, V8 decides whether to begin an incremental one of the whole
   * heap. The first option makes it decide to, and the second makes that collection compact and shrink the heap.
   */
  startShrinking() {
    const gc = collector();
    withOptions(['stress-incremental-marking', 'optimize-for-size'], () => gc({ type: 'minor' }));
  },
  collectNow: () => withOptions(['optimize-for-size'], collector()),
};
