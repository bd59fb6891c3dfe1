// @isolation simulated @quick
/** Tests how sorted sets merge when both sides of a network partition have written to them. */
import { test } from 'node:test';
import { race } from '../../sim/sides.ts';

const ALL = 'ZRANGE k 0 -1 WITHSCORES';

test('a member that both have given a score has the later one, and stands in its place', async () => {
  await race({
    before: ['ZADD k 5 m 3 n'],
    one: ['ZADD k 1 m'],
    other: ['ZADD k 2 m'],
    after: { [ALL]: ['m', '2', 'n', '3'], 'ZRANK k m': 0, 'ZCARD k': 2, 'ZADD k 9 m': 0, 'ZRANK k n': 0 },
  });
  await race({ one: ['ZADD k 1 a'], other: ['ZADD k 0 b'], after: { [ALL]: ['b', '0', 'a', '1'] } });
});

test('increments count, and stand beside a score that is set', async () => {
  const before = ['ZADD k 10 m 104 n'];
  const after = (score: string, rank: number) => ({ 'ZSCORE k m': score, 'ZRANK k m': rank, 'ZCARD k': 2 });
  await race({ before, one: ['ZINCRBY k 5 m'], other: ['ZINCRBY k 3 m'], after: after('18', 0) });
  await race({ before, one: ['ZADD k 100 m'], other: ['ZINCRBY k 5 m'], after: after('105', 1) });
  await race({ before, one: ['ZINCRBY k 5 m'], other: ['ZADD k 100 m'], after: after('105', 1) });
  await race({ before, one: ['ZINCRBY k 0.5 m', 'ZINCRBY k -2 m'], other: ['ZINCRBY k 1 m'], after: after('9.5', 0) });
  await race({ before, one: ['ZADD k inf m'], other: ['ZINCRBY k 5 m'], after: after('inf', 1) });
  await race({ before, one: ['ZINCRBY k inf m'], other: ['ZINCRBY k 5 m', 'ZADD k 7 m'], after: after('7', 0) });
  await race({
    before: ['ZINCRBY k 1e-20 m'],
    one: ['ZINCRBY k 1e-20 m'],
    other: ['ZINCRBY k 1e-20 m'],
    after: { 'ZCOUNT k 2.9e-20 3.1e-20': 1 },
  });
});

test('a member that one writes and the other removes is there', async () => {
  const before = ['ZADD k 10 m 11 n', 'EXPIRE k 100'];
  await race({ before, one: ['ZREM k m'], other: ['ZINCRBY k 5 m'], after: { [ALL]: ['m', '5', 'n', '11'] } });
  await race({ before, one: ['ZADD k 10 m'], other: ['ZREM k m'], after: { [ALL]: ['m', '10', 'n', '11'] } });
  await race({ before, one: ['ZPOPMIN k 2'], other: ['ZADD k GT 12 m'], after: { [ALL]: ['m', '12'], 'TTL k': 100 } });
  await race({ before, one: ['DEL k'], other: ['ZADD k 9 m'], after: { [ALL]: ['m', '9'], 'TTL k': 100 } });
  await race({ before, one: ['ZPOPMIN k'], other: ['ZPOPMIN k'], after: { [ALL]: ['n', '11'] } });
});

test('a set that is stored has its own scores, and what was added meanwhile', async () => {
  await race({
    before: ['ZINCRBY d 50 m', 'ZADD a 1 m 2 n'],
    one: ['ZUNIONSTORE d 1 a'],
    other: ['ZADD d 7 x', 'ZINCRBY d 5 m'],
    after: { 'ZRANGE d 0 -1 WITHSCORES': ['n', '2', 'm', '6', 'x', '7'] },
  });
});
