/** What counters come to that have left 64 bits: Redis's own words for such a value, whoever looks at it. */
import { test } from 'node:test';
import { race } from '../../sim/sides.ts';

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
