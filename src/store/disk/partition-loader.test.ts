// @isolation simulated
/** A store may close while it still loads its keys, as it does when a start fails at a busy port. */
import assert from 'node:assert/strict';
import { test } from '../../sim/effort.ts';
import { startStore } from '../../sim/world/lone-store.ts';
import { QuietLog } from '../../sim/world/quiet-log.ts';
import { SeededRandom } from '../../sim/world/random.ts';
import { VirtualTime } from '../../sim/world/time.ts';
import { MemoryEngine } from '../engine/memory-engine.ts';

/** Starts a member's store, whose first read of rows stays pending in `reads`. */
async function startLoading() {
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
