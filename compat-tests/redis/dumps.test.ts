// @isolation shared
// Gramme restores what redis-server dumps, and the other way round: values of all types, small and large, with any
// bytes.

import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { cases, scaledTest, test } from '../../src/sim/effort.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { noRedis, noReference, startReference } from '../harness/releases.ts';
import { parseReply, type Reply, textOf } from '../harness/reply.ts';
import { asDoubles, withoutFields } from '../harness/sequences/normalise.ts';
import { startNode, startRedis } from '../harness/start.ts';

type Command = readonly (string | Buffer)[];

const NUMBERS = [
  '0',
  '127',
  '128',
  '-1',
  '-4096',
  '4096',
  '32768',
  '-32769',
  '8388608',
  '-2147483649',
  '9223372036854775807',
];
const STRINGS = ['', '007', '-0', '1.5', 'a\x00b\xff\r\n', 'x'.repeat(64), 'yz'.repeat(2500), 'w'.repeat(70_000)];
const ODD = [...NUMBERS, ...STRINGS].map((s) => Buffer.from(s, 'latin1'));
const many = (n: number) => Array.from({ length: n }, (_, i) => `member ${i * 7919}`);

/** Commands that write each value, and a command that reads it. */
const VALUES: Record<string, [write: Command[], ...read: Command[]]> = {
  string: [[['SET', 'k', 'v'.repeat(1000)]], ['GET', 'k']],
  list: [[['RPUSH', 'k', 'a', '1']], ['LRANGE', 'k', '0', '-1']],
  'list of odd ones': [[['RPUSH', 'k', ...ODD]], ['LRANGE', 'k', '0', '-1']],
  'long list': [[['RPUSH', 'k', ...many(5000)]], ['LRANGE', 'k', '0', '-1']],
  hash: [[['HSET', 'k', 'f', 'v', 'g', '12']], ['HGETALL', 'k'], ['OBJECT', 'ENCODING', 'k']],
  'hash of odd ones': [[['HSET', 'k', ...ODD.flatMap((f) => [f, f])]], ['HLEN', 'k'], ['HMGET', 'k', ...ODD]],
  'large hash': [[['HSET', 'k', ...many(5000).flatMap((f) => [f, 'v'])]], ['HLEN', 'k'], ['HMGET', 'k', ...many(5000)]],
  'set of integers': [[['SADD', 'k', '5', '-70000', '3']], ['SMEMBERS', 'k'], ['OBJECT', 'ENCODING', 'k']],
  'set of odd ones': [[['SADD', 'k', ...ODD]], ['SCARD', 'k'], ['SMISMEMBER', 'k', ...ODD]],
  'sorted set': [[['ZADD', 'k', '1.5', 'a', '-inf', 'b', '3', 'c']], ['ZRANGE', 'k', '0', '-1', 'WITHSCORES']],
  'large sorted set': [
    [['ZADD', 'k', ...many(3000).flatMap((m, i) => [String(i / 7), m])]],
    ['ZRANGE', 'k', '0', '-1', 'WITHSCORES'],
  ],
  HyperLogLog: [[['PFADD', 'k', ...many(3000)]], ['GET', 'k'], ['PFCOUNT', 'k']],
  stream: [
    [
      ...many(250).map((m, i) => ['XADD', 'k', `${i + 1}-5`, i % 9 ? 'f' : 'g', m, ...(i % 7 ? [] : ['h', '5'])]),
      ['XADD', 'k', '18446744073709551615-1', 'f', 'v'],
      ['XDEL', 'k', '7-5', '130-5', '18446744073709551615-1'],
      ['XTRIM', 'k', 'MAXLEN', '200'],
      ['XGROUP', 'CREATE', 'k', 'g', '0'],
      ['XGROUP', 'CREATE', 'k', 'empty', '$'],
      ['XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', '5', 'STREAMS', 'k', '>'],
      ['XREADGROUP', 'GROUP', 'g', 'd', 'COUNT', '3', 'STREAMS', 'k', '>'],
      ['XGROUP', 'CREATECONSUMER', 'k', 'g', 'idle'],
    ],
    ['XINFO', 'STREAM', 'k', 'FULL', 'COUNT', '0'],
    ['XREADGROUP', 'GROUP', 'g', 'c', 'COUNT', '2', 'STREAMS', 'k', '>'],
  ],
  'empty stream': [
    [
      ['XADD', 'k', '5-5', 'f', 'v'],
      ['XDEL', 'k', '5-5'],
    ],
    ['XINFO', 'STREAM', 'k'],
  ],
};

/** Left out of the comparison: Redis's count of a stream's internal nodes depends on its history. */
function withoutNodes(reply: Reply): Reply {
  if (!('items' in reply) || reply.items === null) return reply;
  const names = reply.items.map(textOf);
  return { ...reply, items: reply.items.filter((_, i) => !names[i - 1]?.startsWith('radix-tree')).map(withoutNodes) };
}

/** Dumps have the format of Redis 7.0, which lacks these, and so may the installed Redis. */
const withoutLater = withoutFields(
  'active-time',
  'nacked-count',
  'idmp-duration',
  'idmp-maxsize',
  'pids-tracked',
  'iids-tracked',
  'iids-added',
  'iids-duplicates',
);

/** `npm test` has one value of each type. */
const USUAL = ['string', 'list of odd ones', 'hash', 'set of integers', 'sorted set', 'empty stream'];

scaledTest('dumps work in both directions', { skip: noRedis }, async (t) => {
  const servers = [await startRedis(t), await startNode(t)];
  const connections = await Promise.all(servers.map((s) => RawConnection.connect(s.host, s.port)));
  try {
    const known = await Promise.all(connections.map((c) => c.send(['COMMAND', 'LIST'])));
    for (const name of cases(
      USUAL,
      Object.keys(VALUES).filter((name) => !USUAL.includes(name)),
    )) {
      const [writes, ...reads] = VALUES[name];
      if (known.some((list) => !list.includes(`\r\n${String(writes[0][0]).toLowerCase()}\r\n`))) continue;
      for (const [from, to] of [connections, [...connections].reverse(), [connections[1], connections[1]]]) {
        await t.test(`${name} from ${from === connections[0] ? 'redis-server' : 'gramme'}`, async () => {
          const run = async (c: RawConnection, command: Command) =>
            asDoubles(withoutLater(withoutNodes(parseReply(await c.send(command)))));
          for (const command of [['FLUSHALL'], ...writes]) await from.send(command);
          const dump = Buffer.from(textOf(await run(from, ['DUMP', 'k'])), 'latin1');
          const wanted: Reply[] = [];
          for (const command of reads) wanted.push(await run(from, command));
          await to.send(['FLUSHALL']);
          assert.equal(await to.send(['RESTORE', 'k', '0', dump]), '+OK\r\n');
          for (const [i, command] of reads.entries()) assert.deepEqual(await run(to, command), wanted[i]);
        });
      }
    }
  } finally {
    for (const c of connections) await c.close();
  }
});

test('producers and entries that were given back go to Redis 8 and return', { skip: noReference }, async (t) => {
  const [ours, theirs] = [await (await startNode(t)).connect(), await (await startReference(t)).connect()];
  const add = (to: Redis, name: string) => to.call('XADD', 'k', 'IDMP', 'p', name, '*', 'f', 'v') as Promise<string>;
  await ours.call('XGROUP', 'CREATE', 'k', 'g', '0', 'MKSTREAM');
  await ours.call('XCFGSET', 'k', 'IDMP-DURATION', 900);
  const ids = [await add(ours, 'a'), await add(ours, 'b'), await add(ours, 'c')];
  await ours.call('XREADGROUP', 'GROUP', 'g', 'me', 'STREAMS', 'k', '>');
  await ours.call('XNACK', 'k', 'g', 'FATAL', 'IDS', 2, ids[2], ids[0]);
  for (const [from, to] of [
    [ours, theirs],
    [theirs, ours],
  ]) {
    await to.restore('k', 0, await from.dumpBuffer('k'), 'REPLACE');
    assert.deepEqual(await to.call('XINFO', 'STREAM', 'k', 'FULL'), await from.call('XINFO', 'STREAM', 'k', 'FULL'));
    assert.equal(await add(to, 'b'), ids[1]);
  }
  const claimed = await ours.call('XREADGROUP', 'GROUP', 'g', 'you', 'CLAIM', 60_000, 'STREAMS', 'k', '>');
  assert.deepEqual(JSON.stringify(claimed).match(/\d+-\d+/g), [ids[2], ids[0]]);
});
