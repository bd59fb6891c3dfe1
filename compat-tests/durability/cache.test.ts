// @isolation shared
/**
 * Gramme as a cache: `maxmemory-policy allkeys-lru` with many times the data that fits. Memory and disk stay bounded,
 * keys that are read stay, also over a restart, and the hit rate is that of a real redis-server with as many keys.
 */

import assert from 'node:assert/strict';
import { statSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { laterTest, releaseTest, test, tiers } from '../../src/sim/effort.ts';
import { varied } from '../../src/sim/world/random.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { info, type Pipeline, sendAll } from '../harness/pipeline.ts';
import { Prng } from '../harness/prng.ts';
import { noRedis } from '../harness/releases.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { embedOn, pipelineTo, startOn, stopCleanly } from './on-disk.ts';

const MB = 1024 * 1024;
const LIMIT = { maxmemory: '8mb', 'maxmemory-policy': 'allkeys-lru' };
const VALUE = 'x'.repeat(1000);
/** So many writes replace the cache's contents more than twenty times. */
const STEADY_WRITES = 200_000;
const MAX_RSS = 300 * MB;
/**
 * The rows of the keys that fit take about 9 MB. Rows of evicted keys add up to 2 MB, depending on when checkpoints
 * run, so an earlier size of the file is no reliable reference.
 */
const MAX_DISK = 13 * MB;

const count = async (client: Pipeline) => Number((await client.call('DBSIZE')).slice(1));

for (const writes of tiers([], [16_000], [STEADY_WRITES]))
  laterTest(
    `with ${writes} keys, more than fit, the server stays bounded, and keys that are read stay, also over a restart`,
    async (t) => {
      const directory = temporaryDirectory(t);
      const server = await startOn(t, directory, LIMIT);
      let client = await pipelineTo(t, server);
      let [rss, disk] = [0, 0];
      const watch = setInterval(() => {
        rss = Math.max(rss, server.child.rss());
        disk = Math.max(disk, statSync(join(directory, 'data.db')).size);
      }, 100);
      t.after(() => clearInterval(watch));
      const ok = (_: unknown, reply: string | null) => assert.equal(reply, 'OK');
      const write = (first: number, n: number) =>
        sendAll(
          server.port,
          Array.from({ length: n }, (_, i) => `cold:${first + i}`),
          (key) => ['SET', key, VALUE],
          ok,
        );

      const began = performance.now();
      await write(0, writes);
      const rate = (writes / (performance.now() - began)) * 1000;
      const hot = Array.from({ length: 500 }, (_, i) => `hot:${i}`);
      await sendAll(server.port, hot, (key) => ['SET', key, VALUE], ok);
      const ROUNDS = 20;
      const AT_ONCE = 400;
      for (let n = 0; n < ROUNDS; n++) {
        await write(writes + n * AT_ONCE, AT_ONCE);
        await sendAll(
          server.port,
          hot,
          (key) => ['GET', key],
          (key, value) => {
            if (value !== VALUE) assert.fail(`${key} has gone in round ${n}`);
          },
        );
        // Keys are ordered by the time of their last use, so the rounds must be apart.
        await sleep(150);
      }
      const fit = await eventually(async () => {
        const left = await count(client);
        const evicted = Number((await info(client, 'stats')).get('evicted_keys'));
        assert.equal(evicted, writes + ROUNDS * AT_ONCE + hot.length - left);
        return left;
      });
      t.diagnostic(`${Math.round(rate)} writes a second, ${fit} keys fit, ${Math.round(rss / MB)} MB resident`);
      t.diagnostic(`${Math.round(disk / MB)} MB on disk at most`);
      assert.ok(fit > 5000 && fit < 8000, `${fit} keys`);
      assert.ok(rss < MAX_RSS, `${Math.round(rss / MB)} MB resident`);
      assert.ok(disk < MAX_DISK, `${Math.round(disk / MB)} MB on disk`);

      await stopCleanly(server);
      await server.restart();
      client = await pipelineTo(t, server);
      assert.equal(await count(client), fit);
      assert.equal(await client.call('EXISTS', ...hot), `:${hot.length}\r\n`);
      const first = Array.from({ length: 1000 }, (_, i) => `cold:${i}`);
      assert.equal(await client.call('EXISTS', ...first), ':0\r\n', 'what went has come back');
      await stopCleanly(server);
    },
  );

test('OBJECT answers by the policy, as in Redis', { skip: noRedis }, async (t) => {
  const servers = await Promise.all([startNode(t), startRedis(t)]);
  const clients = await Promise.all(servers.map((server) => pipelineTo(t, server)));
  for (const command of [
    'SET k v',
    'OBJECT FREQ k',
    'OBJECT IDLETIME k',
    'CONFIG SET maxmemory-policy allkeys-lfu maxmemory 100mb',
    'CONFIG GET maxmemory-policy',
    'SET new v',
    'OBJECT FREQ new',
    'GET new',
    'OBJECT FREQ new',
    'RPUSH list a b',
    'OBJECT FREQ list',
    'OBJECT FREQ nosuch',
    'OBJECT IDLETIME new',
    'CONFIG SET maxmemory-policy volatile-nothing',
    'CONFIG SET maxmemory-policy volatile-ttl',
    'OBJECT FREQ new',
  ]) {
    const [reply, expected] = await Promise.all(clients.map((client) => client.call(...command.split(' '))));
    // The idle time depends on how long the commands take. The installed Redis may be older than the LRM policies, so
    // `redis/compat.test.ts` compares the whole list of policies with that of Redis 8.8.
    const told = (text: string | null) =>
      command.startsWith('OBJECT IDLETIME') ? text?.replace(/^:\d\d?\r/, ':0\r') : text?.replace(/\w+-lrm, /g, '');
    assert.equal(told(reply), told(expected), command);
  }
});

test('WATCH and keyspace notifications notice evicted keys', async (t) => {
  const server = await embedOn(t, temporaryDirectory(t), {
    ...LIMIT,
    maxmemory: '1mb',
    'notify-keyspace-events': 'Ee',
  });
  const [client, listener] = [await server.connect(), await server.connect()];
  const gone = new Set<string>();
  listener.on('message', (_, key) => gone.add(key));
  await listener.subscribe('__keyevent@0__:evicted');
  await client.set('watched', VALUE);
  await client.watch('watched');
  const cold = Array.from({ length: 2500 }, (_, i) => `cold:${i}`);
  await sendAll(
    server.port,
    cold,
    (key) => ['SET', key, VALUE],
    () => {},
  );
  await eventually(() => assert.ok(gone.has('watched'), 'the watched key was not evicted'));
  assert.equal(await client.multi().ping().exec(), null, 'WATCH has not seen it go');
  // Eviction may still go on, and its messages may be under way.
  await eventually(async () => assert.equal(Number((await server.info('stats')).get('evicted_keys')), gone.size));
});

/** Keys with a Zipf distribution: the n-th is read 1 / n times as often as the first. */
function* zipf(random: Prng, keys: number): Generator<string> {
  const sums = new Float64Array(keys);
  let sum = 0;
  for (let n = 0; n < keys; n++) sums[n] = sum += 1 / (n + 1);
  for (;;) {
    const x = (random.int(2 ** 31) / 2 ** 31) * sum;
    let [lo, hi] = [0, keys - 1];
    while (lo < hi) {
      const mid = (lo + hi) >>> 1;
      if (sums[mid] < x) lo = mid + 1;
      else hi = mid;
    }
    yield `k:${lo}`;
  }
}

async function compareHitRates(t: TestContext, policy: string): Promise<void> {
  const KEYS = 40_000;
  const ours = await startOn(t, temporaryDirectory(t), { ...LIMIT, 'maxmemory-policy': policy });
  const redis = await startRedis(t);
  const client = await pipelineTo(t, ours);
  const other = await pipelineTo(t, redis);
  // the same number of keys fits into both servers
  const fill = Array.from({ length: 12_000 }, (_, i) => `fill:${i}`);
  await sendAll(
    ours.port,
    fill,
    (key) => ['SET', key, VALUE],
    () => {},
  );
  const fit = await eventually(async () => {
    const left = await count(client);
    assert.ok(left < 8000, `${left} keys`);
    return left;
  });
  await sendAll(
    redis.port,
    fill.slice(0, fit),
    (key) => ['SET', key, VALUE],
    () => {},
  );
  const used = (await info(other, 'memory')).get('used_memory')!;
  await other.call('CONFIG', 'SET', 'maxmemory', used, 'maxmemory-policy', policy);
  const keys = zipf(new Prng(varied(7)), KEYS);
  const hits = [0, 0];
  for (let round = 0; round < 20; round++) {
    const asked = Array.from({ length: 2000 }, () => keys.next().value as string);
    const began = performance.now();
    for (const [i, { port }] of [ours, redis].entries()) {
      const missed: string[] = [];
      await sendAll(
        port,
        asked,
        (key) => ['GET', key],
        (key, value) => {
          if (value === null) missed.push(key);
          else hits[i]++;
        },
      );
      await sendAll(
        port,
        missed,
        (key) => ['SET', key, VALUE],
        () => {},
      );
    }
    await sleep(Math.max(0, 200 - (performance.now() - began)));
  }
  const share = hits.map((n) => n / 40_000);
  t.diagnostic(
    `${policy}: ${fit} and ${await count(other)} keys, hits ${share.map((x) => x.toFixed(3)).join(' and ')}`,
  );
  assert.ok(share[0] > 0.9 * share[1], `${policy}: ${share}`);
}

releaseTest('the hit rate is as in Redis', { skip: noRedis }, (t) =>
  Promise.all(['allkeys-lru', 'allkeys-lfu', 'allkeys-random'].map((policy) => compareHitRates(t, policy))),
);
