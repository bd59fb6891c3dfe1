/** The counters of one command, for `INFO commandstats` and `latencystats`. Counting a call allocates nothing. */
import { bucketAt, bucketEnd, bucketOf } from '../base/histogram.ts';

/** The latency histogram of a command has four buckets to each power of two. */
const HISTOGRAM_BITS = 2;
const BUCKETS = 40 << HISTOGRAM_BITS;

/** At least one in this many calls of a fast command is timed: reading the clock takes as long as the command. */
const TIMING_SAMPLE = 32;

/** Counters of the calls that were recorded in the slow log. */
export class SlowCalls {
  count = 0;
  sumMs = 0;
  maxMs = 0;

  add(ms: number): void {
    this.count++;
    this.sumMs += ms;
    this.maxMs = Math.max(this.maxMs, ms);
  }
}

/**
 * The counters of one command. Only a sample of the calls is timed. An untimed call only increments `calls`, and is
 * assumed to have taken as long as the next timed call.
 */
export class CommandStat {
  readonly name: string;
  /** The event name under which the latency monitor records a slow call. */
  readonly event: string;
  /** True if the command is usually so fast that only a sample of its calls is timed. */
  isSampled = false;
  /** True if the command may write, by itself or through the script or transaction that it runs. */
  mayWrite = false;
  calls = 0;
  /** The share of `calls` that the running script or transaction has made. It is taken back if the run is undone. */
  nestedCalls = 0;
  /** The value of `calls` at which the next call is timed. */
  nextTimedCall = 0;
  /**
   * Number of calls that were rejected before they ran (arity, auth, ACL, OOM ...), and number of calls that ran and
   * replied with an error.
   */
  rejected = 0;
  failed = 0;
  /** The latency histogram. It is allocated at the first timed call, because most commands are never called. */
  histogram: Uint32Array | null = null;
  slow: SlowCalls | null = null;
  private usec = 0;
  private worstUsec = 0;
  /** Number of calls whose time is included in `usec`, and the duration of the latest timed call. */
  private timedCalls = 0;
  private lastUsec = 0;

  constructor(name: string, fast = false) {
    this.name = name;
    this.event = fast ? 'fast-command' : 'command';
  }

  clear(): void {
    this.calls =
      this.nestedCalls =
      this.nextTimedCall =
      this.rejected =
      this.failed =
      this.usec =
      this.worstUsec =
      this.timedCalls =
      this.lastUsec =
        0;
    this.histogram = this.slow = null;
  }

  /** Returns the estimated total duration of all calls, in microseconds. */
  totalUsec(): number {
    this.catchUp();
    return this.usec;
  }

  /**
   * Records a timed call.
   * @param tracking true if the latency histogram is kept (`latency-tracking`)
   */
  recordCall(usec: number, tracking: boolean): void {
    this.calls++;
    this.nextTimedCall = this.calls + TIMING_SAMPLE;
    this.lastUsec = usec;
    if (tracking) {
      this.histogram ??= new Uint32Array(BUCKETS);
      if (usec > this.worstUsec) this.worstUsec = usec;
    } else this.histogram = null;
    this.catchUp();
  }

  /** Forgets the calls of a run that is undone. The time that they took stays counted. */
  takeBackNested(): void {
    this.calls -= this.nestedCalls;
    this.timedCalls = Math.min(this.timedCalls, this.calls);
  }

  /** Accounts for the untimed calls, assuming that each took as long as the latest timed call. */
  private catchUp(): void {
    const calls = this.calls - this.timedCalls;
    if (calls === 0) return;
    this.timedCalls = this.calls;
    this.usec += calls * this.lastUsec;
    if (this.histogram !== null) this.histogram[bucketOf(this.lastUsec, HISTOGRAM_BITS)] += calls;
  }

  /** Returns the `p`-th percentile (0 to 100) of the calls' durations, in microseconds. */
  percentile(p: number): number {
    this.catchUp();
    const h = this.histogram;
    if (h === null) return 0;
    const bucket = bucketAt(h, p);
    return bucket < 0 ? this.worstUsec : Math.min(bucketEnd(bucket, HISTOGRAM_BITS), this.worstUsec);
  }

  /**
   * Returns the cumulative histogram for `LATENCY HISTOGRAM`, as pairs of a bound in microseconds and the calls within
   * it. Bounds at which the count does not grow are omitted. The bounds are those of Redis, whose histogram counts
   * nanoseconds with two significant digits: 1, 2, 4, 8, 16, 33, 66, 132 ...
   */
  cumulative(): [usec: number, calls: number][] {
    this.catchUp();
    const h = this.histogram;
    const pairs: [number, number][] = [];
    if (h === null) return pairs;
    let seen = 0;
    let i = 0;
    for (let k = 0; i < h.length; k++) {
      const edge = Math.floor((1024 * 2 ** k * (129 / 128) - 1) / 1000);
      const before = seen;
      while (i < h.length && bucketEnd(i, HISTOGRAM_BITS) <= edge) seen += h[i++];
      if (seen > before) pairs.push([edge, seen]);
    }
    return pairs;
  }
}
