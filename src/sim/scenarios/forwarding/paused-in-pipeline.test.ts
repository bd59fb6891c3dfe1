// @isolation simulated
/**
 * A coordinator runs some pipelined commands and stalls before it has told anybody. Another node runs them, and
 * the first goes on at any moment of that. No client gets a wrong result.
 */

import assert from 'node:assert/strict';
import { slotOf } from '../../../ring/slots.ts';
import { type Machine, mix, SimCluster } from '../../cluster.ts';
import { bulkSeeds, longTest, test, tieredTest } from '../../effort.ts';
import type { Outcome } from '../../world/client.ts';
import { SeededRandom } from '../../world/random.ts';

const REPLY_MS = 60_000;
/** Mean delays of the links, in ms. */
const DELAYS = [1, 5, 20];
const upTo = (n: number) => Array.from({ length: n }, (_, i) => i + 1);
const shown = (outcome: Outcome) => (outcome.kind === 'ok' ? outcome.reply : outcome.message);

type Stall = (fromMs: number) => Promise<void>;

/** @param scene gets a function that stops the coordinator when it has run its next commands, and lets it go on */
async function play(seed: number, scene: (c: SimCluster, random: SeededRandom, stall: Stall) => Promise<void>) {
  const cluster = new SimCluster({ seed, nodes: 3, partitions: 1 });
  const { time, network } = cluster;
  const random = new SeededRandom(mix(seed, 9));
  const stall: Stall = async (fromMs) => {
    const [first] = cluster.homes('k');
    const served = () => first.server!.routing!.stats.served;
    for (let i = 0, before = served(); served() === before && i < 2000; i++) await time.sleep(0.1);
    const hasSent = random.next() < 0.3;
    if (hasSent) await time.sleep(random.next() * 3);
    cluster.pause(first, !hasSent);
    await time.sleep(fromMs + random.next() * 700);
    cluster.resume(first);
  };
  await cluster.play(async () => {
    network.faults = { ...network.faults, delay: { kind: 'exponential', min: 0.2, mean: DELAYS[seed % 3] } };
    await scene(cluster, random, stall);
  });
}

const SCRIPT = "local\tn=redis.call('INCR',KEYS[1])redis.call('RPUSH',KEYS[2],n)return\tn";

/** Commands on the keys K and L, of which N is the number. */
const MIXES = [
  'INCR K',
  'INCR K, GET K',
  'INCR K, INCR K, SET K N00, GET K',
  'INCR K, INCR K, DEL K, EXPIRE K 9999, GETSET K N00',
  'SET K vN, DEL K, GET K, APPEND K x, SETNX K nN',
  'HSET K f N, HSET K g N, HDEL K f, HINCRBY K f 2, HINCRBY K g 2, HGET K f, HLEN K',
  'RPUSH K aN bN, LPOP K, LLEN K, LMOVE K L LEFT RIGHT, RPOP L',
  'ZADD K N mN, ZPOPMIN K, ZINCRBY K 3 m, ZRANGE K 0 -1 WITHSCORES',
  'XADD K N-1 f v, XLEN K, XTRIM K MAXLEN 2',
  'EVAL SCRIPT 2 K L, LPOP L, GET K',
].map((line) => line.split(', '));

function commandOf(line: string, key: string, n: number): string[] {
  const words: Record<string, string> = { K: key, L: `${key}'`, SCRIPT };
  return line.split(' ').map((word, i) => (i === 0 ? word : (words[word] ?? word.replace(/(?<![A-Z])N/, String(n)))));
}

for (const seed of bulkSeeds(0, 13, 100))
  tieredTest(`a connection gets the replies that it would get in a calm cluster (seed ${seed})`, () =>
    play(seed, async (cluster, random, stall) => {
      const [first, ...others] = cluster.homes('k');
      const client = cluster.client();
      for (const [round, lines] of MIXES.entries()) {
        const script = upTo(36).map(() => lines[random.int(lines.length)]);
        const ask = async ({ address }: Machine, key: string, from: number, to: number) => {
          const commands = script.map((line, i) => commandOf(line, key, i + 1)).slice(from, to);
          const outcomes = await client.pipeline(address, commands, REPLY_MS);
          for (const outcome of outcomes) assert.equal(outcome.kind, 'ok', String(shown(outcome)));
          return outcomes.map(shown);
        };
        const at = others[random.int(2)];
        const key = `k${round}`;
        const replies = await ask(at, key, 0, 5);
        await cluster.time.sleep(50);
        const stalled = stall(400);
        replies.push(...(await ask(at, key, 5, 25)), ...(await ask(at, key, 25, 30)));
        await stalled;
        await cluster.time.sleep(1000);
        replies.push(...(await ask(at, key, 30, 36)));
        assert.deepEqual(replies, await ask(first, `calm${round}`, 0, 36), lines.join(', '));
      }
    }),
  );

const ELEMENTS = 1500;

for (const seed of bulkSeeds(0, 6, 60))
  tieredTest(`clients of all nodes get each number and each element once (seed ${seed})`, () =>
    play(seed, async (cluster, random, stall) => {
      const { time, machines } = cluster;
      await cluster.ask(machines[0], ['RPUSH', 'list', ...upTo(ELEMENTS).map(String)]);
      for (const line of ['INCR counter', 'APPEND text x', 'LPOP list']) {
        const command = line.split(' ');
        const given: number[] = [];
        let stopping = false;
        const clients = [...machines, ...machines].map(async ({ address }) => {
          const client = cluster.client();
          while (!stopping && given.length < ELEMENTS - 100) {
            const commands = upTo(1 + random.int(5)).map(() => command);
            const replies = (await client.pipeline(address, commands, REPLY_MS)).map(shown);
            // one that loses against the other coordinator again and again has changed nothing
            given.push(...replies.filter((reply) => !String(reply).startsWith('TRYAGAIN')).map(Number));
            await time.sleep(random.next() * 40);
          }
        });
        await time.sleep(100);
        await stall(300);
        await time.sleep(500);
        stopping = true;
        await Promise.all(clients);
        await time.sleep(1000);
        given.push(Number(shown(await cluster.ask(machines[0], command))));
        given.sort((a, b) => a - b);
        assert.deepEqual(given, upTo(given.length), line);
      }
    }),
  );

for (const slow of [0, 1])
  (slow === 0 ? test : longTest)(
    `writes that a replica has taken stay when a read before them is compared late (replica ${slow})`,
    () =>
      play(3, async (cluster) => {
        const { time, network } = cluster;
        const [first, ...others] = cluster.homes('k');
        const quick = others[1 - slow];
        const incr = ['INCR', 'k'];
        const client = cluster.client();
        await client.call(first.address, incr, REPLY_MS);
        await time.sleep(100);
        network.faults = { ...network.faults, delay: { kind: 'fixed', ms: 0.5 } };
        network.clog(first.host, others[slow].host);
        const early = client.pipeline(first.address, [['GET', 'k'], incr, incr], REPLY_MS);
        const { keys } = quick.server!.store;
        const isTaken = () => keys.peek(keys.databases[0], 'k', slotOf('k'))?.text() === '3';
        await time.waitFor('the replica has taken the writes', isTaken, 100, 0.05);
        cluster.pause(first, false);
        await time.sleep(1000);
        assert.equal(shown(await cluster.ask(quick, incr, REPLY_MS)), 4);
        await time.sleep(100);
        network.unclog(first.host, others[slow].host);
        cluster.resume(first);
        assert.deepEqual((await early).map(shown), ['1', 2, 3]);
      }),
  );

for (const seed of bulkSeeds(1, 29, 120))
  tieredTest(`a plain write that has run twice does not bring back a deleted key (seed ${seed})`, () =>
    play(seed, async (cluster) => {
      const { time } = cluster;
      const [first, ...others] = cluster.homes('k');
      const client = cluster.client();
      const call = async (...args: string[]) => shown(await client.call(others[seed % 2].address, args, REPLY_MS));
      const { served } = first.server!.routing!.stats;
      const set = call('SET', 'k', '1000');
      while (first.server!.routing!.stats.served === served) await time.sleep(0.1);
      cluster.pause(first);
      assert.equal(await set, 'OK');
      assert.equal(await call('DEL', 'k'), 1);
      cluster.resume(first);
      for (let n = 1; n <= 10; n++) assert.equal(await call('INCR', 'k'), n);
    }),
  );
