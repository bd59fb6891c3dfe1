// @isolation simulated @quick
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { ReplyError } from '../base/errors.ts';
import { runs, SEED, scaledTest, test } from '../sim/effort.ts';
import { indenter } from './indent.ts';
import { floatText } from './numbers.ts';
import { canonical, scan } from './scanner.ts';

const bytesOf = (text: string) => Buffer.from(text).toString('latin1');
const parsed = (bytes: string) => JSON.parse(Buffer.from(bytes, 'latin1').toString());
const options = { seed: SEED, numRuns: runs(10_000, 200_000) };
const values = fc.jsonValue({ stringUnit: 'grapheme' });

test('numbers, characters and names have one form', () => {
  const forms = {
    '[9223372036854775807,-9223372036854775808,18446744073709551615]': null,
    '[18446744073709551616,-9223372036854775809]': '[1.8446744073709552e19,-9.223372036854776e18]',
    '[1.0,1.50,1E2,1e+308,-0,0.00001,0.000001,1e16,1e-400]': '[1.0,1.5,100.0,1e308,-0.0,0.00001,1e-6,1e16,0.0]',
    '{"b":1,"2":2,"1":3,"__proto__":4}': null,
    ' { "a" : 1 ,\r\n\t"b" : [ {"c":1,"c":{}} ] , "\\u0061" : [ ] } ': '{"a":[],"b":[{"c":{}}]}',
    '"\\/\\u00fc\\ud83d\\ude00\\u000a\\u001F\\u0022"': '"/ü😀\\n\\u001f\\""',
  };
  for (const [given, form] of Object.entries(forms)) assert.equal(canonical(bytesOf(given)), bytesOf(form ?? given));
});

test('an error says what is wrong, and where', () => {
  const errors = {
    '': 'expected value at line 1 column 1',
    '{\n "a": nope}': 'expected value at line 2 column 7',
    '{a:1}': 'key must be a string',
    '[1,]': 'expected value',
    '01': 'trailing characters',
    '1e999': 'out of range',
    '"a\\': 'EOF',
    '"\\ud800"': 'surrogate',
    '"\xff"': 'UTF-8',
    ['['.repeat(1e6)]: '128 levels',
  };
  for (const [given, words] of Object.entries(errors))
    assert.throws(
      () => canonical(given),
      (e: Error) => e.message.includes(words),
    );
  assert.equal(canonical('['.repeat(128) + ']'.repeat(128)).length, 256);
});

test('a long text is read in slices', () => {
  assert.ok([...scan(`[${'1, '.repeat(100_000)}1]`)].length > 5);
});

scaledTest('the canonical form means what JSON.parse reads, and stays as it is', async () => {
  const property = fc.property(values, fc.nat(2), fc.boolean(), (value, indent, escapes) => {
    let given = JSON.stringify(value, null, indent);
    if (escapes)
      given = given.replace(/[\u0080-\uffff]/g, (c) => `\\u${c.charCodeAt(0).toString(16).padStart(4, '0')}`);
    const text = canonical(bytesOf(given));
    assert.deepEqual(parsed(text), JSON.parse(given));
    assert.equal(canonical(text), text);
  });
  await fc.assert(property, options);
});

scaledTest('a decimal becomes the shortest form of its double', async () => {
  const decimals = fc.stringMatching(/^-?(0|[1-9]\d{0,16})\.0{0,7}\d{1,12}$/);
  await fc.assert(
    fc.property(decimals, (given) => canonical(given) === floatText(Number(given))),
    options,
  );
});

scaledTest('damaged text is refused exactly if JSON.parse refuses it', async () => {
  const edits = fc.array(fc.tuple(fc.nat(), fc.nat(2), fc.constantFrom('', ...'{}[]",:\\u-+.e01 \n\0tn')), {
    maxLength: 3,
  });
  const property = fc.property(fc.json(), edits, (text, list) => {
    for (const [at, gone, put] of list)
      text = text.slice(0, at % text.length) + put + text.slice((at % text.length) + gone);
    let form: string;
    try {
      form = canonical(text);
    } catch (error) {
      assert.ok(error instanceof ReplyError);
      if (!/out of range|surrogate/.test(error.message)) assert.throws(() => JSON.parse(text));
      return;
    }
    assert.deepEqual(parsed(form), JSON.parse(text));
  });
  await fc.assert(property, options);
});

scaledTest('a text is indented as by JSON.stringify', async () => {
  const property = fc.property(values, (value) => {
    let text = '';
    indenter({ indent: '\t', newline: '\n', space: ' ' }, (piece) => (text += piece))(JSON.stringify(value));
    assert.equal(text, JSON.stringify(value, null, '\t'));
  });
  await fc.assert(property, options);
});
