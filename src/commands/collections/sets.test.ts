// @isolation simulated @quick
/** Tests how sets merge when both sides of a network partition have written to them. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

test('what both add is there, and a member that one adds and the other removes', async () => {
  await race({ one: ['SADD k 1 2'], other: ['SADD k 2 3'], after: { 'SMEMBERS k': ['1', '2', '3'], 'SCARD k': 3 } });
  const before = ['SADD k 1 2', 'EXPIRE k 100'];
  await race({ before, one: ['SADD k 1'], other: ['SREM k 1'], after: { 'SMEMBERS k': ['1', '2'], 'TTL k': 100 } });
  await race({ before, one: ['SREM k 1 2'], other: ['SADD k 1'], after: { 'SMEMBERS k': ['1'], 'TTL k': 100 } });
  await race({ before, one: ['SADD k 1'], other: ['DEL k'], after: { 'SMEMBERS k': ['1'], 'TTL k': 100 } });
  await race({ before, one: ['SREM k 1'], other: ['SREM k 1 2'], after: { 'EXISTS k': 0 } });
});

test('a member that both take is gone once, and one that both move is in both targets', async () => {
  await race({ before: ['SADD k 1'], one: ['SPOP k'], other: ['SPOP k'], after: { 'EXISTS k': 0 } });
  await race({
    before: ['SADD k 1 2'],
    one: ['SMOVE k a 1'],
    other: ['SMOVE k b 1'],
    after: { 'SMEMBERS k': ['2'], 'SMEMBERS a': ['1'], 'SMEMBERS b': ['1'] },
  });
});

test('what is stored takes the place of what it has seen, and of nothing else', async () => {
  await race({
    before: ['SADD a 1 2', 'SADD d 7 8', 'EXPIRE d 100'],
    one: ['SUNIONSTORE d a'],
    other: ['SADD d 9'],
    after: { 'SMEMBERS d': ['1', '2', '9'], 'TTL d': -1 },
  });
  await race({
    before: ['SADD a 1 2', 'SET d v'],
    one: ['SINTERSTORE d a missing'],
    other: ['SADD a 3'],
    after: { 'EXISTS d': 0, 'SMEMBERS a': ['1', '2', '3'] },
  });
});

test('a node alone writes nothing for a member that is there', async () => {
  const side = await Side.open(1, new VirtualTime(), true);
  side.run('SADD k a');
  side.made.length = 0;
  assert.equal(side.run('SADD k a'), 0);
  assert.equal(side.made.length, 0);
});
