// @isolation shared
/**
 * Commands over keys of several coordinators, on three nodes. Clients at every node run them together with
 * plain commands on the same keys, and nobody ever sees half of such a command.
 */
import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { SEED, scaled, scaledTest } from '../../src/sim/effort.ts';
import type { TestCluster } from '../harness/cluster.ts';
import { Prng } from '../harness/prng.ts';
import { sharedNodes } from '../harness/start.ts';
import { reasonOf } from '../harness/waiting.ts';

const CLIENTS_PER_NODE = 3;
/** The token is moved at least this often, and looked for as often. */
const ENOUGH = scaled(20, 300, 3000);
/** A test gives up if it needs this many times as many commands or rounds as planned. */
const MAX_EFFORT = 100;
const ROUNDS = scaled(15, 150);
/** MSETNX has to borrow its keys. From round to round it gets a lead of up to this many round trips. */
const MAX_LEAD = 14;

// A single coordinator would not have to borrow any keys.
const threeNodes = sharedNodes({ count: 3, directives: { 'cluster-coordinators': 'each' } });
const random = new Prng(SEED);

const clientsOf = ({ nodes }: TestCluster) =>
  Promise.all(nodes.flatMap((node) => Array.from({ length: CLIENTS_PER_NODE }, () => node.connect())));

/** Three keys with different coordinators. */
async function family(cluster: TestCluster, name: string): Promise<string[]> {
  const keys = new Map<number, string>();
  for (let i = 0; keys.size < 3; i++) {
    const key = `${name}:${i}`;
    const coordinator = (await cluster.coordinatorOf(key)).port;
    if (!keys.has(coordinator)) keys.set(coordinator, key);
  }
  return [...keys.values()];
}

async function total({ nodes }: TestCluster, field: string): Promise<number> {
  const all = await Promise.all(nodes.map((node) => node.info('dynamo')));
  return all.reduce((sum, info) => sum + Number(info.get(field)), 0);
}

scaledTest('a token that is renamed from key to key is always on exactly one of them', async (t) => {
  const cluster = await threeNodes();
  const clients = await clientsOf(cluster);
  const keys = await family(cluster, 'token');
  await clients[0].set(keys[0], 'token');
  const seen: string[] = [];
  const counts = { moved: 0, missed: 0, looked: 0, set: 0 };
  const few = () => counts.moved <= ENOUGH || counts.looked <= ENOUGH;
  const one = async (redis: Redis, n: number): Promise<void> => {
    const from = random.pick(keys);
    const to = random.pick(keys.filter((k) => k !== from));
    const dice = random.int(100) / 100;
    if (n % CLIENTS_PER_NODE === 0) {
      if (dice < 0.4) {
        const won = await redis.msetnx(...keys.flatMap((k) => [k, 'other']));
        if (won !== 0) seen.push('none of the keys was there');
      } else if (dice < 0.7) {
        const length = await redis.bitop('OR', `looked:${n}`, ...keys);
        if (length !== 5) seen.push(`all keys together have ${length} bytes`);
      } else {
        const common = await redis.call('LCS', from, to, 'LEN');
        if (common !== 0) seen.push('two keys had the token');
      }
      counts.looked++;
      return;
    }
    if (dice < 0.3) {
      await redis.set(from, 'token', 'XX');
      counts.set++;
      return;
    }
    if (dice < 0.4) {
      await redis.set(`other:${n}`, 'x');
      return;
    }
    try {
      await redis.rename(from, to);
      counts.moved++;
    } catch (error) {
      if (!/no such key/.test(reasonOf(error))) throw error;
      counts.missed++;
    }
  };
  await Promise.all(
    clients.map(async (redis, n) => {
      for (let step = 0; few() && step < MAX_EFFORT * ENOUGH; step++) await one(redis, n);
    }),
  );
  t.diagnostic(JSON.stringify(counts));
  assert.deepEqual([...new Set(seen)], []);
  assert.ok(!few(), JSON.stringify(counts));
  const there = await Promise.all(keys.map((k) => clients[0].exists(k)));
  assert.deepEqual(there.sort(), [0, 0, 1]);
  assert.ok((await total(cluster, 'lends_given')) > ENOUGH);
});

scaledTest(
  'one of several MSETNX wins as a whole, and INCR and APPEND on its keys all run before it or all after it',
  async (t) => {
    const cluster = await threeNodes();
    const clients = await clientsOf(cluster);
    const names = await family(cluster, 'round');
    let wins = 0;
    let round = 0;
    for (; round < ROUNDS || (wins === 0 && round < MAX_EFFORT * ROUNDS); round++) {
      const [a, b, c] = names.map((k) => `{${k}}${round}`);
      const asked = clients.map(async (redis, n) => {
        if (n % CLIENTS_PER_NODE === 0) {
          const value = String(1000 * (n + 1));
          return { what: 'msetnx', value, reply: await redis.msetnx(a, value, b, value, c, value) };
        }
        for (let i = 0; i < round % (MAX_LEAD + 1); i++) await redis.ping();
        if (n % CLIENTS_PER_NODE === 1) return { what: 'incr', value: '', reply: await redis.incr(a) };
        return { what: 'append', value: 'x', reply: await redis.append(b, 'x') };
      });
      const done = await Promise.all(asked);
      const won = done.filter((x) => x.what === 'msetnx' && x.reply === 1);
      const of = (what: string) => done.filter((x) => x.what === what);
      const story = JSON.stringify(done);
      assert.ok(won.length <= 1, story);
      wins += won.length;
      const base = won[0]?.value ?? '';
      const replies = of('incr').map((x) => x.reply - Number(base));
      assert.deepEqual(
        replies.sort(),
        replies.map((_, i) => i + 1),
        story,
      );
      // all nodes must give the same value
      const values = await Promise.all([a, b, c].map((k, i) => clients[i * CLIENTS_PER_NODE].get(k)));
      const incremented = String(Number(base) + of('incr').length);
      assert.deepEqual(
        values,
        [incremented, base + 'x'.repeat(of('append').length), won.length === 0 ? null : base],
        story,
      );
    }
    t.diagnostic(`${wins} of ${round} rounds won`);
    assert.ok(wins > 0, 'some MSETNX was first');
  },
);
