/**
 * Failure detection (paper 4.8.3): this node's own opinion of each peer, based on what happens to its requests.
 *
 * Nobody else's opinion counts. A peer counts as failed here when it does not answer this node, even if it
 * answers others. While there is traffic, the traffic is the detector; heartbeats are only sent where there is none, and
 * only to peers that are watched (`watch-list`). A failed peer is tried again from time to time, more and more rarely,
 * and one answer brings it back.
 *
 *     alive    answers in time
 *     suspect  a request has timed out: requests are still sent, but nobody waits for this peer alone
 *     down     silent for long, or its connection is refused: it only gets retries
 *
 * The detector also says how long to wait for a peer: its usual latency and some deviations, so that a dead peer costs
 * a request one adaptive timeout. All times are monotonic ms of the caller's clock; nothing here waits or sends.
 */

/** Shortest and longest wait for an answer, in ms. */
export const MIN_TIMEOUT_MS = 250;
export const MAX_TIMEOUT_MS = 1000;
/** Wait for an unknown peer, in ms. */
export const FIRST_TIMEOUT_MS = 300;
/** Deviations above the mean latency after which an answer is overdue (Jacobson's rule for TCP), ... */
export const TIMEOUT_DEVIATIONS = 4;
/** ... and after which a read also asks another peer: about the 99th percentile. */
export const HEDGE_DEVIATIONS = 2.5;
/** Shortest wait before a read asks another peer, in ms. */
export const MIN_HEDGE_MS = 2;
/** Weight of one observation in the mean and in the deviation. */
export const MEAN_GAIN = 1 / 8;
export const DEVIATION_GAIN = 1 / 4;
/**
 * Each timeout multiplies later waits by this until an answer comes, so that a slow peer does not time out for ever.
 */
export const TIMEOUT_BACKOFF = 1.5;
/** A suspect with unanswered requests is down after this much silence, in ms, ... */
export const DOWN_AFTER_MS = 2000;
/** ... if at least this many requests went unanswered. */
export const DOWN_AFTER_FAILURES = 3;
/**
 * Nobody waits for a suspected peer that has said nothing for this long since it was asked, in ms, without its usual
 * latency. This is longer than a stall that a node notices itself (`STALL_NOTICE_MS`): such a node reads before it runs
 * anything.
 */
export const SILENT_MS = 450;
/** A quiet peer gets a heartbeat after this long, in ms. */
export const HEARTBEAT_MS = 100;
/**
 * First and longest pause between retries of a peer that is suspect or down, in ms; each is RETRY_GROWTH times the
 * last.
 */
export const FIRST_RETRY_MS = 200;
export const MAX_RETRY_MS = 3000;
export const RETRY_GROWTH = 1.7;
/**
 * After this node itself has stalled for longer than this, in ms, requests that went unanswered in that time say
 * nothing about the peers: their answers were waiting here.
 */
export const STALL_MS = 200;

export type PeerState = 'alive' | 'suspect' | 'down';

export interface StateChange {
  readonly peer: string;
  readonly from: PeerState;
  readonly to: PeerState;
}

interface PeerRecord {
  state: PeerState;
  /** Mean latency and mean deviation in ms; the mean is negative before the first answer. */
  mean: number;
  deviation: number;
  /** Grows with timeouts; 1 after an answer. */
  backoff: number;
  lastHeard: number;
  /** When the first of the failures in a row happened, and when its request was sent. */
  failingSince: number;
  askedAt: number;
  failures: number;
  retryMs: number;
  nextProbe: number;
}

export class FailureDetector {
  private readonly peers = new Map<string, PeerRecord>();
  private lastTick: number | null = null;
  /** Answers to requests sent before this came, if at all, while this node was not listening. */
  private excusedBefore = 0;

  /** A peer begins as alive; the first request shows whether it is. */
  add(id: string, now: number): void {
    if (this.peers.has(id)) return;
    this.peers.set(id, {
      state: 'alive',
      mean: -1,
      deviation: 0,
      backoff: 1,
      lastHeard: now,
      failingSince: 0,
      askedAt: 0,
      failures: 0,
      retryMs: FIRST_RETRY_MS,
      nextProbe: now,
    });
  }

  // ------------------------------------------------------------------ what has happened

  /**
   * A request or heartbeat was answered. `latencyMs` is a number if it measures the peer, without a wait for the disk.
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

  /** Anything arrived from the peer, requested or not. */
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

  /** The peer rests (`watch-list`): it counts as heard, and is asked as soon as it is watched again. */
  onRest(id: string, now: number): void {
    const p = this.peers.get(id);
    if (p === undefined) return;
    p.lastHeard = now;
    p.nextProbe = now;
  }

  /** A request sent at `sentAt` was not answered in time. */
  onTimeout(id: string, now: number, sentAt: number): StateChange[] {
    const p = this.peers.get(id);
    // something has arrived since: that one request was slow or lost, not the peer
    if (p === undefined || sentAt < this.excusedBefore || p.lastHeard > sentAt) return [];
    this.countFailure(p, now, sentAt);
    p.backoff = Math.min(p.backoff * TIMEOUT_BACKOFF, MAX_TIMEOUT_MS / MIN_TIMEOUT_MS);
    const silent =
      p.failures >= DOWN_AFTER_FAILURES && now - Math.max(p.lastHeard, this.excusedBefore) >= DOWN_AFTER_MS;
    return this.changeState(id, p, silent || p.state === 'down' ? 'down' : 'suspect');
  }

  /** The connection was lost. A healthy peer is back at the next attempt. */
  onDisconnect(id: string, now: number): StateChange[] {
    const p = this.peers.get(id);
    if (p === undefined) return [];
    this.countFailure(p, now);
    return this.changeState(id, p, p.state === 'down' ? 'down' : 'suspect');
  }

  /** A connection was refused: the machine is there and the process is not. */
  onConnectionRefused(id: string, now: number): StateChange[] {
    const p = this.peers.get(id);
    if (p === undefined) return [];
    this.countFailure(p, now);
    return this.changeState(id, p, 'down');
  }

  /**
   * To be called often. Notices that this node has stalled (its clock jumped between two calls), and declares a suspect
   * down that has been silent for long.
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
        changes.push(...this.changeState(id, p, 'down'));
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

  // ------------------------------------------------------------------ what to do

  /** Peers that need a heartbeat or a new connection now. Each is returned once until its next time comes. */
  dueProbes(now: number, ids: Iterable<string> = this.peers.keys()): string[] {
    const due: string[] = [];
    for (const id of ids) {
      const p = this.peers.get(id);
      if (p === undefined || now < p.nextProbe) continue;
      due.push(id);
      if (p.state === 'alive') p.nextProbe = now + HEARTBEAT_MS;
      else {
        p.nextProbe = now + p.retryMs;
        p.retryMs = Math.min(p.retryMs * RETRY_GROWTH, MAX_RETRY_MS);
      }
    }
    return due;
  }

  /** Has it been silent for so long since it was asked that nobody waits for it any more? */
  isSilent(id: string, now: number): boolean {
    const p = this.peers.get(id);
    if (p === undefined || p.state === 'alive') return false;
    return now - Math.max(p.askedAt, this.excusedBefore) >= SILENT_MS + Math.max(0, p.mean);
  }

  /** Has this node itself stood still, until so many ms ago at most? */
  hasStalled(now: number, withinMs: number): boolean {
    return now - (this.lastTick ?? now) > STALL_MS || now - this.excusedBefore < withinMs;
  }

  /** When anything last arrived from the peer, or it last rested; null for an unknown one. */
  heardAt(id: string): number | null {
    return this.peers.get(id)?.lastHeard ?? null;
  }

  state(id: string): PeerState {
    return this.peers.get(id)?.state ?? 'down';
  }

  isHealthy(id: string): boolean {
    return this.state(id) === 'alive';
  }

  /** How long to wait for an answer, in ms. */
  timeoutMs(id: string): number {
    const p = this.peers.get(id);
    const usual = p === undefined || p.mean < 0 ? FIRST_TIMEOUT_MS : p.mean + TIMEOUT_DEVIATIONS * p.deviation;
    const waiting = Math.max(MIN_TIMEOUT_MS, usual) * (p?.backoff ?? 1);
    return Math.min(MAX_TIMEOUT_MS, waiting);
  }

  /** After how long to ask another replica as well, in ms: past about the 99th percentile, and before the timeout. */
  hedgeMs(id: string): number {
    const p = this.peers.get(id);
    const timeout = this.timeoutMs(id);
    if (p === undefined || p.mean < 0) return timeout / 2;
    return Math.min(timeout, Math.max(MIN_HEDGE_MS, p.mean + HEDGE_DEVIATIONS * p.deviation));
  }

  /** Mean latency in ms; null before the first answer. */
  latencyMs(id: string): number | null {
    const p = this.peers.get(id);
    return p === undefined || p.mean < 0 ? null : p.mean;
  }
}
