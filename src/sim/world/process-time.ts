/**
 * The time of a simulated process whose computing can take time. The world's time can't advance while code runs, so the
 * process's clocks run ahead of it instead. The simulator then blocks the process until the world has caught up.
 */
import type { Clock, Timer, Timers } from '../../ports/clock.ts';
import { PausableTime } from '../../ports/pausable-time.ts';

export class ProcessTime extends PausableTime {
  /** The offset of this process's wall clock from the true time, in ms. */
  skewMs: number;
  private readonly world: Clock;
  private startMs: number;
  private readonly onThrow: (error: unknown) => void;
  /** When the present computation ends, on the world's monotonic clock. */
  private busyUntilMs = 0;

  /**
   * @param startMs the offset of the monotonic clock from that of `world`, because real processes share no origin
   * @param onThrow receives the exceptions of timer callbacks, which would end a real process
   */
  constructor(world: Clock & Timers, startMs: number, skewMs: number, onThrow: (error: unknown) => void) {
    super(world);
    this.world = world;
    this.startMs = startMs;
    this.skewMs = skewMs;
    this.onThrow = onThrow;
  }

  /** How far the process is ahead of the world, in ms. */
  get aheadMs(): number {
    return Math.max(0, this.busyUntilMs - this.world.monotonic());
  }

  spend(ms: number): void {
    this.busyUntilMs = this.world.monotonic() + this.aheadMs + ms;
  }

  /** Makes the monotonic clock omit the last `ms`, for which the process was paused. */
  omit(ms: number): void {
    this.startMs -= ms;
  }

  override now(): number {
    return super.now() + Math.round(this.skewMs) + Math.floor(this.aheadMs);
  }

  override monotonic(): number {
    return super.monotonic() + this.startMs + this.aheadMs;
  }

  override after(ms: number, run: () => void): Timer {
    return super.after(ms + this.aheadMs, run);
  }

  override guard(run: () => void): void {
    try {
      super.guard(run);
    } catch (error) {
      this.onThrow(error);
    }
  }
}
