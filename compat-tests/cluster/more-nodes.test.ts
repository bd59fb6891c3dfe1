// @isolation process
/** With more nodes than copies no node has all keys, but each answers for the whole cluster. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, before } from 'node:test';
import { Redis } from 'ioredis';
import { longTest } from '../../src/sim/effort.ts';
import { killLeftovers, sleep } from '../durability/server.ts';
import { TestCluster } from '../nemesis/cluster.ts';

const TOOL = path.join(import.meta.dirname, '..', '..', 'bin', 'gramme');
const IDLE_SECONDS = 3;

let cluster: TestCluster;
let clients: Redis[];
before(async () => {
  // without eviction a key's coordinator does not learn of every read
  cluster = await TestCluster.start(4, '--maxmemory-policy', 'allkeys-lru');
  clients = cluster.members.map((m) => new Redis(m.port));
});
after(async () => {
  for (const client of clients) client.disconnect();
  await cluster.end();
  await killLeftovers();
});

longTest('an export from any node includes databases of which that node has no keys', async () => {
  const client = new Redis(cluster.members[0].port, { db: 3 });
  await client.set('only', 'here');
  client.disconnect();
  const file = path.join(os.tmpdir(), `gramme-export-${process.pid}.rdb`);
  for (const { port } of cluster.members) {
    const { stdout } = spawnSync(process.execPath, [TOOL, 'export', file, '--port', String(port)], {
      encoding: 'utf8',
    });
    assert.match(stdout, /^keys +1$/m);
  }
  fs.rmSync(file);
});

longTest('commands that only look at a key leave it idle, at any node', async () => {
  await clients[0].set('text', 'value');
  await clients[0].hset('hash', 'field', 'value');
  const read = Array.from({ length: 50 }, (_, i) => `read:${i}`);
  for (const key of read) await clients[0].set(key, 'value');
  const until = Date.now() + IDLE_SECONDS * 1000;
  while (Date.now() < until) {
    for (const client of clients)
      for (const key of ['text', 'hash'])
        await Promise.all([
          client.ttl(key),
          client.pttl(key),
          client.type(key),
          client.exists(key),
          client.exists(key, 'x'),
        ]);
    await sleep(250);
  }
  const idle = (key: string) => Promise.all(clients.map((client) => client.object('IDLETIME', key).then(Number)));
  for (const key of ['text', 'hash'])
    for (const seconds of await idle(key)) assert.ok(seconds >= IDLE_SECONDS - 1, `${key}: ${seconds} s`);
  for (const [i, key] of read.entries()) {
    await clients[i % clients.length].get(key);
    assert.ok(Math.max(...(await idle(key))) < IDLE_SECONDS, `${key}: a read is a use`);
  }
});
