// @isolation simulated @quick
/** Tests the analysis that finds out from a script's source which keys the script can use. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ANY_KEY, NAMED_KEYS, type Reach, SIGNALS } from '../../connection/transaction.ts';
import { CommandTable } from '../core/table.ts';
import { COMMANDS } from '../index.ts';
import { reachOfSource } from './reach.ts';

const table = new CommandTable(COMMANDS);

function expectReach(reach: Reach, sources: readonly string[]): void {
  assert.deepEqual(
    sources.filter((source) => reachOfSource(source, table) !== reach),
    [],
  );
}

test('limiters, locks and the like use the keys that they name', () => {
  expectReach(NAMED_KEYS, [
    '',
    'return ARGV[1]',
    'return KEYS[1]',
    "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n",
    'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end',
    "server.pcall ( 'set' , KEYS [ 2 ] , tonumber(redis.call('get', KEYS[1])) + 1 )",
    "redis.call('hset', KEYS[1], unpack(ARGV))",
    "redis.call('mget', KEYS[1], KEYS[2])",
    "redis.call('set', KEYS[1], cjson.encode({ 1, 2, a = ')' }))",
    "return redis.call('time')[1]",
    "return redis.error_reply('no ' .. KEYS[1])",
    "-- redis.call('get', 'x')\nreturn 1",
    "--[==[ ]] redis.call('get', 'x')\n]==] return 1",
    `return "redis.call('get', 'x') \\" _G", [[ KEYS ]]`,
  ]);
});

test('a script that wakes others is ordered like the command that does', () => {
  expectReach(SIGNALS, [
    "redis.call('lpush', KEYS[1], ARGV[1])",
    "redis.call('lpush', KEYS[1], 1) redis.call('get', KEYS[2])",
  ]);
});

test('a key that is not KEYS[n] may be any', () => {
  expectReach(ANY_KEY, [
    "redis.call('get', 'x')",
    "redis.call('get', ARGV[1])",
    "redis.call('get', KEYS[1] .. ':x')",
    "redis.call('get', 'x' .. KEYS[1])",
    "redis.call('get', KEYS[1]:upper())",
    "redis.call('get', KEYS[9] or 'x')",
    "redis.call('get', KEYS[i])",
    "redis.call('get', 'KEYS[1]')",
    "local k = KEYS[1] redis.call('get', k)",
    "redis.call('get', unpack(ARGV))",
    "redis.call('get')",
    "redis.call('del', KEYS[1], 'x')",
    "redis.call('rename', KEYS[1], ARGV[1])",
    "redis.call('mset', KEYS[1], 1, 'x', 2)",
    "redis.call('mset', KEYS[1], unpack(ARGV))",
    "redis.call('mset', KEYS[1], unpack{1, 'x', 2})",
    "redis.call('mset', KEYS[1], f'x')",
    "redis.call('set', KEYS[1], function() a, KEYS[2] = 1, 'x' end)",
    "#!lua --[[\nredis.call('get', 'x') --]]",
    "local function f(...) redis.call('mset', KEYS[1], ...) end",
    "redis.call('set', KEYS[1], redis.call('get', 'x'))",
    "redis.call('get', KEYS[1]) redis.pcall('get', 'x')",
  ]);
});

test('so may the keys of a command that is not literal, or finds them by itself', () => {
  expectReach(ANY_KEY, [
    'redis.call(ARGV[1], KEYS[1])',
    "redis.call('g' .. 'et', KEYS[1])",
    "redis.call('\\103et', KEYS[1])",
    'redis.call(unpack(ARGV))',
    'redis.call()',
    "redis.call('nothing', KEYS[1])",
    "redis.call('keys', '*')",
    "redis.call('select', 1)",
    "redis.call('flushall')",
    "redis.call('publish', KEYS[1], 1)",
    "redis.call('object', 'encoding', 'x')",
    "redis.call('sort', KEYS[1], 'by', 'x*')",
    "redis.call('zunionstore', KEYS[1], ARGV[1], KEYS[2], 'x')",
    "redis.call('xread', 'streams', 'x', 0)",
    "redis.call('georadius', KEYS[1], 0, 0, 1, 'm', ARGV[1], 'x')",
  ]);
});

test('other ways to a call, and changes of KEYS, are seen', () => {
  const get = " redis.call('get', KEYS[1])";
  expectReach(ANY_KEY, [
    "local call = redis.call call('get', 'x')",
    "local r = redis r.call('get', 'x')",
    "redis['call']('get', 'x')",
    "pcall(redis.call, 'get', 'x')",
    "redis.call 'flushall'",
    "_G['re' .. 'dis'].call('get', 'x')",
    'loadstring(ARGV[1])()',
    'load(function() return table.remove(ARGV) end)()',
    `KEYS[1] = 'x'${get}`,
    `local a a, KEYS[1] = 1, 'x'${get}`,
    `KEYS[1], a = 'x', 1${get}`,
    `local KEYS = { 'x' }${get}`,
    `local k = KEYS k[1] = 'x'${get}`,
    `table.insert(KEYS, 1, 'x')${get}`,
    `rawset(KEYS, 1, 'x')${get}`,
    `setmetatable(KEYS, { __index = ARGV })${get}`,
    `for _, KEYS in ipairs({ ARGV }) do${get} end`,
    `local function f(KEYS)${get} end`,
  ]);
});

test('no call hides behind what looks like a comment or a string, or in a long source', () => {
  const get = "redis.call('get', 'x')";
  expectReach(ANY_KEY, [
    `local s = '--' ${get}`,
    `local s = "\\\\" ${get} local t = ""`,
    `local s = [=[ ]] " ]=] ${get} local t = ""`,
    `-- it's\n${get} -- '`,
    `-- a\r${get}`,
    `--[[ a ]] ${get}`,
    `--[ [\n${get} --]]`,
    `redis --[[ a ]] . call('get', 'x')`,
    `return 1${' '.repeat(16 * 1024)}`,
  ]);
});
