// @isolation shared
/** `gramme top` and `gramme may-stop`, against running nodes. */
import assert from 'node:assert/strict';
import { after, type TestContext } from 'node:test';
import { Redis } from 'ioredis';
import { infoFields } from '../../src/cli/client/node-options.ts';
import { whyNotStop } from '../../src/cli/cluster/may-stop.ts';
import { topOf } from '../../src/cli/top/command.ts';
import type { Top } from '../../src/cli/top/gather.ts';
import { start, startCluster } from '../../src/index.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { until } from '../../src/sim/world/until.ts';
import { freshDirectory, killLeftovers } from '../durability/server.ts';
import { run } from '../harness/tool.ts';

after(killLeftovers);

function connect(t: TestContext, port: number): Redis {
  const redis = new Redis({ host: '127.0.0.1', port, protocol: 2 }).on('error', () => {});
  t.after(() => redis.disconnect());
  return redis;
}

async function top(port: number, ...options: string[]): Promise<Top> {
  const { code, said } = await run('top', '--port', String(port), '--json', ...options).done;
  assert.equal(code, 0, said);
  return JSON.parse(said);
}

const fill = (redis: Redis, prefix: string, count: number, bytes: number) =>
  Promise.all(Array.from({ length: count }, (_, i) => redis.set(`${prefix}${i}`, 'x'.repeat(bytes))));
const countsOf = ({ sizes }: Top) => sizes!.prefixes.map(({ prefix, keys }) => [prefix, keys]);

test('top counts each key once, also while a node is down; then no other may stop', async (t) => {
  const cluster = await startCluster(3, { 'cluster-partitions': 16 });
  t.after(() => cluster.stop());
  const target = { host: '127.0.0.1', port: String(cluster.nodes[0].port) };
  const redis = connect(t, cluster.nodes[0].port);
  await Promise.all([
    fill(redis, 'user:', 40, 100),
    fill(redis, 'job:', 10, 10),
    redis.set('user:big', 'x'.repeat(9000)),
  ]);
  await cluster.settled();
  await until('it may stop', async () => (await whyNotStop(target)).length === 0);
  const options = { hotMs: 300, sizesMs: 10_000, count: 2, separator: ':', depth: 1 };
  const load = setInterval(() => void redis.get('job:7').catch(() => {}), 10);
  const found = await topOf(target, options).finally(() => clearInterval(load));
  assert.deepEqual([found.notes, found.hot!.keys[0].key, found.sizes!.largest[0].key], [[], 'job:7', 'user:big']);
  assert.deepEqual(Object.fromEntries(countsOf(found)), { 'user:': 41, 'job:': 10 });
  cluster.kill(2);
  assert.deepEqual(countsOf(await topOf(target, { ...options, hotMs: 0 })), countsOf(found));
  assert.match((await whyNotStop(target))[0].what, / is not up \(process down\)$/);
});

longTest('the same with the tool, four nodes, a hostile name, and a HOTKEYS of somebody else', async (t) => {
  const cluster = await startCluster(4, { 'cluster-partitions': 32 });
  t.after(() => cluster.stop());
  const { port } = cluster.nodes[0];
  const redis = connect(t, port);
  const hostile = Buffer.from('big\x1b[2J\xff', 'latin1');
  await Promise.all([
    fill(redis, 'user:', 200, 1000),
    fill(redis, 'job:', 50, 10),
    redis.set(hostile, 'x'.repeat(50_000)),
  ]);
  await redis.call('HOTKEYS', 'START', 'METRICS', 1, 'NET');
  await redis.call('HOTKEYS', 'STOP');
  const own = await redis.call('HOTKEYS', 'GET');
  await cluster.settled();

  const load = setInterval(() => void redis.set('job:7', 'x').catch(() => {}), 10);
  const found = await top(port, '--seconds', '1').finally(() => clearInterval(load));
  assert.deepEqual([found.notes, found.hot!.keys.map(({ key }) => key)], [[], ['job:7']]);
  assert.deepEqual(countsOf(found), [
    ['user:', 200],
    ['', 1],
    ['job:', 50],
  ]);
  assert.deepEqual(found.sizes!.largest[0].key, { base64: hostile.toString('base64') });
  assert.deepEqual(await redis.call('HOTKEYS', 'GET'), own);

  cluster.kill(3);
  const [{ said }, refused] = await Promise.all([
    run('top', '--port', String(port), '--seconds', '0').done,
    run('may-stop', '--port', String(port)).done,
  ]);
  assert.match(
    said,
    /^large keys: 251 keys .* string +0 +"big\\x1b\[2J\\xff"\n.*\nnote: [\d.:]+ is left out: can't connect/s,
  );
  assert.equal(refused.code, 1);
  assert.match(refused.said, /^no: [\d.:]+ is not up \(process down\)\n/);
  const waiting = run('may-stop', '--port', String(port), '--timeout', '60');
  await waiting.heard('waiting: ');
  await cluster.restart(3);
  assert.equal((await waiting.done).code, 0);
});

longTest('keys on disk are measured and stay there; a walk without enough time says so', async (t) => {
  const dir = freshDirectory();
  const directives = { engine: 'sqlite', dir, 'cluster-partitions': 32, maxmemory: '4mb' } as const;
  const server = await start(directives);
  t.after(() => server.stop());
  const redis = connect(t, server.port);
  await redis.set('blob', 'x'.repeat(1_000_000));
  await redis.zadd('scores', ...Array.from({ length: 10_000 }, (_, i) => [i, `member ${i}`]).flat());
  await redis.set('gone:', 'x'.repeat(2000), 'PX', 1);
  for (let i = 0; i < 30; i++) await fill(redis, `user:${i}:`, 1000, 500);
  const info = async () => infoFields(await redis.info('everything'));
  let found!: Top;
  await until('the large keys are on disk only', async () => {
    await fill(redis, 'user:0:', 1000, 500);
    found = await top(server.port, '--seconds', '0', '--count', '2', '--scan', '60');
    return found.sizes!.largest.every(({ memoryBytes }) => memoryBytes === 0);
  });
  const [blob, scores] = found.sizes!.largest;
  assert.deepEqual([blob.key, blob.type, scores.key, scores.type], ['blob', 'string', 'scores', 'zset']);
  assert.ok(blob.bytes > 1_000_000 && blob.bytes < 1_001_000 && scores.bytes > 200_000);

  const before = await info();
  assert.deepEqual(countsOf(await top(server.port, '--seconds', '0', '--scan', '60')), [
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
