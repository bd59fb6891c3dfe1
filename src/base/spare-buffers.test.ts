// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recycleBuffer, SMALL_IDLE_TRIMS, SPARE_BYTES, takeBuffer, trimSpareBuffers } from './spare-buffers.ts';

test('at most a fifth of a buffer is unused', () => {
  for (const bytes of [1, 7, 4096, 4097, 100_030, 2 ** 20 + 12, 3_000_000]) {
    const { length } = takeBuffer(bytes);
    assert.ok(length >= bytes && length <= 1.25 * bytes, `${length} for ${bytes}`);
  }
});

test('a returned buffer is lent to one owner at a time, until its size is no longer asked for', () => {
  const first = takeBuffer(1_000_000);
  recycleBuffer(first);
  recycleBuffer(first);
  assert.ok(takeBuffer(1_010_000) === first);
  assert.ok(takeBuffer(1_010_000) !== first);
  recycleBuffer(first);
  trimSpareBuffers();
  trimSpareBuffers();
  assert.ok(takeBuffer(1_000_000) !== first);
});

test('the pool keeps no foreign buffer, and nothing beyond its limit', () => {
  for (const buf of [Buffer.allocUnsafeSlow(2 ** 17), takeBuffer(SPARE_BYTES.value + 1)]) {
    recycleBuffer(buf);
    assert.ok(takeBuffer(buf.length) !== buf);
  }
});

test('a small buffer outlasts a short pause in the load, but not a long one', () => {
  const first = takeBuffer(100_000);
  for (const trims of [SMALL_IDLE_TRIMS, SMALL_IDLE_TRIMS + 1]) {
    recycleBuffer(first);
    for (let i = 0; i < trims; i++) trimSpareBuffers();
    assert.equal(takeBuffer(110_000) === first, trims === SMALL_IDLE_TRIMS);
  }
});
