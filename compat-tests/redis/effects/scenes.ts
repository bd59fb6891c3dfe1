// The trials that need more than one command line on one state: blocked commands that are served later, commands on
// whole databases, scripts, transactions, and keys in rarer conditions.

import { hash } from 'node:crypto';
import type { Sequence } from '../../harness/sequences/sequence.ts';
import { observed, type Trial } from './observe.ts';

const split = (text: string) => (text === '' ? [] : text.split('; '));

/** Returns a trial. Each argument holds command lines with `; ` between them. */
export function scene(before: string, lines: string, wakers?: string): Trial {
  return {
    label: `${lines}${before && `, after ${before}`}${wakers === undefined ? '' : `, woken by ${wakers}`}`,
    before: split(before),
    lapses: /(PX|PEXPIRE \w) 1\b/.test(before),
    lines: split(lines),
    wakers: wakers === undefined ? undefined : split(wakers),
  };
}

const GROUP = 'XGROUP CREATE k g $ MKSTREAM';
const DELIVERED = `${GROUP}; XADD k 1-1 f v; XREADGROUP GROUP g c STREAMS k >`;
const IN_DATABASE_1 = 'SELECT 1; SET k 1; SELECT 0';

const READ = "return redis.call('get', KEYS[1])";
const WRITE = "return redis.call('set', KEYS[1], 1)";
const shaOf = (script: string) => hash('sha1', script);
const LIBRARY = [
  '#!lua name=effects',
  `redis.register_function{function_name='read', callback=function(KEYS) ${READ} end, flags={'no-writes'}}`,
  `redis.register_function('write', function(KEYS) ${WRITE} end)`,
].join('\\n');

const served = [
  ...[
    'BLPOP k o 0',
    'BRPOP o k 0',
    'BLMPOP 0 2 k o LEFT COUNT 2',
    'BLMOVE k d LEFT RIGHT 0',
    'BRPOPLPUSH k d 0',
  ].flatMap((line) =>
    [
      'RPUSH k a',
      'RPUSH k a b c',
      'MULTI; RPUSH k a; DEL k; RPUSH k b; SET o 1; DEL o; EXEC',
      `EVAL "redis.call('rpush', 'k', 'a') redis.call('rpush', 'k', 'b')" 1 k`,
      'SELECT 1; RPUSH k a; MOVE k 0; SELECT 0',
    ].map((wakers) => scene('', line, wakers)),
  ),
  scene('RPUSH d a', 'BLMOVE k d LEFT RIGHT 0', 'RPUSH k a'),
  scene('SET d 1', 'BLMOVE k d LEFT RIGHT 0', 'RPUSH k a'),
  scene('', 'BLMOVE k k LEFT RIGHT 0', 'RPUSH k a'),
  scene('RPUSH o a', 'BLPOP k 0', 'RENAME o k'),
  scene('RPUSH o 1', 'BLPOP k 0', 'SORT o STORE k'),
  scene('SELECT 1; RPUSH k a; SELECT 0', 'BLPOP k 0', 'SWAPDB 0 1'),
  ...['BZPOPMIN k o 0', 'BZPOPMAX o k 0', 'BZMPOP 0 1 k MAX COUNT 2'].flatMap((line) =>
    ['ZADD k 1 a', 'ZADD k 1 a 2 b 3 c'].map((wakers) => scene('', line, wakers)),
  ),
  scene('', 'XREAD BLOCK 0 STREAMS k o $ $', 'XADD k * f v'),
  scene('XADD k 1-1 f v', 'XREAD BLOCK 0 STREAMS k 1-1', 'XADD k * f v'),
  ...['XADD k * f v', 'DEL k', 'SET k 1', 'XGROUP DESTROY k g'].map((wakers) =>
    scene(GROUP, 'XREADGROUP GROUP g c BLOCK 0 STREAMS k >', wakers),
  ),
];

const unblocked = ['BLMOVE k d LEFT RIGHT 0.001', 'BRPOPLPUSH k d 0.001', 'XREAD BLOCK 1 STREAMS k $'].flatMap((line) =>
  ['', 'RPUSH k a', 'RPUSH k a b; RPUSH d a'].map((before) => scene(before, line)),
);

const databases = [
  ...['FLUSHALL', 'FLUSHDB', 'FLUSHDB ASYNC', 'SWAPDB 0 1', 'SWAPDB 0 0', 'SWAPDB 1 2; SWAPDB 1 2'].flatMap((line) =>
    ['', 'SET k 1', IN_DATABASE_1].map((before) => scene(before, line)),
  ),
  ...['DBSIZE', 'KEYS *', 'SCAN 0', 'RANDOMKEY'].map((line) => scene('SET k 1', line)),
  ...['MOVE k 1', 'COPY k k DB 1', 'COPY k k DB 1 REPLACE'].map((line) => scene(`${IN_DATABASE_1}; RPUSH k a`, line)),
  scene(IN_DATABASE_1, 'SELECT 1; GET o; APPEND k 1; SELECT 0'),
  scene('', 'MULTI; SELECT 1; GET o; HSET k a 1; SELECT 0; SADD d a; EXEC'),
  scene('', `EVAL "redis.call('select', 1) redis.call('get', 'o') redis.call('set', 'k', 1)" 0`),
];

const scripts = [
  ...['EVAL', 'EVAL_RO'].flatMap((name) =>
    [READ, WRITE, 'return 1', "return redis.call('get', 'd')"].map((script) => scene('', `${name} "${script}" 2 k o`)),
  ),
  ...['EVALSHA', 'EVALSHA_RO'].flatMap((name) =>
    [READ, WRITE].map((script) => scene(`SCRIPT LOAD "${script}"`, `${name} ${shaOf(script)} 2 k o`)),
  ),
  scene('', `FUNCTION LOAD REPLACE "${LIBRARY}"`),
  ...['FCALL read', 'FCALL write', 'FCALL_RO read', 'FCALL_RO write'].map((call) => scene('', `${call} 2 k o`)),
  scene('', 'MULTI; FCALL read 2 k o; FCALL write 1 d; EXEC'),
  scene('', 'FUNCTION DELETE effects'),
  scene('', `EVAL "#!lua flags=no-writes\\n${READ}" 2 k o`),
  scene('', `EVAL "redis.call('get', 'o') redis.call('set', 'k', 1) error('stop')" 0`),
  scene('', `EVAL "redis.call('set', 'k', 1) redis.call('get', 'k') redis.call('del', 'k')" 1 k`),
  scene('', `MULTI; EVAL "${READ}" 2 k o; EVAL_RO "return 1" 1 d; EXEC`),
];

const transactions = [
  scene('SET k 1', 'WATCH k o; UNWATCH'),
  scene('SET k 1', 'WATCH k o; MULTI; GET d; EXEC'),
  scene('', 'MULTI; GET o; SET k 1; DISCARD'),
  scene('', 'MULTI; GET o; SET k 1; NOSUCHCOMMAND; EXEC'),
  scene('', 'WATCH d; SET d 1; MULTI; GET o; SET k 1; EXEC'),
  scene('', 'MULTI; SET k 1; LPUSH k a; LLEN k; SET d 1; EXEC'),
  scene('', 'MULTI; SET k 1; DEL k; EXEC'),
  scene('SET k 1', 'MULTI; DEL k; SET k 1; RENAME k d; GET d; EXEC'),
  scene('', 'MULTI; SET k 1; FLUSHALL; SET d 1; EXEC'),
];

const corners = [
  scene('PFADD k a; PFCOUNT k', 'PFCOUNT k'),
  scene('SET k ""', 'APPEND k ""'),
  scene('SET k ""; SET d 1', 'BITOP NOT d k'),
  scene('SADD k a b', 'SREM k a; SADD k a'),
  scene('PFADD k a', 'CLIENT TRACKING ON NOLOOP; PFCOUNT k; CLIENT TRACKING ON'),
  scene('SET k text', 'INCR k'),
  scene('INCR k; INCR k', 'SET k 2'),
  scene('RPUSH k a; HSET o f 1; SET d 1', 'SORT_RO k BY *o->f GET d*'),
  scene('RPUSH k o; SET o 1', 'SORT_RO k BY * GET *'),
  scene('XADD k IDMP p i * f v', 'XADD k IDMP p i * f v'),
  scene('XADD k 1-1 f v; XIDMPRECORD k p i 1-1', 'XIDMPRECORD k p i 1-1'),
  ...['XCLAIM k g c 0 1-1', 'XAUTOCLAIM k g c 0 0', 'XDELEX k DELREF IDS 1 1-1', 'XACKDEL k g IDS 1 1-1'].map((line) =>
    scene(`${DELIVERED}; XDEL k 1-1`, line),
  ),
  scene(GROUP, 'XREADGROUP GROUP g c BLOCK 1 STREAMS k >'),
  ...['DEL k', 'SET k 1', 'RENAME k d', 'COPY k d', 'MOVE k 1'].map((line) =>
    scene('HSET k a 1 b 1; HEXPIRE k 1000 FIELDS 1 a', line),
  ),
  scene('', 'PUBLISH k 1; SPUBLISH k 1'),
];

export const SCENE_TRIALS = [...served, ...unblocked, ...databases, ...scripts, ...transactions, ...corners];

export const SCENES: readonly Sequence[] = [
  observed('blocked commands that are served', served),
  observed('blocking commands that are served at once, or never', unblocked),
  observed('databases', databases),
  observed('scripts', scripts),
  observed('transactions', transactions),
  observed('corners', corners),
  observed('a missing key', [scene('', 'GET k')], 'Em'),
];
