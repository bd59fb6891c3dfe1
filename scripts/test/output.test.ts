// @isolation simulated @quick
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { expectedSkips } from './expected-skips.ts';
import { Output } from './output.ts';
import type { Result } from './test-process.ts';

type Outcome = Result['tests'][number]['outcome'];

function resultOf(tests: [name: string, outcome: Outcome, why?: string][], failure: string | null = null): Result {
  const reports = tests.map(([name, outcome, why = '']) => ({ kind: 'test' as const, name, outcome, why, ms: 1 }));
  return { tests: reports, output: '', failure, processorSeconds: 0 };
}

function summaryOf(results: Record<string, Result>, allowedSkips?: string[]): { text: string; hasSucceeded: boolean } {
  let text = '';
  const options = { effort: 'long', total: Object.keys(results).length, isVerbose: false, allowedSkips } as const;
  const output = new Output({ write: (more) => (text += more) }, options);
  for (const [file, result] of Object.entries(results)) output.onResult(file, result);
  const hasSucceeded = output.summarise();
  return { text, hasSucceeded };
}

test('the summary lists skipped tests under the program that they need', () => {
  const { text, hasSucceeded } = summaryOf({
    'a.test.ts': resultOf([['page', 'skipped', 'needs chromium']]),
    'b.test.ts': resultOf([
      ['one', 'passed'],
      ['form', 'skipped', 'needs chromium'],
    ]),
  });
  assert.ok(hasSucceeded);
  assert.match(text, /^\[1\/2\] ok {3}a.test.ts\n/);
  assert.match(text, /\n {2}needs chromium\n +a.test.ts: page\n +b.test.ts: form\n/);
  assert.match(text, /\n1 test passed, 0 failed and 2 skipped, in \d+ s .*\n$/);
});

test('in CI a skip fails the run, unless the machine lacks something that no script can install', () => {
  const inCi = (why: string, machine = {}) =>
    summaryOf(
      { 'a.test.ts': resultOf([['page', 'skipped', why]]) },
      expectedSkips({ hasMicromamba: true, isShallowClone: false, ...machine }),
    );
  const { text, hasSucceeded } = inCi('needs chromium');
  assert.ok(!hasSucceeded);
  assert.match(text, /FAIL a.test.ts\n.*✖ page\nThe test was skipped \(needs chromium\).*1 failed and 0 skipped/s);
  assert.ok(inCi('needs the right to mount a tmpfs').hasSucceeded);
  assert.ok(!inCi('needs docker-compose').hasSucceeded);
  assert.ok(inCi('needs docker-compose', { hasMicromamba: false }).hasSucceeded);
  const history = 'needs git, and a clone with the history of the last release';
  assert.ok(!inCi(history).hasSucceeded);
  assert.ok(inCi(history, { isShallowClone: true }).hasSucceeded);
});

test('a failed test and a failed process each print the command that repeats them', () => {
  const { text, hasSucceeded } = summaryOf({
    'a.test.ts': resultOf([['sum', 'failed', '1 is not 2']]),
    'b.test.ts': resultOf([['one', 'passed']], 'the process has ended with SIGKILL'),
  });
  assert.ok(!hasSucceeded);
  assert.match(text, /===== a.test.ts\n✖ sum\n1 is not 2/);
  assert.match(text, /✖ sum\n +Repeat it with: .*npm run test:long -- a.test.ts\n/);
  assert.match(text, /SIGKILL\n +Repeat it with: .*npm run test:long -- b.test.ts\n/);
  assert.match(text, /1 test passed, 2 failed/);
  assert.match(text, /The slowest files.*\n( +[\d.]+ s +0.0 s {2}[ab].test.ts\n){2}/);
});

test('a run in which no test has run is no success', () => {
  assert.ok(!summaryOf({ 'a.test.ts': resultOf([]) }).hasSucceeded);
});
