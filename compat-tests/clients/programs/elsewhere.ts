// Common programs in Python, Ruby and PHP, with their own Redis clients.

import assert from 'node:assert/strict';
import { laterTest, tieredTest } from '../../../src/sim/effort.ts';
import { Child } from '../../harness/child.ts';
import type { Scope } from '../../harness/scope.ts';
import { interpreter, needing, optionsFor, pythonWith, resultOf } from './interpreters.ts';
import { onEveryServer } from './targets.ts';

const withCelery = pythonWith('celery');
const withRq = pythonWith('rq');
const withSidekiq = interpreter('ruby', '-e', 'require "sidekiq"');
const withPhpredis = interpreter('php', '-r', 'exit(class_exists("Redis") ? 0 : 1);');

onEveryServer('programs in other languages', (target) => {
  /** A worker uses another node than its program, if there is one. */
  const startWorker = (scope: Scope, ...command: string[]) => new Child(scope, command, optionsFor(target.others[0]));

  laterTest(
    'Celery: tasks, chords, chains, retries',
    needing('the Python package celery', withCelery, async (python, t) => {
      startWorker(t, python, '-m', 'celery', '-A', 'celery_tasks', 'worker', '-P', 'threads', '-c', '4');
      assert.deepEqual(await resultOf(target, python, 'celery_tasks.py'), {
        tasks: Array.from({ length: 50 }, (_, i) => 2 * i),
        chord: 55,
        chain: 6,
        later: 2,
        flaky: 2,
      });
    }),
  );

  laterTest(
    'RQ: jobs, one that depends on another, and one that fails',
    needing('the Python package rq', withRq, async (python) => {
      assert.deepEqual(await resultOf(target, python, 'rq_jobs.py'), {
        results: Array.from({ length: 30 }, (_, i) => i + 1),
        behind: 10,
        failing: 'failed',
        failed: 1,
        finished: 31,
      });
    }),
  );

  laterTest(
    'Sidekiq: jobs, and one that is tried again',
    needing('the Ruby gem sidekiq', withSidekiq, async (ruby, t) => {
      startWorker(t, ruby, '-S', 'sidekiq', '-r', './sidekiq_jobs.rb', '-c', '5');
      assert.deepEqual(await resultOf(target, ruby, 'sidekiq_jobs.rb'), { sum: 1225, retries: 1, waiting: 0 });
    }),
  );

  tieredTest(
    "PHP's sessions, and phpredis",
    needing('php with phpredis', withPhpredis, async (php) => {
      assert.deepEqual(await resultOf(target, php, 'sessions.php'), { visits: 3, fields: 500, basket: { apple: 2 } });
    }),
  );
});
