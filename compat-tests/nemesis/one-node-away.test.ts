// @isolation exclusive
/**
 * While only one process is dead or paused, the others answer as a single server would, and without errors. A process
 * that is starved of processor time would be a second absent node, so these tests need the machine for themselves.
 */

import assert from 'node:assert/strict';
import { effort, longTest } from '../../src/sim/effort.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { assertRound, NOTHING_LOST } from './round-test.ts';
import { watch } from './steady.ts';

/** Replies that clients must get while a node is away, and again while it comes back. */
const REPLIES = 2000;

const threeNodes = sharedNodes({ count: 3, mode: 'process' });

const ms = (list: readonly number[]) => list.map((x) => x.toFixed(0)).join(' ');

// `npm run soak` and `npm run bench:cluster -- --only faults` measure how long clients wait.
longTest('clients of other nodes get no errors while a node is dead or paused, or when it is back', async (t) => {
  const cluster = await threeNodes();
  for (const what of ['killed', 'paused'] as const) {
    const victim = cluster.node(what === 'killed' ? 1 : 2);
    const clients = await watch(cluster.nodes.filter((node) => node !== victim));
    const served = async () => {
      const enough = clients.replies + REPLIES;
      await eventually(() => assert.ok(clients.replies >= enough, `${enough - clients.replies} replies are missing`));
      return clients.gaps();
    };
    try {
      const calm = await served();
      if (what === 'killed') await victim.kill();
      else victim.pause();
      const away = await served();
      if (what === 'killed') await victim.restart();
      else victim.resume();
      const back = await served();
      t.diagnostic(
        `longest times between two replies, by client, in ms: before ${ms(calm)}; while ${what} ${ms(away)}; when back ${ms(back)}`,
      );
    } finally {
      await clients.stop();
    }
    assert.deepEqual([...new Set(clients.errors)], [], `while a node was ${what}`);
    await cluster.settled();
  }
});

longTest(`three nodes, killed and paused: ${NOTHING_LOST}`, async (t) =>
  assertRound(t, await threeNodes(), { faults: ['kill', 'pause', 'kill', 'pause'], restMs: effort(50, 0) }),
);
