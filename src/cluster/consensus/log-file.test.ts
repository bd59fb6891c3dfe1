// @isolation simulated @quick
/**
 * Tests that a group's log is read back from disk as it was last saved, and that obsolete records (steps) are deleted.
 */

import assert from 'node:assert/strict';
import { LOG_PART_BYTES, type LogStep } from '../../ports/engine.ts';
import { bulkSeeds, test, tieredTest } from '../../sim/effort.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { MemoryEngine } from '../../store/engine/memory-engine.ts';
import { LogFile, type SavedLog } from './log-file.ts';
import { type Entry, newHead, type Save } from './protocol.ts';

const entryOf = (text: string): Entry => ({ kind: 'records', bytes: Buffer.from(text) });
const open = async (engine: MemoryEngine, group = 'a') => new LogFile(engine, group, await engine.readLogs());

/** An engine whose writes can be made to fail, either before or after they reach the disk. */
class FailingEngine extends MemoryEngine {
  fails: 'before' | 'after' | null = null;

  override async appendLog(step: LogStep, keepFrom: number): Promise<void> {
    if (this.fails !== 'before') await super.appendLog(step, keepFrom);
    if (this.fails !== null) throw new Error('the disk has failed');
  }
}

/**
 * Returns a random save. It adds, replaces or trims entries, or restarts the log as a gap or a new configuration does.
 */
function nextSave(random: SeededRandom, { head, entries }: SavedLog): Save {
  const end = head.first + entries.length;
  const between = (from: number, to: number) => from + random.int(to - from + 1);
  const first = [1, end + 3, between(head.first, end), Math.min(head.first + 1, end)][random.int(12)] ?? head.first;
  const isAnew = first < head.first || first > end;
  const start = isAnew ? first : random.int(5) === 0 ? between(first, end) : end;
  const added = Array.from({ length: random.int(4) }, () => entryOf(String(random.next())));
  return { head: { ...head, first, promised: head.promised + 1 }, start, entries: added };
}

tieredTest('random saves, failures and restarts of two groups give what a list in memory gives', async () => {
  for (const seed of bulkSeeds(5, 80)) {
    const [random, engine] = [new SeededRandom(seed), new FailingEngine()];
    const logs: Record<string, SavedLog> = {};
    const files = { a: await open(engine, 'a'), b: await open(engine, 'b') };
    for (let i = 0; i < 100; i++) {
      const group = random.int(2) === 0 ? 'a' : 'b';
      const was = logs[group] ?? { clusterId: 'c', head: newHead(seed), entries: [] };
      const save = nextSave(random, was);
      const { head, start } = save;
      const kept = start === head.first ? [] : was.entries.slice(head.first - was.head.first, start - was.head.first);
      engine.fails = (['before', 'after'] as const)[random.int(10)] ?? null;
      if (engine.fails !== null) await assert.rejects(files[group].save('c', save), /the disk has failed/);
      const restarts = random.int(4) === 0;
      if (!restarts) engine.fails = null;
      if (engine.fails === null) await files[group].save('c', save);
      if (engine.fails !== 'before') logs[group] = { clusterId: 'c', head, entries: [...kept, ...save.entries] };
      if (restarts) files[group] = await open(engine, group);
      assert.deepEqual((await open(engine, group)).found, logs[group] ?? null, `seed ${seed}, save ${i}`);
    }
  }
});

test('a save gives the engine its long entries without copying them', async (t) => {
  const engine = new MemoryEngine();
  const { mock } = t.mock.method(engine, 'appendLog');
  const bytes = Buffer.alloc(LOG_PART_BYTES + 1, 'long');
  const entries: Entry[] = [entryOf('a'), { kind: 'records', bytes }, entryOf('b'), { kind: 'records', bytes }];
  await (await open(engine)).save('c', { head: newHead(1), start: 1, entries });
  assert.equal(mock.calls[0].arguments[0].before!.filter((piece) => piece === bytes).length, 2);
  assert.deepEqual((await open(engine)).found!.entries, entries);
});

test('only steps with entries of the log stay, also across a restart', async () => {
  const engine = new MemoryEngine();
  const seqs = async () => (await engine.readLogs()).map(({ seq }) => seq);
  const save = (file: LogFile, first: number, start: number, ...texts: string[]) =>
    file.save('c', { head: { ...newHead(1), first }, start, entries: texts.map(entryOf) });
  const before = await open(engine);
  await save(before, 1, 1, 'a', 'b');
  await save(before, 1, 3, 'c');
  await save(before, 2, 4, 'd');
  assert.deepEqual(await seqs(), [1, 2, 3]);
  const after = await open(engine);
  await save(after, 3, 5);
  assert.deepEqual(await seqs(), [2, 3, 4]);
  await save(after, 3, 3, 'x');
  assert.deepEqual(await seqs(), [5]);
  await save(after, 4, 4);
  await save(after, 4, 4);
  assert.deepEqual(await seqs(), [7]);
});

test('a log that is begun anew has nothing of the former one', async () => {
  const engine = new MemoryEngine();
  await (await open(engine)).save('old', { head: newHead(1), start: 1, entries: [entryOf('a')] });
  await (await open(engine)).save('new', { head: newHead(2), start: 1, entries: [] });
  assert.deepEqual((await open(engine)).found, { clusterId: 'new', head: newHead(2), entries: [] });
});

test('a log whose steps lack an entry is not used', async () => {
  const engine = new MemoryEngine();
  const file = await open(engine);
  for (const start of [1, 2, 3]) await file.save('c', { head: newHead(1), start, entries: [entryOf('a')] });
  const steps = (await engine.readLogs()).filter(({ seq }) => seq !== 2);
  assert.throws(() => new LogFile(engine, 'a', steps), /contain all its entries/);
});
