/** Shows the watchdog's thread (`runs/watchdog.ts`) that the simulation gets on. */

/** Holds a counter of the steps so far, and the seed that is running. */
export const progress = new Int32Array(new SharedArrayBuffer(8));

/** Counts a turn of the event loop, or a step of a long search that is known to end. */
export function noteProgress(): void {
  progress[0]++;
}
