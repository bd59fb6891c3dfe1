// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_NAMES, Tally } from './tally.ts';

test('among many names it stays small, and finds those that stand out in any sum, early or late', () => {
  const tally = new Tally();
  tally.add('once', 1, 50_000, 1);
  for (let i = 0; i < 50_000; i++) {
    tally.add(`noise ${i}`, 1, 1 + (i % 3), 10);
    if (i % 200 === 0) tally.add('often', 1, 1, 1);
    if (i >= 49_000 && i % 100 === 0) tally.add('late', 1, 1, 1000);
    assert.ok(tally['entries'].size <= MAX_NAMES);
  }
  assert.deepEqual(tally.leaders(1), [
    ['often', [250, 250, 250]],
    ['once', [1, 50_000, 1]],
    ['late', [10, 10, 10_000]],
  ]);
  assert.equal(tally.totals[0], 50_261);
});
