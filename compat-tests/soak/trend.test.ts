// @isolation simulated
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { growth } from './trend.ts';

const series = (f: (i: number) => number, slack = 0) => ({
  name: '',
  unit: '',
  slack,
  values: Array.from({ length: 60 }, (_, i) => f(i)),
});

test('steady growth is reported, with its first and last value', () => {
  assert.deepEqual(growth(series((i) => 100 + 3 * i)), { from: 166, to: 256 });
});

test('values that level off, vary or hardly change are not reported', () => {
  assert.equal(growth(series((i) => Math.min(100, 10 * i))), null);
  assert.equal(growth(series((i) => 100 + 50 * (i % 2) + (i % 7))), null);
  assert.equal(growth(series((i) => 100 + i / 10)), null);
  assert.equal(growth(series((i) => i, 100)), null);
  assert.equal(growth({ ...series(() => 1), values: [1, 2, 3] }), null);
});
