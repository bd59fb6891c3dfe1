/**
 * The interfaces for time, randomness and timers. Code outside of `platform` uses only these, so that the simulator can
 * replace all three and replay a run from a seed.
 */

import type { Log } from './log.ts';

export interface Clock {
  /** Returns the wall-clock time in ms since 1970. It may jump in either direction. */
  now(): number;
  /** Returns fractional ms since an arbitrary start. The value never decreases. */
  monotonic(): number;
}

export interface Random {
  /** Returns `n` unpredictable bytes. */
  bytes(n: number): Buffer;
  /** Returns a number in [0, 1). */
  next(): number;
}

export interface Timer {
  cancel(): void;
}

/** While timers doze, periodic work runs at most once in this many ms (`background/metronome`). */
export const DOZE_MS = 100;

export interface Timers {
  after(ms: number, run: () => void): Timer;
  every(ms: number, run: () => void): Timer;
  /** Calls `run` once at the end of the current tick, after the event loop has handled the pending I/O. */
  endOfTick(run: () => void): void;
  /** True if the node is idle, so that the next periodic run may be `DOZE_MS` away. Plain timers never doze. */
  readonly isDozing?: boolean;
  /** Makes periodic work run on time for a while. It is cheap enough to be called for every message. */
  stir?(): void;
}

/** Resolves after `ms`. */
export function sleep(timers: Pick<Timers, 'after'>, ms: number): Promise<void> {
  return new Promise((resolve) => timers.after(ms, resolve));
}

/**
 * Polls a condition, at once and then every `everyMs`. Resolves with true when it holds. Resolves with false when the
 * intervals, which do not count a stall, add up to `limitMs`, or when `givesUp` returns true before a sleep.
 */
export async function until(
  timers: Pick<Timers, 'after'>,
  isDone: () => boolean,
  { everyMs, limitMs = Infinity, givesUp }: { everyMs: number; limitMs?: number; givesUp?: () => boolean },
): Promise<boolean> {
  for (let sleptMs = 0; !isDone(); sleptMs += everyMs) {
    if (sleptMs >= limitMs || givesUp?.()) return false;
    await sleep(timers, everyMs);
  }
  return true;
}

/** The ports that nearly every part of a node needs. */
export interface BasicPorts {
  clock: Clock;
  timers: Timers;
  random: Random;
  log: Log;
}
