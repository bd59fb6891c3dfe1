// @isolation simulated
/** The checker `one-order` with its real model: it accepts what one node could have done, and nothing else. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findOneOrder, type Step } from './checkers/one-order.ts';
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
