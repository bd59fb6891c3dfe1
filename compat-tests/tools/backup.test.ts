// @isolation shared
/** `gramme backup` and `gramme restore` with real clusters: all that was there comes back, or the tool says why not. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { after, before, test } from 'node:test';
import { promisify } from 'node:util';
import type { Redis } from 'ioredis';
import { restoreLive } from '../../src/cli/recover/live-restore.ts';
import { type RunningServer, start } from '../../src/index.ts';
import { freshDirectory, killLeftovers } from '../durability/server.ts';
import { contents } from '../harness/contents.ts';
import { runHere, succeeds } from '../harness/tool-here.ts';
import { connectTo, eventually, TestCluster, usable } from '../nemesis/cluster.ts';

const ROOT = path.join(import.meta.dirname, '..', '..');
const WAIT_MS = 20_000;
const FILL_ATTEMPTS = 3;
/** More than the tool reads and writes at once. */
const ITEMS = 1100;
const FAR = Date.now() + 3_600_000;
const library = (word: string) => `#!lua name=lib\nredis.register_function('word', function() return '${word}' end)`;

const base = freshDirectory('gramme-backup-');
const monday = path.join(base, 'monday');
const clients: Redis[] = [];
const servers: RunningServer[] = [];
let cluster: TestCluster;
let original: Redis;
/** A node of its own, to restore into. */
let target: Redis;
let targetPort: string;
let expected: Record<string, unknown>;

async function connected(port: number): Promise<Redis> {
  const redis = connectTo(port, WAIT_MS);
  clients.push(redis);
  assert.ok(await usable(redis));
  return redis;
}

/** A node with files, within this process. */
async function startOn(dir: string): Promise<RunningServer> {
  const server = await start({ engine: 'sqlite', dir, 'cluster-partitions': 4 });
  servers.push(server);
  return server;
}

async function fails(why: RegExp, ...args: string[]): Promise<void> {
  const { code, said } = await runHere(...args);
  assert.match(said, why);
  assert.notEqual(code, 0);
}

async function fill(redis: Redis): Promise<void> {
  const many = Array.from({ length: ITEMS }, (_, i) => `item ${i}`);
  const commands: (string | number | Buffer)[][] = [
    ['SET', 'flushed', 'x'],
    ['FLUSHALL'],
    ...many.slice(0, 100).map((name) => ['SET', name, name]),
    ['SET', Buffer.from([0, 255, 13, 10]), Buffer.from([200, 0])],
    ['SET', 'timed', 'v', 'PXAT', FAR],
    ['SET', 'long', 'x'.repeat(1_500_000)],
    ['SET', 'deleted', 'x'],
    ['DEL', 'deleted'],
    ['INCRBY', 'counter', 41],
    ['SETBIT', 'bits', 100_000, 1],
    ['PFADD', 'seen', 'a', 'b'],
    ['DSET', 'cart', 'older', 'PX', 3_600_000],
    ['DSET', 'cart', 'newer'],
    ['HSET', 'hash', 'a', 1, 'b', 2],
    ['HPEXPIREAT', 'hash', FAR, 'FIELDS', 1, 'a'],
    ['RPUSH', 'list', ...many],
    ['PEXPIREAT', 'list', FAR],
    ['SADD', 'set', ...many],
    ['ZADD', 'scores', 1.5, 'a', '-inf', 'b'],
    ['XADD', 'stream', '1-1', 'f', 'v'],
    ['XADD', 'stream', '2-1', 'f', 'w'],
    ['XGROUP', 'CREATE', 'stream', 'workers', 0],
    ['XREADGROUP', 'GROUP', 'workers', 'ann', 'COUNT', 1, 'STREAMS', 'stream', '>'],
    ['FUNCTION', 'LOAD', library('grüß')],
    ['FT.CREATE', 'wörter', 'PREFIX', 1, 'word:', 'SCHEMA', 'text', 'TEXT'],
    ['SELECT', 3],
    ['SET', 'elsewhere', 'three'],
    ['SELECT', 0],
  ];
  // with two copies a node that stands still on a busy machine leaves a write in doubt: then all begins anew
  for (let attempt = 1; ; attempt++) {
    try {
      for (const [name, ...args] of commands) await redis.call(String(name), ...args);
      return;
    } catch (error) {
      if (attempt === FILL_ATTEMPTS || !/NOREPLICAS/.test(String(error))) throw error;
      await redis.select(0);
      await redis.call('FUNCTION', 'FLUSH');
    }
  }
}

async function expectAll(redis: Redis): Promise<void> {
  assert.deepEqual(await contents(redis), expected);
  const [, values, dots] = (await redis.call('DGET', 'cart', 'WITHDOTS')) as [string, string[], number[][]];
  assert.deepEqual(values, ['newer', 'older']);
  assert.deepEqual(
    dots.map(([, , deadline]) => deadline >= FAR),
    [false, true],
  );
  assert.equal(await redis.call('FCALL', 'word', 0), 'grüß');
  assert.deepEqual(await redis.call('FT._LIST'), ['wörter']);
}

const portOf = (i: number) => String(cluster.members[i].port);
const stagedIn = (directory: string) => fs.readdirSync(directory).filter((name) => name.startsWith('backup-'));

before(async () => {
  // with two copies of each key, no node has them all
  const [three, one] = await Promise.all([TestCluster.start(3, '--cluster-n', '2'), startOn(freshDirectory())]);
  cluster = three;
  targetPort = String(one.port);
  [original, target] = await Promise.all([connected(cluster.members[0].port), connected(one.port)]);
  await fill(original);
  expected = await contents(original);
  await succeeds('backup', monday, '--cluster', '--port', portOf(1));
});

after(async () => {
  for (const redis of clients) redis.disconnect();
  for (const server of servers) await server.stop();
  await cluster?.end();
  await killLeftovers();
});

test("a cluster's backup comes back on another number of nodes, and leaves nothing on its own", async () => {
  await succeeds('restore', monday, '--port', targetPort);
  await expectAll(target);
  for (const { directory } of cluster.members) assert.deepEqual(stagedIn(directory), []);
  await fails(/is not empty/, 'backup', monday, '--cluster', '--port', portOf(0));
  await fails(/give one of these/, 'restore', monday);
  await fails(/backup of 3 nodes/, 'restore', monday, '--dir', path.join(base, 'never'));
});

test('keys and libraries of the target are refused, kept or replaced, as the operator says', async () => {
  await target.del('list');
  await target.mset('cart', 'mine', 'own', 'mine');
  await target.call('FUNCTION', 'LOAD', 'REPLACE', library('mine'));
  await fails(/has keys in database 0/, 'restore', monday, '--port', targetPort);
  assert.equal(await target.exists('list'), 0);
  await succeeds('restore', monday, '--port', targetPort, '--keep');
  assert.equal(await target.llen('list'), ITEMS);
  assert.deepEqual(((await target.call('DGET', 'cart')) as unknown[])[1], ['mine']);
  assert.equal(await target.call('FCALL', 'word', 0), 'mine');
  await target.rpush('list', 'mine');
  // here every collection counts as too large for one command
  const told = await restoreLive([monday], { host: '127.0.0.1', port: targetPort, replace: true }, 0);
  assert.equal(told['failed'], 0);
  assert.equal(await target.getdel('own'), 'mine');
  await expectAll(target);
});

test('a backup comes back after a FLUSHALL in its own cluster', async () => {
  await original.flushall();
  await succeeds('restore', monday, '--port', portOf(2));
  await expectAll(original);
});

test('a backup that is damaged or incomplete is refused before anything is written', async () => {
  await target.flushall();
  const node = cluster.members[1].id;
  const flip = (file: string) => {
    const bytes = fs.readFileSync(file);
    bytes[bytes.length - 1] ^= 1;
    fs.writeFileSync(file, bytes);
  };
  const harms: [RegExp, (copy: string) => void][] = [
    [/data\.db is damaged/, (copy) => flip(path.join(copy, node, 'data.db'))],
    [/is incomplete/, (copy) => fs.rmSync(path.join(copy, node), { recursive: true })],
    [/has no journal\.db/, (copy) => fs.rmSync(path.join(copy, node, 'journal.db'))],
    [/was not finished/, (copy) => fs.rmSync(path.join(copy, 'gramme-cluster.json'))],
    [/json is damaged/, (copy) => fs.truncateSync(path.join(copy, 'gramme-cluster.json'), 100)],
    [/sha256 is damaged/, (copy) => fs.truncateSync(path.join(copy, node, 'gramme-backup.sha256'), 0)],
  ];
  for (const [i, [why, harm]] of harms.entries()) {
    const copy = path.join(base, `harmed-${i}`);
    fs.cpSync(monday, copy, { recursive: true });
    harm(copy);
    await assert.rejects(restoreLive([copy], { host: '127.0.0.1', port: targetPort }), why);
  }
  await fails(/members are not given/, 'restore', path.join(monday, node), '--port', targetPort);
  assert.equal(await target.dbsize(), 0);
  const data = path.join(base, 'data');
  await fails(/data\.db is damaged/, 'restore', path.join(base, 'harmed-0', node), '--dir', data);
  assert.ok(!fs.existsSync(data));
});

test("one node's backup goes where a relative path of any letters says, and comes back without checksums too", async () => {
  await target.set('only', 'here');
  const name = `größe "1" it's 备份`;
  const args = [path.join(ROOT, 'bin/gramme'), 'backup', name, '--port', targetPort];
  await promisify(execFile)(process.execPath, args, { cwd: base });
  const backup = path.join(base, name);
  await assert.rejects(target.call('DYNAMO', 'BACKUP', backup), /备份\/data\.db exists already/);
  await assert.rejects(target.call('DYNAMO', 'BACKUP', Buffer.from([255])), /UTF-8/);
  // as 0.3.0 and older wrote it
  fs.rmSync(path.join(backup, 'gramme-backup.sha256'));
  await fails(/different clusters/, 'restore', monday, backup, '--check');
  const data = path.join(base, 'données');
  await succeeds('restore', backup, '--dir', data);
  await fails(/exists; restore into an empty/, 'restore', backup, '--dir', data);
  assert.equal(await (await connected((await startOn(data)).port)).get('only'), 'here');
});

test('a password may have any letters', async () => {
  await target.config('SET', 'requirepass', 'schlüssel');
  await succeeds('backup', path.join(base, 'guarded'), '--cluster', '--port', targetPort, '-a', 'schlüssel');
  await target.config('SET', 'requirepass', '');
});

test('a download is for one connection, gives only its own files, and ends with the connection', async () => {
  const [member] = cluster.members;
  const redis = await connected(member.port);
  const step = (...args: string[]) => redis.call('DYNAMO', 'DOWNLOAD', ...args);
  await step('BEGIN');
  await assert.rejects(member.call('DYNAMO', 'DOWNLOAD', 'BEGIN'), /already/);
  await assert.rejects(member.call('DYNAMO', 'DOWNLOAD', 'END'), /downloads no backup/);
  assert.ok(await eventually(WAIT_MS, async () => (await step('STATUS')) === 'copied'));
  await assert.rejects(step('READ', 'data.db', '0'), /no such file/);
  await step('SEAL');
  assert.ok(await eventually(WAIT_MS, async () => (await step('STATUS')) === 'sealed'));
  await assert.rejects(step('READ', '../node.db', '0'), /no such file/);
  assert.equal(stagedIn(member.directory).length, 1);
  redis.disconnect();
  assert.ok(await eventually(WAIT_MS, async () => stagedIn(member.directory).length === 0));
});

test('backups of single nodes are joined: what only the later ones know holds, in any order', async () => {
  const backups = cluster.members.map(({ id }) => path.join(base, `own-${id}`));
  const names = Array.from({ length: 100 }, (_, i) => `item ${i}`);
  await original.select(3);
  for (const name of names) await original.set(name, 'flushed');
  await cluster.members[0].call('DYNAMO', 'BACKUP', backups[0]);
  await original.flushdb();
  await original.select(0);
  await original.del(names.slice(0, 50));
  for (const name of names.slice(50)) await original.set(name, 'later');
  await original.spop('set', 100);
  for (const i of [1, 2]) await cluster.members[i].call('DYNAMO', 'BACKUP', backups[i]);
  const now = await contents(original);
  for (const order of [backups, backups.toReversed()]) {
    await target.flushall();
    assert.equal((await restoreLive(order, { host: '127.0.0.1', port: targetPort }))['failed'], 0);
    assert.deepEqual(await contents(target), now);
  }
});

test('without a member no backup is made, and the tool names it', async () => {
  await cluster.members[2].kill();
  const backup = path.join(base, 'tuesday');
  await fails(
    new RegExp(`needs every member:\\s+127.0.0.1:${portOf(2)}`),
    'backup',
    backup,
    '--cluster',
    '-p',
    portOf(0),
  );
  assert.ok(!fs.existsSync(backup));
});

test('the systemd unit lets the server write where its header and the docs send backups and the configuration', () => {
  const unit = fs.readFileSync(path.join(ROOT, 'conf/gramme.service'), 'utf8');
  const writable = /^ReadWritePaths=(.*)$/m.exec(unit)![1].replaceAll('-/', '/').split(' ');
  const owned = /install -d .*-o gramme -g gramme (.*)$/m.exec(unit)![1].split(' ');
  const page = fs.readFileSync(path.join(ROOT, 'docs/BACKUP.md'), 'utf8');
  const backups = [...page.matchAll(/gramme backup (\/\S+)/g)].map(([, directory]) => directory);
  assert.ok(backups.length > 0);
  for (const file of [/gramme-server (\S+)/.exec(unit)![1], ...backups])
    for (const list of [writable, owned])
      assert.ok(
        list.some((directory) => file.startsWith(`${directory}/`)),
        file,
      );
});
