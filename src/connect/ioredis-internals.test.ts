// @isolation shared @quick
/**
 * Fails when ioredis changes a private part on which `ioredis-internals.ts` relies. Read the change, adapt that file,
 * run the tests in `compat-tests/connect`, and only then enter the new hash.
 */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { Command, Pipeline, Redis } from 'ioredis';

const load = createRequire(import.meta.url);
const pick = (owner: object, names: string) => names.split(' ').map((name) => [name, Reflect.get(owner, name)]);

const HASHES = {
  _connect: '597655f1',
  _readyCheck: 'eb3d528e',
  disconnect: 'c08a913c',
  flushQueue: '7663d527',
  handleReconnection: 'e69317fa',
  sendCommand: 'e468f69d',
  setStatus: '057e93b4',
  silentEmit: '67732109',
  connectHandler: 'bd1d66be',
  closeHandler: '088a8bbe',
  readyHandler: 'cd543d63',
  executeWithAutoPipelining: 'beae1a03',
  exec: '5960b60e',
  fillResult: '68c07e6f',
  initPromise: '805c09db',
  setTimeout: 'f9af13a1',
  setBlockingTimeout: '2e33017e',
};

test('the private functions of ioredis are those that were read', () => {
  const functions = [
    ...pick(
      Redis.prototype,
      '_connect _readyCheck disconnect flushQueue handleReconnection sendCommand setStatus silentEmit',
    ),
    ...pick(load('ioredis/built/redis/event_handler'), 'connectHandler closeHandler readyHandler'),
    ...pick(load('ioredis/built/autoPipelining'), 'executeWithAutoPipelining'),
    ...pick(Pipeline.prototype, 'exec fillResult'),
    ...pick(Command.prototype, 'initPromise setTimeout setBlockingTimeout'),
  ];
  const hashOf = (code: unknown) => createHash('sha1').update(String(code)).digest('hex').slice(0, 8);
  assert.deepEqual(Object.fromEntries(functions.map(([name, code]) => [name, hashOf(code)])), HASHES);
});

test('a client of ioredis has the private fields', () => {
  const redis = new Redis({ lazyConnect: true });
  const fields = Object.fromEntries(
    pick(redis, 'commandQueue connector manuallyClosing retryAttempts _runningAutoPipelines'),
  );
  const { commandQueue, connector, manuallyClosing, retryAttempts, _runningAutoPipelines } = fields;
  assert.deepEqual(
    [commandQueue.length, typeof connector.check, manuallyClosing, retryAttempts, _runningAutoPipelines],
    [0, 'function', false, 0, new Set()],
  );
});
