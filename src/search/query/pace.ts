/** Runs a long query in time slices, so that other clients are served meanwhile, and ends the query at its timeout. */
import { ReplyError } from '../../base/errors.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Indexer, IndexerDeps } from '../index/indexer.ts';
import type { Pace } from '../index/key-reader.ts';

/** All long queries together run for about this many ms before they yield. */
const SLICE_MS = 2;
const TIMED_OUT = new ReplyError('Timeout limit was reached');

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
    this.deps.longQueries++;
    await new Promise<void>((resolve) => this.deps.timers.endOfTick(resolve));
    const sliceMs = SLICE_MS / this.deps.longQueries--;
    this.indexer.mustRun();
    const now = this.deps.store.time.monotonic();
    if (now > this.timeoutAt) throw TIMED_OUT;
    this.sliceEnd = now + sliceMs;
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
