// @isolation shared
/** A consumer group keeps its progress on every way through Redis's format, or the tool names the group. */

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { addressIn } from '../../src/cli/client/node-options.ts';
import { KeyReader, login } from '../../src/cli/copy/key-reader.ts';
import { TargetWriter } from '../../src/cli/copy/target-writer.ts';
import { framePayload } from '../../src/rdb/encoding.ts';
import { longTest, test, tieredTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { noRedis, releaseCases } from '../harness/releases.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { fails, runHere, succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { follow, interrupt, say } from './support.ts';

/** Returns the ids of the entries that a group has yet to get, and delivers them. */
async function newIds(node: TestNode, key: string, group: string): Promise<string> {
  const redis = await node.connect({ protocol: 2 });
  const reply = await redis.call('XREADGROUP', 'GROUP', group, 'me', 'STREAMS', key, '>');
  return ((reply as [string, string[][]][] | null)?.[0][1] ?? []).map(([id]) => id).join();
}

const dumpOf = async (node: TestNode, key: string) => (await node.connect()).dumpBuffer(key);

test('a stream that is restored in time slices delivers no entry again', async (t) => {
  const node = await startNode(t);
  await say(node, `XADD k 1 f ${'v'.repeat(200_000)}; XGROUP CREATE k g $; XADD k 2 f v`);
  await node.call('RESTORE', 'copy', 0, await dumpOf(node, 'k'));
  assert.equal(await newIds(node, 'copy', 'g'), '2-0');
});

const NAMED = /^"k": the copy delivers entries again .*: "g", "h"$/m;
/** What the groups g, h and all have yet to get in the stream of `withLateEntries`, and in a copy for Redis. */
const EXACT = ['2-0,4-0,6-0', '3-0,5-0,6-0', '6-0'];
const REWOUND = ['2-0,3-0,4-0,5-0,6-0', '3-0,4-0,5-0,6-0', '6-0'];

const waitingIn = (node: TestNode, key = 'k') => Promise.all(['g', 'h', 'all'].map((one) => newIds(node, key, one)));

/** Starts a cluster whose stream k has been written and read on both sides of a network partition. */
async function withLateEntries(scope: Scope, mode: 'embedded' | 'process' = 'embedded') {
  const cluster = await startNodes(scope, { count: 2, mode });
  const [a, b] = cluster.nodes;
  await say(a, 'XADD k 1 f v; XGROUP CREATE k g $; XGROUP CREATE k h $');
  await cluster.cut([a]);
  await cluster.settled();
  await say(a, 'XADD k 3 f v; XADD k 5 f v; XREADGROUP GROUP g c STREAMS k >; XACK k g 3');
  await say(b, 'XADD k 2 f v; XADD k 4 f v; XREADGROUP GROUP h c STREAMS k >');
  await cluster.heal();
  await cluster.converged();
  await say(a, 'XGROUP CREATE k all $; XADD k 6 f v');
  return cluster;
}

longTest('late entries stay late between Grammes, and an export names their groups', async (t) => {
  const [{ nodes }, target] = await Promise.all([withLateEntries(t), startNode(t)]);
  const [a, b] = nodes;
  await a.call('RESTORE', 'copy', 0, await dumpOf(b, 'k'));
  await succeeds('import', a.url, ...target.at);
  await succeeds('compare', b.url, target.url);
  assert.deepEqual([await waitingIn(b, 'copy'), await waitingIn(target)], [EXACT, EXACT]);

  const file = join(temporaryDirectory(t), 'dump.rdb');
  await fails(NAMED, 'export', file, ...a.at);
  await succeeds('import', file, '--replace', ...target.at);
  assert.deepEqual(await waitingIn(target), REWOUND);
});

longTest('a backup keeps late entries late', async (t) => {
  const [cluster, target] = await Promise.all([withLateEntries(t, 'process'), startNode(t)]);
  const backup = join(temporaryDirectory(t), 'backup');
  await succeeds('backup', backup, '--cluster', ...cluster.node(0).at);
  await succeeds('restore', backup, ...target.at);
  assert.deepEqual(await waitingIn(target), EXACT);
});

longTest('a stream that is read in pages or written in parts loses no late entry, and is named', async (t) => {
  const [{ nodes }, target] = await Promise.all([withLateEntries(t), startNode(t)]);
  const connect = async ({ url }: TestNode) => {
    const connection = await login(addressIn(url)!);
    atEnd(t, () => connection.drop());
    return connection;
  };
  const ways = [
    [nodes[0], 'pages'],
    [nodes[1], 'pages'],
    [nodes[0], 'parts'],
  ] as const;
  for (const [source, way] of ways) {
    const [from, to] = await Promise.all([source, target].map(connect));
    const lines: string[] = [];
    const writer = new TargetWriter(to, true, null, (line) => lines.push(line));
    if (way === 'parts') writer.wholeBytes = 0;
    await writer.writeAll(new KeyReader(from, way === 'pages' ? 1 : undefined).readAll());
    await writer.pipeline.idle();
    assert.match(lines.join('\n'), NAMED, way);
    assert.deepEqual([writer.summary()['failed'], await waitingIn(target)], [1, REWOUND], way);
  }
});

longTest('a comparison sees late entries, and other clients get the usual XINFO', async (t) => {
  const [{ nodes }, target] = await Promise.all([withLateEntries(t), startNode(t)]);
  await succeeds('import', nodes[0].url, ...target.at);
  await say(target, 'XGROUP SETID k g 5; XGROUP SETID k h 4');
  for (const node of nodes) {
    await fails(/"k" differs in its consumer groups/, 'compare', node.url, target.url);
    assert.doesNotMatch(JSON.stringify(await node.call('XINFO', 'GROUPS', 'k')), /rewound/);
  }
});

longTest('a damaged trailer is refused', async (t) => {
  const node = await startNode(t);
  await say(node, 'XADD k 1 f v; XGROUP CREATE k g 0');
  const value = (await dumpOf(node, 'k')).subarray(0, -10);
  // A trailer has the two parts of an id, a count, and ranks.
  for (const trailer of [[1], [1, 0, 1, 1], [1, 0, 2, 0], [1, 0, 1, 0, 0]]) {
    const payload = framePayload((w) => w.bytes(Buffer.concat([value, Buffer.from(trailer)])));
    await assert.rejects(node.call('RESTORE', 'copy', 0, payload), /Bad data format/);
  }
});

for (const { name, program, skip } of releaseCases('long'))
  tieredTest(`${name} refuses a dump with late entries, and gets the stream from the tool`, { skip }, async (t) => {
    const [cluster, redis] = await Promise.all([withLateEntries(t), startRedis(t, { program })]);
    const { code, said } = await runHere('import', cluster.node(0).url, ...redis.at);
    assert.match(said, NAMED);
    assert.deepEqual([code, await waitingIn(redis)], [1, REWOUND]);
    const restore = async () => redis.call('RESTORE', 'copy', 0, await dumpOf(cluster.node(0), 'k'));
    await assert.rejects(restore(), /DUMP payload version or checksum are wrong/);
    await waitingIn(cluster.node(0));
    await restore();
    assert.deepEqual(await waitingIn(redis, 'copy'), ['', '', '']);
  });

longTest('a following import is complete only if it ends with exact groups', { skip: noRedis }, async (t) => {
  const [cluster, early, late, gramme] = await Promise.all([
    withLateEntries(t),
    startRedis(t),
    startRedis(t),
    startNode(t),
  ]);
  const source = cluster.node(0);
  const [first, ...others] = [early, late, gramme].map((target) => follow(t, source, target));
  for (const tool of [first, ...others]) await tool.printed('up to date');
  first.signal('SIGINT');
  const { code, output } = await first.exited();
  assert.match(output, NAMED);
  assert.match(output, /\nincomplete: .*\n$/);
  assert.equal(code, 1);

  await say(source, 'XREADGROUP GROUP g c COUNT 1 STREAMS k >');
  await eventually(() => succeeds('compare', source.url, gramme.url));
  await waitingIn(source);
  for (const tool of others) await interrupt(tool);
  for (const target of [late, gramme]) await succeeds('compare', source.url, target.url);
});

longTest('entries with one id get the next ids in a dump, and groups follow the entries that make way', async (t) => {
  const [cluster, target] = await Promise.all([startNodes(t, { count: 3 }), startNode(t)]);
  const [a, b, c] = cluster.nodes;
  await cluster.cut([a]);
  await cluster.cut([b]);
  await cluster.settled();
  for (const node of [a, b, c]) await say(node, 'XADD three 1 f v');
  for (const node of [a, b]) await say(node, 'XADD top 1 f v; XADD middle 1 f v; XADD taken 1 f v');
  await say(a, 'XADD middle 2 f v; XADD taken 1-1 f third; XADD taken 1-2 f v');
  await cluster.heal();
  await cluster.converged();
  await say(a, 'XGROUP CREATE taken g 0; XREADGROUP GROUP g c COUNT 3 STREAMS taken >; XACK taken g 1');
  await succeeds('import', a.url, ...target.at);
  const claimed = await target.call('XAUTOCLAIM', 'taken', 'g', 'd', 0, 0);
  assert.deepEqual((claimed as unknown[])[1], [['1-2', ['f', 'third']]]);
  assert.equal(await newIds(target, 'taken', 'g'), '1-3');
  for (const [key, ids] of Object.entries({ three: '1-0,1-1,1-2', top: '1-0,1-1', middle: '1-0,1-1,2-0' })) {
    await target.call('XGROUP', 'CREATE', key, 'g', 0);
    assert.equal(await newIds(target, key, 'g'), ids);
  }
});
