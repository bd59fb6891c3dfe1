// @isolation simulated @quick
/** Tests how combinations of acknowledgements, refusals and failures count towards a write quorum. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Peer } from '../bus/peers.ts';
import { QuorumBatch, type Quota, type ReplicaSet } from './quorum-batch.ts';
import {
  countStoredCopies,
  isEnough,
  lacksDurable,
  type QuorumStatus,
  quorumStatus,
  quorumVerdict,
} from './write-quorum.ts';

type PeerOutcome = 'acked' | 'silent' | 'asked' | 'failed';

/** Returns a quorum batch that has sent one frame to each peer, with the peers in the given states. */
function quorumBatchOf(outcomes: readonly PeerOutcome[]): { quorumBatch: QuorumBatch; peers: Peer[] } {
  const quorumBatch = new QuorumBatch(1);
  const peers = outcomes.map((how, i) => {
    const peer = new Peer(`n${i}`);
    peer.link = {} as Peer['link'];
    peer.isSilent = how === 'silent';
    peer.ackedUpTo = peer.storedUpTo = how === 'acked' ? 1 : 0;
    peer.failedUpTo = how === 'failed' ? 1 : 0;
    quorumBatch.peers.push(peer);
    quorumBatch.seqs.push(1);
    return peer;
  });
  return { quorumBatch, peers };
}

function replicaSetOf(peers: Peer[], need: number, quota: Partial<Quota> = {}): ReplicaSet {
  const quotas = [{ peers, need, fallbackFor: peers.map(() => null), durable: false, ...quota }];
  return {
    targets: peers,
    spares: [],
    hintFor: [],
    quotas,
    durable: [],
    ownCopies: 1,
    isForReads: false,
    conditional: false,
    min: 1,
    absentOwners: [],
    quorumBatch: 1,
  };
}

test('a quorum is met, still waiting, or missed with the copies that there are', () => {
  const cases: [PeerOutcome[], need: number, statusOrCopies: QuorumStatus | number][] = [
    [['acked', 'asked'], 1, 'met'],
    [['asked', 'asked'], 1, 'waiting'],
    [['failed', 'asked'], 1, 'waiting'],
    [['failed', 'silent'], 1, 1],
    [['acked', 'failed'], 2, 2],
    [['acked', 'silent'], 2, 2],
    [['acked', 'asked'], 2, 'waiting'],
    [['acked', 'acked'], 2, 'met'],
  ];
  for (const [outcomes, need, expected] of cases) {
    const { quorumBatch, peers } = quorumBatchOf(outcomes);
    const replicaSet = replicaSetOf(peers, need);
    const status = quorumStatus(quorumBatch, replicaSet);
    assert.equal(
      status === 'missed' ? countStoredCopies(quorumBatch, replicaSet) : status,
      expected,
      `${outcomes}, ${need} needed`,
    );
  }
});

test('a fallback counts for a conditional write when its home replica has failed, and not before', () => {
  for (const [owner, expected] of [
    ['asked', 'waiting'],
    ['failed', 'met'],
    ['silent', 'met'],
  ] as const) {
    const { quorumBatch, peers } = quorumBatchOf([owner, 'acked']);
    const replicaSet = { ...replicaSetOf([peers[1]], 1, { fallbackFor: [peers[0]] }), conditional: true };
    assert.equal(quorumStatus(quorumBatch, replicaSet), expected, owner);
  }
});

test('a refused write is committed when enough others accept it, and fails when they can no longer', () => {
  const cases: [PeerOutcome[], need: number, stands: boolean | null][] = [
    [['acked', 'acked'], 1, true],
    [['acked', 'asked'], 1, null],
    [['acked', 'failed'], 1, false],
    [['acked', 'acked'], 2, false],
  ];
  for (const [outcomes, need, expected] of cases) {
    const { quorumBatch, peers } = quorumBatchOf(outcomes);
    quorumBatch.refusals = [{ op: 0, peer: peers[0], db: 0, key: 'k' }];
    const replicaSets = [replicaSetOf(peers, need)];
    assert.equal(
      quorumVerdict(quorumBatch, 0, replicaSets),
      expected,
      `the first refuses; ${outcomes}, ${need} needed`,
    );
    assert.notEqual(
      quorumVerdict(quorumBatch, 1, replicaSets),
      false,
      'another operation of the same frame was not refused',
    );
  }
});

test('a durable write counts only stored copies; a reply may piggyback on a write that needs at most two copies', () => {
  const { quorumBatch, peers } = quorumBatchOf(['acked', 'failed']);
  assert.ok(lacksDurable(quorumBatch, replicaSetOf(peers, 2, { durable: true })));
  assert.ok(!lacksDurable(quorumBatch, replicaSetOf(peers, 1, { durable: true })));
  peers[0].storedUpTo = 0;
  assert.ok(lacksDurable(quorumBatch, replicaSetOf(peers, 1, { durable: true })), 'taken is not stored');
  assert.ok(!isEnough(replicaSetOf(peers, 1), peers[0]), 'no third node would have it');
  Object.assign(peers[1], { state: 'alive', clock: 0 });
  assert.ok(isEnough(replicaSetOf(peers, 1), peers[0]));
  assert.ok(!isEnough(replicaSetOf(peers, 2), peers[0]));
  assert.ok(!isEnough(replicaSetOf(peers, 1, { durable: true }), peers[0]));
  assert.ok(!isEnough(replicaSetOf(peers, 1, { fallbackFor: [peers[1], null] }), peers[0]));
});
