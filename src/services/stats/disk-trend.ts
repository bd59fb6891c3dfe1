/**
 * Predicts when the disk will be full, from the trend of its free space, whichever process fills it.
 *
 * Free space rises and falls with the journal, and drops in one step for a backup. Neither is a trend. So time is
 * divided into spans, and each span records its highest free space. The rate is the smallest of the last three declines
 * from one span to the next. Short spans detect rapid growth within a minute, and long spans slow growth over a day.
 */

import { minOf } from '../../base/lists.ts';

const SPANS_MS = [15_000, 300_000, 7_200_000];
const FALLS = 3;
/** A prediction reaches at most this many times as far ahead as the trend has been observed. */
const FORESIGHT = 200;

interface Span {
  readonly began: number;
  mostFree: number;
}

class Scale {
  private readonly spanMs: number;
  /** The last one is not over. */
  private readonly spans: Span[] = [];

  constructor(spanMs: number) {
    this.spanMs = spanMs;
  }

  add(now: number, free: number): void {
    const last = this.spans.at(-1);
    if (last !== undefined && now - last.began < this.spanMs) last.mostFree = Math.max(last.mostFree, free);
    else if (this.spans.push({ began: now, mostFree: free }) > FALLS + 1) this.spans.shift();
  }

  msLeft(roomBytes: number): number {
    const { spans } = this;
    if (spans.length <= FALLS) return Number.POSITIVE_INFINITY;
    const fall = (span: Span, i: number) => (spans[i].mostFree - span.mostFree) / (span.began - spans[i].began);
    const bytesPerMs = minOf(spans.slice(1).map(fall));
    const isInSight = roomBytes < bytesPerMs * FORESIGHT * FALLS * this.spanMs;
    return isInSight ? roomBytes / bytesPerMs : Number.POSITIVE_INFINITY;
  }
}

export class DiskTrend {
  private readonly scales = SPANS_MS.map((ms) => new Scale(ms));

  /** @param now monotonic ms */
  add(now: number, freeBytes: number): void {
    for (const scale of this.scales) scale.add(now, freeBytes);
  }

  /** Returns the seconds until `roomBytes` more are used, or null if no trend predicts that. */
  secondsLeft(roomBytes: number): number | null {
    const ms = minOf(this.scales.map((scale) => scale.msLeft(Math.max(0, roomBytes))));
    return Number.isFinite(ms) ? Math.round(ms / 1000) : null;
  }
}
