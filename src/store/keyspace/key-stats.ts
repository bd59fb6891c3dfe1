/** Counters of key lookups, writes, expiries and evictions since the node started, for `INFO` and the metrics. */
import { LARGE_CONTEXT_INTERVALS } from '../../base/limits.ts';

/** The last bucket of the sibling histogram. It counts all reads that found at least this many siblings. */
export const MAX_SIBLINGS = 10;

export class KeyStats {
  hits = 0;
  misses = 0;
  expired = 0;
  /** The number of hash fields that have expired. */
  expiredFields = 0;
  /** The numbers of expired keys and hash fields that background expiry removed, rather than a command. */
  expiredActively = 0;
  expiredFieldsActively = 0;
  evicted = 0;
  events = 0;
  /** The value of `events` (the count of key changes) at the last complete checkpoint, or when a client last saved. */
  saved = 0;
  largeContexts = 0;
  /** A histogram of string reads, indexed by the number of siblings that the read found. */
  siblings = new Array<number>(MAX_SIBLINGS + 1).fill(0);

  /** Records that the first `events` changes are on disk. A checkpoint may end after a `SAVE` that began later. */
  noteSaved(events: number): void {
    this.saved = Math.max(this.saved, events);
  }

  /** Counts a change in `largeContexts` if the changed key's causal context has unusually many intervals. */
  countIntervals(intervals: number): void {
    if (intervals > LARGE_CONTEXT_INTERVALS) this.largeContexts++;
  }
}
