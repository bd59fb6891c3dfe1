// @isolation shared
/** A target tells the tool of every key that a program changes, and of no other. */
import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { hash52 } from '../../src/base/hash.ts';
import { PROGRAM_WRITES } from '../../src/connection/subscriptions.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { varied } from '../../src/sim/world/random.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { write } from './random-writes.ts';

const reportOf = (key: string) => String(hash52(key));

async function connectAsTool(node: TestNode): Promise<Redis> {
  const redis = await node.connect();
  await redis.call('DYNAMO', 'ALLKEYS');
  return redis;
}

/** Returns the set into which the reports go. */
async function listen(redis: Redis): Promise<Set<string>> {
  const heard = new Set<string>();
  redis.on('smessage', (_, message: string) => {
    for (const hash of message.split(' ')) heard.add(hash);
  });
  await redis.ssubscribe(PROGRAM_WRITES);
  return heard;
}

async function dumpsOf(redis: Redis): Promise<Map<string, string>> {
  const keys = (await redis.keysBuffer('*')).filter((key) => /^\w+$/.test(key.latin1Slice())).map(String);
  const dumps = await Promise.all(keys.map((key) => redis.dumpBuffer(key)));
  return new Map(keys.map((key, i) => [key, dumps[i]?.toString('hex')]));
}

test('only the tool hears which keys are written', async (t) => {
  const node = await startNode(t);
  const ordinary = await node.connect();
  const heard = [await listen(ordinary), await listen(await connectAsTool(node))];
  await node.call('SET', 'k', 'v');
  await eventually(async () => assert.deepEqual([...heard[1]], [reportOf('k')]));
  await ordinary.ping();
  assert.equal(heard[0].size, 0);
});

test("an expiry that a program's read finds is no write of that program", async (t) => {
  const node = await startNode(t);
  const [tool, program] = [await connectAsTool(node), await node.connect()];
  const heard = await listen(await connectAsTool(node));
  for (let i = 0; i < 10; i++) {
    await tool.set('brief', 'v', 'PX', 5);
    while ((await program.get('brief')) !== null);
  }
  await program.set('k', 'v');
  await eventually(async () => assert.ok(heard.has(reportOf('k'))));
  assert.deepEqual([...heard], [reportOf('k')]);
});

const GROUP = { 'linearizable-keys': 'g h z' };
const TARGETS: Record<string, (scope: Scope) => Promise<readonly TestNode[]>> = {
  'one node': async (scope) => [await startNode(scope)],
  'three nodes': async (scope) => (await startNodes(scope, { count: 3 })).nodes,
  'five nodes with a group': async (scope) => (await startNodes(scope, { count: 5, directives: GROUP })).nodes,
};

for (const [name, startTarget] of Object.entries(TARGETS))
  longTest(`${name}: the tool hears of all writes of programs, and of none of its own`, async (t) => {
    const nodes = await startTarget(t);
    const heard = await listen(await connectAsTool(nodes[0]));
    const [tool, program] = [await connectAsTool(nodes[0]), await nodes.at(-1)!.connect()];
    const random = new Prng(varied(1));
    await Promise.all([write(tool, random, 300), write(await connectAsTool(nodes.at(-1)!), new Prng(varied(2)), 300)]);
    await program.set('first', 'v');
    await eventually(async () => assert.deepEqual([...heard], [reportOf('first')]));

    let changes = 0;
    for (let round = 0, before = await dumpsOf(program); round < 150; round++) {
      const deadlines = await Promise.all([...before.keys()].map((key) => program.pttl(key)));
      const brief = [...before.keys()].filter((_, i) => deadlines[i] !== -1 && deadlines[i] < 60_000);
      heard.clear();
      await write(program, random, 2);
      const after = await dumpsOf(program);
      const hasChanged = (key: string) => before.get(key) !== after.get(key) && !brief.includes(key);
      const changed = [...new Set([...before.keys(), ...after.keys()])].filter(hasChanged);
      const unreported = () => changed.filter((key) => !heard.has(reportOf(key)));
      await eventually(async () => assert.deepEqual(unreported(), [], `round ${round}`));
      changes += changed.length;
      before = after;
    }
    assert.ok(changes > 100, `${changes} keys have changed`);
  });
