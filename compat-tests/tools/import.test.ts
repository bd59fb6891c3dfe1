// @isolation shared
/**
 * `gramme import` from a real redis-server, by its files and as its replica, during writes; and the way back to Redis.
 */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, before, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { Cluster, Redis } from 'ioredis';
import { parseDouble } from '../../src/base/double.ts';
import { ByteStream } from '../../src/cli/redis-files/byte-stream.ts';
import { readSnapshot } from '../../src/cli/redis-files/rdb-reader.ts';
import { type RunningServer as Embedded, start as embed } from '../../src/index.ts';
import { killLeftovers, Server, start } from '../durability/server.ts';
import { freePort } from '../harness/ports.ts';
import { hasRedisServer, type RunningServer, startRedis } from '../harness/servers.ts';
import { run } from '../harness/tool.ts';
import { runHere } from '../harness/tool-here.ts';

const TOOL = path.join(import.meta.dirname, '..', '..', 'bin', 'gramme');
const skip = !hasRedisServer() && 'no redis-server';
const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-import-test-'));
const LIBRARY = "#!lua name=numbers\nredis.register_function('seven', function() return 7 end)";

let source: RunningServer;
let target: Embedded;
let from: Redis;
let to: Redis;

before(async () => {
  if (skip) return;
  source = await startRedis({ args: ['--repl-diskless-sync-delay', '0', '--dbfilename', 'dump.rdb'] });
  target = await embed();
  from = new Redis(source.port);
  to = new Redis(target.port);
  await fill(from);
});

after(killLeftovers);
after(async () => {
  from?.disconnect();
  to?.disconnect();
  await source?.stop();
  await target?.stop();
  fs.rmSync(directory, { recursive: true, force: true });
});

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

/** An import that follows ends with a signal, so it needs a process of its own. */
const importFrom = (...args: string[]) => run('import', ...args);

const url = (server: { port: number }) => `redis://127.0.0.1:${server.port}`;

test('a snapshot file is read in pieces of any size', { skip }, async () => {
  await from.save();
  const [, dir] = (await from.config('GET', 'dir')) as string[];
  const file = fs.readFileSync(path.join(dir, 'dump.rdb'));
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
  const { code, said } = await runHere('import', path.join(dir, 'dump.rdb'), '--port', String(target.port));
  assert.equal(code, 0, said);
  assert.deepEqual(await contentsOf(to), await contentsOf(from));
  assert.equal(await to.fcall('seven', 0), 7);
});

test('as a replica during writes; existing keys are only replaced with --replace', {
  skip,
}, async () => {
  await to.set('text', 'mine');
  const once = await runHere('import', url(source), '--port', String(target.port));
  assert.match(once.said, /left alone, for they were there +17/);
  assert.equal(await to.get('text'), 'mine');
  const following = importFrom(url(source), '--follow', '--replace', '--port', String(target.port));
  await following.heard('up to date');
  await from.multi().incr('number').rpush('list', 'later').select(3).set('elsewhere', 'still').exec();
  await from.select(0);
  await from.eval("for i = 1, 50 do redis.call('INCR', 'counter') end redis.call('SPOP', 'large set', 5)", 0);
  await from.del('bits');
  await from.set('last', 'one');
  while ((await to.get('last')) === null) await sleep(20);
  assert.deepEqual(await contentsOf(to), await contentsOf(from));
  following.child.kill('SIGINT');
  const { code, said } = await following.done;
  assert.equal(code, 0, said);
  assert.match(said, /failed +0/);
});

test('back to Redis, although it is no replica of ours', { skip }, async () => {
  const there = await contentsOf(to);
  await from.flushall();
  const { code, said } = await runHere('import', url(target), '--port', String(source.port));
  assert.equal(code, 0, said);
  assert.deepEqual(await contentsOf(from), there);
});

test('an append-only folder and file, also when they end in the middle of a command', { skip }, async () => {
  const server = await startRedis({ args: ['--appendonly', 'yes', '--aof-timestamp-enabled', 'yes'] });
  const redis = new Redis(server.port);
  await fill(redis);
  await redis.call('BGREWRITEAOF');
  while (/aof_rewrite_in_progress:1|aof_rewrite_scheduled:1/.test(await redis.info('persistence'))) await sleep(20);
  await redis.multi().set('later', 'yes').select(3).del('elsewhere').select(0).exec();
  const expected = await contentsOf(redis);
  const [, dir] = (await redis.config('GET', 'dir')) as string[];
  const folder = path.join(dir, 'appendonlydir');
  const last = fs.readdirSync(folder).find((name) => name.endsWith('.incr.aof'))!;
  const whole = fs.readFileSync(path.join(folder, last));
  for (const end of [
    '',
    '*3\r\n$3\r\nSET\r\n$1\r\nx',
    '*1\r\n$5\r\nMULTI\r\n*3\r\n$3\r\nSET\r\n$1\r\nx\r\n$1\r\ny\r\n',
  ]) {
    fs.writeFileSync(path.join(folder, last), Buffer.concat([whole, Buffer.from(end)]));
    await to.flushall();
    const { code, said } = await runHere('import', folder, '--port', String(target.port));
    assert.equal(code, 0, said);
    assert.deepEqual(await contentsOf(to), expected);
  }
  await to.flushall();
  const alone = await runHere('import', path.join(folder, last), '--port', String(target.port));
  assert.equal(alone.code, 0, alone.said);
  assert.equal(await to.get('later'), 'yes');
  redis.disconnect();
  await server.stop();
});

test('an import that cannot work fails with a sentence that says why', { skip }, async () => {
  const said = async (from: string) => {
    const done = await runHere('import', from, '--port', String(target.port));
    assert.equal(done.code, 1);
    assert.doesNotMatch(done.said, /\n\s+at /);
    return done.said;
  };
  assert.match(await said('/nowhere/dump.rdb'), /there is no file \/nowhere\/dump.rdb\n/);
  assert.match(await said('localhost:6379'), /a running server is redis:\/\/localhost:6379/);
  assert.match(await said(TOOL), /neither a snapshot of Redis or Valkey nor an append-only file/);
  assert.match(await said(directory), /not a folder of append-only files/);
});

test('after a broken link the import continues where it was, or starts again', { skip }, async () => {
  await Promise.all([from.flushall(), to.flushall(), from.call('FUNCTION', 'FLUSH')]);
  await fill(from);
  const following = importFrom(url(source), '--follow', '--port', String(target.port));
  await following.heard('up to date');
  const arrives = async (value: string) => {
    await from.set('mark', value);
    while ((await to.get('mark')) !== value) await sleep(20);
  };
  await arrives('before');
  const replicas = () => from.call('CLIENT', 'KILL', 'TYPE', 'replica');
  await replicas();
  await from.lpush('list', 'while it was away');
  await arrives('after');
  assert.deepEqual(await contentsOf(to), await contentsOf(from));
  // the server has another history now, so the import must start again
  await from.config('SET', 'repl-backlog-size', '16kb');
  await replicas();
  await from.del('set');
  await from.set('large', 'x'.repeat(5_000_000));
  await arrives('later');
  // keys that are gone there are removed here after the rest has arrived
  while ((await to.exists('set')) === 1) await sleep(20);
  assert.deepEqual(await contentsOf(to), await contentsOf(from));
  following.child.kill('SIGINT');
  const { code, said } = await following.done;
  assert.equal(code, 0, said);
  assert.match(said, /everything is compared/);
});

test('all masters of a Redis Cluster are imported at once', { skip }, async () => {
  const masters = await Promise.all(
    [1, 2, 3].map(async () =>
      startRedis({
        args: [
          '--cluster-enabled',
          'yes',
          '--cluster-port',
          String(await freePort()),
          '--repl-diskless-sync-delay',
          '0',
        ],
      }),
    ),
  );
  const addresses = masters.map(({ port }) => `127.0.0.1:${port}`);
  const made = spawnSync('redis-cli', ['--cluster', 'create', ...addresses, '--cluster-yes'], { encoding: 'utf8' });
  assert.equal(made.status, 0, made.stdout);
  const cluster = new Cluster(masters.map(({ port }) => ({ host: '127.0.0.1', port })));
  const gramme = await embed();
  const here = new Redis(gramme.port);
  const all = async (f: (key: string) => Promise<unknown>) =>
    Promise.all(Array.from({ length: 300 }, (_, i) => f(`key:${i}`)));
  const there = async () =>
    Object.fromEntries(await all(async (key) => [key, await here.get(key)]).then((x) => x as []));
  try {
    await all((key) => cluster.set(key, 'first'));
    const following = importFrom(`redis://${addresses[0]}`, '--follow', '--port', String(gramme.port));
    await following.heard('up to date');
    assert.deepEqual(new Set(Object.values(await there())), new Set(['first']));
    await Promise.all(cluster.nodes('master').map((node) => node.flushall()));
    await all((key) => cluster.set(key, 'second'));
    const isThere = async () => Object.values(await there()).every((value) => value === 'second');
    for (let n = 0; n < 100 && !(await isThere()); n++) await sleep(50);
    assert.deepEqual(new Set(Object.values(await there())), new Set(['second']));

    // while one master is gone, the others are followed
    await masters[1].stop();
    await following.heard(`${addresses[1]} is gone`);
    const first = new Redis(masters[0].port);
    // its slot, 3300, belongs to the first master
    await first.set('b', 'later');
    first.disconnect();
    while ((await here.get('b')) !== 'later') await sleep(20);
    following.child.kill('SIGINT');
    const { code, said } = await following.done;
    assert.equal(code, 0, said);
  } finally {
    here.disconnect();
    cluster.disconnect();
    await gramme.stop();
    for (const master of masters) await master.stop();
  }
});

test('a Redis is kept as a copy of Gramme', { skip }, async () => {
  const port = String(source.port);
  const refused = await runHere('import', url(target), '--follow', '--port', port);
  assert.equal(refused.code, 1);
  assert.match(refused.said, /say --replace/);

  await from.set('of its own', 'goes');
  const following = importFrom(url(target), '--follow', '--replace', '--port', port);
  await following.heard('up to date');
  assert.deepEqual(await contentsOf(from), await contentsOf(to));
  const arrived = async () => {
    // a key may be deleted while it is read
    const isThere = async () => isDeepStrictEqual(await contentsOf(from).catch(() => null), await contentsOf(to));
    for (let n = 0; n < 100 && !(await isThere()); n++) await sleep(50);
    assert.deepEqual(await contentsOf(from), await contentsOf(to));
  };
  await to.multi().incr('number').lpop('list').del('hash').select(3).set('elsewhere', 'again').exec();
  await to.select(0);
  for (let i = 0; i < 300; i++) to.rpush('busy', i).catch(assert.fail);
  await to.expire('set', 100);
  await arrived();
  await to.flushdb();
  await to.set('after', 'that');
  await arrived();

  // many changes while the link is broken
  await to.call('CLIENT', 'KILL', 'TYPE', 'pubsub');
  await to.del('after');
  await arrived();
  following.child.kill('SIGINT');
  const { code, said } = await following.done;
  assert.equal(code, 0, said);
  assert.match(said, /failed +0/);
});

test('an export is a file that Redis reads when it starts', { skip }, async () => {
  await to.call('FUNCTION', 'FLUSH');
  await fill(to);
  const file = path.join(directory, 'dump.rdb');
  const { code, said } = await runHere('export', file, '--port', String(target.port));
  assert.equal(code, 0, said);
  const redis = await startRedis({ args: ['--dir', directory, '--dbfilename', 'dump.rdb'] });
  const client = new Redis(redis.port);
  try {
    assert.deepEqual(await contentsOf(client), await contentsOf(to));
    assert.equal(await client.fcall('seven', 0), 7);
  } finally {
    client.disconnect();
    await redis.stop();
  }
});

test('a file that is no snapshot is refused with an error', { skip }, async () => {
  const file = path.join(directory, 'other');
  fs.writeFileSync(file, 'something else altogether');
  const { code, said } = await runHere('import', file, '--port', String(target.port));
  assert.equal(code, 1);
  assert.match(said, /neither a snapshot of Redis or Valkey nor an append-only file/);
});

test('a server started in the directory of a Redis has its keys, and leaves its files unchanged', {
  skip,
}, async () => {
  for (const args of [['--appendonly', 'yes'], []]) {
    const dir = fs.mkdtempSync(path.join(directory, 'used-'));
    const port = await freePort();
    const redis = await new Server('redis-server', ['--port', String(port), '--dir', dir, ...args], port).ready();
    const there = new Redis(port);
    await fill(there);
    await there.incr('number');
    const expected = await contentsOf(there);
    there.disconnect();
    await redis.stop();
    const files = () => fs.readdirSync(dir).filter((name) => /^(dump|appendonly)/.test(name));
    const before = files();
    const ours = await start(dir, '--cluster-partitions', '4');
    const here = new Redis(ours.port);
    assert.deepEqual(await contentsOf(here), expected, args.join(' '));
    assert.match(ours.output, /everything has been taken over/);
    await here.flushall();
    here.disconnect();
    await ours.stop();
    assert.deepEqual(files(), before);
    const directives = { engine: 'sqlite', dir, 'cluster-partitions': 4 } as const;
    const again = await embed(directives);
    const later = new Redis(again.port);
    assert.equal(await later.dbsize(), 0, 'once is enough');
    await later.set('half of it', 'yes');
    later.disconnect();
    await again.stop();
    // the state after an interrupted first start
    fs.writeFileSync(path.join(dir, 'taking-over'), '');
    const third = await embed(directives);
    const last = new Redis(third.port);
    assert.deepEqual(await contentsOf(last), expected);
    last.disconnect();
    await third.stop();
    assert.ok(!fs.existsSync(path.join(dir, 'taking-over')));
  }
});
