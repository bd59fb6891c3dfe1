/**
 * Admission control for background work (paper section 6.5): hints, exchanges, transfers, the hand-over of strays and
 * reaping share the time with clients' requests, and give way when those become slow.
 *
 * Each second the governor looks at the 99th percentile of clients' requests. While it is above the threshold, the
 * share of time for background work is halved, down to a minimum that is never taken away; while it is below, the share
 * grows by a tenth. Under heavy traffic the share so settles at what clients can bear, and an idle node does its
 * background work as fast as it can.
 *
 * Work comes in *pieces*: one partition compared, one frame of keys sent. A piece is never interrupted, so nothing that
 * others wait for with a deadline stops halfway. After a piece of t ms all background work of this node rests for t *
 * (1 / share - 1) ms. At a share of 1 there is no rest, no timer and no queue.
 *
 * What clients wait for is not background work and must never ask here: tenure, read repair, a coordinator's reads.
 */
import type { Clock, Timer, Timers } from '../../ports/clock.ts';

/** What is known of clients' requests. */
export interface Foreground {
  /** Time within which this percentage of the last seconds' requests was answered, in ms. */
  percentile(percent: number, seconds: number): number;
  /** Number of requests that were answered in the last seconds. */
  recent(seconds: number): number;
}

/** Pause between looks, in ms. */
export const LOOK_MS = 1000;
/** Period that a look covers. The paper's 60 s are steadier; but a rest costs little here, and a late reaction much. */
const WINDOW_SECONDS = 5;
const PERCENT = 99;
/** With fewer requests than this in the period the 99th percentile means nothing, and there is time for both. */
const FEW_REQUESTS = 20;
/**
 * Without a reply for this long nobody is asking anything. A reply is never held back for longer, because a peer has at
 * most a second to answer (`cluster/bus/failure-detector`).
 */
const QUIET_SECONDS = 2;
/** Background work always gets this share of the time, or hints and transfers would never end. */
export const MIN_SHARE = 0.2;
const DECREASE = 0.5;
const INCREASE = 0.1;
/** Longest rest, in ms, so that one long piece does not stop everything and a larger share takes effect soon. */
export const MAX_REST_MS = 500;
/** Keys of one piece while clients need the time: they fit into one frame of states. */
export const PIECE_KEYS = 512;

export class Throttle {
  /** Share of the time for background work. */
  share = 1;
  stats = { restedMs: 0 };
  /** Monotonic ms. */
  private restUntil = 0;
  private waiting: (() => void)[] = [];
  private timer: Timer | null = null;
  private wakeUp: Timer | null = null;
  private readonly foreground: Foreground;
  private readonly clock: Clock;
  private readonly timers: Timers;
  private readonly thresholdMs: () => number;

  /** @param parts.thresholdMs the 99th percentile above which background work gives way; 0 for never */
  constructor(deps: { foreground: Foreground; clock: Clock; timers: Timers; thresholdMs: () => number }) {
    this.foreground = deps.foreground;
    this.clock = deps.clock;
    this.timers = deps.timers;
    this.thresholdMs = deps.thresholdMs;
  }

  start(): void {
    this.timer = this.timers.every(LOOK_MS, () => this.adjustShare());
  }

  /** Nobody that waits for a turn gets one any more. */
  stop(): void {
    this.timer?.cancel();
    this.wakeUp?.cancel();
    this.timer = this.wakeUp = null;
    this.waiting = [];
  }

  // ------------------------------------------------------------------ the share

  /** A node is back, so there is much to do at once: clients would feel that long before the next look. */
  beginSlowly(): void {
    if (this.thresholdMs() > 0 && this.isAsked()) this.share = MIN_SHARE;
  }

  private isAsked(): boolean {
    const { foreground } = this;
    return foreground.recent(QUIET_SECONDS) > 0 && foreground.recent(WINDOW_SECONDS) >= FEW_REQUESTS;
  }

  private adjustShare(): void {
    this.share = this.nextShare();
    if (this.share === 1) this.endRest();
  }

  private nextShare(): number {
    const threshold = this.thresholdMs();
    if (threshold === 0 || !this.isAsked()) return 1;
    if (this.foreground.percentile(PERCENT, WINDOW_SECONDS) > threshold)
      return Math.max(MIN_SHARE, this.share * DECREASE);
    return Math.min(1, this.share + INCREASE);
  }

  // ------------------------------------------------------------------ turns

  /** May a piece of work begin now? */
  mayWork(): boolean {
    return this.share === 1 || this.clock.monotonic() >= this.restUntil;
  }

  /** How many keys one piece should have: the number given, or fewer while clients need the time. */
  pieceOf(keys: number): number {
    return this.share === 1 ? keys : Math.min(keys, PIECE_KEYS);
  }

  /**
   * Runs one piece of work when its turn has come. The wait may be long, so what was known before it may have changed.
   */
  async runPiece<T>(work: () => Promise<T>): Promise<T> {
    while (!this.mayWork()) await this.awaitTurn();
    const began = this.clock.monotonic();
    try {
      return await work();
    } finally {
      this.countWork(this.clock.monotonic() - began);
    }
  }

  /** A piece has taken this long. Pieces that ran side by side count separately. */
  countWork(ms: number): void {
    if (this.share === 1 || ms <= 0) return;
    const now = this.clock.monotonic();
    const from = Math.max(now, this.restUntil);
    const until = Math.min(from + ms * (1 / this.share - 1), now + MAX_REST_MS);
    if (until <= this.restUntil) return;
    this.stats.restedMs += until - from;
    this.restUntil = until;
  }

  private awaitTurn(): Promise<void> {
    return new Promise((resolve) => {
      this.waiting.push(resolve);
      this.wakeUp ??= this.timers.after(this.restUntil - this.clock.monotonic(), () => this.wake());
    });
  }

  /** Everything that waits continues together, so that no kind of work blocks another. */
  private wake(): void {
    this.wakeUp = null;
    const list = this.waiting;
    this.waiting = [];
    for (const go of list) go();
  }

  private endRest(): void {
    this.restUntil = 0;
    this.wakeUp?.cancel();
    this.wake();
  }
}
