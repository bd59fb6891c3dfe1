// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfigText } from '../../config/config.ts';
import { colocatedSetOf, colocatedSetWords, colocationAdviceOf, prefixWord } from './colocation.ts';

const NOTHING = { prefixes: [], keys: 0, bytes: 0 };

test('the set is shown as one of its replicas sees it', () => {
  const outsider = { prefixes: ['bull:'], keys: null, share: null, wanted: NOTHING };
  const set = colocatedSetOf([outsider, { ...outsider, keys: 120, share: 0.118 }])!;
  assert.equal(colocatedSetWords(set), 'bull: (about 120 keys, 12 % of all)');
  assert.equal(colocatedSetOf([{ ...outsider, prefixes: [] }]), undefined);
});

test('the advised command is safe to paste into a shell', () => {
  const wanted = { prefixes: ['$(x):', '-a', "it's:"], keys: 200_000, bytes: 1 };
  const [{ line }] = colocationAdviceOf([{ prefixes: [], keys: null, share: null, wanted }]);
  assert.equal(line, "gramme group colocate -- '$(x):' -a 'it'\\''s:'");
});

test('the configuration reads a prefix as it is shown, and a terminal shows it as text', () => {
  for (const prefix of ['büro:', '队列:', 'ü"\'#\\:', '<b>:']) {
    const line = Buffer.from(`colocated-keys ${prefixWord(prefix)}`).latin1Slice();
    assert.deepEqual(parseConfigText(line, () => [])[0].values, [prefix]);
  }
  for (const prefix of ['\x1b[2J:', 'a\nb:', '\u202e:', '\x9b:']) assert.match(prefixWord(prefix), /^[\x21-\x7e]+$/);
});
