/** How long a node waits for the others before it serves. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Ring } from './ring-state.ts';
import { Starting } from './startup-gate.ts';

/** A node that has listened for so much of the time that has gone by; its peer has not been heard of yet. */
function start(share: number): { starting: Starting; byId: Map<string, Partial<Peer>> } {
  const byId = new Map<string, Partial<Peer>>();
  const peers = { self: 'a', byId, listened: (now: number) => now * share } as unknown as Peers;
  const ring = { layout: { members: [{ id: 'a' }, { id: 'b' }] } } as unknown as Ring;
  const starting = new Starting(ring, peers);
  starting.begin(0);
  return { starting, byId };
}

test('a node serves when all are healthy, or gone, or have been waited for', () => {
  for (const peer of [{ isHealthy: true }, { isGone: true }]) {
    const { starting, byId } = start(1);
    assert.ok(!starting.ends(100));
    byId.set('b', peer);
    assert.ok(starting.ends(120));
  }
  const { starting } = start(1);
  assert.ok(!starting.ends(1400));
  assert.ok(starting.ends(1600));
});

test('one that stands still again and again waits for longer: it has not listened meanwhile', () => {
  const { starting } = start(0.2);
  assert.ok(!starting.ends(5000));
  assert.ok(starting.ends(8000));
});
