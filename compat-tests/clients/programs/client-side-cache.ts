// node-redis's own cache: the client answers repeated reads itself, until the value is changed at any node.

import assert from 'node:assert/strict';
import { afterEach } from 'node:test';
import { type BasicClientSideCache, createClient, createClientPool } from 'redis';
import { laterTest, scaled, tieredTest } from '../../../src/sim/effort.ts';
import { eventually, sleep } from '../../harness/waiting.ts';
import { onEveryServer } from './targets.ts';

const OWN_WRITES = scaled(16, 200);
const ROUNDS = 30;

onEveryServer('client-side caching', (target) => {
  const left: (() => void)[] = [];
  afterEach(() => {
    for (const destroy of left.splice(0)) destroy();
  });

  const socket = (other = 0) => ({ ...(target.others[other] ?? target), reconnectStrategy: 20 });
  const connect = async (caches: boolean, other = 0) => {
    const client = createClient({
      RESP: 3,
      socket: caches ? { host: target.host, port: target.port, reconnectStrategy: 20 } : socket(other),
      ...(caches && { clientSideCache: { ttl: 0, maxEntries: 0 } }),
    });
    client.on('error', () => {});
    left.push(() => client.isOpen && client.destroy());
    await client.connect();
    return client;
  };

  tieredTest('a value is read once until it changes', async () => {
    const [reader, writer] = [await connect(true), await connect(false)];
    const stats = () => reader.clientSideCache!.stats();
    const holds = (entries: number) =>
      eventually(() => assert.equal((reader.clientSideCache as BasicClientSideCache).size(), entries));
    await writer.mSet({ a: '1', b: '1' });
    await writer.hSet('h', { f: '1' });
    // If these writes reached the reader's node only after its first reads, they would invalidate what it has cached.
    const replicas = target.others.filter(({ port }) => port !== target.port).length;
    assert.equal(await writer.wait(replicas, 0), replicas);
    const read = () => Promise.all([reader.get('a'), reader.get('b'), reader.hGet('h', 'f'), reader.get('none')]);
    for (let i = 0; i < 10; i++) assert.deepEqual(await read(), ['1', '1', '1', null]);
    assert.equal(stats().hitCount, 36);
    await writer.set('a', '2');
    await writer.hIncrBy('h', 'f', 1);
    await writer.set('none', 'some');
    await holds(1);
    assert.deepEqual(await read(), ['2', '1', '2', 'some']);
    assert.equal(stats().hitCount, 37);
    await writer.flushAll();
    await holds(0);
    assert.deepEqual(await read(), [null, null, null, null]);
  });

  tieredTest('a client reads a value again after changing it itself', async () => {
    const client = await connect(true);
    for (let i = 0; i < OWN_WRITES; i++) {
      const key = `own:${i % 8}`;
      await client.set(key, `${i}`);
      assert.equal(await client.get(key), `${i}`);
    }
    for (let i = 0; i < 8; i++) {
      const [key, list] = [`own:${i}`, `list:${i}`];
      await client.multi().set(key, 'x').rPush(list, ['a', 'b']).exec();
      assert.deepEqual([await client.get(key), await client.lLen(list)], ['x', 2]);
      assert.equal((await client.blPop(list, 1))?.element, 'a');
      await client.eval(`redis.call('SET', KEYS[1], 'y')`, { keys: [key] });
      assert.deepEqual([await client.get(key), await client.lLen(list)], ['y', 1]);
    }
  });

  laterTest('many clients read while many write', async () => {
    const readers = await Promise.all(Array.from({ length: 4 }, () => connect(true)));
    const writers = await Promise.all([0, 1].map((other) => connect(false, other)));
    let done = false;
    const reading = readers.map(async (reader) => {
      while (!done) {
        await Promise.all(Array.from({ length: 20 }, (_, i) => reader.get(`k${i}`)));
        await sleep(0);
      }
    });
    for (let round = 1; round <= ROUNDS; round++)
      await Promise.all(Array.from({ length: 20 }, (_, i) => writers[(i + round) % 2].set(`k${i}`, `${round}`)));
    done = true;
    await Promise.all(reading);
    // A client that has missed an invalidation would keep its old value for ever.
    await eventually(async () => {
      for (const reader of readers)
        for (let i = 0; i < 20; i++) assert.equal(await reader.get(`k${i}`), String(ROUNDS));
    });
  });

  tieredTest('the connections of a pool share their cache', async () => {
    const writer = await connect(false);
    const pool = createClientPool(
      { RESP: 3, socket: { host: target.host, port: target.port } },
      { minimum: 3, clientSideCache: { ttl: 0, maxEntries: 0 } },
    );
    pool.on('error', () => {});
    left.push(() => pool.destroy());
    await pool.connect();
    await writer.set('shared', '1');
    assert.deepEqual([...new Set(await Promise.all(Array.from({ length: 30 }, () => pool.get('shared'))))], ['1']);
    await writer.set('shared', '2');
    await eventually(async () => assert.equal(await pool.get('shared'), '2'));
  });
});
