// @isolation shared
// Queues and locks while one of three nodes is killed and comes back: no job is lost or stuck, and a lock never has two
// holders.

import assert from 'node:assert/strict';
import { type Job, Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import Redlock from 'redlock';
import { longTest } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { sharedNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';

/** For how long jobs are added, in ms. The node is killed meanwhile. */
const ADDING_MS = 3000;
/** The share of the time in which a job is being done, however many there are. */
const BUSY_SHARE = 2 / 3;
const MANY_JOBS = 200;
const DOWN_MS = 1500;

const MIN_TURNS = 50;

const three = sharedNodes({ count: 3 });

const at = ({ port }: TestNode) => ({ host: '127.0.0.1', port, maxRetriesPerRequest: null, retryStrategy: () => 100 });

async function lose(node: TestNode): Promise<void> {
  await node.kill();
  await sleep(DOWN_MS);
  await node.restart();
}

/** Adds jobs while a node dies and comes back. Returns how often each job was started. */
async function work(
  scope: Scope,
  name: string,
  jobs: number,
  lost: TestNode,
  workersAt: readonly TestNode[],
): Promise<Map<string, number>> {
  const everyMs = ADDING_MS / jobs;
  const queue = new Queue(name, { connection: at(workersAt[0]) });
  atEnd(scope, () => queue.close());
  const begun = new Map<string, number>();
  const job = async ({ name }: Job) => {
    begun.set(name, (begun.get(name) ?? 0) + 1);
    await sleep(BUSY_SHARE * everyMs);
  };
  for (const node of workersAt) {
    const settings = { concurrency: 4, lockDuration: 8000, stalledInterval: 2000, maxStalledCount: 5 };
    const worker = new Worker(name, job, { connection: at(node), ...settings });
    atEnd(scope, () => worker.close());
    // A worker whose node is gone reports errors, and continues when the node is back.
    worker.on('error', () => {});
  }
  let back: Promise<void> | undefined;
  for (let i = 0; i < jobs; i++) {
    if (i === jobs / 4) back = lose(lost);
    await queue.add(`job ${i}`, { i });
    await sleep(everyMs);
  }
  await back;
  await eventually(async () => assert.equal(await queue.getCompletedCount(), jobs));
  assert.deepEqual(await queue.getJobCounts('active', 'waiting', 'failed', 'delayed'), {
    active: 0,
    waiting: 0,
    failed: 0,
    delayed: 0,
  });
  assert.equal(begun.size, jobs);
  return begun;
}

longTest('BullMQ: a node without workers dies, and every job is done once', async (t) => {
  const [first, second, lost] = (await three()).nodes;
  const begun = await work(t, 'calm', MANY_JOBS, lost, [first, second]);
  assert.deepEqual(
    [...begun].filter(([, times]) => times > 1),
    [],
  );
});

longTest('BullMQ: a node dies together with its workers, and others do all jobs', async (t) => {
  const [first, lost] = (await three()).nodes;
  await work(t, 'hit', MANY_JOBS, lost, [first, lost]);
});

longTest('redlock: a lock has one holder at a time, even when a third node dies', async (t) => {
  const [first, second, lost] = (await three()).nodes;
  const clients = [first, second, first, second].map((node) => new Redis(at(node)));
  for (const client of clients) atEnd(t, () => client.disconnect());
  let holders = 0;
  let most = 0;
  let turns = 0;
  let isOver = false;
  const back = lose(lost).finally(() => {
    isOver = true;
  });
  await Promise.all(
    clients.map(async (client) => {
      const locks = new Redlock([client], { retryCount: 10_000, retryDelay: 10, retryJitter: 10 });
      while (!isOver || turns < MIN_TURNS) {
        const lock = await locks.lock('lock:orders', 10_000);
        most = Math.max(most, ++holders);
        await sleep(2);
        turns++;
        holders--;
        await lock.unlock();
      }
    }),
  );
  await back;
  assert.equal(most, 1);
});
