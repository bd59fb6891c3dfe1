// @isolation simulated @quick
/** A codec writes exactly the declared bytes, reads them back, and refuses damaged ones. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ByteReader, encode, TruncatedError } from './bytes.ts';
import * as c from './codec.ts';

const readerOf = (hex: string) => new ByteReader(Buffer.from(hex.replaceAll(' ', ''), 'hex'));

function expectBytes(codec: c.Codec, value: unknown, hex: string): void {
  const r = readerOf(hex);
  assert.deepEqual(
    encode((w) => codec.write(w, value)),
    r.buf,
  );
  assert.deepEqual(codec.read(r), value);
  assert.ok(r.done);
}

test('single values', () => {
  expectBytes(c.u8, 7, '07');
  expectBytes(c.u32, 258, '02010000');
  expectBytes(c.u53, 2 ** 52, '00000000000010');
  expectBytes(c.varint, 300, 'ac02');
  expectBytes(c.f64, 1, '000000000000f03f');
  expectBytes(c.str, 'a\xff', '02 61ff');
  expectBytes(c.bool, true, '01');
  expectBytes(c.blob, Buffer.from([0, 255]), '02 00ff');
  expectBytes(c.json, 'é', '04 22c3a922');
  expectBytes(c.nothing, null, '');
});

test('a struct has its fields in the order of the declaration, and ignores what follows them', () => {
  const codec = c.struct({ b: c.u8, a: c.pair(c.str, c.bool) });
  expectBytes(codec, { a: ['x', false], b: 9 }, '09 0178 00');
  assert.deepEqual(codec.read(readerOf('09 0178 00 ff')), { a: ['x', false], b: 9 });
});

test('lists have a count, or run to the end', () => {
  expectBytes(c.list(c.u8), [5, 6], '02 05 06');
  expectBytes(c.list(c.u8, { count: c.u32 }), [5], '01000000 05');
  expectBytes(c.rest(c.u8), [5, 6], '05 06');
  expectBytes(c.rest(c.u8), [], '');
});

test('an optional field takes no bytes if it is null', () => {
  const codec = c.struct({ a: c.u8, b: c.optional(c.u8) });
  expectBytes(codec, { a: 1, b: 0 }, '01 00');
  expectBytes(codec, { a: 1, b: null }, '01');
});

test('a blob does not share the memory of its message', () => {
  const r = readerOf('01 05');
  const bytes = c.blob.read(r);
  r.buf.fill(0);
  assert.deepEqual([...bytes], [5]);
});

test('damaged bytes are refused', () => {
  assert.throws(() => c.list(c.u8, { most: 1 }).read(readerOf('02 05 06')), TruncatedError);
  assert.throws(() => c.list(c.u8).read(readerOf('ffffffff0f 05')), TruncatedError);
  assert.throws(() => c.rest(c.u32).read(readerOf('01000000 02')), TruncatedError);
  assert.throws(() => c.blob.read(readerOf('02 05')), TruncatedError);
});
