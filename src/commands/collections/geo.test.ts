// @isolation simulated @quick
/** Tests the corners of geo searches that the comparison with Redis (`compat-tests/redis`) does not reach. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../sim/cluster.ts';

test('WITHHASH gives an integer for a score with a fraction', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 1 });
  await cluster.play(async () => {
    const client = cluster.strictClient();
    await client.connect(cluster.machines[0].address);
    const lines = ['ZADD k 19583.88 m', 'GEORADIUSBYMEMBER k m 100000 mi WITHHASH'];
    const [, found] = await client.send(lines.map((line) => line.split(' ')));
    assert.deepEqual(found.reply, [['m', 19583]]);
  });
});
