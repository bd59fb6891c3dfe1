// @isolation simulated
/** `maxmemory` on a whole server: what counts against it, and what happens to keys that may not be evicted. */
import assert from 'node:assert/strict';
import { slotOf } from '../../../ring/slots.ts';
import { SimCluster } from '../../cluster.ts';
import { cases, scaledTest, test } from '../../effort.ts';

const LIMIT = 256 * 1024;
const VALUE = 'x'.repeat(2000);
const numbers = (count: number) => Array.from({ length: count }, (_, i) => i);

for (const nodes of cases([1], [3]))
  scaledTest(`a group that is larger than a cache's memory stays on disk, ${nodes} nodes`, async () => {
    const settings = [
      ['maxmemory', String(LIMIT)],
      ['maxmemory-policy', 'allkeys-lru'],
      ['linearizable-keys', 'jobs jobs:'],
    ];
    const cluster = new SimCluster({ seed: 1, nodes, partitions: 8, settings });
    await cluster.play(async () => {
      const { machines, time } = cluster;
      for (const i of numbers(400)) await cluster.ask(machines[0], ['SET', `jobs:${i}`, VALUE]);
      for (const i of numbers(400)) await cluster.ask(machines[0], ['SET', `cached:${i}`, VALUE]);
      // A coordinator begins to evict when it has compared its partitions with the other replicas.
      await time.sleep(35_000);
      const caches = machines.map(({ server }) => server!.store.keyCache);
      const unloaded = () => caches.map(({ evictions }) => evictions);
      const before = unloaded();
      await time.sleep(5000);
      assert.deepEqual(unloaded(), before, 'an idle server loads and unloads keys');

      // After a start, any partition may have keys on disk only. The search for them leaves the group alone.
      for (const { server } of machines)
        for (const shard of server!.keys.databases[0].shards) shard.hasKeysOnDiskOnly = true;
      await time.sleep(5000);
      for (const [i, count] of unloaded().entries())
        assert.ok(count - before[i] < 100, `${count - before[i]} unloaded`);

      for (const { server } of machines) assert.ok(server!.keys.accounts.bytes < 1.25 * LIMIT);
      assert.ok(machines.some(({ server }) => server!.keys.stats.evicted > 0));
      for (const i of numbers(400))
        assert.deepEqual(await cluster.ask(machines[0], ['GET', `jobs:${i}`]), { kind: 'ok', reply: VALUE });
    });
  });

test('the estimated size of a collection includes its second order', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 1, partitions: 8 });
  await cluster.play(async () => {
    const [machine] = cluster.machines;
    const { keys } = machine.server!;
    const names = (bytes: number) => numbers(3000).map((i) => String(i).padEnd(bytes, 'x'));
    const scored = (bytes: number) => names(bytes).flatMap((name, i) => [String((i * 7919) % 1000), name]);
    for (const command of [
      ['ZADD', 'short', ...scored(12)],
      ['ZADD', 'long', ...scored(100)],
      ['ZRANGE', 'short', '0', '0'],
      ['ZRANGE', 'long', '0', '0'],
      ['HSET', 'hash', ...names(12).flatMap((name) => [name, 'v'])],
      ['HEXPIRE', 'hash', '9999', 'FIELDS', '3000', ...names(12)],
    ])
      await cluster.ask(machine, command);
    for (const key of ['short', 'long', 'hash']) {
      const { state, cost: estimate } = keys.peek(keys.databases[0], key, slotOf(key))!;
      const trees = state!.collections().flatMap((items) => items.trees);
      const real = trees.flatMap((tree) => [...tree.leaves()]).reduce((sum, leaf) => sum + leaf.buffer.length, 0);
      assert.ok(estimate > 0.85 * real && estimate < 1.5 * real, `${key}: ${estimate} for ${real} bytes`);
    }
  });
});
