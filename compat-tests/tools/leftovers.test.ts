// @isolation shared
/** While Redis's files lie in the data directory, every step of a backup job that would copy them fails. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { longTest, test } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { startNode } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { FEW_PARTITIONS, onDisk } from './support.ts';

const WRITTEN_S = 1_700_000_000;
const SNAPSHOT = `REDIS0010\0\x01k\x01v\xff${'\0'.repeat(8)}`;
const COMMANDS = '*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n';
const SAVES = [['SAVE'], ['BGSAVE'], ['BGSAVE', 'SCHEDULE'], ['BGREWRITEAOF']] as [string, ...string[]][];

/** Returns a data directory with these files, of which `top` is the one that Gramme names. */
function directoryWith(top: string, files: Record<string, string>): string {
  const directory = freshDirectory();
  for (const [name, text] of Object.entries(files)) {
    fs.mkdirSync(join(directory, name, '..'), { recursive: true });
    fs.writeFileSync(join(directory, name), text, 'latin1');
  }
  fs.utimesSync(join(directory, top), WRITTEN_S, WRITTEN_S);
  return directory;
}

async function statusFields(node: TestNode) {
  const info = await node.info('persistence');
  return ['redis_files', 'rdb_last_bgsave_status', 'aof_last_bgrewrite_status'].map((field) => info.get(field));
}

async function expectRefusals(node: TestNode, name: string): Promise<void> {
  for (const args of [...SAVES, ['SHUTDOWN', 'SAVE'] as const])
    await assert.rejects(node.call(args[0], ...args.slice(1)), new RegExp(`\\(${name}\\).*'gramme backup'`));
  assert.equal(await node.call('LASTSAVE'), WRITTEN_S);
  assert.deepEqual(await statusFields(node), [name, 'err', 'err']);
  const { code, out } = await runHere('status', '--check', ...node.at);
  assert.match(out, new RegExp(`^warning .*Redis's files.*: ${name}\n.*gramme backup`, 'm'));
  assert.equal(code, 0);
}

async function expectSaves(node: TestNode): Promise<void> {
  for (const args of SAVES) await node.call(...args);
  assert.ok(Number(await node.call('LASTSAVE')) > WRITTEN_S);
  assert.deepEqual(await statusFields(node), ['', 'ok', 'ok']);
  assert.doesNotMatch((await runHere('status', ...node.at)).out, /Redis's files/);
}

test('saves fail after a takeover, until the snapshot is moved away', async (t) => {
  const directory = directoryWith('dump.rdb', { 'dump.rdb': SNAPSHOT });
  const node = await startNode(t, { directives: onDisk(directory) });
  await expectRefusals(node, 'dump.rdb');
  fs.renameSync(join(directory, 'dump.rdb'), join(freshDirectory(), 'dump.rdb'));
  await expectSaves(node);
});

const FOLDER = { 'logs/appendonly.aof.manifest': 'file 1.aof seq 1 type i\n', 'logs/1.aof': COMMANDS };

for (const [name, files, directives] of [
  ['appendonly.aof', { 'appendonly.aof': COMMANDS }, {}],
  ['logs', FOLDER, { appenddirname: 'logs' }],
  ['own.rdb', { 'own.rdb': SNAPSHOT }, { dbfilename: 'own.rdb' }],
] as const)
  longTest(`${name} is remembered across a restart without Redis's configuration`, async (t) => {
    const directory = directoryWith(name, files);
    const first = await startNode(t, { directives: { ...onDisk(directory), ...directives } });
    assert.equal(await first.call('GET', 'k'), 'v');
    await expectRefusals(first, name);
    await first.terminate();
    const second = await startNode(t, { directives: onDisk(directory) });
    await expectRefusals(second, name);
    for (const file of Object.keys(files)) fs.rmSync(join(directory, file));
    await expectSaves(second);
  });

longTest('a snapshot that this release has not taken over counts too', async (t) => {
  const directory = freshDirectory();
  await (await startNode(t, { directives: onDisk(directory) })).terminate();
  fs.renameSync(join(directoryWith('dump.rdb', { 'dump.rdb': SNAPSHOT }), 'dump.rdb'), join(directory, 'dump.rdb'));
  await expectRefusals(await startNode(t, { directives: onDisk(directory) }), 'dump.rdb');
});

longTest('a takeover that leaves out an index serves, and does not say that the files can go', async (t) => {
  const create = '*5\r\n$9\r\nFT.CREATE\r\n$5\r\nzones\r\n$6\r\nSCHEMA\r\n$4\r\narea\r\n$8\r\nGEOSHAPE\r\n';
  const directory = directoryWith('appendonly.aof', { 'appendonly.aof': COMMANDS + create });
  const node = await startNode(t, { mode: 'process', directory, directives: FEW_PARTITIONS });
  assert.equal(await node.call('GET', 'k'), 'v');
  assert.match(node.log, /zones.* is left out[\s\S]*not everything could be taken over/);
});

const LATER = COMMANDS.replace('\nv', '\nw');

for (const [top, files, changed, text] of [
  ['dump.rdb', { 'dump.rdb': SNAPSHOT }, 'dump.rdb', SNAPSHOT.replace('v', 'w')],
  ['logs', FOLDER, 'logs/1.aof', COMMANDS + LATER],
  ['dump.rdb', { 'dump.rdb': SNAPSHOT }, 'appendonly.aof', LATER],
] as const)
  longTest(
    `a server does not start after Redis has written ${changed}, but does in a copy of its directory`,
    async (t) => {
      const directory = directoryWith(top, files);
      const start = () =>
        startNode(t, { mode: 'process', directory, directives: { ...FEW_PARTITIONS, appenddirname: 'logs' } });
      const touch = (name: string) => fs.utimesSync(join(directory, name), new Date(), new Date(Date.now() + 1000));
      await (await start()).terminate();
      for (const name of Object.keys(files)) touch(name);
      await (await start()).terminate();
      fs.writeFileSync(join(directory, changed), text, 'latin1');
      touch(changed);
      await assert.rejects(start(), /Redis has written .* since Gramme last ran/);
      for (const name of fs.readdirSync(directory).filter((x) => /^(node.db|journal|data.db)/.test(x)))
        fs.rmSync(join(directory, name));
      if (changed === 'appendonly.aof') fs.rmSync(join(directory, top));
      assert.equal(await (await start()).call('GET', 'k'), 'w');
    },
  );
