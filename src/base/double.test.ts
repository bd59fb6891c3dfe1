// @isolation simulated @quick
/** Doubles as C reads them and Redis 8.8 prints them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { formatDouble, parseDouble, parseShortDecimal } from './double.ts';

test('doubles are printed with the fewest digits', () => {
  const printed: [number, string][] = [
    [3.14, '3.14'],
    [0.1, '0.1'],
    [1.5, '1.5'],
    [-0, '-0'],
    [0, '0'],
    [100, '100'],
    [2 ** 56, '72057594037927936'],
    [1e17, '100000000000000000'],
    [1.5e300, '1.5e+300'],
    [1e-4, '0.0001'],
    [1e-5, '0.00001'],
    [5e-324, '5e-324'],
    [2 ** 63, '9223372036854776000'],
    [1e19, '1e+19'],
    [-1e-7, '-1e-7'],
    [0.0012345678, '0.0012345678'],
    [0.00012345678, '1.2345678e-4'],
    [-12345.678901, '-12345.678901'],
    [12345.6789012, '1.23456789012e+4'],
    [Number.POSITIVE_INFINITY, 'inf'],
    [Number.NEGATIVE_INFINITY, '-inf'],
  ];
  for (const [n, text] of printed) assert.equal(formatDouble(n), text);
});

test('what is printed is read again', async () => {
  const numbers = fc.oneof(
    fc.double({ noNaN: true }),
    fc.integer().map((n) => n / 2 ** 30),
    fc.integer().map((n) => n / 100),
  );
  const all = await fc.sample(numbers, { numRuns: 2000 });
  for (const n of all) assert.ok(Object.is(parseDouble(formatDouble(n)), n), String(n));
});

test('numbers are read as strtod reads them', () => {
  for (const text of ['', ' 1', '1 ', '1x', 'nan', '.', 'e5', '0x', '1_0', '--1', 'infin'])
    assert.ok(Number.isNaN(parseDouble(text)), text);
  const read: [string, number][] = [
    ['+1.5e3', 1500],
    ['.5', 0.5],
    ['5.', 5],
    ['-INF', Number.NEGATIVE_INFINITY],
    ['+infinity', Number.POSITIVE_INFINITY],
    ['0x10', 16],
    ['-0x1.8p1', -3],
    ['1e999', Number.POSITIVE_INFINITY],
    ['1e-999', 0],
  ];
  for (const [text, n] of read) assert.equal(parseDouble(text), n, text);
});

test('short decimals are read from bytes exactly as from text', async () => {
  const read = (text: string) => parseShortDecimal(Buffer.from(`-${text}9`), 1, 1 + text.length);
  const same = (text: string) => assert.equal(read(text), parseDouble(text), text);
  await fc.assert(fc.property(fc.stringMatching(/^-?\d{1,7}(\.\d{0,7})?$/), same), { numRuns: 20_000 });
  for (const text of ['-0', '-0.0', '007', '999999999999999', '0.0000000000001']) same(text);
  for (const text of ['', '-', '.', '-.', '1.2.3', '1e3', '1 ', '--1', '1-', '9007199254740993'])
    assert.equal(read(text), Number.NaN, text);
});
