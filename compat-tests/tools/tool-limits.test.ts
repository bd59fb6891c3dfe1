// @isolation shared
/** The tools against the limits of a server: all keys arrive, in parts if need be, or the tool fails and says why. */

import assert from 'node:assert/strict';
import * as net from 'node:net';
import { join } from 'node:path';
import type { Redis } from 'ioredis';
import { ToolConnection } from '../../src/cli/client/connection.ts';
import { KeyReader } from '../../src/cli/copy/key-reader.ts';
import { TargetWriter } from '../../src/cli/copy/target-writer.ts';
import type { Directives } from '../../src/index.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { contents } from '../harness/contents.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { noRedis } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { fails, succeeds } from '../harness/tool-here.ts';
import { FEW_PARTITIONS, onDisk } from './support.ts';

const FAR = Date.now() + 3_600_000;

interface Node {
  redis: Redis;
  port: string;
}

const connected = async (server: TestNode): Promise<Node> => ({
  redis: await server.connect(),
  port: String(server.port),
});
const node = async (scope: Scope, more: Directives = {}) =>
  connected(await startNode(scope, { directives: { ...FEW_PARTITIONS, ...more } }));
const diskNode = (scope: Scope, more: Directives = {}) => node(scope, { ...onDisk(), ...more });

async function run(redis: Redis, commands: (string | number | Buffer)[][]): Promise<void> {
  await Promise.all(commands.map(([name, ...args]) => redis.call(String(name), ...args)));
}

/** Keys of all types, each of which has about `count` times `bytes`. */
async function fill(redis: Redis, count: number, bytes: number, hasFieldTtls = true): Promise<void> {
  const words = Array.from({ length: count }, (_, i) => `${i}`.padEnd(bytes, '\xfc'));
  await run(redis, [
    ['SET', 'string', words.join(''), 'PXAT', FAR],
    ['RPUSH', 'list', ...words, words[0]],
    ['PEXPIREAT', 'list', FAR],
    ['SADD', 'set', ...words],
    ['ZADD', 'zset', '-inf', 'low', ...words.flatMap((word, i) => [i / 3, word])],
    ['HSET', 'hash', ...words.flatMap((word, i) => [i, word])],
    ...(hasFieldTtls ? [['HPEXPIREAT', 'hash', FAR, 'FIELDS', count - 1, ...[...words.keys()].slice(1)]] : []),
    ...words.map((word, i) => ['XADD', 'stream', `${i + 1}-1`, 'f', word]),
    ['XGROUP', 'CREATE', 'stream', 'workers', 0],
    ['XGROUP', 'CREATE', 'stream', 'late', '$'],
    ['XGROUP', 'CREATECONSUMER', 'stream', 'late', 'idle'],
    ['XREADGROUP', 'GROUP', 'workers', 'ann', 'COUNT', 3, 'STREAMS', 'stream', '>'],
    ['XREADGROUP', 'GROUP', 'workers', 'bob', 'COUNT', 3, 'STREAMS', 'stream', '>'],
    ['XCLAIM', 'stream', 'workers', 'ann', 0, '6-1'],
    // these stay pending
    ['XTRIM', 'stream', 'MINID', '2-1'],
    ['XDEL', 'stream', '4-1', `${count}-1`],
  ]);
}

/** With what the stream would deliver next. */
async function allOf({ redis }: Node): Promise<unknown> {
  const info = (await redis.xinfo('STREAM', 'stream')) as string[];
  const facts = ['last-generated-id', 'max-deleted-entry-id', 'entries-added'].map((x) => info[info.indexOf(x) + 1]);
  await redis.copy('stream', 'next');
  const next = await redis.xreadgroup('GROUP', 'workers', 'cy', 'COUNT', 1, 'STREAMS', 'next', '>');
  await redis.del('next');
  return [await contents(redis), facts, next];
}

/** Paths of a backup and of a snapshot. */
async function saved({ port }: Node): Promise<{ backup: string; snapshot: string }> {
  const [backup, snapshot] = ['backup', 'dump.rdb'].map((name) => join(freshDirectory(), name));
  await succeeds('backup', backup, '--port', port);
  await succeeds('export', snapshot, '--allow-missing', 'siblings', '--port', port);
  return { backup, snapshot };
}

/** Reads each collection in pages, and writes it in parts. */
async function copyInParts(from: Node, to: Node): Promise<void> {
  const open = ({ port }: Node) =>
    ToolConnection.to({ host: '127.0.0.1', port: Number(port), isSecure: false }, undefined, 0, true);
  const [source, target] = [await open(from), await open(to)];
  const call = (...args: string[]) => {
    assert.ok(args[0] !== 'DUMP' || args[1] === 'string', `DUMP ${args[1]}`);
    return source.call(...args);
  };
  try {
    const writer = new TargetWriter(target, false, null, assert.fail);
    writer.wholeBytes = 0;
    await writer.writeAll(new KeyReader({ call }, 0).readAll());
    await writer.pipeline.idle();
  } finally {
    source.close();
    target.close();
  }
}

test('keys of all types are read in pages and written in parts', async (t) => {
  const [from, to] = [await node(t), await node(t)];
  await fill(from.redis, 40, 8);
  await copyInParts(from, to);
  assert.deepEqual(await allOf(to), await allOf(from));
});

test('restore --match brings back the keys that match, and fails if there is none', async (t) => {
  const { redis, port } = await diskNode(t);
  const binary = Buffer.from([255, 42]);
  await redis.mset('user:7', 'old', 'user:8', 'old', 'grüß', 'x', 'other', 'x', binary, 'x', Buffer.of(255, 1), 'x');
  const backup = join(freshDirectory(), 'backup');
  await succeeds('backup', backup, '--port', port);
  await run(redis, [['FLUSHALL'], ['SET', 'user:8', 'new']]);
  const restore = ['restore', backup, '--port', port];
  await succeeds(...restore, '--match', 'user:*', '--match', 'grü*', '--match', '\\xff\\x2a');
  assert.deepEqual(await redis.mget('user:7', 'user:8', 'grüß', binary), ['old', 'new', 'x', 'x']);
  assert.equal(await redis.dbsize(), 4);
  await fails(/--match "nobody": no key/, ...restore, '--replace', '--match', 'user:8', '--match', 'nobody');
  assert.equal(await redis.get('user:8'), 'old');
});

longTest('keys of Redis are read in pages and written in parts, and back', { skip: noRedis }, async (t) => {
  const [from, ours, back] = [
    await connected(await startRedis(t)),
    await node(t),
    await connected(await startRedis(t)),
  ];
  await fill(from.redis, 2100, 70, false);
  await copyInParts(from, ours);
  await copyInParts(ours, back);
  for (const copy of [ours, back]) assert.deepEqual(await allOf(copy), await allOf(from));
});

longTest('keys go into a server that takes only short commands', async (t) => {
  const from = await diskNode(t);
  await fill(from.redis, 1200, 500);
  await from.redis.append('string', 'x'.repeat(1_000_000));
  const { backup, snapshot } = await saved(from);
  const expected = await allOf(from);
  const limits: Directives[] = [
    { 'client-query-buffer-limit': '1mb' },
    { 'maxmemory-clients': '1mb' },
    { 'client-query-buffer-limit': '1mb', 'linearizable-keys': 'all s l h z' },
  ];
  for (const limit of limits)
    for (const tool of [
      ['restore', backup],
      ['import', snapshot],
      ['import', `redis://127.0.0.1:${from.port}`],
    ]) {
      const to = await node(t, limit);
      await succeeds(...tool, '--port', to.port);
      await to.redis.config('SET', 'maxmemory-clients', '0');
      if (limit['linearizable-keys'] === undefined) assert.deepEqual(await allOf(to), expected);
      else assert.deepEqual(await contents(to.redis), await contents(from.redis));
    }
});

longTest('a limit that keys can not pass is named, and nothing is left in part', async (t) => {
  const from = await diskNode(t);
  const long = 'x'.repeat(1_100_000);
  await run(from.redis, [
    ['SET', 'string', long],
    ['RPUSH', 'list', 'a', 'b', long],
    ...['one', 'two', 'three'].map((value) => ['DSET', 'cart', value]),
    ...Array.from({ length: 3000 }, (_, i) => ['SET', `key:${i}`, 'x'.repeat(1000)]),
    ['SELECT', 3],
    ['SET', 'far', 'x'],
  ]);
  const { backup, snapshot } = await saved(from);
  const login = ['--user', 'tool', '--password', 'pw'];
  for (const tool of [
    ['restore', backup, '--replace'],
    ['import', snapshot, '--replace'],
  ]) {
    const refuses = async (why: RegExp, limit: Directives, setUp: string[][] = [], ...more: string[]) => {
      const to = await diskNode(t, limit);
      await run(to.redis, [['SET', 'string', 'mine'], ...setUp]);
      await fails(why, ...tool, '--port', to.port, ...more);
      return to.redis;
    };
    const short = await refuses(/"list": a value has 1100000 .* proto-max-bulk-len/, { 'proto-max-bulk-len': '1mb' });
    assert.deepEqual([await short.exists('list'), await short.get('string')], [0, 'mine']);
    await refuses(/"list": a command .* client-query-buffer-limit/, { 'client-query-buffer-limit': '1mb' });
    await refuses(/evict.*maxmemory/, { maxmemory: '1mb', 'maxmemory-policy': 'allkeys-lru' });
    await refuses(/database/, { databases: 2 });
    await refuses(/"list": NOPERM/, {}, [['ACL', 'SETUSER', 'tool', 'on', '>pw', '~key:*', '+@all']], ...login);
    const blind = [['ACL', 'SETUSER', 'tool', 'on', '>pw', '~*', '+@all', '-config']];
    await refuses(/client-query-buffer-limit/, { 'client-query-buffer-limit': '1mb' }, blind, ...login);
  }
  const few = await node(t, { 'max-siblings': 2 });
  await fails(/DSET cart: .*siblings/, 'restore', backup, '--port', few.port);
  assert.equal(await few.redis.get('cart'), 'three');
  await from.redis.call('ACL', 'SETUSER', 'tool', 'on', '>pw', '~key:*', '+@all');
  await fails(/NOPERM/, 'export', snapshot, '--port', from.port, ...login);
});

longTest('a key whose connection breaks leaves the old value, and a staging key that expires', async (t) => {
  const [from, to] = [await diskNode(t), await node(t, { 'client-query-buffer-limit': '1mb' })];
  await from.redis.rpush('list', ...Array.from({ length: 3000 }, (_, i) => `${i}`.padEnd(1000)));
  const { backup } = await saved(from);
  const breaking = net.createServer((client) => {
    const server = net.connect(Number(to.port), '127.0.0.1');
    client.pipe(server).pipe(client);
    client.on('data', () => client.bytesRead > 1_000_000 && client.destroy());
    client.on('close', () => server.destroy());
    for (const socket of [client, server]) socket.on('error', () => {});
  });
  await new Promise<void>((resolve) => breaking.listen(0, '127.0.0.1', resolve));
  t.after(() => breaking.close());
  const port = String((breaking.address() as net.AddressInfo).port);
  await to.redis.rpush('list', 'old');
  await fails(/"list.gramme-staging-.*" is unfinished/, 'restore', backup, '--port', port, '--replace');
  assert.deepEqual([await to.redis.lrange('list', 0, -1), await to.redis.ttl('list')], [['old'], -1]);
  const ttl = await to.redis.ttl((await to.redis.keys('list.*'))[0]);
  assert.ok(ttl > 0 && ttl <= 60);
  // A key that was written in place and not finished looks like this.
  await to.redis.expire('list', 60);
  await fails(/"list": .* interrupted/, 'restore', backup, '--port', to.port, '--keep');
  await succeeds('restore', backup, '--port', to.port, '--replace');
  assert.deepEqual([await to.redis.llen('list'), await to.redis.ttl('list')], [3000, -1]);
  await to.redis.lpop('list');
  await succeeds('restore', backup, '--port', to.port, '--keep');
  assert.equal(await to.redis.llen('list'), 2999);
});
