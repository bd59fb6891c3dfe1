// @isolation shared
/**
 * The first start converts the journal and the groups' logs of an earlier schema. It keeps all batches and steps, notices
 * all damage that the earlier release would have noticed, and may be interrupted at any step.
 */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { crc32 } from 'node:zlib';
import {
  afterCut,
  type Files,
  firstIsMissing,
  readFiles,
  writeFiles,
} from '../../../compat-tests/durability/power-cut.ts';
import { temporaryDirectory } from '../../../compat-tests/harness/directories.ts';
import type { Scope } from '../../../compat-tests/harness/scope.ts';
import { longTest, test } from '../../sim/effort.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { DiskFolder } from '../os/log-folder.ts';
import { SideFile } from '../os/side-file.ts';
import { SqliteEngine } from './engine.ts';
import { Handle } from './files.ts';
import { putMeta } from './meta.ts';
import { NodeFile } from './node-file.ts';

const contentOf = (n: number) => Buffer.alloc(6000, `<content ${n}>`);
const IDENTITY = Buffer.from('an identity');
const [BATCHES, STEPS] = [
  [11, 12, 13, 14],
  [7, 8],
];
/** This batch is in a file of its own, and this step has two parts. */
const [LONG_BATCH, LONG_STEP] = [13, 8];

interface Shape {
  /** The value `syncing` of `node.db`, which releases up to 0.8.0 lack. */
  syncing?: 'each-commit' | 'sometimes' | null;
  isLongBatchSynced?: boolean;
  batches?: number[];
}

/** Returns the files of schema 7 as a kill leaves them: with the last batches and steps only in write-ahead logs. */
async function oldFiles(t: Scope, shape: Shape = {}): Promise<{ files: Files; beforeBatches: Files }> {
  const { syncing = 'sometimes', isLongBatchSynced = true, batches = BATCHES } = shape;
  const directory = temporaryDirectory(t);
  await start(directory);
  for (const name of fs.readdirSync(directory)) if (name.startsWith('journal')) fs.rmSync(path.join(directory, name));
  const handles = ['node.db', 'data.db', 'journal.db', 'groups.db'].map(
    (name) => new Handle(path.join(directory, name)),
  );
  const [node, data, journal, groups] = handles;
  for (const handle of handles) {
    await handle.open('writer');
    await handle.exec(`PRAGMA journal_mode = WAL; PRAGMA user_version = ${handle === node ? 7 : 6}`);
  }
  await putMeta(node, 'identity', IDENTITY);
  if (syncing !== null) await putMeta(node, 'syncing', Buffer.from(`${syncing} ${crc32(IDENTITY)}`));
  for (const handle of [node, data]) await handle.close();
  await journal.exec('CREATE TABLE batches (seq INTEGER PRIMARY KEY, crc INTEGER NOT NULL, bytes BLOB NOT NULL)');
  await groups.exec('CREATE TABLE steps (name, seq, keep_from, crc, bytes); CREATE TABLE parts (name, seq, n, bytes)');
  const beforeBatches = readFiles(directory);
  for (const seq of batches) {
    const bytes = contentOf(seq);
    if (seq === LONG_BATCH) fs.writeFileSync(`${journal.file}-${seq}`, bytes);
    const cell = seq === LONG_BATCH ? `${seq} 0 ${bytes.length} ${isLongBatchSynced ? seq : 0}` : bytes;
    await journal.run('INSERT INTO batches VALUES (?, ?, ?)', seq, crc32(bytes, seq), cell);
  }
  for (const seq of STEPS) {
    const bytes = contentOf(100 + seq);
    const cut = seq === LONG_STEP ? 1000 : 0;
    if (cut > 0) await groups.run("INSERT INTO parts VALUES ('g', ?, 0, ?)", seq, bytes.subarray(0, cut));
    await groups.run(
      "INSERT INTO steps VALUES ('g', ?, 7, ?, ?)",
      seq,
      crc32(bytes, crc32(`g ${seq}`)),
      bytes.subarray(cut),
    );
  }
  const files = readFiles(directory);
  for (const handle of [journal, groups]) await handle.close();
  for (const name of files.keys()) if (name.endsWith('-shm')) files.delete(name);
  return { files, beforeBatches };
}

/** Starts an engine as a store does, and returns what it has found. */
async function start(directory: string) {
  const log = new QuietLog();
  const engine = new SqliteEngine({ directory, log, cacheBytes: 1 << 20 });
  const batches: number[] = [];
  try {
    await engine.open();
    const last = await engine.readJournal(async ({ seq, bytes }) => {
      assert.ok(bytes.equals(contentOf(seq)));
      batches.push(seq);
    });
    const steps = await engine.readLogs();
    for (const { seq, bytes } of steps) assert.ok(bytes.equals(contentOf(100 + seq)));
    const said = log.lines.map(({ message }) => message).join('\n');
    return { batches, last, steps: steps.map(({ seq }) => seq), lost: engine.losses.findings.join(), said };
  } finally {
    await engine.close();
  }
}

async function expectWhole(directory: string): Promise<void> {
  const { batches, steps, lost } = await start(directory);
  assert.deepEqual([batches, steps, lost], [BATCHES, STEPS, '']);
}

const placed = (t: Scope, files: Files) => writeFiles(temporaryDirectory(t), files);
const schemaOf = (directory: string, name: string) => fs.readFileSync(path.join(directory, name)).readUInt32BE(60);

function withFlip(files: Files, name: string, text: string): Files {
  const bytes = Buffer.from(files.get(name)!);
  assert.ok(bytes.includes(text));
  bytes[bytes.indexOf(text)] ^= 1;
  return new Map(files).set(name, bytes);
}

async function withHighWater(t: Scope, files: Files, name: string, n: number): Promise<string> {
  const directory = placed(t, files);
  const mark = new SideFile(path.join(directory, `${name}-end`));
  await mark.write(String(n).padStart(16, '0'));
  await mark.close();
  return directory;
}

test('all batches and steps are converted, and no old file is left', async (t) => {
  const directory = placed(t, (await oldFiles(t)).files);
  for (let starts = 0; starts < 2; starts++) await expectWhole(directory);
  const names = fs.readdirSync(directory).map((name) => name.replace(/-1-\w{16}/, '-N'));
  assert.deepEqual(names.sort(), [
    'data.db',
    'groups.db-N.log',
    'groups.db.mark',
    'journal-N.log',
    'journal.mark',
    'node.db',
  ]);
  assert.deepEqual([schemaOf(directory, 'node.db'), schemaOf(directory, 'data.db')], [8, 8]);
});

longTest('a crash or a full disk at any step of the conversion loses nothing', async (t) => {
  const { files } = await oldFiles(t);
  const sample = await new DiskFolder(temporaryDirectory(t)).open('sample');
  await sample.close();
  let before: (mayFindNoRoom: boolean) => void = () => {};
  const steps: [object, string, boolean][] = [
    [DiskFolder.prototype, 'open', true],
    [DiskFolder.prototype, 'remove', false],
    [DiskFolder.prototype, 'sync', true],
    [Object.getPrototypeOf(sample), 'write', true],
    [Object.getPrototypeOf(sample), 'sync', true],
    [NodeFile.prototype, 'raiseSchema', true],
  ];
  let watched = '';
  for (const [prototype, name, mayFindNoRoom] of steps) {
    const original = Reflect.get(prototype, name);
    t.mock.method(prototype as Record<string, () => unknown>, name, async function (this: object, ...args: unknown[]) {
      // Other tests share this process.
      const own = Reflect.get(this, 'directory') ?? Reflect.get(this, 'file') ?? Reflect.get(this, 'handle').file;
      if (watched !== '' && own.startsWith(watched)) before(mayFindNoRoom);
      return original.apply(this, args);
    });
  }
  const moments: Files[] = [];
  before = () => void moments.push(readFiles(watched));
  await expectWhole((watched = placed(t, files)));
  watched = '';
  assert.ok(moments.length > 20);
  for (const moment of moments) {
    await expectWhole(placed(t, moment));
    // Until the commit, a power cut may also take the bytes of the new files.
    if (moment.has('node.db-wal') && moment.get('node.db-wal')!.length > 32) continue;
    await expectWhole(
      placed(
        t,
        new Map([...moment].map(([name, bytes]) => [name, /\.(log|mark)$/.test(name) ? bytes.subarray(0, 20) : bytes])),
      ),
    );
  }
  let refusals = 0;
  for (let room = 0, hasFilled = true; hasFilled; room++) {
    let left = room;
    before = (mayFindNoRoom) => {
      if (mayFindNoRoom && left-- <= 0) throw new Error('ENOSPC: no space left on device');
    };
    const directory = (watched = placed(t, files));
    const refusal = await start(directory).then(() => '', String);
    [watched, hasFilled] = ['', left < 0];
    if (schemaOf(directory, 'node.db') === 7) {
      refusals++;
      assert.match(refusal, /no room to convert the journal.*start the earlier release/);
      assert.ok(['journal.db', 'groups.db'].every((name) => fs.existsSync(path.join(directory, name))));
    }
    await expectWhole(directory);
  }
  assert.ok(refusals > 10);
});

longTest('a hole behind the last fsync of an old journal ends it, unless its release kept no marks', async (t) => {
  for (const syncing of ['sometimes', 'each-commit', null] as const) {
    const { files, beforeBatches } = await oldFiles(t, { syncing });
    const log = afterCut(beforeBatches.get('journal.db-wal'), files.get('journal.db-wal')!, firstIsMissing);
    const harmed =
      syncing === null ? withFlip(files, 'journal.db-wal', '<content 11>') : new Map(files).set('journal.db-wal', log);
    const { batches, lost, steps } = await start(placed(t, harmed));
    assert.deepEqual([batches, steps], [[], syncing === 'sometimes' ? STEPS : []]);
    assert.match(lost, syncing === 'sometimes' ? /^$/ : /journal.db-wal was damaged/);
  }
});

longTest('a bad long batch is damage if it was fsynced, and otherwise ends the journal', async (t) => {
  const harmed = async (isLongBatchSynced: boolean) =>
    placed(t, withFlip((await oldFiles(t, { isLongBatchSynced })).files, 'journal.db-13', '<content'));
  const torn = await start(await harmed(false));
  assert.deepEqual([torn.batches, torn.lost], [[11, 12], '']);
  assert.match(torn.said, /incomplete, as after a power cut/);
  const damaged = await harmed(true);
  await assert.rejects(start(damaged), /journal.db is damaged \(batch 13 fails its checksum\)/);
  assert.ok(fs.readdirSync(damaged).some((name) => /^journal\.db\.damaged-.*-13$/.test(name)));
  const { batches, steps, lost } = await start(damaged);
  assert.deepEqual([batches, steps], [[], []]);
  assert.match(lost, /^journal.db is damaged[^,]*$/);
});

longTest("a flip that turns a batch's checksum into that of a release before schema 4 is noticed", async (t) => {
  const directory = placed(t, (await oldFiles(t, { batches: [] })).files);
  const journal = new Handle(path.join(directory, 'journal.db'));
  const bytes = Buffer.from('\x03\0\0\0abc');
  const crc = crc32(bytes, 1);
  bytes[0] ^= 1;
  assert.equal(crc32(bytes), crc);
  await journal.open('writer');
  await journal.run('INSERT INTO batches VALUES (1, ?, ?)', crc, bytes);
  await journal.close();
  await assert.rejects(start(directory), /batch 1 fails its checksum/);
});

longTest('an old journal without its table is reported', async (t) => {
  const directory = placed(t, (await oldFiles(t)).files);
  const journal = new Handle(path.join(directory, 'journal.db'));
  await journal.open('writer');
  await journal.exec('DROP TABLE batches');
  await journal.close();
  await assert.rejects(start(directory), /journal.db is damaged .*no such table/);
});

longTest('the old high-water marks still reveal a lost end', async (t) => {
  const { files } = await oldFiles(t);
  await expectWhole(await withHighWater(t, files, 'journal.db', 14));
  await expectWhole(await withHighWater(t, files, 'groups.db', 8));
  assert.match((await start(await withHighWater(t, files, 'journal.db', 15))).lost, /end at journal batch 14/);
  const empty = await oldFiles(t, { batches: [] });
  assert.equal((await start(await withHighWater(t, empty.files, 'journal.db', 15))).last, 15);
  for (const directory of [
    await withHighWater(t, files, 'groups.db', 9),
    placed(t, withFlip(files, 'groups.db-wal', '<content 107>')),
  ]) {
    const { batches, steps, lost, said } = await start(directory);
    assert.deepEqual([batches, steps, lost], [BATCHES, [], '']);
    assert.match(said, /groups.db is set aside/);
  }
});

longTest('an old journal beside a converted one replaces nothing, and is kept', async (t) => {
  const directory = placed(t, (await oldFiles(t)).files);
  await expectWhole(directory);
  fs.writeFileSync(path.join(directory, 'journal.db'), '');
  await expectWhole(directory);
  assert.ok(fs.readdirSync(directory).some((name) => name.startsWith('journal.db.converted-')));
});
