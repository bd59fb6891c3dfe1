// @isolation shared
/** `HOTKEYS`. Where `OTHER_SERVERS` has a Redis of 8.6 or later, the same is asked of that. */
import assert from 'node:assert/strict';
import type { TestContext } from 'node:test';
import { Redis } from 'ioredis';
import type { Reply } from '../../src/cli/client/connection.ts';
import { pairs } from '../../src/cli/client/node-options.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { OTHER_RELEASES } from '../harness/releases.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

function connect(t: TestContext, port: number) {
  const redis = new Redis({ host: '127.0.0.1', port, protocol: 2 });
  t.after(() => redis.disconnect());
  const hotkeys = (words: string): Promise<Reply> =>
    redis.call('HOTKEYS', ...words.split(' ')).then(
      (reply) => reply as Reply,
      (error) => error.message,
    );
  const report = async () => pairs(((await hotkeys('GET')) as Reply[])[0]);
  return { redis, hotkeys, report };
}

const ERRORS = {
  START: 'METRICS parameter is required',
  'START METRICS 3 CPU': 'METRICS count must be > 0 and <= 2',
  'START METRICS 2 CPU': 'METRICS count does not match number of metric types provided',
  'START METRICS 2 net NET': 'METRICS NET defined more than once!',
  'START METRICS 1 DISK': 'METRICS no valid metrics passed. Supported: CPU|NET',
  'START METRICS 1 CPU NET': 'syntax error',
  'START METRICS 1 CPU COUNT 65': 'COUNT must be between 1 and 64',
  'START METRICS 1 CPU DURATION x': 'DURATION must be between 1 and 1000000',
  'START METRICS 1 CPU SAMPLE 0': 'SAMPLE ratio must be positive',
  'START METRICS 1 CPU SLOTS 1 5': 'SLOTS parameter cannot be used in non-cluster mode',
};

async function behavesAsRedis(t: TestContext, port: number): Promise<void> {
  const { redis, hotkeys, report } = connect(t, port);
  for (const [words, error] of Object.entries(ERRORS)) assert.equal(await hotkeys(words), `ERR ${error}`);
  assert.deepEqual([await hotkeys('GET'), await hotkeys('STOP'), await hotkeys('RESET')], [null, null, 'OK']);
  await redis.set('before', 'x');
  assert.equal(await hotkeys('START METRICS 2 CPU NET'), 'OK');
  assert.match(String(await hotkeys('START METRICS 1 CPU')), /already in progress$/);
  assert.match(String(await hotkeys('RESET')), /stop tracking first$/);
  await redis.set('a', '12345');
  await redis.get('a');
  await redis.mget('b', 'c');
  await redis.eval("redis.call('set', 'inner', 'x') return redis.call('get', KEYS[1])", 1, 'outer');
  await redis.multi().set('m', '1').exec();
  await redis.ping();
  assert.equal(await hotkeys('STOP'), 'OK');
  await redis.get('after');
  const result = await report();
  assert.deepEqual(Object.keys(result), [
    ...['tracking-active', 'sample-ratio', 'selected-slots', 'all-commands-all-slots-us'],
    ...['net-bytes-all-commands-all-slots', 'collection-start-time-unix-ms', 'collection-duration-ms'],
    ...['total-cpu-time-user-ms', 'total-cpu-time-sys-ms', 'total-net-bytes', 'by-cpu-time-us', 'by-net-bytes'],
  ]);
  assert.deepEqual([result['tracking-active'], result['selected-slots']], [0, [[0, 16383]]]);
  const { m, ...bytes } = pairs(result['by-net-bytes']);
  assert.deepEqual(bytes, { outer: 109, a: 67, b: 21, c: 21 });
  assert.ok(Number(m) > 0 && Number(pairs(result['by-cpu-time-us'])['outer']) > 0);
  assert.deepEqual([await hotkeys('RESET'), await hotkeys('GET')], ['OK', null]);
}

test('HOTKEYS counts commands, transactions and scripts by their keys', async (t) => {
  const server = await startNode(t);
  await behavesAsRedis(t, server.port);
});

for (const release of OTHER_RELEASES.filter(({ isValkey, version, skip }) => skip || (!isValkey && version >= 8.6)))
  longTest(`${release.name} does the same`, { skip: release.skip }, async (t) => {
    const server = await startRedis(t, { program: release.program });
    await behavesAsRedis(t, server.port);
  });

longTest('in a cluster a command counts once, where it runs; SLOTS, SAMPLE and DURATION narrow that', async (t) => {
  const cluster = await startNodes(t, { count: 4 });
  const nodes = cluster.nodes.map(({ port }) => connect(t, port));
  const { redis } = nodes[0];
  const names = ['ab', 'kt', 'm0', 'qq', 'x7', 'ze'];
  for (const node of nodes) await node.hotkeys('START METRICS 1 NET COUNT 64');
  for (const i of names) {
    await redis.set(`s${i}`, 'x');
    await redis.multi().set(`m${i}`, 'x').exec();
    await redis.eval('return 1', 1, `e${i}`);
  }
  const lists = await Promise.all(
    nodes.map(async (node) => Object.entries(pairs((await node.report())['by-net-bytes']))),
  );
  assert.ok(lists.filter((list) => list.length > 0).length > 1);
  assert.deepEqual(
    lists.flat().sort(),
    Object.entries({ e: 48, m: 34, s: 34 }).flatMap(([kind, bytes]) => names.map((i) => [kind + i, bytes])),
  );

  const at = lists.findIndex((list) => list.length > 1);
  const { hotkeys, report } = nodes[at];
  await hotkeys('STOP');
  const [own, other] = lists[at].map(([key]) => key);
  const slot = await redis.cluster('KEYSLOT', own);
  assert.equal(await hotkeys('START METRICS 1 NET SLOTS 2 7 7'), 'ERR duplicate slot number');
  assert.equal(await hotkeys(`START METRICS 1 NET SAMPLE 4 SLOTS 3 ${slot} 1 0`), 'OK');
  await Promise.all(Array.from({ length: 400 }, (_, i) => redis.set(i % 2 ? own : other, 'x')));
  await hotkeys('STOP');
  const result = await report();
  assert.deepEqual(result['selected-slots'], [[0, 1], [slot]]);
  assert.equal(result['net-bytes-all-commands-selected-slots'], 200 * 34);
  const sampled = Number(result['net-bytes-sampled-commands-selected-slots']);
  assert.deepEqual(result['by-net-bytes'], [own, sampled]);
  assert.ok(sampled > 10 * 34 && sampled < 100 * 34);

  assert.equal(await hotkeys('START METRICS 1 NET DURATION 1'), 'OK');
  await eventually(async () => assert.equal((await report())['tracking-active'], 0));
  assert.equal((await report())['collection-duration-ms'], 1000);
});
