// @isolation simulated @quick
/** Tests when one node coordinates all keys, and when a node asks its peers for that. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import type { Link } from '../bus/link.ts';
import { LEADS } from '../bus/messages.ts';
import { Peer, type Peers } from '../bus/peers.ts';
import { MessageHandlers } from '../events/message-handlers.ts';
import type { Ring } from '../membership/ring-state.ts';
import { SingleCoordinator } from './single-coordinator.ts';

/** Nodes `a` and `b`, of which `a` is linked to the other. */
function pair(state: { a: boolean; b: boolean; mustAgree: boolean }) {
  const make = (self: 'a' | 'b') => {
    const peer = new Peer(self === 'a' ? 'b' : 'a');
    const ring = { hasLead: false };
    const changes: boolean[] = [];
    const peers = { byId: new Map([[peer.id, peer]]) };
    const messages = new MessageHandlers(new QuietLog());
    const lead = new SingleCoordinator(
      { ring: ring as Ring, peers: peers as unknown as Peers, messages },
      () => state[self],
      () => changes.push(ring.hasLead),
      () => state.mustAgree,
    );
    lead.applyMode();
    return { peer, changes, lead, messages };
  };
  const [a, b] = [make('a'), make('b')];
  const sent: number[] = [];
  const send = (kind: number) => {
    sent.push(kind);
    b.messages.dispatch(b.peer, b.peer.link!, kind, Buffer.alloc(0), 0, 0);
  };
  a.peer.link = { send } as unknown as Link;
  let now = 0;
  const pass = (seconds: number) => {
    for (const end = now + 1000 * seconds; now < end; now += 100) for (const { lead } of [a, b]) lead.sweep(now);
  };
  return { a, b, sent, pass };
}

test('where nodes need not agree, none asks for a lead, and each keeps to its own directive', () => {
  const { a, b, sent, pass } = pair({ a: true, b: false, mustAgree: false });
  pass(10);
  assert.deepEqual([a.changes, b.changes, sent], [[true], [], []]);
});

test('where all nodes must agree, a peer follows for as long as a node wants a lead', () => {
  const state = { a: true, b: false, mustAgree: true };
  const { a, b, sent, pass } = pair(state);
  pass(10);
  assert.deepEqual(sent, Array(10).fill(LEADS.kind));
  assert.deepEqual([a.changes, b.changes], [[true], [true]]);
  state.a = false;
  pass(5);
  assert.deepEqual([a.changes.slice(1), b.changes.slice(1)], [[false], [false]]);
});
