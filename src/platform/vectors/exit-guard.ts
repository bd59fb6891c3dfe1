/**
 * Keeps the process from exiting while a worker thread is in a native call. Node.js stops its workers at the exit, and
 * `usearch` then aborts the process. Both threads share two flags.
 */

const IS_EXITING = 0;
const IS_WORKING = 1;
/** The longest wait for a native call at the exit, in ms. */
const EXIT_WAIT_MS = 10_000;

export const newExitGuard = () => new Int32Array(new SharedArrayBuffer(8));

/** Runs `work` in the worker, unless the process is exiting. */
export function unlessExiting(guard: Int32Array, work: () => void): void {
  Atomics.store(guard, IS_WORKING, 1);
  try {
    if (Atomics.load(guard, IS_EXITING) === 0) work();
  } finally {
    Atomics.store(guard, IS_WORKING, 0);
    Atomics.notify(guard, IS_WORKING);
  }
}

/** Blocks the main thread until the worker's current work has ended. The worker begins no further work. */
export function prepareExit(guard: Int32Array): void {
  Atomics.store(guard, IS_EXITING, 1);
  Atomics.wait(guard, IS_WORKING, 1, EXIT_WAIT_MS);
}
