/**
 * Limits the memory that all queries of a node take together. Whatever a query keeps while it yields to other clients
 * is counted here, because any number of queries may run at once.
 */
import { ReplyError } from '../../base/errors.ts';

export const NO_ROOM_FOR_ROWS = new ReplyError(
  'OOM the rows of aggregations and cursors exceed their memory: narrow the query, or use LIMIT or GROUPBY',
);
export const NO_ROOM_FOR_QUERIES = new ReplyError(
  'OOM the running searches exceed their memory: use fewer terms or a lower LIMIT, or run fewer searches at once',
);

/** Memory that several owners share. */
export class Budget {
  /** An estimate of what all owners take on the heap, in bytes. */
  usedBytes = 0;
  limitBytes: () => number;
  /** The error for an owner that asks for more than is left. */
  readonly refusal: ReplyError;

  constructor(limitBytes: () => number, refusal: ReplyError) {
    this.limitBytes = limitBytes;
    this.refusal = refusal;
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
    this.budget.usedBytes += bytes;
    if (bytes > 0 && this.budget.usedBytes > this.limitBytes) throw this.budget.refusal;
  }

  /** Counts fewer bytes, but never fewer than none. */
  giveBack(bytes: number): void {
    this.take(-Math.min(bytes, this.bytes));
  }

  release(): void {
    this.take(-this.bytes);
  }
}

/** Runs `work` with an allowance, which is released when the work has ended in any way. */
export async function withAllowance<T>(budget: Budget, work: (allowance: Allowance) => Promise<T>): Promise<T> {
  const allowance = new Allowance(budget);
  try {
    return await work(allowance);
  } finally {
    allowance.release();
  }
}
