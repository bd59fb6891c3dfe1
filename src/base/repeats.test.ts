// @isolation simulated @quick
/** Several readers that share one table of originals. `services/pubsub/message-names.test.ts` has a single reader. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Originals, Repeats } from './repeats.ts';

const nameOf = (sequence: number, isCopy: boolean, session = 's') => ({ session, sequence, index: 0, isCopy });

/** Returns a reader that has had the originals up to the highest number that it was given. */
function readerOf(originals: Originals) {
  let highest = 0;
  const repeats = new Repeats(originals, { limitBytes: () => 1e6 }, ({ number }) => number <= highest);
  return {
    original: (sequence: number, session?: string) =>
      repeats.isRepeat(nameOf(sequence, false, session), 'n', (highest = 100 + sequence)),
    copy: (sequence: number) => repeats.isRepeat(nameOf(sequence, true), 'm', 0),
  };
}

test('each reader drops the copies of what it has had itself, wherever the others stand', () => {
  const originals = new Originals({ limitBytes: () => 1e6 }, true);
  const [ahead, behind] = [readerOf(originals), readerOf(originals)];
  for (const sequence of [1, 3, 4]) ahead.original(sequence);
  for (const sequence of [1, 2]) behind.original(sequence);
  assert.deepEqual([1, 2, 3, 4, 5].map(ahead.copy), [true, true, true, true, false]);
  assert.deepEqual([1, 2, 3, 3, 5].map(behind.copy), [true, true, false, true, false]);
  assert.deepEqual([behind.original(3), behind.original(4)], [true, false]);
});

test('the table does not grow with its readers, and stays within two generations', () => {
  const bytesWith = (readers: number, limit: number) => {
    const originals = new Originals({ limitBytes: () => limit }, true);
    const all = Array.from({ length: readers }, () => readerOf(originals));
    for (let i = 0; i < 1000; i++) for (const reader of all) reader.original(i, `s${i % 100}`);
    return originals.trails.bytes;
  };
  assert.equal(bytesWith(20, 1e6), bytesWith(1, 1e6));
  assert.ok(bytesWith(1, 4000) <= 2 * 4200);
});
