/**
 * The time that a node uses for everything: timestamps of writes, expiry of keys, `TIME` and stream ids.
 *
 * A node with peers does not trust its own wall clock. It adds to its monotonic clock an offset on which a majority of
 * the voting nodes agree (`cluster/health/clock-vote`), so one wrong wall clock has no effect. A node without peers
 * follows its wall clock, as Redis does.
 */
import { assert } from '../base/assert.ts';
import { CLOCK_DOUBT_MS, CLOCK_LEAP_MS, CLOCK_TOLERANCE_MS } from '../base/limits.ts';
import type { Clock } from '../ports/clock.ts';

/**
 * One reading of a wall clock, expressed as its offset in ms from this node's monotonic clock. The offset is a range,
 * because reading a clock takes time.
 */
export interface Vote {
  readonly least: number;
  readonly most: number;
}

/**
 * Converts a reading of a wall clock into the range of its possible offsets from the local monotonic clock.
 * @param ms The wall clock's reading, taken between the monotonic times `before` and `after`.
 */
export function voteOf(ms: number, before: number, after: number): Vote {
  return { least: ms - after, most: ms + 1 - before };
}

/** Returns the value within the vote's range that is closest to `offset`. */
export function nearestIn({ least, most }: Vote, offset: number): number {
  return Math.min(most, Math.max(least, offset));
}

/** Returns true if a difference of this many ms between two clocks is too large for them to count as agreeing. */
export function isOff(ms: number): boolean {
  return Math.abs(ms) >= CLOCK_TOLERANCE_MS;
}

/** Formats a clock error for messages, for example as "90 s ahead". */
export function describeOff(ms: number): string {
  return `${Math.round(Math.abs(ms) / 1000)} s ${ms > 0 ? 'ahead' : 'behind'}`;
}

export class NodeTime implements Clock {
  /** True if the time is reliable enough to remove expired keys: a majority agreed on it, or the node is alone. */
  isConfirmed: boolean;
  /** The agreed offset from the monotonic clock, in ms. Null while the node follows its own wall clock. */
  private agreedOffset: number | null = null;
  /**
   * The wall clock's last trusted offset from the monotonic clock, in ms. After a jump forward it keeps its earlier
   * value for `CLOCK_DOUBT_MS`, and `leaptAt` holds the monotonic time at which the jump was noticed.
   */
  private steadyOffset: number;
  private leaptAt: number | null = null;
  private readonly wall: Clock;

  constructor(wall: Clock, isAlone: boolean) {
    this.wall = wall;
    this.isConfirmed = isAlone;
    this.steadyOffset = this.ownVote().least;
  }

  now(): number {
    return this.agreedOffset === null ? this.wall.now() : Math.floor(this.wall.monotonic() + this.agreedOffset);
  }

  monotonic(): number {
    return this.wall.monotonic();
  }

  wallNow(): number {
    return this.wall.now();
  }

  ownVote(): Vote {
    const { wall } = this;
    const before = wall.monotonic();
    const vote = voteOf(wall.now(), before, wall.monotonic());
    assert(vote.least < vote.most, 'the monotonic clock never goes back');
    return vote;
  }

  /** The trusted offset from the monotonic clock, in ms. It excludes a recent forward jump of the wall clock. */
  get offset(): number {
    return this.agreedOffset ?? this.noteLeap();
  }

  /** The number of ms by which the wall clock is ahead of the trusted time. Negative if the wall clock is behind. */
  get wallErrorMs(): number {
    const { offset } = this;
    return nearestIn(this.ownVote(), offset) - offset;
  }

  get followsWall(): boolean {
    return this.agreedOffset === null;
  }

  /** Adopts an offset from the monotonic clock on which a majority of the voting nodes have agreed. */
  agree(offset: number): void {
    this.agreedOffset = offset;
    this.isConfirmed = true;
  }

  /** Makes the node follow its own wall clock. Called when no other node votes on the time. */
  followWall(): void {
    if (this.agreedOffset !== null) this.steadyOffset = this.agreedOffset;
    this.agreedOffset = null;
    this.isConfirmed = true;
  }

  /**
   * Returns the latest time that has certainly passed, in ms since 1970, or 0 if the node's time is not confirmed yet.
   * Keys that expired up to then may be removed. Keys that expired later may only be hidden from clients.
   */
  certainUpTo(): number {
    if (!this.isConfirmed) return 0;
    if (this.agreedOffset !== null) return this.now();
    const offset = this.noteLeap();
    return this.leaptAt === null ? this.now() : this.monotonic() + offset;
  }

  /**
   * Checks whether the wall clock has jumped forward, and returns the updated `steadyOffset`. A node that follows its
   * wall clock distrusts a jump for `CLOCK_DOUBT_MS`, so that expired keys reappear if the clock is corrected by then.
   */
  private noteLeap(): number {
    const offset = nearestIn(this.ownVote(), this.steadyOffset);
    const now = this.monotonic();
    const hasLeapt = this.isConfirmed && offset - this.steadyOffset > CLOCK_LEAP_MS;
    if (hasLeapt && now - (this.leaptAt ??= now) < CLOCK_DOUBT_MS) return this.steadyOffset;
    this.leaptAt = null;
    return (this.steadyOffset = offset);
  }

  /** A message for operators about what is wrong with this node's wall clock, or null if the clock is right. */
  get trouble(): string | null {
    const error = this.wallErrorMs;
    if (!isOff(error)) return null;
    if (!this.followsWall) return `its clock is ${describeOff(error)}, and is ignored`;
    return `its clock has jumped ${describeOff(error)}: keys that have expired by it are hidden, and removed after ${CLOCK_DOUBT_MS / 60_000} minutes`;
  }
}
