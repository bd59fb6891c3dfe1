// @isolation simulated
/** The checker `one-order` with its real model: it accepts what one node could have done, and nothing else. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Heard, NOTHING_HEARD } from './checkers/effects.ts';
import { findOneOrder, type Step } from './checkers/one-order.ts';
import { ALL_EVENTS } from './commands/listening.ts';
import { SingleNode } from './single-node.ts';

const NEVER = Number.POSITIVE_INFINITY;

function step(command: string, invokeMs: number, respondMs: number, reply?: unknown, follows: Step[] = []): Step {
  const commands = [command.split(' ')];
  const seen = reply === undefined ? null : JSON.stringify(reply);
  const mayWrite = !/^(get|lrange)/.test(command);
  return { who: 'c', db: 0, commands, mayWrite, invokeMs, respondMs, seen, compare: JSON.stringify, follows };
}

const first = step('rpush a 1', 0, 9, 2);
const HISTORIES: [name: string, fits: boolean, steps: Step[]][] = [
  ['the later reply ran first', true, [step('incr a', 0, 5, 2), step('incr a', 1, 9, 1)]],
  ['one number is given twice', false, [step('incr a', 0, 5, 1), step('incr a', 1, 9, 1)]],
  ['a read is stale', false, [step('set a 1', 0, 1, 'OK'), step('get a', 2, 3, null)]],
  [
    'only a later read tells the order',
    true,
    [step('set a 1', 0, 5, 'OK'), step('set a 2', 0, 6, 'OK'), step('get a', 7, 8, '1')],
  ],
  ['a write in doubt has not run', true, [step('incr a', 0, NEVER), step('get a', 5, 6, null)]],
  ['a write in doubt runs late', true, [step('incr a', 0, NEVER), step('get a', 1, 2, null), step('get a', 5, 6, '1')]],
  ['a write in doubt runs twice', false, [step('incr a', 0, NEVER), step('get a', 5, 6, '2')]],
  ['a pipeline is reversed', false, [first, step('rpush a 2', 0, 9, 1, [first])]],
  [
    'a sort overwrites a push',
    false,
    [
      step('rpush a 2', 0, 1, 1),
      step('sort a STORE a', 2, 9, 1),
      step('rpush a 1', 3, 4, 2),
      step('lrange a 0 -1', 10, 11, ['2']),
    ],
  ],
];

test('a history fits one order only if a single node can give its replies', () =>
  SingleNode.use([['databases', '2']], async (node) => {
    node.keys = ['a'];
    for (const [name, fits, steps] of HISTORIES) {
      const found = await findOneOrder(steps, node);
      if (fits) assert.equal(found, null, name);
      else assert.match(String(found), /^no order explains/, name);
    }
  }));

/** Returns what a listener has heard who has got these events of the key `a`, all at the same time. */
function heard(messages: string, more: Partial<Heard> = {}, atMs = 20): Heard {
  const events = messages.split(' ').map((message) => ({ channel: '__keyspace@0__:a', message, atMs }));
  return { events, mayLackEvents: false, isOrdered: () => true, keepers: [], ...more };
}

const UNORDERED = { isOrdered: () => false };
const LOSSY = { ...UNORDERED, mayLackEvents: true };
const keptSince = (sinceMs: number) => ({ ...NOTHING_HEARD, keepers: [{ who: 'c', key: 'a', sinceMs }] });
const WRITES = [step('set a 1', 0, 1, 'OK'), step('incr a', 5, 6, 2)];
const IN_DOUBT = [WRITES[0], step('incr a', 5, NEVER)];
const LAPSE = [{ ...step('set a 1 PX 30', 0, 1, 'OK'), lapsesLike: ['del', 'a'] }, step('incr a', 5, 6, 1)];

const SIDE_EFFECTS: [name: string, fits: boolean, steps: Step[], heard: Heard][] = [
  ['all events come in order', true, WRITES, heard('new set incrby')],
  ['an event is missing', false, WRITES, heard('new set')],
  ['an event is lost in a failure', true, WRITES, heard('new incrby', LOSSY)],
  ['an event is doubled', false, WRITES, heard('new set incrby incrby')],
  ['an event is doubled in a failure', false, WRITES, heard('set set', LOSSY)],
  ['events are swapped', false, WRITES, heard('new incrby set')],
  ['events without a promised order are swapped', true, WRITES, heard('new incrby set', UNORDERED)],
  ['an event comes before its write', false, WRITES, heard('new set incrby', {}, 2)],
  ['a write in doubt has no event', true, IN_DOUBT, heard('new set')],
  ['a write in doubt has its event', true, IN_DOUBT, heard('new set incrby')],
  ['a refused write has an event', false, [WRITES[0], step('set a 2 NX', 5, 6, null)], heard('new set set')],
  ['a lapse is published', true, LAPSE, heard('new set expire expired new incrby')],
  ['a lapse is swallowed', false, LAPSE, heard('new set expire new incrby')],
  ['a key is kept since its last change', true, WRITES, keptSince(7)],
  ['a key is kept despite a change', false, WRITES, keptSince(2)],
];

test('side effects fit one order only if a single node has the same, or a failure has lost some', () =>
  SingleNode.use([['databases', '2'], ALL_EVENTS], async (node) => {
    node.keys = ['a'];
    for (const [name, fits, steps, effects] of SIDE_EFFECTS) {
      assert.equal(await findOneOrder(steps, node), null, name);
      const found = await findOneOrder(steps, node, effects);
      if (fits) assert.equal(found, null, name);
      else assert.match(String(found), /^no order explains/, name);
    }
  }));
