// @isolation shared
/** BullMQ, the socket.io adapter, rate-limiter-flexible and redlock on `connect`, through a rolling restart and a kill. */
import assert from 'node:assert/strict';
import { createAdapter } from '@socket.io/redis-adapter';
import { Queue, Worker } from 'bullmq';
import { RateLimiterRedis } from 'rate-limiter-flexible';
import Redlock from 'redlock';
import { Server } from 'socket.io';
import { longTest } from '../../src/sim/effort.ts';
import { atEnd } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { hostsOf, kept, nodeOf, open } from './clients.ts';

longTest('four libraries ride through a rolling restart without an error, and go on after a kill', async (t) => {
  const args = ['--linearizable-keys', 'jobs bull: lock:'];
  const cluster = await startNodes(t, { count: 3, mode: 'process', args });
  const redis = await open(t, hostsOf(cluster.nodes), { maxRetriesPerRequest: null });
  const errors: string[] = [];
  const note = (who: string) => (error: Error) => void errors.push(`${who}: ${error.message}`);

  const [added, done] = [[] as string[], [] as string[]];
  const queue = new Queue('q', { connection: redis }).on('error', note('queue'));
  const options = {
    connection: redis,
    lockDuration: 20_000,
    stalledInterval: 1000,
    runRetryDelay: 500,
    maxStalledCount: 9,
  };
  const worker = new Worker('q', async (job) => void done.push(job.id!), options).on('error', note('worker'));
  const [here, there] = [0, 1].map(() => new Server(0, { adapter: createAdapter(redis, kept(t, redis.duplicate())) }));
  atEnd(t, () =>
    Promise.all([worker.close(true), queue.close(), here.close(), there.close()]).then(() => redis.ping()),
  );
  let heard = 0;
  there.on('news', () => heard++);
  const limiter = new RateLimiterRedis({ storeClient: redis, points: 1e9, duration: 3600 });
  const redlock = new Redlock([redis], { retryCount: 100, retryDelay: 50 });
  let [consumed, tried, locks, locked] = [0, 0, 0, 0];

  const steps: Record<string, () => Promise<unknown>> = {
    add: async () => added.push((await queue.add('job', {})).id!),
    emit: async () => here.serverSideEmit('news'),
    async limit() {
      tried++;
      await limiter.consume('user');
      consumed++;
    },
    lock: async () => (await redlock.lock(`lock:${locks++}`, 3_600_000)).unlock().then(() => locked++),
  };
  let isOver = false;
  atEnd(t, () => (isOver = true));
  const loops = Object.entries(steps).map(async ([name, step]) => {
    for (; !isOver; await sleep(20)) await step().catch(note(name));
  });
  const progress = () => {
    const counts = () => [done.length, heard, consumed, locked];
    const before = counts();
    return eventually(() =>
      assert.ok(
        counts().every((count, i) => count > before[i] + 2),
        `${before} ${counts()}`,
      ),
    );
  };

  for (let i = 0; i < 3; i++) {
    await progress();
    const node = nodeOf(cluster.nodes, redis);
    await node.terminate();
    await node.restart();
    await cluster.settled();
  }
  await progress();
  assert.deepEqual([errors, done.length - new Set(done).size], [[], 0]);

  const victim = nodeOf(cluster.nodes, redis);
  victim.pause();
  await sleep(100);
  await victim.kill();
  await cluster.settled();
  await progress();
  isOver = true;
  await Promise.all(loops);
  await eventually(() => assert.ok(added.every((id) => done.includes(id))));
  assert.equal(await queue.getFailedCount(), 0);
  const counted = (await limiter.get('user'))!.consumedPoints;
  assert.ok(counted >= consumed && counted <= tried, `${counted} points for ${consumed} of ${tried} requests`);
});
