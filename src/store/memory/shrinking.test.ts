// @isolation simulated @quick
/** Tests that the store lets go of the memory of deleted keys, even on a machine that is too busy for checkpoints. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { slotOf } from '../../ring/slots.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';

const MB = 1024 * 1024;

async function onBusyMachine() {
  const time = new VirtualTime();
  const ports = { engine: new MemoryEngine(), clock: time, timers: time, random: new SeededRandom(1) };
  const options = { log: new QuietLog(), databases: 1, partitions: 16, maxSiblings: 10, sync: 'everysec' } as const;
  const store = await time.until(startStore({ ...ports, ...options }), 1000);
  store.scheduler.foreground = { ...store.scheduler.foreground, idleShare: () => 0 };
  await time.advance(1000);
  const { keys } = store;
  const [db] = keys.databasesByNumber;
  const set = (n: number, value: string) => {
    const key = `k${n}`;
    keys.residents.repack(keys.shard(db, slotOf(key)), keys.strings.set(db, null, key, slotOf(key), value, 0));
  };
  const remove = (n: number) => assert.ok(keys.writer.removeRecord(db, keys.packed.findKey(0, `k${n}`)));
  return { time, store, packed: keys.packed, set, remove };
}

test('the records of keys that are deleted as fast as they are written do not pile up', async () => {
  const { time, store, packed, set, remove } = await onBusyMachine();
  const live = 500;
  for (let n = 0; n < 40 * live; n++) {
    set(n, 'value');
    if (n >= live) remove(n - live);
    if (n % 50 === 0) await time.advance(20);
  }
  assert.equal(store.checkpointer.rows, 0);
  assert.equal(packed.size, live);
  assert.ok(store.keys.dirtyLists.dirtyRecords.length < 3 * live);
});

test('after most keys are deleted, a quiet node shrinks its slab and its hash tables', async () => {
  const { time, packed, set, remove } = await onBusyMachine();
  const [count, value] = [30_000, 'x'.repeat(500)];
  for (let n = 0; n < count; n++) set(n, value);
  const tableBytes = () => packed['tables'].reduce((sum, table) => sum + table.byteLength, 0);
  const tableBytesBefore = tableBytes();
  assert.ok(packed.slab.chunkBytes > 15 * MB);
  for (let n = 0; n < count; n++) if (n % 20 !== 0) remove(n);
  await time.advance(15_000);
  assert.ok(packed.slab.chunkBytes < 6 * MB);
  assert.ok(tableBytes() < tableBytesBefore / 2);
  for (let n = 0; n < count; n++) assert.equal(packed.findKey(0, `k${n}`) > 0, n % 20 === 0);
});
