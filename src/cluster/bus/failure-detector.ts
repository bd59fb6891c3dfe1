/**
 * The local failure detector (Dynamo paper, section 4.8.3). It judges each peer only by what happens to this node's own
 * requests, so a peer that does not respond to this node counts as failed even if it responds to others.
 *
 * Ordinary traffic serves as the probe. Heartbeats are due only when there is no traffic, and only for the peers that
 * `watch-list` selects. A failed peer is retried with exponential backoff, and a single response makes it alive again.
 *
 *     alive    The peer responds in time.
 *     suspect  A request has timed out. Requests are still sent, but no command relies on this peer alone.
 *     down     The peer has been silent for long, or has refused a connection. It gets only retries.
 *
 * The detector also computes an adaptive timeout for each peer from the mean and the deviation of its latency, as TCP
 * does, so a dead peer delays a request by only one such timeout. All times are monotonic ms that the caller passes in.
 * The detector itself sends nothing and sets no timers.
 */

import { pushAll } from '../../base/lists.ts';

/** The lower and the upper bound of the adaptive request timeout, in ms. */
export const MIN_TIMEOUT_MS = 250;
export const MAX_TIMEOUT_MS = 1000;
/** The request timeout for a peer whose latency has not been measured yet, in ms. */
export const FIRST_TIMEOUT_MS = 300;
/** A request times out after the mean latency plus this many mean deviations (Jacobson's rule for TCP). */
export const TIMEOUT_DEVIATIONS = 4;
/**
 * A read is hedged (also sent to another peer) after the mean latency plus this many mean deviations, which is about
 * the 99th percentile.
 */
export const HEDGE_DEVIATIONS = 2.5;
/** The minimum wait before a read is hedged, that is, also sent to another peer, in ms. */
export const MIN_HEDGE_MS = 2;
/** The weight of a new latency sample in the moving averages of the latency and of its deviation. */
export const MEAN_GAIN = 1 / 8;
export const DEVIATION_GAIN = 1 / 4;
/**
 * Each timeout multiplies the peer's later timeouts by this factor until a response arrives, so that requests to a slow
 * peer do not time out for ever.
 */
export const TIMEOUT_BACKOFF = 1.5;
/** A suspected peer is declared down after this much silence, in ms, if `DOWN_AFTER_FAILURES` is reached too. */
export const DOWN_AFTER_MS = 2000;
/** The minimum number of consecutive failed requests before a silent peer is declared down. */
export const DOWN_AFTER_FAILURES = 3;
/**
 * This node stops waiting for a suspected peer once a request has gone unanswered for this many ms plus the peer's mean
 * latency. The value exceeds `STALL_NOTICE_MS`, so a peer that was stalled for this long notices the stall itself, and
 * reads from the replicas before it runs any command.
 */
export const SILENT_MS = 450;
/** A peer is sent a heartbeat when nothing has arrived from it for this long, in ms. */
export const HEARTBEAT_MS = 100;
/**
 * The first and the longest pause between probes of a peer that is suspected or down, in ms. Each pause is
 * `RETRY_GROWTH` times as long as the previous one.
 */
export const FIRST_RETRY_MS = 200;
export const MAX_RETRY_MS = 3000;
export const RETRY_GROWTH = 1.7;
/**
 * A gap of more than this many ms between two calls of `tick` means that this node has stalled. Requests that time out
 * because of the stall do not count against the peers, whose responses may be waiting here unread.
 */
export const STALL_MS = 200;

export type PeerState = 'alive' | 'suspect' | 'down';

export interface StateChange {
  readonly peer: string;
  readonly from: PeerState;
  readonly to: PeerState;
}

class PeerRecord {
  state: PeerState = 'alive';
  /** The moving average of the peer's latency, in ms. It is negative before the first sample. */
  mean = -1;
  deviation = 0;
  /** The factor by which the timeout is multiplied. It grows with each timeout, and a response resets it to 1. */
  backoff = 1;
  lastHeard: number;
  /** When the first of the current series of consecutive failures happened. */
  failingSince = 0;
  /** When the request behind the first of the consecutive failures was sent. */
  askedAt = 0;
  failures = 0;
  retryMs = FIRST_RETRY_MS;
  nextProbe: number;

  constructor(now: number) {
    this.lastHeard = this.nextProbe = now;
  }
}

export class FailureDetector {
  private readonly peers = new Map<string, PeerRecord>();
  private lastTick: number | null = null;
  /** When this node's last stall ended. Timeouts of requests that were sent earlier do not count against a peer. */
  private excusedBefore = 0;

  /** Starts tracking a peer, which counts as alive until a request fails. Does nothing if the peer is known. */
  add(id: string, now: number): void {
    this.peers.getOrInsertComputed(id, () => new PeerRecord(now));
  }

  // ------------------------------------------------------------------ observations

  /**
   * Records a response to a request or heartbeat, and returns the resulting change of state, if any.
   * @param latencyMs the round-trip time, or null if it is no fair sample, as when the peer had to wait for its disk
   */
  onAnswer(id: string, now: number, latencyMs: number | null): StateChange[] {
    const p = this.peers.get(id);
    if (p === undefined) return [];
    if (latencyMs !== null) {
      if (p.mean < 0) {
        p.mean = latencyMs;
        p.deviation = latencyMs / 2;
      } else {
        p.deviation += DEVIATION_GAIN * (Math.abs(latencyMs - p.mean) - p.deviation);
        p.mean += MEAN_GAIN * (latencyMs - p.mean);
      }
    }
    return this.onSignOfLife(id, now);
  }

  /** Records that some message has arrived from the peer, which makes the peer alive and resets its backoff. */
  onSignOfLife(id: string, now: number): StateChange[] {
    const p = this.peers.get(id);
    if (p === undefined) return [];
    p.lastHeard = now;
    p.failures = 0;
    p.backoff = 1;
    p.retryMs = FIRST_RETRY_MS;
    p.nextProbe = now + HEARTBEAT_MS;
    return this.changeState(id, p, 'alive');
  }

  /**
   * Records that the peer gets no heartbeats at the moment (`watch-list`). Its silence then does not count against it,
   * and a heartbeat is due as soon as the peer is watched again.
   */
  onRest(id: string, now: number): void {
    const p = this.peers.get(id);
    if (p === undefined) return;
    p.lastHeard = now;
    p.nextProbe = now;
  }

  /** Records that a request sent at `sentAt` has timed out, and returns the resulting change of state, if any. */
  onTimeout(id: string, now: number, sentAt: number): StateChange[] {
    const p = this.peers.get(id);
    // The peer is not to blame if this node has stalled, or has received anything from it, since the request.
    if (p === undefined || sentAt < this.excusedBefore || p.lastHeard > sentAt) return [];
    this.countFailure(p, now, sentAt);
    p.backoff = Math.min(p.backoff * TIMEOUT_BACKOFF, MAX_TIMEOUT_MS / MIN_TIMEOUT_MS);
    const silent =
      p.failures >= DOWN_AFTER_FAILURES && now - Math.max(p.lastHeard, this.excusedBefore) >= DOWN_AFTER_MS;
    return this.changeState(id, p, silent || p.state === 'down' ? 'down' : 'suspect');
  }

  /** Records a lost connection. The peer is only suspected, because a healthy peer reconnects at the next attempt. */
  onDisconnect(id: string, now: number): StateChange[] {
    const p = this.peers.get(id);
    if (p === undefined) return [];
    this.countFailure(p, now);
    return this.changeState(id, p, p.state === 'down' ? 'down' : 'suspect');
  }

  /** Records a refused connection. The peer is down at once, because its machine is up and its process is not. */
  onConnectionRefused(id: string, now: number): StateChange[] {
    const p = this.peers.get(id);
    if (p === undefined) return [];
    this.countFailure(p, now);
    return this.changeState(id, p, 'down');
  }

  /**
   * Declares suspected peers down once they have been silent for long, and returns these changes. The owner must call
   * it often, because a long gap between two calls is taken as a stall of this node.
   */
  tick(now: number, ids: Iterable<string> = this.peers.keys()): StateChange[] {
    if (this.lastTick !== null && now - this.lastTick > STALL_MS) this.excusedBefore = now;
    this.lastTick = now;
    const changes: StateChange[] = [];
    for (const id of ids) {
      const p = this.peers.get(id);
      if (p === undefined) continue;
      const since = Math.max(p.failingSince, this.excusedBefore);
      if (p.state === 'suspect' && p.failures >= DOWN_AFTER_FAILURES && now - since >= DOWN_AFTER_MS)
        pushAll(changes, this.changeState(id, p, 'down'));
    }
    return changes;
  }

  private countFailure(p: PeerRecord, now: number, sentAt = now): void {
    if (p.failures++ === 0) {
      p.failingSince = now;
      p.askedAt = sentAt;
      p.nextProbe = now + p.retryMs;
    }
  }

  private changeState(id: string, p: PeerRecord, to: PeerState): StateChange[] {
    const from = p.state;
    if (from === to) return [];
    p.state = to;
    return [{ peer: id, from, to }];
  }

  // ------------------------------------------------------------------ queries

  /**
   * Returns the ids of the peers that are due for a heartbeat or a retry, and schedules the next probe of each.
   * @param aheadMs also returns those that are due within this many ms
   */
  dueProbes(now: number, ids: Iterable<string> = this.peers.keys(), aheadMs = 0): string[] {
    const due: string[] = [];
    for (const id of ids) {
      const p = this.peers.get(id);
      if (p === undefined || now + aheadMs < p.nextProbe) continue;
      due.push(id);
      if (p.state === 'alive') p.nextProbe = now + HEARTBEAT_MS;
      else {
        p.nextProbe = now + p.retryMs;
        p.retryMs = Math.min(p.retryMs * RETRY_GROWTH, MAX_RETRY_MS);
      }
    }
    return due;
  }

  /** Returns true if a failed peer has left a request unanswered for so long that this node stops waiting for it. */
  isSilent(id: string, now: number): boolean {
    const p = this.peers.get(id);
    if (p === undefined || p.state === 'alive') return false;
    return now - Math.max(p.askedAt, this.excusedBefore) >= SILENT_MS + Math.max(0, p.mean);
  }

  /** Returns true if this node has stalled since the last `tick`, or if a stall ended less than `withinMs` ago. */
  hasStalled(now: number, withinMs: number): boolean {
    return now - (this.lastTick ?? now) > STALL_MS || now - this.excusedBefore < withinMs;
  }

  /** Returns when a message last arrived from the peer or `onRest` was last called for it, or null if it is unknown. */
  heardAt(id: string): number | null {
    return this.peers.get(id)?.lastHeard ?? null;
  }

  state(id: string): PeerState {
    return this.peers.get(id)?.state ?? 'down';
  }

  /** Returns the current timeout for a request to the peer, in ms. */
  timeoutMs(id: string): number {
    const p = this.peers.get(id);
    const usual = p === undefined || p.mean < 0 ? FIRST_TIMEOUT_MS : p.mean + TIMEOUT_DEVIATIONS * p.deviation;
    const waiting = Math.max(MIN_TIMEOUT_MS, usual) * (p?.backoff ?? 1);
    return Math.min(MAX_TIMEOUT_MS, waiting);
  }

  /**
   * Returns how long a read waits for the peer before it is also sent to another replica (a hedged request), in ms. The
   * delay is about the 99th percentile of the peer's latency, and never exceeds the timeout.
   */
  hedgeMs(id: string): number {
    const p = this.peers.get(id);
    const timeout = this.timeoutMs(id);
    if (p === undefined || p.mean < 0) return timeout / 2;
    return Math.min(timeout, Math.max(MIN_HEDGE_MS, p.mean + HEDGE_DEVIATIONS * p.deviation));
  }

  /** Returns the peer's mean latency in ms, or null before the first sample. */
  latencyMs(id: string): number | null {
    const p = this.peers.get(id);
    return p === undefined || p.mean < 0 ? null : p.mean;
  }
}
