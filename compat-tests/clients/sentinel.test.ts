// @isolation shared
// For programs that ask Sentinels for their master, every node answers and names itself. When it dies they use the next
// one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Redis } from 'ioredis';
import { sharedNodes } from '../harness/start.ts';
import { arrival } from '../harness/waiting.ts';

const NAME = 'mymaster';

const three = sharedNodes({ count: 3, directives: { 'sentinel-master-name': NAME } });

test('each node names itself as master, and the others as Sentinels', async () => {
  const cluster = await three();
  for (const node of cluster.nodes) {
    const address = ['127.0.0.1', String(node.port)];
    assert.deepEqual(await node.call('SENTINEL', 'get-master-addr-by-name', NAME), address);
    assert.equal(await node.call('SENTINEL', 'get-master-addr-by-name', 'another'), null);
    const others = (await node.call('SENTINEL', 'sentinels', NAME)) as string[][];
    const named = others.map((fields) => Number(fields[fields.indexOf('port') + 1]));
    assert.deepEqual([node.port, ...named].sort(), cluster.ports.sort());
    await assert.rejects(node.call('SENTINEL', 'master', 'another'), /No such master with that name/);
  }
});

test('ioredis finds its master through Sentinels, and another one when it dies', async () => {
  const cluster = await three();
  const sentinels = cluster.ports.map((port) => ({ host: '127.0.0.1', port }));
  const redis = new Redis({ sentinels, name: NAME, sentinelRetryStrategy: () => 50, maxRetriesPerRequest: null });
  redis.on('error', () => {});
  try {
    await redis.set('before', '1');
    const port = () => redis.client('INFO').then((line) => Number(/ laddr=\S+:(\d+)/.exec(String(line))?.[1]));
    const first = await port();
    await cluster.node(cluster.ports.indexOf(first)).kill();
    await cluster.settled();
    assert.equal(await arrival('a new master', redis.get('before')), '1');
    assert.notEqual(await port(), first);
  } finally {
    redis.disconnect();
  }
});
