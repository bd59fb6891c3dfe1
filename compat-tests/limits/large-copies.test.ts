// @isolation exclusive
/** Values of 12 MB, and copies of large lists, work in 512 MB of memory, and no client gets an error. */

import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { releaseTest } from '../../src/sim/effort.ts';
import { needs } from '../harness/programs.ts';
import { Box, fill, keysOf, MB, VALUE } from './large-values/box.ts';

releaseTest(
  'nine clients write values of 12 MB to three nodes',
  { skip: needs('Linux', process.platform === 'linux') },
  async (t) => {
    const box = new Box(t);
    const cluster = await box.cluster(3);
    await cluster.settled();
    const value = Buffer.alloc(12 * MB, 'x');
    const write = async (prefix: string, i: number) => {
      const redis = await cluster.nodes[i % 3].connect();
      for (const key of keysOf(prefix, 3)) assert.equal(await redis.set(key, value), 'OK');
      assert.ok(value.equals((await redis.getBuffer(`${prefix}0`))!));
    };
    await Promise.all(keysOf('client', 9).map((name, i) => write(`${name}:`, i)));
    t.diagnostic(box.assertRoomLeft(0));
  },
);

releaseTest(
  'twelve clients copy a list of 21 MB from disk at once, by a command, a transaction and a script',
  { skip: needs('Linux', process.platform === 'linux') },
  async (t) => {
    const box = new Box(t);
    const node = await box.node();
    await (await node.connect()).rpush('list', ...Array(7).fill(VALUE));
    const ways: ((redis: Redis, to: string) => Promise<unknown>)[] = [
      (redis, to) => redis.copy('list', to),
      async (redis, to) => (await redis.multi().copy('list', to).exec())![0][1],
      (redis, to) => redis.eval("return redis.call('COPY', KEYS[1], KEYS[2])", 2, 'list', to),
    ];
    for (const [way, copy] of ways.entries()) {
      await node.terminate();
      await node.restart();
      await fill(await node.connect(), keysOf('other', 60));
      const targets = keysOf(`copy${way}:`, 12);
      const clients = await Promise.all(targets.map(() => node.connect()));
      assert.deepEqual(new Set(await Promise.all(targets.map((to, i) => copy(clients[i], to)))), new Set([1]));
      assert.equal(await clients[0].llen(targets[11]), 7);
    }
    t.diagnostic(box.assertRoomLeft(0));
  },
);

for (const [where, prefix, isMissed] of [
  ['in a group', 'g:', false],
  ['while a replica is down', '', true],
] as const)
  releaseTest(
    `three nodes with full caches copy a list near the copy limit three times, ${where}`,
    { skip: needs('Linux', process.platform === 'linux') },
    async (t) => {
      const box = new Box(t);
      const cluster = await box.cluster(3, isMissed ? {} : { 'linearizable-keys': `g ${prefix}` });
      const [first, , last] = cluster.nodes;
      await cluster.settled();
      const redis = await first.connect();
      for (const key of keysOf('other', 130)) await redis.set(key, VALUE.subarray(0, MB));
      const items = Array(100).fill(VALUE.subarray(0, 10_000));
      for (let i = 0; i < 41; i++) await redis.rpush(`${prefix}list`, ...items);
      if (isMissed) await last.terminate();
      await cluster.settled();
      const targets = keysOf(`${prefix}copy`, 3);
      for (const to of targets) assert.equal(await redis.copy(`${prefix}list`, to), 1);
      if (isMissed) await last.restart();
      await cluster.settled(180_000);
      for (const to of targets) assert.equal(await last.call('LLEN', to), 4100);
      t.diagnostic(box.assertRoomLeft(0));
    },
  );
