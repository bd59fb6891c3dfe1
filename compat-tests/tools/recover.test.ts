// @isolation shared
/**
 * `gramme recover` on the directories of real servers: what it reads, and what it writes to a cluster that has expelled
 * the node. The directory itself must not change.
 */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import fs, { copyFileSync, existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { longTest, test } from '../../src/sim/effort.ts';
import { journalWith } from '../durability/journal-files.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { FEW_PARTITIONS, onDisk, say } from './support.ts';

interface Line {
  db: number;
  key: string | { base64: string };
  type?: string;
  items?: ({ written: string; cluster?: string } & Record<string, unknown>)[];
  counter?: boolean;
  siblings: { value: string | { base64: string }; deadline: number | null; cluster?: string }[];
  deadline: number | null;
}

interface Told {
  code: number | null;
  lines: Line[];
  said: string;
}

async function recover(...args: string[]): Promise<Told> {
  const { code, out, err } = await runHere('recover', ...args);
  return { code, said: err, lines: linesOf(out) };
}

function linesOf(text: string): Line[] {
  return text
    .split('\n')
    .filter((line) => line.startsWith('{'))
    .map((line) => JSON.parse(line));
}

function filesOf(directory: string): string[] {
  return readdirSync(directory)
    .sort()
    .map(
      (name) =>
        `${name} ${createHash('sha1')
          .update(readFileSync(join(directory, name)))
          .digest('hex')}`,
    );
}

function find(told: Told, key: string): Line | undefined {
  return told.lines.find((line) => line.key === key);
}

function outcomes(told: Told, key: string): (string | undefined)[] {
  return find(told, key)?.siblings.map((s) => s.cluster) ?? [];
}

test('it reads everything, also from the journal, siblings, deadlines and binary values, and changes no file', async (t) => {
  // With this directive a write is in the journal when it is acknowledged.
  const server = await startNode(t, { mode: 'process', directives: { ...FEW_PARTITIONS, appendfsync: 'always' } });
  const { directory } = server;
  const redis = await server.connect();
  const until = Date.now() + 1_000_000;
  await redis.set('plain', 'ünï');
  await redis.set('dated', 'v', 'PXAT', until);
  await redis.set('over', 'v', 'PX', 1);
  await redis.incrby('counter', 7);
  await redis.set('gone', 'v');
  await redis.del('gone');
  for (const value of ['x', 'y']) await redis.call('DSET', 'both', value);
  await redis.select(3);
  await redis.set(Buffer.from([255, 254]), Buffer.from([0, 128]));
  const running = await recover(directory);
  assert.equal(running.code, 1);
  assert.match(running.said, /in use by a server/);
  await server.kill();
  const before = filesOf(directory);
  const told = await recover(directory);
  assert.equal(told.code, 0, told.said);
  assert.deepEqual(filesOf(directory), before);
  assert.equal(find(told, 'plain')?.siblings[0].value, 'ünï');
  assert.equal(find(told, 'dated')?.deadline, until);
  assert.deepEqual(
    find(told, 'both')?.siblings.map((s) => s.value),
    ['y', 'x'],
  );
  assert.equal(find(told, 'counter')?.counter, true);
  assert.equal(find(told, 'counter')?.siblings[0].value, '7');
  assert.equal(find(told, 'gone'), undefined);
  const bytes = told.lines.find((line) => line.db === 3);
  assert.deepEqual(bytes?.key, { base64: Buffer.from([255, 254]).toString('base64') });
  assert.deepEqual(bytes?.siblings[0].value, { base64: Buffer.from([0, 128]).toString('base64') });

  // After a clean stop everything is in rows. This time the lines go into a file.
  await (await startNode(t, { directives: onDisk(directory) })).terminate();
  const file = join(freshDirectory(), 'lines');
  const toFile = await recover(directory, '--out', file);
  assert.equal(toFile.code, 0, toFile.said);
  assert.deepEqual([...toFile.lines, ...linesOf(toFile.said)], []);
  const lines = linesOf(readFileSync(file, 'utf8'));
  // the server that ran meanwhile has removed expired keys
  const names = (list: Line[]) => list.map((line) => JSON.stringify(line.key)).filter((k) => k !== '"over"');
  assert.deepEqual(names(lines).sort(), names(told.lines).sort());
});

/** Items without the times of their writes, sorted. */
function itemsOf(told: Told, key: string): object[] {
  const items = (find(told, key)?.items ?? []).map(({ written, ...rest }) => {
    assert.ok(Math.abs(Date.now() - Date.parse(written)) < 600_000, written);
    return rest;
  });
  return find(told, key)?.type === 'list'
    ? items
    : items.sort((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));
}

longTest('collections are printed item by item in a readable form', async (t) => {
  const directory = freshDirectory();
  const server = await startNode(t, { directives: onDisk(directory) });
  const redis = await server.connect();
  const until = Date.now() + 1_000_000;
  await redis.hset('hash', 'colour', 'grün', 'raw', Buffer.from([255]));
  await redis.hincrby('hash', 'visits', 3);
  await redis.hdel('hash', 'colour2');
  await redis.pexpireat('hash', until);
  await redis.call('HPEXPIREAT', 'hash', String(until - 1000), 'FIELDS', '1', 'colour');
  await redis.rpush('list', 'b', 'b', 'c');
  await redis.lpush('list', 'a');
  await redis.sadd('set', 'one', 'two');
  await redis.srem('set', 'two');
  await redis.zadd('zset', 1.5, 'm', '-inf', 'least');
  await redis.xadd('stream', '5-1', 'f', 'v', 'f', 'w');
  await redis.xgroup('CREATE', 'stream', 'group', '0');
  const many = Array.from({ length: 2500 }, (_, i) => `member:${i}`);
  await redis.sadd('many', ...many);
  await redis.rpush('wide', 'x'.repeat(700_000), 'y'.repeat(700_000), 'z');
  await server.terminate();

  const told = await recover(directory);
  assert.equal(told.code, 0, told.said);
  assert.equal(find(told, 'hash')?.type, 'hash');
  assert.equal(find(told, 'hash')?.deadline, until);
  assert.deepEqual(itemsOf(told, 'hash'), [
    { field: 'colour', value: 'grün', deadline: until - 1000 },
    { field: 'raw', value: { base64: '/w==' } },
    { field: 'visits', value: '3' },
  ]);
  assert.deepEqual(itemsOf(told, 'list'), [{ value: 'a' }, { value: 'b' }, { value: 'b' }, { value: 'c' }]);
  assert.deepEqual(itemsOf(told, 'set'), [{ member: 'one' }]);
  assert.deepEqual(itemsOf(told, 'zset'), [
    { member: 'least', score: '-inf' },
    { member: 'm', score: 1.5 },
  ]);
  assert.deepEqual(itemsOf(told, 'stream'), [
    { id: '5-1', fields: ['f', 'v', 'f', 'w'] },
    { lastId: '5-1', groups: ['group', '0-0'] },
  ]);
  assert.deepEqual(new Set(find(told, 'many')?.items?.map((x) => x['member'])), new Set(many));
  assert.deepEqual(
    find(told, 'wide')?.items?.map((x) => String(x['value']).length),
    [700_000, 700_000, 1],
  );
  assert.match(told.said, /7 keys with 0 siblings and 2515 items/);
});

longTest(
  'an empty stream comes back with its groups and its last id, and those of other streams are listed',
  async (t) => {
    const directory = freshDirectory();
    const [old, target] = await Promise.all([startNode(t, { directives: onDisk(directory) }), startNode(t)]);
    await say(
      old,
      `XADD empty 5-1 f v; XGROUP CREATE empty g 0; XREADGROUP GROUP g c STREAMS empty >; XDEL empty 5-1
    XGROUP CREATE bare g 0 MKSTREAM; XGROUP DESTROY bare g
    XADD full 1-1 f v; XADD full 2-1 f v; XDEL full 2-1; XGROUP CREATE full g 1-1`,
    );
    await old.terminate();
    const options = [directory, '--to', `127.0.0.1:${target.port}`, '--yes', '--include-deleted'];
    const told = await recover(...options);
    assert.equal(told.code, 0, told.said);
    assert.deepEqual(itemsOf(told, 'empty'), [{ lastId: '5-1', groups: ['g', '5-1'], cluster: 'no trace' }]);
    assert.deepEqual(itemsOf(told, 'full')[1], { lastId: '2-1', groups: ['g', '1-1'], cluster: 'by hand' });
    assert.equal(await target.call('EXISTS', 'empty', 'bare', 'full'), 3);
    assert.equal(((await target.call('XPENDING', 'empty', 'g')) as unknown[])[0], 1);
    await assert.rejects(target.call('XADD', 'empty', '5-1', 'f', 'v'), /equal or smaller/);
    await say(target, 'XGROUP CREATE full g $');
    assert.deepEqual(
      (await recover(...options)).lines.map(({ key }) => key),
      ['full'],
    );
    await say(target, 'XSETID full 2-1');
    assert.deepEqual((await recover(...options)).lines, []);
  },
);

/** Returns the directory of a stopped server with one long string. */
async function directoryWithLongValue(scope: Scope): Promise<string> {
  const directory = freshDirectory();
  const server = await startNode(scope, { directives: onDisk(directory) });
  await server.call('SET', 'k', 'x'.repeat(2_000_000));
  await server.terminate();
  return directory;
}

test('a line is completed after a short write', async (t) => {
  const [directory, file] = [await directoryWithLongValue(t), join(freshDirectory(), 'lines')];
  const { writeSync } = fs;
  // A disk that is nearly full takes only a part of a write.
  const shortened = t.mock.method(fs, 'writeSync', (fd: number, data: string | Buffer, at = 0, ...rest: never[]) =>
    data.length > 2_000_000 && data.includes('"siblings"') && at === 0
      ? writeSync(fd, Buffer.from(data), 0, 1000)
      : writeSync(fd, data as Buffer, at, ...rest),
  );
  syncBuiltinESMExports();
  const told = await recover(directory, '--out', file).finally(() => {
    shortened.mock.restore();
    syncBuiltinESMExports();
  });
  assert.equal(told.code, 0, told.said);
  assert.equal(String(linesOf(readFileSync(file, 'utf8'))[0].siblings[0].value).length, 2_000_000);
});

longTest('^C removes the copy of the directory', async (t) => {
  const [directory, work] = [await directoryWithLongValue(t), freshDirectory()];
  // This server never answers, so the tool waits with its copy open.
  let isCompared = false;
  const silent = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', (bytes) => (bytes.includes('ALLKEYS') ? socket.write('+OK\r\n') : (isCompared = true)));
  });
  await once(silent.listen(0, '127.0.0.1'), 'listening');
  atEnd(t, () => silent.close());
  const to = `127.0.0.1:${(silent.address() as AddressInfo).port}`;
  const tool = launchTool(t, ['recover', directory, '--work', work, '--to', to]);
  await eventually(() => assert.ok(isCompared && readdirSync(work).length === 1));
  tool.signal('SIGINT');
  const { code } = await tool.exited();
  assert.deepEqual([code, readdirSync(work)], [130, []]);
});

longTest('damage is reported and the rest is read; wrong use has its own exit code', async (t) => {
  const directory = freshDirectory();
  const server = await startNode(t, { directives: { ...onDisk(directory), 'enable-debug-command': true } });
  const redis = await server.connect();
  await redis.set('k', 'v');
  // now it is in a row
  await redis.call('DEBUG', 'RELOAD');
  await redis.set('late', 'v');
  await server.terminate();
  writeFileSync(journalWith(directory), Buffer.alloc(8192, 7));
  const told = await recover(directory);
  assert.equal(told.code, 1);
  assert.match(told.said, /damage: the journal has lost its end/);
  assert.equal(find(told, 'k')?.siblings[0].value, 'v');
  // the state after a server has set a damaged file aside
  const aside = freshDirectory();
  copyFileSync(join(directory, 'data.db'), join(aside, 'data.db.damaged-20260101'));
  const set = await recover(aside);
  assert.match(set.said, /data\.db\.damaged-20260101 is read instead/);
  assert.equal(find(set, 'k')?.siblings[0].value, 'v');

  const empty = freshDirectory();
  assert.match((await recover(empty)).said, /is not a data directory/);
  assert.equal((await recover(join(empty, 'nothing'))).code, 1);
  assert.equal((await recover()).code, 2);
  assert.equal((await recover(directory, '--yes')).code, 2);
});

/** The outcome of each item, by its name. */
function itemOutcomes(told: Told, key: string): object {
  const named = (x: Record<string, unknown>) => x['field'] ?? x['member'] ?? x['id'] ?? x['value'];
  return Object.fromEntries((find(told, key)?.items ?? []).map((x) => [named(x), x.cluster]));
}

/** A key that this member is a home of. */
async function keyAt(m: TestNode, name: string): Promise<string> {
  for (let i = 0; ; i++) {
    const facts = (await m.call('DYNAMO', 'EXPLAIN', `${name}:${i}`)) as unknown[];
    if ((facts[facts.indexOf('home-replicas') + 1] as string[]).includes(m.id)) return `${name}:${i}`;
  }
}

longTest(
  'an expelled node: missing writes come back as siblings, and deleted values only when asked for',
  async (t) => {
    const cluster = await startNodes(t, { count: 4, mode: 'process' });
    const [alone, ...others] = cluster.nodes;
    const [other] = others;
    const many = Array.from({ length: 1100 }, (_, i) => `member:${i}`);
    const deleted = Array.from({ length: 12 }, (_, i) => `deleted:${i}`);
    const kinds = ['hash', 'set', 'zset', 'list', 'stream', 'mixed'];
    const [hash, set, zset, list, stream, mixed] = await Promise.all(kinds.map((name) => keyAt(alone, name)));
    const absent = await Promise.all(kinds.map((name) => keyAt(alone, `absent ${name}`)));
    const [absentHash, absentSet, , absentList, absentStream] = absent;
    const deletedLate = await keyAt(alone, 'deleted late');
    for (const key of [...deleted, deletedLate, 'both', 'same']) await other.call('SET', key, 'before');
    await other.call('HSET', hash, 'same', '1', 'theirs', '1', 'ours', '1', 'gone', '1', 'raced', '1');
    await other.call('SADD', set, 'a', 'gone');
    await other.call('ZADD', zset, '1', 'a');
    await other.call('RPUSH', list, 'a', 'popped');
    await other.call('XADD', stream, '5-1', 'f', 'v');
    await other.call('SADD', mixed, 'a');
    await cluster.converged();
    await cluster.cut([alone]);
    await cluster.settled();
    const cut = new Date().toISOString();
    // The writes below must have later timestamps.
    await sleep(20);
    await alone.call('SET', 'both', 'by the one');
    await alone.call('SET', 'only', 'by the one');
    const until = Date.now() + 1_000_000;
    await alone.call('HSET', hash, 'new', 'one', 'ours', '2', 'raced', 'one');
    await alone.call('SADD', set, 'new');
    await alone.call('ZADD', zset, '2.5', 'new', '3', 'raced');
    await alone.call('RPUSH', list, 'new');
    await alone.call('XADD', stream, '6-1', 'f', 'new');
    await alone.call('XADD', stream, '8-1', 'f', 'new');
    await alone.call('SADD', mixed, 'b');
    await alone.call('SET', 'string here', 'v');
    await alone.call('HSET', absentHash, 'a', '1', 'b', '2');
    await alone.call('PEXPIREAT', absentHash, String(until));
    await alone.call('RPUSH', absentList, 'a', 'b', 'a');
    await alone.call('XADD', absentStream, '5-1', 'f', 'v');
    await alone.call('SADD', absentSet, ...many);
    await other.call('SET', 'both', 'by the others');
    for (const key of deleted) await other.call('DEL', key);
    await other.call('HSET', hash, 'theirs', '2', 'raced', 'other');
    await other.call('HDEL', hash, 'gone');
    await other.call('SREM', set, 'gone');
    await other.call('ZADD', zset, '4', 'raced');
    await other.call('RPOP', list);
    await other.call('XADD', stream, '7-1', 'f', 'other');
    await other.call('SADD', 'string here', 'a');
    await other.call('DEL', mixed);
    await other.call('RPUSH', mixed, 'a');
    assert.equal(((await alone.call('WAITAOF', 1, 0, 0)) as number[])[0], 1);
    await cluster.remove(alone);
    for (const m of others) {
      await m.call('CONFIG', 'SET', 'tombstone-grace', '3');
      // the questions below count as clients, and on a busy machine background work would wait for them
      await m.call('CONFIG', 'SET', 'background-latency-ms', '0');
    }
    await cluster.settled();
    await eventually(() =>
      assert.match(others.map((m) => m.log).join(), /it is expelled, and what it alone holds is set aside/),
    );
    // the other tombstones may have been reaped by now; this one stays
    for (const m of others) await m.call('CONFIG', 'SET', 'tombstone-grace', '3600');
    await other.call('DEL', deletedLate);

    // it comes back, serves no clients, and sends nothing to the others
    await alone.restart();
    await eventually(() => assert.rejects(alone.call('GET', 'same'), /CLUSTERDOWN.*expelled/));
    // If the node were to send its data, it would do so within this time.
    await sleep(1500);
    assert.equal(await other.call('GET', 'only'), null);
    for (const key of deleted) assert.equal(await other.call('GET', key), null);
    await alone.kill();

    // each replica shows what it has seen of a collection
    const facts = (await other.call('DYNAMO', 'EXPLAIN', hash)) as unknown[];
    const contexts = (facts[facts.indexOf('context') + 1] as string[][]).map((x) => x[x.indexOf('context') + 1]);
    assert.equal(contexts.length, 3);
    for (const context of contexts) assert.match(context, /^([0-9a-f]{16}:\(\d+,\d+\] ?)+$/);

    // on a busy machine, a node gives up a large command that it has sent on
    const explained = (await other.call('DYNAMO', 'EXPLAIN', absentSet)) as string[];
    const asked = others.find((m) => m.id === explained[explained.indexOf('coordinator') + 1])!;
    const to = ['--to', `127.0.0.1:${asked.port}`];
    const told = await recover(alone.directory, ...to);
    assert.equal(told.code, 0, told.said);
    assert.equal(find(told, 'same'), undefined, 'the cluster has it');
    assert.deepEqual(outcomes(told, 'both'), ['lacks']);
    assert.deepEqual(outcomes(told, 'only'), ['no trace']);
    assert.deepEqual(outcomes(told, deletedLate), ['deleted']);
    for (const key of deleted) assert.match(outcomes(told, key).join(), /^(deleted|no trace|)$/);
    assert.deepEqual(itemOutcomes(told, hash), { gone: 'deleted', new: 'lacks', ours: 'by hand', raced: 'by hand' });
    assert.deepEqual(itemOutcomes(told, set), { gone: 'deleted', new: 'lacks' });
    assert.deepEqual(itemOutcomes(told, zset), { new: 'lacks', raced: 'by hand' });
    assert.deepEqual(itemOutcomes(told, list), { new: 'by hand' });
    assert.deepEqual(itemOutcomes(told, stream), { '6-1': 'by hand', '8-1': 'lacks' });
    assert.deepEqual(itemOutcomes(told, mixed), { b: 'by hand' });
    assert.deepEqual(outcomes(told, 'string here'), ['by hand']);
    assert.deepEqual(itemOutcomes(told, absentHash), { a: 'no trace', b: 'no trace' });
    assert.match(told.said, /\n5 to write; nothing is written without --yes/);
    assert.equal(await other.call('GET', 'both'), 'by the others');
    assert.equal(await other.call('HGET', hash, 'new'), null);
    const since = await recover(alone.directory, ...to, '--since', cut);
    assert.deepEqual(outcomes(since, 'only'), ['lacks']);
    assert.deepEqual(itemOutcomes(since, absentHash), { a: 'lacks', b: 'lacks' });

    const written = await recover(alone.directory, ...to, '--yes');
    assert.equal(written.code, 0, written.said);
    assert.match(written.said, /\n5 of 5 written/);
    const both = (await others[1].call('DGET', 'both')) as [string, string[]];
    assert.deepEqual(both[1].sort(), ['by the one', 'by the others']);
    assert.equal(await other.call('GET', 'only'), null);
    const fields = ['same', 'theirs', 'ours', 'raced', 'new', 'gone'];
    assert.deepEqual(await other.call('HMGET', hash, ...fields), ['1', '2', '1', 'other', 'one', null]);
    assert.deepEqual(((await other.call('SMEMBERS', set)) as string[]).sort(), ['a', 'new']);
    assert.deepEqual(await other.call('ZRANGE', zset, '0', '-1', 'WITHSCORES'), ['a', '1', 'new', '2.5', 'raced', '4']);
    const ids = ((await other.call('XRANGE', stream, '-', '+')) as [string][]).map(([id]) => id);
    assert.deepEqual(ids, ['5-1', '7-1', '8-1']);
    assert.equal(await other.call('EXISTS', ...absent), 0);

    const all = await recover(alone.directory, ...to, '--yes', '--include-deleted');
    assert.equal(all.code, 0, all.said);
    assert.equal(await other.call('GET', 'only'), 'by the one');
    assert.equal(await other.call('GET', deletedLate), 'before');
    assert.deepEqual(await other.call('HGETALL', absentHash), ['a', '1', 'b', '2']);
    assert.equal(await other.call('PEXPIRETIME', absentHash), until);
    assert.deepEqual(await other.call('LRANGE', absentList, '0', '-1'), ['a', 'b', 'a']);
    assert.deepEqual(await other.call('XRANGE', absentStream, '-', '+'), [['5-1', ['f', 'v']]]);
    assert.equal(await other.call('SCARD', absentSet), many.length);
    assert.equal(await other.call('HGET', hash, 'gone'), '1');
    // the second time there is nothing to do
    const nothing = await recover(alone.directory, ...to, '--yes', '--include-deleted');
    assert.match(nothing.said, /0 of 0 written/);
    assert.deepEqual(itemOutcomes(nothing, hash), { ours: 'by hand', raced: 'by hand' });
    // it is unknown what a replica has seen that does not answer
    await others.find((m) => m !== asked)!.kill();
    await cluster.settled();
    const partly = await recover(alone.directory, ...to);
    assert.equal(partly.code, 1);
    assert.deepEqual(itemOutcomes(partly, hash), { ours: 'unknown', raced: 'unknown' });
    assert.ok(existsSync(join(alone.directory, 'data.db')));
  },
);
