// @isolation shared
/**
 * `gramme import` from a real redis-server, by its files and as its replica, during writes; and the way back to Redis.
 */

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Redis } from 'ioredis';
import { parseDouble } from '../../src/base/double.ts';
import { ByteStream } from '../../src/cli/client/byte-stream.ts';
import { readSnapshot } from '../../src/cli/redis-files/rdb-reader.ts';
import type { Directives } from '../../src/index.ts';
import { SLOTS, slotOf } from '../../src/ring/slots.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { fieldsOf } from '../harness/clients.ts';
import { freshDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { TOOL } from '../harness/project.ts';
import { noRedis as skip } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { FEW_PARTITIONS, follow, interrupt, onDisk, PROMPT, rewritten } from './support.ts';

const LIBRARY = "#!lua name=numbers\nredis.register_function('seven', function() return 7 end)";

/** Every type, small and large, with and without deadlines, in two databases. */
async function fill(redis: Redis): Promise<void> {
  const many = Array.from({ length: 700 }, (_, i) => i);
  const p = redis.pipeline();
  p.set('text', 'x'.repeat(500))
    .set('number', '12345')
    .set('bytes', Buffer.from([0, 255, 13, 10]));
  p.set('soon', 'gone', 'EX', 1000).setbit('bits', 90_000, 1).pfadd('visitors', 'a', 'b', 'c');
  p.hset('hash', 'a', '1', 'b', '2').hset('large hash', Object.fromEntries(many.map((i) => [`f${i}`, `v${i}`])));
  p.rpush('list', 'a', 'b', '3').rpush('large list', ...many.map((i) => `${i}`.padStart(40, 'x')));
  p.sadd('numbers', 1, 2, 3)
    .sadd('set', 'a', 'b')
    .sadd('large set', ...many.map((i) => `m${i}`));
  p.zadd('scores', 1.5, 'a', -1, 'b').zadd('large scores', ...many.flatMap((i) => [i / 3, `m${i}`]));
  for (const i of many) p.xadd('stream', `${i + 1}-1`, 'n', i, i % 2 === 0 ? 'even' : 'odd', 'yes');
  p.xdel('stream', '5-1').xgroup('CREATE', 'stream', 'readers', '0');
  p.xreadgroup('GROUP', 'readers', 'ann', 'COUNT', 3, 'STREAMS', 'stream', '>').xack('stream', 'readers', '2-1');
  p.call('FUNCTION', 'LOAD', LIBRARY);
  p.select(3).set('elsewhere', 'yes').select(0);
  for (const [error] of (await p.exec()) ?? []) if (error !== null) throw error;
}

async function contentOf(redis: Redis, key: string): Promise<unknown> {
  switch (await redis.type(key)) {
    case 'string':
      return redis.getBuffer(key);
    case 'hash':
      return Object.entries(await redis.hgetall(key)).sort();
    case 'list':
      return redis.lrange(key, 0, -1);
    case 'set':
      return (await redis.smembers(key)).sort();
    case 'zset':
      // releases print scores with different numbers of digits
      return (await redis.zrange(key, '0', '-1', 'WITHSCORES')).map((text, i) =>
        i % 2 === 0 ? text : parseDouble(text),
      );
    default:
      return [
        await redis.xrange(key, '-', '+'),
        withoutTimes(await redis.call('XPENDING', key, 'readers', '-', '+', '10')),
      ];
  }
}

const withoutTimes = (pending: unknown) =>
  (pending as unknown[][]).map(([id, consumer, , count]) => [id, consumer, count]);

async function contentsOf(redis: Redis): Promise<Record<string, unknown>> {
  const all: Record<string, unknown> = {};
  for (const db of [0, 3]) {
    await redis.select(db);
    for (const key of (await redis.keys('*')).sort())
      all[`${db} ${key}`] = [await contentOf(redis, key), (await redis.ttl(key)) > 0];
  }
  await redis.select(0);
  return all;
}

/** Starts an empty Redis and an empty Gramme, each with a connection. */
async function startBoth(scope: Scope, directives: Directives = {}) {
  const redis = await startRedis(scope, { directives: { ...PROMPT, ...directives } });
  const gramme = await startNode(scope);
  return { redis, gramme, theirs: await redis.connect(), ours: await gramme.connect() };
}

/** Names only the keys that differ, because a diff of their contents would block the nodes in this process for seconds. */
async function assertSame(copy: Redis, original: Redis): Promise<void> {
  const [ours, theirs] = [await contentsOf(copy), await contentsOf(original)];
  const different = Object.keys({ ...ours, ...theirs }).filter((key) => !isDeepStrictEqual(ours[key], theirs[key]));
  assert.deepEqual(different, []);
}

const arrives = (copy: Redis, key: string, value: string) =>
  eventually(async () => assert.equal(await copy.get(key), value));

test('a snapshot file is read in pieces of any size', { skip }, async (t) => {
  const { redis, gramme, theirs, ours } = await startBoth(t);
  await fill(theirs);
  await theirs.save();
  const snapshot = path.join(redis.directory, 'dump.rdb');
  const file = fs.readFileSync(snapshot);
  const read = async (bytes: number) => {
    async function* pieces() {
      for (let at = 0; at < file.length; at += bytes) yield file.subarray(at, at + bytes);
    }
    const parts: unknown[] = [];
    for await (const part of readSnapshot(new ByteStream(pieces()))) parts.push(part);
    return parts;
  };
  const whole = await read(file.length);
  assert.equal(whole.length, 18);
  for (const bytes of [1, 7, 1000]) assert.deepEqual(await read(bytes), whole, `${bytes} bytes at a time`);
  await succeeds('import', snapshot, ...gramme.at);
  await assertSame(ours, theirs);
  assert.equal(await ours.fcall('seven', 0), 7);
});

test('as a replica during writes, and back; existing keys are only replaced with --replace', { skip }, async (t) => {
  const { redis, gramme, theirs, ours } = await startBoth(t);
  await fill(theirs);
  await succeeds('import', redis.url, ...gramme.at);
  await ours.set('text', 'mine');
  const { code, said } = await runHere('import', redis.url, ...gramme.at);
  assert.match(said, /left alone, for they were there +17/);
  assert.equal(code, 1);
  assert.equal(await ours.get('text'), 'mine');
  const tool = follow(t, redis, gramme, '--replace');
  await tool.printed('up to date');
  assert.match(
    tool.log,
    /ACL users and cached scripts stay behind.*\n[\s\S]*don't move programs yet\n[\s\S]*up to date/,
  );
  await theirs.multi().incr('number').rpush('list', 'later').select(3).set('elsewhere', 'still').exec();
  await theirs.select(0);
  await theirs.eval("for i = 1, 50 do redis.call('INCR', 'counter') end redis.call('SPOP', 'large set', 5)", 0);
  await theirs.del('bits');
  await theirs.set('last', 'one');
  await arrives(ours, 'last', 'one');
  await assertSame(ours, theirs);
  await interrupt(tool);
  assert.match(tool.log, /failed +0/);

  // The same command is the way back, although Gramme takes no replicas.
  await theirs.flushall();
  const back = await runHere('import', gramme.url, ...redis.at);
  assert.equal(back.code, 0, back.said);
  assert.match(back.said, /is a Gramme node; its keys are read one by one/);
  assert.doesNotMatch(back.said, /ERR|REPLCONF/);
  await assertSame(theirs, ours);
});

longTest('an append-only folder and file, also when they end in the middle of a command', { skip }, async (t) => {
  const { redis, gramme, theirs, ours } = await startBoth(t, { appendonly: true, 'aof-timestamp-enabled': true });
  await fill(theirs);
  await theirs.call('BGREWRITEAOF');
  await rewritten(redis);
  await theirs.multi().set('later', 'yes').select(3).del('elsewhere').select(0).exec();
  const expected = await contentsOf(theirs);
  // Redis may delay its writes to the file while the disk is busy, but finishes them when it stops.
  await redis.terminate();
  const folder = path.join(redis.directory, 'appendonlydir');
  const last = fs.readdirSync(folder).find((name) => name.endsWith('.incr.aof'))!;
  const whole = fs.readFileSync(path.join(folder, last));
  for (const end of [
    '',
    '*3\r\n$3\r\nSET\r\n$1\r\nx',
    '*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$1\r\ny\r\n',
  ]) {
    fs.writeFileSync(path.join(folder, last), Buffer.concat([whole, Buffer.from(end)]));
    await ours.flushall();
    await succeeds('import', folder, ...gramme.at);
    assert.deepEqual(await contentsOf(ours), expected);
  }
  await ours.flushall();
  await succeeds('import', path.join(folder, last), ...gramme.at);
  assert.equal(await ours.get('later'), 'yes');
});

test('an import that cannot work fails with a sentence that says why', async (t) => {
  const gramme = await startNode(t);
  const said = async (from: string) => {
    const done = await runHere('import', from, ...gramme.at);
    assert.equal(done.code, 1);
    assert.doesNotMatch(done.said, /\n\s+at /);
    return done.said;
  };
  const directory = freshDirectory();
  assert.match(await said('/nowhere/dump.rdb'), /there is no file \/nowhere\/dump.rdb\n/);
  assert.match(await said('localhost:6379'), /a running server is redis:\/\/localhost:6379/);
  assert.match(await said(directory), /not a folder of append-only files/);
  const other = path.join(directory, 'other');
  fs.writeFileSync(other, 'something else altogether');
  for (const file of [TOOL, other])
    assert.match(await said(file), /neither a snapshot of Redis or Valkey nor an append-only file/);
});

longTest('a Sentinel is refused as the source, also with --replace', { skip }, async (t) => {
  const [gramme, port, file] = [await startNode(t), await freePort(), path.join(freshDirectory(), 'sentinel.conf')];
  fs.writeFileSync(file, `port ${port}\nbind 127.0.0.1\n`);
  const sentinel = spawn('redis-server', [file, '--sentinel'], { stdio: 'ignore' });
  t.after(() => sentinel.kill() && once(sentinel, 'exit'));
  await eventually(() => succeeds('ping', '--port', String(port)));
  await gramme.call('SET', 'kept', '1');
  for (const options of [[], ['--scan'], ['--follow', '--replace']]) {
    const { code, said } = await runHere('import', `redis://127.0.0.1:${port}`, ...options, ...gramme.at);
    assert.equal(code, 1);
    assert.match(said, /is a Sentinel, which has no keys: name the primary/);
  }
  assert.equal(await gramme.call('GET', 'kept'), '1');
});

longTest('after a broken link the import continues where it was, or starts again', { skip }, async (t) => {
  const { redis, gramme, theirs, ours } = await startBoth(t);
  await fill(theirs);
  const tool = follow(t, redis, gramme, '--replace');
  await tool.printed('up to date');
  const marks = async (value: string) => {
    await theirs.set('mark', value);
    await arrives(ours, 'mark', value);
  };
  await marks('before');
  await theirs.call('CLIENT', 'KILL', 'TYPE', 'replica');
  await theirs.lpush('list', 'while it was away');
  await marks('after');
  await assertSame(ours, theirs);
  // The backlog overflows before the tool can connect again, so the import must start from a new snapshot.
  await theirs.config('SET', 'repl-backlog-size', '16kb');
  tool.signal('SIGSTOP');
  await theirs.call('CLIENT', 'KILL', 'TYPE', 'replica');
  await theirs.del('set');
  await theirs.set('large', 'x'.repeat(5_000_000));
  await theirs.set('mark', 'later');
  tool.signal('SIGCONT');
  await arrives(ours, 'mark', 'later');
  // Keys that the source has deleted are removed after the rest has arrived.
  await eventually(async () => assert.equal(await ours.exists('set'), 0));
  await assertSame(ours, theirs);
  await interrupt(tool);
  assert.match(tool.log, /everything is compared/);
});

/** Starts three masters of Redis, each with a third of the slots. */
async function startRedisCluster(scope: Scope) {
  const buses = await freePort(3);
  const masters = await Promise.all(
    [0, 1, 2].map((i) =>
      startRedis(scope, { directives: { ...PROMPT, 'cluster-enabled': true, 'cluster-port': buses + i } }),
    ),
  );
  const share = Math.ceil(SLOTS / masters.length);
  for (const [i, master] of masters.entries()) {
    await master.call('CLUSTER', 'SET-CONFIG-EPOCH', i + 1);
    await master.call('CLUSTER', 'ADDSLOTSRANGE', i * share, Math.min((i + 1) * share, SLOTS) - 1);
    for (const [k, { host, port }] of masters.slice(0, i).entries())
      await master.call('CLUSTER', 'MEET', host, port, buses + k);
  }
  for (const master of masters)
    await eventually(async () =>
      assert.equal(fieldsOf(await master.call('CLUSTER', 'INFO')).get('cluster_state'), 'ok'),
    );
  return { masters, masterOf: (key: string) => masters[Math.floor(slotOf(key) / share)] };
}

longTest('all masters of a Redis Cluster are imported at once', { skip }, async (t) => {
  const { masters, masterOf } = await startRedisCluster(t);
  const gramme = await startNode(t);
  const ours = await gramme.connect();
  const keys = Array.from({ length: 300 }, (_, i) => `key:${i}`);
  const setAll = (value: string) => Promise.all(keys.map((key) => masterOf(key).call('SET', key, value)));
  const assertAll = async (value: string) => assert.deepEqual(new Set(await ours.mget(keys)), new Set([value]));
  await setAll('first');
  const tool = follow(t, masters[0], gramme);
  await tool.printed('up to date');
  await assertAll('first');
  await Promise.all(masters.map((master) => master.call('FLUSHALL')));
  await setAll('second');
  await eventually(() => assertAll('second'));

  // While one master is gone, the others are still followed. The key `b` belongs to the first.
  await masters[0].call('CONFIG', 'SET', 'cluster-require-full-coverage', 'no');
  await masters[1].kill();
  await tool.printed(`127.0.0.1:${masters[1].port} is gone`);
  await masters[0].call('SET', 'b', 'later');
  await arrives(ours, 'b', 'later');
  // The second ^C gives up the wait for that master.
  tool.signal('SIGINT');
  await tool.printed('press ^C again');
  // A signal within a second counts as an echo of the first.
  await sleep(1100);
  tool.signal('SIGINT');
  const { code, output } = await tool.exited();
  assert.match(output, /stopped before the last changes/);
  assert.equal(code, 1);
  assert.match(output, new RegExp(`incomplete: what has changed at 127.0.0.1:${masters[1].port} since`));
});

longTest('a Redis is kept as a copy of Gramme', { skip }, async (t) => {
  const { redis, gramme, theirs, ours } = await startBoth(t);
  await fill(ours);
  await theirs.set('of its own', 'goes');
  const refused = await runHere('import', gramme.url, '--follow', ...redis.at);
  assert.equal(refused.code, 1);
  assert.match(refused.said, /pass --replace/);

  const tool = follow(t, gramme, redis, '--replace');
  await tool.printed('up to date');
  await assertSame(theirs, ours);
  const arrived = () => eventually(() => assertSame(theirs, ours));
  await ours.multi().incr('number').lpop('list').del('hash').select(3).set('elsewhere', 'again').exec();
  await ours.select(0);
  await Promise.all(Array.from({ length: 300 }, (_, i) => ours.rpush('busy', i)));
  await ours.expire('set', 1000);
  await arrived();
  await ours.flushdb();
  await ours.set('after', 'that');
  await arrived();

  // This change is made while the link is broken.
  await ours.call('CLIENT', 'KILL', 'TYPE', 'pubsub');
  await ours.del('after');
  await arrived();
  await interrupt(tool);
  assert.match(tool.log, /failed +0/);
});

longTest('an export is a file that Redis reads when it starts', { skip }, async (t) => {
  const gramme = await startNode(t);
  const ours = await gramme.connect();
  await fill(ours);
  const directory = freshDirectory();
  await succeeds('export', path.join(directory, 'dump.rdb'), ...gramme.at);
  const theirs = await (await startRedis(t, { directory })).connect();
  await assertSame(theirs, ours);
  assert.equal(await theirs.fcall('seven', 0), 7);
});

longTest(
  'a server started in the directory of a Redis has its keys, and leaves its files unchanged',
  { skip },
  async (t) => {
    for (const appendonly of [true, false]) {
      const directory = freshDirectory();
      const redis = await startRedis(t, { directory, directives: { appendonly, save: undefined } });
      const theirs = await redis.connect();
      await fill(theirs);
      await theirs.incr('number');
      const expected = await contentsOf(theirs);
      await redis.terminate();
      const files = () => fs.readdirSync(directory).filter((name) => /^(dump|appendonly)/.test(name));
      const before = files();
      const first = await startNode(t, { mode: 'process', directory, directives: FEW_PARTITIONS });
      assert.deepEqual(await contentsOf(await first.connect()), expected, `appendonly ${appendonly}`);
      assert.match(first.log, /everything has been taken over/);
      await first.call('FLUSHALL');
      await first.terminate();
      assert.deepEqual(files(), before);
      const second = await startNode(t, { directives: onDisk(directory) });
      assert.equal(await second.call('DBSIZE'), 0, 'once is enough');
      await second.call('SET', 'half of it', 'yes');
      await second.terminate();
      // An interrupted first start leaves this file.
      fs.writeFileSync(path.join(directory, 'taking-over'), '');
      const third = await startNode(t, { directives: onDisk(directory) });
      assert.deepEqual(await contentsOf(await third.connect()), expected);
      await third.terminate();
      assert.ok(!fs.existsSync(path.join(directory, 'taking-over')));
    }
  },
);
