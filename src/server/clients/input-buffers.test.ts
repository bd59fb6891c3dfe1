// @isolation simulated @quick
/** Tests that input buffers are large enough, are reused, and are freed when they are not needed. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { INPUT_KEPT_BYTES } from '../../base/limits.ts';
import { InputBuffers } from './input-buffers.ts';

test('a buffer has room for what there is, and for what a header says only up to a megabyte', () => {
  const inputs = new InputBuffers();
  assert.equal(inputs.acquire(10, 100).length, 4096);
  assert.equal(inputs.acquire(65_536, 100_030).length, 131_072);
  assert.equal(inputs.acquire(65_536, 500_000_000).length, 1024 * 1024);
  assert.ok(inputs.acquire(3_000_000, 0).length >= 3_000_000);
});

test('a buffer is used again, until none has been needed for a while; not all are kept', () => {
  const inputs = new InputBuffers();
  const first = inputs.acquire(100_000, 0);
  inputs.recycle(first);
  assert.equal(inputs.acquire(70_000, 0), first);
  assert.notEqual(inputs.acquire(70_000, 0), first, 'one buffer for two');
  inputs.recycle(first);
  inputs.trim();
  inputs.trim();
  assert.notEqual(inputs.acquire(100_000, 0), first);
  const large = inputs.acquire(INPUT_KEPT_BYTES.value + 1, 0);
  inputs.recycle(large);
  assert.notEqual(inputs.acquire(INPUT_KEPT_BYTES.value + 1, 0), large);
});
