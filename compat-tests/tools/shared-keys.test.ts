// @isolation shared
/** Programs at the source and at the target of a following import write to the same keys. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { noRedis, noReference, startReference } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { follow, interrupt, PROMPT, passChecks, say } from './support.ts';

/** By key: what the source has at first, what a moved program then writes, and what the source writes after that. */
const CONFLICTS: Record<string, [before: string, moved: string, source: string]> = {
  hash: ['HSET hash a 1', 'HSET hash b 2', 'HSET hash c 3'],
  count: ['SET count 1', 'INCR count', 'INCRBY count 5'],
  list: ['RPUSH list a', 'RPUSH list b', 'LPOP list'],
  set: ['SADD set a', 'DEL set', 'SADD set b'],
  zset: ['ZADD zset 1 a', 'EXPIRE zset 900', 'ZADD zset 2 b'],
  fresh: ['PING', 'RPUSH fresh a', 'RPUSH fresh b'],
  entries: ['XADD entries 1 f v', 'XADD entries 2 f v', 'XADD entries 3 f v'],
  jobs: ['XADD jobs 1 f v; XGROUP CREATE jobs g 0', 'XREADGROUP GROUP g c STREAMS jobs >', 'XADD jobs 2 f v'],
  timed: ['HSET timed a 1 b 1; HEXPIRE timed 900 FIELDS 1 a', 'HDEL timed a', 'HSET timed c 1'],
  json: ['JSON.SET json $ {"a":1}', 'JSON.SET json $.b 2', 'JSON.SET json $.c 3'],
};

async function expectKept(scope: Scope, source: TestNode, target: TestNode, keys: string[]): Promise<void> {
  const step = (node: TestNode, i: number) => say(node, keys.map((key) => CONFLICTS[key][i]).join(';'));
  const redis = await target.connect();
  const dumps = () => Promise.all(keys.map((key) => redis.dumpBuffer(key)));
  await step(source, 0);
  const tool = follow(scope, source, target, '--scan');
  await tool.printed('up to date');
  await step(target, 1);
  const own = await dumps();
  await step(source, 2);
  await source.call('SET', 'other', 1);
  tool.signal('SIGINT');
  const { code, output } = await tool.exited();
  assert.deepEqual(await dumps(), own);
  assert.deepEqual(output.match(/\w+(?=": it has changed at both servers)/g)?.sort(), keys.toSorted());
  assert.match(output, /\nincomplete: .*\n$/);
  assert.deepEqual([code, await target.call('GET', 'other')], [1, '1']);
}

test("a change that is copied as a whole key does not replace a moved program's writes", async (t) => {
  await expectKept(t, await startNode(t), await startNode(t), ['hash']);
});

longTest('the same holds for every kind of change, and in a cluster', async (t) => {
  const [source, { nodes }] = await Promise.all([startNode(t), startNodes(t, { count: 3 })]);
  await expectKept(t, source, nodes[0], Object.keys(CONFLICTS));
});

longTest(
  "expiries, reads and keys of other databases are no moved program's writes",
  { skip: noReference },
  async (t) => {
    const [source, { nodes }] = await Promise.all([
      startReference(t, { directives: PROMPT }),
      startNodes(t, { count: 3 }),
    ]);
    const [target] = nodes;
    await say(source, 'SET both 1; XADD s 1 f v; XGROUP CREATE s g 0');
    const tool = follow(t, source, target, '--scan');
    await tool.printed('up to date');
    await say(target, 'DEL both; SELECT 1; SET count own');
    await source.call('DEL', 'both');
    for (let i = 0; i < 200; i++) {
      await say(
        source,
        `INCR count; INCR limit${i % 7}; PEXPIRE limit${i % 7} ${30 * (i % 11) + 1} NX
      HSET h f${i % 13} ${i}; HPEXPIRE h ${40 * (i % 9) + 1} FIELDS 1 f${i % 13}; HSET kept a 1 f${i} 1
      HPEXPIRE kept 150 FIELDS 1 f${i}; XADD s MAXLEN 5 * f v; XREADGROUP GROUP g c COUNT ${1 + (i % 3)} STREAMS s >`,
      );
      await say(target, 'SELECT 0; GET count; HGETALL h; XRANGE s - +');
      await sleep(i % 20 === 0 ? 300 : 10);
    }
    await interrupt(tool);
    await succeeds('compare', source.url, target.url, '--match', '[^c]*');
    assert.equal(await target.call('GET', 'count'), '200');
  },
);

longTest("--replace overwrites a moved program's writes", async (t) => {
  const [source, target] = await Promise.all([startNode(t), startNode(t)]);
  const tool = follow(t, source, target, '--replace');
  await tool.printed('up to date');
  await say(target, 'HSET h a 1');
  await say(source, 'HSET h b 2');
  await interrupt(tool);
  await succeeds('compare', source.url, target.url);
});

longTest('a replica repeats commands, so that the writes at both servers count', { skip: noRedis }, async (t) => {
  const [source, target] = await Promise.all([startRedis(t, { directives: PROMPT }), startNode(t)]);
  const tool = follow(t, source, target);
  await tool.printed('up to date');
  await say(source, 'HSET h a 1; SET k older');
  await passChecks(source, target, 'mark');
  assert.equal(await target.call('GET', 'k'), 'older');
  await say(target, 'HSET h b 2; SET k moved; INCR n');
  await sleep(1000);
  await say(source, 'HSET h c 3; SET k newer; INCR n');
  await interrupt(tool);
  assert.deepEqual([await target.call('MGET', 'k', 'n'), await target.call('HLEN', 'h')], [['newer', '2'], 3]);
  assert.match(tool.log, /\ncomplete: .*the older may have won\n$/);
});
