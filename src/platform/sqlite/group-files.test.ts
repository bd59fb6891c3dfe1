// @isolation shared
/**
 * The files of the groups' logs give all steps or none. With none a node draws a new disk, which has no vote; with some it would vote
 * without its latest promises.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { journalFiles } from '../../../compat-tests/durability/journal-files.ts';
import type { LogStep } from '../../ports/engine.ts';
import { longTest, test } from '../../sim/effort.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { GROUP_LOGS } from '../../store/log/group-logs.ts';
import { SqliteEngine } from './engine.ts';
import { DATA, DataFiles } from './files.ts';
import { GroupFiles } from './group-files.ts';

const base = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-group-logs-'));
after(() => fs.rmSync(base, { recursive: true, force: true }));

const freshDirectory = () => fs.mkdtempSync(path.join(base, 'd'));
const stepOf = (seq: number, group = 'a'): LogStep => ({ group, seq, bytes: Buffer.alloc(300 * seq, `step ${seq}`) });
const plain = (steps: LogStep[]) => steps.map(({ group, seq, bytes }) => ({ group, seq, bytes }));
const STEPS = [1, 2, 3, 4, 5, 6].map((seq) => stepOf(seq));

/** Reads the files as a start does, and lets `use` append to them. Resolves with the steps found, and the log. */
async function start(directory: string, use = async (_: GroupFiles['logs']) => {}) {
  const log = new QuietLog();
  const files = new GroupFiles(new DataFiles(directory, log));
  try {
    const steps = plain(await files.read());
    await use(files.logs);
    return { steps, log };
  } finally {
    await files.logs.close();
  }
}

/** Returns a directory that has `STEPS`, and the path of their file. */
async function written(): Promise<[directory: string, file: string]> {
  const directory = freshDirectory();
  for (const steps of [STEPS.slice(0, 3), STEPS.slice(3)])
    await start(directory, async (logs) => {
      for (const step of steps) await logs.append(step, 1);
    });
  return [directory, path.join(directory, fs.readdirSync(directory).find((name) => name.endsWith('.log'))!)];
}

test('a step takes earlier ones of its group away', async () => {
  const [directory] = await written();
  const { steps } = await start(directory, async (logs) => {
    await logs.append(stepOf(1, 'b'), 1);
    await logs.append(stepOf(7), 6);
  });
  assert.deepEqual(steps, STEPS);
  assert.deepEqual((await start(directory)).steps, [stepOf(6), stepOf(7), stepOf(1, 'b')]);
});

longTest('a long step is written from its pieces', async () => {
  const directory = freshDirectory();
  const bytes = Buffer.alloc(20_000_000, 'a long step ');
  const before = Array.from({ length: 1999 }, (_, i) => bytes.subarray(10_000 * i, 10_000 * (i + 1)));
  await start(directory, (logs) => logs.append({ ...stepOf(1), before, bytes: bytes.subarray(-10_000) }, 1));
  assert.ok(isDeepStrictEqual((await start(directory)).steps, [{ ...stepOf(1), bytes }]));
});

const flip = (text: string) => (bytes: Buffer) => bytes.fill('!', bytes.indexOf(text), bytes.indexOf(text) + 1);

test('the files are set aside if any step is damaged or missing, and a new log can begin', async () => {
  for (const harm of [flip('step 1'), flip('step 6'), (b: Buffer) => b.subarray(0, -1), () => Buffer.alloc(0)]) {
    const [directory, file] = await written();
    const damaged = harm(fs.readFileSync(file));
    fs.writeFileSync(file, damaged);
    const { steps, log } = await start(directory, (logs) => logs.append(stepOf(1, 'new'), 1));
    assert.deepEqual(steps, []);
    assert.match(log.lines.at(-1)!.message, /groups\.db is set aside/);
    const aside = fs.readdirSync(directory).find((name) => name.startsWith(`${path.basename(file)}.damaged-`))!;
    assert.deepEqual(fs.readFileSync(path.join(directory, aside)), damaged);
    assert.deepEqual((await start(directory)).steps, [stepOf(1, 'new')]);
    assert.ok(fs.readdirSync(directory).every((name) => name.startsWith('groups.db')));
  }
});

test('a mark whose files are gone does not apply to the next log', async () => {
  const [directory, file] = await written();
  fs.rmSync(file);
  assert.deepEqual((await start(directory, (logs) => logs.append(stepOf(1, 'new'), 1))).steps, []);
  assert.deepEqual((await start(directory)).steps, [stepOf(1, 'new')]);
});

async function withEngine(directory: string, use: (engine: SqliteEngine, steps: LogStep[]) => Promise<void>) {
  const engine = new SqliteEngine({ directory, log: new QuietLog(), cacheBytes: 1 << 20 });
  try {
    await engine.open();
    await engine.readJournal(async () => {});
    await use(engine, await engine.readLogs());
  } finally {
    await engine.close();
  }
}

test('the files are only created for a step, and no backup has them', async () => {
  const [directory, backup] = [freshDirectory(), path.join(base, 'backup')];
  const has = (where: string) => fs.readdirSync(where).some((name) => name.startsWith(GROUP_LOGS));
  await withEngine(directory, async (engine, steps) => {
    assert.deepEqual([steps, has(directory)], [[], false]);
    await engine.appendLog(STEPS[0], 1);
    await engine.backup(backup);
    assert.deepEqual([plain(await engine.readLogs()), has(directory), has(backup)], [[STEPS[0]], true, false]);
  });
});

test('a node that has lost a file of its store has no log either', async () => {
  for (const lost of [journalFiles, (directory: string) => [path.join(directory, DATA)]]) {
    const directory = freshDirectory();
    await withEngine(directory, (engine) => engine.appendLog(STEPS[0], 1));
    await withEngine(directory, async (_, steps) => assert.equal(steps.length, 1));
    for (const file of lost(directory)) fs.rmSync(file);
    await withEngine(directory, async (_, steps) => assert.deepEqual(steps, []));
  }
});
