// Common programs in Python, Ruby and PHP, with their own Redis clients.

import assert from 'node:assert/strict';
import { type ChildProcess, execFile, spawn, spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { longTest, scaledTest } from '../../../src/sim/effort.ts';
import { onEveryServer, type Target } from './targets.ts';

const FOLDER = fileURLToPath(new URL('elsewhere', import.meta.url));
const PROGRAM_MS = 60_000;

/** The first interpreter that has the packages which a program needs; undefined if there is none. */
function found(candidates: readonly string[], ...args: string[]): string | undefined {
  return candidates.find((file) => spawnSync(file, args, { stdio: 'ignore' }).status === 0);
}

// packages of the system belong to its own interpreter, which may not be the first in the path
const findPython = () => found(['python3', '/usr/bin/python3'], '-c', 'import celery, redis, rq');
const ruby = found(['ruby', '/usr/bin/ruby'], '-e', 'require "sidekiq"');
const php = found(['php', '/usr/bin/php'], '-r', 'exit(class_exists("Redis") ? 0 : 1);');

function programs(target: Target): void {
  const { host } = target;
  const options = (port: number) => ({
    cwd: FOLDER,
    env: { ...process.env, SERVER_URL: `redis://${host}:${port}/0`, PYTHONDONTWRITEBYTECODE: '1' },
  });

  /** The last output of a program. */
  async function run(file: string, ...args: string[]): Promise<unknown> {
    const { stdout } = await promisify(execFile)(file, args, { ...options(target.port), timeout: PROGRAM_MS });
    return JSON.parse(stdout.trim().split('\n').at(-1)!);
  }

  /** Runs a program together with a worker, which uses another node if there is one. */
  async function beside(file: string, args: string[], work: () => Promise<unknown>): Promise<unknown> {
    const { port } = target.others[0];
    const worker: ChildProcess = spawn(file, args, { ...options(port), stdio: 'ignore' });
    const ended = new Promise((resolve) => worker.once('exit', resolve));
    try {
      return await work();
    } finally {
      worker.kill('SIGTERM');
      const late = setTimeout(() => worker.kill('SIGKILL'), 5000);
      await ended;
      clearTimeout(late);
    }
  }

  longTest('Celery: tasks, chords, chains, retries', async (t) => {
    const python = findPython();
    if (python === undefined) return t.skip('no Celery installed');
    const worker = ['-m', 'celery', '-A', 'celery_tasks', 'worker', '-P', 'threads', '-c', '4'];
    assert.deepEqual(await beside(python, worker, () => run(python, 'celery_tasks.py')), {
      tasks: Array.from({ length: 50 }, (_, i) => 2 * i),
      chord: 55,
      chain: 6,
      later: 2,
      flaky: 2,
    });
  });

  longTest('RQ: jobs, one that depends on another, and one that fails', async (t) => {
    const python = findPython();
    if (python === undefined) return t.skip('no RQ installed');
    assert.deepEqual(await run(python, 'rq_jobs.py'), {
      results: Array.from({ length: 30 }, (_, i) => i + 1),
      behind: 10,
      failing: 'failed',
      failed: 1,
      finished: 31,
    });
  });

  scaledTest(
    'Sidekiq: jobs, and one that is tried again',
    {
      skip: ruby === undefined && 'no Sidekiq installed',
    },
    async () => {
      const worker = ['-S', 'sidekiq', '-r', './sidekiq_jobs.rb', '-c', '5'];
      assert.deepEqual(await beside(ruby!, worker, () => run(ruby!, 'sidekiq_jobs.rb')), {
        sum: 1225,
        retries: 1,
        waiting: 0,
      });
    },
  );

  scaledTest("PHP's sessions, and phpredis", { skip: php === undefined && 'no phpredis installed' }, async () => {
    assert.deepEqual(await run(php!, 'sessions.php'), { visits: 3, fields: 500, basket: { apple: 2 } });
  });
}

onEveryServer('programs in other languages', programs);
