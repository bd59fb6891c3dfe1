// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { takeBuffer } from '../../base/spare-buffers.ts';
import type { Client } from '../../connection/client.ts';
import { endLoans, lend } from './lent-buffers.ts';

/** No other code asks the pool for this size. */
const BYTES = 7 * 1024;

test('a buffer returns to the pool only when the last of its sockets has drained', () => {
  let pending = 1;
  const [quick, slow] = [() => 0, () => pending].map(
    (pending) => ({ connection: { pending }, output: { loans: null } }) as unknown as Client,
  );
  const buf = takeBuffer(BYTES);
  lend(buf, [quick, slow, quick]);
  for (const client of [quick, quick, slow]) endLoans(client);
  assert.notEqual(takeBuffer(BYTES), buf);
  pending = 0;
  endLoans(slow);
  assert.equal(takeBuffer(BYTES), buf);
});
