// @isolation simulated @quick
import assert from 'node:assert/strict';
import { ByteWriter } from '../../base/bytes.ts';
import { ACTOR_BYTES, actorNumber } from '../../causality/actors.ts';
import { test } from '../../sim/effort.ts';
import { Entry, encodeEntry, hashEncoded, hashEntry } from './entry.ts';

const KB = 1024;
const actor = actorNumber('a'.repeat(ACTOR_BYTES));
/** The pattern's length is a prime, so that the pieces of a text differ. */
const PATTERN = Buffer.from(Array.from({ length: 251 }, (_, i) => 255 - i));
const textOf = (length: number) => Buffer.alloc(length, PATTERN).latin1Slice();

test('the hash of an entry is that of its encoding, at every length', () => {
  for (const length of [0, 1, 127, 128, 64 * KB - 1, 64 * KB, 64 * KB + 1, 128 * KB, 128 * KB + 200, 2048 * KB])
    for (const aux of ['', 'aux']) {
      const entry = new Entry('field', actor, 7, textOf(length), aux.length, aux);
      const w = new ByteWriter();
      encodeEntry(w, entry);
      assert.equal(hashEntry(entry), hashEncoded(w.buf, 0, w.pos), `${length} bytes`);
    }
});

test('hashing a long value makes no copy of it', (t) => {
  const entry = new Entry('field', actor, 7, textOf(2048 * KB));
  const ensure = t.mock.method(ByteWriter.prototype, 'ensure');
  hashEntry(entry);
  assert.equal(Math.max(...ensure.mock.calls.map((call) => call.arguments[0])), 64 * KB);
});
