// @isolation shared
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { newExitGuard, prepareExit } from './exit-guard.ts';

/** Does two pieces of work and counts them. The first lasts until a little after the exit has begun. */
const WORKER = `
const { parentPort, workerData: { url, guard, done } } = require('node:worker_threads');
import(url).then(({ unlessExiting }) => {
  unlessExiting(guard, () => {
    parentPort.postMessage('working');
    while (Atomics.load(guard, 0) === 0) Atomics.wait(done, 0, 0, 1);
    Atomics.wait(done, 0, 0, 20);
    Atomics.add(done, 0, 1);
  });
  unlessExiting(guard, () => Atomics.add(done, 0, 1));
});`;

test('an exit waits for the work that a thread has begun, and the thread begins no more', async () => {
  const [guard, done] = [newExitGuard(), new Int32Array(new SharedArrayBuffer(4))];
  const url = import.meta.url.replace('.test.', '.');
  const worker = new Worker(WORKER, { eval: true, workerData: { url, guard, done }, execArgv: [] });
  const ended = once(worker, 'exit');
  await once(worker, 'message');
  prepareExit(guard);
  assert.equal(Atomics.load(done, 0), 1);
  await ended;
  assert.equal(done[0], 1);
});
