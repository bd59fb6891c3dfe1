// @isolation exclusive
// Queues and locks while one of three nodes is killed and comes back: no job is lost or stuck, and a lock never has two
// holders.

import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import { type Job, Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import Redlock from 'redlock';
import { longTest } from '../../src/sim/effort.ts';
import { until } from '../../src/sim/world/until.ts';
import { killLeftovers, sleep } from '../durability/server.ts';
import { type Member, TestCluster } from '../nemesis/cluster.ts';

/** For how long jobs are added, in ms. The node is killed meanwhile. */
const ADDING_MS = 3000;
/** The share of the time in which a job is being done, however many there are. */
const BUSY_SHARE = 2 / 3;
const MANY_JOBS = 200;
const DOWN_MS = 1500;

let cluster: TestCluster;
before(async () => {
  cluster = await TestCluster.start(3);
});
after(async () => {
  await cluster?.end();
  await killLeftovers();
});

const at = ({ port }: Member) => ({ host: '127.0.0.1', port, maxRetriesPerRequest: null, retryStrategy: () => 100 });

async function lose(member: Member): Promise<void> {
  await member.kill();
  await sleep(DOWN_MS);
  await member.restart();
}

/** Adds jobs while a node dies and comes back. Returns how often each job was started. */
async function work(
  name: string,
  jobs: number,
  lost: Member,
  workersAt: readonly Member[],
): Promise<Map<string, number>> {
  const everyMs = ADDING_MS / jobs;
  const queue = new Queue(name, { connection: at(cluster.members[0]) });
  const begun = new Map<string, number>();
  const job = async ({ name }: Job) => {
    begun.set(name, (begun.get(name) ?? 0) + 1);
    await sleep(BUSY_SHARE * everyMs);
  };
  const workers = workersAt.map((member) => {
    const settings = { concurrency: 4, lockDuration: 8000, stalledInterval: 2000, maxStalledCount: 5 };
    const worker = new Worker(name, job, { connection: at(member), ...settings });
    // a worker whose node is gone reports errors, and continues when the node is back
    worker.on('error', () => {});
    return worker;
  });
  let back: Promise<void> | undefined;
  for (let i = 0; i < jobs; i++) {
    if (i === jobs / 4) back = lose(lost);
    await queue.add(`job ${i}`, { i });
    await sleep(everyMs);
  }
  await back;
  await until('all jobs are done', async () => (await queue.getCompletedCount()) === jobs);
  assert.deepEqual(await queue.getJobCounts('active', 'waiting', 'failed', 'delayed'), {
    active: 0,
    waiting: 0,
    failed: 0,
    delayed: 0,
  });
  assert.equal(begun.size, jobs);
  for (const worker of workers) await worker.close();
  await queue.close();
  return begun;
}

longTest('BullMQ: a node without workers dies, and every job is done once', async () => {
  const [first, second, lost] = cluster.members;
  const begun = await work('calm', MANY_JOBS, lost, [first, second]);
  assert.deepEqual(
    [...begun].filter(([, times]) => times > 1),
    [],
  );
});

longTest('BullMQ: a node dies together with its workers, and others do all jobs', async () => {
  const [first, lost] = cluster.members;
  await cluster.settled();
  await work('hit', MANY_JOBS, lost, [first, lost]);
});

longTest('redlock: a lock has one holder at a time, even when a third node dies', async () => {
  const [first, second, lost] = cluster.members;
  await cluster.settled();
  const clients = [first, second, first, second].map((member) => new Redis(at(member)));
  let holders = 0;
  let most = 0;
  let turns = 0;
  let isOver = false;
  const back = lose(lost).finally(() => {
    isOver = true;
  });
  await Promise.all(
    clients.map(async (client) => {
      const locks = new Redlock([client], { retryCount: 2000, retryDelay: 10, retryJitter: 10 });
      while (!isOver) {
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
  assert.ok(turns > 50, `${turns} turns`);
  for (const client of clients) client.disconnect();
});
