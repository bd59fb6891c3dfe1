// @isolation shared
/** A node that has lost data serves nothing, however often it is started, until it is healed or a person says so. */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { join } from 'node:path';
import type { Redis } from 'ioredis';
import { cases, longTest, scaledTest } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { ProcessNode } from '../harness/node.ts';
import { ManualScope, type Scope } from '../harness/scope.ts';
import { startNodes } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { journalFiles, journalWith, whenMarked } from './journal-files.ts';
import { embedOn, startOn } from './on-disk.ts';

const REFUSED = /DATALOSS .* DYNAMO ACCEPT-LOSS/;
const KEYS = Array.from({ length: 200 }, (_, i) => `key:${i}`);

/** Runs a server on the directory for as long as `use` takes. */
async function withNode<T>(dir: string, use: (redis: Redis, port: string) => Promise<T>): Promise<T> {
  const scope = new ManualScope();
  try {
    const node = await embedOn(scope, dir);
    return await use(await node.connect(), String(node.port));
  } finally {
    await scope.end();
  }
}

/** A directory with one key in rows and one in the journal, and copies of its files from before that. */
async function written(t: Scope): Promise<{ dir: string; earlier: string }> {
  const [dir, earlier] = [temporaryDirectory(t), temporaryDirectory(t)];
  await withNode(dir, async () => {});
  fs.cpSync(dir, earlier, { recursive: true });
  await withNode(dir, async (redis) => {
    await redis.set('folded', 'in the rows');
    await redis.call('DEBUG', 'RELOAD');
    await redis.set('late', 'in the journal');
  });
  return { dir, earlier };
}

function flipIn(file: string, text: string): void {
  const bytes = fs.readFileSync(file);
  for (let at = bytes.indexOf(text); at >= 0; at = bytes.indexOf(text)) bytes[at] ^= 1;
  fs.writeFileSync(file, bytes);
}

async function expectRefusal(redis: Redis, port: string): Promise<void> {
  const commands = ['GET late', 'SET a b', 'DBSIZE', 'SCAN 0', 'BLPOP a 0', 'EVAL return 0', 'DYNAMO DOWNLOAD BEGIN'];
  for (const [name, ...args] of commands.map((line) => line.split(' ')))
    await assert.rejects(redis.call(name, ...args), REFUSED, name);
  await assert.rejects(redis.multi().get('late').exec(), REFUSED);
  assert.equal(await redis.ping(), 'PONG');
  assert.match(await redis.info('persistence'), /\nready:0\r\nnot_ready:.*ACCEPT-LOSS/);
  const { code, said } = await runHere('status', '--check', '--port', port);
  assert.match(said, /DYNAMO ACCEPT-LOSS/);
  assert.equal(code, 1);
}

type Harm = [what: string, harm: (dir: string, earlier: string) => void, left: string[]];
const putBack = (name: string) => (dir: string, earlier: string) =>
  fs.copyFileSync(join(earlier, name), join(dir, name));

for (const [what, harm, left] of cases<Harm>(
  [['a bit of the journal is flipped', (dir) => flipIn(journalWith(dir), 'in the journal'), ['folded']]],
  [
    ['the header of data.db is damaged', (dir) => flipIn(join(dir, 'data.db'), 'SQLite format'), ['late']],
    ['the header of node.db is damaged', (dir) => flipIn(join(dir, 'node.db'), 'SQLite format'), ['folded', 'late']],
    ['the journal is missing', (dir) => fs.rmSync(journalWith(dir)), ['folded']],
    ['data.db is missing', (dir) => fs.rmSync(join(dir, 'data.db')), ['late']],
    ['node.db is missing', (dir) => fs.rmSync(join(dir, 'node.db')), ['folded', 'late']],
    ['the journal is emptied', (dir) => fs.truncateSync(journalWith(dir)), ['folded']],
    ['data.db is cut to one byte', (dir) => fs.truncateSync(join(dir, 'data.db'), 1), ['late']],
    [
      'the journal is an earlier one',
      (dir, earlier) => fs.copyFileSync(journalWith(earlier), journalWith(dir)),
      ['folded'],
    ],
    ['data.db is an earlier one', putBack('data.db'), ['late']],
    ['a takeover has broken off', (dir) => fs.writeFileSync(join(dir, 'taking-over'), ''), ['folded', 'late']],
  ],
)) {
  scaledTest(`a single node serves nothing until the loss is accepted: ${what}`, async (t) => {
    const { dir, earlier } = await written(t);
    harm(dir, earlier);
    if (/damaged/.test(what))
      await assert.rejects(
        withNode(dir, async () => {}),
        /set aside .* DYNAMO ACCEPT-LOSS/,
      );
    await withNode(dir, expectRefusal);
    await withNode(dir, async (redis, port) => {
      await expectRefusal(redis, port);
      assert.equal(await redis.call('DYNAMO', 'ACCEPT-LOSS'), 'OK');
      assert.deepEqual((await redis.keys('*')).sort(), left);
      assert.equal((await runHere('status', '--check', '--port', port)).code, 0);
    });
    await withNode(dir, async (redis) => {
      assert.deepEqual((await redis.keys('*')).sort(), left);
      await assert.rejects(redis.call('DYNAMO', 'ACCEPT-LOSS'), /no loss/);
    });
  });
}

longTest('a journal that loses its last batch after a crash is a loss, and the crash alone is none', async (t) => {
  const dir = temporaryDirectory(t);
  const server = await startOn(t, dir, { appendfsync: 'always' });
  await server.call('SET', 'late', 'v');
  await whenMarked(dir);
  await server.kill();
  const copy = temporaryDirectory(t);
  fs.cpSync(dir, copy, { recursive: true });
  await withNode(copy, async (redis) => assert.equal(await redis.get('late'), 'v'));
  fs.truncateSync(journalWith(dir), 10);
  assert.match((await runHere('recover', dir)).said, /damage: the journal has lost its end/);
  await withNode(dir, expectRefusal);
  assert.equal((await runHere('recover', dir)).code, 1);
  assert.match((await runHere('restore', dir, '--check')).said, /has lost data/);
});

longTest('files of Redis that were taken over do not replace the keys when node.db is gone', async (t) => {
  const { dir } = await written(t);
  await withNode(temporaryDirectory(t), (_, port) => runHere('export', join(dir, 'dump.rdb'), '--port', port));
  // Redis has written its file before the takeover.
  fs.utimesSync(join(dir, 'dump.rdb'), 0, 0);
  fs.rmSync(join(dir, 'node.db'));
  await withNode(dir, async (redis) => {
    await redis.call('DYNAMO', 'ACCEPT-LOSS');
    assert.equal(await redis.dbsize(), 2);
  });
});

longTest('a file that can not be read stays where it is', async (t) => {
  const dir = temporaryDirectory(t);
  await withNode(dir, (redis) => redis.set('long', 'x'.repeat(200_000)));
  // a loop of links gives an error of reading that even root gets
  const file = journalWith(dir, 'xxx');
  fs.renameSync(file, `${file}.kept`);
  fs.symlinkSync(file, file);
  const before = fs.readdirSync(dir).filter((name) => !/-(wal|shm)$/.test(name));
  await assert.rejects(
    withNode(dir, async () => {}),
    /can't read .*ELOOP.* left as it is/,
  );
  fs.renameSync(`${file}.kept`, file);
  await withNode(dir, async (redis) => assert.equal(await redis.strlen('long'), 200_000));
  assert.deepEqual(
    fs.readdirSync(dir).filter((name) => !before.includes(name)),
    [],
  );
});

// ---------------------------------------------------------------------- members

async function fill(node: ProcessNode): Promise<void> {
  await Promise.all(KEYS.map((key) => node.call('SET', key, 'v')));
}

async function stop(node: ProcessNode, losesData: boolean): Promise<void> {
  await node.terminate();
  if (losesData) for (const file of [join(node.directory, 'data.db'), ...journalFiles(node.directory)]) fs.rmSync(file);
}

const isMarked = (node: ProcessNode) => fs.existsSync(join(node.directory, 'data-lost'));
const readAll = (node: ProcessNode) => Promise.all(KEYS.map((key) => node.call('GET', key).catch(String)));
const healed = (...nodes: ProcessNode[]) => eventually(() => assert.ok(!nodes.some(isMarked), 'a node is not healed'));
const ALL_THERE = KEYS.map(() => 'v');

longTest('a member that has lost its data keeps the groups that were added while it ran', async (t) => {
  const directives = { 'linearizable-keys': 'money money:', 'cluster-partitions': 16, 'background-latency-ms': 0 };
  const [a] = (await startNodes(t, { count: 3, mode: 'process', directives })).nodes;
  assert.equal((await runHere('group', 'add', 'locks', 'lock:', ...a.at)).code, 0);
  await fill(a);
  await stop(a, true);
  await a.restart();
  await healed(a);
  assert.match(String(await a.call('CONFIG', 'GET', 'linearizable-keys')), /locks lock:/);
  assert.deepEqual(await readAll(a), ALL_THERE);
});

longTest('members wait for a replica that has lost nothing, and for a person when all have lost', async (t) => {
  const cluster = await startNodes(t, {
    count: 3,
    mode: 'process',
    metrics: true,
    directives: { 'background-latency-ms': 0 },
  });
  const [a, b, c] = cluster.nodes;
  await fill(a);
  await stop(a, true);
  await a.restart();
  assert.deepEqual(await readAll(a), ALL_THERE);
  await healed(a);

  await Promise.all([stop(a, true), stop(b, true), stop(c, false)]);
  await Promise.all([a.restart(), b.restart()]);
  for (const node of [a, b]) {
    for (const reply of await readAll(node)) assert.match(String(reply), /DATALOSS .* down, or have lost data too/);
    assert.equal((await fetch(`${node.pages}/ready`)).status, 503);
    assert.equal((await fetch(`${node.pages}/alive`)).status, 200);
  }
  await c.restart();
  await healed(a, b);
  await c.terminate();
  assert.deepEqual(await readAll(a), ALL_THERE);
  await c.restart();

  await Promise.all(cluster.nodes.map((node) => stop(node, true)));
  await Promise.all(cluster.nodes.map((node) => node.restart()));
  for (const node of cluster.nodes)
    await eventually(async () => assert.equal((await node.info('cluster')).get('peers_alive'), '2'));
  // The nodes get time in which they could wrongly heal each other.
  await sleep(500);
  for (const node of cluster.nodes) await assert.rejects(node.call('GET', KEYS[0]), REFUSED);
  await b.call('DYNAMO', 'ACCEPT-LOSS');
  await healed(a, c);
  assert.equal(await c.call('GET', KEYS[0]), null);
});

for (const lead of ['the outdated one', 'the one with the loss'])
  longTest(`a durable member with a loss makes no majority with an outdated one, led by ${lead}`, async (t) => {
    const directives = { 'write-min-nodes': 2, 'read-min-nodes': 2, 'cluster-partitions': 16 };
    const cluster = await startNodes(t, { count: 3, mode: 'process', directives });
    const first = await cluster.preferredLead();
    const [slow, other] = cluster.nodes.filter((node) => node !== first);
    const [a, outdated] = lead === 'the outdated one' ? [other, first] : [first, other];
    await stop(outdated, false);
    await fill(a);
    await Promise.all([stop(a, true), stop(slow, false)]);
    await Promise.all([a.restart(), outdated.restart()]);
    await eventually(async () => assert.equal((await a.info('cluster')).get('peers_alive'), '1'));
    await assert.rejects(a.call('GET', KEYS[0]), REFUSED);
    for (const [name, ...args] of [
      ['GET', KEYS[0]],
      ['MGET', ...KEYS],
      ['SETNX', KEYS[1], 'new'],
      ['DEL', KEYS[2]],
    ])
      await assert.rejects(outdated.call(name, ...args), /NOREPLICAS|DATALOSS/, name);
    await slow.restart();
    await healed(a);
    assert.deepEqual(await readAll(a), ALL_THERE);
  });

longTest('with one copy no other member answers for the lost keys, or takes their partitions', async (t) => {
  const cluster = await startNodes(t, {
    count: 2,
    mode: 'process',
    directives: { 'cluster-n': 1, 'cluster-r': 1, 'cluster-w': 1 },
  });
  const [a, b] = cluster.nodes;
  await fill(a);
  await stop(a, true);
  await a.restart();
  await eventually(async () => assert.match(String(await readAll(b)), REFUSED));
  const replies = await readAll(b);
  assert.ok(replies.includes('v') && !replies.includes(null));
  for (const [name, ...args] of [
    ['KEYS', '*'],
    ['DBSIZE'],
    ['MGET', ...KEYS],
    ['SUNION', ...KEYS.map((key) => `no ${key}`)],
  ])
    await assert.rejects(b.call(name, ...args), /DATALOSS|CLUSTERDOWN|TRYAGAIN|NOREPLICAS/, name);
  await b.call('DYNAMO', 'LEAVE', a.id);
  // Node b gets time in which it could wrongly take the partitions.
  await sleep(3000);
  assert.ok(!(await readAll(b)).includes(null));
  await a.call('DYNAMO', 'ACCEPT-LOSS');
  await eventually(async () =>
    assert.deepEqual(
      (await readAll(b)).filter((reply) => reply !== null && reply !== 'v'),
      [],
    ),
  );
});

longTest('a site of one node gets its keys from another site, and serves them when a person says so', async (t) => {
  const sites = await startNodes(t, { count: 1, sites: ['east', 'west'], mode: 'process' });
  const [east, west] = sites.nodes;
  await fill(east);
  await west.call('DYNAMO', 'SITES', 'SYNC', '0');
  await stop(east, true);
  await east.restart();
  await east.call('DYNAMO', 'SITES', 'SYNC', '0');
  await assert.rejects(east.call('GET', KEYS[0]), /only other sites have a copy/);
  await east.call('DYNAMO', 'ACCEPT-LOSS');
  assert.deepEqual(await readAll(east), ALL_THERE);
});

longTest('a sole member with a group serves it again when the loss is accepted', async (t) => {
  const cluster = await startNodes(t, {
    count: 1,
    mode: 'process',
    directives: { 'linearizable-keys': ['locks', 'lock:'] },
  });
  const [a] = cluster.nodes;
  const takes = async () => assert.equal(await a.call('SET', 'lock:1', 'mine'), 'OK');
  await eventually(takes);
  await stop(a, true);
  await a.restart();
  await assert.rejects(a.call('GET', 'lock:1'), REFUSED);
  await a.call('DYNAMO', 'ACCEPT-LOSS');
  await eventually(takes);
});
