// @isolation shared
/**
 * Blocked clients on three nodes. An element that is pushed at any node goes to exactly one of the clients that wait at
 * any node. Nothing is lost when a waiting client leaves.
 */
import assert from 'node:assert/strict';
import { scaled, scaledTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const JOBS = scaled(60, 300);
const WORKERS_PER_NODE = 3;
/** After this many jobs the producers let the queue run empty, so that the workers block again. */
const BURST = 50;

const threeNodes = sharedNodes({ count: 3 });

const blockedAt = (node: TestNode, clients: number) =>
  eventually(async () => assert.equal((await node.info('clients')).get('blocked_clients'), String(clients)));

scaledTest('each job goes to one worker, whatever nodes they use', async () => {
  const { nodes } = await threeNodes();
  const done: string[] = [];
  let over = false;
  const workers = nodes.flatMap((node) =>
    Array.from({ length: WORKERS_PER_NODE }, async () => {
      const redis = await node.connect();
      while (!over) {
        const job = await redis.blmove('queue', 'taken', 'LEFT', 'RIGHT', 0.2);
        if (job !== null) done.push(String(job));
      }
    }),
  );
  const areDone = (jobs: number) => eventually(() => assert.ok(done.length >= jobs, `${done.length} jobs are done`));
  try {
    for (let i = 0; i < JOBS; i++) {
      await nodes[i % nodes.length].call('RPUSH', 'queue', `job ${i}`);
      if (i % BURST === 0) await areDone(i + 1);
    }
    await areDone(JOBS);
  } finally {
    over = true;
    await Promise.all(workers);
  }
  const jobs = Array.from({ length: JOBS }, (_, i) => `job ${i}`).sort();
  assert.deepEqual(done.sort(), jobs);
  assert.deepEqual(((await nodes[1].call('LRANGE', 'taken', 0, -1)) as string[]).sort(), jobs);
  assert.equal(await nodes[2].call('EXISTS', 'queue'), 0);
});

test('a job that is pushed after a worker has left goes to the next one', async () => {
  const { nodes } = await threeNodes();
  for (let i = 0; i < 10; i++) {
    const [first, second] = [nodes[i % 3], nodes[(i + 1) % 3]];
    const [leaving, staying] = [await first.connect(), await second.connect()];
    leaving.blpop('few', 0).catch(() => {});
    await blockedAt(first, 1);
    leaving.disconnect();
    await blockedAt(first, 0);
    const waits = staying.blpop('few', 0);
    if (i % 2 === 0) await blockedAt(second, 1);
    await nodes[0].call('RPUSH', 'few', `x${i}`);
    assert.deepEqual(await waits, ['few', `x${i}`]);
  }
});

test('CLIENT UNBLOCK works on a client that has just begun to wait', async () => {
  const node = (await threeNodes()).node(1);
  const [waiting, other] = [await node.connect(), await node.connect()];
  const id = await waiting.client('ID');
  for (let i = 0; i < 20; i++) {
    await waiting.ping();
    const popped = waiting.blpop(`unblocked:${i}`, 0);
    // The first check usually succeeds, so UNBLOCK often arrives while BLPOP is still looking for an element.
    await eventually(async () => assert.match(String(await other.client('LIST', 'ID', id)), /cmd=blpop/));
    assert.equal(await other.client('UNBLOCK', id), 1);
    assert.equal(await popped, null);
  }
  const popped = waiting.blpop('full', 0);
  await other.rpush('full', 'x');
  assert.deepEqual(await popped, ['full', 'x']);
});

test('waiting clients are served after the coordinator of their key dies', async () => {
  const cluster = await threeNodes();
  const coordinator = await cluster.coordinatorOf('orders');
  const [consumer, producer] = cluster.nodes.filter((node) => node !== coordinator);
  const waits = (await consumer.connect()).blpop('orders', 0);
  await blockedAt(consumer, 1);
  await coordinator.kill();
  await cluster.settled();
  await producer.call('RPUSH', 'orders', 'one');
  assert.deepEqual(await waits, ['orders', 'one']);
});
