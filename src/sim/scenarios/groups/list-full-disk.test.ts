// @isolation simulated
/** A disk may have room for the journal and none for the rows that move. A flush must then work at any moment. */
import assert from 'node:assert/strict';
import { cases, scaledTest } from '../../effort.ts';
import { withLimits } from '../../faults/limits.ts';
import { ListChangeScene } from '../../scenes/list-change-scene.ts';

const KEYS = Array.from({ length: 60 }, (_, i) => `bull:${i}`);
const DISK_FULL = 'SQLITE_FULL: database or disk is full';
/** The calls of the engine that a move makes for each page of rows. */
const CALLS = ['rowNames', 'load', 'beginRows', 'moveRows', 'commitRows'] as const;

/** Fills two databases, and begins a change whose rows find the first node's disk full. Returns how to give it room. */
async function stall(s: ListChangeScene): Promise<() => void> {
  const [at] = s.machines;
  for (const key of KEYS) await s.call(at, 'HSET', key, 'text', 'word');
  await s.call(at, 'FT.CREATE', 'words', 'SCHEMA', 'text', 'TEXT');
  for (const key of KEYS) await s.call(at, 'COPY', key, key, 'DB', 1);
  const { engine, regrouper, journal } = at.server!.store;
  const moveRows = engine.moveRows.bind(engine);
  engine.moveRows = (db, moves) =>
    regrouper.movedKeys < 16 ? moveRows(db, moves) : Promise.reject(new Error(DISK_FULL));
  await s.call(at, 'DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:');
  await s.time.sleep(3000);
  assert.equal(journal.failure, null);
  for (const { server } of s.machines) assert.match(String(server!.listChanges.status.obstacle), /disk .* is full$/);
  return () => void (engine.moveRows = moveRows);
}

async function expectOnlyOneDatabase(s: ListChangeScene): Promise<void> {
  for (const machine of s.machines) {
    assert.deepEqual(await s.call(machine, 'KEYS', '*'), []);
    assert.equal(await s.call(machine, 'DBSIZE'), 0);
    const [flushed, kept] = machine.server!.store.keys.databases;
    assert.deepEqual([...flushed.keysByPartition].filter(Boolean), []);
    assert.deepEqual([...kept.keysByPartition].filter(Boolean), [KEYS.length]);
  }
}

for (const nodes of cases([1], [3]))
  for (const call of CALLS)
    for (const nth of [1, 2])
      scaledTest(`a flush works during call ${nth} of ${call} after a stall, on ${nodes} nodes`, () =>
        withLimits({ 'regroup-page-names': 8 }, () => {
          const s = new ListChangeScene(nodes, { settings: [['databases', '2']] });
          return s.play(async () => {
            const [at] = s.machines;
            const giveRoom = await stall(s);
            giveRoom();
            const engine: Record<typeof call, (...args: never[]) => Promise<unknown>> = at.server!.store.engine;
            const original = engine[call].bind(engine);
            let calls = 0;
            let flushed: Promise<unknown> | undefined;
            engine[call] = async (...args) => {
              const result = await original(...args);
              if (++calls === nth) {
                flushed = s.call(at, 'FLUSHDB').finally(() => at.server!.store.checkpointer.drain());
                await s.time.sleep(200);
              }
              return result;
            };
            await s.ended();
            assert.equal(await flushed, 'OK');
            await expectOnlyOneDatabase(s);
            s.kill(at);
            await s.start(at);
            await s.time.sleep(5000);
            await expectOnlyOneDatabase(s);
          });
        }),
      );

for (const full of cases([2], [1, 3]))
  scaledTest(`flushes at the members that the status names end a stall at ${full} of 3 nodes`, () => {
    const s = new ListChangeScene(3);
    return s.play(async () => {
      const asked = s.machines[2];
      for (const key of KEYS) await s.call(asked, 'HSET', key, 'text', 'word');
      for (const { server } of s.machines.slice(0, full)) {
        const { engine, keys } = server!.store;
        const moveRows = engine.moveRows.bind(engine);
        engine.moveRows = () => Promise.reject(new Error(DISK_FULL));
        keys.wholeDatabases.onFlushed.push(() => void (engine.moveRows = moveRows));
      }
      await s.call(asked, 'DYNAMO', 'GROUPS', 'ADD', 'jobs', 'bull:');
      await s.time.sleep(3000);
      if (full < 3) assert.match(String(await s.call(asked, 'FLUSHALL')), /^-TRYAGAIN .* nothing was changed/);
      for (let left = full; left > 0; left--) {
        const [, id] = /the member (\w+) is full/.exec(String(asked.server!.listChanges.status.obstacle))!;
        const named = s.machines.find(({ server }) => server!.nodeId.startsWith(id))!;
        // A member that is still stalled can't confirm the flush of another.
        assert.match(String(await s.call(named, 'FLUSHALL')), left === 1 ? /^OK$/ : /^-INDOUBT/);
        await s.time.sleep(3000);
      }
      await s.ended();
      for (const machine of s.machines) assert.equal(await s.call(machine, 'DBSIZE'), 0);
    });
  });
