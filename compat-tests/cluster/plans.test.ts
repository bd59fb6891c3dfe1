// @isolation shared
/** `DYNAMO PLAN` shows exactly the changes of members that have been asked for, at whichever node it runs. */
import assert from 'node:assert/strict';
import { longTest, test } from '../../src/sim/effort.ts';
import { startNodes } from '../harness/start.ts';

test('a plan has a change as soon as another node was asked to leave', async (t) => {
  const { nodes } = await startNodes(t, { count: 2 });
  const redis = await nodes[0].connect();
  const [before, left, after] = await Promise.all([
    redis.call('DYNAMO', 'PLAN'),
    redis.call('DYNAMO', 'LEAVE', nodes[1].id),
    redis.call('DYNAMO', 'PLAN'),
  ]);
  assert.deepEqual([before, left], [null, 'OK']);
  assert.notEqual(after, null);
});

longTest('no node plans a change after a join, not even the one that has admitted the new member', async (t) => {
  const cluster = await startNodes(t, { count: 2, mode: 'process' });
  await cluster.add();
  await cluster.settled();
  for (const node of cluster.nodes) assert.equal(await node.call('DYNAMO', 'PLAN'), null, `node ${node.name}`);
});
