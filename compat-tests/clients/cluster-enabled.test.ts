// @isolation shared
// With `cluster-enabled yes` a cluster client can ask every node and add up the answers, as in a Redis Cluster.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { createAdapter } from '@socket.io/redis-adapter';
import type { Cluster, Redis } from 'ioredis';
import { Server } from 'socket.io';
import { needs } from '../harness/programs.ts';
import { sharedNodes } from '../harness/start.ts';
import { DEADLINE_MS, eventually } from '../harness/waiting.ts';
import { clusterClient } from './cluster-client.ts';

const KEYS = 200;

const three = sharedNodes({ count: 3, directives: { 'cluster-enabled': true } });

const ofAll = async <T>(cluster: Cluster, ask: (node: Redis) => Promise<T>) =>
  Promise.all(cluster.nodes('master').map((node) => ask(node)));

test('every key is counted and listed by exactly one node', async (t) => {
  const cluster = clusterClient(t, (await three()).ports);
  const names = Array.from({ length: KEYS }, (_, i) => `key:${i}`).sort();
  await Promise.all(names.map((name) => cluster.set(name, 'x')));
  const scanned = await ofAll(cluster, async (node) => {
    const found: string[] = [];
    for await (const page of node.scanStream({ count: 20 })) found.push(...page);
    return found;
  });
  assert.equal(scanned.length, 3);
  assert.deepEqual(scanned.flat().sort(), names);
  assert.deepEqual((await ofAll(cluster, (node) => node.keys('*'))).flat().sort(), names);
  const counts = await ofAll(cluster, (node) => node.dbsize());
  assert.deepEqual(
    counts.reduce((a, b) => a + b),
    KEYS,
  );
  assert.deepEqual(
    counts,
    scanned.map((found) => found.length),
  );
});

test('redis-cli --cluster check', { skip: needs('redis-cli') }, async () => {
  const check = promisify(execFile)('redis-cli', ['--cluster', 'check', `127.0.0.1:${(await three()).node(0).port}`]);
  assert.match((await check).stdout, /All 16384 slots covered/);
});

test("socket.io's adapter counts its servers, and reaches them", async (t) => {
  const { ports } = await three();
  const clients = Array.from({ length: 4 }, () => clusterClient(t, ports));
  const sites = [0, 2].map(
    (i) =>
      new Server(createServer(), {
        adapter: createAdapter(clients[i], clients[i + 1], { requestsTimeout: DEADLINE_MS }),
      }),
  );
  const [here, there] = sites;
  // An adapter does not report when it has subscribed.
  const { adapter } = here.of('/');
  await eventually(async () => assert.equal(await adapter.serverCount(), 2));
  there.on('question', (answer: (text: string) => void) => answer('here'));
  assert.deepEqual(await here.serverSideEmitWithAck('question'), ['here']);
  // socket.io does not wait for its last commands. They go over another connection than QUIT, which would make them
  // fail.
  const ends = clients.flatMap((client) => [
    t.mock.method(client, 'unsubscribe'),
    t.mock.method(client, 'punsubscribe'),
  ]);
  for (const server of sites) await server.close();
  await Promise.all(ends.flatMap(({ mock }) => mock.calls.map(({ result }) => result)));
  await Promise.all(clients.map((client) => client.quit()));
});
