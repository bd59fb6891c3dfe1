/**
 * Shares a node's time between its clients and all background work (paper section 6.5).
 *
 * Each kind of work is a `Task`, which asks before it goes on. This is the one place that knows whether clients are
 * asking, whether the node is busy, and which share of the time the tasks get together. Without clients they get all.
 * With clients the share grows while it is used and their latency stays near its calm value, and is halved otherwise.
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

/** What is known of the work that must not wait. */
export interface Foreground {
  /** Commands so far, with those that this node has served as a replica. */
  operations(): number;
  /** The 99th percentile of the latest requests, in ms; 0 without any. */
  latencyMs(): number;
  /** No latency above this counts as calm, in ms; 0 if background work is never to rest. */
  ceilingMs(): number;
  /** The share of the machine's processor time that is unused. */
  idleShare(): number;
}

export const LOOK_MS = 100;
/** The share is adjusted at every so many looks. Clients count as asking, and a node as busy, for as many more. */
export const PERIOD_LOOKS = 10;
/** From so many operations a second on clients are asking; from so many, or with so little idle time, it is busy. */
const ASKED_RATE = 100;
const BUSY_RATE = 4000;
const BUSY_IDLE_SHARE = 0.25;
/** The share while clients are asking, and its growth in a period. */
export const MIN_SHARE = 0.1;
export const MAX_SHARE = 0.5;
const SHARE_STEP = 0.05;
/** Clients feel the work when their latency is so many times the calm one. */
const FELT_FACTOR = 1.5;
/** The calm latency is the lowest of late. It rises by this factor in a period, since the clients may have changed. */
const CALM_DRIFT = 1.02;

export class Scheduler implements Allowance {
  foreground: Foreground = { operations: () => 0, latencyMs: () => 0, ceilingMs: () => 0, idleShare: () => 1 };
  share = 1;
  stepsPerSlice = 2048;
  /** Tasks that have worked since the look before the last. */
  activeTasks = 1;
  readonly tasks: Readonly<Record<TaskName, Task>>;
  private readonly all: readonly Task[];
  private readonly clock: Clock;
  private readonly timers: Timers;
  private timer: Timer | null = null;
  private looks = 0;
  private lookedAt = 0;
  private operations = 0;
  /** The last looks at which clients were asking, and the node was busy. */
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

  /** What is under way ends without rests. */
  stop(): void {
    this.timer?.cancel();
    this.askedLook = this.busyLook = -PERIOD_LOOKS;
    this.share = 1;
    for (const task of this.all) task.endRest();
  }

  get isAsked(): boolean {
    return this.looks - this.askedLook < PERIOD_LOOKS;
  }

  /** Processor time is short. Work that gets cheaper by waiting, since keys are written again, is put off. */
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
    if (rate > BUSY_RATE || foreground.idleShare() < BUSY_IDLE_SHARE) this.busyLook = this.looks;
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
    // on a busy node more work lowers the rate, which latency need not show
    if (isFelt || !isUsed || this.isBusy) return Math.max(MIN_SHARE, share / 2);
    return Math.min(MAX_SHARE, share + SHARE_STEP);
  }
}
