// @isolation simulated @quick
/** A checkpoint that keeps failing is reported, refuses writes instead of holding all input, and ends by itself. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RowBatch } from '../../ports/engine.ts';
import { slotOf } from '../../ring/slots.ts';
import { copyAfterCrash } from '../../sim/world/crashed-engine.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';

const MB = 1024 * 1024;

/** Its journal works, and its rows fail as often as it is told. */
class RowsFail extends MemoryEngine {
  failures = Number.POSITIVE_INFINITY;

  override async writeRows(batch: RowBatch): Promise<void> {
    if (this.failures-- > 0) throw new Error('no rows today');
    await super.writeRows(batch);
  }

  keepRoom = async () => ({ reserved: 16 * MB, free: 1e12 });
}

/** A store with a longer journal than input may wait for. */
async function filled() {
  const [time, engine, log] = [new VirtualTime(), new RowsFail(), new QuietLog()];
  const ports = { engine, clock: time, timers: time, random: new SeededRandom(1), log };
  const opening = startStore({ ...ports, databases: 1, partitions: 16, maxSiblings: 10, sync: 'everysec' });
  const store = await time.until(opening, 1000);
  store.setMemoryLimit(2 * MB);
  for (const key of 'abcd')
    store.keys.strings.set(store.keys.databasesByNumber[0], null, key, slotOf(key), key.repeat(MB), 0);
  return { time, engine, log, store };
}

test('a checkpoint that keeps failing refuses writes, lets input in, and recovers', async () => {
  const { time, engine, log, store } = await filled();
  await time.advance(100);
  assert.ok(store.isOverloaded());
  await time.advance(3000);
  for (let i = 0; i < 100; i++) {
    assert.equal(store.journal.failure, "the journal can't be checkpointed into data.db: no rows today");
    assert.ok(!store.isOverloaded());
    await time.advance(130);
  }
  const errors = log.lines.filter(({ level }) => level === 'error').map(({ message }) => message.slice(0, 22));
  assert.deepEqual(errors, ['a checkpoint has faile', 'checkpoints keep faili']);
  engine.failures = 0;
  await time.advance(2000);
  assert.equal(store.journal.failure, null);
  assert.equal(store.journal.backlogBytes, 0);
  assert.equal((await engine.keyNames(0, 0, Number.MAX_SAFE_INTEGER)).length, 4);
});

test('a checkpoint that is asked for during a pause waits for its end', async () => {
  const { time, engine, store } = await filled();
  engine.failures = 0;
  const countRows = async () => (await engine.keyNames(0, 0, Number.MAX_SAFE_INTEGER)).length;
  const paused = store.checkpointer.pauseDuring(async () => {
    const before = await countRows();
    await time.sleep(500);
    return (await countRows()) - before;
  });
  await time.until(store.reload(), 2000);
  assert.equal(await time.until(paused, 1000), 0);
  assert.equal(await countRows(), 4);
});

test('a checkpoint that fails once refuses no write', async () => {
  const { time, engine, store } = await filled();
  engine.failures = 1;
  for (let i = 0; i < 50; i++) {
    await time.advance(100);
    assert.equal(store.journal.failure, null);
  }
  assert.ok(engine.failures < 0);
  assert.equal(store.journal.backlogBytes, 0);
});

test('a store whose checkpoint keeps failing stops, and its journal has all writes', async () => {
  const { time, engine, store } = await filled();
  await time.advance(5000);
  await time.until(store.close(), 1000);
  assert.ok((await engine.size()).journal > 4 * MB);
});

/** Runs commands while a checkpoint waits for the journal's fsync. */
class BusySync extends MemoryEngine {
  duringSync = () => {};

  override async syncJournal(): Promise<void> {
    this.duringSync();
  }
}

for (const command of ['SWAPDB', 'FLUSHDB'])
  for (const isJournaled of [true, false])
    test(`a ${command} during a checkpoint counts ${isJournaled ? 'once' : 'not at all if a crash loses it'}`, async () => {
      const time = new VirtualTime();
      const ports = { clock: time, timers: time, random: new SeededRandom(1), log: new QuietLog() };
      const start = (engine: MemoryEngine) =>
        time.during(startStore({ ...ports, engine, databases: 3, partitions: 16, maxSiblings: 10, sync: 'no' }));
      const engine = new BusySync();
      const { keys, checkpointer, journal } = await start(engine);
      const counts = ({ databasesByNumber }: typeof keys) => databasesByNumber.map((db) => db.keys);
      keys.strings.set(keys.databases[0], null, 'k', slotOf('k'), 'v', 0);
      keys.wholeDatabases.swap(0, 1);
      if (!isJournaled) engine.duringSync = () => (engine.append = () => new Promise(() => {}));
      const { duringSync } = engine;
      engine.duringSync = () => {
        engine.duringSync = () => {};
        duringSync();
        if (command === 'SWAPDB') keys.wholeDatabases.swap(1, 2);
        else keys.wholeDatabases.flush(keys.databases[0]);
      };
      await time.during(checkpointer.drain());
      if (isJournaled) await time.during(journal.flush());
      const next = await start(copyAfterCrash(engine, new MemoryEngine()));
      await time.during(next.keys.catchUpAll());
      assert.deepEqual(counts(next.keys), isJournaled ? counts(keys) : [0, 1, 0]);
    });

for (const deletes of [true, false])
  test(`a checkpoint ${deletes ? 'waits for keys that are deleted soon' : 'does not wait for keys that stay'}`, async () => {
    const [time, engine] = [new VirtualTime(), new MemoryEngine()];
    const ports = { engine, clock: time, timers: time, random: new SeededRandom(1), log: new QuietLog() };
    const options = { databases: 1, partitions: 16, maxSiblings: 10, sync: 'everysec' } as const;
    const { keys, checkpointer, journal } = await time.during(startStore({ ...ports, ...options }));
    const [db] = keys.databases;
    keys.isSoleMember = false;
    for (let i = 0; i < 1000; i++) {
      const key = `job${i}`;
      keys.strings.set(db, null, key, slotOf(key), 'v', 0);
      if (deletes) keys.writer.remove(db, keys.objectOf(db, key, slotOf(key))!);
      await time.advance(5);
    }
    assert.equal(checkpointer.rows === 0, deletes);
    await time.advance(11_000);
    assert.deepEqual([checkpointer.rows, journal.backlogBytes], [1000, 0]);
  });
