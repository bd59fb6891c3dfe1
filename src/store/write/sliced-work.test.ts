// @isolation simulated
/**
 * Tests that a command which prepares its result in slices finishes, even if memory is so short that every key is
 * unloaded as soon as possible.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { COPY_AT_ONCE } from '../../base/limits.ts';
import { hashField } from '../../crdt/collections/hash.ts';
import { HASH } from '../../crdt/core/kinds.ts';
import { Argv } from '../../resp/argv.ts';
import { slotOf } from '../../ring/slots.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { StoppingEngine } from '../../sim/world/stopping-engine.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MISS } from '../keyspace/command-scope.ts';
import { CollectionChange } from './collection-change.ts';
import { readItems } from './collections.ts';

const COUNT = 3 * COPY_AT_ONCE.value;
/** The most times that the command may run: once to load the key, once to copy it, and once to spare. */
const MAX_RUNS = 4;

test('a large collection is copied though it leaves memory whenever it may', async () => {
  const time = new VirtualTime();
  const during = async <T>(work: Promise<T>): Promise<T> => {
    let done = false;
    const settled = work.finally(() => {
      done = true;
    });
    for (let i = 0; i < 10_000 && !done; i++) await time.advance(1);
    return settled;
  };
  let endTick = () => {};
  const timers = {
    after: time.after.bind(time),
    every: time.every.bind(time),
    endOfTick: (run: () => void) =>
      time.endOfTick(() => {
        endTick();
        run();
      }),
  };
  const parts = { engine: new StoppingEngine(), clock: time, timers, random: new SeededRandom(7) };
  const sizes = { databases: 1, partitions: 16, maxSiblings: 10 };
  const store = await during(startStore({ ...parts, ...sizes, log: new QuietLog(), sync: 'everysec', sole: true }));
  const { keys, keyCache } = store;
  const [db] = keys.databases;
  keys.scope.now = time.now();
  const hash = new CollectionChange(keys, db, Argv.from(['from']), 0, HASH);
  for (let i = 0; i < COUNT; i++) hash.put(hashField(`field${i}`), 'value');
  hash.done('hset');
  await during(store.reload());
  endTick = () => keyCache.clear();

  for (let runs = 1; ; runs++) {
    assert.ok(runs <= MAX_RUNS, 'it is begun again and again');
    try {
      keys.wholeKeys.copyTo(keys.find(db, 'from', slotOf('from'))!, db, 'to', slotOf('to'), true);
      break;
    } catch (error) {
      if (error !== MISS) throw error;
      await during(keyCache.load([keys.scope.missing!]));
    }
  }
  assert.equal(readItems(keys, db, 'to', slotOf('to'), HASH)!.size, COUNT);
  // After the command, the key is no longer pinned in memory.
  await time.advance(1);
  keyCache.clear();
  assert.ok(!keys.isResident(db, 'from', slotOf('from')));
});
