/**
 * Tunes V8's optimizing compiler. A node runs thousands of functions, and compiling them takes many seconds of
 * processor time, which commands must not wait for.
 */
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as v8 from 'node:v8';
import { coreLimit } from './system.ts';

/**
 * Lets V8 inline larger functions than usual. Call it before any code is hot: V8 aborts if this limit changes
 * while a function is being compiled.
 */
export function inlineLargerFunctions(): void {
  v8.setFlagsFromString('--max-inlined-bytecode-size=700');
}

/** With this many cores, the compiler's threads run beside the main thread, and commands do not wait for them. */
const AMPLE_CORES = 2;

/**
 * Returns how many bytes of bytecode V8 may inline into one function in all. That is normally twice V8's default, since
 * a command passes through many small functions. A member of a cluster runs several times as much code, so with one
 * core it allows a third of the default. That makes compiling about three times as cheap, and so shortens the waits
 * after a start and during a join. The price is up to a fifth of the speed at full load.
 */
export function inliningBudget(isMember: boolean, cores: number): number {
  return isMember && cores < AMPLE_CORES ? 300 : 2000;
}

export function setInliningBudget(isMember: boolean): void {
  v8.setFlagsFromString(`--max-inlined-bytecode-size-cumulative=${inliningBudget(isMember, coreLimit())}`);
}

/** Linux: the threads of this process, and the name that Node.js gives V8's workers. */
const THREADS = '/proc/self/task';
const V8_WORKER = 'node-V8Worker';
/** How much the niceness of V8's workers is raised. With more, garbage collection would stall on a busy machine. */
const V8_NICENESS = 10;

/**
 * Lowers the priority of V8's worker threads, so that commands run before the compiler. When a node joins or leaves,
 * all nodes compile for seconds, on four threads each. Parallel collection of the young generation is turned off,
 * because it would have to wait for these threads.
 */
export function putCompilerBehind(): void {
  try {
    // Otherwise `/proc` shows the IDs of another PID namespace.
    if (fs.readlinkSync('/proc/self') !== String(process.pid)) return;
    const niceness = Math.min(os.constants.priority.PRIORITY_LOW, os.getPriority() + V8_NICENESS);
    for (const thread of fs.readdirSync(THREADS))
      if (fs.readFileSync(`${THREADS}/${thread}/comm`, 'utf8').trim() === V8_WORKER)
        os.setPriority(Number(thread), niceness);
    v8.setFlagsFromString('--no-parallel-scavenge');
  } catch {
    // Other systems than Linux don't offer priorities for single threads.
  }
}
