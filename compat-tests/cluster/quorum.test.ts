// @isolation shared
/**
 * R and W of requests and of the configuration, and the errors when there are too few copies. The simulator checks how
 * soon these errors come (`src/sim/scenarios/replication/request-timeout.test.ts`).
 */
import assert from 'node:assert/strict';
import { cases, scaledTest, test } from '../../src/sim/effort.ts';
import { sharedNodes, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const threeNodes = sharedNodes({ count: 3 });

test('with all nodes up, a request may ask for any number of replicas', async () => {
  const { nodes } = await threeNodes();
  await nodes[0].call('DSET', 'all', 'v', 'W', '3');
  for (const m of nodes) {
    assert.deepEqual(((await m.call('DYNAMO', 'PEEK', 'all')) as unknown[])[1], ['v'], 'W 3 is on three nodes');
    assert.deepEqual(((await m.call('DGET', 'all', 'R', '3')) as unknown[])[1], ['v']);
  }
  await assert.rejects(nodes[0].call('DSET', 'all', 'v', 'W', '4'), /NOREPLICAS/);
});

test('a node that is cut off takes plain writes, and refuses those that ask for more copies than it can make', async () => {
  const cluster = await threeNodes();
  const [lonely, ...others] = cluster.nodes;
  await cluster.cut([lonely]);
  await cluster.settled();
  assert.equal(await lonely.call('SET', 'plain', 'v'), 'OK');
  assert.equal(await lonely.call('GET', 'plain'), 'v');
  await assert.rejects(lonely.call('DSET', 'asked', 'v', 'W', '2'), /INDOUBT .*may still show up/);
  await assert.rejects(lonely.call('DGET', 'plain', 'R', '2'), /NOREPLICAS/);
  await lonely.call('CONFIG', 'SET', 'write-min-nodes', '2');
  await assert.rejects(lonely.call('SET', 'plain', 'w'), /NOREPLICAS/);
  await assert.rejects(lonely.call('INCR', 'counted'), /NOREPLICAS/);
  await lonely.call('CONFIG', 'SET', 'write-min-nodes', '1');
  assert.equal(await lonely.call('SET', 'plain', 'x'), 'OK');
  await cluster.recover();
  for (const node of others) await eventually(async () => assert.equal(await node.call('GET', 'plain'), 'x'));
});

test('DSET accepts a TIMEOUT of any length', async () => {
  const { nodes } = await threeNodes();
  for (const ms of ['2147483648', '9007199254740991'])
    assert.match(String(await nodes[0].call('DSET', 'patient', 'x', 'W', '3', 'TIMEOUT', ms)), /\S/);
});

for (const mode of cases<'embedded' | 'process'>(['embedded'], ['process']))
  scaledTest(`durable-writes: this many other nodes fsync a write before it is acknowledged (${mode})`, async (t) => {
    const cluster = await startNodes(t, { count: 3, mode, directives: { appendfsync: 'no' } });
    const fsyncs = async () => {
      const infos = await Promise.all(cluster.nodes.map((node) => node.info('dynamo')));
      return infos.reduce((sum, info) => sum + Number(info.get('journal_fsyncs')), 0);
    };
    const WRITES = 20;
    for (const nodes of [0, 1, 2]) {
      await cluster.callAll('CONFIG', 'SET', 'durable-writes', nodes);
      const before = await fsyncs();
      for (let i = 0; i < WRITES; i++) await cluster.node(0).call('SET', `durable:${nodes}:${i}`, 'v');
      const made = (await fsyncs()) - before;
      assert.ok(
        nodes === 0 ? made < WRITES : made >= WRITES * nodes,
        `${made} fsyncs for ${WRITES} writes, ${nodes} nodes`,
      );
    }
  });
