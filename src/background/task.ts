/**
 * Cooperative scheduling for one kind of background work. Computation on the main thread runs in time *slices*:
 *
 *     for (const key of keys) {
 *       if (task.mustYield()) await task.turn();
 *
 * Work that the disk or another node does for the task can't be interrupted, and runs in *pieces* (`runPiece`). After a
 * slice or a piece the task rests long enough to stay within the share of time that `scheduler` gives it. Other code
 * runs during each wait, so callers must not assume that any state is unchanged afterwards.
 */
import type { Work } from '../base/time-slices.ts';
import type { Clock, Timer, Timers } from '../ports/clock.ts';

/** The limits that the scheduler currently sets for all tasks. */
export interface Allowance {
  /** True if clients are active. */
  readonly isAsked: boolean;
  /** The share of time that all tasks get together, from 0 to 1. */
  readonly share: number;
  readonly activeTasks: number;
  /** Most steps in one slice. Time alone can't end a slice in the simulator, whose clock does not advance in it. */
  readonly stepsPerSlice: number;
}

/** The length of a slice while clients are active, and while they are not, in ms. */
export const SLICE_MS = 1;
export const LONG_SLICE_MS = 5;
/** A task's backlog lengthens its slices by at most this factor. */
const MAX_STRETCH = 20;
/** Longest rest, in ms, so that one slow piece does not hold up its task for long. */
export const MAX_REST_MS = 500;
/** Shortest rest that a timer can wait for, in ms. Shorter rests accumulate until they reach this length. */
const MIN_REST_MS = 1;
/** Keys or rows that are handled in one piece while clients are active. This many take less time than a slice. */
export const PIECE_KEYS = 128;
/**
 * Rows in one page of the reads after a start while clients are active. Each page waits for a turn of the event loop,
 * so with smaller pages a busy node would need many minutes for ten million keys.
 */
export const START_PAGE_ROWS = 1024;
/** The `backlog` of a task that restores missing keys or replicas, and is therefore more urgent than others. */
export const CATCHING_UP = 0.25;

export class Task {
  /**
   * Returns how far behind the task is, from 0 to 1. In addition to its share, the task gets this fraction of the
   * remaining time, so that it can't starve.
   */
  backlog: () => number = () => 0;
  /** Total time that the task has spent in slices and pieces, in ms. */
  workedMs = 0;
  restedMs = 0;
  workedAt = 0;
  /** Steps left in the present slice; -1 outside of one. */
  private steps = -1;
  private sliceBegan = 0;
  private sliceEnd = 0;
  private restUntil = 0;
  private timer: Timer | null = null;
  private waiting: (() => void)[] = [];
  private readonly allowance: Allowance;
  private readonly clock: Clock;
  private readonly timers: Timers;

  constructor(allowance: Allowance, clock: Clock, timers: Timers) {
    this.allowance = allowance;
    this.clock = clock;
    this.timers = timers;
  }

  /**
   * Returns true if the caller must await `turn` before its next small step. While no clients are active, the first
   * call begins a slice at once.
   */
  mustYield(): boolean {
    if (this.steps < 0 && !this.allowance.isAsked && this.waiting.length === 0) {
      this.beginSlice(LONG_SLICE_MS);
      this.timers.endOfTick(this.endSlice);
    }
    if (this.steps <= 0 || this.clock.monotonic() >= this.sliceEnd) return true;
    this.steps = Math.max(0, this.steps - 1);
    return false;
  }

  /** Resolves when the next slice begins. */
  turn(): Promise<void> {
    return new Promise((resolve) => {
      if (this.waiting.push(resolve) === 1 && this.steps < 0) this.planSlice();
    });
  }

  async runInSlices<T>(work: Work<T>): Promise<T> {
    for (;;) {
      const step = work.next();
      if (step.done) return step.value;
      if (this.mustYield()) await this.turn();
    }
  }

  /** Runs asynchronous work and charges its duration to the task. Concurrent pieces are each charged in full. */
  async runPiece<T>(work: () => Promise<T>): Promise<T> {
    // A piece may find all that it needs in memory, and a run of such pieces would never let a heartbeat through.
    if (this.allowance.isAsked || this.mustYield()) await this.turn();
    const began = this.clock.monotonic();
    try {
      return await work();
    } finally {
      this.countWork(began);
    }
  }

  /** Returns how many keys to handle in one piece: `keys`, or at most `few` while clients are active. */
  pieceOf(keys: number, few = PIECE_KEYS): number {
    return this.allowance.share === 1 || this.backlog() === 1 ? keys : Math.min(keys, few);
  }

  /** Ends the current rest early. Call it when something begins to wait for the task's work. */
  endRest(): void {
    this.restUntil = 0;
    if (this.timer === null) return;
    this.timer.cancel();
    this.planSlice();
  }

  private planSlice(): void {
    const planned = this.clock.monotonic();
    const restMs = this.restUntil - planned;
    this.timer = restMs < MIN_REST_MS ? null : this.timers.after(restMs, () => this.planSlice());
    if (this.timer !== null) {
      this.restedMs += restMs;
      return;
    }
    // The waiting work resumes between these two callbacks, so the slice measures only that work.
    this.timers.endOfTick(() => {
      // After a long tick, a task with a backlog gets a slice in proportion to the time that it had to wait.
      const ms = this.allowance.isAsked ? this.backlog() * (this.clock.monotonic() - planned) : LONG_SLICE_MS;
      this.beginSlice(Math.min(MAX_STRETCH * SLICE_MS, Math.max(SLICE_MS, ms)));
      for (const resolve of this.waiting.splice(0)) resolve();
    });
    this.timers.endOfTick(this.endSlice);
  }

  private beginSlice(ms: number): void {
    this.steps = this.allowance.stepsPerSlice * Math.max(1, MAX_STRETCH * this.backlog());
    this.sliceBegan = this.clock.monotonic();
    this.sliceEnd = this.sliceBegan + ms;
  }

  private readonly endSlice = (): void => {
    this.steps = -1;
    this.countWork(this.sliceBegan);
    if (this.waiting.length > 0) this.planSlice();
  };

  private countWork(began: number): void {
    const { share, activeTasks } = this.allowance;
    const now = (this.workedAt = this.clock.monotonic());
    this.workedMs += now - began;
    const own = share === 1 ? 1 : share / activeTasks;
    const restMs = (now - began) * (1 / (own + (1 - own) * this.backlog()) - 1);
    const owedMs = share === 1 || this.backlog() === 1 ? 0 : Math.max(0, this.restUntil - began);
    this.restUntil = now + Math.min(owedMs + restMs, MAX_REST_MS);
  }
}
