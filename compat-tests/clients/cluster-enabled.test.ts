// @isolation process
// With `cluster-enabled yes` a cluster client can ask every node and add up the answers, as in a Redis Cluster.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { createAdapter } from '@socket.io/redis-adapter';
import { Cluster, type Redis } from 'ioredis';
import { Server } from 'socket.io';
import { killLeftovers } from '../durability/server.ts';
import { hasTool } from '../harness/servers.ts';
import { TestCluster } from '../nemesis/cluster.ts';

const KEYS = 500;

let servers: TestCluster;
const open: Cluster[] = [];

function connect(): Cluster {
  const cluster = new Cluster(servers.members.map(({ port }) => ({ host: '127.0.0.1', port })));
  open.push(cluster);
  return cluster;
}

before(async () => {
  servers = await TestCluster.start(3, '--cluster-enabled', 'yes');
});
after(async () => {
  // socket.io does not wait for its last commands, so they may still be running
  await Promise.all(open.map((cluster) => cluster.quit()));
  await servers?.end();
  await killLeftovers();
});

const ofAll = async <T>(cluster: Cluster, ask: (node: Redis) => Promise<T>) =>
  Promise.all(cluster.nodes('master').map((node) => ask(node)));

test('every key is counted and listed by exactly one node', async () => {
  const cluster = connect();
  const names = Array.from({ length: KEYS }, (_, i) => `key:${i}`).sort();
  await Promise.all(names.map((name) => cluster.set(name, 'x')));
  const scanned = await ofAll(cluster, async (node) => {
    const found: string[] = [];
    for await (const page of node.scanStream({ count: 50 })) found.push(...page);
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

test('redis-cli --cluster check', { skip: !hasTool('redis-cli') && 'no redis-cli installed' }, async () => {
  const check = promisify(execFile)('redis-cli', ['--cluster', 'check', `127.0.0.1:${servers.members[0].port}`]);
  assert.match((await check).stdout, /All 16384 slots covered/);
});

test("socket.io's adapter counts its servers, and reaches them", async () => {
  const sites = [1, 2].map(() => {
    return new Server(createServer(), { adapter: createAdapter(connect(), connect(), { requestsTimeout: 5000 }) });
  });
  const [here, there] = sites;
  // an adapter does not report when it has subscribed
  const { adapter } = here.of('/');
  while ((await adapter.serverCount()) < 2) await sleep(10);
  assert.equal(await adapter.serverCount(), 2);
  there.on('question', (answer: (text: string) => void) => answer('here'));
  assert.deepEqual(await here.serverSideEmitWithAck('question'), ['here']);
  for (const server of sites) await server.close();
});
