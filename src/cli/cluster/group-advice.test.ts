// @isolation shared @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseConfigText } from '../../config/config.ts';
import { ADVISED_FROM, groupAdviceOf, prefixWord } from './group-advice.ts';

const often = (...prefixes: string[]) => ({ prefixes, times: ADVISED_FROM });
const linesOf = (...args: Parameters<typeof groupAdviceOf>) => groupAdviceOf(...args).map(({ line }) => line);

test('scripts that share a prefix are advised one group, and rare ones none', () => {
  const rare = (...prefixes: string[]) => ({ prefixes, times: ADVISED_FROM / 2 });
  assert.deepEqual(linesOf([rare('a:', 'b:'), rare('z:'), rare('c:'), rare('b:', 'c:')], []), [
    'linearizable-keys a a: b: c:',
  ]);
});

test('the line fits beside the groups that there are', () => {
  const declared = [{ name: 'bull', prefixes: ['jobs:'] }];
  assert.deepEqual(linesOf([often('bull:'), often('jobs:x:')], declared), ['linearizable-keys bull-2 bull:']);
});

test('the configuration reads a prefix as it was meant, and a terminal shows it as text', () => {
  for (const prefix of ['büro:', '队列:', 'ü"\'#\\:', '<b>:']) {
    const [line] = linesOf([often(prefix)], []);
    assert.deepEqual(parseConfigText(Buffer.from(line).latin1Slice(), () => [])[0].values.slice(1), [prefix]);
  }
  for (const prefix of ['\x1b[2J:', 'a\nb:', '\u202e:', '\x9b:']) {
    assert.deepEqual(linesOf([often(prefix)], []), []);
    assert.match(prefixWord(prefix), /^[\x21-\x7e]+$/);
  }
});
