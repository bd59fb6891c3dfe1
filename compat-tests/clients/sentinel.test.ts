// @isolation shared
// For programs that ask Sentinels for their master, every node answers and names itself. When it dies they use the next
// one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Redis } from 'ioredis';
import { NODES, ThreeNodes } from '../harness/three-nodes.ts';
import { eventually } from '../nemesis/cluster.ts';

const NAME = 'mymaster';

const nodes = new ThreeNodes({ 'sentinel-master-name': NAME });

test('each node names itself as master, and the others as Sentinels', async () => {
  for (const node of NODES) {
    const address = ['127.0.0.1', String(nodes.ports[node])];
    assert.deepEqual(await nodes.call(node, 'SENTINEL', 'get-master-addr-by-name', NAME), address);
    assert.equal(await nodes.call(node, 'SENTINEL', 'get-master-addr-by-name', 'another'), null);
    const others = (await nodes.call(node, 'SENTINEL', 'sentinels', NAME)) as string[][];
    const named = others.map((fields) => Number(fields[fields.indexOf('port') + 1]));
    assert.deepEqual([nodes.ports[node], ...named].sort(), nodes.ports.sort());
    await assert.rejects(nodes.call(node, 'SENTINEL', 'master', 'another'), /No such master with that name/);
  }
});

test('ioredis finds its master through Sentinels, and another one when it dies', async () => {
  const sentinels = nodes.ports.map((port) => ({ host: '127.0.0.1', port }));
  const redis = new Redis({ sentinels, name: NAME, sentinelRetryStrategy: () => 50, maxRetriesPerRequest: null });
  redis.on('error', () => {});
  try {
    await redis.set('before', '1');
    const port = () => redis.client('INFO').then((line) => Number(/ laddr=\S+:(\d+)/.exec(String(line))?.[1]));
    const first = await port();
    nodes.cluster.kill(nodes.ports.indexOf(first));
    assert.ok(await eventually(20_000, async () => (await redis.get('before')) === '1'));
    assert.notEqual(await port(), first);
  } finally {
    redis.disconnect();
  }
});
