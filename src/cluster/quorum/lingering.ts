/**
 * Chooses which of a tick's replication frames may *linger*: wait up to `LINGER_MS` on their link, to be sent together
 * with later frames. A socket write costs more than the commands in it, and with N = 3 and W = 2 no reply waits for the
 * third replica. That replica's frames can therefore share one socket write and one acknowledgement.
 *
 * To the protocol, lingering is only a slower link. Every replica still receives every frame in order, and any replica
 * counts towards the quorum. Writes of forwarded commands never linger, because their client reads at another replica
 * and would often find the third replica behind.
 *
 * Such a write can save an acknowledgement instead. The forwarding node replies to its client when it has applied the
 * write, and its acknowledgement completes the quorum. The third replica gets the write at once, but its frame is
 * *unawaited*: the acknowledgement travels with that replica's next message, or leaves at its next periodic check.
 */

import { tunable } from '../../base/tunable.ts';
import { LINGER_MS } from '../bus/link.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Quota, ReplicaSet } from './quorum-batch.ts';

/** A frame of at least this size is worth a socket write of its own, and never lingers. */
const FULL_FRAME_BYTES = tunable('lingering-frame-bytes', 8 * 1024, 32);
/** A peer whose frame leaves at once is relied on unless it is this many times slower than a lingering peer. */
const SLOW_FACTOR = 1.5;

/** Clears `frameLingers` for each receiver whose frame must be sent at once. */
export function chooseLingering(
  receivers: readonly Peer[],
  replicaSets: readonly ReplicaSet[],
  peers: Peers,
  now: number,
): void {
  for (const peer of receivers) {
    // Send at once if no frame has been sent promptly for `LINGER_MS`. On a quiet link no other frame would join this
    // one. On a busy link this frame flushes the lingering ones and provides a latency sample.
    if (now - peer.promptFrameAt >= LINGER_MS || FULL_FRAME_BYTES.isReachedBy(peer.frame!.size))
      peer.frameLingers = false;
  }
  for (const { quotas } of replicaSets) for (const quota of quotas) hurryEnough(quota, peers, now);
  for (const peer of receivers) if (!peer.frameLingers) peer.promptFrameAt = now;
}

/** Sets `frameIsAwaited` for each receiver. It is false if the peers that get a reply meet all quotas without it. */
export function chooseAwaited(receivers: readonly Peer[], replicaSets: readonly ReplicaSet[], now: number): void {
  let carriesReply = false;
  for (const peer of receivers) carriesReply ||= peer.frameAnswers;
  for (const peer of receivers)
    peer.frameIsAwaited = !carriesReply || peer.frameAnswers || FULL_FRAME_BYTES.isReachedBy(peer.frame!.size);
  if (!carriesReply) return;
  for (const { quotas } of replicaSets)
    for (const quota of quotas)
      if (!isMetByForwarders(quota, now)) for (const peer of quota.peers) peer.frameIsAwaited = true;
}

function isMetByForwarders({ peers, fallbackFor, need }: Quota, now: number): boolean {
  let count = 0;
  for (let i = 0; i < peers.length; i++) {
    const peer = peers[i];
    if (peer.frame !== null && peer.frameAnswers && fallbackFor[i] === null && !isLate(peer, now)) count++;
  }
  return count >= need;
}

/** Stops the frames of the fastest peers from lingering, until enough timely peers remain to meet the quota. */
function hurryEnough(quota: Quota, peers: Peers, now: number): void {
  for (;;) {
    let fastest: Peer | null = null;
    for (const peer of quota.peers) {
      if (peer.frame === null || !peer.frameLingers) continue;
      if (fastest === null || peers.latencyMs(peer) < peers.latencyMs(fastest)) fastest = peer;
    }
    if (fastest === null) return;
    const slowMs = SLOW_FACTOR * peers.latencyMs(fastest);
    let prompt = 0;
    for (const peer of quota.peers)
      if (peer.frame !== null && !peer.frameLingers && !isLate(peer, now) && peers.latencyMs(peer) <= slowMs) prompt++;
    if (prompt >= quota.need) return;
    fastest.frameLingers = false;
  }
}

function isLate({ isHealthy, unacked }: Peer, now: number): boolean {
  if (!isHealthy) return true;
  for (const { isAwaited, at } of unacked) if (isAwaited) return now - at > LINGER_MS;
  return false;
}
