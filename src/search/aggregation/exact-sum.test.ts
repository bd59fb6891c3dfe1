// @isolation simulated @quick
/** An exact sum is the nearest double to the true sum, however its numbers are ordered and divided. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../sim/world/random.ts';
import { ExactSum } from './exact-sum.ts';

function sumOf(numbers: readonly number[]): ExactSum {
  const sum = new ExactSum();
  for (const n of numbers) sum.add(n);
  return sum;
}

test('a sum of parts equals the sum of integers of any length', () => {
  const random = new SeededRandom(1);
  for (let i = 0; i < 500; i++) {
    const numbers = Array.from(
      { length: random.int(9) },
      () => (random.int(7) - 3) * 2 ** ((random.int(7) * 26.5) | 0),
    );
    const at = random.int(9);
    const parts = [numbers.slice(at), numbers.slice(0, at)].flatMap((some) => sumOf(some).parts);
    assert.equal(sumOf(parts).value, Number(numbers.reduce((sum, n) => sum + BigInt(n), 0n)), String(numbers));
  }
});

test('infinities stay', () => {
  assert.equal(sumOf([1, -Infinity, 2]).value, -Infinity);
  assert.equal(sumOf([1e308, 1e308, 1]).value, Infinity);
  assert.equal(sumOf(sumOf([Infinity, 1, -Infinity]).parts).value, Number.NaN);
});
