/** Counts the work of a query in steps, so that the query can yield in time and no single document blocks the node. */

import type { Allowance } from '../../base/budget.ts';
import { ReplyError } from '../../base/errors.ts';

/** The most steps for one document or row, whose work can't be interrupted. A step is about one comparison. */
export const MAX_STEPS_AT_ONCE = 10_000_000;
/** A query checks the clock after this many steps. */
const CLOCK_STEPS = 8192;
const TOO_COSTLY = new ReplyError('ERR the query needs too much work for one document: use fewer terms');

export class Meter {
  /** The number of candidate lists that the query keeps while it looks for its most selective part. */
  keptLists = 0;
  private steps = 0;
  private readonly allowance: Allowance | null;

  /** @param allowance the memory of the query; null for work that keeps nothing from one document to the next */
  constructor(allowance: Allowance | null = null) {
    this.allowance = allowance;
  }

  /** Counts memory that the query keeps, or gives it back if `bytes` is negative. Throws if there is no room. */
  keep(bytes: number): void {
    this.allowance?.take(bytes);
  }

  spend(steps: number): void {
    this.steps += steps;
    if (this.steps > MAX_STEPS_AT_ONCE) throw TOO_COSTLY;
  }

  /** Counts the steps between two documents. Returns true if the query should now check whether it must yield. */
  isDueAfter(steps: number): boolean {
    this.steps += steps;
    if (this.steps < CLOCK_STEPS) return false;
    this.steps = 0;
    return true;
  }
}
