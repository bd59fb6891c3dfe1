// @isolation simulated @quick
/** Tests when the cluster switches to a single coordinator for all keys. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Link } from '../bus/link.ts';
import { LEADS } from '../bus/messages.ts';
import { Peer, type Peers } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';
import { type Coordinators, SingleCoordinator } from './single-coordinator.ts';

/** Nodes `a` and `b`, of which `a` is linked to the other. */
function pair(modes: { a: Coordinators; b: Coordinators }) {
  const make = (self: 'a' | 'b') => {
    const peer = new Peer(self === 'a' ? 'b' : 'a');
    const ring = { hasLead: false };
    const changes: boolean[] = [];
    const peers = { byId: new Map([[peer.id, peer]]) };
    const told = () => changes.push(ring.hasLead);
    const lead = new SingleCoordinator(
      ring as Ring,
      peers as unknown as Peers,
      () => modes[self],
      told,
      () => false,
    );
    return { peer, ring, changes, lead };
  };
  const a = make('a');
  const b = make('b');
  const link = {
    send: (kind: number) => {
      assert.equal(kind, LEADS);
      b.lead.onLeads();
      return true;
    },
  } as unknown as Link;
  a.peer.link = link;
  return { a, b };
}

/** Simulates a number of seconds, in each of which the given number of commands wait for leases. */
function work({ lead }: { lead: SingleCoordinator }, seconds: readonly number[], from = 0): void {
  lead.sweep(from);
  seconds.forEach((n, i) => {
    for (let k = 0; k < n; k++) lead.noteWait(1);
    lead.sweep(from + (i + 1) * 1000);
  });
}

test('all nodes switch to one coordinator when commands keep acquiring leases, and stay there', () => {
  const { a, b } = pair({ a: 'auto', b: 'auto' });
  work(a, [200, 200, 49, 200, 200]);
  assert.deepEqual([a.ring.hasLead, b.ring.hasLead], [false, false]);
  work(a, [50, 50, 50, 0, 0], 60_000);
  assert.deepEqual([a.changes, b.changes], [[true], [true]]);
});

test('a node that connects later receives LEADS, and the directive overrides the message', () => {
  const modes: { a: Coordinators; b: Coordinators } = { a: 'auto', b: 'each' };
  const { a, b } = pair(modes);
  work(a, [200, 200, 200]);
  assert.deepEqual([a.ring.hasLead, b.ring.hasLead], [true, false]);
  modes.b = 'auto';
  a.lead.onLinkUp(a.peer);
  assert.ok(b.ring.hasLead);
  modes.b = 'each';
  b.lead.applyMode();
  assert.ok(!b.ring.hasLead);
  modes.b = 'one';
  b.lead.applyMode();
  assert.ok(b.ring.hasLead);
});

/** Sends a pipeline of commands of 100 bytes. The first `waiting` of them, at intervals of `step`, take `ms` each. */
function sendPipeline(lead: SingleCoordinator, { commands = 4000, waiting = 60, step = 1, ms = 5 }): void {
  const client = { netIn: 100 * commands, input: { unreadBytes: 100 * commands } };
  lead.sweep(0);
  for (let i = 0; i < waiting; i++) {
    client.input.unreadBytes -= 100 * step;
    lead.noteWait(1);
    lead.notePause(client);
    lead.sweep((i + 1) * ms);
  }
}

test('all nodes switch at once for a pipeline that would keep waiting for three seconds, and for no other', () => {
  const changesAfter = (pipeline: Parameters<typeof sendPipeline>[1], mode: Coordinators = 'auto') => {
    const { a, b } = pair({ a: mode, b: 'auto' });
    sendPipeline(a.lead, pipeline);
    return [...a.changes, ...b.changes];
  };
  assert.deepEqual(changesAfter({}), [true, true]);
  assert.deepEqual(changesAfter({}, 'each'), [], 'the directive forbids it');
  assert.deepEqual(changesAfter({ commands: 600 }), [], 'the rest is short');
  assert.deepEqual(changesAfter({ step: 10 }), [], 'few of the commands wait');
  assert.deepEqual(changesAfter({ waiting: 40 }), [], 'the commands have not waited enough in this second');
  assert.deepEqual(changesAfter({ ms: 0.5 }), [], 'the pipeline will soon be over');
  assert.deepEqual(changesAfter({ step: 0 }), [], 'one command waits repeatedly');
});
