/**
 * The commands that fill a recorded data directory. A release skips the commands that it lacks. There are two rounds:
 * the first ends up in rows, and the second stays in the journal. The second changes and deletes keys of the first.
 */
import type { Command } from './answers.ts';

export type Round = 'rows' | 'journal';

/** Keys and fields expire in the year 2200, so the test does not depend on the day on which it runs. */
const FAR_MS = Date.UTC(2200, 0);
const ALL_BYTES = String.fromCharCode(...Array(256).keys());
/** A collection of this size has several leaves. */
const LARGE_ITEMS = 600;
/** A value of this size is stored in pieces, and its batch gets a journal file of its own. */
const HUGE_BYTES = 300 * 1024;

const times = <T>(count: number, make: (i: number) => T[]) => Array.from({ length: count }, (_, i) => make(i)).flat();

function strings(prefix: string, round: Round): Command[] {
  return [
    ['SET', `${prefix}:plain`, round],
    ['SET', `${prefix}:empty`, ''],
    ['SET', `${prefix}:\0\r\n\xff`, ALL_BYTES + round],
    ['SET', `${prefix}:expiring`, round, 'PXAT', FAR_MS + round.length],
    ['INCRBY', `${prefix}:counter`, '1152921504606846977'],
    ['INCRBYFLOAT', `${prefix}:float`, '1.25'],
    ['APPEND', `${prefix}:appended`, round.repeat(1200)],
    ['SETBIT', `${prefix}:bits`, 40_000 + round.length, 1],
    ['DSET', `${prefix}:siblings`, `one of ${round}`],
    ['DSET', `${prefix}:siblings`, `another of ${round}`],
    ['SET', `${prefix}:old name`, round],
    ['RENAME', `${prefix}:old name`, `${prefix}:renamed`],
    ['SET', `${prefix}:deleted`, round],
    ['DEL', `${prefix}:deleted`],
  ];
}

/** @param size the number of items that each collection gets, at least 4 */
function collections(prefix: string, round: Round, size: number): Command[] {
  const [hash, list, set, zset] = ['hash', 'list', 'set', 'zset'].map((type) => `${prefix}:${type}`);
  const removed = round === 'rows' ? 1 : size - 1;
  const count = round === 'rows' ? size : Math.min(size, 10);
  return [
    ['HSET', hash, ...times(count, (i) => [`f${i}`, round])],
    ['HINCRBY', hash, 'count', 3],
    ['HPEXPIREAT', hash, FAR_MS + round.length, 'FIELDS', 1, 'f2'],
    ['HDEL', hash, `f${removed}`],
    ['RPUSH', list, ...times(count, (i) => [`${round} ${i}`])],
    ['LPUSH', list, ALL_BYTES, 'popped'],
    ['LPOP', list],
    ['LSET', list, 2, `set in ${round}`],
    ['SADD', set, round, ...times(count, (i) => [i])],
    ['SREM', set, removed],
    ['PEXPIREAT', set, FAR_MS],
    ['ZADD', zset, '-inf', round, ...times(count, (i) => [i / 4, `m${i}`])],
    ['ZINCRBY', zset, 0.1, 'm2'],
    ['ZREM', zset, `m${removed}`],
  ];
}

function otherTypes(prefix: string, round: Round): Command[] {
  const [stream, json] = [`${prefix}:stream`, `${prefix}:json`];
  const ms = round.length;
  const isNew = prefix === round || round === 'rows';
  const creation: Command[] = [
    ['XGROUP', 'CREATE', stream, 'workers', 0, 'MKSTREAM'],
    ['JSON.SET', json, '$', '{"n":1,"list":[null,true,1.5],"inner":{"gone":0,"text":"a"}}'],
  ];
  return [
    ...(isNew ? creation : []),
    ...times<Command>(4, (i) => [['XADD', stream, `${ms}-${i}`, 'round', round, 'i', i]]),
    ['XREADGROUP', 'GROUP', 'workers', round, 'COUNT', 3, 'STREAMS', stream, '>'],
    ['XACK', stream, 'workers', `${ms}-0`],
    ['XDEL', stream, `${ms}-3`],
    ['JSON.NUMINCRBY', json, '$.n', 2],
    ['JSON.ARRAPPEND', json, '$.list', `"${round}"`],
    ['JSON.DEL', json, '$.inner.gone'],
    ['PFADD', `${prefix}:hll`, ...times(30, (i) => [`${round} ${i}`])],
    ['GEOADD', `${prefix}:geo`, 13.4, 45 + ms, round],
    ['BF.ADD', `${prefix}:bloom`, round],
  ];
}

/** Returns the commands of a round. Keys that begin with `both` are written in both rounds. */
export function writesOf(round: Round): Command[] {
  const once: Command[] =
    round === 'rows'
      ? [
          ['SET', 'deleted later', 'x'],
          ['HSET', 'hash deleted later', 'f', 'x'],
          ['SET', 'persisted later', 'x', 'PXAT', FAR_MS],
          ['FT.CREATE', 'books', 'PREFIX', 1, 'book:', 'SCHEMA', 'title', 'TEXT', 'year', 'NUMERIC', 'tags', 'TAG'],
        ]
      : [
          ['DEL', 'deleted later'],
          ['DEL', 'hash deleted later'],
          ['PERSIST', 'persisted later'],
        ];
  return [
    ['SELECT', 0],
    ...once,
    ...[round, 'both'].flatMap((x) => [...strings(x, round), ...collections(x, round, 5), ...otherTypes(x, round)]),
    ...collections('both:large', round, LARGE_ITEMS),
    ['SET', `${round}:huge`, round.padEnd(HUGE_BYTES, ALL_BYTES)],
    ['HSET', `book:${round}`, 'title', `Dynamo in ${round}`, 'year', 2000 + round.length, 'tags', 'paper,old'],
    ['FUNCTION', 'LOAD', `#!lua name=${round}\nredis.register_function('${round}', function() return '${round}' end)`],
    // In a cluster, these keys belong to a group.
    ['SET', `lock:${round}`, 'held', 'NX', 'PXAT', FAR_MS],
    ['INCR', 'lock:token'],
    ['SELECT', 5],
    ['SET', `${round}:plain`, 'in database 5'],
    ['HSET', 'both:hash', round, 'in database 5'],
    ['SELECT', 15],
    ['SET', `${round}:flushed`, 'x'],
    ['FLUSHDB'],
    ['SET', `${round}:after the flush`, 'x'],
  ];
}
