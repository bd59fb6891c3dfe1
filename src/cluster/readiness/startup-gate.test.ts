// @isolation simulated @quick
/** How long a node waits for the others before it serves. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Peer, Peers } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';
import { StartupGate } from './startup-gate.ts';

/** A node that has listened for so much of the time that has gone by; its peer has not been heard of yet. */
function start(share: number): { startupGate: StartupGate; byId: Map<string, Partial<Peer>> } {
  const byId = new Map<string, Partial<Peer>>();
  const { isHealthy } = Peers.prototype;
  const peers = { self: 'a', byId, isHealthy, listeningTime: (now: number) => now * share } as unknown as Peers;
  const ring = { layout: { members: [{ id: 'a' }, { id: 'b' }] } } as unknown as Ring;
  const startupGate = new StartupGate(ring, peers);
  startupGate.close(0);
  return { startupGate, byId };
}

test('a node serves when all are healthy, or gone, or have been waited for', () => {
  for (const peer of [{ isHealthy: true }, { isGone: true }]) {
    const { startupGate, byId } = start(1);
    assert.ok(!startupGate.hasWaited(100));
    byId.set('b', peer);
    assert.ok(startupGate.hasWaited(120));
  }
  const { startupGate } = start(1);
  assert.ok(!startupGate.hasWaited(1400));
  assert.ok(startupGate.hasWaited(1600));
});

test('one that stalls again and again waits for longer: it has not listened meanwhile', () => {
  const { startupGate } = start(0.2);
  assert.ok(!startupGate.hasWaited(5000));
  assert.ok(startupGate.hasWaited(8000));
});

test('clients are turned away after a second of stalls, but a start gets longer', () => {
  const { startupGate } = start(1);
  const isStarvedAt = (now: number) => {
    startupGate.onStall(now, 500);
    return startupGate.isStarved;
  };
  assert.deepEqual([0, 2000, 6000].map(isStarvedAt), [false, false, true]);
  assert.ok(!startupGate.hasWaited(9000) && startupGate.recovers(6100));
  startupGate.open(6110);
  assert.deepEqual([7000, 7510].map(isStarvedAt), [false, true]);
  startupGate.open(7515);
  assert.ok(isStarvedAt(8020), 'a few ms are too few to serve');
  assert.deepEqual(
    [8025, 12_000].map((now) => startupGate.recovers(now)),
    [false, true],
  );
  startupGate.open(12_000);
  assert.ok(!isStarvedAt(12_700));
});
