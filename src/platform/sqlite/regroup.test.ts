// @isolation shared
/** `store/regroup` with real files: when the list of groups changes, each row moves with all that it has. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, test } from 'node:test';
import type { Engine, RowBatch } from '../../ports/engine.ts';
import { KeyGroups, NO_GROUPS } from '../../ring/key-groups.ts';
import { POSITIONS, positionOf } from '../../ring/position.ts';
import { slotOf } from '../../ring/slots.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { MemoryEngine } from '../../store/engine/memory-engine.ts';
import { placementOfRows } from '../../store/regroup.ts';
import { Store } from '../../store/store.ts';
import { systemClock, systemRandom, systemTimers } from '../os/system.ts';
import { SqliteEngine } from './engine.ts';

const JOBS = new KeyGroups('jobs bull: é');
const DATABASES = [0, 1, 15];

const base = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-regroup-'));
after(() => fs.rmSync(base, { recursive: true, force: true }));

interface Row {
  db: number;
  key: string;
  deadline: number;
  state: string;
  /** The payloads of its entries. */
  entries: string[];
}

const rowOf = (db: number, key: string, more: Partial<Row> = {}): Row => ({
  ...{ db, key, deadline: 0, state: `state of ${key} in ${db}`, entries: [] },
  ...more,
});

/** Values that are long enough are in pieces. The key with the tag has the group's slot, and must leave it. */
const ROWS = DATABASES.flatMap((db) => [
  ...['', 'bull', 'bull:', 'x{bull:1}', '{jobs}x', '\xc3\xa9\0\xff"', '\xe9'].map((key) => rowOf(db, key)),
  ...['bull:', 'other:'].flatMap((prefix) => [
    rowOf(db, `${prefix}lock`, { deadline: 5000 + db }),
    rowOf(db, `${prefix}long`, { state: String(db).padEnd(20_000, prefix) }),
    rowOf(db, `${prefix}list`, { deadline: 9000, entries: ['a', String(db).padEnd(3000, prefix), 'c'] }),
  ]),
]);

const placeIn = (groups: KeyGroups) => (key: string) => positionOf(groups.slotOf(key), key);

async function put(engine: Engine, rows: readonly Row[], placeOf = placeIn(NO_GROUPS)): Promise<void> {
  let text = '';
  const add = (s: string) => [(text += s).length - s.length, s.length];
  const batch: Omit<RowBatch, 'bytes'> = { puts: [], deletes: [], entryPuts: [], entryDeletes: [], entryClears: [] };
  for (const { db, key, deadline, state, entries } of rows) {
    const name = [db, placeOf(key), ...add(key)];
    batch.puts.push([...name, deadline, ...add(state), Number(entries.length > 0), 7, 9]);
    for (const [i, payload] of entries.entries())
      batch.entryPuts.push([...name, ...add(`field ${i}`), add('actor--1')[0], 1, ...add(payload)]);
  }
  await engine.beginRows();
  await engine.writeRows({ ...batch, bytes: Buffer.from(text, 'latin1') });
  await engine.commitRows({});
}

/** The engine has these rows and no others, each at its place. */
async function expectRows(engine: Engine, rows: readonly Row[], placeOf: (key: string) => number): Promise<void> {
  const found: Row[] = [];
  for (const db of DATABASES)
    for (const { pos, key, deadline, state, spread, position } of await engine.range(db, 0, POSITIONS, 100_000)) {
      assert.deepEqual([key, pos, position], [key, placeOf(key), { batch: 7, offset: 9 }]);
      const entries = (spread ? await engine.entries(db, pos, key) : []).map(({ payload }) => payload.latin1Slice());
      found.push({ db, key, deadline, state: state.latin1Slice(), entries });
    }
  const lines = (list: readonly object[]) => list.map((x) => JSON.stringify(x)).sort();
  assert.deepEqual(lines(found), lines(rows));
  const due = (await engine.due(10_000, 100)).map(({ db, key, pos }) => [db, key, pos]);
  assert.deepEqual(lines(due), lines(rows.filter((x) => x.deadline > 0).map(({ db, key }) => [db, key, placeOf(key)])));
}

async function withEngine(name: string, use: (engine: Engine) => Promise<void>): Promise<void> {
  const engine = new SqliteEngine({ directory: path.join(base, name), log: new QuietLog(), cacheBytes: 1 << 22 });
  await engine.open();
  await use(engine).finally(() => engine.close());
}

const groupsOfRows = async (engine: Engine) => (await placementOfRows(engine)).to;

/** Starts a store with this list on an open engine. The rows are not real keys, so nothing may check them. */
async function regroup(engine: Engine, groups: KeyGroups): Promise<void> {
  engine.open = async () => {};
  const ports = { engine, clock: systemClock, timers: systemTimers, random: systemRandom, log: new QuietLog() };
  const shape = { databases: 16, partitions: 2, maxSiblings: 8, sync: 'no', isSalvage: true, sole: false } as const;
  (await Store.open({ ...ports, ...shape, groups })).journal.stop();
}

test('rows follow as groups are added, changed and removed, in files as in memory', async () => {
  const memory = new MemoryEngine();
  await withEngine('changes', (engine) => put(engine, ROWS));
  await put(memory, ROWS);
  assert.equal(JOBS.slotOf('{jobs}x'), slotOf('jobs') ^ 1);
  for (const groups of [JOBS, new KeyGroups('jobs other: ; queue bull:'), new KeyGroups('all *'), NO_GROUPS]) {
    const check = async (engine: Engine) => {
      assert.equal((await groupsOfRows(engine)).text, groups.text);
      await expectRows(engine, ROWS, placeIn(groups));
    };
    await withEngine('changes', (engine) => regroup(engine, groups));
    await withEngine('changes', check);
    await regroup(memory, groups);
    await check(memory);
  }
  await withEngine('changes', async (engine) => {
    assert.deepEqual(await engine.entries(0, placeIn(JOBS)('bull:list'), 'bull:list'), []);
  });
});

test('more rows than are read at once move, forward and backward', async () => {
  const rows = Array.from({ length: 5500 }, (_, i) => rowOf(i < 5200 ? 0 : 1, `${i % 20 ? 'bull' : 'other'}:${i}`));
  await withEngine('many', async (engine) => {
    await put(engine, rows);
    await regroup(engine, JOBS);
    await expectRows(engine, rows, placeIn(JOBS));
  });
});

test('a move that fails leaves rows and list as they were, and can be tried again', async (t) => {
  await withEngine('fails', async (engine) => {
    await put(engine, ROWS);
    t.mock.method(engine, 'commitRows', () => Promise.reject(new Error('the disk is full')), { times: 1 });
    await assert.rejects(regroup(engine, JOBS), /the disk is full/);
    assert.equal((await groupsOfRows(engine)).text, '');
    await expectRows(engine, ROWS, placeIn(NO_GROUPS));
    await regroup(engine, JOBS);
    await expectRows(engine, ROWS, placeIn(JOBS));
  });
});

test('a move that breaks off between two transactions is finished by the next start, whatever its list', async (t) => {
  await withEngine('halfway', async (engine) => {
    await put(engine, ROWS);
    const commit = t.mock.method(engine, 'commitRows');
    commit.mock.mockImplementationOnce(() => Promise.reject(new Error('the disk is full')), 1);
    await assert.rejects(regroup(engine, JOBS), /the disk is full/);
    const { from, to } = await placementOfRows(engine);
    assert.deepEqual([from.text, to.text], ['', JOBS.text]);
    await regroup(engine, NO_GROUPS);
    await expectRows(engine, ROWS, placeIn(NO_GROUPS));
  });
});

test('a row at a wrong place stays there, and the counts by partition follow the rows that move', async () => {
  const partitionOf = (slot: number) => slot >> 13;
  const moving = ['bull:1', 'bull:2', 'bull:3', 'bull:4'].find(
    (key) => partitionOf(slotOf(key)) !== partitionOf(slotOf('jobs')),
  )!;
  const rows = [rowOf(0, 'bull:wrong'), rowOf(0, moving)];
  const placed = (groups: KeyGroups) => (key: string) => (key === moving ? placeIn(groups)(key) : 77);
  await withEngine('wrong', async (engine) => {
    await put(engine, rows, placed(NO_GROUPS));
    await engine.beginRows();
    const meta = { keys: [10], expires: [0], byPartition: { 0: [5, 5] }, floors: [0], names: [0], swapsUpTo: 0 };
    await engine.commitRows({ 'rows.meta': Buffer.from(JSON.stringify(meta)) });
    await regroup(engine, JOBS);
    await expectRows(engine, rows, placed(JOBS));
    const { keys, byPartition } = JSON.parse(String(await engine.getMeta('rows.meta')));
    assert.deepEqual([keys[0], byPartition[0]], [10, partitionOf(slotOf('jobs')) === 0 ? [6, 4] : [4, 6]]);
  });
});
