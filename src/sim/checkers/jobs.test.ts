// @isolation simulated
/** The checkers of jobs and groups on histories made by hand, each judged as calm and as cut in two. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Op, op } from './history.ts';
import { checkGroups, checkJobs } from './jobs.ts';

type Step = Partial<Op> & Pick<Op, 'name'>;

const unanswered = (step: Step): Step => ({ ...step, result: 'unknown', reply: null, values: null });
const refused = (step: Step): Step => ({ ...step, result: 'error', reply: null });
const inTurn = (key: string, steps: Step[]) => steps.map((step, id) => op({ id, key, invokeMs: 10 * id, ...step }));
const words = (text: string) => text.split(' ').filter((x) => x !== '');

/** @param calm what the first complaint says; null for none. @param cut the same where there were two sides */
function expect(check: (isCut: boolean) => string[], calm: RegExp | null, cut: RegExp | null): void {
  for (const [problems, wanted] of [
    [check(false), calm],
    [check(true), cut],
  ] as const) {
    if (wanted === null) assert.deepEqual(problems, []);
    else assert.match(problems[0] ?? 'no complaint', wanted);
  }
}

const push = (value: string): Step => ({ name: 'push', value, reply: '1' });
const move = (reply: string | null): Step => ({ name: 'move', reply });
const pop = (reply: string): Step => ({ name: 'pop', reply });
const finish = (reply: string): Step => ({ name: 'pop', key: 'j:moved', reply });

function queue(steps: Step[], waiting: string, moved: string, calm: RegExp | null, cut = calm): void {
  const rest: Step[] = [
    { name: 'rest', values: words(waiting) },
    { name: 'rest', key: 'j:moved', values: words(moved) },
  ];
  expect((isCut) => checkJobs(inTurn('j', [...steps, ...rest]), () => isCut).problems, calm, cut);
}

test('jobs: what was acknowledged has happened once', () => {
  queue([push('a'), push('b'), push('c'), push('d'), move('a'), move('b'), pop('c'), finish('a')], 'd', 'b', null);
  queue([push('a')], '', '', /^lost/);
  queue([push('a'), move('a')], '', '', /moved and lost/);
  queue([push('a')], 'a a', '', /still in its queue/);
  queue([push('a'), move('a')], 'a', 'a', /still in its queue/);
  queue([push('a'), move('a')], '', 'a a', /moved by nobody/);
  queue([push('a'), push('b'), move('a')], '', 'a b', /moved by nobody/);
  queue([refused(push('a'))], 'a', '', /nobody pushed a/);
  expect(() => checkJobs(inTurn('j', [push('a')]), () => false).problems, /not be read/, /not be read/);
});

test('jobs: an operation without an answer explains one thing', () => {
  queue([unanswered(push('a'))], '', '', null);
  queue([unanswered(push('a'))], 'a', '', null);
  queue([unanswered(push('a'))], 'a a', '', /still in its queue/);
  queue([push('a'), unanswered(pop('a'))], '', '', null);
  queue([push('a'), push('b'), unanswered(pop('a'))], '', '', /^lost/);
  queue([push('a'), move('a'), unanswered(pop('a'))], '', '', /moved and lost/);
  queue([push('a'), unanswered(move('a'))], '', 'a', null);
  queue([push('a'), push('b'), unanswered(move('a'))], '', 'a b', /moved by nobody/);
  queue([push('a'), unanswered(move('a'))], '', '', /^lost/);
});

test('jobs: only two sides take the same one, or in another order', () => {
  queue([push('a'), move('a'), move('a')], '', 'a a', /taken twice/, null);
  queue([push('a'), move('a'), pop('a')], '', 'a', /taken twice/, null);
  queue([push('a'), move('a'), finish('a'), finish('a')], '', '', /moved by nobody/, null);
  queue([push('a'), unanswered(move('a')), move('a')], '', 'a a', /doubled/, null);
  queue([push('a'), push('b'), move('b')], 'a', 'b', /passed over/, null);
  queue([push('a'), move(null), move('a')], '', 'a', /passed over/, null);
});

const add: Step = { name: 'push', value: 'a', reply: '1-0' };
const deliver: Step = { name: 'deliver', values: ['1-0=a'] };
const ack = (reply = '1'): Step => ({ name: 'ack', value: '1-0', reply });

function stream(steps: Step[], entries: string, pending: string, calm: RegExp | null, cut = calm): void {
  const rest: Step[] = [
    { name: 'pending', values: words(pending) },
    { name: 'rest', values: words(entries) },
  ];
  expect((isCut) => checkGroups(inTurn('g', [...steps, ...rest]), () => isCut).problems, calm, cut);
}

test('groups: an entry exists once, under the id that XADD gave', () => {
  stream([add, deliver, ack()], '1-0=a', '', null);
  stream([add], '', '', /does not exist/);
  stream([add, { name: 'deliver', values: ['2-0=a'] }], '2-0=a', '2-0', /1-0=a does not exist/);
  stream([unanswered(add)], '', '', null);
  stream([unanswered(add), deliver], '', '', /does not exist/);
  stream([unanswered(add), deliver], '1-0=a 2-0=a', '1-0', /added twice/);
  stream([refused(add), deliver], '1-0=a', '1-0', /added by nobody/);
});

test('groups: an entry is delivered, and pending until it is acknowledged', () => {
  stream([add, deliver], '1-0=a', '1-0', null);
  stream([add], '1-0=a', '', /never delivered/);
  stream([add], '1-0=a', '1-0', /nobody was given/);
  stream([add, unanswered(deliver)], '1-0=a', '1-0', null);
  stream([add, deliver], '1-0=a', '', /is not pending/);
  stream([add, deliver, ack()], '1-0=a', '1-0', /pending again/);
  stream([add, deliver, unanswered(ack())], '1-0=a', '1-0', null);
  stream([add, deliver, ack('0')], '1-0=a', '1-0', /not pending for its reader/, null);
  stream([add, deliver, ack(), deliver], '1-0=a', '1-0', /delivered twice/, null);
  stream([add, deliver, ack(), unanswered(deliver)], '1-0=a', '1-0', /pending again/, null);
});
