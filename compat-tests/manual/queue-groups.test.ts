// @isolation shared
// Each library works in the group that the table of docs/CLIENTS.md gives it, and has all its keys there.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { Queue, Worker } from 'bullmq';
import { Redis } from 'ioredis';
import { Mutex, Semaphore } from 'redis-semaphore';
import Redlock from 'redlock';
import { laterTest, test, tiers } from '../../src/sim/effort.ts';
import { interpreter, needing, optionsFor, pythonWith, resultOf } from '../clients/programs/interpreters.ts';
import type { Target } from '../clients/programs/targets.ts';
import { Child } from '../harness/child.ts';
import { ROOT } from '../harness/project.ts';
import { atEnd } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const TABLE = readFileSync(join(ROOT, 'docs/CLIENTS.md'), 'utf8').matchAll(
  /^\| ([\w-]+).* \| `--group '?(\w+)=(.*?)'?`/gm,
);
/** For each library, the name of its group and then the prefixes. */
const GROUPS = new Map([...TABLE].map(([, library, name, prefixes]) => [library, [name, ...prefixes.split(',')]]));

interface Setup {
  t: TestContext;
  target: Target;
  redis: Redis;
}

type Use = (setup: Setup) => Promise<void>;

const inPython =
  (name: string, use: (python: string, setup: Setup) => Promise<void>): Use =>
  (setup) =>
    needing(`the Python package ${name}`, pythonWith(name, 'redis'), (python) => use(python, setup))(setup.t);

const LIBRARIES: Record<string, Use> = {
  async BullMQ({ t, redis: connection }) {
    const queue = new Queue('mail', { connection });
    const worker = new Worker('mail', async ({ attemptsMade }) => assert.equal(attemptsMade, 1), { connection });
    atEnd(t, () => Promise.all([queue.close(), worker.close()]));
    await queue.add('tried twice', {}, { attempts: 2, delay: 50, priority: 1 });
    await eventually(async () => assert.equal(await queue.getCompletedCount(), 1));
  },
  Sidekiq: ({ t, target }) =>
    needing('the Ruby gem sidekiq', interpreter('ruby', '-e', 'require "sidekiq"'), async (ruby) => {
      new Child(t, [ruby, '-S', 'sidekiq', '-r', './sidekiq_jobs.rb', '-c', '5'], optionsFor(target));
      assert.deepEqual(await resultOf(target, ruby, 'sidekiq_jobs.rb'), { sum: 1225, retries: 1, waiting: 0 });
    })(t),
  Celery: inPython('celery', async (python, { t, target, redis }) => {
    const start = (...args: string[]) => new Child(t, [python, ...args], optionsFor(target));
    const worker = start('-m', 'celery', '-A', 'celery_tasks', 'worker', '-P', 'threads', '-c', '4');
    assert.equal(((await resultOf(target, python, 'celery_tasks.py')) as { chord: number }).chord, 55);
    // A worker that stops puts its jobs back, with a transaction on the queue and on the unacknowledged jobs.
    await start('-c', 'import celery_tasks as c; c.add.apply_async((1, 1), countdown=600)').exited();
    const whereItIs = async () => [await redis.hlen('unacked'), await redis.llen('celery')];
    await eventually(async () => assert.deepEqual(await whereItIs(), [1, 0]));
    await worker.terminate();
    assert.deepEqual(await whereItIs(), [0, 1]);
    // These sets only say which queue an exchange has. Celery uses them in no transaction.
    await redis.del(await redis.keys('_kombu.binding.*'));
  }),
  RQ: inPython('rq', async (python, { target }) => {
    const { behind, failed, finished } = (await resultOf(target, python, 'rq_jobs.py')) as Record<string, number>;
    assert.deepEqual([behind, failed, finished], [10, 1, 31]);
  }),
  Huey: inPython('huey', async (python, { target }) => {
    assert.deepEqual(await resultOf(target, python, 'huey_tasks.py'), { sum: 220, retried: true, waiting: 0 });
  }),
  Dramatiq: inPython('dramatiq', async (python, { target }) => {
    assert.deepEqual(await resultOf(target, python, 'dramatiq_actors.py'), { sum: 200, dead: 1 });
  }),
  async 'redis-semaphore'({ redis }) {
    const options = { acquireAttemptsLimit: 1, refreshInterval: 0, lockTimeout: 600_000 };
    for (const make of [() => new Mutex(redis, 'a', options), () => new Semaphore(redis, 'b', 1, options)]) {
      const [first, second] = [make(), make()];
      assert.deepEqual([await first.tryAcquire(), await second.tryAcquire()], [true, false]);
      await first.release();
      assert.equal(await second.tryAcquire(), true);
    }
  },
  async redlock(setup) {
    const locks = new Redlock([setup.redis], { retryCount: 0 });
    await (await (await locks.lock(['lock:a', 'lock:b'], 600_000)).extend(600_000)).unlock();
    await locks.lock('lock:a', 600_000);
    await assert.rejects(locks.lock('lock:a', 600_000));
    await inPython('redis', async (python, { t, target }) => {
      const lock = (name: string) => `redis.from_url(os.environ["SERVER_URL"]).lock("lock:${name}", timeout=600)`;
      const code = `import os, redis; b = ${lock('b')}; print(${lock('a')}.acquire(blocking=False), b.acquire(), b.extend(1), b.release())`;
      assert.equal(
        (await new Child(t, [python, '-c', code], optionsFor(target)).exited()).output,
        'False True True None\n',
      );
    })(setup);
  },
};

test('each row of the table has a test', () => assert.deepEqual([...GROUPS.keys()], Object.keys(LIBRARIES)));

const LONG = ['BullMQ', 'Celery'];

for (const library of tiers(
  [],
  LONG,
  Object.keys(LIBRARIES).filter((name) => !LONG.includes(name)),
))
  laterTest(`${library} works in its group`, async (t) => {
    const [name, ...prefixes] = GROUPS.get(library)!;
    const { nodes } = await startNodes(t, { count: 3, directives: { 'linearizable-keys': [name, ...prefixes] } });
    const [{ host, port }] = nodes;
    const redis = new Redis({ host, port, maxRetriesPerRequest: null });
    atEnd(t, () => redis.disconnect());
    await LIBRARIES[library]({ t, target: { host, port, others: nodes }, redis });
    const isInGroup = (key: string) => prefixes.some((prefix) => prefix === '*' || key.startsWith(prefix));
    assert.deepEqual(
      (await redis.keys('*')).filter((key) => !isInGroup(key)),
      [],
    );
    for (const node of nodes) assert.doesNotMatch(String(await node.call('INFO', 'errorstats')), /CROSSSLOT|EXECABORT/);
  });
