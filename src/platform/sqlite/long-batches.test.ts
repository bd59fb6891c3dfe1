// @isolation shared
/**
 * Long batches of the journal are in files of their own: they are read in order with the others, are complete after a
 * crash, are reported when damaged, and are removed when no longer needed.
 */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, mock } from 'node:test';
import { GrammeError } from '../../base/errors.ts';
import { JOURNAL_FILE_BYTES, JOURNAL_LONG_BYTES } from '../../base/limits.ts';
import type { SyncPolicy } from '../../ports/engine.ts';
import { cases, longTest, scaledTest, test } from '../../sim/effort.ts';
import { SqliteEngine } from './engine.ts';
import { Handle } from './files.ts';
import { longSuffixes } from './long-batches.ts';
import { WalSync } from './wal-sync.ts';

const base = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-long-'));
after(() => fs.rmSync(base, { recursive: true, force: true }));
let directories = 0;
const freshDirectory = () => path.join(base, String(directories++));

const errors: string[] = [];
const log = { debug() {}, info() {}, warn() {}, error: (_: object, text: string) => errors.push(text) };

async function open(directory: string): Promise<SqliteEngine> {
  const engine = new SqliteEngine({ directory, log, cacheBytes: 4 * 1024 * 1024 });
  await engine.open();
  return engine;
}

const long = (seq: number) => Buffer.alloc(JOURNAL_LONG_BYTES + seq, `batch ${seq}. `);
const short = (seq: number) => Buffer.from(`batch ${seq}`);
const put = (engine: SqliteEngine, seq: number, bytes: Buffer) => engine.append(seq, bytes, bytes.length);

async function read(engine: SqliteEngine): Promise<number[]> {
  const found: number[] = [];
  await engine.readJournal(async ({ seq, bytes }) => {
    assert.ok(bytes.equals(bytes.length > JOURNAL_LONG_BYTES ? long(seq) : short(seq)), `batch ${seq}`);
    found.push(seq);
  });
  return found;
}

const files = (directory: string) => longSuffixes(path.join(directory, 'journal.db')).sort();

/** Copies the files as a killed process leaves them. */
function killed(directory: string): string {
  const copy = freshDirectory();
  fs.cpSync(directory, copy, { recursive: true });
  return copy;
}

for (const policy of cases<SyncPolicy>(['everysec'], ['always', 'no'])) {
  scaledTest(
    `long and short batches are read in order after a crash, and removed when dropped: ${policy}`,
    async () => {
      const directory = freshDirectory();
      const engine = await open(directory);
      await engine.setSync(policy);
      for (let seq = 1; seq <= 40; seq++) await put(engine, seq, seq % 3 === 0 ? short(seq) : long(seq));
      const copy = killed(directory);
      // a file whose row was never written
      fs.writeFileSync(path.join(copy, 'journal.db-41'), 'x');
      let other = await open(copy);
      const all = Array.from({ length: 40 }, (_, i) => i + 1);
      assert.deepEqual(await read(other), all);
      assert.deepEqual(files(copy), ['-1']);
      await put(other, 41, long(41));
      await other.syncJournal();
      await other.dropJournal(39);
      assert.deepEqual(files(copy), ['-1', '-41']);
      await other.dropJournal(40);
      assert.deepEqual(files(copy), ['-41']);
      await other.close();
      other = await open(copy);
      assert.deepEqual(await read(other), [41]);
      await other.dropJournal(41);
      assert.deepEqual(files(copy), []);
      await other.close();
      await engine.close();
    },
  );
}

longTest('a file takes batches up to its size limit', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  const bytes = Buffer.alloc(JOURNAL_FILE_BYTES / 2, 'x');
  for (let seq = 1; seq <= 3; seq++) await put(engine, seq, bytes);
  assert.deepEqual(files(directory), ['-1', '-3']);
  await engine.dropJournal(2);
  assert.deepEqual(files(directory), ['-3']);
  assert.ok((await engine.size()).journal > bytes.length);
  await engine.close();
});

test('last batches that a power cut has torn are reported and dropped, and the journal continues from there', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  await put(engine, 1, long(1));
  await engine.syncJournal();
  await put(engine, 2, long(2));
  await put(engine, 3, long(3));
  await put(engine, 4, short(4));
  const copy = killed(directory);
  await engine.close();
  fs.truncateSync(path.join(copy, 'journal.db-1'), long(1).length + 10);
  errors.length = 0;
  let other = await open(copy);
  assert.deepEqual(await read(other), [1]);
  assert.match(errors.join(), /incomplete, as after a power cut/);
  await put(other, 2, long(2));
  await other.close();
  other = await open(copy);
  assert.deepEqual(await read(other), [1, 2]);
  await other.close();
});

for (const [what, damage] of [
  ['changed', (file: string) => fs.writeFileSync(file, fs.readFileSync(file).fill(0, 1000, 1001))],
  ['cut short', (file: string) => fs.truncateSync(file, 1000)],
  ['missing', (file: string) => fs.rmSync(file)],
] as const) {
  test(`a long batch that was on disk and is now ${what} counts as damage: the journal is set aside`, async () => {
    const directory = freshDirectory();
    const engine = await open(directory);
    await put(engine, 1, long(1));
    await engine.syncJournal();
    await put(engine, 2, long(2));
    const copy = killed(directory);
    await engine.close();
    damage(path.join(copy, 'journal.db-1'));
    const other = await open(copy);
    await assert.rejects(
      read(other),
      (e) => e instanceof GrammeError && e.code === 'DATA_DAMAGED' && /batch 1 /.test(e.message),
    );
    await other.close();
    assert.deepEqual(files(copy), []);
    const aside = fs.readdirSync(copy).filter((name) => name.includes('.damaged-') && name.endsWith('-1'));
    assert.equal(aside.length, what === 'missing' ? 0 : 1);
  });
}

test('a long batch that was fsynced is damaged and not torn, though no other long one follows', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  await put(engine, 1, long(1));
  await put(engine, 2, short(2));
  const unsynced = killed(directory);
  await engine.syncJournal();
  await engine.close();
  for (const one of [directory, unsynced]) fs.truncateSync(path.join(one, 'journal.db-1'), 1000);
  const damaged = await open(directory);
  await assert.rejects(read(damaged), /batch 1 fails its checksum/);
  await damaged.close();

  const torn = await open(unsynced);
  assert.deepEqual(await read(torn), []);
  await torn.close();
  const [aside] = torn.losses.setAside;
  assert.ok(fs.readFileSync(path.join(unsynced, aside)).includes('batch 2'), 'what follows is kept');
  assert.equal(fs.statSync(path.join(unsynced, `${aside}-1`)).size, 1000);
});

test('after a failed fsync the same bytes are written again', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  await put(engine, 1, long(1));
  const handle = await fs.promises.open(path.join(directory, `journal.db${files(directory)[0]}`));
  const prototype = Object.getPrototypeOf(handle) as fs.promises.FileHandle;
  await handle.close();
  const sync = mock.method(prototype, 'datasync', () => Promise.reject(new Error('EIO: i/o error')), { times: 1 });
  await assert.rejects(engine.syncJournal(), /EIO/);
  const write = mock.method(prototype, 'write');
  await engine.syncJournal();
  const written = write.mock.calls.reduce((sum, call) => sum + Number(call.arguments[2]), 0);
  assert.equal(written, long(1).length);
  await engine.syncJournal();
  assert.equal(write.mock.callCount(), 1, 'once is enough');
  write.mock.restore();
  sync.mock.restore();
  assert.deepEqual(await read(engine), [1]);
  await engine.close();
});

test('a disk that is too full to record the fsync of a long batch does not prevent the fsync of the journal', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  await put(engine, 1, long(1));
  await put(engine, 2, short(2));
  const full = mock.method(Handle.prototype, 'run', () => Promise.reject(new Error('SQLITE_FULL: the disk is full')));
  const logSyncs = mock.method(WalSync.prototype, 'sync');
  await engine.syncJournal().finally(() => mock.restoreAll());
  assert.deepEqual([full.mock.callCount(), logSyncs.mock.callCount()], [1, 1]);
  assert.deepEqual(await read(engine), [1, 2]);

  // The next fsync records it, so that a short file is damage and not an interrupted write.
  await engine.syncJournal();
  await engine.close();
  fs.truncateSync(path.join(directory, 'journal.db-1'), 1000);
  const damaged = await open(directory);
  await assert.rejects(read(damaged), /batch 1 fails its checksum/);
  await damaged.close();
});

test('a backup contains long batches', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  await put(engine, 1, long(1));
  await put(engine, 2, short(2));
  const copy = freshDirectory();
  await engine.backup(copy);
  assert.equal(fs.statSync(path.join(copy, 'journal.db-1')).mode & 0o777, 0o600, 'only the owner may read them');
  await engine.close();
  const other = await open(copy);
  assert.deepEqual(await read(other), [1, 2]);
  await other.close();
});
