// @isolation shared
/**
 * `groups.db` gives all steps or none. With none a node draws a new disk, which has no vote; with some it would vote
 * without its latest promises.
 */

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as os from 'node:os';
import * as path from 'node:path';
import { after } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import { LOG_PART_BYTES, type LogStep } from '../../ports/engine.ts';
import { cases, longTest, scaled, scaledTest, test } from '../../sim/effort.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { SqliteEngine } from './engine.ts';
import { DATA, DataFiles, GROUPS, Handle, JOURNAL } from './files.ts';
import { GroupLogsFile } from './group-logs.ts';

const WAL = `${GROUPS}-wal`;

const base = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-group-logs-'));
after(() => fs.rmSync(base, { recursive: true, force: true }));

const freshDirectory = () => fs.mkdtempSync(path.join(base, 'd'));
const stepOf = (seq: number, group = 'a'): LogStep => ({ group, seq, bytes: Buffer.alloc(300 * seq, `step ${seq}`) });
const plain = (steps: LogStep[]) => steps.map(({ group, seq, bytes }) => ({ group, seq, bytes }));
const STEPS = [1, 2, 3, 4, 5, 6].map((seq) => stepOf(seq));

async function withFile<T>(directory: string, use: (file: GroupLogsFile, log: QuietLog) => Promise<T>): Promise<T> {
  const log = new QuietLog();
  const file = new GroupLogsFile(new DataFiles(directory, log));
  return use(file, log).finally(() => file.close());
}

const read = (directory: string) => withFile(directory, async (file) => plain(await file.read()));

function copyOf(directory: string): string {
  const copy = freshDirectory();
  fs.cpSync(directory, copy, { recursive: true });
  return copy;
}

/** `STEPS` as a stop leaves them, and as a crash does: with the last three in the write-ahead log alone. */
async function written(): Promise<{ stopped: string; crashed: string }> {
  const stopped = freshDirectory();
  const append = (steps: LogStep[]) =>
    withFile(stopped, async (file) => {
      for (const step of steps) await file.append(step, 1);
      return copyOf(stopped);
    });
  await append(STEPS.slice(0, 3));
  return { stopped, crashed: await append(STEPS.slice(3)) };
}

function change(directory: string, name: string, how: (bytes: Buffer) => Buffer): string {
  const copy = copyOf(directory);
  fs.writeFileSync(path.join(copy, name), how(fs.readFileSync(path.join(copy, name))));
  return copy;
}

const flip = (at: number) => (bytes: Buffer) => bytes.fill(bytes[at] ^ 0x10, at, at + 1);

/** Nothing is read, the damage is kept and reported, and a new log can begin. */
async function expectSetAside(directory: string): Promise<void> {
  await withFile(directory, async (file, log) => {
    assert.deepEqual(await file.read(), []);
    assert.match(log.lines.at(-1)!.message, /groups\.db is set aside/);
    await file.append(stepOf(1, 'new'), 1);
  });
  assert.ok(fs.readdirSync(directory).some((name) => name.startsWith(`${GROUPS}.damaged-`)));
  assert.deepEqual(await read(directory), [stepOf(1, 'new')]);
}

test('steps are there after a stop and after a crash', async () => {
  for (const directory of Object.values(await written())) assert.deepEqual(await read(directory), STEPS);
});

test('a step takes earlier ones of its group away, and replaces one with its number', async () => {
  const directory = freshDirectory();
  const again = { ...stepOf(3), bytes: Buffer.from('again') };
  await withFile(directory, async (file) => {
    for (const step of [stepOf(1, 'b'), stepOf(1), stepOf(2), stepOf(3)]) await file.append(step, 1);
    await file.append(again, 2);
  });
  assert.deepEqual(await read(directory), [stepOf(2), again, stepOf(1, 'b')]);
});

/** A step of this many parts, whose text differs with `mark`. */
const longStep = (seq: number, parts: number, mark = '') => ({
  ...stepOf(seq),
  bytes: Buffer.alloc(parts * LOG_PART_BYTES - 9, `long ${seq}${mark} `),
});

longTest('no statement writes more than a part of a long step, and its parts leave with it', async (t) => {
  const directory = freshDirectory();
  const long = longStep(2, 3);
  const before = [long.bytes.subarray(0, 10), long.bytes.subarray(10, -10)];
  const { mock } = t.mock.method(Handle.prototype, 'all');
  const crashed = await withFile(directory, async (file) => {
    await file.append(stepOf(1), 1);
    await file.append({ ...long, before, bytes: long.bytes.subarray(-10) }, 1);
    await file.append(longStep(3, 2), 1);
    return copyOf(directory);
  });
  const blobs = mock.calls.flatMap((call) => call.arguments.filter((x) => Buffer.isBuffer(x)));
  assert.equal(Math.max(...blobs.map(({ length }) => length)), LOG_PART_BYTES);
  for (const from of [directory, crashed])
    assert.ok(isDeepStrictEqual(await read(from), [stepOf(1), long, longStep(3, 2)]));
  await expectSetAside(change(directory, GROUPS, (bytes) => flip(bytes.indexOf('long 2 long 2'))(bytes)));
  await withFile(directory, async (file) => {
    await file.append(stepOf(4), 3);
    assert.deepEqual(await file['handle'].all('SELECT seq, n FROM parts'), [{ seq: 3, n: 0 }]);
  });
});

scaledTest('a long step that is interrupted at any statement leaves the log as it was', async (t) => {
  for (const failsAt of cases([4], [1, 2, 3]))
    for (const next of [stepOf(2), longStep(2, 2, '!')]) {
      const directory = freshDirectory();
      await withFile(directory, async (file) => {
        await file.append(stepOf(1), 1);
        const { mock } = t.mock.method(file['handle'], 'run');
        mock.mockImplementationOnce(() => Promise.reject(new Error('cut')), failsAt);
        await assert.rejects(file.append(longStep(2, 4), 2), /cut/);
      });
      assert.deepEqual(await read(directory), [stepOf(1)]);
      await withFile(directory, (file) => file.append(next, 1));
      assert.ok(isDeepStrictEqual(await read(directory), [stepOf(1), next]));
    }
});

test('the file is only created for a step, and no backup has it', async () => {
  const [directory, backup] = [freshDirectory(), path.join(base, 'backup')];
  const has = (where: string) => fs.readdirSync(where).some((name) => name.startsWith(GROUPS));
  const engine = new SqliteEngine({ directory, log: new QuietLog(), cacheBytes: 1 << 20 });
  await engine.open();
  try {
    assert.deepEqual([await engine.readLogs(), has(directory)], [[], false]);
    await engine.appendLog(STEPS[0], 1);
    await engine.backup(backup);
    assert.deepEqual([plain(await engine.readLogs()), has(directory), has(backup)], [[STEPS[0]], true, false]);
  } finally {
    await engine.close();
  }
});

test('the write-ahead log of a file that is gone or emptied brings nothing back', async () => {
  const { crashed } = await written();
  const emptied = change(crashed, GROUPS, () => Buffer.alloc(0));
  fs.rmSync(path.join(crashed, GROUPS));
  for (const directory of [crashed, emptied]) {
    assert.deepEqual(await read(directory), []);
    await withFile(directory, (file) => file.append(stepOf(1, 'new'), 1));
    assert.deepEqual(await read(directory), [stepOf(1, 'new')]);
  }
});

test('a file is set aside if a step, its header, its end or the middle of its write-ahead log is damaged', async () => {
  const { stopped, crashed } = await written();
  await expectSetAside(change(stopped, GROUPS, (bytes) => flip(bytes.indexOf('step 6'))(bytes)));
  await expectSetAside(change(stopped, GROUPS, flip(0)));
  await expectSetAside(change(stopped, GROUPS, (bytes) => bytes.subarray(0, -4096)));
  await expectSetAside(change(crashed, WAL, flip(0)));
  await expectSetAside(change(crashed, WAL, flip(100)));
});

test('so is one whose write-ahead log has lost its end after a crash, or is gone', async () => {
  const { crashed } = await written();
  await expectSetAside(change(crashed, WAL, (bytes) => flip(bytes.length - 1)(bytes)));
  fs.rmSync(path.join(crashed, WAL));
  await expectSetAside(crashed);
});

scaledTest('a wrong bit anywhere in the file gives all steps, none, or an error', async () => {
  const { stopped } = await written();
  const bytes = fs.readFileSync(path.join(stopped, GROUPS));
  // most of the file is empty or the text of steps, and what says where they are is at the beginning of a page
  const places = [...bytes.keys()].filter((at) => at % 4096 < 24 || (bytes[at] > 0 && bytes[at] < 32));
  const random = new SeededRandom(places.length);
  for (let i = scaled(10, 150, 2000); i > 0; i--) {
    const at = places[random.int(places.length)];
    const steps = await read(change(stopped, GROUPS, flip(at))).catch(() => []);
    if (steps.length > 0) assert.deepEqual(steps, STEPS, `byte ${at}`);
  }
});

test('a node that has lost a file of its store has no log either', async () => {
  for (const lost of [JOURNAL, DATA]) {
    const directory = freshDirectory();
    const start = async (use: (engine: SqliteEngine) => Promise<void>) => {
      const engine = new SqliteEngine({ directory, log: new QuietLog(), cacheBytes: 1 << 20 });
      await engine.open();
      await use(engine).finally(() => engine.close());
    };
    await start((engine) => engine.appendLog(STEPS[0], 1));
    await start(async (engine) => assert.equal((await engine.readLogs()).length, 1));
    fs.rmSync(path.join(directory, lost));
    await start(async (engine) => assert.deepEqual(await engine.readLogs(), []));
  }
});
