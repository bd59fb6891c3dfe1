// @isolation shared
/** With more nodes than copies no node has all keys, but each answers for the whole cluster. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import type { Redis } from 'ioredis';
import { longTest } from '../../src/sim/effort.ts';
import { freshDirectory, removeDirectory } from '../harness/directories.ts';
import { sharedNodes, startNodes } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually, sleep } from '../harness/waiting.ts';

const IDLE_SECONDS = 3;

// Without eviction a key's coordinator does not learn of every read.
const fourNodes = sharedNodes({ count: 4, directives: { 'maxmemory-policy': 'allkeys-lru' } });

longTest('an export from any node includes databases of which that node has no keys', async (t) => {
  const { nodes } = await fourNodes();
  await (await nodes[0].connect({ db: 3 })).set('only', 'here');
  const directory = freshDirectory();
  t.after(() => removeDirectory(directory));
  for (const node of nodes) {
    const { out, said } = await runHere('export', join(directory, 'export.rdb'), ...node.at);
    assert.match(out, /^keys +1$/m, said);
  }
});

longTest('commands that only look at a key leave it idle, at any node', async () => {
  const clients = await Promise.all((await fourNodes()).nodes.map((node) => node.connect()));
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
    const readAt = performance.now();
    await clients[i % clients.length].get(key);
    const longest = Math.max(...(await idle(key)));
    const secondsSince = Math.floor((performance.now() - readAt) / 1000);
    assert.ok(longest < IDLE_SECONDS + secondsSince, `${key}: a read is a use`);
  }
});

longTest('a cache that has room for its keys evicts none when one node reads them all with leases', async (t) => {
  const directives = { maxmemory: '4mb', 'maxmemory-policy': 'allkeys-lru' };
  const { nodes } = await startNodes(t, { count: 5, directives });
  const client = await nodes[0].connect();
  const batches = Array.from({ length: 90 }, (_, b) => Array.from({ length: 50 }, (_, i) => `key:${b}:${i}`));
  const value = 'x'.repeat(1000);
  for (const keys of batches) await Promise.all(keys.map((key) => client.set(key, value)));
  const script = 'return #redis.call("MGET", unpack(KEYS))';
  for (const keys of batches) assert.equal(await client.exists(keys), keys.length);
  for (const keys of batches) assert.equal(await client.eval(script, keys.length, ...keys), keys.length);
  for (const keys of batches) assert.deepEqual(new Set(await client.mget(keys)), new Set([value]));
  for (const node of nodes) assert.equal((await node.info('stats')).get('evicted_keys'), '0');
});

/** Reads half of the keys in a split read, and the others in a transaction, which takes leases. */
async function readBothWays(client: Redis, keys: string[]): Promise<void> {
  await client.mget(keys.slice(0, keys.length / 2));
  await client
    .multi()
    .mget(keys.slice(keys.length / 2))
    .exec();
}

longTest('MGET over several coordinators counts as a use of each key', async () => {
  const client = await (await fourNodes()).nodes[0].connect();
  const keys = Array.from({ length: 50 }, (_, i) => `leased:${i}`);
  for (const key of keys) await client.set(key, 'value');
  await sleep(IDLE_SECONDS * 1000);
  const readAt = performance.now();
  await readBothWays(client, keys);
  for (const key of keys) {
    const idle = Number(await client.object('IDLETIME', key));
    assert.ok(idle < IDLE_SECONDS + Math.floor((performance.now() - readAt) / 1000), `${key}: ${idle} s`);
  }
});

longTest('MGET over several coordinators invalidates a cached key only when it has changed', async () => {
  const { nodes } = await fourNodes();
  const keys = Array.from({ length: 40 }, (_, i) => `cached:${i}`);
  for (const key of keys) await nodes[1].call('SET', key, 'old');
  // Each node lacks other keys.
  for (const node of nodes) {
    const [reader, receiver] = [await node.connect(), await node.connect({ protocol: 2 })];
    const heard: string[] = [];
    await reader.client('TRACKING', 'ON', 'REDIRECT', await receiver.client('ID'));
    await receiver.subscribe('__redis__:invalidate');
    receiver.on('message', (_, key) => heard.push(String(key)));
    await sleep(500);
    await readBothWays(reader, keys);
    await sleep(500);
    assert.equal(heard.join(), '');
    for (const key of keys) await nodes[1].call('SET', key, 'new');
    await eventually(() => assert.deepEqual(heard.flatMap((names) => names.split(',')).sort(), keys.toSorted()));
  }
});

longTest('a durable node that is alone refuses a flush', async (t) => {
  const cluster = await startNodes(t, { count: 3, directives: { 'write-min-nodes': 2 } });
  const [alone, ...others] = cluster.nodes;
  await alone.call('SET', 'kept', 'yes');
  await cluster.cut([alone]);
  await eventually(() => assert.rejects(alone.call('SET', 'other', 'x'), /NOREPLICAS/));
  for (const command of ['FLUSHDB', 'FLUSHALL']) await assert.rejects(alone.call(command), /NOREPLICAS/);
  await cluster.heal();
  await cluster.settled();
  assert.equal(await others[0].call('GET', 'kept'), 'yes');
});
