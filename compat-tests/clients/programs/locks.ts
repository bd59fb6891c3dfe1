// Packages for locks, rate limits and caching, unchanged: redlock, rate-limiter-flexible and keyv.

import assert from 'node:assert/strict';
import KeyvRedis from '@keyv/redis';
import { Redis } from 'ioredis';
import Keyv from 'keyv';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import Redlock from 'redlock';
import { cases, scaled, tieredTest } from '../../../src/sim/effort.ts';
import { DEADLINE_MS, sleep } from '../../harness/waiting.ts';
import { IOREDIS } from './clients.ts';
import { onEveryServer } from './targets.ts';

const WORKERS = 6;
const TURNS = scaled(2, 8);
const POINTS = 5;
/** Locks, limits and values outlive any test. */
const TTL_MS = 3_600_000;

onEveryServer('locks and limits', (target) => {
  for (const [name, Client] of new Set(cases([IOREDIS[1]], IOREDIS))) {
    tieredTest(`redlock over ${name}: one holder at a time, from any node`, async (t) => {
      const ports = [target.port, ...target.others.map((x) => x.port)];
      const clients = Array.from(
        { length: WORKERS },
        (_, i) => new Client({ host: target.host, port: ports[i % ports.length] }),
      );
      for (const client of clients) t.after(() => client.disconnect());
      let holders = 0;
      let turns = 0;
      let most = 0;
      await Promise.all(
        clients.map(async (client) => {
          const locks = new Redlock([client], { retryCount: 5000, retryDelay: 20, retryJitter: 20 });
          for (let i = 0; i < TURNS; i++) {
            let lock = await locks.lock('lock:orders', TTL_MS);
            most = Math.max(most, ++holders);
            await sleep(3);
            lock = await lock.extend(TTL_MS);
            turns++;
            holders--;
            await lock.unlock();
          }
        }),
      );
      assert.equal(turns, WORKERS * TURNS);
      assert.equal(most, 1);
      assert.equal(await clients[0].exists('lock:orders'), 0);
    });
  }

  tieredTest('rate-limiter-flexible keeps its limit', async () => {
    const clients = [target, ...target.others].map(({ host, port }) => new Redis({ host, port }));
    const limiters = clients.map(
      (storeClient) =>
        new RateLimiterRedis({ storeClient, points: POINTS, duration: TTL_MS / 1000, keyPrefix: 'limit' }),
    );
    const asked = Array.from({ length: 4 * POINTS }, (_, i) => limiters[i % limiters.length].consume('ada'));
    const outcomes = await Promise.allSettled(asked);
    assert.equal(outcomes.filter((x) => x.status === 'fulfilled').length, POINTS);
    const left = await limiters[0].get('ada');
    assert.equal(left?.remainingPoints, 0);
    assert.ok(left.msBeforeNext > TTL_MS - DEADLINE_MS);
    for (const client of clients) client.disconnect();
  });

  tieredTest('keyv stores, expires and clears values', async () => {
    const keyv = new Keyv({ store: new KeyvRedis(`redis://${target.host}:${target.port}`), namespace: 'cache' });
    await keyv.set('a', { n: 1 });
    await keyv.set('b', 'short', TTL_MS);
    assert.deepEqual(await keyv.get(['a', 'b']), [{ n: 1 }, 'short']);
    await keyv.set('b', 'short', 50);
    await sleep(80);
    assert.equal(await keyv.get('b'), undefined);
    assert.equal(await keyv.delete('a'), true);
    await keyv.set('c', 1);
    await keyv.clear();
    assert.equal(await keyv.get('c'), undefined);
    await keyv.disconnect();
  });
});
