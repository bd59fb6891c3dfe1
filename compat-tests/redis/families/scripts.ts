// EVAL, EVALSHA and SCRIPT: arguments of scripts, commands that they may run, and their errors. The language itself is
// compared in lua.test.ts.

import { hash } from 'node:crypto';
import { commandEntry, described } from '../../harness/sequences/described.ts';
import { about, anyPositive, each, fieldsKept, helpText, sorted } from '../../harness/sequences/normalise.ts';
import { type Family, on, sequence, step } from '../../harness/sequences/sequence.ts';

const sha = (script: string) => hash('sha1', script);
const evaluate = (script: string, ...rest: string[]): string[] => ['EVAL', script, ...rest];
const alone = (script: string): string[] => evaluate(script, '0');

const INCREMENT = "return redis.call('INCRBY', KEYS[1], ARGV[1])";

/** The scripts of redlock, which take, renew and free a lock over several keys. */
const LOCK = `
  for _, key in ipairs(KEYS) do
    if redis.call("exists", key) == 1 then return 0 end
  end
  for _, key in ipairs(KEYS) do redis.call("set", key, ARGV[1], "PX", ARGV[2]) end
  return #KEYS`;
const EXTEND = `
  for _, key in ipairs(KEYS) do
    if redis.call("get", key) ~= ARGV[1] then return 0 end
  end
  for _, key in ipairs(KEYS) do redis.call("set", key, ARGV[1], "PX", ARGV[2]) end
  return #KEYS`;
const UNLOCK = `
  local n = 0
  for _, key in ipairs(KEYS) do
    if redis.call("get", key) == ARGV[1] then
      redis.pcall("del", key)
      n = n + 1
    end
  end
  return n`;

/** The script of rate-limiter-flexible, which counts within a window. */
const LIMIT = `
  redis.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX')
  local used = redis.call('incrby', KEYS[1], ARGV[1])
  local left = redis.call('pttl', KEYS[1])
  if left == -1 then
    redis.call('expire', KEYS[1], ARGV[2])
    left = 1000 * ARGV[2]
  end
  return {used, left > 1000 * ARGV[2] - 900}`;

export const scripts: Family = {
  name: 'scripts',
  sequences: [
    sequence('what there is to say of them', [
      ...described('eval evalsha eval_ro evalsha_ro'),
      step('COMMAND INFO script', each(commandEntry)),
    ]),
    sequence('keys and arguments', [
      evaluate('return {KEYS, ARGV, #KEYS, #ARGV}', '2', 'a', 'b', 'c', 'd', 'e'),
      evaluate('return {KEYS, ARGV}', '0'),
      evaluate('return KEYS[1] .. ARGV[1]', '1', 'a\r\n\0', '\xff'),
      evaluate('return 1', '2', 'a'),
      evaluate('return 1', '-1'),
      evaluate('return 1', 'x'),
      evaluate('return 1', '1.5'),
      ['EVAL', 'return 1'],
      ['EVAL'],
      ['EVALSHA', 'x'],
    ]),
    sequence('a script by its SHA1', [
      ['SCRIPT', 'FLUSH'],
      ['EVALSHA', sha(INCREMENT), '1', 'k', '2'],
      ['SCRIPT', 'EXISTS', sha(INCREMENT), 'x'],
      evaluate(INCREMENT, '1', 'k', '2'),
      ['SCRIPT', 'EXISTS', sha(INCREMENT), 'x'],
      ['EVALSHA', sha(INCREMENT), '1', 'k', '2'],
      ['EVALSHA', sha(INCREMENT).toUpperCase(), '1', 'k', '2'],
      ['EVALSHA', 'short', '0'],
      ['SCRIPT', 'FLUSH'],
      ['EVALSHA', sha(INCREMENT), '1', 'k', '2'],
      ['SCRIPT', 'LOAD', INCREMENT],
      on('other', ['EVALSHA', sha(INCREMENT), '1', 'k', '2']),
      ['SCRIPT', 'FLUSH', 'ASYNC'],
      ['SCRIPT', 'FLUSH', 'SYNC'],
      ['SCRIPT', 'EXISTS', sha(INCREMENT)],
    ]),
    sequence('SCRIPT refuses', [
      ['SCRIPT', 'FLUSH', 'NOW'],
      ['SCRIPT', 'LOAD', 'return return'],
      ['SCRIPT', 'LOAD', ''],
      ['SCRIPT', 'KILL'],
      ['SCRIPT', 'DEBUG', 'NO'],
      ['SCRIPT', 'DEBUG', 'x'],
      'SCRIPT',
      'SCRIPT NOSUCH',
      'SCRIPT EXISTS',
      'SCRIPT LOAD',
    ]),
    sequence('SCRIPT HELP', [step('SCRIPT HELP', helpText)]),
    sequence('what a command replies', [
      'SET s text',
      'SET n 5',
      alone("return redis.call('GET', 's')"),
      alone("return redis.call('GET', 'none')"),
      alone("return redis.call('INCR', 'n')"),
      alone("return redis.call('SET', 's', 'x')"),
      alone("return redis.call('MGET', 's', 'none', 'n')"),
      alone("return {redis.call('PING'), redis.call('PING', 'x'), redis.call('ECHO', 'y')}"),
      alone("return redis.call('GET', 'none') == false"),
      alone("redis.setresp(3) return redis.call('GET', 'none') == nil"),
      alone("return redis.call('SET', 's', 'z', 'GET')"),
      alone("return redis.call('EXISTS', 's', 's', 'none')"),
    ]),
    sequence('errors of a command', [
      'SET s text',
      alone("return redis.call('INCR', 's')"),
      alone("return redis.pcall('INCR', 's')"),
      alone("return {redis.pcall('INCR', 's'), 1}"),
      alone("return redis.pcall('INCR', 's').err"),
      alone("return {pcall(redis.call, 'INCR', 's')}"),
      alone("return redis.call('LPUSH', 's', 'x')"),
      alone("return redis.call('NOSUCH')"),
      alone("return redis.call('GET')"),
      alone("return redis.call('SET', 's', 'x', 'EX', 0)"),
      alone("redis.call('SET', 'kept', 1) redis.call('INCR', 's')"),
      'GET kept',
    ]),
    sequence('commands that a script may not use', [
      ...['MULTI', 'EXEC', 'WATCH', 'SUBSCRIBE', 'MONITOR', 'AUTH', 'HELLO', 'QUIT', 'RESET', 'EVAL', 'SCRIPT'].map(
        (name) => alone(`return redis.pcall('${name}', 'LOAD', 'x')`),
      ),
      alone("return redis.pcall('MULTI')"),
      alone("return redis.pcall('CLIENT', 'ID')"),
      alone("return redis.pcall('CONFIG', 'GET', 'port')"),
      alone("return redis.pcall('eval|body', 'x')"),
      alone("return redis.pcall('DBSIZE')"),
    ]),
    sequence('a script that only reads', [
      'SET k 1',
      ['EVAL_RO', "return redis.call('GET', KEYS[1])", '1', 'k'],
      ['EVAL_RO', "return redis.call('SET', KEYS[1], 2)", '1', 'k'],
      ['EVAL_RO', "return redis.pcall('PUBLISH', 'c', 'm')", '0'],
      ['EVALSHA_RO', sha("return redis.call('GET', KEYS[1])"), '1', 'k'],
      ['EVAL', "#!lua flags=no-writes\nreturn redis.call('SET', KEYS[1], 2)", '1', 'k'],
      ['EVAL', "#!lua flags=no-writes\nreturn redis.call('GET', KEYS[1])", '1', 'k'],
      ['EVAL_RO', "#!lua flags=no-writes\nreturn redis.call('GET', KEYS[1])", '1', 'k'],
      ['EVAL_RO', "#!lua\nreturn redis.call('GET', KEYS[1])", '1', 'k'],
      'GET k',
    ]),
    sequence('the first line', [
      alone('#!lua\nreturn 1'),
      alone('#!lua flags=\nreturn 1'),
      alone('#!lua flags=allow-oom,allow-stale,no-cluster,allow-cross-slot-keys\nreturn 1'),
      alone('#!lua flags=nosuch\nreturn 1'),
      alone('#!lua name=x\nreturn 1'),
      alone('#!python\nreturn 1'),
      alone('#!lua'),
      alone('#!lua\n\nerror("line 3")'),
    ]),
    sequence('errors of the script itself', [
      alone('error(true)'),
      alone('error(12)'),
      alone('error(nil)'),
      alone('error()'),
    ]),
    sequence('SELECT is for the script alone', [
      alone("redis.call('SELECT', 3) redis.call('SET', 'k', 'three') return redis.call('GET', 'k')"),
      'GET k',
      'SELECT 3',
      'GET k',
      alone("return redis.pcall('SELECT', 99)"),
      alone("return redis.pcall('SELECT', 'x')"),
      alone("return redis.call('GET', 'k')"),
    ]),
    sequence('time is frozen', [
      alone(
        "local a = redis.call('TIME') for i = 1, 1e5 do end local b = redis.call('TIME') return a[1] == b[1] and a[2] == b[2]",
      ),
      step(alone("return tonumber(redis.call('TIME')[1])"), anyPositive),
    ]),
    sequence('within MULTI', [
      'MULTI',
      evaluate(INCREMENT, '1', 'k', '3'),
      'GET k',
      ['EVALSHA', sha('nobody knows it'), '0'],
      evaluate('return 1', 'x'),
      alone('return return'),
      ['EVALSHA', sha(INCREMENT), '1', 'k', '4'],
      'EXEC',
      'GET k',
      'MULTI',
      'SELECT 2',
      evaluate(INCREMENT, '1', 'k', '5'),
      'EXEC',
      'GET k',
    ]),
    sequence('a lock over several keys', [
      evaluate(LOCK, '2', 'r1', 'r2', 'me', '100000'),
      evaluate(LOCK, '2', 'r2', 'r3', 'you', '100000'),
      'EXISTS r1 r2 r3',
      step('PTTL r1', about(100000, 4000, 1)),
      evaluate(EXTEND, '2', 'r1', 'r2', 'me', '200000'),
      evaluate(EXTEND, '2', 'r1', 'r2', 'you', '200000'),
      step('PTTL r2', about(200000, 4000, 1)),
      evaluate(UNLOCK, '2', 'r1', 'r2', 'you'),
      evaluate(UNLOCK, '2', 'r1', 'r2', 'me'),
      ['EVALSHA', sha(LOCK), '2', 'r2', 'r3', 'you', '100000'],
      'MGET r1 r2 r3',
    ]),
    sequence('a window that counts', [
      ...['1', '2', '1'].map((points) => evaluate(LIMIT, '1', 'limit', points, '60')),
      'PERSIST limit',
      evaluate(LIMIT, '1', 'limit', '1', '60'),
      step('TTL limit', about(60, 2)),
      'GET limit',
    ]),
    sequence('what a script publishes', [
      on('listener', 'SUBSCRIBE news'),
      alone("return redis.call('PUBLISH', 'news', 'from a script')"),
    ]),
    sequence('lists and hashes', [
      alone("redis.call('RPUSH', 'l', 1, 2, 3) return redis.call('LRANGE', 'l', 0, -1)"),
      alone("redis.call('HSET', 'h', 'a', 1, 'b', 2) return redis.call('HGETALL', 'h')"),
      alone("redis.setresp(3) return redis.call('HGETALL', 'h')"),
      alone("redis.setresp(3) return redis.call('HGETALL', 'h').map.b"),
      alone("local id = redis.call('LPOP', 'l') return redis.call('HINCRBY', 'job:' .. id, 'tries', 1)"),
      'HGETALL job:1',
    ]),
    sequence('what may wait does not', [
      alone("return redis.pcall('CLUSTER', 'RESET')"),
      'XGROUP CREATE s g $ MKSTREAM',
      alone("return redis.pcall('XREAD', 'BLOCK', 0, 'STREAMS', 's', '$')"),
      alone("return redis.pcall('XREADGROUP', 'GROUP', 'g', 'c', 'BLOCK', 0, 'STREAMS', 's', '>')"),
      alone("return redis.pcall('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 's', '>')"),
    ]),
    sequence('the order of a set', [
      'SADD s c a d b e',
      alone("return redis.call('SORT', 's', 'BY', 'nosort')"),
      alone("return redis.call('SORT', 's', 'BY', 'nosort', 'DESC', 'LIMIT', 0, 2)"),
      'SORT s BY nosort DESC STORE l',
      'LRANGE l 0 -1',
    ]),
    sequence('all keys', [
      'MSET a 1 b 2 c 3',
      step(alone("return redis.call('KEYS', '[ab]')"), sorted),
      step(alone("return redis.call('SCAN', 0)[2]"), sorted),
      alone("return redis.call('DBSIZE')"),
      alone("return #redis.call('RANDOMKEY')"),
      alone("local n = 0 for _, key in ipairs(redis.call('KEYS', '*')) do n = n + redis.call('DEL', key) end return n"),
      'DBSIZE',
    ]),
    sequence('errors are counted once', [
      'SET k text',
      'CONFIG RESETSTAT',
      alone("return redis.error_reply('MINE is mine')"),
      alone("return {err = 'short'}"),
      alone("return redis.pcall('INCR', 'k')"),
      alone("return redis.call('LPUSH', 'k', 'x')"),
      step('INFO errorstats', fieldsKept(['errorstat_MINE', 'errorstat_ERR', 'errorstat_WRONGTYPE'])),
      step('INFO stats', fieldsKept(['total_error_replies'])),
    ]),
    sequence('large', [
      evaluate("return #ARGV[1] .. ':' .. #redis.call('ECHO', ARGV[1])", '0', 'x'.repeat(300_000)),
      alone("return string.rep('x', 200000)"),
      alone("for i = 1, 2000 do redis.call('INCR', 'many') end return redis.call('GET', 'many')"),
    ]),
  ],
};
