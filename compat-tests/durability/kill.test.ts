// @isolation shared
/**
 * kill -9 at random moments under load. After the restart all acknowledged writes are there under every `appendfsync`,
 * and values that were never written never appear.
 */
import assert from 'node:assert/strict';
import { cases, effort, longTest, SEED, scaledTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { Pipeline, sendAll } from '../harness/pipeline.ts';
import { Prng } from '../harness/prng.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { journalFiles } from './journal-files.ts';
import { killUnderLoad, type Rounds, roundsOf } from './kill-rounds.ts';
import { startOn } from './on-disk.ts';

const CONNECTIONS = 4;
const ALWAYS = { appendfsync: 'always' };

const random = new Prng(SEED);

for (const rounds of cases<Rounds>(
  [{ appendfsync: 'everysec', loadMs: [[0, 100]] }],
  (['always', 'everysec', 'no'] as const).map((appendfsync) => ({ appendfsync, loadMs: roundsOf(effort(2, 4)) })),
))
  scaledTest(`kill -9 loses no acknowledged write under ${rounds.appendfsync}`, (t) => killUnderLoad(t, rounds));

longTest('kill -9 loses no long values, which fill several files', async (t) => {
  const node = await startOn(t, temporaryDirectory(t));
  const contentFor = (i: number) => `${i}.`.repeat(20_000);
  const acknowledged: number[] = [];
  let next = 0;
  for (let round = 0; round < effort(2, 4); round++) {
    if (round > 0) await node.restart();
    const clients = await Promise.all(Array.from({ length: CONNECTIONS }, () => Pipeline.connect(node.port)));
    const wanted = acknowledged.length + 100 + random.int(200);
    const loads = clients.map(async (client) => {
      while (!client.closed) {
        const i = next++;
        client.send(['SET', `long:${i}`, contentFor(i)], (reply) => {
          if (reply === '+OK\r\n') acknowledged.push(i);
        });
        await client.room(4);
      }
    });
    await eventually(() => {
      assert.ok(acknowledged.length >= wanted, `only ${acknowledged.length} acknowledged writes`);
      assert.ok(journalFiles(node.directory).length > 2);
    });
    await node.kill();
    await Promise.all(loads);
    await node.restart();
    await sendAll(
      node.port,
      acknowledged,
      (i) => ['GET', `long:${i}`],
      (i, value) => assert.ok(value === contentFor(i), `long:${i} is gone`),
    );
  }
});

longTest(
  'kill -9 during a storm of writes to small collections leaves exactly the writes up to some point',
  async (t) => {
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
    const node = await startOn(t, temporaryDirectory(t), ALWAYS);
    const stepsOf = Array.from({ length: KEYS }, (): number[] => []);
    let next = 0;
    for (let round = 0; round < effort(2, 12); round++) {
      if (round > 0) await node.restart();
      const client = await Pipeline.connect(node.port);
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
      await eventually(() => assert.ok(acknowledged >= next + KEYS, 'not every key has been written'));
      // before and after the first fold
      await sleep(random.int(round % 2 === 0 ? 500 : 2500));
      await node.kill();
      await load;

      await node.restart();
      const redis = await node.connect();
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
    }
  },
);
