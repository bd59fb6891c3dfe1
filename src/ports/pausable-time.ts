/**
 * Time as one process has it: a wall clock that can be wrong, and timers that stop while the process does and never
 * fire once it is dead. For the simulator's processes, and for servers that share a process with others (`embed`).
 */
import type { Clock, Timer, Timers } from './clock.ts';

export class PausableTime implements Clock, Timers {
  /** The error of its wall clock, in ms. */
  skewMs: number;
  private readonly base: Clock & Timers;
  private readonly startMs: number;
  private readonly onThrow: (error: unknown) => void;
  private held: (() => void)[] = [];
  private stopped = false;
  private dead = false;

  /**
   * @param startMs how far its monotonic clock is ahead of the world's: no two processes share a start
   * @param onThrow called with what timers throw, which ends a real process
   */
  constructor(base: Clock & Timers, startMs = 0, skewMs = 0, onThrow: (error: unknown) => void = rethrow) {
    this.base = base;
    this.startMs = startMs;
    this.skewMs = skewMs;
    this.onThrow = onThrow;
  }

  now(): number {
    return this.base.now() + Math.round(this.skewMs);
  }

  monotonic(): number {
    return this.base.monotonic() + this.startMs;
  }

  get isPaused(): boolean {
    return this.stopped;
  }

  get isDead(): boolean {
    return this.dead;
  }

  after(ms: number, run: () => void): Timer {
    return this.add(ms, run, false);
  }

  every(ms: number, run: () => void): Timer {
    return this.add(ms, run, true);
  }

  endOfTick(run: () => void): void {
    const fire = () => {
      if (this.stopped && !this.dead) this.held.push(fire);
      else this.guard(run);
    };
    this.base.endOfTick(fire);
  }

  /** Runs something as this process, unless it is dead. */
  guard(run: () => void): void {
    if (this.dead) return;
    try {
      run();
    } catch (error) {
      this.onThrow(error);
    }
  }

  /** Like SIGSTOP: nothing of the process runs. Its clocks continue. */
  pause(): void {
    this.stopped = true;
  }

  /** Like SIGCONT: everything that fell due meanwhile runs at once, in order, each interval once. */
  resume(): void {
    this.stopped = false;
    const { held } = this;
    this.held = [];
    for (const fire of held) this.base.endOfTick(fire);
  }

  /** Nothing of this process runs again. */
  kill(): void {
    this.dead = true;
    this.held = [];
  }

  private add(ms: number, run: () => void, repeats: boolean): Timer {
    let cancelled = false;
    let waits = false;
    let inner: Timer | null = null;
    const fire = () => {
      if (this.dead || cancelled) inner?.cancel();
      else if (this.stopped) {
        if (!waits) this.held.push(late);
        waits = true;
      } else this.guard(run);
    };
    const late = () => {
      waits = false;
      fire();
    };
    inner = repeats ? this.base.every(ms, fire) : this.base.after(ms, fire);
    return {
      cancel() {
        cancelled = true;
        inner?.cancel();
      },
    };
  }
}

function rethrow(error: unknown): void {
  throw error;
}
