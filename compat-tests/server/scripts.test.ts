// @isolation shared
/** Scripts on one node: those that need keys from disk, those that run long, and those that are killed. */
import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { longTest, test } from '../../src/sim/effort.ts';
import { embedOn } from '../durability/on-disk.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const SOON_BUSY = { 'busy-reply-threshold': 1 };

const becomesBusy = (redis: Redis) => eventually(() => assert.rejects(redis.get('k'), /^ReplyError: BUSY /));

test('a script that needs keys from disk runs again, and does nothing twice', async (t) => {
  const directory = temporaryDirectory(t);
  const earlier = await embedOn(t, directory);
  const keys = Array.from({ length: 300 }, (_, i) => `cold:${i}`);
  await earlier.call('MSET', ...keys.flatMap((key) => [key, '1']));
  await earlier.call('FUNCTION', 'LOAD', "#!lua name=lib\nredis.register_function('five', function() return 5 end)");
  await earlier.terminate();
  const redis = await (await embedOn(t, directory)).connect();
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

test('while a long script runs, other clients get BUSY and may kill it', async (t) => {
  const node = await startNode(t, { directives: SOON_BUSY });
  const [redis, other] = [await node.connect(), await node.connect()];
  await redis.set('k', 'v');
  const endless = redis.eval("redis.call('GET', 'k') while true do end", 0);
  const ended = assert.rejects(endless, /killed by user/);
  await becomesBusy(other);
  assert.equal(await other.call('SCRIPT', 'KILL'), 'OK');
  await ended;
  assert.equal(await other.get('k'), 'v');
  await assert.rejects(other.call('SCRIPT', 'KILL') as Promise<unknown>, /NOTBUSY/);
  const long = redis.eval('local n = 0 for i = 1, 5e6 do n = n + 1 end return n', 0);
  assert.equal(await long, 5e6);
});

test('a script outlives its client, as in Redis, and can be killed', async (t) => {
  const node = await startNode(t, { directives: SOON_BUSY });
  const [redis, other] = [await node.connect(), await node.connect()];
  await redis.set('k', 'v');
  other.eval('while true do end', 0).catch(() => {});
  await becomesBusy(redis);
  other.disconnect();
  for (let i = 0; i < 3; i++) await assert.rejects(redis.get('k'), /BUSY/);
  await redis.call('SCRIPT', 'KILL');
  await eventually(async () => assert.equal(await redis.get('k'), 'v'));
});

// The script blocks its server for seconds, so that server is a process.
longTest('an endless script that has written is killed, and none of its writes remain', async (t) => {
  const redis = await (await startNode(t, { mode: 'process', directives: SOON_BUSY })).connect();
  await redis.mset({ n: '5', k: 'v' });
  await assert.rejects(
    redis.eval("redis.call('INCR', 'n') redis.call('SET', 'k', 'x') while true do end", 0),
    /took too long/,
  );
  await assert.rejects(redis.eval('while true do pcall(function() while true do end end) end', 0), /took too long/);
  assert.deepEqual(await redis.mget('n', 'k'), ['5', 'v']);
});
