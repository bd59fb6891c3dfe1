// @isolation shared
/** A number that a directive accepts must work: all of them at both ends of their ranges, through restarts. */

import assert from 'node:assert/strict';
import type { Redis } from 'ioredis';
import { DIRECTIVES } from '../../src/config/directives.ts';
import { readValue } from '../../src/config/value-forms.ts';
import { longTest } from '../../src/sim/effort.ts';
import { startNode } from '../harness/start.ts';
import { stopCleanly } from './on-disk.ts';

/** All numeric directives but ports, at the low or the high end. Their refusals name the ranges. */
function ends(end: 'low' | 'high'): string[] {
  const beyond = end === 'low' ? ['-9223372036854775808', '0'] : ['18446744073709551615', '9223372036854775807'];
  const words = DIRECTIVES.flatMap((directive) => {
    const { name, initial } = directive;
    if (!/^-?\d+$/.test(initial) || /port$/.test(name) || readValue(directive, 'x').refusal === null) return [];
    const tried = beyond.flatMap((text) => {
      const range = /between (-?\d+) and (\d+)/.exec(readValue(directive, text).refusal ?? '');
      return range === null ? [text] : [range[end === 'low' ? 1 : 2]];
    });
    const others = end === 'low' ? ['-2147483648', '0', '1'] : ['2147483647', '16384', '1000', '777'];
    const value = [...tried, ...others].find((text) => readValue(directive, text).refusal === null);
    return value === undefined ? [] : [`--${name}`, value];
  });
  assert.ok(words.length > 2 * 50, String(words));
  return [...words, '--enable-debug-command', 'yes'];
}

/** Writes keys of all types, whose values name their database. */
async function write(redis: Redis, db: number, round: number): Promise<void> {
  const value = `${db}.${round}`;
  await redis.select(db);
  await redis.multi().set('flushed', value).flushdb().exec();
  await redis.set('string', value, 'EX', 10_000);
  await redis.incrby('count', db + round);
  await redis.hset('hash', 'field', value, 'other', 'x'.repeat(10_000));
  await redis.sadd('set', db, round);
  await redis.zadd('zset', round, value);
  await redis.rpush('list', value);
  await redis.xadd('stream', 'MAXLEN', '~', 5, '1-1', 'field', value);
  await redis.pfadd('hll', value);
  await redis.eval('return redis.call("SETRANGE", KEYS[1], 9000, ARGV[1])', 1, 'long', value);
  const context = await redis.call('DSET', 'settled', 'first');
  await redis.call('DSET', 'settled', value, 'CONTEXT', context as string);
}

async function contents(redis: Redis, databases: number[]): Promise<unknown[]> {
  const all: unknown[] = [];
  for (const db of databases) {
    await redis.select(db);
    const keys = (await redis.keys('*')).sort();
    all.push(db, keys, await redis.dbsize(), await redis.get('string'));
    if (keys.length > 0) all.push(await redis.call('DEBUG', 'DIGEST-VALUE', ...keys));
  }
  return all;
}

for (const [end, databases] of [
  // each has the low byte of another
  ['high', [0, 255, 256, 10_240, 16_383]],
  ['low', [0]],
] as ['low' | 'high', number[]][])
  longTest(
    `all numeric directives at their ${end} end: a start finds the same keys in the journal, and in rows`,
    async (t) => {
      const server = await startNode(t, { mode: 'process', args: ends(end) });
      let redis = await server.connect();
      for (const round of [1, 2]) {
        for (const db of databases) await write(redis, db, round);
        await redis.swapdb(0, databases.at(-1)!);
        if (round === 2) await redis.call('DEBUG', 'RELOAD');
        const before = await contents(redis, databases);
        assert.equal(before[3], `${databases.at(-1)}.${round}`);
        redis.disconnect();
        await stopCleanly(server);
        await server.restart();
        redis = await server.connect();
        assert.deepEqual(await contents(redis, databases), before);
      }
      assert.doesNotMatch(server.log, /"level":50/);
    },
  );
