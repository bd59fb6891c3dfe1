/**
 * Two clocks for measuring timeouts, which pause when a delay is no sign of failure. Timeouts in real time would blame
 * healthy peers: after this node has stalled their responses are still unread, and while one peer is busy (for example
 * with a long script) everything that depends on that peer takes longer.
 *
 * - The *listening* clock stops while this node's event loop is stalled. Failure detection uses it.
 * - The *command* clock also stops while any peer is busy. The timeouts of whole commands use it, because a command
 *   may be waiting for a busy node indirectly, through a third node. A key group waits only for its voters, and so has
 *   a clock of its own (`Group.commandTime`).
 */
import type { Beacon } from '../../ports/beacon.ts';

/** How often timeouts are checked, in ms. */
export const SWEEP_MS = 20;
/** The clocks advance by at most this many ms between two periodic checks. The rest of a longer gap is not counted. */
const MAX_LISTENED_MS = 3 * SWEEP_MS;
/**
 * A gap of more than this many ms between two periodic checks is reported as a stall, because the peers may have failed
 * over in the meantime.
 */
const STALL_NOTICE_MS = 400;
/**
 * A stall counts as busy time, and not as a suspended process, if the beacon thread (`ports/beacon`) kept signalling to
 * the peers for all but this many ms of it.
 */
const MAX_UNCOVERED_MS = 300;
/** Busy intervals that are at most this many ms apart are merged into one busy period. */
const BUSY_PERIOD_GAP_MS = 400;

/**
 * A stall is a *freeze* if the beacon thread was silent for this many ms of it. Clients may then have been sent away.
 */
const FREEZE_MS = 900;

export interface Stall {
  readonly ms: number;
  /** True if only the main thread was blocked, and the beacon thread kept signalling to the peers that it was busy. */
  readonly wasBusy: boolean;
}

export class WaitingClocks {
  private readonly beacon: Beacon;
  private sweptAt: number;
  /** The longest time from the last periodic check to the next one that is no sign of a stall, in ms. */
  private maxGapMs = MAX_LISTENED_MS;
  private listeningAtSweep = 0;
  private commandTimeAtSweep = 0;
  private isCommandClockStopped = false;
  /** For how many ms since the last periodic check the beacon thread has signalled that this node is busy. */
  private coveredMs = 0;
  /** The start and the end of the latest period in which this node or a peer was busy, in monotonic ms. */
  private busyFrom = Number.POSITIVE_INFINITY;
  private busyUntil = Number.NEGATIVE_INFINITY;
  private frozenAt: number | null = null;

  constructor(beacon: Beacon, now: number) {
    this.beacon = beacon;
    this.sweptAt = now;
  }

  listening(now: number): number {
    return this.listeningAtSweep + Math.min(now - this.sweptAt, this.maxGapMs);
  }

  commandTime(now: number): number {
    return this.commandTimeAtSweep + (this.isCommandClockStopped ? 0 : Math.min(now - this.sweptAt, this.maxGapMs));
  }

  /**
   * Advances both clocks. Returns the stall that has just ended, or null if there was none.
   * @param stopsCommandClock if true, the command clock is paused until the next call
   * @param sleepMs by how much the next call may come later than usual, because the node is idle
   */
  sweep(now: number, stopsCommandClock: boolean, sleepMs = 0): Stall | null {
    const ms = now - this.sweptAt;
    const wasBusy = this.accountForGap(now);
    this.listeningAtSweep = this.listening(now);
    this.commandTimeAtSweep = this.commandTime(now);
    this.isCommandClockStopped = stopsCommandClock;
    this.sweptAt = now;
    this.maxGapMs = MAX_LISTENED_MS + sleepMs;
    this.coveredMs = 0;
    this.beacon.pulse();
    return ms > STALL_NOTICE_MS ? { ms, wasBusy } : null;
  }

  /** Returns the monotonic time at which the latest freeze began, or null if there has been none. */
  latestFreeze(now: number): number | null {
    if (now - this.sweptAt >= FREEZE_MS) this.accountForGap(now);
    return this.frozenAt;
  }

  /** Records that this node or a peer was busy between these monotonic times. */
  noteBusy(from: number, until: number): void {
    if (from - this.busyUntil > BUSY_PERIOD_GAP_MS) this.busyFrom = from;
    this.busyUntil = Math.max(this.busyUntil, until);
  }

  /**
   * Returns true if this node or a peer has been busy from the monotonic time `since` until now, apart from short gaps,
   * and this process was not suspended in that time.
   */
  hasBeenBusySince(since: number, now: number): boolean {
    this.accountForGap(now);
    return this.busyFrom <= since && now - this.busyUntil <= BUSY_PERIOD_GAP_MS;
  }

  /**
   * Returns true if the event loop was blocked since the last periodic check while the beacon thread kept signalling,
   * and records that time as busy. If the whole process was suspended instead, the current busy period ends.
   */
  private accountForGap(now: number): boolean {
    const ms = now - this.sweptAt;
    this.coveredMs += this.beacon.takeCoveredMs();
    if (ms <= this.maxGapMs) return false;
    if (ms - this.coveredMs >= FREEZE_MS) this.frozenAt = this.sweptAt;
    const wasBusy = ms - this.coveredMs < MAX_UNCOVERED_MS;
    if (wasBusy) this.noteBusy(this.sweptAt, now);
    else this.busyUntil = Number.NEGATIVE_INFINITY;
    return wasBusy;
  }
}
