// @isolation process
/** Which thread gets a connection, and what happens when threads die or end. Other tests use `GRAMME_TEST_IO_THREADS`. */
import assert from 'node:assert/strict';
import { hash, randomBytes } from 'node:crypto';
import { test } from 'node:test';
import type { Redis } from 'ioredis';
import { chosenThreads, ioWorkers, MAIN_THREAD_CONNECTIONS } from '../../src/platform/net/io-threads.ts';
import type { TestNode } from '../harness/node.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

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
