/**
 * Measures request latency: how many requests were answered within `sla-ms`, and the 50th, 99th and 99.9th percentiles
 * of the last minute. (Section 2.2 of the Dynamo paper uses the 99.9th percentile, because an average hides outliers.)
 *
 * Requests are counted for each tick (one turn of the event loop), because a tick's replies go out together. Each
 * request counts as having waited since its tick began. A reply that is delayed beyond its tick, by a disk, a quorum or
 * another node, is moved to the right bucket when it arrives. So a tick costs a few additions, and nothing is
 * allocated.
 */
import { bucketAt, bucketEnd, bucketOf } from '../../base/histogram.ts';
import { Durations } from './durations.ts';

/** Eight buckets for each power of two: percentiles are at most an eighth too high. */
const HISTOGRAM_BITS = 3;
/** Longer latencies count as this long, in µs. */
const LONGEST_USEC = 60_000_000;
const BUCKETS = bucketOf(LONGEST_USEC, HISTOGRAM_BITS) + 1;

/** Seconds that are remembered; each has a histogram of its own. */
export const SLA_WINDOW_SECONDS = 60;

/** Ticks that are remembered. A reply that comes later than all of them counts for the oldest. */
const TICKS = 8192;

export class Sla {
  requests = 0;
  withinLimit = 0;
  limitMs = 0;
  /** All requests since the start. */
  readonly durations = new Durations();
  readonly now: () => number;
  /** Commands run so far. */
  private readonly commands: () => number;
  private counted = 0;
  private begun = 0;

  /** The histograms of the last seconds, as a ring. */
  private readonly counts = new Uint32Array(SLA_WINDOW_SECONDS * BUCKETS);
  private readonly sum = new Float64Array(BUCKETS);
  /** The second that is being counted. */
  private second = 0;

  /** The last ticks, as a ring: when each began, and how many requests it had. */
  private readonly tickBegun = new Float64Array(TICKS);
  /** Second and bucket in which its requests were counted, as one number; -1 while they have not been. */
  private readonly tickCell = new Float64Array(TICKS);
  private readonly tickWithin = new Uint8Array(TICKS);
  private readonly tickMs = new Float64Array(TICKS);
  private ticks = 0;
  /** Ticks up to the last one whose requests were counted. */
  private sentTicks = 0;

  constructor(monotonic: () => number, commands: () => number) {
    this.now = monotonic;
    this.commands = commands;
  }

  beginTick(): void {
    this.begun = this.now();
    const i = this.ticks++ % TICKS;
    this.tickBegun[i] = this.begun;
    this.tickCell[i] = -1;
  }

  get tickBeganAt(): number {
    return this.begun;
  }

  /** Number of commands since the last call. */
  resetCount(): number {
    const all = this.commands();
    // CONFIG RESETSTAT begins again at 0
    const n = all >= this.counted ? all - this.counted : all;
    this.counted = all;
    return n;
  }

  /** The replies to this many requests of a tick that began at `at` go out. */
  onRepliesSent(requests: number, at: number): void {
    if (requests === 0) return;
    const now = this.now();
    const isWithin = now - at <= this.limitMs;
    this.requests += requests;
    if (isWithin) this.withinLimit += requests;
    this.durations.add(now - at, requests);
    this.roll(now);
    const bucket = bucketOfMs(now - at);
    this.counts[(this.second % SLA_WINDOW_SECONDS) * BUCKETS + bucket] += requests;
    const tick = this.tickAt(at);
    if (tick < 0) return;
    this.tickCell[tick % TICKS] = this.second * BUCKETS + bucket;
    this.tickWithin[tick % TICKS] = isWithin ? 1 : 0;
    this.tickMs[tick % TICKS] = now - at;
    this.sentTicks = Math.max(this.sentTicks, tick + 1);
  }

  /** Corrects the latency of a request from time `at` that was counted with its tick, but is answered only now. */
  onLateReply(at: number): void {
    let tick = this.tickAt(at);
    if (tick < 0) tick = Math.max(0, this.ticks - TICKS);
    // The commands of a tick that sent no replies were counted with those of the next tick.
    while (tick < this.sentTicks && this.tickCell[tick % TICKS] < 0) tick++;
    // The tick's replies have not been sent yet, so this reply is counted with them.
    if (tick >= this.sentTicks) return;
    const now = this.now();
    if (now - at > this.limitMs && this.tickWithin[tick % TICKS] === 1 && this.withinLimit > 0) this.withinLimit--;
    const cell = this.tickCell[tick % TICKS];
    const second = Math.floor(cell / BUCKETS);
    const before = cell - second * BUCKETS;
    const bucket = bucketOfMs(now - at);
    if (bucket <= before) return;
    this.durations.lengthen(this.tickMs[tick % TICKS], now - at);
    this.roll(now);
    const old = (second % SLA_WINDOW_SECONDS) * BUCKETS + before;
    if (second > this.second - SLA_WINDOW_SECONDS && this.counts[old] > 0) this.counts[old]--;
    this.counts[(this.second % SLA_WINDOW_SECONDS) * BUCKETS + bucket]++;
  }

  /** Number of the last remembered tick that had begun by then; -1 if there is none. */
  private tickAt(at: number): number {
    let low = Math.max(0, this.ticks - TICKS);
    let high = this.ticks;
    // The current tick is the usual result.
    if (high > 0 && this.tickBegun[(high - 1) % TICKS] <= at) return high - 1;
    const oldest = low;
    while (low < high) {
      const middle = Math.floor((low + high) / 2);
      if (this.tickBegun[middle % TICKS] <= at) low = middle + 1;
      else high = middle;
    }
    return low > oldest ? low - 1 : -1;
  }

  /** Empties the histograms of the seconds that have begun since the last call. */
  private roll(now: number): void {
    const second = Math.floor(now / 1000);
    if (second === this.second) return;
    if (second - this.second >= SLA_WINDOW_SECONDS) this.counts.fill(0);
    else {
      for (let s = this.second + 1; s <= second; s++) {
        const start = (s % SLA_WINDOW_SECONDS) * BUCKETS;
        this.counts.fill(0, start, start + BUCKETS);
      }
    }
    this.second = second;
  }

  /** Adds up the last seconds, including the present one. */
  private addUp(seconds: number): Float64Array {
    this.roll(this.now());
    const { sum, counts } = this;
    sum.fill(0);
    for (let s = Math.max(0, this.second - seconds + 1); s <= this.second; s++) {
      const start = (s % SLA_WINDOW_SECONDS) * BUCKETS;
      for (let i = 0; i < BUCKETS; i++) sum[i] += counts[start + i];
    }
    return sum;
  }

  /** Time within which this percentage of the last seconds' requests was answered, in ms; 0 if there were none. */
  percentile(percent: number, seconds = SLA_WINDOW_SECONDS): number {
    const bucket = bucketAt(this.addUp(seconds), percent);
    return bucket < 0 ? 0 : bucketEnd(bucket, HISTOGRAM_BITS) / 1000;
  }

  /** Percent of the requests; 100 before the first. */
  percentAttained(): number {
    return this.requests === 0 ? 100 : (this.withinLimit / this.requests) * 100;
  }

  reset(): void {
    this.requests = this.withinLimit = 0;
    this.counts.fill(0);
    this.tickCell.fill(-1);
    this.sentTicks = 0;
  }
}

function bucketOfMs(ms: number): number {
  return bucketOf(Math.min(ms * 1000, LONGEST_USEC), HISTOGRAM_BITS);
}
