// @isolation simulated @quick
/** A node counts as behind while any other node keeps many hints for it, until these are few. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import type { Link } from '../bus/link.ts';
import { LAGGING } from '../bus/messages.ts';
import { Peer, type Peers } from '../bus/peers.ts';
import { MessageHandlers } from '../events/message-handlers.ts';
import { type AvoidReason, LaggingPeers } from './lagging-peers.ts';

/** Nodes `a` and `b`, linked to each other; `a` keeps hints. */
function pair(isStarting = () => false) {
  const hints = new Map<string, number>();
  const make = (other: string, byOwner: Map<string, number>) => {
    const peer = new Peer(other);
    const byId = new Map([[other, peer]]);
    const peers = { self: other === 'a' ? 'b' : 'a', epoch: 0, byId, isHealthy: (): boolean => true };
    const readiness = {
      localReasonsToAvoid: () => new Map<string, AvoidReason>(other === 'b' && isStarting() ? [['a', 'starting']] : []),
      expectHandover() {},
      invalidateRoutes: () => peers.epoch++,
    };
    const messages = new MessageHandlers(new QuietLog());
    const laggingPeers = new LaggingPeers({
      peers: peers as unknown as Peers,
      messages,
      hints: { byOwner: () => byOwner },
      readiness,
    });
    return { peer, peers, messages, laggingPeers };
  };
  const a = make('b', hints);
  const b = make('a', new Map());
  a.peer.link = {
    send: (kind: number, buf: Buffer, start: number, end: number) => {
      assert.equal(kind, LAGGING.kind);
      b.messages.dispatch(b.peer, b.peer.link!, kind, Buffer.from(buf), start, end);
      return true;
    },
  } as unknown as Link;
  return { a, b, hints };
}

test('a node is behind for everybody from many hints on, until there are few', () => {
  const { a, b, hints } = pair();
  for (const [n, is] of [
    [999, false],
    [1000, true],
    [100, true],
    [99, false],
    [999, false],
  ] as const) {
    hints.set('c', n);
    a.laggingPeers.sweep();
    assert.deepEqual([a.laggingPeers.has('c'), b.laggingPeers.has('c')], [is, is], `${n} hints`);
    assert.deepEqual([a.laggingPeers.isEmpty, b.laggingPeers.isEmpty], [!is, !is]);
  }
  assert.equal(b.peers.epoch, 2, 'routes are worked out anew when it changes, and only then');
});

test('a node that comes later is told, and what a lost node has said counts no more', () => {
  const { a, b, hints } = pair();
  const { link } = a.peer;
  a.peer.link = null;
  hints.set('c', 5000);
  a.laggingPeers.sweep();
  assert.ok(!b.laggingPeers.has('c'));
  a.peer.link = link;
  a.laggingPeers.onLinkUp(a.peer);
  assert.ok(b.laggingPeers.has('c'));
  b.laggingPeers.onLinkDown(b.peer);
  assert.ok(!b.laggingPeers.has('c') && b.laggingPeers.isEmpty);
});

test('what a node has said does not count while it is not heard', () => {
  const { a, b, hints } = pair();
  hints.set('c', 5000);
  a.laggingPeers.sweep();
  assert.ok(b.laggingPeers.has('c'));
  b.peers.isHealthy = () => false;
  assert.ok(!b.laggingPeers.has('c'));
});

test('a node that has just started is behind until it serves', () => {
  let starting = true;
  const { a, b } = pair(() => starting);
  a.laggingPeers.onLinkUp(a.peer);
  assert.ok(a.laggingPeers.has('a') && b.laggingPeers.has('a'));
  starting = false;
  a.laggingPeers.sweep();
  assert.ok(a.laggingPeers.isEmpty && b.laggingPeers.isEmpty);
});
