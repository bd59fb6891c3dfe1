/**
 * Admission control for background work (Dynamo paper, section 6.5): shares a node's time between its clients and tasks
 * such as checkpoints, repair and handoff.
 *
 * Each kind of work is a `Task`, which checks its allowance before each step. The scheduler alone determines whether
 * clients are active, whether the node is busy, and which share of the time all tasks get together. Without clients the
 * tasks get all of the time. With clients the share follows additive increase and multiplicative decrease: it grows
 * while the tasks use it and the clients' latency stays near its baseline, and is halved otherwise.
 */
import type { Clock, Timer, Timers } from '../ports/clock.ts';
import { type Allowance, Task } from './task.ts';

export const TASK_NAMES = [
  'disk',
  'loading',
  'expiry',
  'scrub',
  'backup',
  'trees',
  'repair',
  'transfers',
  'handoff',
  'hints',
  'tombstones',
  'feed',
  'layout',
  'search',
] as const;
export type TaskName = (typeof TASK_NAMES)[number];

/** Measurements of the foreground load, which is the work that clients wait for. */
export interface Foreground {
  /** Returns the number of commands so far, including those that this node has served as a replica. */
  operations(): number;
  /** Returns the 99th percentile of the latency of recent requests, in ms, or 0 if there were none. */
  latencyMs(): number;
  /** Returns the latency above which background work always backs off, in ms, or 0 if it is never throttled. */
  ceilingMs(): number;
  /** Returns the share of the machine's processor time that is unused. */
  idleShare(): number;
}

/** How often the scheduler checks the load, in ms. */
export const LOOK_MS = 100;
/**
 * Checks of the load in one period. The share is adjusted once a period. Clients count as active, and the node as busy,
 * for one period after the last check that found them so.
 */
export const PERIOD_LOOKS = 10;
/** Clients count as active from this many operations a second. */
const ASKED_RATE = 100;
/** The node counts as busy above this many operations a second, or with less idle time than `BUSY_IDLE_SHARE`. */
const BUSY_RATE = 4000;
const BUSY_IDLE_SHARE = 0.25;
/** The bounds of the tasks' share of time while clients are active, and the share's growth in one period. */
export const MIN_SHARE = 0.1;
export const MAX_SHARE = 0.5;
const SHARE_STEP = 0.05;
/** Background work counts as slowing clients down when their latency exceeds the baseline by this factor. */
const FELT_FACTOR = 1.5;
/**
 * The baseline (`calmMs`) is the lowest recent latency. It rises by this factor in each period, because the clients'
 * workload may have changed.
 */
const CALM_DRIFT = 1.02;

export class Scheduler implements Allowance {
  foreground: Foreground = { operations: () => 0, latencyMs: () => 0, ceilingMs: () => 0, idleShare: () => 1 };
  share = 1;
  stepsPerSlice = 2048;
  /** Number of tasks that worked between the last two checks of the load; at least 1. */
  activeTasks = 1;
  readonly tasks: Readonly<Record<TaskName, Task>>;
  private readonly all: readonly Task[];
  private readonly clock: Clock;
  private readonly timers: Timers;
  private timer: Timer | null = null;
  private looks = 0;
  private lookedAt = 0;
  private operations = 0;
  /** The numbers of the last checks that found clients active, and the node busy. */
  private askedLook = -PERIOD_LOOKS;
  private busyLook = -PERIOD_LOOKS;
  private calmMs = Number.POSITIVE_INFINITY;
  private workedMsAtPeriod = 0;

  constructor(clock: Clock, timers: Timers) {
    this.clock = clock;
    this.timers = timers;
    this.all = TASK_NAMES.map(() => new Task(this, clock, timers));
    this.tasks = Object.fromEntries(TASK_NAMES.map((name, i) => [name, this.all[i]])) as Record<TaskName, Task>;
  }

  start(): void {
    this.lookedAt = this.clock.monotonic();
    this.timer = this.timers.every(LOOK_MS, () => this.look());
  }

  /** Stops throttling, so that running tasks finish without rests. */
  stop(): void {
    this.timer?.cancel();
    this.askedLook = this.busyLook = -PERIOD_LOOKS;
    this.share = 1;
    for (const task of this.all) task.endRest();
  }

  /** True if clients have been active during the last period. */
  get isAsked(): boolean {
    return this.looks - this.askedLook < PERIOD_LOOKS;
  }

  /** True if processor time is short. Work that gets cheaper by waiting, because keys are overwritten, is postponed. */
  get isBusy(): boolean {
    return this.looks - this.busyLook < PERIOD_LOOKS;
  }

  get restedMs(): number {
    return this.all.reduce((sum, task) => sum + task.restedMs, 0);
  }

  private look(): void {
    const { foreground } = this;
    const now = this.clock.monotonic();
    const operations = foreground.operations();
    const rate = (1000 * (operations - this.operations)) / Math.max(LOOK_MS, now - this.lookedAt);
    this.activeTasks = Math.max(1, this.all.filter((task) => task.workedAt > this.lookedAt).length);
    this.operations = operations;
    this.lookedAt = now;
    this.looks++;
    if (rate >= ASKED_RATE) this.askedLook = this.looks;
    // A dozing node reads the machine's load only once a period.
    const readsLoad = !this.timers.isDozing || this.looks % PERIOD_LOOKS === 0;
    if (rate > BUSY_RATE || (readsLoad && foreground.idleShare() < BUSY_IDLE_SHARE)) this.busyLook = this.looks;
    if (!this.isAsked || foreground.ceilingMs() === 0) this.share = 1;
    else if (this.share === 1) this.share = MIN_SHARE;
    else if (this.looks % PERIOD_LOOKS === 0) this.share = this.nextShare();
  }

  private nextShare(): number {
    const { foreground, share } = this;
    const workedMs = this.all.reduce((sum, task) => sum + task.workedMs, 0);
    const isUsed = workedMs - this.workedMsAtPeriod > (share * PERIOD_LOOKS * LOOK_MS) / 2;
    this.workedMsAtPeriod = workedMs;
    const latencyMs = foreground.latencyMs();
    if (latencyMs > 0) this.calmMs = Math.min(latencyMs, this.calmMs * CALM_DRIFT);
    const isFelt = latencyMs > Math.min(foreground.ceilingMs(), FELT_FACTOR * this.calmMs);
    // On a busy node more background work lowers the throughput, which the latency does not always show.
    if (isFelt || !isUsed || this.isBusy) return Math.max(MIN_SHARE, share / 2);
    return Math.min(MAX_SHARE, share + SHARE_STEP);
  }
}
