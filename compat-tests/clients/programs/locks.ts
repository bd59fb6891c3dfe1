// Packages for locks, rate limits and caching, unchanged: redlock, rate-limiter-flexible and keyv.

import assert from 'node:assert/strict';
import KeyvRedis from '@keyv/redis';
import { Redis } from 'ioredis';
import { Redis as Redis5 } from 'ioredis5';
import Keyv from 'keyv';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import Redlock from 'redlock';
import { scaledTest } from '../../../src/sim/effort.ts';
import { onEveryServer, sleep } from './targets.ts';

const WORKERS = 6;
const TURNS = 8;
const POINTS = 5;

onEveryServer('locks and limits', (target) => {
  for (const [version, open] of [
    ['5', (port: number) => new Redis5({ host: target.host, port })],
    ['6', (port: number) => new Redis({ host: target.host, port })],
  ] as const) {
    scaledTest(`redlock over ioredis ${version}: one holder at a time, from any node`, async () => {
      const ports = [target.port, ...target.others.map((x) => x.port)];
      const clients = Array.from({ length: WORKERS }, (_, i) => open(ports[i % ports.length]));
      let holders = 0;
      let turns = 0;
      let most = 0;
      await Promise.all(
        clients.map(async (client) => {
          const locks = new Redlock([client], { retryCount: 1000, retryDelay: 20, retryJitter: 20 });
          for (let i = 0; i < TURNS; i++) {
            let lock = await locks.lock('lock:orders', 5000);
            most = Math.max(most, ++holders);
            await sleep(3);
            lock = await lock.extend(5000);
            turns++;
            holders--;
            await lock.unlock();
          }
        }),
      );
      assert.equal(turns, WORKERS * TURNS);
      assert.equal(most, 1);
      assert.equal(await clients[0].exists('lock:orders'), 0);
      for (const client of clients) client.disconnect();
    });
  }

  scaledTest('rate-limiter-flexible keeps its limit', async () => {
    const clients = [target, ...target.others].map(({ host, port }) => new Redis({ host, port }));
    const limiters = clients.map(
      (storeClient) => new RateLimiterRedis({ storeClient, points: POINTS, duration: 60, keyPrefix: 'limit' }),
    );
    const asked = Array.from({ length: 4 * POINTS }, (_, i) => limiters[i % limiters.length].consume('ada'));
    const outcomes = await Promise.allSettled(asked);
    assert.equal(outcomes.filter((x) => x.status === 'fulfilled').length, POINTS);
    const left = await limiters[0].get('ada');
    assert.equal(left?.remainingPoints, 0);
    assert.ok(left.msBeforeNext > 50_000);
    for (const client of clients) client.disconnect();
  });

  scaledTest('keyv stores, expires and clears values', async () => {
    const keyv = new Keyv({ store: new KeyvRedis(`redis://${target.host}:${target.port}`), namespace: 'cache' });
    await keyv.set('a', { n: 1 });
    await keyv.set('b', 'short', 50);
    assert.deepEqual(await keyv.get(['a', 'b']), [{ n: 1 }, 'short']);
    await sleep(80);
    assert.equal(await keyv.get('b'), undefined);
    assert.equal(await keyv.delete('a'), true);
    await keyv.set('c', 1);
    await keyv.clear();
    assert.equal(await keyv.get('c'), undefined);
    await keyv.disconnect();
  });
});
