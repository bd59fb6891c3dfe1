/** Doubles as C reads and prints them: what is expected here was printed by `printf "%.17g"`. */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';
import fc from 'fast-check';
import { formatDouble, parseDouble, parseShortDecimal } from './double.ts';

test('doubles are printed with up to 17 digits', () => {
  const printed: [number, string][] = [
    [3.14, '3.1400000000000001'],
    [0.1, '0.10000000000000001'],
    [1.5, '1.5'],
    [-0, '-0'],
    [0, '0'],
    [100, '100'],
    [2 ** 56, '72057594037927936'],
    [1e17, '1e+17'],
    [1.5e300, '1.5000000000000001e+300'],
    [1e-4, '0.0001'],
    [1e-5, '1.0000000000000001e-05'],
    [5e-324, '4.9406564584124654e-324'],
    // halfway between two numbers of 17 digits: the even one
    [2 ** -25, '2.9802322387695312e-08'],
    [2 ** 50 + 0.25, '1125899906842624.2'],
    [2 ** 50 + 0.75, '1125899906842624.8'],
    [Number.POSITIVE_INFINITY, 'inf'],
    [Number.NEGATIVE_INFINITY, '-inf'],
  ];
  for (const [n, text] of printed) assert.equal(formatDouble(n), text);
});

test('what is printed is read again, and is what C prints', () => {
  const numbers = fc.oneof(
    fc.double({ noNaN: true }),
    fc.integer().map((n) => n / 2 ** 30),
    fc.integer().map((n) => n / 100),
  );
  const all = fc.sample(numbers, 2000);
  for (const n of all) assert.ok(Object.is(parseDouble(formatDouble(n)), n), String(n));
  const finite = all.filter(Number.isFinite);
  const printf = spawnSync('awk', ['{ printf "%.17g\\n", $1 }'], {
    input: finite.map((n) => n.toExponential()).join('\n'),
  });
  // awk reads what it is given with strtod
  if (printf.status === 0)
    assert.deepEqual(
      finite.map((n) => formatDouble(n).replace(/^-0$/, '0')),
      printf.stdout
        .toString()
        .trim()
        .split('\n')
        .map((n) => n.replace(/^-0$/, '0')),
    );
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

test('short decimals are read from bytes exactly as from text', () => {
  const read = (text: string) => parseShortDecimal(Buffer.from(`-${text}9`), 1, 1 + text.length);
  const same = (text: string) => assert.equal(read(text), parseDouble(text), text);
  fc.assert(fc.property(fc.stringMatching(/^-?\d{1,7}(\.\d{0,7})?$/), same), { numRuns: 20_000 });
  for (const text of ['-0', '-0.0', '007', '999999999999999', '0.0000000000001']) same(text);
  for (const text of ['', '-', '.', '-.', '1.2.3', '1e3', '1 ', '--1', '1-', '9007199254740993'])
    assert.equal(read(text), Number.NaN, text);
});
