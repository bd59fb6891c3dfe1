/**
 * A pool of objects that are reused, so that a hot path allocates nothing. Its rule is that nothing refers to an object
 * after it was recycled. A stale reference would otherwise read or change another command's data, and only under load.
 *
 * The simulator enforces the rule for every pool (`poolChecks`). It spoils each recycled object, so that any later use
 * fails or gives a wrong reply.
 */
import { assert } from './assert.ts';
import type { Tunable } from './tunable.ts';

/** Only the simulator turns the checks on, because spoiling a buffer takes as long as filling it. */
export const poolChecks = { areOn: false };

/** A recycled object is compared with this many of the latest ones, to find out whether it was recycled before. */
const MAX_COMPARED = 32;
const SPOILT = 0xdb;
/** Spoiling ends after this many bytes, which cover what simulated commands write into a buffer. */
const MAX_SPOILT_BYTES = 4096;

/** Overwrites a recycled buffer while the checks are on. */
export function spoilBytes(buf: Buffer): void {
  if (poolChecks.areOn) buf.fill(SPOILT, 0, Math.min(buf.length, MAX_SPOILT_BYTES));
}

export class Pool<T> {
  private readonly spare: T[] = [];
  private readonly limit: Tunable;
  private readonly spoil: (item: T) => void;

  /**
   * @param limit the most objects that the pool keeps
   * @param spoil makes an object useless until it is prepared for its next use
   */
  constructor(limit: Tunable, spoil: (item: T) => void) {
    this.limit = limit;
    this.spoil = spoil;
  }

  /** Returns a spare object, or undefined if there is none. */
  take(): T | undefined {
    return this.spare.pop();
  }

  recycle(item: T): void {
    if (poolChecks.areOn) {
      assert(!this.spare.includes(item, -MAX_COMPARED), 'an object is recycled only once');
      this.spoil(item);
    }
    if (!this.limit.isReachedBy(this.spare.length)) this.spare.push(item);
  }
}
