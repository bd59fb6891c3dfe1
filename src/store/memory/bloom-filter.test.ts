// @isolation simulated @quick
/** Tests that the Bloom filter has no false negatives and few false positives. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { BloomFilter } from './bloom-filter.ts';

test('the filter has no false negatives and few false positives', () => {
  const filter = new BloomFilter();
  assert.equal(filter.has('key:0'), false);
  for (let i = 0; i < 50_000; i++) filter.add(`key:${i}`);
  for (let i = 0; i < 50_000; i++) assert.ok(filter.has(`key:${i}`));
  let wrong = 0;
  for (let i = 0; i < 50_000; i++) if (filter.has(`other:${i}`)) wrong++;
  assert.ok(wrong < 2500, `${wrong} of 50000 absent keys were false positives`);
  assert.ok(filter['layers'].reduce((bytes, { bits }) => bytes + bits.byteLength, 0) < 300_000);
});
