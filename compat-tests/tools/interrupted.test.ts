// @isolation shared
/** Wherever a restore or an import is interrupted, each key has its old value or the new one. */

import assert from 'node:assert/strict';
import { type Reply, ToolConnection } from '../../src/cli/client/connection.ts';
import { KeyReader } from '../../src/cli/copy/key-reader.ts';
import { stagingKeyOf } from '../../src/cli/copy/parts-writer.ts';
import type { CommandSink } from '../../src/cli/copy/pipeline.ts';
import { NO_LIMITS } from '../../src/cli/copy/target-limits.ts';
import { TargetWriter } from '../../src/cli/copy/target-writer.ts';
import type { SnapshotKey } from '../../src/cli/redis-files/rdb-reader.ts';
import { RDB_VERSION } from '../../src/rdb/encoding.ts';
import { RDB } from '../../src/rdb/values.ts';
import { KeyGroups } from '../../src/ring/key-groups.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { FEW_PARTITIONS } from './support.ts';

const FAR = String(Date.now() + 3_600_000);
const WORDS = Array.from({ length: 6 }, (_, i) => `${i}`.padEnd(150, 'x'));
/** With this limit, each of the keys below takes several parts. */
const SHORT_ARGUMENTS = { ...NO_LIMITS, argument: { bytes: 500, name: 'the limit' } };

/** By key: the commands that make it, and one that reads it. */
const KEYS: Record<string, [make: string[][], read: string[]]> = {
  list: [[['RPUSH', 'list', ...WORDS]], ['LRANGE', 'list', '0', '-1']],
  set: [
    [
      ['SADD', 'set', ...WORDS],
      ['PEXPIREAT', 'set', FAR],
    ],
    ['SCARD', 'set'],
  ],
  zset: [
    [['ZADD', 'zset', ...WORDS.flatMap((word, i) => [`${i}`, word])]],
    ['ZRANGE', 'zset', '0', '-1', 'WITHSCORES'],
  ],
  hash: [
    [['HSETEX', 'hash', 'PXAT', FAR, 'FIELDS', '6', ...WORDS.flatMap((word, i) => [`${i}`, word])]],
    ['HPEXPIRETIME', 'hash', 'FIELDS', '2', '0', '5'],
  ],
  stream: [WORDS.map((word, i) => ['XADD', 'stream', `${i + 1}-0`, 'f', word]), ['XRANGE', 'stream', '-', '+']],
  json: [[['JSON.SET', 'json', '$', JSON.stringify(WORDS)]], ['JSON.GET', 'json']],
  bloom: [
    [
      ['BF.RESERVE', 'bloom', '0.01', '1000'],
      ['BF.MADD', 'bloom', ...WORDS],
    ],
    ['BF.MEXISTS', 'bloom', ...WORDS],
  ],
};

const open = (port: number) => ToolConnection.to({ host: '127.0.0.1', port, isSecure: false }, undefined, 0, true);

async function connect(scope: Scope, port: number): Promise<ToolConnection> {
  const connection = await open(port);
  scope.after(() => connection.close());
  return connection;
}

const startAlone = async (scope: Scope) => (await startNode(scope, { directives: FEW_PARTITIONS })).port;

/** The value and the deadline. The old value is a string, or is missing. */
async function stateOf(server: ToolConnection, key: string): Promise<Reply[]> {
  const isOld = ['string', 'none'].includes(String(await server.call('TYPE', key)));
  return [await server.call(...(isOld ? ['GET', key] : KEYS[key][1])), await server.call('PEXPIRETIME', key)];
}

/** Makes these keys on a new server, and returns each as a dump with its state. */
async function dumpsOf(scope: Scope, names: string[]): Promise<[SnapshotKey, Reply[]][]> {
  const source = await connect(scope, await startAlone(scope));
  for (const args of names.flatMap((name) => KEYS[name][0])) await source.call(...args);
  const dumps: [SnapshotKey, Reply[]][] = [];
  for await (const part of new KeyReader(source).readAll())
    if ('key' in part) dumps.push([part, await stateOf(source, part.key)]);
  assert.equal(dumps.length, names.length);
  return dumps;
}

/** Writes through a connection that breaks after so many commands. Resolves with true if it has not broken. */
async function writeUntil(
  port: number,
  commands: number,
  replaces: boolean,
  write: (writer: TargetWriter) => Promise<unknown>,
): Promise<boolean> {
  const connection = await open(port);
  const replies: Promise<unknown>[] = [];
  const sink: CommandSink = {
    failure: null,
    call(...args) {
      if (replies.length === commands) return Promise.reject((sink.failure = new Error('interrupted')));
      const reply = connection.call(...args);
      replies.push(reply);
      return reply;
    },
  };
  const writer = new TargetWriter(sink, replaces, null, (line) => assert.match(line, /is unfinished/));
  writer.pipeline.limits = SHORT_ARGUMENTS;
  try {
    await write(writer);
    assert.deepEqual(writer.summary(), { keys: 1, failed: 0 });
  } catch (error) {
    if (sink.failure === null) throw error;
  } finally {
    await Promise.allSettled(replies);
    connection.close();
  }
  return sink.failure === null;
}

async function assertOldOrNew(scope: Scope, port: number, names: string[], replaces: boolean): Promise<void> {
  const target = await connect(scope, port);
  for (const [dump, restored] of await dumpsOf(scope, names)) {
    if (replaces) await target.call('SET', dump.key, 'old');
    let commands = 0;
    for (; !(await writeUntil(port, commands, replaces, (writer) => writer.key(dump))); commands++)
      assert.deepEqual(
        await stateOf(target, dump.key),
        replaces ? ['old', -1] : [null, -2],
        `${dump.key}, ${commands}`,
      );
    assert.ok(commands > 8, `${dump.key} has not gone in parts`);
    assert.deepEqual(await stateOf(target, dump.key), restored);
  }
  const staged = (await target.call('KEYS', '*staging*')) as string[];
  for (const key of staged) assert.notEqual(await target.call('TTL', key), -1, key);
}

test('an interrupted list does not replace the old value', async (t) => {
  await assertOldOrNew(t, await startAlone(t), ['list'], true);
});

longTest('a key of any type is whole or missing', async (t) => {
  await assertOldOrNew(t, await startAlone(t), Object.keys(KEYS), false);
});

longTest('a key of any type is old or new in a cluster, within a group and outside of it', async (t) => {
  const cluster = await startNodes(t, { count: 3, directives: { 'linearizable-keys': 'some list hash json' } });
  await cluster.settled();
  await assertOldOrNew(t, cluster.nodes[0].port, Object.keys(KEYS), true);
});

test('a key that cannot be staged is written in place, but never over an old value', async (t) => {
  const [[dump, restored]] = await dumpsOf(t, ['list']);
  const port = await startAlone(t);
  const [target, limited] = [await connect(t, port), await connect(t, port)];
  await target.call('ACL', 'SETUSER', 'tool', 'on', 'nopass', '~*', '+@all', '-rename');
  await limited.call('AUTH', 'tool', 'any');
  const tooSmall = { ...SHORT_ARGUMENTS, rename: { bytes: 600, name: 'a test' } };
  for (const [connection, limits, why] of [
    [target, tooSmall, /too large to be renamed.*keeps its value/],
    [limited, SHORT_ARGUMENTS, /NOPERM.*keeps its value/],
  ] as const) {
    const said: string[] = [];
    const writer = new TargetWriter(connection, true, null, (line) => said.push(line));
    writer.pipeline.limits = limits;
    await target.call('SET', 'list', 'old');
    await writer.key(dump);
    assert.match(said.join('\n'), why);
    assert.deepEqual([await stateOf(target, 'list'), await target.call('DBSIZE')], [['old', -1], 1]);
    await target.call('DEL', 'list');
    await writer.key(dump);
    assert.deepEqual([await stateOf(target, 'list'), await target.call('DBSIZE')], [restored, 1]);
  }
});

test('a key whose TTL ends while it is staged replaces the old value by nothing', async (t) => {
  const [[dump]] = await dumpsOf(t, ['list']);
  const port = await startAlone(t);
  const target = await connect(t, port);
  await target.call('SET', 'list', 'old');
  assert.ok(await writeUntil(port, Number.POSITIVE_INFINITY, true, (writer) => writer.key({ ...dump, deadline: 1 })));
  assert.deepEqual(await target.call('KEYS', '*'), []);
});

test('a string gets all of its siblings or none', async (t) => {
  const port = await startAlone(t);
  const target = await connect(t, port);
  const siblings = async () => ((await target.call('DGET', 'cart')) as Reply[])[1];
  const first = Buffer.from([RDB.string, 1, 0x61]);
  const write = (writer: TargetWriter) =>
    writer.keyWithCommands({ db: 0, key: 'cart', deadline: 0 }, first, RDB_VERSION, [['DSET', 'cart', 'b']]);
  for (const replaces of [false, true]) {
    if (replaces) await target.call('SET', 'cart', 'old');
    for (let commands = 0; !(await writeUntil(port, commands, replaces, write)); commands++)
      assert.deepEqual(await siblings(), replaces ? ['old'] : []);
    assert.deepEqual(await siblings(), ['b', 'a']);
  }
});

test('a staging key has the slot and the group of its key', () => {
  const groups = new KeyGroups('jobs jobs:');
  for (const key of ['', 'log', '{user}:log', 'a{', 'a{}b', 'a}b', '\xff', 'jobs:1', 'x{jobs:1}', 'jobs'])
    assert.equal(groups.slotOf(stagingKeyOf(key)), groups.slotOf(key), key);
});
