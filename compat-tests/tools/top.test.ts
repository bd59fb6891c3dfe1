// @isolation shared
/** `gramme top` and `gramme may-stop`, against running nodes. */

import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { infoFields } from '../../src/cli/client/node-options.ts';
import { whyNotStop } from '../../src/cli/cluster/may-stop.ts';
import { topOf } from '../../src/cli/top/command.ts';
import type { Top } from '../../src/cli/top/gather.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { onDisk } from './support.ts';

async function top(node: TestNode, ...options: string[]): Promise<Top> {
  const { code, out, said } = await runHere('top', ...node.at, '--json', '--scan', '60', ...options);
  assert.equal(code, 0, said);
  return JSON.parse(out);
}

/** Measures while a client repeats a command. A busy machine may run none within the time, and is measured again. */
async function underLoad(command: () => Promise<unknown>, measure: () => Promise<Top>): Promise<Top> {
  const load = setInterval(() => void command().catch(() => {}), 10);
  return eventually(async () => {
    const found = await measure();
    assert.notEqual(found.hot!.keys.length, 0, 'no command was counted');
    return found;
  }).finally(() => clearInterval(load));
}

const fill = (redis: Redis, prefix: string, count: number, bytes: number) =>
  Promise.all(Array.from({ length: count }, (_, i) => redis.set(`${prefix}${i}`, 'x'.repeat(bytes))));
const countsOf = ({ sizes }: Top) => sizes!.prefixes.map(({ prefix, keys }) => [prefix, keys]);

test('top counts each key once, also while a node is down; then no other may stop', async (t) => {
  const cluster = await startNodes(t, { count: 3, directives: { 'cluster-partitions': 16 } });
  const target = { host: '127.0.0.1', port: String(cluster.node(0).port) };
  const redis = await cluster.node(0).connect({ protocol: 2 });
  await Promise.all([
    fill(redis, 'user:', 40, 100),
    fill(redis, 'job:', 10, 10),
    redis.set('user:big', 'x'.repeat(9000)),
  ]);
  await cluster.converged();
  await eventually(async () => assert.deepEqual(await whyNotStop(target), []));
  const options = { hotMs: 300, sizesMs: 60_000, count: 2, separator: ':', depth: 1 };
  const found = await underLoad(
    () => redis.get('job:7'),
    () => topOf(target, options),
  );
  assert.deepEqual([found.notes, found.hot!.keys[0].key, found.sizes!.largest[0].key], [[], 'job:7', 'user:big']);
  assert.deepEqual(Object.fromEntries(countsOf(found)), { 'user:': 41, 'job:': 10 });
  await cluster.node(2).kill();
  await cluster.settled();
  assert.deepEqual(countsOf(await topOf(target, { ...options, hotMs: 0 })), countsOf(found));
  assert.match((await whyNotStop(target))[0].what, / is not up \(process down\)$/);
});

longTest('the same with the tool, four nodes, a hostile name, and a HOTKEYS of somebody else', async (t) => {
  const cluster = await startNodes(t, { count: 4 });
  const node = cluster.node(0);
  const redis = await node.connect({ protocol: 2 });
  const hostile = Buffer.from('big\x1b[2J\xff', 'latin1');
  await Promise.all([
    fill(redis, 'user:', 200, 1000),
    fill(redis, 'job:', 50, 10),
    redis.set(hostile, 'x'.repeat(50_000)),
  ]);
  await redis.call('HOTKEYS', 'START', 'METRICS', 1, 'NET');
  await redis.call('HOTKEYS', 'STOP');
  const own = await redis.call('HOTKEYS', 'GET');
  await cluster.converged();

  const found = await underLoad(
    () => redis.set('job:7', 'x'),
    () => top(node, '--seconds', '1'),
  );
  assert.deepEqual([found.notes, found.hot!.keys.map(({ key }) => key)], [[], ['job:7']]);
  assert.deepEqual(countsOf(found), [
    ['user:', 200],
    ['', 1],
    ['job:', 50],
  ]);
  assert.deepEqual(found.sizes!.largest[0].key, { base64: hostile.toString('base64') });
  assert.deepEqual(await redis.call('HOTKEYS', 'GET'), own);

  // A write that the killed node has not acknowledged would leave a hint, which is one more reason not to stop.
  assert.equal(await redis.wait(2, 0), 2);
  await cluster.node(3).kill();
  await cluster.settled();
  const { said } = await runHere('top', ...node.at, '--seconds', '0', '--scan', '60');
  const refused = await runHere('may-stop', ...node.at);
  assert.match(
    said,
    /^large keys: 251 keys .* string +0 +"big\\x1b\[2J\\xff"\n.*\nnote: [\d.:]+ is left out: can't connect/s,
  );
  assert.equal(refused.code, 1);
  assert.match(refused.said, /^no: [\d.:]+ is not up \(process down\)\n/);
  const waiting = launchTool(t, ['may-stop', ...node.at, '--timeout', '600']);
  await waiting.printed('waiting: ');
  await cluster.recover();
  assert.equal((await waiting.exited()).code, 0);
});

longTest('keys on disk are measured and stay there; a walk without enough time says so', async (t) => {
  const server = await startNode(t, { directives: { ...onDisk(), 'cluster-partitions': 32, maxmemory: '4mb' } });
  const redis = await server.connect({ protocol: 2 });
  await redis.set('blob', 'x'.repeat(1_000_000));
  await redis.zadd('scores', ...Array.from({ length: 6000 }, (_, i) => [i, `member ${i}`]).flat());
  await redis.set('gone:', 'x'.repeat(2000), 'PX', 1);
  for (let i = 0; i < 30; i++) await fill(redis, `user:${i}:`, 1000, 500);
  const info = async () => infoFields(await redis.info('everything'));
  let round = 0;
  const found = await eventually(async () => {
    // Keys are unloaded only while memory is full, so each round writes other keys.
    await fill(redis, `user:${round++ % 30}:`, 1000, 500);
    const measured = await top(server, '--seconds', '0', '--count', '2');
    for (const { key, memoryBytes } of measured.sizes!.largest) assert.equal(memoryBytes, 0, `${key} is in memory`);
    return measured;
  });
  const [blob, scores] = found.sizes!.largest;
  assert.deepEqual([blob.key, blob.type, scores.key, scores.type], ['blob', 'string', 'scores', 'zset']);
  assert.ok(blob.bytes > 1_000_000 && blob.bytes < 1_001_000 && scores.bytes > 200_000);

  const before = await info();
  assert.deepEqual(countsOf(await top(server, '--seconds', '0')), [
    ['user:', 30_000],
    ['', 2],
  ]);
  const now = await info();
  for (const field of ['keys_loaded', 'keyspace_hits'])
    assert.equal(Number(now[field]) - Number(before[field]), 0, field);

  const [, , , [measured], , unmeasured] = (await redis.call('DYNAMO', 'TOP', 'SIZES', 20, 1, ':', 1)) as [
    0,
    0,
    0,
    number[],
    0,
    number,
  ];
  assert.ok(unmeasured > 0 && Math.abs(measured + unmeasured - 30_002) <= 32, `${measured} and ${unmeasured}`);
});
