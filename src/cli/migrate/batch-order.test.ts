// @isolation shared
/** The order in which a batch of changes reaches a target whose key group has the prefix `q`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { KeyGroups } from '../../ring/key-groups.ts';
import type { Reply, Words } from '../client/connection.ts';
import { unlessRenewed } from '../copy/renewed-keys.ts';
import { TargetWriter } from '../copy/target-writer.ts';
import { BatchOrder, keyGroupsOf } from './batch-order.ts';
import { loadCommands } from './command-keys.ts';

type Answer = (line: string) => Promise<Reply>;

const writerTo = (answer: Answer) =>
  new TargetWriter({ failure: null, call: (...args: Words[]) => answer(args.flat().join(' ')) }, false, null);

const orderFor = async (answer: Answer, groups = 'jobs q') =>
  new BatchOrder(writerTo(answer), await loadCommands(), new KeyGroups(groups), async () => true);

/** Returns the commands that the target gets. Commas separate the commands of a transaction. */
async function sentFor(changes: readonly string[], groups?: string): Promise<string[]> {
  const sent: string[] = [];
  const order = await orderFor(async (line) => sent.push(line), groups);
  for (const change of changes) {
    const commands = change.split(', ').map((line) => line.split(' '));
    await (commands.length === 1 ? order.change(commands[0]) : order.transaction(commands));
  }
  await order.endBatch();
  return sent;
}

const linesOf = (changes: readonly string[]) =>
  changes.flatMap((change) => (change.includes(',') ? ['MULTI', ...change.split(', '), 'EXEC'] : [change]));

test('plain writes go first, and each kind keeps its order', async () => {
  const plain = ['SET a 1', 'INCR a, INCR b', 'RENAME a b', 'DEL a b'];
  const grouped = ['RPUSH q 1', 'SADD qs q, LPUSH q 2', 'RPOPLPUSH q x{q}', 'XGROUP CREATE qx g 0'];
  const changes = grouped.flatMap((change, i) => [change, plain[i]]);
  assert.deepEqual(await sentFor(changes), linesOf([...plain, ...grouped]));
  assert.deepEqual(await sentFor(changes, ''), linesOf(changes));
});

test('a change that may touch both kinds keeps its place', async () => {
  const keyless = ['FLUSHALL', 'FLUSHDB', 'SWAPDB 0 1', 'FUNCTION FLUSH', 'UNKNOWN a', 'SET a 1, FLUSHDB'];
  const mixed = ['DEL a q', 'MSET q 1 a 1', 'RENAME q a', 'SET a 1, LPOP q', 'SORT a BY q* STORE b', 'EVAL x 1 a'];
  for (const barrier of [...keyless, ...mixed]) {
    const changes = ['RPUSH q 1', barrier, 'SET a 2'];
    assert.deepEqual(await sentFor(changes), linesOf(changes));
  }
});

test('messages follow the writes before them, and keep their order', async () => {
  const [first, last] = ['SET a 1, PUBLISH c 1', 'SET a 3, PUBLISH c 3'];
  assert.deepEqual(
    await sentFor(['RPUSH q 1', first, 'PUBLISH c 2', 'SET a 2', last]),
    linesOf([first, 'SET a 2', 'RPUSH q 1', 'PUBLISH c 2', last]),
  );
});

test('each write stays in its database', async () => {
  const changes = ['INCR q0', 'SELECT 1', 'INCR a1', 'SELECT 2, INCR q2', 'INCR a2', 'SELECT 3', 'DEL q a3', 'INCR a3'];
  let db = '0';
  for (const line of await sentFor(changes))
    if (line.startsWith('SELECT')) db = line.at(-1)!;
    else if (/\d$/.test(line)) assert.equal(line.at(-1), db, line);
});

test('a write to a group waits until the plain writes and expiries of its batch are acknowledged', async () => {
  const unanswered = new Map<string, (reply: Reply) => void>();
  const order = await orderFor((line) => new Promise((resolve) => unanswered.set(line.split(' ')[0], resolve)));
  await order.change(['SET', 'payload', '1']);
  await order.change(['ZADD', 'q', '1', 'payload']);
  await order.change(unlessRenewed(['DEL', 'session'], [1], false));
  const ended = order.endBatch();
  await setImmediate();
  assert.deepEqual([...unanswered.keys()], ['SET', 'EVAL']);
  for (const answer of unanswered.values()) answer('OK');
  await ended;
  assert.ok(unanswered.has('ZADD'));
});

test('the groups are read as bytes, and a target that refuses to name them has none', async () => {
  const named = writerTo(async () => ['linearizable-keys', Buffer.from('jobs é').latin1Slice()]);
  assert.equal((await keyGroupsOf(named)).text, 'jobs é');
  assert.ok((await keyGroupsOf(writerTo(() => Promise.reject(new Error('NOPERM'))))).isEmpty);
});
