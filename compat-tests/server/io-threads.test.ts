// @isolation process
/** Which thread gets a connection, and what happens when threads die or end. Other tests use `GRAMME_TEST_IO_THREADS`. */

import assert from 'node:assert/strict';
import { hash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:net';
import type { Redis } from 'ioredis';
import { chosenThreads, ioWorkers, MAIN_THREAD_CONNECTIONS } from '../../src/platform/net/io-threads.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { Box } from '../limits/large-values/box.ts';

const GB = 2 ** 30;
delete process.env['GRAMME_TEST_IO_THREADS'];

const threadOf = async (redis: Redis) => Number(/ io-thread=(\d+)/.exec(await redis.client('INFO'))![1]);

/** Connects clients until the main thread has its share, and then returns this many more. */
async function beyondMainThread(node: TestNode, count: number): Promise<Redis[]> {
  const clients: Redis[] = [];
  for (let tries = 0; clients.length < count; tries++) {
    assert.ok(tries < MAIN_THREAD_CONNECTIONS + count, 'no thread takes connections');
    const redis = await node.connect({ retryStrategy: () => null });
    if ((await threadOf(redis)) > 0) clients.push(redis);
  }
  return clients;
}

test('a node chooses its threads by its cores and its memory', () => {
  const machines = [
    [1, 64],
    [2, 64],
    [3.5, 64],
    [4, 64],
    [6, 64],
    [8, 64],
    [96, 64],
    [8, 1],
    [8, 0.25],
  ];
  assert.deepEqual(
    machines.map(([cores, gb]) => chosenThreads(cores, gb * GB)),
    [1, 1, 1, 3, 5, 6, 6, 3, 1],
  );
});

test('threads start when the main thread has its share, take turns, and end with their server', async (t) => {
  const node = await startNode(t, { directives: { 'io-threads': 3 } });
  assert.equal(ioWorkers.size, 0);
  const clients = await beyondMainThread(node, 4);
  assert.deepEqual(await Promise.all(clients.map(threadOf)), [1, 2, 1, 2]);
  assert.equal(String(await clients[0].client('LIST')).match(/ io-thread=0/g)!.length, MAIN_THREAD_CONNECTIONS);
  const value = randomBytes(5_000_000);
  await clients[0].set('large', value);
  for (const redis of clients) assert.ok(value.equals((await redis.getBuffer('large'))!));
  await node.terminate();
  await eventually(() => assert.equal(ioWorkers.size, 0));
});

test('subscribers on threads get long messages whole and in order', async (t) => {
  const node = await startNode(t, { directives: { 'io-threads': 2 } });
  const [publisher, ...subscribers] = await beyondMainThread(node, 4);
  const got = subscribers.map(() => [] as string[]);
  for (const [i, redis] of subscribers.entries())
    await redis.on('messageBuffer', (_, message) => got[i].push(hash('sha1', message))).subscribe('news');
  const sent = [10, 300_000, 300_000, 0, 2_000_000, 70_000, 5].map((bytes) => randomBytes(bytes));
  await Promise.all(sent.map((message) => publisher.publish('news', message)));
  const hashes = sent.map((message) => hash('sha1', message));
  await eventually(() => assert.deepEqual(got, [hashes, hashes, hashes]));
});

test('the clients of a thread that dies are closed, and the node goes on with a new thread', async (t) => {
  const node = await startNode(t, { directives: { 'io-threads': 3 } });
  const [doomed, other] = await beyondMainThread(node, 2);
  const popped = assert.rejects(doomed.blpop('jobs', 0), /closed/);
  await eventually(async () => assert.match(await other.info('clients'), /blocked_clients:1/));
  const thread = await other
    .client('LIST')
    .then((list) => Number(/cmd=blpop.* io-thread=(\d+)/.exec(String(list))![1]));
  await ioWorkers.get(thread)!.worker.terminate();
  await popped;
  assert.equal(await other.rpush('jobs', 'job'), 1);
  const [next] = await beyondMainThread(node, 1);
  assert.deepEqual([await threadOf(next), await next.lpop('jobs')], [thread, 'job']);
});

longTest('long replies of one length never get the bytes of another client', async (t) => {
  const node = await startNode(t, { mode: 'process', directives: { 'io-threads': 3 } });
  const reads = async (redis: Redis, user: number) => {
    const value = Buffer.alloc(300_000, `${user},`);
    await redis.set(`user:${user}`, value);
    const lane = async () => {
      for (let i = 0; i < 40; i++) assert.ok(value.equals((await redis.getBuffer(`user:${user}`))!), `user ${user}`);
    };
    await Promise.all([lane(), lane(), lane()]);
  };
  await Promise.all((await beyondMainThread(node, 40)).map(reads));
});

longTest('a node of 512 MB stays within its memory when clients on its thread read nothing', async (t) => {
  const node = await new Box(t).node({ 'io-threads': 2 });
  const [admin] = await beyondMainThread(node, 1);
  await admin.set('page', 'x'.repeat(50_000));
  for (let round = 1; round <= 2; round++) {
    const sockets = Array.from({ length: 200 }, () => connect(node.port, node.host).on('error', () => {}));
    for (const socket of sockets) socket.write('GET page\r\n'.repeat(200));
    await eventually(async () => assert.ok(Number((await node.info('stats')).get('evicted_clients')) > 100 * round));
    for (const socket of sockets) socket.destroy();
  }
  assertWithinMemory(node);
});

function assertWithinMemory({ child }: Awaited<ReturnType<Box['node']>>): void {
  const kb = (field: string) =>
    Number(new RegExp(`${field}:\\s+(\\d+)`).exec(readFileSync(`/proc/${child.pid}/status`, 'latin1'))![1]);
  assert.ok(kb('VmHWM') - kb('RssFile') < 512 * 1024, `${kb('VmHWM') - kb('RssFile')} KB`);
}

for (const threads of [1, 3]) {
  longTest(
    `with io-threads ${threads}, long replies that nobody reads cost neither the memory nor an idle client`,
    async (t) => {
      const node = await new Box(t).node({ 'io-threads': threads });
      const idle = await Promise.all(
        Array.from({ length: 2 * MAIN_THREAD_CONNECTIONS }, () => node.connect({ retryStrategy: () => null })),
      );
      await idle[0].set('large', 'x'.repeat(4e6));
      const sockets = Array.from({ length: 100 }, () => connect(node.port, node.host).on('error', () => {}));
      await Promise.all(sockets.map((socket) => once(socket, 'connect')));
      for (const socket of sockets) socket.write('GET large\r\n'.repeat(5));
      await eventually(async () => assert.ok(Number((await node.info('stats')).get('evicted_clients')) > 50));
      await Promise.all(idle.map((redis) => redis.ping()));
      for (const socket of sockets) socket.destroy();
      assertWithinMemory(node);
    },
  );

  longTest(`with io-threads ${threads}, a long message to many subscribers counts once`, async (t) => {
    const node = await startNode(t, { directives: { 'io-threads': threads, 'maxmemory-clients': '32mb' } });
    const sockets = Array.from({ length: 50 }, () => connect(node.port, node.host));
    t.after(() => sockets.map((socket) => socket.destroy()));
    for (const socket of sockets) socket.write('SUBSCRIBE news\r\n');
    await Promise.all(sockets.map((socket) => once(socket, 'readable')));
    assert.equal(await (await node.connect()).publish('news', 'x'.repeat(12e6)), sockets.length);
    await eventually(async () => assert.ok(Number((await node.info('memory')).get('mem_clients_normal')) >= 12e6));
    assert.equal((await node.info('stats')).get('evicted_clients'), '0');
  });
}
