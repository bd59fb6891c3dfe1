/**
 * Counts the acknowledgements of a quorum batch (the operations of one tick), to tell whether each of its replica sets
 * has reached its quorum, may still reach it, or has missed it. The functions only read the state of the batch and its
 * peers, and change nothing.
 *
 * Acknowledgements are cumulative. Whether a peer has a batch is therefore one comparison of sequence numbers, and no
 * state is kept per operation.
 */
import type { Peer } from '../bus/peers.ts';
import type { QuorumBatch, Quota, ReplicaSet } from './quorum-batch.ts';

/** Whether a replica set has met all its quotas, may still meet them, or has no peer left to wait for. */
export type QuorumStatus = 'met' | 'waiting' | 'missed';

/** What one peer contributes to a quota: it has acknowledged the batch, it may still do so, or it does not count. */
type Contribution = 'acked' | 'pending' | 'none';

/**
 * Returns true if an operation has its quorum without the replicas that refused it, false if it can no longer reach the
 * quorum, and null while that depends on outstanding responses.
 */
export function quorumVerdict(batch: QuorumBatch, op: number, replicaSets: readonly ReplicaSet[]): boolean | null {
  let isUndecided = false;
  for (const replicaSet of replicaSets)
    for (const { peers, need, fallbackFor } of replicaSet.quotas) {
      let acked = 0;
      let pending = 0;
      for (let i = 0; i < peers.length; i++) {
        const peer = peers[i];
        const index = batch.peers.indexOf(peer);
        if (index < 0 || peer.failedUpTo >= batch.seqs[index] || hasSkipped(batch, peer)) continue;
        const owner = fallbackFor[i];
        if (replicaSet.conditional && owner !== null && hasAcked(batch, owner)) continue;
        if (hasRefused(batch, op, peer)) continue;
        if (peer.ackedUpTo >= batch.seqs[index]) acked++;
        else if (peer.mayAnswer && !batch.expiredSets?.includes(replicaSet)) pending++;
      }
      if (acked >= need) continue;
      if (acked + pending < need) return false;
      isUndecided = true;
    }
  return isUndecided ? null : true;
}

/** Returns true if every peer has acknowledged the batch or failed, or if a client's timeout has ended the wait. */
export function haveAllAnswered(batch: QuorumBatch): boolean {
  return batch.expiredSets !== null || batch.peers.every((peer) => hasAcked(batch, peer) || hasFailed(batch, peer));
}

/**
 * Returns a predicate that is true for a key if every replica that was sent the operation refused its write to the key.
 */
export function untakenTest(
  batch: QuorumBatch,
  op: number,
  replicaSets: readonly ReplicaSet[],
): (db: number, key: string) => boolean {
  const mayHaveIt = (peer: Peer) => batch.peers.includes(peer) && !hasSkipped(batch, peer);
  const asked = new Set(replicaSets.flatMap(({ targets }) => targets.filter(mayHaveIt)));
  // A transaction may have written thousands of keys, so the refusals are indexed once.
  const refused = new Map([...asked].map((peer) => [peer, new Set<string>()]));
  for (const { peer, db, key } of batch.refusalsByOp?.get(op) ?? []) refused.get(peer)?.add(`${db}:${key}`);
  const byPeer = [...refused.values()];
  return (db, key) => byPeer.every((names) => names.has(`${db}:${key}`));
}

/** Returns true if at least one other node has acknowledged the operation's write without refusing it. */
export function isTaken(batch: QuorumBatch, op: number, replicaSets: readonly ReplicaSet[]): boolean {
  const refusals = batch.refusalsByOp?.get(op) ?? [];
  const hasTaken = (peer: Peer) => hasAcked(batch, peer) && !refusals.some((refusal) => refusal.peer === peer);
  return replicaSets.some(({ targets }) => targets.some(hasTaken));
}

/**
 * Returns whether the replica set has reached its quorum for the batch.
 * @param stored If true, a peer counts only once it has acknowledged the batch as stored, not just as accepted.
 */
export function quorumStatus(batch: QuorumBatch, replicaSet: ReplicaSet, stored = false): QuorumStatus {
  const { quotas } = replicaSet;
  let status: QuorumStatus = 'met';
  for (let i = 0; i < quotas.length; i++) {
    const quota = quotas[i];
    if (countPeers(batch, replicaSet, quota, stored, 'acked') >= quota.need) continue;
    if (countPeers(batch, replicaSet, quota, stored, 'pending') > 0) return 'waiting';
    status = 'missed';
  }
  return status;
}

/** Returns the number of nodes that have stored the batch: this node's own copy, plus the peers of the best quota. */
export function countStoredCopies(batch: QuorumBatch, replicaSet: ReplicaSet): number {
  let most = 0;
  for (const quota of replicaSet.quotas) most = Math.max(most, countPeers(batch, replicaSet, quota, true, 'acked'));
  return most + replicaSet.ownCopies;
}

/** Counts the peers of a quota whose contribution is `wanted`. Spares to which a read was hedged are included. */
function countPeers(
  batch: QuorumBatch,
  replicaSet: ReplicaSet,
  quota: Quota,
  stored: boolean,
  wanted: Contribution,
): number {
  const { peers, fallbackFor } = quota;
  let count = 0;
  for (let i = 0; i < peers.length; i++) {
    if (contributionOf(batch, replicaSet, peers[i], fallbackFor[i], stored) === wanted) count++;
  }
  if (batch.hedges === null) return count;
  for (const spare of replicaSet.spares) {
    if (batch.hedges.includes(spare) && contributionOf(batch, replicaSet, spare, null, stored) === wanted) count++;
  }
  return count;
}

/**
 * Returns what a peer contributes to a quota of the replica set.
 * @param owner The home replica that the peer replaces as a fallback, or null.
 */
function contributionOf(
  batch: QuorumBatch,
  replicaSet: ReplicaSet,
  peer: Peer,
  owner: Peer | null,
  stored: boolean,
): Contribution {
  const index = batch.peers.indexOf(peer);
  if (index < 0) return 'none';
  const seq = batch.seqs[index];
  if (peer.failedUpTo >= seq || (hasSkipped(batch, peer) && !replicaSet.isForReads)) return 'none';
  // For a conditional write, a fallback counts only once its home replica has failed.
  if (replicaSet.conditional && owner !== null && !hasFailed(batch, owner)) {
    return hasAcked(batch, owner) ? 'none' : 'pending';
  }
  if ((stored ? peer.storedUpTo : peer.ackedUpTo) >= seq) return 'acked';
  return peer.mayAnswer && !batch.expiredSets?.includes(replicaSet) ? 'pending' : 'none';
}

/** Returns true if fewer replicas have fsynced the batch than `durable-writes` requires. */
export function lacksDurable(batch: QuorumBatch, replicaSet: ReplicaSet): boolean {
  return replicaSet.quotas.some(
    ({ peers, need, durable }) => durable && peers.filter((peer) => hasStored(batch, peer)).length < need,
  );
}

/**
 * Returns true if the peer has accepted the batch, and an operation could fail unless the peer gets time to store it.
 */
export function dependsOnDisk(batch: QuorumBatch, peer: Peer): boolean {
  const isRequired = ({ quotas, min }: ReplicaSet) =>
    quotas.some((quota) => (quota.durable || min > 1) && quota.peers.includes(peer));
  return (
    hasAcked(batch, peer) &&
    batch.replicaSets.some(
      (replicaSet) => isRequired(replicaSet) && quorumStatus(batch, replicaSet, true) === 'waiting',
    )
  );
}

/** Returns true if no acknowledgement of the batch is expected from the peer, including when it was sent nothing. */
function hasFailed(batch: QuorumBatch, peer: Peer): boolean {
  const index = batch.peers.indexOf(peer);
  if (index < 0 || peer.link === null || peer.failedUpTo >= batch.seqs[index] || hasSkipped(batch, peer)) return true;
  return peer.isSilent && peer.ackedUpTo < batch.seqs[index];
}

function hasAcked(batch: QuorumBatch, peer: Peer): boolean {
  const index = batch.peers.indexOf(peer);
  if (index < 0 || hasSkipped(batch, peer)) return false;
  return peer.failedUpTo < batch.seqs[index] && peer.ackedUpTo >= batch.seqs[index];
}

function hasSkipped({ skippedBy }: QuorumBatch, peer: Peer): boolean {
  return skippedBy?.includes(peer) ?? false;
}

function hasRefused(batch: QuorumBatch, op: number, peer: Peer): boolean {
  const refusals = batch.refusalsByOp?.get(op) ?? batch.refusals;
  return refusals?.some((refusal) => refusal.op === op && refusal.peer === peer) ?? false;
}

function hasStored(batch: QuorumBatch, peer: Peer): boolean {
  return hasAcked(batch, peer) && peer.storedUpTo >= batch.seqs[batch.peers.indexOf(peer)];
}

/** Returns true if some peer has accepted the batch and is still expected to acknowledge it as stored. */
export function isBeingStored(batch: QuorumBatch): boolean {
  for (let index = 0; index < batch.peers.length; index++) {
    const { ackedUpTo, storedUpTo, failedUpTo, mayAnswer } = batch.peers[index];
    if (storedUpTo < batch.seqs[index] && ackedUpTo >= batch.seqs[index] && failedUpTo < batch.seqs[index] && mayAnswer)
      return true;
  }
  return false;
}

/** Returns true if this node and the peer together provide all the copies that a write to this replica set needs. */
export function isEnough({ targets, quotas, min }: ReplicaSet, peer: Peer): boolean {
  // This node drops its own copy if no acknowledgement arrives. A third healthy node must then be able to hold one.
  if (min > 1 || !hasOtherHealthy(targets, peer)) return false;
  for (let i = 0; i < quotas.length; i++) {
    const { peers, need, fallbackFor, durable } = quotas[i];
    if (durable || need > 1) return false;
    const index = peers.indexOf(peer);
    if (index < 0 || fallbackFor[index] !== null) return false;
  }
  return true;
}

function hasOtherHealthy(peers: readonly Peer[], except: Peer): boolean {
  for (let i = 0; i < peers.length; i++) if (peers[i] !== except && peers[i].isHealthy) return true;
  return false;
}
