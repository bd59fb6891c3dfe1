// Common job queues, doing real work: BullMQ, whose scripts use some fifty commands and keys that they don't declare,
// and bee-queue.

import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import BeeQueue from 'bee-queue';
import { FlowProducer, type Job, Queue, QueueEvents, Worker } from 'bullmq';
import { laterTest, scaled, tieredTest } from '../../../src/sim/effort.ts';
import { eventually } from '../../harness/waiting.ts';
import { onEveryServer, type Target } from './targets.ts';

const JOBS = scaled(12, 60);

/** Closes what a test has opened, even if it fails: an open queue would keep the process running. */
function closing<Q extends { close(): Promise<unknown> }>(t: TestContext, queue: Q): Q {
  t.after(() => queue.close());
  return queue;
}

onEveryServer('queues', (target: Target) => {
  /** The programs use different nodes if there are several. */
  const at = (i: number) => {
    const all = [target, ...target.others];
    const { host, port } = all[i % all.length];
    return { host, port, maxRetriesPerRequest: null };
  };

  tieredTest('BullMQ: every job is done once, by one of several workers', async (t) => {
    const queue = closing(t, new Queue('mail', { connection: at(0) }));
    const done: string[] = [];
    const work = async (job: Job) => {
      done.push(job.name);
      await job.updateProgress(50);
      return job.data.n * 2;
    };
    for (const i of [0, 1, 2]) closing(t, new Worker('mail', work, { connection: at(i), concurrency: 4 }));
    await queue.addBulk(Array.from({ length: JOBS }, (_, n) => ({ name: `job ${n}`, data: { n } })));
    await eventually(() => assert.ok(done.length >= JOBS, `${done.length} jobs are done`));
    await eventually(async () => assert.equal(await queue.getCompletedCount(), JOBS));
    assert.deepEqual(done.sort(), Array.from({ length: JOBS }, (_, n) => `job ${n}`).sort());
    const [some] = await queue.getCompleted(0, 0);
    assert.equal(some.returnvalue, some.data.n * 2);
    assert.equal(some.progress, 50);
  });

  tieredTest('BullMQ: delays, priorities, retries and events', async (t) => {
    const queue = closing(t, new Queue('later', { connection: at(0) }));
    const events = closing(t, new QueueEvents('later', { connection: at(1), lastEventId: '0-0' }));
    await events.waitUntilReady();
    const heard: string[] = [];
    events.on('completed', ({ jobId }) => heard.push(jobId));
    const done: string[] = [];
    const added = Date.now();
    const tried = new Map<string, number>();
    await queue.add('delayed', {}, { jobId: 'd1', delay: 400 });
    await queue.add('low', {}, { jobId: 'l1', priority: 10 });
    await queue.add('high', {}, { jobId: 'h1', priority: 1 });
    await queue.add('flaky', {}, { jobId: 'f1', priority: 20, attempts: 3, backoff: { type: 'fixed', delay: 50 } });
    let delayedFor = 0;
    closing(
      t,
      new Worker(
        'later',
        async (job) => {
          const n = (tried.get(job.name) ?? 0) + 1;
          tried.set(job.name, n);
          if (job.name === 'flaky' && n < 3) throw new Error('not yet');
          if (job.name === 'delayed') delayedFor = Date.now() - added;
          done.push(job.name);
        },
        { connection: at(2) },
      ),
    );
    await eventually(() => assert.equal(done.length, 4));
    assert.ok(done.indexOf('high') < done.indexOf('low'), done.join());
    assert.ok(delayedFor >= 395, `after ${delayedFor} ms`);
    assert.equal(tried.get('flaky'), 3);
    await eventually(() => assert.equal(heard.length, 4));
  });

  laterTest(
    'BullMQ: a flow waits for its children, a schedule repeats, and another worker takes over a stalled job',
    async (t) => {
      const flow = closing(t, new FlowProducer({ connection: at(0) }));
      const order: string[] = [];
      await flow.add({
        name: 'parent',
        queueName: 'parents',
        children: ['a', 'b', 'c'].map((name) => ({ name, queueName: 'children' })),
      });
      closing(t, new Worker('children', async (job) => void order.push(job.name), { connection: at(1) }));
      closing(
        t,
        new Worker(
          'parents',
          async (job) => {
            order.push(job.name);
            return Object.keys(await job.getChildrenValues()).length;
          },
          { connection: at(2) },
        ),
      );
      await eventually(() => assert.ok(order.includes('parent'), 'the parent is not done'));
      assert.equal(order.length, 4);
      assert.equal(order.at(-1), 'parent');

      const queue = closing(t, new Queue('ticks', { connection: at(0) }));
      let ticks = 0;
      await queue.upsertJobScheduler('every', { every: 100 }, { name: 'tick' });
      closing(t, new Worker('ticks', async () => void ticks++, { connection: at(1) }));
      await eventually(() => assert.ok(ticks >= 3, `${ticks} ticks`));
      await queue.removeJobScheduler('every');

      const slow = closing(t, new Queue('slow', { connection: at(0) }));
      await slow.add('stalls', {});
      let begun = false;
      const first = new Worker('slow', () => new Promise(() => (begun = true)), {
        connection: at(1),
        lockDuration: 300,
        skipStalledCheck: true,
        skipLockRenewal: true,
      });
      t.after(() => first.close(true));
      await eventually(() => assert.ok(begun, 'the first worker has not got the job'));
      await first.close(true);
      let saved = false;
      closing(t, new Worker('slow', async () => void (saved = true), { connection: at(2), stalledInterval: 300 }));
      await eventually(() => assert.ok(saved, 'the second worker has not got the job'));
    },
  );

  laterTest('bee-queue: jobs with replies, over several workers', async (t) => {
    const settings = (i: number) => ({ redis: { host: at(i).host, port: at(i).port }, activateDelayedJobs: true });
    const producer = closing(t, new BeeQueue('sums', { ...settings(0), isWorker: false }));
    const workers = [0, 1].map((i) => closing(t, new BeeQueue('sums', settings(i))));
    // A producer misses the events that come before it listens, or before it knows that its job is saved.
    await producer.ready();
    const results: number[] = [];
    for (let x = 0; x < 20; x++) {
      const job = producer.createJob({ x });
      job.on('succeeded', (result: number) => results.push(result));
      await job.save();
    }
    for (const worker of workers) worker.process(3, async (job: { data: { x: number } }) => job.data.x + 1);
    await eventually(() => assert.equal(results.length, 20));
    assert.deepEqual(
      results.sort((a, b) => a - b),
      Array.from({ length: 20 }, (_, x) => x + 1),
    );
  });
});
