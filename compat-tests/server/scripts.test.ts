// @isolation shared
/** Scripts on one node: those that need keys from disk, those that run long, and those that are killed. */
import assert from 'node:assert/strict';
import { after, before } from 'node:test';
import type { Redis } from 'ioredis';
import { longTest, test } from '../../src/sim/effort.ts';
import {
  FEW_PARTITIONS,
  freshDirectory,
  killLeftovers,
  NODE_FLAGS,
  removeDirectory,
  Server,
  sleep,
} from '../durability/server.ts';
import { freePort } from '../harness/ports.ts';
import { connectTo, usable } from '../nemesis/cluster.ts';

const BUSY_AFTER_MS = 200;

let directory: string;
let port: number;
let server: Server;
let redis: Redis;

async function start(...args: string[]): Promise<void> {
  server = new Server(
    process.execPath,
    [...NODE_FLAGS, 'bin/gramme-server', '--port', String(port), '--dir', directory, ...FEW_PARTITIONS, ...args],
    port,
  );
  await server.ready();
  redis = connectTo(port, 30_000);
  await usable(redis);
}

before(async () => {
  directory = freshDirectory('gramme-scripts-');
  port = await freePort();
  await start('--busy-reply-threshold', String(BUSY_AFTER_MS));
});
after(async () => {
  redis.disconnect();
  await killLeftovers();
  removeDirectory(directory);
});

test('a script that needs keys from disk runs again, and does nothing twice', async () => {
  const keys = Array.from({ length: 300 }, (_, i) => `cold:${i}`);
  await redis.mset(Object.fromEntries(keys.map((k) => [k, '1'])));
  await redis.call('FUNCTION', 'LOAD', "#!lua name=lib\nredis.register_function('five', function() return 5 end)");
  await redis.call('SHUTDOWN').catch(() => {});
  redis.disconnect();
  await start('--busy-reply-threshold', String(BUSY_AFTER_MS), '--enable-debug-command', 'yes');
  assert.equal(await redis.call('FCALL', 'five', '0'), 5);
  // everything leaves memory
  await redis.call('DEBUG', 'RELOAD');
  const script = `
    redis.call('INCR', 'runs')
    local sum = 0
    for i = 0, 299, 10 do sum = sum + redis.call('INCR', 'cold:' .. i) end
    return {sum, redis.call('GET', 'runs'), math.random(1e6)}`;
  const [sum, runs] = (await redis.eval(script, 0)) as [number, string];
  assert.deepEqual([sum, runs], [60, '1']);
  const replies = await redis
    .multi()
    .incr('in one')
    .eval(script.replaceAll("'cold:' .. i", "'cold:' .. (i + 1)"), 0)
    .exec();
  assert.equal(replies![0][1], 1);
  assert.deepEqual((replies![1][1] as unknown[]).slice(0, 2), [60, '2']);
  assert.equal(await redis.get('in one'), '1');
});

test('while a long script runs, other clients get BUSY and may kill it', async () => {
  const other = connectTo(port);
  await usable(other);
  await redis.set('k', 'v');
  const endless = redis.eval("redis.call('GET', 'k') while true do end", 0);
  const ended = assert.rejects(endless, /killed by user/);
  await sleep(5 * BUSY_AFTER_MS);
  await assert.rejects(other.get('k'), /^ReplyError: BUSY /);
  assert.equal(await other.call('SCRIPT', 'KILL'), 'OK');
  await ended;
  assert.equal(await other.get('k'), 'v');
  await assert.rejects(other.call('SCRIPT', 'KILL') as Promise<unknown>, /NOTBUSY/);
  const long = redis.eval('local n = 0 for i = 1, 1e8 do n = n + 1 end return n', 0);
  assert.equal(await long, 1e8);
  other.disconnect();
});

test('a script outlives its client, as in Redis, and can be killed', async () => {
  const other = connectTo(port);
  await usable(other);
  other.eval('while true do end', 0).catch(() => {});
  await sleep(3 * BUSY_AFTER_MS);
  other.disconnect();
  await sleep(BUSY_AFTER_MS);
  await assert.rejects(redis.get('k'), /BUSY/);
  await redis.call('SCRIPT', 'KILL');
  await sleep(BUSY_AFTER_MS);
  assert.equal(await redis.get('k'), 'v');
});

longTest('an endless script that has written is killed, and none of its writes remain', async () => {
  await redis.mset({ n: '5', k: 'v' });
  await assert.rejects(
    redis.eval("redis.call('INCR', 'n') redis.call('SET', 'k', 'x') while true do end", 0),
    /took too long/,
  );
  await assert.rejects(redis.eval('while true do pcall(function() while true do end end) end', 0), /took too long/);
  assert.deepEqual(await redis.mget('n', 'k'), ['5', 'v']);
});
