/**
 * Holds back commands after a start or a stall, until this node has links to the other members. After a start, the
 * node's data is old and others may have taken over its partitions. After a stall, its links may have broken without
 * its knowledge. The wait is limited to `START_MS`, because the other members may be down. The gate
 * stays closed for longer while the node fetches partitions again after competing layouts (`Membership.regained`),
 * and while it waits for the writes of other members after a crash or a restore (`cluster/comeback`). After
 * `OVERDUE_MS` of that, the node refuses commands.
 *
 * The gate also detects a *starved* node, which stalls again and again and never gets to serve. Such a node refuses
 * commands, so that its clients can try another node.
 */
import type { Peers } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';

/** The longest wait for the other members, in ms. Time in which this node is stalled does not count. */
export const START_MS = 1500;
/** Commands wait for this many ms at most while the node fetches keys. */
const OVERDUE_MS = 5000;
/** A node is starved if it keeps stalling for this many ms without serving in between. */
const STARVED_MS = 1000;
/**
 * A node that stalls again within this many ms has not got to serve, because a command may need several round trips. A
 * starved node refuses commands until it has run for this long.
 */
const MIN_SERVING_MS = 50;
/**
 * The value of `STARVED_MS` for a node that has never served. Startup on a busy machine stalls too, but only briefly.
 */
const STARVED_AT_START_MS = 5000;

export class StartupGate {
  /** True if commands must wait. */
  isClosed = true;
  /** True if this node is starved, and refuses commands instead of holding them back. The gate is then closed. */
  isStarved = false;
  /** True if the gate is closed for `OVERDUE_MS` or longer, so that this node refuses commands until it opens. */
  isOverdue = false;
  /** True once the gate has been open. */
  private hasOpened = false;
  /** Resolves when the gate opens for the first time. */
  readonly opened: Promise<void>;
  private resolveOpened: () => void = () => {};
  private since = 0;
  private openedAt = 0;
  /** The monotonic time at which the latest stall ended, and the length of that stall, in ms. */
  private resumedAt = 0;
  private lastStallMs = 0;
  private starvedMs = STARVED_AT_START_MS;
  /** When the first stall since this node last served ended, in monotonic ms. */
  private stalledAt: number | null = null;
  /** The number of pending promises that were passed to `waitFor`. */
  private unfinishedWork = 0;
  private readonly ring: Ring;
  private readonly peers: Peers;

  constructor(ring: Ring, peers: Peers) {
    this.ring = ring;
    this.peers = peers;
    this.opened = new Promise((resolve) => {
      this.resolveOpened = resolve;
    });
  }

  close(now: number): void {
    this.isClosed = true;
    this.since = this.peers.listeningTime(now);
  }

  /** Closes the gate after the whole process has stalled for `ms`. It is not called for a node that was merely busy. */
  onStall(now: number, ms: number): void {
    if (!this.isClosed && now - ms - this.openedAt >= MIN_SERVING_MS) this.stalledAt = null;
    // If the node has hardly run, its clients have waited since the stall before this one began.
    const hasHardlyRun = now - ms - this.resumedAt < MIN_SERVING_MS;
    const waitedMs = this.stalledAt === null ? 0 : now - this.stalledAt + (hasHardlyRun ? this.lastStallMs : 0);
    this.isStarved = waitedMs >= this.starvedMs;
    this.stalledAt ??= now;
    this.lastStallMs = ms;
    this.resumedAt = now;
    this.close(now);
  }

  /**
   * Returns true once, when a starved node has run for long enough. The node then waits for its links as after a single
   * stall.
   */
  recovers(now: number): boolean {
    if (!this.isStarved || now - this.resumedAt < MIN_SERVING_MS) return false;
    this.isStarved = false;
    this.close(now);
    return true;
  }

  /** Keeps a closed gate from opening until the work has finished or `START_MS` has passed. */
  waitFor(work: Promise<unknown>): void {
    this.unfinishedWork++;
    work.finally(() => this.unfinishedWork--);
  }

  /** True while a node that has just started waits for its cluster, or for its first links to the members. */
  get awaitsFirstLinks(): boolean {
    return !this.hasOpened && !this.isStarved && !this.isOverdue;
  }

  /** Returns true if the gate is closed and may open now. */
  hasWaited(now: number): boolean {
    if (!this.isClosed || this.isStarved) return false;
    const { layout } = this.ring;
    const listened = this.peers.listeningTime(now);
    if (layout === null) {
      this.since = listened;
      return false;
    }
    const missing = layout.members.some(({ id }) => !this.peers.isHealthy(id) && !this.peers.byId.get(id)?.isGone);
    return (!missing && this.unfinishedWork === 0) || listened - this.since >= START_MS;
  }

  /**
   * Updates and returns `isOverdue`.
   * @param isHopeless True if the wait is known to be long, so that commands are refused at once.
   */
  checkOverdue(now: number, isHopeless = false): boolean {
    this.isOverdue ||= isHopeless || this.peers.listeningTime(now) - this.since >= OVERDUE_MS;
    return this.isOverdue;
  }

  open(now: number): void {
    if (!this.hasOpened) this.stalledAt = null;
    this.hasOpened = true;
    this.isClosed = this.isOverdue = false;
    this.openedAt = now;
    this.starvedMs = STARVED_MS;
    this.resolveOpened();
  }
}
