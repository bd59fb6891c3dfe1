// @isolation shared
/** A directive that says where or whether data is kept is obeyed or refused, in every way of running a server. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { join } from 'node:path';
import { type Directives, start, startCluster } from '../../src/index.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { temporaryFolders } from '../../src/startup/data-directory.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { EmbeddedServer, ProcessNode } from '../harness/node.ts';
import { ROOT } from '../harness/project.ts';
import type { Scope } from '../harness/scope.ts';
import { GRAMME, startNode } from '../harness/start.ts';
import { directoryWith, snapshot } from '../tools/redis-file-bytes.ts';

const OFF = { save: '', appendonly: false };
const SMALL = { 'cluster-partitions': 4 };
const unitOf = (name: string) => fs.readFileSync(join(ROOT, 'conf', name), 'utf8');

/** Counts one more start in the server's data, and stops the server. Returns the count. */
async function countStart(starting: Promise<EmbeddedServer | ProcessNode>): Promise<unknown> {
  const node = await starting;
  const count = await node.call('INCR', 'starts');
  await node.terminate();
  return count;
}

test('a server with a dir keeps its data, unless it is single and told to keep nothing', async (t) => {
  const cases: [Directives, isKept: boolean][] = [
    [{}, true],
    [{ appendonly: false }, true],
    [{ save: '' }, true],
    [{ appendonly: false, save: '60 1' }, true],
    [{ ...OFF, 'shutdown-on-sigterm': 'save' }, true],
    [{ ...OFF, 'cluster-enabled': true }, true],
    [OFF, false],
    [{ engine: 'memory' }, false],
  ];
  for (const [given, isKept] of cases) {
    const dir = temporaryDirectory(t);
    const count = () => countStart(startNode(t, { directives: { ...SMALL, ...given, dir } }));
    const found = [await count(), await count(), fs.readdirSync(dir).length > 0];
    assert.deepEqual(found, [1, isKept ? 2 : 1, isKept], JSON.stringify(given));
  }
});

test('a server that is told to keep nothing goes on with the data that it has, and says so', async (t) => {
  const [dir, logfile] = [temporaryDirectory(t), join(temporaryDirectory(t), 'log')];
  await countStart(startNode(t, { directives: { ...SMALL, dir } }));
  assert.equal(await countStart(startNode(t, { directives: { ...SMALL, ...OFF, dir, logfile } })), 2);
  assert.match(fs.readFileSync(logfile, 'utf8'), /keeps its keys on disk, because dir already has its data/);
});

test('directives that the engine would not obey are refused at the start', async (t) => {
  const dir = temporaryDirectory(t);
  for (const asks of [{ appendonly: true }, { save: '60 1' }, { 'shutdown-on-sigint': 'save' }]) {
    await assert.rejects(start(asks), /needs start\(\) with a dir/);
    await assert.rejects(startCluster(1, asks), /needs start\(\) with a dir/);
    await assert.rejects(start({ ...asks, dir, engine: 'memory' }), /engine memory keeps none/);
    await assert.rejects(startCluster(1, { ...asks, engine: 'memory' }), /engine memory keeps none/);
  }
  await assert.rejects(startCluster(1, { dir }), /in memory, and keeps nothing in/);
  await assert.rejects(start({ ...OFF, dir, engine: 'sqlite' }), /engine sqlite keeps keys on disk/);
  assert.deepEqual(fs.readdirSync(dir), []);
});

test('CONFIG shows what the engine does, and refuses to change it', async (t) => {
  const inMemory = await startNode(t);
  for (const pair of [
    ['appendonly', 'yes'],
    ['save', '60 1'],
    ['shutdown-on-sigterm', 'save'],
  ])
    await assert.rejects(inMemory.call('CONFIG', 'SET', pair[0], pair[1]), /in memory only/);
  await assert.rejects(inMemory.call('SHUTDOWN', 'SAVE'), /in memory only/);
  assert.equal(await inMemory.call('CONFIG', 'SET', 'appendonly', 'no', 'save', ''), 'OK');
  const client = await inMemory.connect({ protocol: 2 });
  assert.deepEqual(await client.config('GET', 'appendonly', 'save'), ['appendonly', 'no', 'save', '']);

  const onDisk = await startNode(t, { directives: { ...SMALL, dir: temporaryDirectory(t), appendonly: false } });
  await assert.rejects(onDisk.call('CONFIG', 'SET', 'appendonly', 'no'), /every write goes to the journal/);
  assert.deepEqual(await (await onDisk.connect({ protocol: 2 })).config('GET', 'appendonly'), ['appendonly', 'yes']);
});

/** Starts a process in the folder `cwd`, without the `--dir` of the harness. */
function startIn(scope: Scope, cwd: string, args: readonly string[]) {
  const command = ['sh', '-c', 'cd "$0"; exec "$@"', cwd, ...GRAMME, ...args];
  return startNode(scope, { mode: 'process', command, directives: { ...SMALL, dir: undefined } });
}

longTest('CONFIG REWRITE keeps what the file says about persistence', async (t) => {
  for (const lines of ['appendonly no\nsave ""\n', 'appendonly no\n', 'engine memory\n']) {
    const cwd = directoryWith({ 'a.conf': lines });
    const node = await startIn(t, cwd, ['a.conf']);
    await node.call('CONFIG', 'REWRITE');
    await node.terminate();
    const written = fs.readFileSync(join(cwd, 'a.conf'), 'utf8').match(/^(appendonly|save|engine) .*\n/gm);
    assert.equal(written?.join(''), lines);
  }
});

longTest("without dir, a server takes over Redis's files in the current directory", async (t) => {
  const cwd = directoryWith({ 'dump.rdb': snapshot(['a']) });
  for (const starts of [1, 2]) {
    const node = await startIn(t, cwd, []);
    assert.deepEqual([await node.call('GET', 'a'), await node.call('INCR', 'starts')], ['v', starts]);
    await node.terminate();
  }
});

longTest("the unit obeys the file's dir, but does not leave its data behind", async (t) => {
  const root = directoryWith({ 'var/lib/gramme/.keep': '', 'etc/gramme/gramme.conf': '' });
  const setting = (name: string) => new RegExp(`^${name}=(.*)$`, 'm').exec(unitOf('gramme.service'))![1];
  const args = setting('ExecStart')
    .split(' ')
    .slice(2)
    .map((word) => (word.startsWith('/') ? root + word : word));
  const [usual, other] = [`${root}/var/lib/gramme`, `${root}/srv`];
  const startWith = (lines: string) => {
    fs.writeFileSync(`${root}/etc/gramme/gramme.conf`, lines);
    return countStart(startIn(t, root + setting('WorkingDirectory'), args));
  };
  assert.equal(await startWith(`dir ${other}`), 1);
  assert.deepEqual(fs.readdirSync(usual), ['.keep']);
  assert.equal(await startWith(''), 1);
  assert.equal(await startWith('dir ./'), 2);
  await assert.rejects(startWith(`dir ${root}/new`), new RegExp(`dir is ${root}/new, .* but ${usual} has some`));
  assert.ok(!fs.existsSync(`${root}/new`));
  assert.equal(await startWith(`dir ${other}`), 2);
});

test('the folders that systemd empties are known', () => {
  const mounts = [
    '25 1 8:1 / / ro,relatime shared:1 - ext4 /dev/sda1 rw',
    '90 25 8:1 /tmp/systemd-private-0a1b-gramme.service-Xy/tmp /tmp rw,relatime - ext4 /dev/sda1 rw',
    '91 25 8:1 /srv/data /srv/data rw,relatime - ext4 /dev/sda1 rw',
  ];
  assert.deepEqual(temporaryFolders(mounts.join('\n'), { RUNTIME_DIRECTORY: '/run/gramme' }), ['/tmp', '/run/gramme']);
});

test('both units go on restarting after quick failures', () => {
  for (const name of ['gramme.service', 'gramme-proxy.service'])
    assert.match(unitOf(name).split('[Service]')[0], /^StartLimitIntervalSec=0$/m);
});
