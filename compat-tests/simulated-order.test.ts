/**
 * The order of a connection's commands on a simulated cluster (`lib/simulated-order`): seeds that once failed, and some
 * more.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { effort, longTest } from '../src/sim/effort.ts';
import { findDisorder } from './lib/simulated-order.ts';

const SLOW = { pause: true, kill: true, meanMs: 15 };

test('a command that runs again is followed by all later commands on its keys', async () => {
  assert.equal(await findDisorder(272, { pause: false, kill: true, meanMs: 1 }), null);
});

for (const seed of effort([10022], [10022, 10064, 10124, 10139])) {
  test(`nodes are paused, die and come back: seed ${seed}`, async () => {
    assert.equal(await findDisorder(seed, SLOW), null);
  });
}

longTest('the same with other seeds', async () => {
  for (let seed = 1; seed <= 200; seed++) assert.equal(await findDisorder(seed, SLOW), null);
});

for (const seed of effort([42098], [42098, 42133, 42140])) {
  test(`the client's own node is paused together with another: seed ${seed}`, async () => {
    assert.equal(await findDisorder(seed, { pause: true, kill: false, stutter: true, meanMs: 1 }), null);
  });
}

const ONCE: [what: string, seed: number][] = [
  ['a node that has just come back is asked to run a script that it does not know yet', 11005],
  ['a command runs again just when the reply to the one before it is sent', 13118],
  ['two nodes have deleted the same, and the one that refuses the other is gone', 13104],
];
for (const [what, seed] of effort([], ONCE)) {
  test(what, async () => {
    assert.equal(await findDisorder(seed, { pause: true, kill: true, meanMs: 30, together: 0.3 }), null);
  });
}

test('the same with transactions, scripts, streams and blocking commands', async () => {
  for (let seed = 1; seed <= effort(1, 200); seed++)
    assert.equal(await findDisorder(seed, { ...SLOW, together: 0.3 }), null);
});
