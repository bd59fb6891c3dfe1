// @isolation simulated
/**
 * A replica that has answered from a stale copy repeats the read. The reads of one pipeline must not go back in time.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimCluster } from '../../cluster.ts';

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

test('a script that reads leased keys runs once, and the writes behind it in its pipeline succeed', async () => {
  const cluster = new SimCluster({ seed: 1, nodes: 5 });
  await cluster.play(async () => {
    const { network } = cluster;
    network.faults = { ...network.faults, delay: { kind: 'exponential', min: 0.1, mean: 2 } };
    const [own, other] = [cluster.homes('a')[0], cluster.homes('b')[0]];
    assert.notEqual(own, other);
    let isOver = false;
    const write = async () => {
      const client = cluster.client();
      while (!isOver) await client.call(other.address, ['INCR', 'b'], 1000);
    };
    const writers = [write(), write()];
    const reader = cluster.strictClient();
    await reader.connect(own.address);
    for (let i = 0; i < 150; i++) {
      const [read, written] = await reader.send([
        ['EVAL_RO', "return redis.call('MGET', KEYS[1], KEYS[2])", '2', 'a', 'b'],
        ['INCR', 'b'],
      ]);
      assert.ok(Number((read.reply as string[])[1]) < Number(written.reply), JSON.stringify([read, written]));
    }
    isOver = true;
    await Promise.all(writers);
    assert.equal(own.server!.routing!.stats.reruns, 0);
  });
});
