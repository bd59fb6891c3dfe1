// @isolation simulated @quick
/** Tests how lists merge when both sides of a network partition have written to them. */
import { test } from 'node:test';
import { race } from '../../sim/sides.ts';

const ALL = 'LRANGE k 0 -1';

test('what both push is there in order of time, and what one pushed together stays together', async () => {
  await race({ one: ['RPUSH k a b'], other: ['RPUSH k c d'], after: { [ALL]: ['a', 'b', 'c', 'd'] } });
  await race({ one: ['LPUSH k a b'], other: ['LPUSH k c d'], after: { [ALL]: ['d', 'c', 'b', 'a'] } });
  await race({
    before: ['RPUSH k 0'],
    one: ['RPUSH k a', 'LPUSH k b'],
    other: ['RPUSH k c', 'LPUSH k d'],
    after: { [ALL]: ['d', 'b', '0', 'a', 'c'], 'LLEN k': 5 },
  });
  const many = Array.from({ length: 200 }, (_, i) => i);
  await race({
    one: many.map((i) => `RPUSH k a${i}`),
    other: many.map((i) => `RPUSH k b${i}`),
    after: { 'LLEN k': 400 },
  });
});

test('an element that both pop is gone once, and moved twice where both move it', async () => {
  const before = ['RPUSH k a b c'];
  await race({ before, one: ['LPOP k'], other: ['LPOP k'], after: { [ALL]: ['b', 'c'] } });
  await race({ before, one: ['LPOP k', 'LPOP k'], other: ['RPOP k'], after: { 'EXISTS k': 0 } });
  await race({
    before,
    one: ['LMOVE k d LEFT RIGHT'],
    other: ['LMOVE k d LEFT RIGHT'],
    after: { [ALL]: ['b', 'c'], 'LRANGE d 0 -1': ['a', 'a'] },
  });
});

test('of two values for one element the later shows, at its place', async () => {
  const before = ['RPUSH k a b c'];
  await race({ before, one: ['LSET k 1 x'], other: ['LSET k 1 y'], after: { [ALL]: ['a', 'y', 'c'], 'LLEN k': 3 } });
  await race({ before, one: ['LSET k 0 x'], other: ['LPOP k'], after: { [ALL]: ['x', 'b', 'c'] } });
});

test('what is added stays, though the other side removes what it knows', async () => {
  const before = ['RPUSH k a b c', 'EXPIRE k 100'];
  await race({ before, one: ['LTRIM k 0 0'], other: ['RPUSH k d'], after: { [ALL]: ['a', 'd'] } });
  await race({ before, one: ['LREM k 0 b'], other: ['RPUSH k b'], after: { [ALL]: ['a', 'c', 'b'] } });
  await race({ before, one: ['LREM k 0 b'], other: ['LINSERT k AFTER b x'], after: { [ALL]: ['a', 'x', 'c'] } });
  await race({ before, one: ['LTRIM k 5 9'], other: ['RPUSH k d'], after: { [ALL]: ['d'], 'TTL k': 100 } });
  await race({ before, one: ['DEL k'], other: ['RPUSH k d'], after: { [ALL]: ['d'], 'TTL k': 100 } });
});

test('both put in beside one element: both are there', async () => {
  await race({
    before: ['RPUSH k a b'],
    one: ['LINSERT k AFTER a x', 'LINSERT k AFTER a y'],
    other: ['LINSERT k BEFORE b z'],
    after: { 'LLEN k': 5, 'LINDEX k 0': 'a', 'LINDEX k -1': 'b' },
  });
});
