// @isolation shared
// All Sentinel ports name one master to the programs that ask for it. When it dies, those programs use the next one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Redis } from 'ioredis';
import { metricsPortOf } from '../harness/node.ts';
import { sharedNodes } from '../harness/start.ts';
import { arrival, eventually } from '../harness/waiting.ts';

const NAME = 'mymaster';

/** These nodes serve no metrics, so that port is free. */
const sentinelPortOf = metricsPortOf;

const three = sharedNodes({
  count: 3,
  mode: 'process',
  directives: { 'sentinel-master-name': NAME },
  directivesAt: (port) => ({ 'sentinel-port': sentinelPortOf(port) }),
});

test('each node names the same master, and the others as Sentinels', async (t) => {
  const cluster = await three();
  const ports = cluster.ports.map(sentinelPortOf);
  const sentinels = ports.map((port) => new Redis({ port, enableReadyCheck: false }));
  t.after(() => sentinels.map((sentinel) => sentinel.disconnect()));
  await eventually(async () => {
    const named = await Promise.all(sentinels.map((one) => one.call('SENTINEL', 'get-master-addr-by-name', NAME)));
    assert.ok(cluster.ports.some((port) => named.every((address) => String(address) === `127.0.0.1,${port}`)));
    for (const [i, sentinel] of sentinels.entries()) {
      const others = (await sentinel.call('SENTINEL', 'sentinels', NAME)) as string[][];
      const told = others.map((fields) => Number(fields[fields.indexOf('port') + 1]));
      assert.deepEqual([ports[i], ...told].sort(), ports.toSorted());
    }
  });
  assert.equal(await sentinels[0].call('SENTINEL', 'get-master-addr-by-name', 'another'), null);
  await assert.rejects(sentinels[0].call('SENTINEL', 'master', 'another'), /No such master with that name/);
});

test('ioredis finds its master through Sentinels, and another one when it dies', async () => {
  const cluster = await three();
  const sentinels = cluster.ports.map((port) => ({ host: '127.0.0.1', port: sentinelPortOf(port) }));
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
