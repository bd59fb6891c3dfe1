// @isolation exclusive
/**
 * kill -9 at random moments under load. After the restart all acknowledged writes are there under `always`, and those
 * older than 50 ms under `everysec`. Values that were never written never appear.
 */

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { after } from 'node:test';
import { Redis } from 'ioredis';
import { cases, effort, longTest, SEED, scaledTest } from '../../src/sim/effort.ts';
import { info, Pipeline, sendAll } from '../harness/pipeline.ts';
import { Prng } from '../harness/prng.ts';
import { eventually } from '../nemesis/cluster.ts';
import { Ledger } from './ledger.ts';
import { freshDirectory, killLeftovers, removeDirectory, sleep, start } from './server.ts';

after(killLeftovers);

/** Every second round lasts beyond the first fold, and has a crash right after the replay. */
const ROUNDS = cases([1], [effort(2, 4)]);
const CONNECTIONS = 4;
/** Under `everysec` a write is in the journal this long after its acknowledgement, in ms (see the docs). */
const EVERYSEC_MS = 50;
/** A server that has just started may take so long for its first writes, in ms. */
const WARM_UP_MS = 10_000;

const random = new Prng(SEED);

for (const policy of ['always', 'everysec'] as const) {
  for (const rounds of ROUNDS)
    scaledTest(`kill -9 loses no acknowledged write under ${policy}`, async (t) => {
      const directory = freshDirectory();
      const ledger = new Ledger();
      const bound = policy === 'always' ? 0 : EVERYSEC_MS;
      let replays = 0;
      for (let round = 0; round < rounds; round++) {
        const server = await start(directory, '--appendfsync', policy);
        let running = true;
        const loads = Array.from({ length: CONNECTIONS }, (_, i) => ledger.load(server.port, String(i), () => running));
        await eventually(WARM_UP_MS, async () => ledger.acknowledged > 100);
        // before, during and after the first fold, which is 2 s after the first write
        await sleep(200 + random.int(round % 2 === 0 ? 900 : 2200));
        const died = performance.now();
        await server.kill();
        running = false;
        await Promise.all(loads);

        const again = await start(directory, '--appendfsync', policy);
        const client = await Pipeline.connect(again.port);
        if (Number((await info(client, 'dynamo')).get('replayed_events')) > 0) replays++;
        client.close();
        await ledger.check(again.port, died, died - bound);
        // half of the rounds crash again right after a replay
        if (round % 2 === 0) assert.equal(await again.stop(), 0, again.output.slice(-2000));
        else await again.kill();
      }
      assert.ok(replays > 0, 'some round had something to replay');
      assert.ok(ledger.acknowledged > 100, `only ${ledger.acknowledged} acknowledged writes`);
      t.diagnostic(
        `${ledger.acknowledged} keys held; the oldest lost ack was ${ledger.oldestLostMs.toFixed(1)} ms old`,
      );
      if (policy === 'always') assert.equal(ledger.oldestLostMs, 0);
      removeDirectory(directory);
    });
}

for (const rounds of ROUNDS)
  scaledTest('kill -9 loses no long values, which have files of their own', async () => {
    const directory = freshDirectory();
    const contentFor = (i: number) => `${i}.`.repeat(20_000);
    const acknowledged: number[] = [];
    for (let round = 0; round < rounds; round++) {
      const server = await start(directory, '--appendfsync', 'always');
      const clients = await Promise.all(Array.from({ length: CONNECTIONS }, () => Pipeline.connect(server.port)));
      let next = round * 10_000;
      const loads = clients.map(async (client) => {
        while (!client.closed) {
          const i = next++;
          client.send(['SET', `long:${i}`, contentFor(i)], (reply) => {
            if (reply === '+OK\r\n') acknowledged.push(i);
          });
          await client.room(4);
        }
      });
      await eventually(WARM_UP_MS, async () => acknowledged.length > 20);
      await sleep(300 + random.int(500));
      assert.ok(readdirSync(directory).some((name) => /^journal\.db-\d+$/.test(name)));
      await server.kill();
      await Promise.all(loads);
      const again = await start(directory, '--appendfsync', 'always');
      await sendAll(
        again.port,
        acknowledged,
        (i) => ['GET', `long:${i}`],
        (i, value) => assert.ok(value === contentFor(i), `long:${i} is gone`),
      );
      await again.kill();
    }
    assert.ok(acknowledged.length > 20, `only ${acknowledged.length} acknowledged writes`);
    removeDirectory(directory);
  });

longTest(
  'kill -9 during a storm of writes to small collections leaves exactly the writes up to some point',
  async () => {
    const KEYS = 499;
    /** Step n writes the keys with the number n % KEYS, and then says that it is done. */
    const step = (n: number, k = n % KEYS) => [
      ['HSET', `hash:${k}`, `f${n % 3}`, `${n}`],
      ['HINCRBY', `hash:${k}`, 'sum', `${n}`],
      ['PEXPIREAT', `hash:${k}`, `${4e12 + n}`],
      ['SADD', `set:${k}`, `${n % 7}`],
      ['SREM', `set:${k}`, `${(n + 1) % 7}`],
      ['ZADD', `zset:${k}`, `${n}`, `m${n % 5}`],
      ['RPUSH', `list:${k}`, `${n}`],
      ['LTRIM', `list:${k}`, '-4', '-1'],
      ['SET', 'done', `${n}`],
    ];
    const expected = (steps: number[]) => {
      const hash: Record<string, string> = { sum: `${steps.reduce((sum, n) => sum + n, 0)}` };
      const set = new Set<string>();
      const scores = new Map<string, number>();
      for (const n of steps) {
        hash[`f${n % 3}`] = `${n}`;
        set.add(`${n % 7}`).delete(`${(n + 1) % 7}`);
        scores.set(`m${n % 5}`, n);
      }
      const zset = [...scores].sort((a, b) => a[1] - b[1]).flatMap(([member, n]) => [member, `${n}`]);
      return [hash, 4e12 + steps.at(-1)!, [...set].sort(), zset, steps.slice(-4).map(String)];
    };
    const directory = freshDirectory();
    const stepsOf = Array.from({ length: KEYS }, (): number[] => []);
    let next = 0;
    for (let round = 0; round < effort(2, 12); round++) {
      const server = await start(directory, '--appendfsync', 'always');
      const client = await Pipeline.connect(server.port);
      let acknowledged = next - 1;
      const load = (async () => {
        for (let n = next; !client.closed; n++) {
          for (const command of step(n))
            client.send(command, (reply) => {
              if (command[0] === 'SET' && reply === '+OK\r\n') acknowledged = n;
            });
          await client.room(500);
        }
      })();
      while (acknowledged < next + KEYS) await sleep(20);
      // before and after the first fold
      await sleep(random.int(round % 2 === 0 ? 500 : 2500));
      await server.kill();
      await load;

      const again = await start(directory, '--appendfsync', 'always');
      const redis = new Redis(again.port);
      const done = Number(await redis.get('done'));
      assert.ok(done >= acknowledged, `step ${acknowledged} was acknowledged, and the last is ${done}`);
      for (; next <= done; next++) stepsOf[next % KEYS].push(next);
      // the step after it may be done in part
      await redis.del(['hash', 'set', 'zset', 'list'].map((type) => `${type}:${next % KEYS}`));
      stepsOf[next % KEYS] = [];
      for (const [k, steps] of stepsOf.entries()) {
        if (steps.length === 0) continue;
        const found = await Promise.all([
          redis.hgetall(`hash:${k}`),
          redis.pexpiretime(`hash:${k}`),
          redis.smembers(`set:${k}`).then((members) => members.sort()),
          redis.zrange(`zset:${k}`, '0', '-1', 'WITHSCORES'),
          redis.lrange(`list:${k}`, 0, -1),
        ]);
        assert.deepEqual(found, expected(steps), `keys ${k} after step ${done}`);
      }
      redis.disconnect();
      await again.kill();
    }
    removeDirectory(directory);
  },
);
