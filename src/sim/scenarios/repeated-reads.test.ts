// @isolation simulated
/** A replica that has answered from a stale copy repeats the read. The reads of one pipeline must not go back in time. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../cluster.ts';

test('a read does not show an older value than an earlier read of several keys', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 3 });
  await cluster.play(async () => {
    const [coordinator, replica] = cluster.homes('{t}');
    const elsewhere = ['x', 'y', 'z', 'w', 'v'].find((key) => cluster.homes(key)[0] !== coordinator)!;
    let isOver = false;
    const write = async (command: string[], pauseMs: number) => {
      const client = cluster.client();
      for (; !isOver; await cluster.time.sleep(pauseMs)) await client.call(coordinator.address, command, 1000);
    };
    // The command over two coordinators makes reads of `b` wait for its lease.
    const writers = [write(['INCR', '{t}a'], 2), write(['MSET', elsewhere, '1', '{t}b', '1'], 1)];
    const reader = cluster.strictClient();
    await reader.connect(replica.address);
    for (let i = 0; i < 300; i++) {
      const [both, one] = await reader.send([
        ['MGET', '{t}a', '{t}b'],
        ['GET', '{t}a'],
      ]);
      const [first, second] = [Number((both.reply as string[])[0]), Number(one.reply)];
      assert.ok(first <= second, `the pipeline has read ${first} and then ${second}`);
    }
    isOver = true;
    await Promise.all(writers);
    assert.ok(replica.server!.routing!.stats.reruns > 10, 'the replica has repeated reads');
  });
});
