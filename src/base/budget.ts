/**
 * Counts and limits memory that clients can make grow and that can't move to disk, such as subscriptions, scripts,
 * users or the rows of a search. Each such kind of memory has one `Budget`.
 *
 * A command calls `mustFit` before it changes anything, and the structure that grows or shrinks calls `add`. What other
 * nodes send is only added, because all nodes must hold the same. Work that learns its size only as it goes uses an
 * `Allowance`.
 */
import type { ReplyError } from './errors.ts';

export class Budget {
  /** An estimate of the memory that is in use, in bytes. */
  usedBytes = 0;
  limitBytes: () => number;
  /** Returns the error for a command that needs more than is left. */
  readonly refusal: (limitBytes: number) => ReplyError;

  constructor(refusal: Budget['refusal'], limitBytes = () => Number.POSITIVE_INFINITY) {
    this.refusal = refusal;
    this.limitBytes = limitBytes;
  }

  /** Throws if the memory may not grow by `bytes`. It may always shrink. */
  mustFit(bytes: number): void {
    if (bytes > 0 && this.usedBytes + bytes > this.limitBytes()) throw this.refusal(this.limitBytes());
  }

  /** Counts more bytes, or fewer if `bytes` is negative. */
  add(bytes: number): void {
    this.usedBytes += bytes;
  }
}

/** The part of a `Budget` that one owner uses. The owner must call `release` in the end. */
export class Allowance {
  private readonly budget: Budget;
  private readonly limitBytes: number;
  private bytes = 0;

  constructor(budget: Budget) {
    this.budget = budget;
    this.limitBytes = budget.limitBytes();
  }

  /** True if more than half of the budget is used. An owner should then drop its caches. */
  get isScarce(): boolean {
    return 2 * this.budget.usedBytes > this.limitBytes;
  }

  /** Counts more bytes, or fewer if `bytes` is negative. Throws if the budget is exceeded. */
  take(bytes: number): void {
    this.bytes += bytes;
    this.budget.add(bytes);
    if (bytes > 0 && this.budget.usedBytes > this.limitBytes) throw this.budget.refusal(this.limitBytes);
  }

  /** Counts fewer bytes, but never fewer than none. */
  giveBack(bytes: number): void {
    this.take(-Math.min(bytes, this.bytes));
  }

  release(): void {
    this.take(-this.bytes);
  }

  [Symbol.dispose](): void {
    this.release();
  }
}

/** Runs `work` with an allowance, which is released when the work has ended in any way. */
export async function withAllowance<T>(budget: Budget, work: (allowance: Allowance) => Promise<T>): Promise<T> {
  using allowance = new Allowance(budget);
  return await work(allowance);
}
