// @isolation shared
/** Linked sites within this process, and the link between them. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { Redis } from 'ioredis';
import { type RunningNode, startCluster } from '../index.ts';
import { longTest, test } from '../sim/effort.ts';

function connect(t: TestContext, { url }: RunningNode): Redis {
  const redis = new Redis(url, { retryStrategy: () => 20, maxRetriesPerRequest: null });
  redis.on('error', () => {});
  t.after(() => redis.disconnect());
  return redis;
}

test('sites are cut, healed and slowed down, and a node of one is restarted', async (t) => {
  const cluster = await startCluster({ nodes: 2, sites: ['east', 'west'] });
  t.after(() => cluster.stop());
  assert.deepEqual(
    cluster.nodes.map(({ site }) => site),
    ['east', 'east', 'west', 'west'],
  );
  const [east, , west] = cluster.nodes.map((node) => connect(t, node));
  cluster.cutSite('west');
  assert.deepEqual([await east.incr('n'), await west.incrby('n', 10)], [1, 10]);
  await cluster.settled();
  assert.match(await east.info('dynamo'), /state=unreachable/);
  cluster.kill(3);
  cluster.heal();
  await cluster.settled();
  assert.deepEqual([await east.get('n'), await west.get('n')], ['11', '11']);

  await cluster.restart(3);
  await cluster.settled();
  const rttMs = 200;
  cluster.slowSites(rttMs);
  const began = performance.now();
  await east.incr('n');
  assert.equal(await east.call('DYNAMO', 'SITES', 'WAIT', 1, 0), 1);
  assert.ok(performance.now() - began >= 0.9 * rttMs);
  assert.equal(await west.get('n'), '12');
});

longTest('of three sites one is cut off, and the others go on together', async (t) => {
  const cluster = await startCluster({ nodes: 1, sites: 3 });
  t.after(() => cluster.stop());
  const clients = cluster.nodes.map((node) => connect(t, node));
  const shown = () => Promise.all(clients.map((client) => client.get('k')));
  cluster.cutSite('c');
  await clients[0].set('k', 'v');
  await cluster.settled();
  assert.deepEqual(await shown(), ['v', 'v', null]);
  cluster.heal();
  await cluster.settled();
  assert.deepEqual(await shown(), ['v', 'v', 'v']);
  assert.throws(() => cluster.cutSite('d'), /there is no site d/);
  assert.throws(() => cluster.slowSites(-1), /0 to 1000 ms/);
});

test('a shape that makes no sense is refused', async () => {
  await assert.rejects(startCluster({ sites: 1 }), /at least two/);
  await assert.rejects(startCluster({ sites: 6 }), /1 to 16 nodes/);
  await assert.rejects(startCluster({ sites: ['a', 'a'] }), /a name of its own/);
  await assert.rejects(startCluster({ sites: ['a', 'b c'] }), /site-name/);
});
