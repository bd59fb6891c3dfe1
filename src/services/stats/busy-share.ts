/**
 * Measures how full a node is: the share of the last seconds in which its main thread has run, or has waited for a
 * core. That thread runs all commands, so the load of the whole process or machine does not tell.
 */

export const BUSY_WINDOW_SECONDS = 20;
/** Above this percentage a node counts as busy, because its latency then rises steeply. */
export const BUSY_PERCENT = 80;
const SAMPLE_MS = 1000;

export class BusyShare {
  /** The monotonic times and the thread's busy ms until then, oldest first. Only the first is before the window. */
  private readonly samples: { at: number; busyMs: number }[] = [];
  private readonly now: () => number;
  private readonly busyMs: () => number;

  constructor(monotonic: () => number, busyMs: () => number) {
    this.now = monotonic;
    this.busyMs = busyMs;
  }

  /** Must be called at least once a second. */
  sample(): void {
    const { samples } = this;
    const at = this.now();
    if (samples.length > 0 && at - samples.at(-1)!.at < SAMPLE_MS) return;
    samples.push({ at, busyMs: this.busyMs() });
    while (samples.length > 1 && samples[1].at <= at - BUSY_WINDOW_SECONDS * 1000) samples.shift();
  }

  /** From 0 to 1. The time before the node's start counts as idle, so that the work of a start raises no warning. */
  get share(): number {
    if (this.samples.length === 0) return 0;
    const [{ at, busyMs }] = this.samples;
    return Math.min(1, (this.busyMs() - busyMs) / Math.max(this.now() - at, BUSY_WINDOW_SECONDS * 1000));
  }
}
