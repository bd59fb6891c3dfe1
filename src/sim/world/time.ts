/**
 * Virtual time for discrete-event simulation: a clock and timers that advance only on request. Callbacks run in order
 * of their due time, and then of their creation, so that one seed always gives the same history. Between two callbacks,
 * all ready promises run until they wait for something else.
 *
 * This is the global time of a simulation. Each process sees it through `ports/pausable-time`.
 */
import type { Clock, Timer, Timers } from '../../ports/clock.ts';

class Due implements Timer {
  at: number;
  order: number;
  /** Null once it has run or was cancelled. */
  run: (() => void) | null;
  readonly every: number;
  private readonly time: VirtualTime;

  constructor(time: VirtualTime, at: number, order: number, run: () => void, every: number) {
    this.time = time;
    this.at = at;
    this.order = order;
    this.run = run;
    this.every = every;
  }

  cancel(): void {
    if (this.run === null) return;
    this.run = null;
    this.time.forget();
  }
}

const START_MS = 1_780_000_000_000;
/** Steps that run in a row before the real event loop gets a turn, for signals and the test runner's timers. */
const STEPS_A_TURN = 4096;
/** Work that is not done after this many steps of `during` counts as hanging. */
const MAX_STEPS = 10_000;
/** More steps than this at one moment are taken for an endless chain of callbacks. */
const MAX_STEPS_AT_ONCE = 500_000;
/** A heap with more cancelled timers than this, and than live ones, is swept. */
const SWEEP_AT = 1024;
/** Its `then` queues a microtask. `queueMicrotask` does the same, but makes an `AsyncResource` each time. */
const RESOLVED = Promise.resolve();

export class VirtualTime implements Clock, Timers {
  private ms = 0;
  private order = 0;
  /** A binary heap by (at, order). */
  private heap: Due[] = [];
  private cancelled = 0;
  private running = false;
  /** The value of `steps` when the time last advanced. */
  private stepsBefore = 0;
  /** Added to the wall clock: a clock that jumps. */
  skewMs = 0;
  /** Things that ran so far. */
  steps = 0;

  now(): number {
    return Math.floor(START_MS + this.ms + this.skewMs);
  }

  monotonic(): number {
    return this.ms;
  }

  after(ms: number, run: () => void): Timer {
    return this.add(ms, run, 0);
  }

  every(ms: number, run: () => void): Timer {
    return this.add(ms, run, ms);
  }

  endOfTick(run: () => void): void {
    this.add(0, run, 0);
  }

  /** Resolves when `ms` have passed. */
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** Lets `ms` pass, running what falls due and what their promises lead to. */
  async advance(ms: number): Promise<void> {
    await this.pump(this.ms + ms, () => false);
  }

  /** Lets time pass until the work is done, at most `limitMs`. Throws what it throws, or that it took too long. */
  async until<T>(work: Promise<T>, limitMs: number): Promise<T> {
    let settled = false;
    const done = () => {
      settled = true;
    };
    work.then(done, done);
    await this.pump(this.ms + limitMs, () => settled);
    if (!settled) throw new Error(`not done after ${limitMs} ms of virtual time`);
    return work;
  }

  /** Like `until`, in whole steps of time: what falls due within the last one has run too. */
  async during<T>(work: Promise<T>, stepMs = 1): Promise<T> {
    let isSettled = false;
    const end = () => {
      isSettled = true;
    };
    work.then(end, end);
    for (let steps = 0; !isSettled; steps++) {
      if (steps === MAX_STEPS) throw new Error(`not done after ${steps * stepMs} ms of virtual time`);
      await this.advance(stepMs);
    }
    return work;
  }

  /** Resolves when something is true, which is asked every `everyMs`. Throws if it is not within `limitMs`. */
  async waitFor(
    what: string | (() => string),
    is: () => boolean | Promise<boolean>,
    limitMs: number,
    everyMs: number,
  ): Promise<void> {
    const end = this.ms + limitMs;
    while (!(await is())) {
      if (this.ms >= end) throw new Error(`it never came to this: ${typeof what === 'string' ? what : what()}`);
      await this.sleep(everyMs);
    }
  }

  // ------------------------------------------------------------------ the loop

  /**
   * Runs one due thing after another. Each step is started by `nextTick` from a microtask: the tick queue is looked at
   * only when the microtask queue is empty, so however long a chain of promises is, it has run before the next step,
   * and none of it costs a turn of the real event loop.
   */
  private pump(untilMs: number, done: () => boolean): Promise<void> {
    if (this.running) throw new Error('time is being advanced already');
    this.running = true;
    return new Promise<void>((resolve, reject) => {
      let steps = 0;
      const again = () => void process.nextTick(step);
      const step = () => {
        try {
          const next = done() ? null : this.take(untilMs);
          if (next === null) {
            this.running = false;
            if (!done()) this.ms = untilMs;
            this.stepsBefore = this.steps;
            resolve();
            return;
          }
          next();
        } catch (error) {
          this.running = false;
          reject(error);
          return;
        }
        if (++steps % STEPS_A_TURN === 0) setImmediate(step);
        else void RESOLVED.then(again);
      };
      void RESOLVED.then(again);
    });
  }

  /** Takes out what is due next, and sets the clock to its time. */
  private take(untilMs: number): (() => void) | null {
    const { heap } = this;
    while (heap.length > 0) {
      const top = heap[0];
      if (top.run === null) {
        this.pop();
        this.cancelled--;
        continue;
      }
      if (top.at > untilMs) return null;
      if (top.at > this.ms) {
        this.ms = top.at;
        this.stepsBefore = this.steps;
      }
      if (++this.steps - this.stepsBefore > MAX_STEPS_AT_ONCE)
        throw new Error(`time does not pass after ${this.ms} ms`);
      const { run } = top;
      if (top.every > 0) {
        top.at += top.every;
        top.order = this.order++;
        this.sink(0);
      } else {
        this.pop();
        top.run = null;
      }
      return run;
    }
    return null;
  }

  private add(delay: number, run: () => void, every: number): Timer {
    const due = new Due(this, this.ms + Math.max(0, delay), this.order++, run, every);
    this.heap.push(due);
    this.rise(this.heap.length - 1);
    return due;
  }

  /** @internal one more in the heap has been cancelled */
  forget(): void {
    this.cancelled++;
    if (this.cancelled < SWEEP_AT || this.cancelled * 2 < this.heap.length) return;
    // the order of (at, order) is total: a heap built anew gives the same sequence
    this.heap = this.heap.filter((d) => d.run !== null);
    this.cancelled = 0;
    for (let i = (this.heap.length >> 1) - 1; i >= 0; i--) this.sink(i);
  }

  private pop(): void {
    const last = this.heap.pop()!;
    if (this.heap.length === 0) return;
    this.heap[0] = last;
    this.sink(0);
  }

  /** Moves a timer that was just added to its place. */
  private rise(i: number): void {
    const { heap } = this;
    const due = heap[i];
    while (i > 0) {
      const above = (i - 1) >> 1;
      // A new timer has the highest order, so it passes only those that are due later.
      if (heap[above].at <= due.at) break;
      heap[i] = heap[above];
      i = above;
    }
    heap[i] = due;
  }

  /** Moves a timer down to its place. The comparisons are written out, because each step of a run comes here. */
  private sink(i: number): void {
    const { heap } = this;
    const due = heap[i];
    const { at, order } = due;
    const { length } = heap;
    for (let below = 2 * i + 1; below < length; below = 2 * i + 1) {
      let first = heap[below];
      if (below + 1 < length) {
        const right = heap[below + 1];
        if (right.at < first.at || (right.at === first.at && right.order < first.order)) {
          first = right;
          below++;
        }
      }
      if (at < first.at || (at === first.at && order < first.order)) break;
      heap[i] = first;
      i = below;
    }
    heap[i] = due;
  }
}
