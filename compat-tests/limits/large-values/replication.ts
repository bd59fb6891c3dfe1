/** The rows about what nodes send each other, and the feed between sites. */
import assert from 'node:assert/strict';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Redis } from 'ioredis';
import { effort } from '../../../src/sim/effort.ts';
import type { ProcessCluster } from '../../harness/cluster.ts';
import type { ProcessNode } from '../../harness/node.ts';
import { eventually } from '../../harness/waiting.ts';
import { expectValues, fill, keysOf, MB, type Row, VALUE } from './box.ts';

/** A value that travels between nodes exists in several copies, so fewer values than in other rows fill the memory. */
const COUNT = effort(40, 180);
/** The time for a step that moves more data than fits into memory, on a slow machine. */
const STEP_MS = 180_000;
/** With few partitions, one partition alone takes a good part of the memory. */
const FEW = { 'cluster-partitions': 4 };
const TWO_COPIES = { ...FEW, 'cluster-n': 2, 'cluster-r': 1, 'cluster-w': 1 };

const FIELD = VALUE.subarray(0, 100_000);
/** The number of fields of a hash that a node can't load whole without failing its row. */
const FIELDS = Math.ceil((330 * MB) / FIELD.length);

async function expectKeys(node: ProcessNode, keys: readonly string[]): Promise<void> {
  const redis = await node.connect();
  for (const key of keys) await expectValues(redis, [['GET', key]]);
}

async function fillHash(redis: Redis, key: string): Promise<void> {
  for (let i = 0; i < FIELDS; i += 20)
    await Promise.all(keysOf(`${i}:`, 20).map((field) => redis.hset(key, field, FIELD)));
}

/** Waits until a comparison of the Merkle trees finds no difference. `DEBUG DIGEST` would load every key whole. */
async function repaired(cluster: ProcessCluster): Promise<void> {
  await cluster.settled(STEP_MS);
  await eventually(async () => {
    for (const node of cluster.nodes) assert.equal(await node.call('DYNAMO', 'REPAIR'), 0);
  }, STEP_MS);
}

export const REPLICATION: Row[] = [
  {
    name: 'hints, and the repair of a node that has missed writes',
    async run(box) {
      const cluster = await box.cluster(2, TWO_COPIES);
      const [a, b] = cluster.nodes;
      const keys = keysOf('k', COUNT);
      await cluster.settled();
      await b.kill();
      await cluster.settled();
      await fill(await a.connect(), keys);
      await b.restart();
      await repaired(cluster);
      // Both nodes now have every key on disk. Without its hints, `b` leaves the new writes to anti-entropy.
      await a.kill();
      await cluster.settled();
      const redis = await b.connect();
      for (const key of keys) assert.equal(await redis.set(key, VALUE, 'EX', 3600), 'OK');
      await b.terminate();
      await rm(join(b.directory, 'hints.db'));
      await Promise.all([a.restart(), b.restart()]);
      await eventually(
        async () => assert.match((await a.info('keyspace')).get('db0')!, RegExp(`expires=${COUNT},`)),
        STEP_MS,
      );
      await cluster.settled(STEP_MS);
      await b.kill();
      await cluster.settled();
      for (const key of keys) assert.ok(Number(await a.call('TTL', key)) > 0, `${key} has not been repaired`);
    },
  },
  {
    name: 'a join and a leave, with the handoff of stray keys',
    async run(box) {
      const cluster = await box.cluster(1, { ...TWO_COPIES, 'cluster-n': 1 });
      const [first] = cluster.nodes;
      const keys = keysOf('{k}', COUNT);
      await cluster.settled();
      await fill(await first.connect(), keys);
      const second = await cluster.add();
      await cluster.settled(STEP_MS);
      await cluster.planWithout(first);
      await eventually(async () => {
        const info = await first.info('cluster', 'dynamo');
        for (const field of ['member', 'partitions_moving', 'partitions_stray']) assert.equal(info.get(field), '0');
      }, STEP_MS);
      await cluster.remove(first);
      await cluster.settled();
      await expectKeys(second, keys);
    },
  },
  {
    name: "a group's log, a voter that returns, and an election",
    async run(box) {
      const cluster = await box.cluster(3, { ...FEW, 'linearizable-keys': 'jobs job:' });
      const keys = keysOf('job:', COUNT);
      await cluster.settled();
      const leader = await cluster.coordinatorOf(keys[0]);
      const [away, other] = cluster.nodes.filter((node) => node !== leader);
      const redis = await leader.connect();
      await away.kill();
      for (let i = 0; i < COUNT; i += 10) await Promise.all(keys.slice(i, i + 10).map((key) => fill(redis, [key])));
      // The two voters restart with a long log, and the third has missed it all.
      await Promise.all([leader.kill(), other.kill()]);
      await Promise.all(cluster.nodes.map((node) => node.restart()));
      await cluster.settled(STEP_MS);
      await eventually(
        async () => assert.match((await away.info('keyspace')).get('db0')!, RegExp(`^keys=${COUNT},`)),
        STEP_MS,
      );
      await expectKeys(away, keys);
    },
  },
  {
    name: 'the feed and the resync between sites',
    async run(box) {
      const cluster = await box.cluster(1, { 'cluster-partitions': 256 }, ['east', 'west']);
      const [east, west] = cluster.nodes;
      const delivered = () =>
        eventually(async () => assert.equal(await east.call('DYNAMO', 'SITES', 'WAIT', 1, 5000), 1), STEP_MS);
      const keys = keysOf('k', COUNT);
      await cluster.settled();
      // The site that returns compares many partitions at once.
      await west.terminate();
      await fill(await east.connect(), keys);
      await west.restart();
      await delivered();
      assert.equal(await west.call('DBSIZE'), COUNT);
      // One short frame of the feed now names all these keys, most of which are on disk.
      await west.restart();
      await cluster.settled(STEP_MS);
      const redis = await east.connect();
      for (const key of keys) assert.equal(await redis.del(key), 1);
      await delivered();
      assert.equal(await west.call('DBSIZE'), 0);
    },
  },
  {
    name: 'a join with a hash that is larger than memory',
    async run(box) {
      const cluster = await box.cluster(1, FEW);
      const [first] = cluster.nodes;
      const fields = keysOf('f', effort(55, 180));
      for (const field of fields) await first.call('HSET', 'hash', field, VALUE);
      const second = await cluster.add();
      await repaired(cluster);
      await first.kill();
      assert.equal(await second.call('HLEN', 'hash'), fields.length);
      await expectValues(await second.connect(), [['HGET', 'hash', 'f7']]);
    },
  },
  {
    name: 'the repair of a hash that is larger than memory',
    async run(box) {
      const cluster = await box.cluster(2, { ...FEW, 'cluster-n': 2 });
      await cluster.settled();
      const a = await cluster.coordinatorOf('pages');
      const b = cluster.nodes.find((node) => node !== a)!;
      const redis = await a.connect();
      await fillHash(redis, 'pages');
      await repaired(cluster);
      await b.terminate();
      await cluster.settled();
      for (const field of keysOf('new', 20)) assert.equal(await redis.hset('pages', field, field), 1);
      await b.restart();
      assert.equal(await b.call('HGET', 'pages', 'new7'), 'new7');
      await repaired(cluster);
      await a.terminate();
      await cluster.settled();
      assert.equal(await b.call('HGET', 'pages', 'new19'), 'new19');
      // The restart loses the events that `a` lacks, so the hash is compared and repaired in parts.
      await b.call('HSET', 'pages', 'last', 1);
      await b.call('HDEL', 'pages', 'new7');
      await b.terminate();
      await Promise.all([a.restart(), b.restart()]);
      await repaired(cluster);
      await b.terminate();
      assert.deepEqual(await a.call('HMGET', 'pages', 'last', 'new7'), ['1', null]);
    },
  },
];
