// @isolation shared
/** `gramme backup` and `gramme restore` with real clusters: all that was there comes back, or the tool says why not. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import type { Redis } from 'ioredis';
import { restoreLive } from '../../src/cli/recover/live-restore.ts';
import { effort, longTest, SEED, scaled, scaledTest, test } from '../../src/sim/effort.ts';
import { journalWith } from '../durability/journal-files.ts';
import { contents } from '../harness/contents.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { Prng } from '../harness/prng.ts';
import { ROOT } from '../harness/project.ts';
import { type Scope, shared } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { fails, runHere, succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { linesOf, write } from './random-writes.ts';
import { FEW_PARTITIONS, onDisk } from './support.ts';

/** In the long run there are more than the tool reads and writes at once. */
const ITEMS = scaled(20, 1100);
const NODES = scaled(2, 3);
const FAR = Date.now() + 3_600_000;
const library = (word: string) => `#!lua name=lib\nredis.register_function('word', function() return '${word}' end)`;

async function fill(redis: Redis): Promise<void> {
  const many = Array.from({ length: ITEMS }, (_, i) => `item ${i}`);
  const commands: (string | number | Buffer)[][] = [
    ['SET', 'flushed', 'x'],
    ['FLUSHALL'],
    ...many.slice(0, 100).map((name) => ['SET', name, name]),
    ['SET', Buffer.from([0, 255, 13, 10]), Buffer.from([200, 0])],
    ['SET', 'timed', 'v', 'PXAT', FAR],
    ['SET', 'timed later', 'v'],
    ['PEXPIREAT', 'timed later', FAR],
    ['SET', 'extended', 'v', 'PXAT', FAR],
    ['PEXPIREAT', 'extended', FAR + 9000],
    ['SET', 'shortened', 'v', 'PXAT', FAR + 9000],
    ['PEXPIREAT', 'shortened', FAR],
    ['SET', 'persisted', 'v', 'PXAT', FAR],
    ['PERSIST', 'persisted'],
    ['SET', 'long', 'x'.repeat(scaled(15_000, 1_500_000))],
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
  for (const [name, ...args] of commands) await redis.call(String(name), ...args);
}

async function expectAll(redis: Redis, expected: Record<string, unknown>): Promise<void> {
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

const stagedIn = (directory: string) => fs.readdirSync(directory).filter((name) => name.startsWith('backup-'));
/** Returns the parts of a backup to which other users have rights. */
const openToOthers = (backup: string) =>
  ['.', ...fs.readdirSync(backup, { recursive: true, encoding: 'utf8' })].filter(
    (name) => (fs.statSync(path.join(backup, name)).mode & 0o077) !== 0,
  );
const newPath = (name: string) => path.join(freshDirectory(), name);
const addressOf = ({ host, port }: TestNode) => ({ host, port: String(port) });

/** A filled cluster and its backup, `monday`. Each key has one replica fewer than there are nodes. */
const backedUp = shared(async (scope) => {
  const directives = { 'cluster-n': NODES - 1, 'cluster-partitions': 8 };
  const cluster = await startNodes(scope, { count: NODES, mode: 'process', directives });
  const original = await cluster.node(0).connect();
  await fill(original);
  const expected = await contents(original);
  const monday = newPath('monday');
  await succeeds('backup', monday, ...cluster.node(1).at);
  return { cluster, original, expected, monday };
});

/** Starts a single node with files. */
async function startTarget(scope: Scope, directory?: string) {
  const node = await startNode(scope, { directives: onDisk(directory) });
  return { node, target: await node.connect() };
}

scaledTest("a cluster's backup comes back on another number of nodes, and leaves nothing on its own", async (t) => {
  const { cluster, expected, monday } = await backedUp();
  const node = await startNode(t);
  const { code, said } = await runHere('restore', monday, ...node.at);
  assert.deepEqual([code, /users and settings are left out/.test(said)], [0, true], said);
  await expectAll(await node.connect(), expected);
  for (const { directory } of cluster.nodes) await eventually(() => assert.deepEqual(stagedIn(directory), []));
  await fails(/is not empty/, 'backup', monday, '--cluster', ...cluster.node(0).at);
  for (const login of [[], ['-a', 'pw']]) await fails(/give one of these/, 'restore', monday, ...login);
  await fails(new RegExp(`backup of ${NODES} nodes`), 'restore', monday, '--dir', newPath('never'));
});

longTest('keys and libraries of the target are refused, kept or replaced, as the operator says', async (t) => {
  const { expected, monday } = await backedUp();
  const { node, target } = await startTarget(t);
  await succeeds('restore', monday, ...node.at);
  await target.del('list');
  await target.mset('cart', 'mine', 'own', 'mine');
  await target.call('FUNCTION', 'LOAD', 'REPLACE', library('mine'));
  await fails(/has keys in database 0/, 'restore', monday, ...node.at);
  assert.equal(await target.exists('list'), 0);
  await succeeds('restore', monday, ...node.at, '--keep');
  assert.equal(await target.llen('list'), ITEMS);
  assert.deepEqual(((await target.call('DGET', 'cart')) as unknown[])[1], ['mine']);
  assert.equal(await target.call('FCALL', 'word', 0), 'mine');
  await target.rpush('list', 'mine');
  // Here every collection counts as too large for one command.
  const told = await restoreLive([monday], { ...addressOf(node), replace: true }, 0);
  assert.equal(told['failed'], 0);
  assert.equal(await target.getdel('own'), 'mine');
  await expectAll(target, expected);
});

longTest("a cluster's backup equals the cluster after random commands at all of its nodes", async (t) => {
  const [cluster, node] = [await startNodes(t, { count: 3, mode: 'process' }), await startNode(t)];
  const [backup, random] = [newPath('random'), new Prng(effort(1, SEED))];
  const lines = linesOf(`EXPIRE t# #000; EXPIRE t# #000 GT; PERSIST t#; APPEND t# #; INCR t#; SETBIT b# ## 1
    EXPIRE b# #000; EXPIRE p# #000; EXPIRE h# #000; PERSIST h#; EXPIRE s# #000; SET t# # KEEPTTL; RENAME t# t#`);
  for (let i = 0; i < 9; i++) await write(await cluster.node(i % 3).connect({ protocol: 2 }), random, 150, lines);
  await succeeds('backup', backup, '--cluster', ...cluster.node(0).at);
  await succeeds('restore', backup, ...node.at);
  await succeeds('compare', cluster.node(0).url, node.url);
});

longTest('the TTL of a key with siblings survives a copy and a restore', async (t) => {
  const [{ node }, target, backup] = [await startTarget(t), await startNode(t), newPath('siblings')];
  for (const value of ['older', 'newer']) await node.call('DSET', 'cart', value);
  await node.call('PEXPIREAT', 'cart', FAR);
  await node.call('COPY', 'cart', 'copy');
  assert.equal(await node.call('PEXPIRETIME', 'copy'), FAR);
  await succeeds('backup', backup, '--cluster', ...node.at);
  await succeeds('restore', backup, ...target.at);
  // A later sibling's TTL is sent as a duration.
  const lateMs = Number(await target.call('PEXPIRETIME', 'cart')) - FAR;
  assert.ok(lateMs >= 0 && lateMs < 10_000, `${lateMs} ms`);
});

longTest('a backup comes back after a FLUSHALL in its own cluster', async () => {
  const { cluster, original, expected, monday } = await backedUp();
  await original.flushall();
  await succeeds('restore', monday, ...cluster.node(2).at);
  await expectAll(original, expected);
});

test('a backup that is damaged or incomplete is refused before anything is written', async (t) => {
  const { cluster, monday } = await backedUp();
  const target = await startNode(t);
  const node = cluster.node(1).id;
  const flip = (file: string) => {
    const bytes = fs.readFileSync(file);
    bytes[bytes.length - 1] ^= 1;
    fs.writeFileSync(file, bytes);
  };
  const harms: [RegExp, (copy: string) => void][] = [
    [/data\.db is damaged/, (copy) => flip(path.join(copy, node, 'data.db'))],
    [/is incomplete/, (copy) => fs.rmSync(path.join(copy, node), { recursive: true })],
    [/has no journal-1-/, (copy) => fs.rmSync(journalWith(path.join(copy, node)))],
    [/was not finished/, (copy) => fs.rmSync(path.join(copy, 'gramme-cluster.json'))],
    [/json is damaged/, (copy) => fs.truncateSync(path.join(copy, 'gramme-cluster.json'), 100)],
    [/sha256 is damaged/, (copy) => fs.truncateSync(path.join(copy, node, 'gramme-backup.sha256'), 0)],
  ];
  const base = freshDirectory();
  for (const [i, [why, harm]] of harms.entries()) {
    const copy = path.join(base, `harmed-${i}`);
    fs.cpSync(monday, copy, { recursive: true });
    harm(copy);
    await assert.rejects(restoreLive([copy], addressOf(target)), why);
  }
  await fails(/members are not given/, 'restore', path.join(monday, node), ...target.at);
  assert.equal(await target.call('DBSIZE'), 0);
  const data = path.join(base, 'data');
  await fails(/data\.db is damaged/, 'restore', path.join(base, 'harmed-0', node), '--dir', data);
  assert.ok(!fs.existsSync(data));
});

test("one node's backup becomes a data directory, and a password may have any letters", async (t) => {
  const { node, target } = await startTarget(t);
  await target.set('only', 'here');
  await target.config('SET', 'requirepass', 'schlüssel');
  const [backup, data] = [newPath('backup'), newPath('data')];
  await succeeds('backup', backup, '--cluster', ...node.at, '-a', 'schlüssel');
  const { code, out } = await runHere('restore', backup, '--dir', data);
  assert.deepEqual([code, ...out.split('\n', 2)], [0, `restored  ${backup}`, `into      ${data}`]);
  assert.deepEqual(openToOthers(data), []);
  assert.equal(await (await startTarget(t, data)).target.get('only'), 'here');

  // Only the owner may read a backup, also in a directory that others may enter.
  const [own, open] = [newPath('own'), freshDirectory()];
  fs.chmodSync(open, 0o755);
  for (const directory of [own, open]) await target.call('DYNAMO', 'BACKUP', directory);
  assert.deepEqual([backup, own, open].map(openToOthers), [[], [], ['.']]);
});

longTest(
  "one node's backup goes where a relative path of any letters says, and comes back without checksums too",
  async (t) => {
    const { monday } = await backedUp();
    const { node, target } = await startTarget(t);
    await target.set('only', 'here');
    const [base, name] = [freshDirectory(), `größe "1" it's 备份`];
    const { code, output } = await launchTool(t, ['backup', name, ...node.at], { cwd: base }).exited();
    assert.equal(code, 0, output);
    const backup = path.join(base, name);
    await assert.rejects(target.call('DYNAMO', 'BACKUP', backup), /备份\/data\.db exists already/);
    await assert.rejects(target.call('DYNAMO', 'BACKUP', Buffer.from([255])), /UTF-8/);
    // The backups of 0.3.0 and older have no checksums.
    fs.rmSync(path.join(backup, 'gramme-backup.sha256'));
    await fails(/different clusters/, 'restore', monday, backup, '--check');
    const data = path.join(base, 'données');
    // A backup that has been through other storage may have any modes.
    for (const file of fs.readdirSync(backup)) fs.chmodSync(path.join(backup, file), 0o644);
    await succeeds('restore', backup, '--dir', data);
    assert.deepEqual(openToOthers(data), []);
    await fails(/exists; restore into an empty/, 'restore', backup, '--dir', data);
    assert.equal(await (await startTarget(t, data)).target.get('only'), 'here');
  },
);

longTest('the backup of a server that was restored from a member is whole if the member had all keys', async (t) => {
  const cluster = await startNodes(t, { count: 2, mode: 'process', directives: FEW_PARTITIONS });
  await cluster.node(0).call('SET', 'k', 'v');
  const [first, data, second] = ['first', 'data', 'second'].map(newPath);
  await succeeds('backup', first, '--node', ...cluster.node(0).at);
  await succeeds('restore', first, '--dir', data);
  await succeeds('backup', second, ...(await startTarget(t, data)).node.at);
  await succeeds('restore', second, '--check');
});

longTest('an export of a server that was restored from a member with some of the keys fails', async (t) => {
  const [{ cluster, monday }, data] = [await backedUp(), newPath('data')];
  await succeeds('restore', path.join(monday, cluster.node(0).id), '--dir', data);
  const node = await startNode(t, { directives: { ...onDisk(data), 'cluster-partitions': 8 } });
  await fails(/may not show all keys/, 'export', newPath('dump.rdb'), '--allow-missing', 'siblings', ...node.at);
});

test('a download is for one connection, gives only its own files, and ends with the connection', async () => {
  const member = (await backedUp()).cluster.node(0);
  const redis = await member.connect();
  const step = (...args: string[]) => redis.call('DYNAMO', 'DOWNLOAD', ...args);
  await step('BEGIN');
  await assert.rejects(member.call('DYNAMO', 'DOWNLOAD', 'BEGIN'), /already/);
  await assert.rejects(member.call('DYNAMO', 'DOWNLOAD', 'END'), /is not downloading a backup/);
  await eventually(async () => assert.equal(await step('STATUS'), 'copied'));
  await assert.rejects(step('READ', 'data.db', '0'), /no such file/);
  await step('SEAL');
  await eventually(async () => assert.equal(await step('STATUS'), 'sealed'));
  await assert.rejects(step('READ', '../node.db', '0'), /no such file/);
  assert.equal(stagedIn(member.directory).length, 1);
  redis.disconnect();
  await eventually(() => assert.deepEqual(stagedIn(member.directory), []));
});

longTest('backups of single nodes are joined: what only the later ones know holds, in any order', async (t) => {
  const { cluster, original } = await backedUp();
  const backups = cluster.nodes.map(({ id }) => newPath(id));
  const names = Array.from({ length: 100 }, (_, i) => `item ${i}`);
  await original.select(3);
  for (const name of names) await original.set(name, 'flushed');
  await cluster.node(0).call('DYNAMO', 'BACKUP', backups[0]);
  await original.flushdb();
  await original.select(0);
  await original.del(names.slice(0, 50));
  for (const name of names.slice(50)) await original.set(name, 'later');
  await original.spop('set', 100);
  for (const i of [1, 2]) await cluster.node(i).call('DYNAMO', 'BACKUP', backups[i]);
  const now = await contents(original);
  const node = await startNode(t);
  const target = await node.connect();
  for (const order of [backups, backups.toReversed()]) {
    await target.flushall();
    assert.equal((await restoreLive(order, addressOf(node)))['failed'], 0);
    assert.deepEqual(await contents(target), now);
  }
});

// This test leaves the cluster without a node, so it must be the last that uses the cluster.
test('without a member no backup is made, and the tool names it', async () => {
  const { cluster } = await backedUp();
  await cluster.node(1).kill();
  await cluster.settled();
  const backup = newPath('tuesday');
  const why = new RegExp(`needs every member:\\s+127.0.0.1:${cluster.node(1).port}`);
  await fails(why, 'backup', backup, '-p', String(cluster.node(0).port));
  assert.ok(!fs.existsSync(backup));
  const { code, said } = await runHere('backup', backup, '--node', ...cluster.node(0).at);
  assert.deepEqual([code, /only one node's data/.test(said)], [0, true], said);
  await succeeds('restore', backup, '--check', '--partial');
});

test('the systemd unit lets the server write where the docs send backups and the configuration', () => {
  const unit = fs.readFileSync(path.join(ROOT, 'conf/gramme.service'), 'utf8');
  const writable = /^ReadWritePaths=(.*)$/m.exec(unit)![1].replaceAll('-/', '/').split(' ');
  const steps = fs.readFileSync(path.join(ROOT, 'docs/DEPLOYING.md'), 'utf8');
  const owned = /install -d .*-o gramme -g gramme (.*)$/m.exec(steps)![1].split(' ');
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
