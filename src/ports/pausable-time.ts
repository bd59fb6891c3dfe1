/**
 * The clock and timers of one simulated or embedded (`embed`) process, which can be paused and killed although it
 * shares a real process with others. Its timers are held back while it is paused, and never fire after it has been
 * killed.
 */
import type { Clock, Timer, Timers } from './clock.ts';

export class PausableTime implements Clock, Timers {
  private readonly base: Clock & Timers;
  private held: (() => void)[] = [];
  private stopped = false;
  private dead = false;

  constructor(base: Clock & Timers) {
    this.base = base;
  }

  now(): number {
    return this.base.now();
  }

  monotonic(): number {
    return this.base.monotonic();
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

  /** Calls `run` unless the process is dead. */
  guard(run: () => void): void {
    if (!this.dead) run();
  }

  /** Pauses the process like SIGSTOP: no callbacks run, but the clocks continue. */
  pause(): void {
    this.stopped = true;
  }

  /** Resumes the process like SIGCONT: overdue callbacks run in order, and a repeating timer fires only once. */
  resume(): void {
    this.stopped = false;
    const { held } = this;
    this.held = [];
    for (const fire of held) this.base.endOfTick(fire);
  }

  /** Kills the process: none of its callbacks runs again. */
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
