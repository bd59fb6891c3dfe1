// @isolation simulated
/** What a server does when it reaches its limits, which these tests lower (`base/tunable`). */
import assert from 'node:assert/strict';
import { JOURNAL_FLUSH_MS } from '../../../base/limits.ts';
import { NOT_PACKED } from '../../../store/memory/slab.ts';
import { SimCluster } from '../../cluster.ts';
import { test } from '../../effort.ts';
import { withLimits } from '../../faults/limits.ts';

test('clients that wait for the journal continue as soon as it is written', () =>
  withLimits({ 'journal-unwritten-bytes': 128 }, async () => {
    const cluster = new SimCluster({ seed: 1, nodes: 1, appendfsync: 'everysec' });
    await cluster.play(async () => {
      const client = cluster.client();
      const { time, machines } = cluster;
      // A server that can append at once has no unwritten bytes. This one leaves them to the journal's next flush.
      Object.assign(machines[0].server!.store.engine, { appendNow: undefined });
      machines[0].disk.times = { call: { min: 0.1, mean: 0.1 }, sync: { min: 3, mean: 3 } };
      let longest = 0;
      for (const end = time.monotonic() + 1000; time.monotonic() < end;) {
        const began = time.monotonic();
        await client.call(machines[0].address, ['SET', 'key', 'x'.repeat(200)], 1000);
        longest = Math.max(longest, time.monotonic() - began);
      }
      assert.ok(longest > JOURNAL_FLUSH_MS / 4, 'no command has waited');
      assert.ok(longest < 2 * JOURNAL_FLUSH_MS, `a command has waited for ${longest} ms`);
    });
  }));

test('a packed sorted set is read at once, even if it has more members than one slice', () =>
  withLimits({ 'items-at-once': 1 }, async () => {
    const cluster = new SimCluster({ seed: 1, nodes: 1 });
    await cluster.play(async () => {
      const [node] = cluster.machines;
      await cluster.ask(node, ['ZADD', 'z', '1', 'a', '2', 'b', '3', 'c']);
      await cluster.time.sleep(30_000);
      const { keys } = node.server!.store;
      assert.notEqual(keys.findCollection(keys.databases[0], 'z'), NOT_PACKED);
      assert.deepEqual(await cluster.ask(node, ['ZRANGE', 'z', '0', '-1']), { kind: 'ok', reply: ['a', 'b', 'c'] });
      assert.deepEqual(await cluster.ask(node, ['ZRANGESTORE', 'copy', 'z', '0', '-1']), { kind: 'ok', reply: 3 });
    });
  }));

test('a command with few keys is not refused for their size, even if it loads them in several steps', () =>
  withLimits({ 'load-keys': 1 }, async () => {
    const cluster = new SimCluster({ seed: 1, nodes: 1, settings: [['maxmemory', '1']] });
    await cluster.play(async () => {
      const [node] = cluster.machines;
      await cluster.ask(node, ['MSET', 'a', 'one', 'b', 'two']);
      await cluster.time.sleep(30_000);
      assert.equal(cluster.residentCopies(['a']).get('a')?.length ?? 0, 0);
      assert.deepEqual(await cluster.ask(node, ['EXISTS', 'a', 'b']), { kind: 'ok', reply: 2 });
    });
  }));
