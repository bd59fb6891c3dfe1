// @isolation shared
/** `gramme compare` names every kind of difference, and nothing that an import is known to change. */
import assert from 'node:assert/strict';
import { longTest, test } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { ALL_RELEASES } from '../harness/releases.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { fails, runHere, succeeds } from '../harness/tool-here.ts';
import { linesOf } from './random-writes.ts';
import { follow, interrupt, PROMPT } from './support.ts';

const LATER = Date.now() + 9_000_000;
const library = (name: string, result: number) =>
  `#!lua name=${name}\nredis.register_function('${name}', function() return ${result} end)`;

async function say(node: TestNode, lines: string): Promise<void> {
  for (const line of linesOf(lines)) await node.call(...(line.split(' ') as [string]));
}

const JOBS = 'XADD K 1-1 f v; XADD K 2-1 f v; XGROUP CREATE K g 0; XREADGROUP GROUP g a COUNT 1 STREAMS K >';
const VALUE = 'differs in its value';
const GROUPS = 'differs in its consumer groups';

/** The commands at both servers, a further one at the target, and the report. K stands for the row's key. */
const DIFFERENCES = [
  ['SET K 1', 'DEL K', 'is missing at the target'],
  ['DEL K', 'SET K 1', 'is missing at the source'],
  ['RPUSH K 1', 'SET K 1', 'is a list at the source, and a string at the target'],
  ['SET K 1', 'SET K 01', VALUE],
  ['PFADD K a', 'PFADD K b', VALUE],
  ['RPUSH K a b', 'LMOVE K K LEFT RIGHT', VALUE],
  ['RPUSH K ab c', 'DEL K; RPUSH K a bc', VALUE],
  ['SADD K a b', 'SREM K a', VALUE],
  ['HSET K a 1 b 2', 'HSET K a 2 b 1', VALUE],
  ['ZADD K 0.1 a', 'ZADD K 0.10000000000000002 a', VALUE],
  ['SET K 1', `PEXPIREAT K ${LATER}`, 'differs in its TTL'],
  [`SET K 1 PXAT ${LATER}`, `PEXPIREAT K ${LATER + 1}`, 'differs in its TTL'],
  ['HSET K a 1', `HPEXPIREAT K ${LATER} FIELDS 1 a`, 'differs in the TTLs of its fields'],
  [JOBS, 'XDEL K 1-1', VALUE],
  [JOBS, 'XSETID K 3-1', 'differs in its last id'],
  [JOBS, 'XACK K g 1-1', GROUPS],
  [JOBS, 'XCLAIM K g b 0 1-1 JUSTID', GROUPS],
  [JOBS, 'XCLAIM K g a 0 1-1', GROUPS],
  [JOBS, 'XGROUP SETID K g 2-1', GROUPS],
  [JOBS, 'XGROUP CREATE K h 0', GROUPS],
  ['JSON.SET K $ {"a":[1]}', 'JSON.SET K $.a[0] 1.0', VALUE],
  ['BF.ADD K a', 'BF.ADD K b', VALUE],
];

test('each kind of difference is named, by a user who may not write', async (t) => {
  const servers = [await startNode(t), await startNode(t)];
  const [source, target] = servers;
  const at = (lines: string, i: number) => lines.replaceAll(/\bK\b/g, `k${i}`);
  for (const server of servers) {
    for (const [i, [both]] of DIFFERENCES.entries()) await say(server, at(both, i));
    await say(server, 'SELECT 3; SET elsewhere 1; SELECT 0');
    await server.call('FUNCTION', 'LOAD', library('one', 1));
  }
  await succeeds('compare', source.url, target.url);

  for (const [i, [, change]] of DIFFERENCES.entries()) await say(target, at(change, i));
  await say(target, 'SELECT 3; INCR elsewhere; SELECT 0');
  for (const server of servers) await server.call('ACL', 'SETUSER', 'default', '-@write');
  const { code, out } = await runHere('compare', source.url, target.url, '--match', '[ke]*', '--json');
  assert.equal(code, 1);
  const { differences, list } = JSON.parse(out);
  const expected = [...DIFFERENCES.map(([, , how], i) => `0 k${i} ${how}`), `3 elsewhere ${VALUE}`];
  assert.deepEqual(
    list.map(({ db, name, how }: Record<string, string>) => `${db} ${name} ${how}`).sort(),
    expected.sort(),
  );
  assert.equal(differences, expected.length);
  await succeeds('compare', source.url, target.url, '--match', 'other*');
  await say(source, 'ACL SETUSER default +@write; FLUSHALL; ACL SETUSER default -function');
  await say(target, 'ACL SETUSER default +@write; FLUSHALL');
  await fails(/the libraries can't be compared/, 'compare', source.url, target.url);
});

longTest('libraries, indexes, aliases and the later pages of a value are compared', async (t) => {
  const [source, target] = [await startNode(t), await startNode(t)];
  for (const [i, server] of [source, target].entries()) {
    for (const code of [library('same', 1), library('changed', i), library(`only${i}`, 1)])
      await server.call('FUNCTION', 'LOAD', code);
    await say(server, `FT.CREATE same SCHEMA f TAG; FT.CREATE changed SCHEMA f${i} TAG; FT.CREATE named SCHEMA f TAG`);
    await say(server, `FT.ALIASADD alias${i} named`);
    await say(server, `SETRANGE string 2000000 ${i}`);
    await server.call('RPUSH', 'list', ...Array(5000).fill('x'), i);
  }
  const { code, out } = await runHere('compare', source.url, target.url);
  assert.equal(code, 1);
  for (const key of ['string', 'list']) assert.ok(out.includes(`"${key}" ${VALUE}`), out);
  assert.deepEqual(
    out
      .split('\n')
      .filter((line) => line.startsWith('the '))
      .sort(),
    [
      'the library "changed" differs in its code',
      'the library "only0" is missing at the target',
      'the library "only1" is missing at the source',
      'the search index "changed" differs in its definition',
      'the search index "named" differs in its aliases',
    ],
  );
});

longTest(
  'a key that keeps changing is no difference while an import follows',
  { skip: ALL_RELEASES[0].skip },
  async (t) => {
    const [source, target] = [await startRedis(t, { directives: PROMPT }), await startNode(t)];
    const tool = follow(t, source, target);
    await tool.printed('up to date');
    const redis = await source.connect();
    let count = 0;
    const writer = setInterval(() => redis.multi().incr('counter').set(`new${count++}`, 1, 'PX', 500).exec(), 20);
    await succeeds('compare', source.url, target.url).finally(() => clearInterval(writer));
    await interrupt(tool);
  },
);

longTest('a node that is cut off proves nothing, so another one is read', async (t) => {
  const [cluster, copy] = [await startNodes(t, { mode: 'process', count: 3 }), await startNode(t)];
  const [alone, other, third] = cluster.nodes;
  await cluster.cut([alone]);
  await cluster.settled();
  await other.call('SET', 'k', 1);
  await fails(/"k" is missing at the target/, 'compare', alone.url, copy.url);
  await Promise.all([other.kill(), third.kill()]);
  await fails(/does not reach 2 of the 3 members/, 'compare', alone.url, copy.url);
  await fails(/does not reach 2 of the 3 members/, 'import', alone.url, ...copy.at);
  await fails(/does not reach 2 of the 3 members/, 'export', `${alone.directory}/dump.rdb`, ...alone.at);
});
