// @isolation simulated @quick
/** Tests that a shard's key names stay sorted by ring position, without duplicates, while keys are added. */
import assert from 'node:assert/strict';
import { positionOf } from '../../ring/position.ts';
import { test } from '../../sim/effort.ts';
import { withLimits } from '../../sim/faults/limits.ts';
import { KeyOrder } from './key-order.ts';

const placeOf = (name: string) => positionOf(7, name);
const inOrder = (names: Iterable<string>) => [...names].sort((a, b) => placeOf(a) - placeOf(b));

test('each name appears once and in its place, and a snapshot does not change', () => {
  const first = Array.from({ length: 100 }, (_, i) => `k${i}`);
  const order = new KeyOrder(first.values().map((name) => [name, 7] as const));
  const earliest = order.snapshot();
  const all = new Set(first);
  const longRuns = new Set();
  for (let round = 0; round < 30; round++) {
    for (let i = 0; i < 20; i++) {
      // Every second name is a duplicate of a name that was added before.
      const name = `k${90 + 10 * round + i}`;
      order.add(name, 7);
      all.add(name);
    }
    const sorted = order.snapshot();
    const expected = inOrder(all);
    longRuns.add(sorted.long);
    assert.deepEqual(sorted.between(0, Number.POSITIVE_INFINITY), expected);
    assert.deepEqual(sorted.between(placeOf(expected[10]), placeOf(expected[50])), expected.slice(10, 50));
  }
  assert.ok(longRuns.size > 1 && longRuns.size <= 4, `${longRuns.size}`);
  assert.deepEqual(earliest.between(0, Number.POSITIVE_INFINITY), inOrder(first));
});

test('a sort in steps reads few names in each, and takes in those that come meanwhile or twice', () =>
  withLimits({ 'key-order-step-names': 8 }, async () => {
    const all = Array.from({ length: 300 }, (_, i) => `k${i}`);
    let read = 0;
    const take = (name: string) => {
      read++;
      return [name, 7] as const;
    };
    const order = new KeyOrder([...all, ...all.slice(0, 50)].values().map(take));
    for (let steps = 1; order.step(); steps++) {
      assert.ok(read <= 8 * steps);
      order.add(`k${steps}`, 7);
      order.add(all[all.push(`new${steps}`) - 1], 7);
    }
    assert.equal(read, 350);
    assert.deepEqual(order.snapshot().between(0, Number.POSITIVE_INFINITY), inOrder(all));
  }));
