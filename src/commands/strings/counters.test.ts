// @isolation simulated @quick
/** Tests how concurrent increments merge: their rounding, and sums beyond 64 bits or the bounds of INCREX. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { race, Side } from '../../sim/sides.ts';
import { VirtualTime } from '../../sim/world/time.ts';

const OUT_OF_RANGE = 'ERR value is not an integer or out of range';

test('increments of both sides add up to more than 64 bits hold', async () => {
  await race({
    before: ['SET k 9223372036854775806'],
    one: ['INCR k'],
    other: ['INCR k'],
    after: { 'GET k': '9223372036854775808', 'INCR k': OUT_OF_RANGE, 'INCRBYFLOAT k -2': '9223372036854775806' },
  });
});

test('floats that both sides have added do the same, and can be added to', async () => {
  await race({
    before: ['SET k 9223372036854775807'],
    one: ['INCRBYFLOAT k 16'],
    other: ['INCRBYFLOAT k 16'],
    after: { 'DECR k': OUT_OF_RANGE, 'INCRBYFLOAT k 1': '9223372036854775840' },
  });
});

test('both sides round a sum of floats alike, although each has had its own increment first', async () => {
  const time = new VirtualTime();
  const [one, other] = [await Side.open(1, time), await Side.open(2, time)];
  one.run('SET k 0.1');
  for (const m of one.made.splice(0)) other.receive(m);
  one.run('INCRBYFLOAT k 400');
  other.run('INCRBYFLOAT k 0.2');
  for (const m of one.made) other.receive(m);
  for (const m of other.made) one.receive(m);
  assert.equal(one.run('GET k'), other.run('GET k'));
  assert.equal(Number(one.run('GET k')), 400.3);
});

test('INCREX counts as INCRBY does, with what it has really added', async () => {
  await race({
    before: ['SET k 1'],
    one: ['INCREX k BYINT 100 UBOUND 5 SATURATE', 'INCREX k UBOUND 5'],
    other: ['INCRBY k 10', 'INCREX k BYFLOAT 0.5'],
    after: { 'GET k': '15.5' },
  });
});

test('each side keeps a bound, and together they may pass it', async () => {
  const spend = ['INCREX k BYINT 3 UBOUND 4', 'INCREX k BYINT 3 UBOUND 4'];
  await race({ before: [], one: spend, other: spend, after: { 'INCREX k UBOUND 4': [6, 0] } });
});

test('a rate limiter that both sides have begun has all steps, and the later TTL', async () => {
  await race({
    before: [],
    one: ['INCREX k EXAT 4000000000 ENX', 'INCREX k EXAT 4000000009 ENX'],
    other: ['INCREX k EXAT 4000000005 ENX'],
    after: { 'GET k': '3', 'EXPIRETIME k': 4000000005 },
  });
});

test('a DEL takes only the steps of INCREX that it has seen', async () => {
  await race({ before: ['INCREX k BYINT 5'], one: ['DEL k'], other: ['INCREX k BYINT 2'], after: { 'GET k': '2' } });
});
