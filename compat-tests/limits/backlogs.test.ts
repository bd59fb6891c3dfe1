// @isolation exclusive
/** The scripts of BullMQ that remove or move a whole backlog fit into the memory limits with 100,000 jobs. */
import assert from 'node:assert/strict';
import { Queue, Worker } from 'bullmq';
import type { Redis } from 'ioredis';
import { releaseTest } from '../../src/sim/effort.ts';
import { atEnd } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';

const JOBS = 100_000;
const BATCH = 2000;
const SOME_TIME_MS = 1e12;

interface Row {
  /** The list or sorted set that holds the jobs. */
  state: 'completed' | 'wait' | 'failed' | 'active' | 'delayed';
  /** True if the jobs are the pending children of the job `parent`. */
  hasParent?: boolean;
  run(queue: Queue): Promise<unknown>;
  /** The numbers of jobs that are left, by state. */
  left: Record<string, number>;
}

async function completeOne(queue: Queue): Promise<void> {
  await queue.add('new', {});
  const options = { connection: queue.opts.connection, removeOnComplete: { count: 1000 } };
  const worker = new Worker(queue.name, async () => {}, options);
  await new Promise((resolve, reject) => {
    worker.on('completed', resolve).on('error', reject);
    worker.on('failed', (_, error) => reject(error));
  }).finally(() => worker.close());
}

async function moveStalled(queue: Queue): Promise<void> {
  const worker = new Worker(queue.name, async () => {}, { connection: queue.opts.connection, autorun: false });
  await worker['moveStalledJobsToWait']().finally(() => worker.close(true));
}

const ROWS: Record<string, Row> = {
  removeOnComplete: { state: 'completed', run: completeOne, left: { completed: 1000 } },
  clean: { state: 'completed', run: (queue) => queue.clean(0, 0), left: {} },
  drain: { state: 'wait', run: (queue) => queue.drain(), left: {} },
  retryJobs: { state: 'failed', run: (queue) => queue.retryJobs(), left: { waiting: JOBS } },
  promoteJobs: { state: 'delayed', run: (queue) => queue.promoteJobs(), left: { waiting: JOBS } },
  obliterate: { state: 'wait', run: (queue) => queue.obliterate(), left: {} },
  stalled: { state: 'active', run: moveStalled, left: { waiting: JOBS } },
  remove: { state: 'wait', hasParent: true, run: (queue) => queue.remove('parent'), left: {} },
};

/** Writes the keys that BullMQ would leave of the jobs. Adding and running them would only take longer. */
async function fill(redis: Redis, prefix: string, { state, hasParent }: Row): Promise<void> {
  const job = { name: 'old', data: '{}', opts: '{}', timestamp: SOME_TIME_MS, finishedOn: SOME_TIME_MS };
  const parentKey = `${prefix}parent`;
  await redis.set(`${prefix}id`, JOBS);
  if (hasParent) await redis.hset(parentKey, job);
  for (let first = 1; first <= JOBS; first += BATCH) {
    const ids = Array.from({ length: BATCH }, (_, i) => first + i);
    const [keys, scored] = [ids.map((id) => prefix + id), ids.flatMap((id) => [id, id])];
    await Promise.all([
      Promise.all(keys.map((key) => redis.hset(key, hasParent ? { ...job, parentKey } : job))),
      state === 'wait' || state === 'active'
        ? redis.call('LPUSH', [prefix + state, ...ids])
        : redis.call('ZADD', [prefix + state, ...scored]),
      state === 'active' && redis.sadd(`${prefix}stalled`, ids),
      hasParent && redis.sadd(`${parentKey}:dependencies`, keys),
    ]);
  }
}

for (const count of [1, 3])
  releaseTest(`BullMQ removes and moves ${JOBS} jobs in a group on ${count} node(s)`, async (t) => {
    // The limit on a script's time is raised, because whether the script keeps it depends on the machine.
    const args = ['--linearizable-keys', 'jobs bull:', '--busy-reply-threshold', '120000'];
    const options = { mode: 'process', args } as const;
    const node = count === 1 ? await startNode(t, options) : (await startNodes(t, { ...options, count })).nodes[0];
    const redis = await node.connect();
    for (const [name, row] of Object.entries(ROWS)) {
      await fill(redis, `bull:${name}:`, row);
      const queue = new Queue(name, { connection: { host: node.host, port: node.port } });
      atEnd(t, () => queue.close());
      await row.run(queue);
      const left = Object.entries(await queue.getJobCounts()).filter(([, jobs]) => jobs > 0);
      assert.deepEqual(Object.fromEntries(left), row.left, name);
      assert.equal(await redis.exists(`bull:${name}:1`), row.left.waiting ? 1 : 0, name);
    }
  });
