// @isolation exclusive
/**
 * Clusters of real processes under a nemesis that kills, pauses, cuts off, empties, adds and removes nodes. Afterwards
 * the data is compared with the replies that clients got. `npm run nemesis` runs longer, and prints the seed that
 * repeats a round (`NEMESIS_SEED` does the same here).
 */

import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after } from 'node:test';
import { cases, effort, longTest, SEED, scaledTest, test } from '../../src/sim/effort.ts';
import { killLeftovers, sleep } from '../durability/server.ts';
import { converged } from './check.ts';
import { connectTo, reasonOf, TestCluster, usable } from './cluster.ts';
import type { Fault } from './faults.ts';
import { round } from './round.ts';
import { watch } from './steady.ts';

after(killLeftovers);

const seed = Number(process.env['NEMESIS_SEED'] ?? SEED);
/** Each fault of a round comes once. A search adds random ones for so many seconds. */
const seconds = effort(0, 20);
/** Replies that clients must get while a node is away, and again while it comes back. */
const REPLIES = 2000;
const CONVERGE_MS = 15_000;

type Round = [name: string, nodes: number, restMs: number, faults: Fault[]];
const ROUNDS = cases<Round>(
  [['three nodes, killed, paused and cut apart', 3, 150, ['kill', 'isolate', 'pause', 'half-cut']]],
  [
    ['three nodes, killed and paused', 3, effort(20, 0), ['kill', 'pause', 'kill', 'pause']],
    ['three nodes, cut apart', 3, effort(20, 0), ['cut', 'isolate', 'half-cut', 'swizzle']],
    ['five nodes, everything', 5, effort(50, 0), ['kill', 'add', 'isolate', 'wipe', 'leave']],
  ],
);

for (const [name, nodes, restMs, faults] of ROUNDS) {
  scaledTest(`${name}: no acknowledged write is lost, and no other value appears`, async (t) => {
    const directives = nodes > 3 ? ['--cluster-partitions', '64'] : [];
    const story: string[] = [`seed ${seed}`];
    const result = await round({ nodes, seconds, faults, seed, restMs, directives, say: (text) => story.push(text) });
    const { violations } = result;
    t.diagnostic(
      `${result.faults} faults, ${result.acks} answers, ${result.unknown} without; agreed after ${result.convergedMs.toFixed(0)} ms`,
    );
    assert.ok(
      violations.length === 0,
      [...story, ...violations.slice(0, 20), `${violations.length} in all`].join('\n'),
    );
    assert.ok(result.acks > 1000, `only ${result.acks} commands were answered`);
  });
}

const ms = (list: readonly number[]) => list.map((x) => x.toFixed(0)).join(' ');

// `npm run soak` and `npm run bench:cluster -- --only faults` measure how long clients wait
longTest('clients of other nodes get no errors while a node is dead or paused, or when it is back', async (t) => {
  const cluster = await TestCluster.start(3);
  try {
    for (const what of ['killed', 'paused'] as const) {
      const victim = cluster.members[what === 'killed' ? 1 : 2];
      const clients = await watch(cluster.members.filter((m) => m !== victim));
      const served = async () => {
        for (const until = clients.replies + REPLIES; clients.replies < until; ) await sleep(10);
        return clients.gaps();
      };
      const calm = await served();
      if (what === 'killed') await victim.kill();
      else victim.pause();
      const away = await served();
      if (what === 'killed') await victim.restart();
      else victim.resume();
      const back = await served();
      await clients.stop();
      t.diagnostic(
        `longest times between two replies, by client, in ms: before ${ms(calm)}; while ${what} ${ms(away)}; when back ${ms(back)}`,
      );
      assert.deepEqual([...new Set(clients.errors)], [], `while a node was ${what}`);
    }
  } finally {
    await cluster.end();
  }
});

longTest(
  'a node that is cut off takes writes and answers reads, and its writes are everywhere after healing',
  async (t) => {
    const cluster = await TestCluster.start(3);
    const [alone, ...others] = cluster.members;
    const inside = connectTo(alone.port);
    const outside = connectTo(others[0].port);
    try {
      await Promise.all([usable(inside), usable(outside)]);
      const keys = Array.from({ length: 500 }, (_, i) => `key:${i}`);
      for (const key of keys) await outside.set(key, 'before');
      await converged(cluster, CONVERGE_MS);
      for (const m of others) await alone.call('DYNAMO', 'LINKS', 'CUT', m.id);

      const began = performance.now();
      const times: number[] = [];
      const timed = async <T>(sent: Promise<T>): Promise<T> => {
        const asked = performance.now();
        const reply = await sent;
        times.push(performance.now() - asked);
        return reply;
      };
      for (const [i, key] of keys.entries()) {
        assert.equal(await timed(inside.get(key)), 'before', `${key}, read alone`);
        await timed(inside.set(`alone:${i}`, 'written alone'));
        await timed(inside.incr('count'));
        await outside.set(`others:${i}`, 'written by the others');
        await outside.incr('count');
      }
      const tookMs = performance.now() - began;
      assert.equal(await inside.get('others:0'), null, 'the node is not alone');
      for (const m of others) await alone.call('DYNAMO', 'LINKS', 'HEAL', m.id);
      const agreedMs = await converged(cluster, CONVERGE_MS);
      t.diagnostic(
        `${keys.length * 5} commands in ${tookMs.toFixed(0)} ms, the slowest ${Math.max(...times).toFixed(0)} ms; agreed ${agreedMs.toFixed(0)} ms after healing`,
      );
      for (const m of cluster.members) {
        const redis = connectTo(m.port);
        await usable(redis);
        for (const i of keys.keys()) {
          assert.equal(await redis.get(`alone:${i}`), 'written alone', `alone:${i} on ${m.name}`);
          assert.equal(await redis.get(`others:${i}`), 'written by the others', `others:${i} on ${m.name}`);
        }
        assert.equal(await redis.get('count'), String(2 * keys.length));
        redis.disconnect();
      }
    } finally {
      inside.disconnect();
      outside.disconnect();
      await cluster.end();
    }
  },
);

longTest('a write that asks for three copies fails within its timeout while a node is dead', async () => {
  const cluster = await TestCluster.start(3);
  const redis = connectTo(cluster.members[0].port);
  try {
    await usable(redis);
    for (let i = 0; i < 20; i++) await redis.call('DSET', `three:${i}`, 'x', 'W', '3', 'TIMEOUT', '1000');
    await cluster.members[2].kill();
    for (const [timeoutMs, graceMs] of [
      [400, 200],
      [1000, 200],
    ]) {
      for (let i = 0; i < 10; i++) {
        const asked = performance.now();
        const said = await redis.call('DSET', `more:${i}`, 'x', 'W', '3', 'TIMEOUT', String(timeoutMs)).then(
          (reply) => `the reply ${String(reply)}`,
          (error) => reasonOf(error),
        );
        const tookMs = performance.now() - asked;
        assert.match(said, /^NOREPLICAS /);
        assert.ok(tookMs <= timeoutMs + graceMs, `answered after ${tookMs.toFixed(0)} of ${timeoutMs} ms`);
      }
    }
    // a write that asks for fewer copies succeeds
    for (let i = 0; i < 20; i++) await redis.call('DSET', `less:${i}`, 'x', 'W', '2', 'TIMEOUT', '1000');
  } finally {
    redis.disconnect();
    await cluster.end();
  }
});

test('a node with a damaged data file names it, and gets its data from the others at the next start', async () => {
  const cluster = await TestCluster.start(3);
  const [first, , victim] = cluster.members;
  const redis = connectTo(first.port);
  try {
    await usable(redis);
    const keys = Array.from({ length: effort(100, 500) }, (_, i) => `key:${i}`);
    await Promise.all(keys.map((key) => redis.set(key, 'v')));
    await redis.del(keys[0]);
    await converged(cluster, CONVERGE_MS);
    // after a clean stop there is no write-ahead log that still holds the pages
    await victim.server.stop();
    victim.state = 'down';
    const file = join(victim.directory, 'data.db');
    const bytes = readFileSync(file);
    bytes.fill(0x55, 0, 64);
    writeFileSync(file, bytes);
    await assert.rejects(victim.restart(), /data\.db is damaged .* set aside as data\.db\.damaged-/);
    await Promise.all(keys.map((key) => redis.incr(`meanwhile:${key}`)));
    await victim.restart();
    await cluster.settled();
    await converged(cluster, CONVERGE_MS);
    for (const key of keys) {
      assert.equal(await victim.call('GET', key), key === keys[0] ? null : 'v');
      assert.equal(await victim.call('GET', `meanwhile:${key}`), '1');
    }
    assert.ok(readdirSync(victim.directory).some((x) => x.startsWith('data.db.damaged-')));
  } finally {
    redis.disconnect();
    await cluster.end();
  }
});
