// @isolation simulated @quick
/** Tests how save counts tell a rolled-back disk from a crash, and how a log stores the counts of the other voters. */
import assert from 'node:assert/strict';
import { test } from '../../sim/effort.ts';
import { MemoryEngine } from '../../store/engine/memory-engine.ts';
import { MessageWriter } from '../bus/fragments.ts';
import { writeSave } from './encoding.ts';
import { LogFile } from './log-file.ts';
import { type Configuration, newHead } from './protocol.ts';
import { SaveCounts } from './save-counts.ts';

const [DISK, WITNESS] = [1, 2];
const CONFIGURATION: Configuration = {
  n: 1,
  list: 1,
  voters: [DISK, WITNESS].map((disk) => ({ id: String(disk), disk })),
};

/** Sets up a voter that has saved ten times, and a second voter that has received that count. */
function afterTenSaves(): { voter: SaveCounts; witness: SaveCounts } {
  const [voter, witness] = [new SaveCounts(DISK, 100, 0, []), new SaveCounts(WITNESS, 200, 0, [])];
  voter.onSaved(10);
  witness.learn(voter.report, CONFIGURATION);
  return { voter, witness };
}

test('a start below the announced count is a rollback, however often the node saves afterwards', () => {
  const { witness } = afterTenSaves();
  for (const savesAtStart of [9, 10, 11]) {
    const restarted = new SaveCounts(DISK, 101, savesAtStart, []);
    restarted.onSaved(50);
    const verdicts = [restarted.isRolledBack(witness.report), witness.isSenderRolledBack(DISK, restarted.report)];
    assert.deepEqual(verdicts, [savesAtStart < 10, savesAtStart < 10]);
  }
});

test('a late message is no rollback, and lowers no count', () => {
  const { voter, witness } = afterTenSaves();
  const late = voter.report;
  voter.onSaved(11);
  witness.learn(voter.report, CONFIGURATION);
  assert.deepEqual([witness.isSenderRolledBack(DISK, late), voter.isRolledBack(witness.report)], [false, false]);
  witness.learn(late, CONFIGURATION);
  assert.deepEqual(witness.ofOthers, [{ disk: DISK, run: 100, saves: 11 }]);
});

test('a process that is resumed from a snapshot of its machine has been rolled back too', () => {
  const { witness } = afterTenSaves();
  const resumed = new SaveCounts(DISK, 100, 0, []);
  resumed.onSaved(9);
  assert.ok(resumed.isRolledBack(witness.report));
});

test('the count of a log goes on from a step of 0.5.0, and its steps store the counts of others', async () => {
  const engine = new MemoryEngine();
  const open = async () => new LogFile(engine, 'a', await engine.readLogs());
  const save = { head: newHead(WITNESS), start: 1, entries: [] };
  const out = new MessageWriter(64);
  const { w } = out;
  w.str('cluster');
  writeSave(out, save);
  await engine.appendLog({ group: 'a', seq: 7, bytes: w.buf.subarray(0, w.pos) }, 7);
  const old = await open();
  assert.deepEqual([old.saves, old.foundCounts], [7, []]);
  const counts = afterTenSaves().witness.ofOthers;
  await old.save('cluster', save, counts);
  const next = await open();
  assert.deepEqual([next.saves, next.foundCounts], [8, counts]);
});
