// @isolation simulated
/** The order in which a store loads its keys, and a close meanwhile, as when a start fails at a busy port. */
import assert from 'node:assert/strict';
import { test } from '../../sim/effort.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';
import type { Store } from '../store.ts';

/** Starts a member's store, whose first read of rows stays pending in `reads`. */
async function startLoading(prepare: (store: Store) => void = () => {}) {
  const time = new VirtualTime();
  const log = new QuietLog();
  const engine = new MemoryEngine();
  const reads: { succeed(): void; fail(): void }[] = [];
  const store = await time.during(
    startStore({
      engine,
      clock: time,
      timers: time,
      random: new SeededRandom(1),
      log,
      databases: 4,
      partitions: 16,
      maxSiblings: 10,
      sync: 'everysec',
      sole: false,
    }),
  );
  await time.advance(100);
  engine.range = () =>
    new Promise((resolve, reject) =>
      reads.push({ succeed: () => resolve([]), fail: () => reject(new Error('no rows')) }),
    );
  prepare(store);
  void store.keyCache.partitions.warmUp(store.scheduler.tasks.loading);
  const errors = () => log.lines.filter(({ level }) => level === 'error').map(({ message }) => message);
  return { time, store, reads, errors };
}

for (const outcome of ['succeed', 'fail'] as const)
  test(`a closed store reads no more and logs no error, if its last read should ${outcome}`, async () => {
    const { time, store, reads, errors } = await startLoading();
    await time.during(store.close());
    reads[0][outcome]();
    await time.advance(100);
    assert.equal(reads.length, 1);
    assert.deepEqual(errors(), []);
  });

test('an open store logs that loading has failed', async () => {
  const { time, store, reads, errors } = await startLoading();
  reads[0].fail();
  await time.advance(100);
  assert.match(errors().join(), /loading keys after the start has failed/);
  await time.during(store.close());
});

test('the empty databases are complete before a filled one has been loaded', async () => {
  const { time, store, reads } = await startLoading(({ keys }) => {
    for (const db of keys.databases) for (const shard of db.shards) shard.complete = false;
    keys.databases[0].keys = 1;
  });
  // Each of the three empty databases takes one read, which looks for tombstones.
  for (let i = 0; i < 3; i++) {
    reads[i].succeed();
    await time.advance(1);
  }
  const isComplete = store.keys.databases.map(({ shards }) => shards.every((shard) => shard.complete));
  assert.deepEqual(isComplete, [false, true, true, true]);
  await time.during(store.close());
});
