// @isolation simulated @quick
/** The directives of search in a file, as flags and in `CONFIG SET`. */
import assert from 'node:assert/strict';
import { test } from '../sim/effort.ts';
import { Config, parseArguments, parseConfigText } from './config.ts';

const read = (text: string) => new Config(parseConfigText(text, () => []));

test('the dialect and the timeout have the ranges of Redis', () => {
  assert.equal(read('search-default-dialect 2').num('search-default-dialect'), 2);
  const config = new Config(parseArguments(['--search-timeout', '500']).settings);
  assert.deepEqual(config.match(['search-timeout']), [['search-timeout', '500']]);
  assert.match(config.set([['search-timeout', '0']])!, /between 1 and/);
  assert.match(config.set([['search-default-dialect', '5']])!, /between 1 and 4/);
});

test('another directive of search stops the start only if it would change matches or scores', () => {
  const config = read('search-workers 6\nsearch-on-timeout RETURN\nsearch-no-gc yes\nsearch-default-scorer "BM25STD"');
  assert.deepEqual([...config.idle], ['search-workers', 'search-on-timeout', 'search-no-gc']);
  for (const line of ['default-scorer TFIDF', 'min-stem-len 3', 'multi-text-slop 1', 'ext-load x.so', 'timeot 1'])
    assert.throws(() => read(`search-${line}`), new RegExp(line));
});
