/**
 * The time of a simulated process whose computing can take time. The world's time can't advance while code runs, so the
 * process's clocks run ahead of it instead. The simulator then blocks the process until the world has caught up.
 */
import type { Clock, Timer, Timers } from '../../ports/clock.ts';
import { PausableTime } from '../../ports/pausable-time.ts';

export class ProcessTime extends PausableTime {
  private readonly world: Clock;
  /** When the present computation ends, on the world's monotonic clock. */
  private busyUntilMs = 0;

  constructor(world: Clock & Timers, startMs: number, skewMs: number, onThrow: (error: unknown) => void) {
    super(world, startMs, skewMs, onThrow);
    this.world = world;
  }

  /** How far the process is ahead of the world, in ms. */
  get aheadMs(): number {
    return Math.max(0, this.busyUntilMs - this.world.monotonic());
  }

  spend(ms: number): void {
    this.busyUntilMs = this.world.monotonic() + this.aheadMs + ms;
  }

  override now(): number {
    return super.now() + Math.floor(this.aheadMs);
  }

  override monotonic(): number {
    return super.monotonic() + this.aheadMs;
  }

  override after(ms: number, run: () => void): Timer {
    return super.after(ms + this.aheadMs, run);
  }
}
