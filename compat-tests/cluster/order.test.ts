// @isolation shared
/**
 * The order of a connection's commands, on three nodes. Random commands over a few keys, pipelined on one connection,
 * must get the same replies as from a single server. This holds at any node, and while another node dies, is paused or
 * comes back. `join.test.ts` checks the same while a node joins.
 */

import assert from 'node:assert/strict';
import { cases, longTest, scaledTest, seeds } from '../../src/sim/effort.ts';
import { shared } from '../harness/scope.ts';
import { sharedNodes } from '../harness/start.ts';
import { sleep } from '../harness/waiting.ts';
import { ABOUT_ALL, differences, startSingle } from './differences.ts';

const WINDOWS = [2, 16, 100];

const threeNodes = sharedNodes({ count: 3 });
const singleServer = shared(startSingle);

for (const window of new Set(cases([16], WINDOWS))) {
  scaledTest(`${window} commands at once, at any node`, async () => {
    const [{ nodes }, single] = [await threeNodes(), await singleServer()];
    for (const [i, node] of nodes.entries())
      assert.deepEqual(await differences(node, single, { seed: 100 * window + i, window }), []);
  });
}

longTest('the same while a node is paused, dies and comes back', async () => {
  const [cluster, single] = [await threeNodes(), await singleServer()];
  const [asked, ...others] = cluster.nodes;
  for (const seed of seeds(0, 3)) {
    // Each round begins with FLUSHALL, which reaches an absent node only when it is back.
    await cluster.settled();
    const other = others[seed % others.length];
    // The sleeps decide how long each fault lasts. The replies must be the same for any length.
    const meanwhile = async () => {
      await sleep(100);
      other.pause();
      await sleep(700);
      other.resume();
      await sleep(500);
      await other.kill();
      await sleep(700);
      await other.restart();
    };
    const window = WINDOWS[seed % WINDOWS.length];
    assert.deepEqual(await differences(asked, single, { seed, window, without: ABOUT_ALL, meanwhile }), []);
  }
});
