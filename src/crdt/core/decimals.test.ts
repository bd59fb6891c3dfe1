// @isolation simulated @quick
/** Tests the sums of counters at the limits of the integers that a double holds exactly. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addDecimals } from './decimals.ts';

test('integers are added exactly on both sides of 2^53', () => {
  const most = BigInt(Number.MAX_SAFE_INTEGER);
  const numbers = [0n, 1n, 2n, 10n ** 15n, most - 1n, most, most + 2n, 2n ** 63n].flatMap((n) => [n, -n]);
  for (const a of numbers) for (const b of numbers) assert.equal(addDecimals(String(a), String(b)), String(a + b));
  assert.equal(addDecimals('1.5', '2'), '3.5');
});
