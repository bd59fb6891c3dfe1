// @isolation shared
/**
 * Long values: they are read back as they were written, make a small file, and leave nothing behind. Those of earlier
 * releases are read from their rows.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after } from 'node:test';
import { crc32 } from 'node:zlib';
import type { Engine, RowBatch } from '../../ports/engine.ts';
import { TooManyBytes } from '../../ports/engine.ts';
import { POSITIONS } from '../../ring/position.ts';
import { cases, longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { MemoryEngine } from '../../store/engine/memory-engine.ts';
import { SqliteEngine } from './engine.ts';
import { Handle } from './files.ts';

const MB = 1024 * 1024;
const ACTOR = 'actor--1';
const base = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-pieces-'));
after(() => fs.rmSync(base, { recursive: true, force: true }));

const freshDirectory = () => fs.mkdtempSync(path.join(base, 'd-'));
const dataOf = (directory: string) => path.join(directory, 'data.db');
const sizeOf = (directory: string) => fs.statSync(dataOf(directory)).size;

async function open(directory: string, log = new QuietLog()): Promise<SqliteEngine> {
  const engine = new SqliteEngine({ directory, log, cacheBytes: 16 * MB });
  await engine.open();
  return engine;
}

async function withFile<T>(directory: string, use: (file: Handle) => Promise<T>): Promise<T> {
  const file = new Handle(dataOf(directory));
  await file.open('writer');
  return use(file).finally(() => file.close());
}

interface Name {
  db: number;
  pos: number;
  key: string;
}

/** A row of a key, or with `field` of an entry. */
interface Row extends Name {
  field?: string;
  value: Buffer;
}

function batchOf(puts: Row[], deletes: Omit<Row, 'value'>[] = [], clears: Name[] = []): RowBatch {
  const parts: Buffer[] = [];
  let size = 0;
  const add = (bytes: Buffer) => {
    parts.push(bytes);
    return [(size += bytes.length) - bytes.length, bytes.length];
  };
  const name = ({ db, pos, key, field }: Omit<Row, 'value'>) => [
    ...[db, pos, ...add(Buffer.from(key))],
    ...(field === undefined ? [] : [...add(Buffer.from(field)), add(Buffer.from(ACTOR))[0], 1]),
  ];
  const isKey = (row: { field?: string }) => row.field === undefined;
  const rows = {
    puts: puts.filter(isKey).map((row) => [...name(row), 0, ...add(row.value), 0, 2 ** 33 + row.value.length, 70_000]),
    entryPuts: puts.filter((row) => !isKey(row)).map((row) => [...name(row), ...add(row.value)]),
    deletes: deletes.filter(isKey).map(name),
    entryDeletes: deletes.filter((row) => !isKey(row)).map(name),
    entryClears: clears.map(name),
  };
  return { ...rows, bytes: Buffer.concat([...parts, Buffer.alloc(1)]) };
}

async function write(engine: Engine, batch: RowBatch): Promise<void> {
  await engine.beginRows();
  await engine.writeRows(batch);
  await engine.commitRows({});
}

const DATABASES = [0, 1, 16_383];
/** Several keys share a place. */
const NAMES: Name[] = DATABASES.flatMap((db) =>
  [0, 1, 2 ** 30, POSITIONS - 1].flatMap((pos) => ['a', 'b'].map((key) => ({ db, pos, key: `${key}${pos}` }))),
);
const SIZES = [0, 30, 470, 480, 569, 1000, 2100, 4580, 4581, 8672, 16_384, 16_385, 70_000];
const NOISE = new SeededRandom(1).bytes(80_000);

/** What can be read, with checksums in place of the values. */
async function contents(engine: Engine, names: readonly Name[] = NAMES): Promise<unknown[]> {
  const all: unknown[] = [];
  for (const db of DATABASES)
    for (const row of await engine.range(db, 0, POSITIONS, MB)) all.push({ ...row, state: crc32(row.state) });
  for (const { db, pos, key } of names)
    for (const row of await engine.entries(db, pos, key)) all.push({ ...row, key, payload: crc32(row.payload) });
  return all;
}

function randomRow(random: SeededRandom, name: Omit<Row, 'value'>, bytes = SIZES[random.int(SIZES.length)]): Row {
  const start = random.int(10_000);
  return { ...name, value: NOISE.subarray(start, start + bytes) as Buffer };
}

function randomBatch(random: SeededRandom): RowBatch {
  const names = NAMES.flatMap((name) => [name, { ...name, field: 'f' }, { ...name, field: 'g' }]);
  const some = <T>(all: T[], share: number) => all.filter(() => random.next() < share);
  return batchOf(
    some(names, 0.3).map((name) => randomRow(random, name)),
    some(names, 0.1),
    some(NAMES, 0.1),
  );
}

test('statements work again after they have dropped a value of megabytes, even under an empty name', async () => {
  const [engine, model] = [await open(freshDirectory()), new MemoryEngine()];
  for (const bytes of [2 * MB, 2 * MB + 1, 30]) {
    const batch = batchOf([{ db: 0, pos: 0, key: '', value: Buffer.alloc(bytes, bytes) }]);
    for (const one of [engine, model]) await write(one, batch);
    assert.deepEqual(await contents(engine, []), await contents(model, []));
  }
  await engine.close();
});

longTest('values of megabytes are cut into large pieces, which both forms of a query join again', async () => {
  const directory = freshDirectory();
  const [engine, model] = [await open(directory), new MemoryEngine()];
  const [name, other] = NAMES;
  const noise = Buffer.alloc(17 * MB + 1, NOISE.subarray(0, 79_999));
  const limited = async (one: Engine) => [
    (await one.range(0, 0, POSITIONS, 10, 100 * MB)).map(({ state }) => crc32(state)),
    (await one.entries(name.db, name.pos, name.key, null, 10, 100 * MB)).map(({ payload }) => crc32(payload)),
  ];
  for (const bytes of [MB, MB + 1, 17 * MB + 1, 5000, 3 * MB]) {
    const value = noise.subarray(0, bytes) as Buffer;
    const short = { ...other, value: NOISE.subarray(0, 1000) as Buffer };
    const batch = batchOf([{ ...name, value }, short, { ...name, field: 'f', value }]);
    for (const one of [engine, model]) await write(one, batch);
    assert.deepEqual(await contents(engine, [name]), await contents(model, [name]));
    assert.deepEqual(await limited(engine), await limited(model));
  }
  await engine.close();
  const longest = 'SELECT max(length(bytes)) AS bytes FROM pieces';
  assert.deepEqual({ ...(await withFile(directory, (file) => file.all<object>(longest)))[0] }, { bytes: MB });
});

const ROUNDS = scaled(25, 250, 1000);
const VALUES_BYTES = scaled(MB, 5 * MB, 20 * MB);

scaledTest(
  'values of all lengths are read as they were written, also of keys that share a place, and leave no pieces',
  async () => {
    const random = new SeededRandom(2);
    const directory = freshDirectory();
    const [engine, model] = [await open(directory), new MemoryEngine()];
    for (let round = 0; round < ROUNDS; round++) {
      const batch = randomBatch(random);
      const cleared = random.next() < 0.2 ? DATABASES[random.int(DATABASES.length)] : null;
      for (const one of [engine, model]) {
        await one.beginRows();
        if (cleared !== null) await one.clearDb(cleared);
        await one.writeRows(batch);
        await one.commitRows({});
      }
      assert.deepEqual(await contents(engine), await contents(model));
    }
    await write(engine, batchOf([], NAMES));
    await engine.close();
    assert.deepEqual(await withFile(directory, (file) => file.all('SELECT id FROM pieces')), []);
  },
);

test('the size of a page of rows includes their pieces', async () => {
  const engine = await open(freshDirectory());
  await write(engine, batchOf([10, 20, 30].map((pos) => ({ db: 0, pos, key: 'k', value: Buffer.alloc(2000) }))));
  await assert.rejects(engine.range(0, 0, 100, 100, 3000), TooManyBytes);
  await engine.close();
});

test('a flipped bit in an address or a mark is damage of that key, and its deletion spares the others', async () => {
  const directory = freshDirectory();
  const random = new SeededRandom(3);
  // addresses that follow one another, and the same ones in the next database
  const rows = [0, 1].flatMap((db) => [...'abcdefgh'].map((key) => randomRow(random, { db, pos: 5, key }, 1000)));
  const engine = await open(directory);
  await write(engine, batchOf(rows));
  const right = await contents(engine, []);
  const flips = [0, 3, 4, 5, 6, 47, 48, 49].map((bit) => ['at', bit] as const);
  for (const [column, bit] of [...flips, ['mark_batch', 33], ['mark_batch', 0], ['mark_offset', 4]] as const) {
    const flipped = `(${column} | ${2 ** bit}) - (${column} & ${2 ** bit})`;
    await engine['data'].exec(`UPDATE keys SET ${column} = ${flipped} WHERE db = 0 AND key = x'64'`);
    assert.equal((await engine.load([0, 5]))[3].state.length, 0, `${column}, bit ${bit}`);
    await write(engine, batchOf([rows[3]], bit % 2 === 0 ? [rows[3]] : []));
    assert.deepEqual(await contents(engine, []), right, `${column}, bit ${bit}`);
  }
  await engine.close();
});

for (const what of ['keys', 'leaves'])
  scaledTest(
    `the file is at most 1.5 times the values of ${what}, which come in any order and are written again`,
    async () => {
      const random = new SeededRandom(4);
      const sizes = what === 'keys' ? [1000, 1500, 2100, 3000, 4000, 4200, 10_000] : [2100, 3000, 4100];
      for (const bytes of sizes) {
        const directory = freshDirectory();
        const engine = await open(directory);
        const count = Math.ceil(VALUES_BYTES / bytes);
        const names = Array.from({ length: count }, (_, i) =>
          what === 'keys'
            ? { db: 0, pos: Math.floor(random.next() * POSITIONS), key: `key:${i}` }
            : { db: 0, pos: 7, key: 'large', field: `${random.int(2 ** 30)}` },
        );
        // the state of a string has about 50 bytes beside its value
        const rowOf = (name: Omit<Row, 'value'>) => randomRow(random, name, bytes + (what === 'keys' ? 50 : 0));
        await write(engine, batchOf(names.map(rowOf)));
        await write(engine, batchOf(names.filter(() => random.next() < 0.5).map(rowOf)));
        await engine.close();
        const times = sizeOf(directory) / count / bytes;
        assert.ok(times <= 1.5, `${times} times the values of ${bytes} bytes`);
      }
    },
  );

// ---------------------------------------------------------------------- files of 0.3.0 and older

/** Some of these keys have entries, and the others are never written again. */
const OLD_NAMES = [
  ...NAMES,
  ...Array.from({ length: 400 }, (_, i) => ({ db: 0, pos: (i + 1) * 2 ** 40, key: `k${i}` })),
];

/** A file as the releases of a schema wrote it. The first ones made files that can't shrink. */
async function oldDirectory(schema: number, canShrink: boolean): Promise<{ directory: string; model: MemoryEngine }> {
  const [directory, model, random] = [freshDirectory(), new MemoryEngine(), new SeededRandom(5)];
  const rows = OLD_NAMES.flatMap((name, i) =>
    i < NAMES.length
      ? [name, { ...name, field: 'f' }, { ...name, field: 'h' }].map((x) => randomRow(random, x))
      : randomRow(random, name, i % 4 === 0 ? 16_000 : 1050),
  );
  const batch = batchOf(rows);
  await write(model, { ...batch, puts: batch.puts.map((row) => row.slice(0, 8)) });
  const crc = schema < 4 ? '' : 'crc INTEGER,';
  await withFile(directory, async (file) => {
    await file.exec(`PRAGMA auto_vacuum = ${canShrink ? 2 : 0}; PRAGMA journal_mode = WAL; PRAGMA synchronous = OFF; BEGIN;
      CREATE TABLE keys (db INTEGER NOT NULL, pos INTEGER NOT NULL, key BLOB NOT NULL, deadline INTEGER NOT NULL,
        spread INTEGER NOT NULL, state BLOB NOT NULL, ${crc} PRIMARY KEY (db, pos, key)) WITHOUT ROWID;
      CREATE INDEX keys_deadline ON keys (deadline) WHERE deadline > 0;
      CREATE TABLE entries (db INTEGER NOT NULL, pos INTEGER NOT NULL, key BLOB NOT NULL, field BLOB NOT NULL,
        actor BLOB NOT NULL, hlc INTEGER NOT NULL, payload BLOB NOT NULL,
        PRIMARY KEY (db, pos, key, field, actor, hlc)) WITHOUT ROWID;
      CREATE TABLE meta (name TEXT, value BLOB NOT NULL, ${crc} PRIMARY KEY (name)) WITHOUT ROWID;
      PRAGMA user_version = ${schema}`);
    for (const { db, pos, key, field, value } of rows) {
      const name = [db, pos, Buffer.from(key)];
      const sum = (crc32(Buffer.concat([Buffer.from(key), value])) ^ Math.imul(2 * db, 0x9e3779b1)) >>> 0;
      if (field !== undefined) {
        const entry = [Buffer.from(field), Buffer.from(ACTOR), value];
        await file.run('INSERT INTO entries VALUES (?, ?, ?, ?, ?, 1, ?)', ...name, ...entry);
      } else if (schema < 4) await file.run('INSERT INTO keys VALUES (?, ?, ?, 0, 0, ?)', ...name, value);
      else await file.run('INSERT INTO keys VALUES (?, ?, ?, 0, 0, ?, ?)', ...name, value, sum);
    }
    // too large to be rewritten at the start
    if (!canShrink) await file.exec('CREATE TABLE ballast AS SELECT zeroblob(20000000)');
    await file.exec('COMMIT');
  });
  return { directory, model };
}

for (const [schema, canShrink] of cases<[number, boolean]>(
  [[4, true]],
  [
    [1, false],
    [3, true],
  ],
))
  scaledTest(`rows of schema ${schema} are read beside new ones, also after a kill and from a backup`, async () => {
    let { directory, model } = await oldDirectory(schema, canShrink);
    const random = new SeededRandom(schema);
    let engine = await open(directory);
    assert.deepEqual(await contents(engine), await contents(model));
    for (const way of ['kill', 'backup', 'kill']) {
      const batch = randomBatch(random);
      for (const one of [engine, model]) await write(one, batch);
      const copy = freshDirectory();
      if (way === 'backup') await engine.backup(copy);
      else fs.cpSync(directory, copy, { recursive: true });
      await engine.close();
      engine = await open((directory = copy));
      assert.deepEqual(await contents(engine), await contents(model));
    }
    assert.equal(await engine.verify(), null);
    await engine.close();
  });

longTest('the checksums of schema 4 show damaged rows', async () => {
  const { directory } = await oldDirectory(4, true);
  await withFile(directory, (file) =>
    file.exec(`UPDATE keys SET crc = crc + 1 WHERE key = x'6b31'; UPDATE keys SET deadline = 1 WHERE key = x'6b32'`),
  );
  const engine = await open(directory);
  const damaged = (await engine.range(0, 2 ** 40, POSITIONS - 1, MB)).filter((row) => row.state.length === 0);
  assert.deepEqual(
    damaged.map((row) => row.key),
    ['k1', 'k2'],
  );
  await engine.close();
});
