// @isolation simulated
/** How long a caching client (`CLIENT TRACKING`) may keep an old value: after a key has expired, and during a fault. */
import assert from 'node:assert/strict';
import { SimCluster } from '../../cluster.ts';
import { cases, longTest, scaledTest } from '../../effort.ts';
import { CachingClient } from '../../scenes/caching-client.ts';

const KEYS = Array.from({ length: 8 }, (_, i) => `k${i}`);
const TTL_MS = 1000;
/** A client drops an expired key within this time, in ms. The key itself is removed later, after `expire-settle`. */
const EXPIRED_MS = 1500;
/** Within this time, in ms, a fault is noticed and all clients are told of the writes that their node has missed. */
const FOUND_OUT_MS = 2500;
const FAULT_MS = FOUND_OUT_MS + 2000;
const WRITE_EVERY_MS = 300;
const READ_EVERY_MS = 100;

/** Half of the keys are strings, which any replica may read. The others are hashes, which the coordinator reads. */
const readOf = (i: number) => (i % 2 === 0 ? ['GET', KEYS[i]] : ['HGET', KEYS[i], 'f']);
const writeOf = (i: number, value: number) =>
  i % 2 === 0 ? ['SET', KEYS[i], String(value)] : ['HSET', KEYS[i], 'f', String(value)];

for (const nodes of cases([3], [5]))
  scaledTest(`${nodes} nodes: clients drop an expired key before it is removed`, async () => {
    const cluster = new SimCluster({ seed: 1, nodes, partitions: 32 });
    const { machines, time } = cluster;
    const clients = machines.map((machine) => new CachingClient(cluster, machine));
    const allRead = async (expected: string | null) => {
      const reads = clients.map(async (client) => {
        for (const key of KEYS) assert.equal(await client.read(key, ['GET', key]), expected, key);
      });
      await Promise.all(reads);
    };
    await cluster.play(async () => {
      const expiresMs = time.monotonic() + TTL_MS;
      for (const key of KEYS) await cluster.ask(machines[0], ['SET', key, 'v', 'PX', String(TTL_MS)]);
      await time.sleep(READ_EVERY_MS);
      await allRead('v');
      await time.sleep(expiresMs - READ_EVERY_MS - time.monotonic());
      for (const client of clients) assert.equal(client.kept.size, KEYS.length);
      await time.sleep(READ_EVERY_MS + EXPIRED_MS);
      await allRead(null);
    });
  });

for (const nodes of cases([3], [1, 5]))
  scaledTest(`${nodes} nodes: clients drop an expired key or field that is only on disk`, async () => {
    const cluster = new SimCluster({ seed: 1, nodes, partitions: 32, settings: [['enable-debug-command', 'yes']] });
    const { machines, time } = cluster;
    const clients = machines.map((machine) => new CachingClient(cluster, machine));
    await cluster.play(async () => {
      const expiresMs = time.monotonic() + 2 * TTL_MS;
      const ttl = ['PX', String(2 * TTL_MS)];
      for (const [i, key] of KEYS.entries()) {
        await cluster.ask(machines[0], i % 2 === 0 ? ['SET', key, 'v', ...ttl] : ['HSET', key, 'other', 'v']);
        if (i % 2 === 1) await cluster.ask(machines[0], ['HSETEX', key, ...ttl, 'FIELDS', '1', 'f', 'v']);
      }
      await time.sleep(READ_EVERY_MS);
      for (const client of clients) for (const [i, key] of KEYS.entries()) await client.read(key, readOf(i));
      for (const machine of machines) await cluster.ask(machine, ['DEBUG', 'RELOAD']);
      await time.sleep(expiresMs - READ_EVERY_MS - time.monotonic());
      for (const { server } of machines) server!.store.keyCache.unloader.clear();
      for (const client of clients) assert.equal(client.kept.size, KEYS.length);
      await time.sleep(READ_EVERY_MS + EXPIRED_MS);
      for (const client of clients) assert.deepEqual([...client.kept.keys()], []);
    });
  });

for (const nodes of [3, 5]) {
  const fault = nodes === 3 ? 'two of them have no link' : 'one of them is dead';
  longTest(`${nodes} nodes: clients soon drop old values while ${fault}`, async () => {
    const cluster = new SimCluster({ seed: 1, nodes, partitions: 32 });
    const { machines, network, time } = cluster;
    const running = machines.slice(0, 4);
    const written = KEYS.map(() => [{ value: 0, atMs: Number.NEGATIVE_INFINITY }]);
    const stale: string[] = [];
    let isOver = false;
    let judged = 0;
    const write = async (i: number) => {
      for (let value = 1; !isOver; value++) {
        const { kind } = await cluster
          .client()
          .call(running[(i + value) % running.length].address, writeOf(i, value), 8000);
        if (kind === 'ok') written[i].push({ value, atMs: time.monotonic() });
        await time.sleep(WRITE_EVERY_MS);
      }
    };
    const read = async (client: CachingClient) => {
      for (; !isOver; await time.sleep(READ_EVERY_MS))
        for (const [i, key] of KEYS.entries()) {
          const least = written[i].findLast(({ atMs }) => atMs <= time.monotonic() - FOUND_OUT_MS)!;
          const found = await client.read(key, readOf(i));
          if (found === undefined) continue;
          if (least.value > 0) judged++;
          if (Number(found) < least.value)
            stale.push(`node ${client.machine.index} has ${found} of ${key}, not ${least.value}`);
        }
    };
    await cluster.play(async () => {
      const readers = running.map((machine) => read(new CachingClient(cluster, machine)));
      await time.sleep(2 * READ_EVERY_MS);
      if (nodes === 3) {
        network.cut(machines[0].host, machines[1].host);
        network.cut(machines[1].host, machines[0].host);
      } else cluster.kill(machines[4]);
      const writers = KEYS.map((_, i) => write(i));
      await time.sleep(FAULT_MS);
      isOver = true;
      await Promise.all([...readers, ...writers]);
    });
    assert.deepEqual(stale.slice(0, 5), []);
    assert.ok(judged > 100, `only ${judged} reads were judged`);
  });
}
