// @isolation shared
/**
 * The `engine` engine: data is read back as it was written, also after a restart. Files that are damaged, newer than
 * this release, or in use by another server are refused with a clear error.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, mock } from 'node:test';
import { journalFiles, journalWith } from '../../../compat-tests/durability/journal-files.ts';
import { eventually } from '../../../compat-tests/harness/waiting.ts';
import { GrammeError, type OperatorCode } from '../../base/errors.ts';
import type { KeyRow, RowBatch } from '../../ports/engine.ts';
import { TooManyBytes } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import { longTest, test } from '../../sim/effort.ts';
import { readRange } from '../../store/disk/pages.ts';
import { CHECKSUMS, checksumsIn } from '../os/backup-checksums.ts';
import { DiskReserve } from '../os/disk-reserve.ts';
import { DiskRoom } from './disk-room.ts';
import { SqliteEngine } from './engine.ts';
import { Handle } from './files.ts';
import { sqliteDriver } from './libraries.ts';
import { DATA_SCHEMA, READ_DUE } from './rows.ts';

const MB = 1024 * 1024;
const NO_LOG: Log = { debug() {}, info() {}, warn() {}, error() {} };

const base = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-sqlite-'));
after(() => fs.rmSync(base, { recursive: true, force: true }));

let directories = 0;
function freshDirectory(): string {
  return path.join(base, String(directories++));
}

async function open(directory: string): Promise<SqliteEngine> {
  const engine = new SqliteEngine({ directory, log: NO_LOG, cacheBytes: 4 * MB });
  await engine.open();
  await engine.readJournal(async () => {});
  return engine;
}

/** Runs SQL on a file through a connection of its own. */
async function sql(file: string, text: string): Promise<void> {
  const connection = (await sqliteDriver()).connection();
  await connection.open(file, 'writer');
  await connection.exec(text);
  await connection.close();
}

const besideJournal = (directory: string) =>
  fs.readdirSync(directory).filter((name) => !journalFiles(directory).includes(path.join(directory, name)));

function isCode(code: OperatorCode, message: RegExp): (error: unknown) => boolean {
  return (error) => {
    assert.ok(error instanceof GrammeError, String(error));
    assert.equal(error.code, code);
    assert.match(error.message, message);
    return true;
  };
}

interface Put {
  db?: number;
  pos: number;
  key: string;
  state?: string;
  deadline?: number;
  spread?: boolean;
}

interface EntryAt {
  db?: number;
  pos: number;
  key: string;
  field: string;
  actor?: string;
  hlc: number;
  payload?: string;
}

/** A batch whose bytes begin with some junk, as those of the checkpoint do. */
function batch(parts: {
  puts?: Put[];
  deletes?: Put[];
  entryPuts?: EntryAt[];
  entryDeletes?: EntryAt[];
  entryClears?: Put[];
}): RowBatch {
  let bytes = Buffer.from('junk');
  const add = (s: string): [number, number] => {
    const at = bytes.length;
    bytes = Buffer.concat([bytes, Buffer.from(s, 'latin1')]);
    return [at, s.length];
  };
  const place = (p: { db?: number; pos: number; key: string }) => [p.db ?? 0, p.pos, ...add(p.key)];
  const name = (e: EntryAt) => [...place(e), ...add(e.field), add(e.actor ?? 'actor--1')[0], e.hlc];
  const { puts = [], deletes = [], entryPuts = [], entryDeletes = [], entryClears = [] } = parts;
  const rows = {
    puts: puts.map((p) => [...place(p), p.deadline ?? 0, ...add(p.state ?? ''), p.spread ? 1 : 0]),
    deletes: deletes.map(place),
    entryPuts: entryPuts.map((e) => [...name(e), ...add(e.payload ?? '')]),
    entryDeletes: entryDeletes.map(name),
    entryClears: entryClears.map(place),
  };
  return { bytes, ...rows };
}

async function transaction(engine: SqliteEngine, ...batches: RowBatch[]): Promise<void> {
  await engine.beginRows();
  for (const b of batches) await engine.writeRows(b);
  await engine.commitRows({});
}

const shown = (rows: KeyRow[]) => rows.map((r) => `${r.db}/${r.pos}/${r.key}=${r.state.latin1Slice()}`);

async function journal(engine: SqliteEngine): Promise<[number, string][]> {
  const rows: [number, string][] = [];
  await engine.readJournal(async ({ seq, bytes }) => void rows.push([seq, bytes.latin1Slice()]));
  return rows;
}

async function append(engine: SqliteEngine, seq: number, text: string): Promise<void> {
  const buf = Buffer.from(`${text}and what was in the buffer before`, 'latin1');
  await engine.append(seq, buf, text.length);
}

test('the journal is read in order, drops batches up to a number, and survives a reopening', async () => {
  const directory = freshDirectory();
  let engine = await open(directory);
  assert.deepEqual(await journal(engine), []);
  for (let seq = 1; seq <= 200; seq++) await append(engine, seq, `batch ${seq} \0\xff`);
  await engine.dropJournal(150);
  await engine.syncJournal();
  const expected = Array.from({ length: 50 }, (_, i) => [151 + i, `batch ${151 + i} \0\xff`]);
  assert.deepEqual(await journal(engine), expected);
  await engine.close();
  engine = await open(directory);
  assert.deepEqual(await journal(engine), expected);
  await engine.dropJournal(1000);
  assert.deepEqual(await journal(engine), []);
  await engine.close();
});

for (const policy of ['always', 'everysec', 'no'] as const) {
  test(`appends under ${policy} survive without a close`, async () => {
    const directory = freshDirectory();
    const engine = await open(directory);
    await engine.setSync(policy);
    await append(engine, 1, 'one');
    await engine.syncJournal();
    // the files as a killed process would leave them
    const copy = freshDirectory();
    fs.cpSync(directory, copy, { recursive: true });
    fs.rmSync(path.join(copy, 'gramme.lock'), { force: true });
    const other = await open(copy);
    assert.deepEqual(await journal(other), [[1, 'one']]);
    await other.close();
    await engine.close();
  });
}

/**
 * Makes the next fsync fail, as with a disk that is gone for a moment. The system may then drop bytes that it could not
 * write.
 */
async function failsToSync(sync: () => Promise<void>): Promise<void> {
  const refuse = (_: number, done: (e: Error) => void) => done(new Error('EIO: i/o error, fdatasync'));
  const { mock: calls } = mock.method((await import('node:fs')).default, 'fdatasync', refuse, { times: 1 });
  syncBuiltinESMExports();
  await assert.rejects(sync(), /EIO/);
  assert.equal(calls.callCount(), 1);
  calls.restore();
  syncBuiltinESMExports();
}

/** The content of a file without its log. */
async function withoutLog(directory: string, name: string): Promise<SqliteEngine> {
  const copy = freshDirectory();
  fs.mkdirSync(copy);
  fs.copyFileSync(path.join(directory, name), path.join(copy, name));
  return open(copy);
}

test('after a failed fsync of the journal, a backup and a start have what the system has dropped', async () => {
  const [directory, backup] = [freshDirectory(), freshDirectory()];
  const engine = await open(directory);
  await append(engine, 1, 'one');
  await failsToSync(() => engine.syncJournal());
  await append(engine, 2, 'two');
  const file = journalWith(directory);
  fs.writeFileSync(file, Buffer.alloc(fs.statSync(file).size));
  await engine.backup(backup);
  await append(engine, 3, 'three');
  await engine.close();
  for (const [where, count] of [
    [directory, 3],
    [backup, 2],
  ] as const) {
    const again = await open(where);
    assert.deepEqual(
      (await journal(again)).map(([, text]) => text),
      ['one', 'two', 'three'].slice(0, count),
    );
    await again.close();
  }
});

test('rows that are lost before a failed fsync is noticed never reach the database', async () => {
  const directory = freshDirectory();
  let engine = await open(directory);
  await transaction(engine, batch({ puts: [{ pos: 4, key: 'old', state: 'v' }] }));
  await engine.syncRows();
  const wal = path.join(directory, 'data.db-wal');
  const synced = fs.statSync(wal).size;
  await transaction(engine, batch({ puts: [{ pos: 5, key: 'k', state: 'v' }] }));
  const bytes = fs.readFileSync(wal);
  fs.writeFileSync(wal, bytes.fill(0xff, bytes.length - 100));
  assert.ok(bytes.length > synced);
  await failsToSync(() => engine.syncRows());
  for (const attempt of [() => engine.repair(), () => engine.syncRows(), () => engine.beginRows()])
    await assert.rejects(attempt, /data.db-wal has lost rows after a failed fsync/);
  await engine.close();
  engine = await open(directory);
  assert.deepEqual([shown(await engine.range(0, 0, 10, 10)), await engine.verify()], [['0/4/old=v'], null]);
  await engine.close();
});

test('after a failed fsync of rows, the next one writes them again', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  await transaction(engine, batch({ puts: [{ pos: 5, key: 'k', state: 'v' }] }));
  await failsToSync(() => engine.syncRows());
  const wal = path.join(directory, 'data.db-wal');
  fs.writeFileSync(wal, fs.readFileSync(wal).fill(0));
  await engine.syncRows();
  const left = await withoutLog(directory, 'data.db');
  assert.deepEqual(shown(await left.range(0, 0, 10, 10)), ['0/5/k=v']);
  await left.close();
  await engine.close();
});

test('a batch that fails its checksum ends the journal, is recorded as a loss, and is kept in a copy', async () => {
  const directory = freshDirectory();
  let engine = await open(directory);
  for (let seq = 1; seq <= 100; seq++) await append(engine, seq, `batch ${seq} `.repeat(200));
  await engine.syncJournal();
  await engine.close();
  const [file, later] = [journalWith(directory, 'batch 7 '), journalWith(directory, 'batch 100 ')];
  assert.notEqual(file, later);
  const bytes = fs.readFileSync(file);
  bytes[bytes.indexOf('batch 7 ')] ^= 1;
  fs.writeFileSync(file, bytes);
  engine = await open(directory);
  assert.equal((await journal(engine)).length, 6);
  assert.match(engine.losses.findings.join(), /^the journal is damaged behind batch 6/);
  const [aside] = engine.losses.setAside.map((name) => path.join(directory, name));
  assert.deepEqual(fs.readFileSync(aside), bytes);
  assert.ok(fs.readFileSync(aside.replace(file, later)).includes('batch 100 '));
  await engine.close();
});

for (const name of ['data.db', 'node.db']) {
  test(`a ${name} that is no database is reported and set aside, and the next start begins without it`, async () => {
    const directory = freshDirectory();
    let engine = await open(directory);
    await transaction(engine, batch({ puts: [{ pos: 1, key: 'k', state: 's' }] }));
    await engine.close();
    const file = path.join(directory, name);
    const bytes = fs.readFileSync(file);
    bytes.fill(0x55, 0, 64);
    fs.writeFileSync(file, bytes);
    engine = new SqliteEngine({ directory, log: NO_LOG, cacheBytes: MB });
    await assert.rejects(
      engine.open(),
      isCode('DATA_DAMAGED', new RegExp(`^${name} is damaged .* set aside as ${name}\\.damaged-`)),
    );
    const [aside] = engine.losses.setAside;
    assert.deepEqual(fs.readFileSync(path.join(directory, aside)), bytes);
    await engine.close();
    engine = await open(directory);
    assert.equal((await engine.load([0, 1])).length, name === 'data.db' ? 0 : 1);
    await engine.close();
    assert.deepEqual(fs.readFileSync(path.join(directory, aside)), bytes);
  });
}

test('a file that can not be opened is named, and is not set aside', async () => {
  const directory = freshDirectory();
  fs.mkdirSync(path.join(directory, 'journal.db'), { recursive: true });
  const engine = new SqliteEngine({ directory, log: NO_LOG, cacheBytes: MB });
  await assert.rejects(engine.open(), isCode('IO', /can't open .*journal\.db/));
  await engine.close();
  assert.deepEqual(engine.losses.setAside, []);
});

test('key rows are put, replaced and deleted, and may hold any bytes', async () => {
  const engine = await open(freshDirectory());
  assert.ok(await engine.isEmpty());
  const binary = '\0\xff\r\n\'"{}';
  await transaction(
    engine,
    batch({
      puts: [
        { pos: 5, key: 'a', state: 'one' },
        { pos: 5, key: binary, state: binary },
        { pos: 6, key: '', state: '' },
      ],
    }),
  );
  assert.deepEqual(shown(await engine.load([0, 5])).sort(), [`0/5/${binary}=${binary}`, '0/5/a=one'].sort());
  assert.deepEqual(shown(await engine.load([0, 6])), ['0/6/=']);
  assert.deepEqual(await engine.load([0, 7]), []);
  assert.deepEqual(await engine.load([1, 5]), []);
  assert.ok(!(await engine.isEmpty()));
  await transaction(
    engine,
    batch({
      puts: [{ pos: 5, key: 'a', state: 'two', deadline: 99, spread: true }],
      deletes: [
        { pos: 5, key: binary },
        { pos: 8, key: 'none' },
      ],
    }),
  );
  assert.deepEqual(await engine.load([0, 5]), [
    { db: 0, pos: 5, key: 'a', deadline: 99, spread: true, state: Buffer.from('two') },
  ]);
  await engine.close();
});

test('many places are loaded at once, in several databases, up to the last place', async () => {
  const engine = await open(freshDirectory());
  const last = Number.MAX_SAFE_INTEGER;
  const puts: Put[] = [];
  for (let i = 0; i < 3000; i++)
    puts.push({ db: i % 3, pos: i === 2999 ? last : i * 1000, key: `k${i}`, state: `s${i}` });
  await transaction(engine, batch({ puts }));
  const places = [...puts.flatMap((p) => [p.db!, p.pos]), 0, 12345, 15, 0];
  assert.deepEqual(
    shown(await engine.load(places)).sort(),
    puts.map((p) => `${p.db}/${p.pos}/${p.key}=${p.state}`).sort(),
  );
  assert.deepEqual(await engine.load([]), []);
  await engine.close();
});

test('entry rows are put, replaced, and deleted one by one or all of a key', async () => {
  const engine = await open(freshDirectory());
  const at = { pos: 9, key: 'hash' };
  const entries: EntryAt[] = [
    { ...at, field: 'f\0', hlc: 1, payload: 'p1' },
    { ...at, field: 'g', hlc: Number.MAX_SAFE_INTEGER, payload: '' },
    { ...at, field: 'g', actor: '\0\xff\0\xff\0\xff\0\xff', hlc: 2, payload: '\xff' },
    { ...at, key: 'hash2', field: 'f', hlc: 3, payload: 'other' },
  ];
  const read = async (key = 'hash') =>
    (await engine.entries(0, 9, key)).map((e) => [e.field, e.actor, e.hlc, e.payload.latin1Slice()]).sort();
  await transaction(engine, batch({ entryPuts: entries, puts: [{ ...at, spread: true }] }));
  assert.deepEqual(await read(), [
    ['f\0', 'actor--1', 1, 'p1'],
    ['g', '\0\xff\0\xff\0\xff\0\xff', 2, '\xff'],
    ['g', 'actor--1', Number.MAX_SAFE_INTEGER, ''],
  ]);
  const all = await engine.entries(0, 9, 'hash');
  assert.deepEqual(await engine.entries(0, 9, 'hash', null, 2), all.slice(0, 2));
  assert.deepEqual(await engine.entries(0, 9, 'hash', all[0], 9), all.slice(1));
  assert.deepEqual(await engine.entries(0, 9, 'hash', all[2], 9), []);
  await transaction(engine, batch({ entryDeletes: [entries[1]], entryPuts: [{ ...entries[0], payload: 'p2' }] }));
  assert.deepEqual(await read(), [
    ['f\0', 'actor--1', 1, 'p2'],
    ['g', '\0\xff\0\xff\0\xff\0\xff', 2, '\xff'],
  ]);
  // rows are cleared before others are put, so a key that is spread again loses only its old rows
  await transaction(engine, batch({ entryClears: [at], entryPuts: [{ ...at, field: 'new', hlc: 5, payload: 'n' }] }));
  assert.deepEqual(await read(), [['new', 'actor--1', 5, 'n']]);
  assert.deepEqual(await read('hash2'), [['f', 'actor--1', 3, 'other']]);
  await engine.close();
});

test('deleting a key deletes its entries', async () => {
  const engine = await open(freshDirectory());
  const at = { pos: 9, key: 'hash' };
  await transaction(engine, batch({ puts: [{ ...at, spread: true }], entryPuts: [{ ...at, field: 'f', hlc: 1 }] }));
  await transaction(engine, batch({ deletes: [at] }));
  assert.deepEqual(await engine.load([0, 9]), []);
  assert.deepEqual(await engine.entries(0, 9, 'hash'), []);
  await engine.close();
});

test('a range is in order, stays within its bounds, and never splits a place', async () => {
  const engine = await open(freshDirectory());
  const puts: Put[] = [];
  for (let i = 0; i < 40; i++) puts.push({ pos: 100 + Math.floor(i / 4), key: `k${i}`, state: '' });
  puts.push({ db: 1, pos: 100, key: 'elsewhere' });
  await transaction(engine, batch({ puts }));
  for (let limit = 1; limit <= 41; limit++) {
    const seen: string[] = [];
    for (let from = 101; ;) {
      const rows = await engine.range(0, from, 109, limit);
      if (rows.length === 0) break;
      assert.ok(rows.every((r, i) => r.pos >= from && r.pos < 109 && (i === 0 || rows[i - 1].pos <= r.pos)));
      for (const r of rows) seen.push(r.key);
      from = rows[rows.length - 1].pos + 1;
    }
    assert.equal(seen.length, 32, `limit ${limit}`);
    assert.equal(new Set(seen).size, 32);
  }
  await engine.close();
});

test('a page of expired keys begins where the last one has ended, without passing the earlier rows', async () => {
  const file = new Handle(path.join(base, 'plan.db'));
  await file.open('writer');
  await file.exec(DATA_SCHEMA);
  const plan = await file.all<{ detail: string }>(`EXPLAIN QUERY PLAN ${READ_DUE}`, 1, 0, 0, Buffer.alloc(0), 2, 1);
  await file.close();
  assert.match(
    plan.map(({ detail }) => detail).join(),
    /^SEARCH .* keys_deadline \(\(deadline,db,pos,key\)>[^,]*(,\?)+\) AND deadline<\?\)$/,
  );
});

test('expired keys are found, earliest deadline first', async () => {
  const engine = await open(freshDirectory());
  const deadlines = [0, 500, 100, 300, 300, 2 ** 45];
  await transaction(engine, batch({ puts: deadlines.map((deadline, i) => ({ pos: i, key: `k${i}`, deadline })) }));
  const due = async (until: number, limit: number) => (await engine.due(until, limit)).map((d) => d.deadline);
  assert.deepEqual(await due(99, 10), []);
  assert.deepEqual(await due(300, 10), [100, 300, 300]);
  assert.deepEqual(await due(300, 2), [100, 300]);
  assert.deepEqual(await due(2 ** 50, 10), [100, 300, 300, 500, 2 ** 45]);
  assert.deepEqual(await engine.due(100, 1), [{ db: 0, pos: 2, key: 'k2', deadline: 100 }]);
  const seen: (string | undefined)[] = [];
  for (let page = await engine.due(500, 1); page.length > 0; page = await engine.due(500, 1, page[0]))
    seen.push(page[0].key);
  assert.deepEqual(seen, ['k2', 'k3', 'k4', 'k1'], 'of one time, one after the other');
  await transaction(engine, batch({ puts: [{ pos: 2, key: 'k2', deadline: 0 }], deletes: [{ pos: 3, key: 'k3' }] }));
  assert.deepEqual(await due(300, 10), [300]);
  await engine.close();
});

test('small values survive a restart, alone and as part of a transaction', async () => {
  const directory = freshDirectory();
  let engine = await open(directory);
  assert.equal(await engine.getMeta('identity'), null);
  assert.equal(await engine.getMeta('rows.meta'), null);
  await engine.setMeta('identity', Buffer.from([0, 1, 255]));
  await engine.setMeta('identity', Buffer.from([7]));
  await engine.beginRows();
  await engine.commitRows({ 'rows.meta': Buffer.from('{}'), 'rows.other': Buffer.alloc(0) });
  await engine.close();
  engine = await open(directory);
  assert.deepEqual(await engine.getMeta('identity'), Buffer.from([7]));
  assert.deepEqual(await engine.getMeta('rows.meta'), Buffer.from('{}'));
  assert.deepEqual(await engine.getMeta('rows.other'), Buffer.alloc(0));
  await engine.close();
});

test('readers see a transaction only after its commit, and nothing of one that was rolled back', async () => {
  const engine = await open(freshDirectory());
  await transaction(engine, batch({ puts: [{ pos: 1, key: 'a', state: 'old' }] }));
  await engine.beginRows();
  await engine.writeRows(
    batch({
      puts: [
        { pos: 1, key: 'a', state: 'new' },
        { pos: 2, key: 'b', state: 'new' },
      ],
    }),
  );
  await engine.clearDb(0);
  assert.deepEqual(shown(await engine.load([0, 1, 0, 2])), ['0/1/a=old']);
  await engine.rollbackRows();
  assert.deepEqual(shown(await engine.load([0, 1, 0, 2])), ['0/1/a=old']);
  // no transaction is left open: neither a second rollback nor the next transaction fails
  await engine.rollbackRows();
  await transaction(engine, batch({ puts: [{ pos: 1, key: 'a', state: 'newer' }] }));
  assert.deepEqual(shown(await engine.load([0, 1])), ['0/1/a=newer']);
  await engine.syncRows();
  await engine.close();
});

test('a bad batch fails and can be rolled back', async () => {
  const engine = await open(freshDirectory());
  await engine.beginRows();
  const bad = batch({ puts: [{ pos: 1, key: 'a', state: 's' }] });
  bad.puts[0][1] = null as unknown as number;
  await assert.rejects(engine.writeRows(bad));
  await engine.rollbackRows();
  assert.ok(await engine.isEmpty());
  await engine.close();
});

test('clearing a database leaves the others alone', async () => {
  const engine = await open(freshDirectory());
  const put = (db: number) => ({ db, pos: 1, key: 'k', spread: true });
  const entry = (db: number) => ({ db, pos: 1, key: 'k', field: 'f', hlc: 1 });
  await transaction(engine, batch({ puts: [put(0), put(1)], entryPuts: [entry(0), entry(1)] }));
  await engine.beginRows();
  await engine.clearDb(0);
  await engine.commitRows({});
  assert.deepEqual(shown(await engine.load([0, 1, 1, 1])), ['1/1/k=']);
  assert.deepEqual(await engine.entries(0, 1, 'k'), []);
  assert.equal((await engine.entries(1, 1, 'k')).length, 1);
  await engine.close();
});

test('a backup is complete, can be opened, and never overwrites another', async () => {
  const engine = await open(freshDirectory());
  const copy = path.join(freshDirectory(), "it's here");
  await engine.setMeta('identity', Buffer.from('me'));
  await transaction(engine, batch({ puts: [{ pos: 1, key: 'k', state: 's' }] }));
  await append(engine, 5, 'five');
  await engine.backup(copy);
  await append(engine, 6, 'after');
  await assert.rejects(engine.backup(copy), isCode('DATA_DIR', /exists already/));
  const other = await open(copy);
  assert.deepEqual(shown(await other.load([0, 1])), ['0/1/k=s']);
  assert.deepEqual(await journal(other), [[5, 'five']]);
  assert.deepEqual(await other.getMeta('identity'), Buffer.from('me'));
  await other.close();
  // the original still works: it takes writes
  await transaction(engine, batch({ puts: [{ pos: 2, key: 'k2', state: 's' }] }));
  assert.equal((await engine.load([0, 1, 0, 2])).length, 2);
  await engine.close();
});

test('a staged backup has the batches that checkpoints drop before it is sealed, and leaves nothing', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  const long = 'x'.repeat(200_000);
  await append(engine, 1, 'one');
  const backup = engine.stageBackup();
  await backup.copyRows();
  await append(engine, 2, long);
  await transaction(engine, batch({ puts: [{ pos: 1, key: 'k', state: 's' }] }));
  await engine.dropJournal(2);
  await append(engine, 3, 'three');
  await backup.seal();
  assert.deepEqual(await journal(engine), [[3, 'three']]);
  const copy = freshDirectory();
  fs.mkdirSync(copy);
  for (const name of checksumsIn(String(await backup.read(CHECKSUMS, 0, MB)))!.keys())
    fs.writeFileSync(path.join(copy, name), await backup.read(name, 0, MB));
  await assert.rejects(backup.read('../node.db', 0, MB), /no such file/);
  const other = await open(copy);
  assert.deepEqual(await journal(other), [
    [1, 'one'],
    [2, long],
    [3, 'three'],
  ]);
  await other.close();
  await engine.close();
  assert.deepEqual(besideJournal(directory), ['data.db', 'node.db']);
});

longTest('keys are read while a backup copies the rows', async () => {
  const directory = freshDirectory();
  const engine = await open(directory);
  const state = 's'.repeat(MB);
  for (let pos = 0; pos < 40; pos++) await transaction(engine, batch({ puts: [{ pos, key: 'k', state }] }));
  await transaction(engine, batch({ puts: [{ pos: 100, key: 'small', state: 's' }] }));
  // A busy machine may not run this thread during a copy. Reads that had to wait would be seen during none.
  await eventually(async () => {
    const copy = path.join(freshDirectory(), 'data.db');
    let isOver = false;
    const work = engine.backup(path.dirname(copy)).finally(() => (isOver = true));
    const isHalf = () => (fs.statSync(copy, { throwIfNoEntry: false })?.size ?? 40 * MB) < 40 * MB;
    let during = 0;
    while (!isOver) {
      const wasHalf = isHalf();
      await engine.load([0, 100]);
      if (wasHalf && isHalf()) during++;
    }
    await work;
    assert.ok(during > 0);
  });
  await engine.close();
});

test('a backup that was not finished is not opened, and one that a crash has left staged is removed', async () => {
  const directory = freshDirectory();
  fs.mkdirSync(path.join(directory, 'backup-to-download-abc'), { recursive: true });
  await (await open(directory)).close();
  assert.deepEqual(besideJournal(directory), ['data.db', 'node.db']);
  fs.writeFileSync(path.join(directory, 'gramme-backup.sha256'), '');
  await assert.rejects(open(directory), isCode('DATA_DIR', /not finished/));
});

test('a page of rows ends at a number of rows, and is refused beyond a number of bytes', async () => {
  const engine = await open(freshDirectory());
  const puts = [10, 20, 30, 40].map((pos) => ({ pos, key: 'k', state: 's'.repeat(99) }));
  await transaction(engine, batch({ puts }));
  assert.equal((await readRange(engine, 0, 0, 100, 3)).next, 31);
  assert.equal((await readRange(engine, 0, 41, 100, 3)).next, 100);
  await assert.rejects(engine.range(0, 11, 100, 100, 200), TooManyBytes);
  assert.equal((await engine.range(0, 11, 100, 100, 1000)).length, 3);
  await engine.close();
});

for (const name of ['data.db', 'node.db']) {
  test(`a ${name} of a newer version is refused and left alone`, async () => {
    const directory = freshDirectory();
    await (await open(directory)).close();
    const file = path.join(directory, name);
    await sql(file, 'PRAGMA user_version = 1000');
    const bytes = fs.readFileSync(file);
    const engine = new SqliteEngine({ directory, log: NO_LOG, cacheBytes: MB });
    await assert.rejects(engine.open(), isCode('SCHEMA_NEWER', /has schema 1000/));
    await engine.close();
    assert.deepEqual(engine.losses.setAside, []);
    assert.deepEqual(fs.readFileSync(file), bytes);
  });
}

test('the files have a schema that 0.10.0 refuses', async () => {
  const directory = freshDirectory();
  // SQLite keeps `user_version` at this offset of a file.
  const schemaOf = (name: string) => fs.readFileSync(path.join(directory, name)).readUInt32BE(60);
  for (let starts = 0; starts < 2; starts++) {
    await (await open(directory)).close();
    assert.deepEqual(['node.db', 'data.db'].map(schemaOf), [8, 8]);
  }
});

longTest(
  'a directory in use is refused with the pid of its server; a pid left over by a killed server does not matter',
  async () => {
    const directory = freshDirectory();
    fs.mkdirSync(directory);
    const lock = path.join(directory, 'gramme.lock');
    // a running process that has nothing to do with it, as after a reboot or in a container
    fs.writeFileSync(lock, String(process.ppid));
    const first = await open(directory);
    assert.equal(fs.readFileSync(lock, 'latin1'), String(process.pid));
    const second = new SqliteEngine({ directory, log: NO_LOG, cacheBytes: MB });
    await assert.rejects(
      second.open(),
      isCode('DATA_DIR', new RegExp(`in use by another server \\(pid ${process.pid}\\)`)),
    );
    await second.close();
    assert.equal(fs.readFileSync(lock, 'latin1'), String(process.pid), 'who was refused leaves the lock');
    await first.close();
    assert.ok(!fs.existsSync(lock));
  },
);

test('an empty lock file does not matter', async () => {
  const directory = freshDirectory();
  fs.mkdirSync(directory);
  fs.writeFileSync(path.join(directory, 'gramme.lock'), '');
  await (await open(directory)).close();
});

test("a directory that can't be made is refused", async () => {
  const file = path.join(base, 'a-file');
  fs.writeFileSync(file, '');
  const engine = new SqliteEngine({ directory: path.join(file, 'below'), log: NO_LOG, cacheBytes: MB });
  await assert.rejects(engine.open(), isCode('DATA_DIR', /can't use the data directory/));
  await engine.close();
});

test('verify finds damage, and only in a damaged file', async () => {
  const directory = freshDirectory();
  let engine = await open(directory);
  const puts = Array.from({ length: 2000 }, (_, i) => ({ pos: i, key: `k${i}`, state: 'x'.repeat(100) }));
  await transaction(engine, batch({ puts }));
  assert.equal(await engine.verify(), null);
  await engine.close();
  const file = path.join(directory, 'data.db');
  const bytes = fs.readFileSync(file);
  const page = Math.floor(bytes.length / 4096 / 2) * 4096;
  bytes.fill(0, page, page + 100);
  fs.writeFileSync(file, bytes);
  engine = await open(directory);
  // verify may return the damage or throw, but must not miss it
  const damage = await engine.verify().catch((error) => String(error));
  assert.ok(damage !== null);
  await engine.close();
});

test('size() gives the sizes of the files', async () => {
  const engine = await open(freshDirectory());
  const before = await engine.size();
  for (let seq = 1; seq <= 20; seq++) await append(engine, seq, 'x'.repeat(100_000));
  const later = await engine.size();
  assert.ok(later.journal - before.journal >= 2_000_000);
  assert.ok(later.data > 0);
  await engine.close();
});

test('hints are stored once, dropped by name, and survive a restart', async () => {
  const directory = freshDirectory();
  const hints = (rows: { owner: string; db: number; key: string }[]) =>
    rows.map((h) => `${h.owner}/${h.db}/${Buffer.from(h.key, 'latin1').toString('hex')}`).sort();
  const key = Buffer.from("\0\xff'%_", 'latin1').latin1Slice();
  let engine = await open(directory);
  assert.ok(!fs.existsSync(path.join(directory, 'hints.db')), 'a node without peers has no such file');
  assert.deepEqual(await engine.readHints(), []);
  const all = ['b', 'c'].flatMap((owner) => [0, 1].flatMap((db) => ['', 'k', key].map((k) => ({ owner, db, key: k }))));
  await engine.putHints(all);
  await engine.putHints([all[0], all[1], { owner: 'd', db: 0, key: 'k' }]);
  await engine.dropHints([
    { owner: 'd', db: 0, key: 'k' },
    { owner: 'd', db: 5, key: 'never' },
  ]);
  await engine.close();
  engine = await open(directory);
  assert.deepEqual(hints(await engine.readHints()), hints(all));
  await engine.dropHints(all.filter((h) => h.key === key));
  await engine.dropHints([]);
  await engine.close();
  engine = await open(directory);
  assert.deepEqual(hints(await engine.readHints()), hints(all.filter((h) => h.key !== key)));
  await engine.close();
});

test('damage in the middle of the log of node.db is a loss', async () => {
  const [directory, copy] = [freshDirectory(), freshDirectory()];
  const engine = await open(directory);
  for (const name of ['first', 'second', 'third']) await engine.setMeta(name, Buffer.from(`the ${name} value`));
  fs.cpSync(directory, copy, { recursive: true });
  await engine.close();
  const file = path.join(copy, 'node.db-wal');
  const log = fs.readFileSync(file);
  log[log.indexOf('the second value')] ^= 1;
  fs.writeFileSync(file, log);
  const next = await open(copy);
  assert.match(next.losses.findings.join(), /^node.db-wal was damaged/);
  assert.deepEqual(fs.readFileSync(path.join(copy, next.losses.setAside[0])), log);
  await next.close();
});

test('on a tight disk the entries of a deleted key go later, but before the key can be written again', async (t) => {
  t.mock.getter(DiskRoom.prototype, 'isTight', () => true);
  t.mock.getter(DiskRoom.prototype, 'free', () => MB);
  const directory = freshDirectory();
  const [gone, kept] = ['gone\xff', 'kept'].map((key, pos) => ({ pos, key, spread: true }));
  const entries = (of: Put, count: number) =>
    Array.from({ length: count }, (_, hlc) => ({ ...of, field: 'f', hlc, payload: 'v'.repeat(600) }));
  let engine = await open(directory);
  await transaction(engine, batch({ puts: [gone, kept], entryPuts: [...entries(gone, 100), ...entries(kept, 9)] }));
  await transaction(engine, batch({ deletes: [gone], entryClears: [kept], puts: [kept], entryPuts: entries(kept, 2) }));
  await engine.close();
  engine = await open(directory);
  const counts = () =>
    Promise.all([gone, kept].map(async ({ pos, key }) => (await engine.entries(0, pos, key)).length));
  assert.deepEqual(await counts(), [100, 2]);
  await transaction(engine, batch({ puts: [gone], entryPuts: entries(gone, 1) }));
  assert.deepEqual(await counts(), [1, 2]);
  assert.equal(await engine.getMeta('rows.orphans'), null);
  await engine.close();
});

test('on a tight disk all entries of keys that a transaction names twice are deleted', async (t) => {
  t.mock.getter(DiskRoom.prototype, 'isTight', () => true);
  t.mock.getter(DiskRoom.prototype, 'free', () => MB);
  const keys = ['a', 'b', 'c', 'd'].map((key, pos) => ({ pos, key, spread: true }));
  const engine = await open(freshDirectory());
  for (const key of keys) {
    const entryPuts = Array.from({ length: 50 }, (_, hlc) => ({ ...key, field: 'f', hlc, payload: 'v' }));
    await transaction(engine, batch({ puts: [key], entryPuts }));
  }
  await engine.beginRows();
  for (const key of keys) await engine.writeRows(batch({ deletes: [key], entryClears: [key] }));
  await engine.commitRows({});
  await transaction(engine, batch({}));
  for (const { pos, key } of keys) assert.equal((await engine.entries(0, pos, key)).length, 0, key);
  await engine.close();
});

for (const policy of ['everysec', 'always'] as const)
  test(`the journal returns its spare files only on a full disk, and keeps its batches, under ${policy}`, async (t) => {
    const room = { reserved: MB, free: 3 * MB };
    t.mock.method(DiskReserve.prototype, 'keep', async () => room);
    const directory = freshDirectory();
    let engine = await open(directory);
    await engine.setSync(policy);
    const bytes = async () => (await engine.size()).journal;
    for (let seq = 1; seq <= 30; seq++) {
      await append(engine, seq, 'x'.repeat(100_000));
      // A file grows for as long as the next one is not ready, which would leave the sizes to chance.
      await engine['journal'].log['preparing'];
    }
    await engine.dropJournal(30);
    await engine.keepRoom();
    assert.ok((await bytes()) > 2 * MB, 'the disk has room');
    room.free = 2 * MB;
    await engine.keepRoom();
    assert.ok((await bytes()) < MB / 8);
    await append(engine, 31, 'last');
    const afterKill = freshDirectory();
    fs.cpSync(directory, afterKill, { recursive: true });
    await engine.close();
    engine = await open(afterKill);
    assert.deepEqual([await journal(engine), engine.losses.findings], [[[31, 'last']], []]);
    await engine.close();
  });
