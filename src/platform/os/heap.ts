/**
 * Tunes and drives V8's garbage collector. These settings apply to the whole process, so only a server or proxy that
 * has a process of its own uses this file. `background/reclaimer` decides when to collect.
 */
import { performance } from 'node:perf_hooks';
import { setInterval } from 'node:timers';
import * as v8 from 'node:v8';
import * as vm from 'node:vm';
import type { Heap } from '../../ports/host.ts';

/** The interval at which the heap's growth is set anew, in ms. */
const PACE_MS = 1000;
/** V8's own choice of the growth never exceeds this many percent. */
const MAX_GROWTH_PERCENT = 300;
/**
 * How far the old generation may grow between two full collections: by `youngSizes` times the young generation. Where
 * that is less than `leastPercent` of the old generation, `largeHeapPercent` applies, and 0 leaves the choice to V8.
 * With V8's choice a heap grows to several times its live size, which is too much for a server with little memory.
 */
const GROWTH = {
  usual: { youngSizes: 4, leastPercent: 50, largeHeapPercent: 0 },
  tight: { youngSizes: 1, leastPercent: 25, largeHeapPercent: 25 },
} as const;

const youngSpace = () => v8.getHeapSpaceStatistics().find((space) => space.space_name === 'new_space');

/** Returns the percentage by which the old generation may grow until the next full collection, or 0 if V8 chooses. */
export function growthPercent(oldBytes: number, youngBytes: number, isTight: boolean): number {
  const { youngSizes, leastPercent, largeHeapPercent } = GROWTH[isTight ? 'tight' : 'usual'];
  const percent = Math.min(MAX_GROWTH_PERCENT, Math.ceil((100 * youngSizes * youngBytes) / oldBytes));
  return percent >= leastPercent ? percent : largeHeapPercent;
}

/**
 * Keeps the old generation's room larger than the young generation, until the process ends. V8 begins a full collection
 * whenever that room is smaller, so with a small heap it would begin the next one as soon as one has ended. V8's
 * options for a later start are no remedy, because it then collects without its concurrent marking, and blocks the
 * process.
 * @param isTight true if the process has little memory, and should collect more often to keep its heap small
 */
export function paceCollections(isTight = false): void {
  let percent = 0;
  const pace = () => {
    const { physical_space_size: youngBytes = 0, space_used_size: youngObjects = 0 } = youngSpace() ?? {};
    const next = growthPercent(v8.getHeapStatistics().used_heap_size - youngObjects, youngBytes, isTight);
    if (next !== percent) v8.setFlagsFromString(`--heap-growing-percent=${next}`);
    percent = next;
  };
  pace();
  setInterval(pace, PACE_MS).unref();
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

/**
 * Gives all further contexts and threads the global function `gc`. It can't be undone, because a thread starts later.
 */
export const exposeCollector = () => v8.setFlagsFromString('--expose-gc');

function collector(): Collect {
  if (collect === null) exposeCollector();
  return (collect ??= vm.runInNewContext('gc') as Collect);
}

export const systemHeap: Heap = {
  sizes() {
    const { total_physical_size, external_memory, used_heap_size } = v8.getHeapStatistics();
    return { heldBytes: total_physical_size + external_memory, objectBytes: used_heap_size };
  },
  youngBytes: () => youngSpace()?.physical_space_size ?? 0,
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
