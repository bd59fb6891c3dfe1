/**
 * Measures what commands wait for (stalls, the disk, replicas or leases), both since the start and over the last
 * minutes, so that an operator can see why a node is slow.
 *
 * Many commands wait at once, and a stall delays all of them. So the recent figures ("lately") measure the elapsed time
 * during which at least one command waited, which is comparable between causes. A stall of this node is never
 * attributed to disks or peers. Replies that wait together are counted once for each tick, and nothing is allocated.
 */
import { maxOf } from '../../base/lists.ts';
import { Durations } from './durations.ts';

export const CAUSES = ['stall', 'disk', 'replicas', 'borrowing'] as const;
export type Cause = (typeof CAUSES)[number];

/** The event loop has stalled if a turn of it takes this long. */
const STALL_MS = 50;
/** Shorter waits are the usual price of a disk or a network, and don't count for "lately". */
const NOTABLE_MS = 2;
export const LATELY_MINUTES = 5;
const SLOT_MS = 10_000;
const SLOTS = (LATELY_MINUTES * 60_000) / SLOT_MS;

export interface Lately {
  /** The number of commands that have waited, or for the cause `stall` the number of stalls. */
  count: number;
  ms: number;
  longestMs: number;
}

export class Delay {
  readonly all = new Durations();
  /** When the last wait of at least `NOTABLE_MS` ended, in monotonic ms. */
  endedAt = 0;
  private readonly slots = Array.from({ length: SLOTS }, () => ({ number: 0, count: 0, ms: 0, longestMs: 0 }));

  add(from: number, to: number, count: number): void {
    const ms = to - from;
    this.all.add(ms, count);
    if (ms < NOTABLE_MS) return;
    const number = Math.floor(to / SLOT_MS);
    const slot = this.slots[number % SLOTS];
    if (slot.number !== number) {
      slot.number = number;
      slot.count = slot.ms = slot.longestMs = 0;
    }
    slot.count += count;
    slot.longestMs = Math.max(slot.longestMs, ms);
    slot.ms += to - Math.max(from, this.endedAt);
    this.endedAt = to;
  }

  lately(now: number): Lately {
    const slots = this.slots.filter(({ number }) => number > now / SLOT_MS - SLOTS);
    const longestMs = Math.max(0, maxOf(slots.map((slot) => slot.longestMs)));
    // a long wait may have begun before shorter ones that ended first
    const ms = slots.reduce((sum, slot) => sum + slot.ms, 0);
    return { count: slots.reduce((sum, slot) => sum + slot.count, 0), ms: Math.max(ms, longestMs), longestMs };
  }
}

export class Delays implements Record<Cause, Delay> {
  readonly stall = new Delay();
  readonly disk = new Delay();
  readonly replicas = new Delay();
  readonly borrowing = new Delay();
  readonly fsyncs = new Durations();
  onStall: (ms: number) => void = () => {};
  readonly now: () => number;
  /** When a timer should run next. */
  private timerDueAt = Number.POSITIVE_INFINITY;
  private lastStallBeganAt = 0;

  constructor(monotonic: () => number) {
    this.now = monotonic;
  }

  /** Records that this many commands have waited for `cause` from `since` until now. */
  waited(cause: Delay, since: number, commands = 1): void {
    const now = this.now();
    // Check for a stall first, because after a stall responses may be read before the timer runs.
    this.busy(this.timerDueAt, now);
    cause.add(Math.max(since, this.stall.endedAt), now, commands);
  }

  /** Returns how many ms of the latest stall were after `since`. */
  stalledSince(since: number): number {
    // A stall that the timer has not noticed yet counts too.
    const overdueMs = this.now() - Math.max(since, this.timerDueAt);
    return Math.max(0, overdueMs, this.stall.endedAt - Math.max(since, this.lastStallBeganAt));
  }

  /**
   * Records that the periodic timer has run, and is due again in `nextInMs`. A late timer reveals a stall outside a
   * tick.
   */
  onTimer(nextInMs: number): void {
    const now = this.now();
    this.busy(this.timerDueAt, now);
    this.timerDueAt = now + nextInMs;
  }

  /** Records that the event loop was blocked from `from` to `to`, and counts a stall if that was long enough. */
  busy(from: number, to: number): void {
    if (to - from < STALL_MS) return;
    const began = Math.max(from, this.stall.endedAt);
    if (to - began < STALL_MS) return;
    this.lastStallBeganAt = began;
    this.stall.add(began, to, 1);
    this.onStall(to - began);
  }
}
