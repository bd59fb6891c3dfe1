/**
 * Tunes V8's optimizing compiler. A node runs thousands of functions, and compiling them takes many seconds of processor
 * time, which commands must not wait for.
 */
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as v8 from 'node:v8';
import type { Timers } from '../../ports/clock.ts';

/** From this many operations a second on, the speed of the code matters more than the cost of compiling it. */
const HEAVY_RATE = 5000;
/** How often the rate is checked, in ms, and for how many checks after heavy load the compiler stays thorough. */
const LOOK_MS = 100;
const HEAVY_LOOKS = 20;

function setInlining(bytecodes: number, cumulative: number): void {
  v8.setFlagsFromString(
    `--max-inlined-bytecode-size=${bytecodes} --max-inlined-bytecode-size-cumulative=${cumulative}`,
  );
}

/** Lets V8 compile about twice as much into one function as usual, since a command passes through many small ones. */
export const inlineMore = () => setInlining(700, 2000);
/** Makes compiling about three times as cheap as `inlineMore`, and the code up to a fifth slower at full load. */
const inlineLess = () => setInlining(120, 300);

/**
 * Inlines much only under heavy load. At a low rate, a member of a cluster would otherwise spend a quarter of its time
 * on compiling, and far more while another member joins or restarts. Code that is compiled already stays as it is.
 * @param rate returns the node's operations per second
 */
export function inlineByLoad(timers: Timers, rate: () => number): void {
  let looksLeft = 0;
  inlineLess();
  timers.every(LOOK_MS, () => {
    if (rate() >= HEAVY_RATE) {
      if (looksLeft === 0) inlineMore();
      looksLeft = HEAVY_LOOKS;
    } else if (looksLeft > 0 && --looksLeft === 0) inlineLess();
  });
}

/** Linux: the threads of this process, oldest first. Node starts V8's workers as the third to the sixth. */
const THREADS = '/proc/self/task';
const V8_WORKERS = [2, 6];
/** How much the niceness of V8's workers is raised. With more, garbage collection would stall on a busy machine. */
const V8_NICENESS = 10;

/**
 * Lowers the priority of V8's worker threads, so that commands run before the compiler. When a node joins or leaves,
 * all nodes compile for seconds, on four threads each. Parallel collection of the young generation is turned off,
 * because it would have to wait for these threads.
 */
export function putCompilerBehind(): void {
  if (/v8.pool.size/.test(`${process.execArgv} ${process.env['NODE_OPTIONS']}`)) return;
  try {
    const threads: number[] = [];
    const directory = fs.opendirSync(THREADS);
    for (let entry = directory.readSync(); entry !== null; entry = directory.readSync())
      threads.push(Number(entry.name));
    directory.closeSync();
    // If the first thread is not this process, `/proc` shows the IDs of another PID namespace.
    if (threads[0] !== process.pid) return;
    const niceness = Math.min(os.constants.priority.PRIORITY_LOW, os.getPriority() + V8_NICENESS);
    for (const thread of threads.slice(...V8_WORKERS)) os.setPriority(thread, niceness);
    v8.setFlagsFromString('--no-parallel-scavenge');
  } catch {
    // Other systems than Linux don't offer priorities for single threads.
  }
}
