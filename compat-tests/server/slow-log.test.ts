// @isolation shared
/**
 * A command enters the slow log once, at one node, in its client's words. `INFO commandstats` and `LATENCY` agree with
 * that. The same expectations run against Redis, where it is installed.
 */
import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { startNode, startNodes } from '../harness/start.ts';

const directives = { 'enable-debug-command': true, 'latency-monitor-threshold': 5 };

const SCRIPT = "redis.call('INCR', KEYS[1]) return redis.call('STRLEN', ARGV[1])";
const SHA = hash('sha1', SCRIPT);
const BUSY = 'local x for i = 1, 3000000 do x = i * 1.5 end';
const LIBRARY = `#!lua name=slow
redis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)
redis.register_function('busy', function() ${BUSY} end)`;

/** What a client sends, and the entries that this causes beside the commands with a key or a script themselves. */
const CASES: [sent: string[][], nested: string[]][] = [
  [[['SET', 'a', '1']], []],
  [[['GET', 'a']], []],
  [[['MSET', 'a', '1', 'b', '2', 'c', '3', 'g:a', '4']], []],
  [[['MGET', 'a', 'b', 'c', 'g:a']], []],
  [[['EXPIRE', 'a', '1000']], []],
  [[['INCR', 'g:a']], []],
  [[['EVAL', 'return 1', '0']], []],
  [[['EVAL_RO', 'return 2', '1', 'a']], []],
  // The script finds the key `c` only while it runs, and so may have to run again.
  [[['EVAL', SCRIPT, '1', 'b', 'c']], ['INCR b', 'STRLEN c']],
  [[['EVALSHA', SHA, '1', 'g:a', 'g:b']], ['INCR g:a', 'STRLEN g:b']],
  [[['FCALL', 'count', '1', 'c']], ['INCR c']],
  [
    [['WATCH', 'a'], ['MULTI'], ['INCR', 'a'], ['EVAL', SCRIPT, '1', 'b', 'c'], ['EXEC']],
    ['INCR b', 'STRLEN c'],
  ],
  [[['SORT', 'list', 'BY', 'weight:*']], []],
];

type Entry = [id: number, time: number, usec: number, words: string[]];

const onAll = (nodes: readonly TestNode[], ...words: [string, ...string[]]) =>
  Promise.all(nodes.map((node) => node.call(...words)));

const entriesOf = async (nodes: readonly TestNode[]) => (await onAll(nodes, 'SLOWLOG', 'GET', '-1')).flat() as Entry[];

async function startAnew(nodes: readonly TestNode[], slowerThan: number): Promise<void> {
  await onAll(nodes, 'CONFIG', 'SET', 'slowlog-log-slower-than', String(slowerThan));
  for (const name of ['LATENCY', 'SLOWLOG']) await onAll(nodes, name, 'RESET');
  await onAll(nodes, 'CONFIG', 'RESETSTAT');
}

/** Adds up a field of a command's line in `INFO commandstats` over all nodes. */
async function counted(nodes: readonly TestNode[], command: string, field: string): Promise<number> {
  const lines = await Promise.all(
    nodes.map(async (node) => (await node.info('commandstats')).get(`cmdstat_${command}`)),
  );
  return lines.reduce((sum, line) => sum + Number(new RegExp(`\\b${field}=(\\d+)`).exec(line ?? '')?.[1] ?? 0), 0);
}

const isOfTheTest = (line: string) => !/^(SLOWLOG|LATENCY|CONFIG|INFO|DEBUG|MULTI|EXEC)\b/i.test(line);

async function logsEachCommandOnce(nodes: readonly TestNode[], prepare = async () => {}): Promise<void> {
  await nodes[0].call('FUNCTION', 'LOAD', 'REPLACE', LIBRARY);
  await nodes[0].call('RPUSH', 'list', 1, 2, 3, 4);
  for (const node of nodes) {
    const client = await node.connect();
    for (const [sent, nested] of CASES) {
      await prepare();
      await startAnew(nodes, 0);
      for (const [name, ...args] of sent) await client.call(name, ...args);
      const expected = [...sent.map((words) => words.join(' ')), ...nested].filter(isOfTheTest).sort();
      const lines = (await entriesOf(nodes)).map(([, , , words]) => words.join(' '));
      assert.deepEqual(lines.filter(isOfTheTest).sort(), expected);
      const names = expected.map((line) => line.split(' ')[0].toLowerCase());
      for (const name of names)
        for (const field of ['calls', 'slowlog_count'])
          assert.equal(
            await counted(nodes, name, field),
            names.filter((n) => n === name).length,
            `${field}: ${expected}`,
          );
    }
  }
}

async function timesSlowScripts(nodes: readonly TestNode[]): Promise<void> {
  const client = await nodes.at(-1)!.connect();
  for (const words of [
    ['EVAL', BUSY, '1', 'a'],
    ['FCALL', 'busy', '1', 'b'],
  ])
    for (const isQueued of [false, true]) {
      await startAnew(nodes, 5000);
      const [name, ...args] = words;
      const began = performance.now();
      await (isQueued ? client.multi([['call', ...words]]).exec() : client.call(name, ...args));
      const waitedUsec = 1000 * (performance.now() - began);
      const entries = (await entriesOf(nodes)).filter(([, , , logged]) => logged[0] === name);
      assert.deepEqual(
        entries.map(([, , , logged]) => logged),
        [words],
      );
      const [[, , usec]] = entries;
      assert.ok(usec <= waitedUsec, `${usec} of ${waitedUsec} µs`);
      assert.ok((await counted(nodes, name.toLowerCase(), 'usec')) >= usec - 1000);
      const events = (await onAll(nodes, 'LATENCY', 'LATEST')).flat() as [string, number, number, number][];
      assert.ok(events.some(([event, , , maxMs]) => event === 'command' && maxMs >= Math.floor(usec / 1000) - 1));
    }
}

test('Redis logs each command once', { skip: noReference }, async (t) => {
  const nodes = [await startReference(t, { directives })];
  await logsEachCommandOnce(nodes);
  await timesSlowScripts(nodes);
});

test('a single server logs each command once, also when its keys are on disk', async (t) => {
  const node = await startNode(t, { directives });
  await logsEachCommandOnce([node], async () => void (await node.call('DEBUG', 'RELOAD')));
  await timesSlowScripts([node]);
});

for (const count of [3, 4])
  longTest(`${count} nodes with a group log each command once`, async (t) => {
    const { nodes } = await startNodes(t, { count, directives: { ...directives, 'linearizable-keys': ['g', 'g:'] } });
    await logsEachCommandOnce(nodes);
    await timesSlowScripts(nodes);
  });

longTest('a script that is paused for other clients is logged with its whole time', async (t) => {
  const node = await startNode(t, { directives: { 'busy-reply-threshold': 10 } });
  const client = await node.connect();
  const script = 'local x for i = 1, 100000000 do x = i * 1.5 end';
  for (const isQueued of [false, true]) {
    await startAnew([node], 10_000);
    const began = performance.now();
    await (isQueued ? client.multi().get('a').eval(script, 0).exec() : client.eval(script, 0));
    const waitedUsec = 1000 * (performance.now() - began);
    const times = (await entriesOf([node])).filter(([, , , words]) => words[0] === 'eval').map(([, , usec]) => usec);
    assert.ok(
      times.length === 1 && times[0] > waitedUsec / 2 && times[0] <= waitedUsec,
      `${times} of ${waitedUsec} µs`,
    );
    assert.equal(await counted([node], 'get', 'calls'), Number(isQueued));
  }
});

test('a command that is usually fast is timed within a pipeline if it has much to do', async (t) => {
  const node = await startNode(t);
  const client = await node.connect();
  for (let i = 0; i < 20; i++) await client.sadd('set', ...Array.from({ length: 5000 }, (_, k) => `${i}:${k}`));
  await startAnew([node], 1000);
  await client.pipeline().spop('set').spop('set').spop('set', 90_000).exec();
  assert.ok((await entriesOf([node])).some(([, , , words]) => words.join(' ') === 'spop set 90000'));
});
