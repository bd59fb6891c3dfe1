// @isolation simulated
/** The steps of a search that can't be interrupted take time in proportion to their input, and queries take turns. */

import assert from 'node:assert/strict';
import { Allowance, Budget } from '../../base/budget.ts';
import { NO_ROOM_FOR_QUERIES, ReplyError } from '../../base/errors.ts';
import { releaseTest, test } from '../../sim/effort.ts';
import { parsePlan } from '../aggregation/plan.ts';
import { Meter } from '../core/meter.ts';
import { wordsOf } from '../core/words.ts';
import { parseExpression } from '../expressions/expression.ts';
import type { Indexer, IndexerDeps } from '../index/indexer.ts';
import { parseSchema } from '../index/schema.ts';
import { containing } from './conditions.ts';
import { QueryPace } from './pace.ts';
import { parseRequest } from './request.ts';
import { similarTo } from './text-conditions.ts';

const schema = parseSchema('SCHEMA w TEXT g TAG n NUMERIC'.split(' '));
const allowance = new Allowance(new Budget(() => NO_ROOM_FOR_QUERIES));
const a = (n: number) => 'a'.repeat(n);
const repeated = (words: string, n: number) => new Array(Math.ceil(n)).fill(words).join(' ').split(' ');
const query = (text: string, ...more: string[]) => parseRequest([text, 'DIALECT', '2', ...more], schema, allowance);
const plan = (steps: string[]) => parsePlan(['*', ...steps], schema, Infinity, allowance);
const evaluate = (text: string, ...row: string[]) =>
  parseExpression(text, { slotOf: Number, parameter: String })(row, new Meter());

/** Each case handles an input of about `n` bytes. It may end in an error reply. */
const CASES: Record<string, (n: number) => unknown> = {
  contains: (n) => evaluate('contains(@0, @1)', a(2 * n), `${a(n / 2)}b${a(n / 2)}`),
  startswith: (n) => evaluate('startswith(@0, @1)', a(n), `${a(n - 1)}b`),
  split: (n) => evaluate('split(@0, @1, @2)', `${'b'.repeat(n)},`, `${a(n / 4)},`, 'b'.repeat(n / 4)),
  format: (n) => evaluate('format(@0)', '%%'.repeat(n / 8)),
  'digits that are no number': (n) => evaluate('@0 + geodistance(@0, @0)', `${'1'.repeat(n)}x`),
  times: (n) => evaluate('parsetime(timefmt(0, @0), @0)', '%Y '.repeat(n / 100)),
  infix: (n) => containing(`${a(n / 2)}b${a(n / 2)}`, true, true).fits(a(2 * n), new Meter()),
  'fuzzy word': (n) => similarTo(`${'ab'.repeat(n / 2)}cccc`, 3).fits(`${'ba'.repeat(n / 2)}dddd`, new Meter()),
  'one long word': (n) => wordsOf('a\\-'.repeat(n / 3), schema.stopWords).map((word) => schema.stemmer.stemOf(word)),
  'words in many fields': (n) => query(`@${'w|'.repeat(n / 8)}w:(${'x '.repeat(n / 50)})`),
  'blanks in a tag': (n) => query(`@g:{a${' '.repeat(n)}`),
  'many tags': (n) => query(`@g:{${'"a|'.repeat(n / 12)}a}`),
  'an open phrase': (n) => query(`"${'a\\"'.repeat(n / 3)}`),
  'digits in a query': (n) => query(`-${'1'.repeat(n / 2)}a @n:[${'1'.repeat(n / 2)}x]`),
  separators: (n) => query(`x${'.+$ @=\\\x01'.repeat(n / 10)}`),
  'an open apostrophe': (n) => query(`${'('.repeat(100)}x'${' ,\\\\'.repeat(n / 4)}${')'.repeat(100)}`),
  'escaped quotes': (n) => query(`@g:{'${" \\'a".repeat(n / 8)}|${' "a'.repeat(n / 8)}}`),
  'apostrophes in tags': (n) => query(`@g:{${"a's|'a|".repeat(n / 8)}a}`),
  'words in a tag': (n) => query(`@g:{${'a.b  '.repeat(n / 6)}*c}`),
  'dots behind an at sign': (n) => query(`@ ${'.'.repeat(n / 4)}${' '.repeat(n / 4)}@w${'.'.repeat(n / 4)}x`),
  'signs of a number': (n) => query(`@n:[${'- '.repeat(n / 4)}${'1'.repeat(n / 4)}]`),
  'a phrase in dialect 1': (n) => query(`"${"1.'$ ".repeat(n / 6)}"`, 'DIALECT', '1'),
  attributes: (n) => query(`x${'=>{$weight: 2}'.repeat(n / 50)}`),
  parameters: (n) => query('x', ...repeated('PARAMS 2 p v', n / 50)),
  'an open string': (n) => evaluate(`"${'a\\"'.repeat(n / 3)}`),
  'a name without a call': (n) => evaluate(a(n / 2) + ' '.repeat(n / 2)),
  steps: (n) => plan(repeated('APPLY @n+1 AS n SORTBY 1 @n', n / 400)),
  reducers: (n) => plan(['GROUPBY', '0', ...repeated('REDUCE SUM 1 @n', n / 50)]),
  fields: (n) => parseSchema(['SCHEMA', ...Array.from({ length: n / 200 }, (_, i) => [`f${i}`, 'TAG']).flat()]),
};

/** Returns the processor time of `work`, in ms. */
function costOf(work: () => unknown): number {
  const before = process.cpuUsage();
  try {
    work();
  } catch (error) {
    if (!(error instanceof ReplyError)) throw error;
  }
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000;
}

releaseTest('ten times the input takes far less than a hundred times the work', () => {
  for (const [name, work] of Object.entries(CASES)) {
    // Other threads of the process count too, so the bound has some slack, and one good run of three is enough.
    const boundMs = 30 * costOf(() => work(20_000)) + 50;
    assert.ok(
      [1, 2, 3].some(() => costOf(() => work(200_000)) < boundMs),
      name,
    );
  }
});

test('each tick resumes one paused query, in the order in which they have paused', async () => {
  const ticks: (() => void)[] = [];
  const timers = { endOfTick: (run: () => void) => ticks.push(run) };
  const deps = { store: { time: { monotonic: () => 0 } }, timers, pausedQueries: [] } as unknown as IndexerDeps;
  const resumed: string[] = [];
  for (const name of 'abc') {
    const pace = new QueryPace(deps, { mustRun() {} } as Indexer, 1000);
    void (async () => {
      for (let i = 0; i < 2; i++) {
        await pace.turn();
        resumed.push(name);
      }
    })();
  }
  for (let tick = 1; ticks.length > 0; tick++) {
    for (const run of ticks.splice(0)) run();
    await new Promise(setImmediate);
    assert.equal(resumed.length, tick);
  }
  assert.equal(resumed.join(''), 'abcabc');
});
