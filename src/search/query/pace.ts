/** Runs a long query in time slices, so that other clients are served meanwhile, and ends the query at its timeout. */
import { ReplyError } from '../../base/errors.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Indexer, IndexerDeps } from '../index/indexer.ts';
import type { Pace } from '../index/key-reader.ts';

/** A query runs for about this many ms before it yields. */
const SLICE_MS = 2;
const TIMED_OUT = new ReplyError('Timeout limit was reached');

/** Resumes one query in each tick, because a query's next step may take far longer than a slice. */
function resumeInTurn(deps: IndexerDeps): void {
  deps.timers.endOfTick(() => {
    deps.pausedQueries.shift()!();
    if (deps.pausedQueries.length > 0) resumeInTurn(deps);
  });
}

export class QueryPace implements Pace {
  private readonly deps: IndexerDeps;
  private readonly indexer: Indexer;
  /** The time at which the query fails, and the end of the present slice, in monotonic ms. */
  private readonly timeoutAt: number;
  private sliceEnd: number;

  constructor(deps: IndexerDeps, indexer: Indexer, timeoutMs: number) {
    this.deps = deps;
    this.indexer = indexer;
    this.timeoutAt = deps.store.time.monotonic() + timeoutMs;
    this.sliceEnd = deps.store.time.monotonic() + SLICE_MS;
  }

  mustYield(): boolean {
    return this.deps.store.time.monotonic() >= this.sliceEnd;
  }

  async turn(): Promise<void> {
    await new Promise<void>((resolve) => {
      if (this.deps.pausedQueries.push(resolve) === 1) resumeInTurn(this.deps);
    });
    this.indexer.mustRun();
    const now = this.deps.store.time.monotonic();
    if (now > this.timeoutAt) throw TIMED_OUT;
    this.sliceEnd = now + SLICE_MS;
  }

  async run<T>(work: Work<T>): Promise<T> {
    let step = work.next();
    try {
      for (; !step.done; step = work.next()) if (this.mustYield()) await this.turn();
      return step.value;
    } finally {
      // Work that is cut short must run its `finally` blocks.
      if (!step.done) work.return(undefined as T);
    }
  }
}
