/**
 * The time of a node, for everything that it does: stamps, deadlines, hiding and removing keys, `TIME`, ids of streams.
 *
 * The wall clock is only a vote. A node with peers adds to its monotonic clock an offset that most of them agree on
 * (`cluster/health/clock-vote`), so one wrong clock changes nothing. A node that has nobody to ask follows its wall
 * clock, as Redis does.
 */
import { CLOCK_DOUBT_MS, CLOCK_LEAP_MS, CLOCK_TOLERANCE_MS } from '../base/limits.ts';
import type { Clock } from '../ports/clock.ts';

/** What a clock has shown, as the offsets from this node's monotonic clock that fit it: reading a clock takes time. */
export interface Vote {
  readonly least: number;
  readonly most: number;
}

/** @param ms what a clock has shown at some moment between two readings of the monotonic clock */
export function voteOf(ms: number, before: number, after: number): Vote {
  return { least: ms - after, most: ms + 1 - before };
}

/** The offset that fits a vote and is nearest to this one. */
export function nearestIn({ least, most }: Vote, offset: number): number {
  return Math.min(most, Math.max(least, offset));
}

/** Do two clocks that are so many ms apart disagree? */
export function isOff(ms: number): boolean {
  return Math.abs(ms) >= CLOCK_TOLERANCE_MS;
}

/** As in "90 s ahead". */
export function describeOff(ms: number): string {
  return `${Math.round(Math.abs(ms) / 1000)} s ${ms > 0 ? 'ahead' : 'behind'}`;
}

export class NodeTime implements Clock {
  /** Keys may be removed by it: most voters have agreed on it, or there are no others. */
  isConfirmed: boolean;
  /** Null while it follows the wall clock. */
  private agreedOffset: number | null = null;
  /** The wall clock's offset before its last leap ahead, or else the present one; and when it leapt, in monotonic ms. */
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
    return voteOf(wall.now(), before, wall.monotonic());
  }

  /** What is added to the monotonic clock. While a leap is doubted, what was added before it. */
  get offset(): number {
    return this.agreedOffset ?? this.noteLeap();
  }

  /** By how many ms the wall clock is ahead of the time that this node trusts. */
  get wallErrorMs(): number {
    const { offset } = this;
    return nearestIn(this.ownVote(), offset) - offset;
  }

  get followsWall(): boolean {
    return this.agreedOffset === null;
  }

  /** Takes an offset that voters have agreed on. */
  agree(offset: number): void {
    this.agreedOffset = offset;
    this.isConfirmed = true;
  }

  /** There are no other voters. */
  followWall(): void {
    if (this.agreedOffset !== null) this.steadyOffset = this.agreedOffset;
    this.agreedOffset = null;
    this.isConfirmed = true;
  }

  /** Deadlines up to this time have passed for certain, in ms since 1970. Keys with later ones may only be hidden. */
  certainUpTo(): number {
    if (!this.isConfirmed) return 0;
    if (this.agreedOffset !== null) return this.now();
    const offset = this.noteLeap();
    return this.leaptAt === null ? this.now() : this.monotonic() + offset;
  }

  /** A lone clock that leaps ahead is doubted for a while: if it comes back, so do the keys. Returns `steadyOffset`. */
  private noteLeap(): number {
    const offset = nearestIn(this.ownVote(), this.steadyOffset);
    const now = this.monotonic();
    const hasLeapt = this.isConfirmed && offset - this.steadyOffset > CLOCK_LEAP_MS;
    if (hasLeapt && now - (this.leaptAt ??= now) < CLOCK_DOUBT_MS) return this.steadyOffset;
    this.leaptAt = null;
    return (this.steadyOffset = offset);
  }

  /** What is wrong with this node's own clock, for operators; null for nothing. */
  get trouble(): string | null {
    const error = this.wallErrorMs;
    if (!isOff(error)) return null;
    if (!this.followsWall) return `its clock is ${describeOff(error)}, and is ignored`;
    return `its clock has jumped ${describeOff(error)}: keys that have expired by it are hidden, and removed after ${CLOCK_DOUBT_MS / 60_000} minutes`;
  }
}
