/**
 * Chooses a tick's *partners*: the fastest replicas that together meet its quorums. With N = 3 and W = 2 there is one
 * partner, and no reply waits for the third replica. The frame of such a replica can be cheaper in two ways:
 *
 * - The frame may *linger*: wait up to `LINGER_MS` on its link, to share a socket write and an acknowledgement with
 *   later frames. Writes of sessions and of forwarded commands never linger, because their clients may turn to any
 *   replica.
 * - The frame may be *unawaited*. The replica applies it at once, but leaves the fsync to its journal's timer, and
 *   sends the acknowledgement with a later message. This is done under `appendfsync always`, and when a forwarding node
 *   takes its client's reply from the frame.
 *
 * To the protocol, both are only a slower link and a slower disk. Every replica still receives every frame in order,
 * and any replica counts towards a quorum once it has acknowledged. A wrong choice therefore costs only time, which
 * `Replicator` limits by asking for the delayed acknowledgements when a partner is late.
 */

import { tunable } from '../../base/tunable.ts';
import { LINGER_MS } from '../bus/link.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Quota, ReplicaSet } from './quorum-batch.ts';

/** A frame of at least this size is worth a socket write of its own, and never lingers. */
const FULL_FRAME_BYTES = tunable('lingering-frame-bytes', 8 * 1024, 32);
/** Once a peer has this many bytes to acknowledge, its frames are awaited, because this node keeps them until then. */
const UNAWAITED_BYTES = tunable('unawaited-bytes', 256 * 1024, 32);
/** A peer that is a partner anyway is relied on unless it is this many times slower than another peer. */
const SLOW_FACTOR = 1.5;
/** A partner is late when it has taken this many times as long as usual. */
const LATE_FACTOR = 3;
/** Each replica fsyncs a frame at once at least this often, in ms, so that the speed of its disk stays known. */
const SAMPLE_MS = 100;
/** A peer stays a partner for this many ms after a reply has depended on its own disk (`Peer.holdsReplies`). */
const STAY_MS = 100;

export class Partners {
  private readonly peers: Peers;
  /** True if the tick's replies wait for the replicas' disks. */
  private syncs = false;

  constructor(peers: Peers) {
    this.peers = peers;
  }

  /**
   * Sets `frameLingers` and `frameIsAwaited` for each receiver.
   * @param syncs True under `appendfsync always`.
   * @returns The time in ms after which the partners are late, or infinity if all frames are awaited.
   */
  choose(receivers: readonly Peer[], replicaSets: readonly ReplicaSet[], syncs: boolean, now: number): number {
    this.syncs = syncs;
    let mayLeaveUnawaited = syncs;
    for (const peer of receivers) {
      if (peer.holdsReplies) peer.partnerUntil = now + STAY_MS;
      peer.holdsReplies = false;
      peer.frameIsAwaited ||= peer.frameAnswers || peer.frameNeedsSync || (syncs && now < peer.partnerUntil);
      mayLeaveUnawaited ||= peer.frameAnswers;
    }
    let patienceMs = LINGER_MS;
    for (const { quotas } of replicaSets)
      for (const quota of quotas) patienceMs = Math.max(patienceMs, this.awaitEnough(quota, now));
    let areAllAwaited = true;
    for (const peer of receivers) {
      const { size } = peer.frame!;
      peer.frameIsAwaited ||= syncs && now - peer.awaitedFrameAt >= SAMPLE_MS;
      // On a quiet link no other frame would join this one. On a busy link this frame flushes the lingering ones.
      if (peer.frameIsAwaited || now - peer.promptFrameAt >= LINGER_MS || FULL_FRAME_BYTES.isReachedBy(size)) {
        peer.frameLingers = false;
      }
      peer.frameIsAwaited ||= !mayLeaveUnawaited || UNAWAITED_BYTES.isReachedBy(peer.unackedBytes + size);
      if (!peer.frameLingers) peer.promptFrameAt = now;
      if (peer.frameIsAwaited) peer.awaitedFrameAt = now;
      else areAllAwaited = false;
    }
    return areAllAwaited ? Number.POSITIVE_INFINITY : patienceMs;
  }

  /**
   * Makes the fastest peers partners, until enough reliable partners meet the quota. Returns the time in ms after which
   * the slowest of these is late, or 0 if all peers of the quota are partners.
   */
  private awaitEnough({ peers, fallbackFor, need }: Quota, now: number): number {
    for (;;) {
      let fastest: Peer | null = null;
      for (const peer of peers) {
        if (peer.frame === null || peer.frameIsAwaited) continue;
        if (fastest === null || this.usualMs(peer) < this.usualMs(fastest)) fastest = peer;
      }
      if (fastest === null) return 0;
      const slowMs = SLOW_FACTOR * this.usualMs(fastest);
      let reliable = 0;
      let patienceMs = 0;
      for (let i = 0; i < peers.length; i++) {
        const peer = peers[i];
        if (peer.frame === null || !peer.frameIsAwaited || fallbackFor[i] !== null || this.isLate(peer, now)) continue;
        // A peer that takes the reply from the frame needs no other replica, however slow it is.
        if (!peer.frameAnswers && this.usualMs(peer) > slowMs) continue;
        reliable++;
        patienceMs = Math.max(patienceMs, this.patienceMs(peer));
      }
      if (reliable >= need) return patienceMs;
      fastest.frameIsAwaited = true;
    }
  }

  /** Returns the usual time until the peer has acknowledged an awaited write as stored. */
  private usualMs(peer: Peer): number {
    return this.syncs && peer.saveMs > 0 ? peer.saveMs : this.peers.latencyMs(peer);
  }

  private patienceMs(peer: Peer): number {
    return Math.max(LINGER_MS, LATE_FACTOR * this.usualMs(peer));
  }

  private isLate(peer: Peer, now: number): boolean {
    if (!peer.isHealthy || peer.refusesUntil > 0) return true;
    for (const { isAwaited, at } of peer.unacked) if (isAwaited) return now - at > this.patienceMs(peer);
    return false;
  }
}
