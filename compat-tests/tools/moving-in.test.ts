// @isolation shared
/**
 * Moving in loses nothing in silence: the right files are read, damaged ones are refused, and a silent source is named.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { ToolConnection } from '../../src/cli/client/connection.ts';
import { TargetWriter } from '../../src/cli/copy/target-writer.ts';
import { importFiles } from '../../src/cli/migrate/aof-reader.ts';
import { filesIn } from '../../src/cli/redis-files/manifest.ts';
import { longTest, test, tieredTest } from '../../src/sim/effort.ts';
import { contents } from '../harness/contents.ts';
import type { TestNode } from '../harness/node.ts';
import { noRedis, releaseCases } from '../harness/releases.ts';
import type { Scope } from '../harness/scope.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { succeeds } from '../harness/tool-here.ts';
import { commands, directoryWith, type Files, NOW_S, snapshot } from './redis-file-bytes.ts';
import { follow, onDisk, PROMPT } from './support.ts';

const LISTED = 'file a.base.rdb seq 1 type b\nfile 1.aof seq 1 type i\nfile 2.aof type i seq 2 startoffset 0\n';
const FOLDER = {
  'appendonly.aof.manifest': LISTED,
  'a.base.rdb': snapshot(['base']),
  '1.aof': commands('SET one v'),
  '2.aof': commands('SET two v'),
};

const connect = (node: TestNode) => node.connect({ protocol: 2 });

/** Imports a folder, or its only file, and says what came of it. */
async function importer(scope: Scope) {
  const server = await startNode(scope);
  const redis = await connect(server);
  return async (files: Files) => {
    await redis.flushall();
    const names = Object.keys(files);
    const node = await ToolConnection.to({ host: server.host, port: server.port, isSecure: false }, undefined, 0, true);
    const said: string[] = [];
    const targetWriter = new TargetWriter(node, false, null, (line) => said.push(line));
    const take = async () =>
      importFiles(filesIn(path.join(directoryWith(files), names.length > 1 ? '' : names[0])), targetWriter);
    const error = await take().catch((e: Error) => e.message);
    node.close();
    return { error, failed: targetWriter.failed, said: said.join('\n'), keys: (await redis.keys('*')).sort().join() };
  };
}

test('a snapshot with any byte changed, or cut anywhere, is refused as a whole', async (t) => {
  const take = await importer(t);
  const whole = snapshot(['a', 'b']);
  for (const good of [whole, whole.slice(0, -8) + '\0'.repeat(8), `${whole}left over`])
    assert.deepEqual(await take({ 'dump.rdb': good }), { error: undefined, failed: 0, said: '', keys: 'a,b' });
  for (let i = 0; i < whole.length; i++) {
    const changed = whole.slice(0, i) + String.fromCharCode(whole.charCodeAt(i) ^ 1) + whole.slice(i + 1);
    for (const bad of [changed, whole.slice(0, i)]) {
      const { error, keys } = await take({ 'dump.rdb': bad });
      assert.match(String(error), /dump.rdb: .*Nothing has been imported/s, `byte ${i}`);
      assert.equal(keys, '');
    }
  }
});

test('files that Redis refuses are refused with the cause, and nothing of them is imported', async (t) => {
  const take = await importer(t);
  const listing = (lines: string) => ({ ...FOLDER, 'appendonly.aof.manifest': lines });
  const cases: [Files, RegExp][] = [
    [{ 'dump.rdb': snapshot(['a', 'b', 'a']) }, /"a" of database 0 is in it twice/],
    [{ 'dump.rdb': snapshot([], { head: 'REDIS0099' }) }, /from a later release/],
    [{ 'dump.rdb': snapshot(['a'], { db: 16 }) }, /database 16: ERR DB index is out of range/],
    [{ 'a.aof': commands('SELECT 16', 'SET a v') }, /database 16/],
    [{ 'a.aof': commands('MULTI', 'SELECT 16', 'SET a v', 'EXEC') }, /database 16/],
    [{ backup: '' }, /it is empty/],
    [{ ...FOLDER, '1.aof': commands('SET one v').slice(0, -3) }, /1.aof: it ends in the middle.*other files follow/],
    [{ ...FOLDER, '1.aof': commands('MULTI', 'SET one v') }, /other files follow/],
    [{ ...FOLDER, '2.aof': `${commands('SET two v')}\0\0\0` }, /2.aof: it is damaged at byte 29/],
    [{ ...FOLDER, '2.aof': '*0\r\n' }, /damaged at byte 0/],
    [{ ...FOLDER, 'other.manifest': LISTED }, /several servers/],
    [listing(''), /names no files/],
    [listing(LISTED.slice(0, -15)), /middle of a line/],
    [listing(LISTED.replace('type i', 'type x')), /can't read/],
    [listing(LISTED.replace('type i', 'type b')), /more than one base/],
    [listing(LISTED.replace('seq 2', 'seq 1')), /out of order/],
    [listing(LISTED.replace('2.aof', '3.aof')), /3.aof is missing/],
  ];
  for (const [files, why] of cases) {
    const { error, keys } = await take(files);
    assert.match(String(error), why);
    assert.equal(keys, '', String(why));
  }
});

test('what is left out of a file is said', async (t) => {
  const take = await importer(t);
  const cut = await take({ ...FOLDER, 'temp-appendonly.aof.manifest': '', '2.aof': commands('MULTI', 'SET two v') });
  assert.equal(cut.keys, 'base,one');
  assert.match(cut.said, /its last 44 bytes are left out/);
  const within = await take({ 'a.aof': commands('MULTI', 'SET a v', 'LPUSH a x', 'EXEC') });
  assert.equal(within.failed, 1);
  assert.match(within.said, /LPUSH a: WRONGTYPE/);
});

test('the first start takes the files that Redis would load, and refuses in doubt', async (t) => {
  const keysAfter = async (dir: string, directives = {}) => {
    const server = await startNode(t, { directives: { ...onDisk(dir), ...directives } });
    const keys = (await server.call('KEYS', '*')) as string[];
    await server.terminate();
    return keys.sort().join();
  };
  const both = (dumpS: number, baseS: number, more: Files = {}) => {
    const folder = Object.entries({ ...FOLDER, 'a.base.rdb': snapshot(['base'], { madeS: baseS }), ...more });
    return directoryWith({
      ...Object.fromEntries(folder.map(([name, bytes]) => [`appendonlydir/${name}`, bytes])),
      'dump.rdb': snapshot(['dump'], { madeS: dumpS }),
    });
  };
  const copied = both(NOW_S - 1000, NOW_S - 2000);
  await assert.rejects(keysAfter(copied), /say --appendonly yes for .* or --appendonly no for/);
  assert.equal(await keysAfter(copied, { appendonly: true }), 'base,one,two');
  assert.equal(await keysAfter(both(NOW_S - 2000, NOW_S - 1000), { appendonly: false }), 'dump');
  assert.equal(await keysAfter(both(NOW_S - 2000, NOW_S - 1000)), 'base,one,two');
  assert.equal(await keysAfter(both(NOW_S + 1000, NOW_S - 1000)), 'dump');

  const ending = (last: string, directives = {}) =>
    keysAfter(both(NOW_S, NOW_S, { '2.aof': last }), { appendonly: true, ...directives });
  assert.equal(await ending(commands('put x v', 'SET y v'), { 'rename-command': ['SET', 'put'] }), 'base,one,x,y');
  const damaged = both(NOW_S, NOW_S, { '2.aof': commands('SFT x v', 'SET y v') });
  await assert.rejects(keysAfter(damaged, { appendonly: true }), /unknown command 'SFT'/);
  for (const name of ['appendonlydir', 'dump.rdb']) fs.rmSync(path.join(damaged, name), { recursive: true });
  assert.equal(await keysAfter(damaged), '');
  await assert.rejects(ending('*3\r\n$3', { 'aof-load-truncated': false }), /aof-load-truncated is no/);
});

for (const release of releaseCases('long'))
  tieredTest(
    `values at the limits of a listpack's lengths come from ${release.name}, and go back`,
    { skip: release.skip },
    async (t) => {
      const { program } = release;
      const directives = { 'hash-max-listpack-value': 20_000 };
      const source = await startRedis(t, { program, directives });
      const target = await startNode(t, { directives });
      const [theirs, ours] = [await connect(source), await connect(target)];
      for (const n of [63, 64, 125, 126, 4095, 4096, 16_377, 16_378, 16_379, 2_097_146]) {
        const value = 'x'.repeat(n);
        await theirs.rpush(`list ${n}`, 'a', value, 'b');
        await theirs.xadd(`stream ${n}`, '1-1', 'f', value, 'g', 'h');
        if (n < 20_000) await theirs.hset(`hash ${n}`, 'f', value, 'g', 'h');
      }
      await theirs.save();
      const expected = await contents(theirs);
      await succeeds('import', `${source.directory}/dump.rdb`, ...target.at);
      assert.deepEqual(await contents(ours), expected);
      await theirs.flushall();
      await succeeds('import', target.url, ...source.at);
      assert.deepEqual(await contents(theirs), expected);
      const back = directoryWith({ other: '' });
      await succeeds('export', `${back}/dump.rdb`, '--for', release.name, ...target.at);
      assert.deepEqual(await contents(await connect(await startRedis(t, { program, directory: back }))), expected);
    },
  );

// The tool notices the silence after 5 s.
longTest('a source that falls silent is not called up to date', { skip: noRedis }, async (t) => {
  const source = await startRedis(t, { directives: PROMPT });
  const tools = [follow(t, source, await startNode(t)), follow(t, source, await startNode(t), '--scan')];
  const allPrint = (text: string) => Promise.all(tools.map((tool) => tool.printed(text)));
  await allPrint('up to date');
  source.pause();
  await allPrint("don't move programs now");
  source.resume();
  await allPrint("don't move programs now\nup to date");
});
