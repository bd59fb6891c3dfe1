// @isolation shared
/** On a small server, commands that ask for more than its memory get an error, and leave everything as it was. */
import assert from 'node:assert/strict';
import { before, mock } from 'node:test';
import type { Redis } from 'ioredis';
import { systemHost } from '../../src/platform/os/system.ts';
import { framePayload } from '../../src/rdb/encoding.ts';
import { cases, longTest, scaledTest } from '../../src/sim/effort.ts';
import { atEnd, fileScope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';

type Words = (string | number | Buffer)[];

const MB = 2 ** 20;
const LONG = 'x'.repeat(100_000);
const REPLY = /^ERR the reply is longer than the 32 MB/;
const COMMAND = /^ERR the command is longer than the 16 MB/;
const VALUE = /^ERR the value would be larger than the 16 MB/;
const WRITES = /^ERR the script or transaction writes more than the 16 MB/;
const REPEATS = /^ERR the command names the same keys too often/;
const SORTS = /^ERR BY and GET need more than the 42 MB/;
const LUA = /not enough memory/;

const scope = fileScope();
let redis: Redis;
const call = ([name, ...args]: Words) => redis.call(String(name), args);
const times = (n: number, ...words: Words): Words => Array.from({ length: n }, () => words).flat();
const many = (...words: Words) => times(5000, ...words);
/** A script that has the same megabyte 7000 times in `t`. */
const script = (rest: string): Words => [
  'EVAL',
  `local s, t = redis.call('GET', 'mb'), {} for i = 1, 7000 do t[i] = s end ${rest}`,
  0,
];

before(async () => {
  const memory = mock.method(systemHost, 'totalMemoryBytes', () => 256 * MB);
  atEnd(scope, () => memory.mock.restore());
  redis = await (await startNode(scope, { directives: { 'enable-debug-command': true } })).connect();
  for (const words of [
    ['SET', 'mb', 'x'.repeat(MB)],
    ['SET', 'weight1', LONG],
    ['SADD', 'set', LONG],
    ['HSET', 'hash', 'field', LONG],
    ['ZADD', 'zset', 1, LONG],
    ['RPUSH', 'list', ...many(1)],
    ['PFADD', 'hll', 'a'],
    ['XADD', 'stream', '1-1', 'field', LONG],
    ['XGROUP', 'CREATE', 'stream', 'group', 0],
    ['XREADGROUP', 'GROUP', 'group', 'first', 'STREAMS', 'stream', '>'],
  ])
    await call(words);
});

async function refuses(error: RegExp, run: () => Promise<unknown>): Promise<void> {
  const state = () => Promise.all([call(['DEBUG', 'DIGEST']), redis.dbsize(), redis.xpending('stream', 'group')]);
  const was = await state();
  await assert.rejects(run, { message: error });
  assert.deepEqual(await state(), was);
}

/** The payload of a string of 20 MB, compressed to 240 KB. */
function compressed(): Buffer {
  const copies = 80_000;
  const lengths = Buffer.alloc(10, 0x80);
  lengths.writeUInt32BE(2 + 3 * copies, 1);
  lengths.writeUInt32BE(1 + 264 * copies, 6);
  const runs = Buffer.alloc(3 * copies, Buffer.of(0xe0, 255, 0));
  return framePayload((w) => w.bytes(Buffer.concat([Buffer.of(0, 0xc3), lengths, Buffer.of(0, 120), runs])));
}

const CASES: [RegExp, Words][] = [
  [REPLY, ['SRANDMEMBER', 'set', -1_000_000]],
  [REPLY, ['HRANDFIELD', 'hash', -1_000_000, 'WITHVALUES']],
  [REPLY, ['ZRANDMEMBER', 'zset', -1_000_000]],
  [REPLY, ['HMGET', 'hash', ...many('field')]],
  [REPLY, ['HGETEX', 'hash', 'EX', 100, 'FIELDS', 5000, ...many('field')]],
  [REPLY, ['XCLAIM', 'stream', 'group', 'second', 0, ...many('1-1')]],
  [REPEATS, ['XREADGROUP', 'GROUP', 'group', 'first', 'STREAMS', ...many('stream'), ...many(0)]],
  [REPEATS, ['BITOP', 'XOR', 'new', ...many('mb')]],
  [REPEATS, ['SUNIONSTORE', 'new', ...many('set')]],
  [REPEATS, ['ZINTER', 5000, ...many('zset')]],
  [REPEATS, ['PFCOUNT', ...many('hll')]],
  [REPEATS, ['PFMERGE', 'new', ...many('hll')]],
  [SORTS, ['SORT', 'list', 'BY', 'weight*', 'ALPHA']],
  [SORTS, ['SORT', 'list', 'BY', `${LONG}*`]],
  [SORTS, ['SORT', 'list', 'GET', 'weight*', 'STORE', 'new']],
  [SORTS, ['SORT', 'set', 'ALPHA', ...many('GET', '#'), 'STORE', 'new']],
  [/^ERR Insufficient memory/, ['LCS', 'weight1', 'weight1']],
  [COMMAND, ['SET', 'new', Buffer.alloc(17 * MB)]],
  [COMMAND, ['RPUSH', 'new', ...times(200, LONG)]],
  [VALUE, ['SETRANGE', 'mb', 16 * MB, 'x']],
  [VALUE, ['SETBIT', 'new', 8 * 16 * MB, 1]],
  [VALUE, ['BITFIELD', 'new', 'SET', 'u8', 0, 1, 'SET', 'u8', 8 * 16 * MB, 1]],
  [VALUE, ['RESTORE', 'new', 0, compressed()]],
  [REPLY, script("redis.call('SET', 'new', 1) return t")],
  [WRITES, script("redis.call('RPUSH', 'new', unpack(t))")],
  [WRITES, script("for i = 1, #t do redis.call('COPY', 'mb', 'new' .. i) end")],
  [WRITES, script("for i = 1, #t do redis.call('PUBLISH', 'channel', s) end")],
  [LUA, script('return cjson.encode(t)')],
  [LUA, script('return cmsgpack.pack(t)')],
  [LUA, script("return struct.pack(string.rep('s', #t), unpack(t))")],
  [LUA, script('return string.rep(s, 100)')],
];

/** `npm test` has the last case of each error. */
const USUAL = [...new Map(CASES.map((one) => [one[0], one])).values()];

for (const [error, words] of cases(
  USUAL,
  CASES.filter((one) => !USUAL.includes(one)),
)) {
  const shown = words[0] === 'EVAL' ? String(words[1]).split(' end ').slice(1) : words.slice(0, 5);
  const name = shown.map((word) => (typeof word === 'object' || word === LONG ? '...' : String(word).slice(0, 60)));
  scaledTest(name.join(' '), () => refuses(error, () => call(words)));
}

longTest('a transaction that is too long or writes too much does nothing', async () => {
  const transaction = (parts: Words[]) => async () => {
    await call(['MULTI']);
    await Promise.allSettled([['SET', 'weight1', 'changed'], ...parts].map(call));
    await call(['EXEC']);
  };
  await refuses(/^EXECABORT/, transaction([['SET', 'new', Buffer.alloc(17 * MB)]]));
  await refuses(/^EXECABORT/, transaction(Array(17).fill(['SET', 'new', Buffer.alloc(MB)])));
  await refuses(WRITES, transaction(Array.from({ length: 100 }, (_, i) => ['COPY', 'mb', `new${i}`])));
});

longTest('what fits is done', async () => {
  assert.equal(await call(['SET', 'fits', Buffer.alloc(15 * MB)]), 'OK');
  assert.equal(await call(['SETRANGE', 'fits', 16 * MB - 1, 'x']), 16 * MB);
  assert.equal(await call(['BITOP', 'XOR', 'fits', ...times(17, 'mb')]), MB);
  assert.equal(await call(script('redis.log(redis.LOG_DEBUG, unpack(t))')), null);
});

longTest('what has begun with a flush is done to its end', async () => {
  const copies = Array.from({ length: 20 }, (_, i) => ['COPY', 'mb', `new${i}`, 'DB', 1]);
  const parts = [['MULTI'], ['SELECT', 1], ['SET', 'old', 1], ['FLUSHDB'], ['SELECT', 0], ...copies, ['EXEC']];
  await Promise.all(parts.map(call));
  const again = "redis.call('SELECT', 1) local n = redis.call('DBSIZE') redis.call('FLUSHDB')";
  const fill = "for i = 1, 21 do redis.call('SET', i, s) end return {n, redis.call('DBSIZE')}";
  assert.deepEqual(await call(script(`${again} ${fill}`)), [20, 21]);
});
