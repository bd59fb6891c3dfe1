// @isolation shared
/**
 * Commands and options that are newer than Redis 7.0, except deadlines of hash fields. The expected replies are those
 * of Redis 8.8, or of Valkey for commands that only it has.
 */
import assert from 'node:assert/strict';
import { scaledTest, test } from '../../src/sim/effort.ts';
import { type ExpectedSequences, expectedTests } from '../harness/sequences/expected.ts';
import { startNode } from '../harness/start.ts';

const WRONG_TYPE = '-WRONGTYPE Operation against a key holding the wrong kind of value';
const SYNTAX = '-ERR syntax error';
const HELLO = '9555e8555c62dcfd';
/** Checks a TTL in seconds, which may have lost the time that the sequence has taken. */
const ttl = (seconds: number) => (n: unknown, elapsedMs: number) =>
  typeof n === 'number' && n >= seconds - Math.ceil(elapsedMs / 1000) && n <= seconds;
const has = (text: string) => (reply: unknown) => String(reply).includes(text);
const matches = (pattern: RegExp) => (reply: unknown) => pattern.test(String(reply));
const script = (args: string) => `EVAL "return redis.call(${args})" 0`;

const SEQUENCES: ExpectedSequences = {
  'ZRANK WITHSCORE': [
    ['ZADD z 1 a 2.5 b 3 c', 3],
    ['ZRANK z b WITHSCORE', [1, '2.5']],
    ['ZREVRANK z a withscore', [2, '1']],
    ['ZRANK z b', 1],
    ['ZRANK z x WITHSCORE', null],
    ['ZREVRANK nothing x WITHSCORE', null],
    ['ZRANK z b SCORE', SYNTAX],
    ['ZRANK z b WITHSCORE x', "-ERR wrong number of arguments for 'zrank' command"],
  ],
  'BITOP of the first string with the others': [
    ['MSET a 7q b 1 c 3', 'OK'],
    ['BITOP DIFF d a b c', 2],
    ['GET d', '\x04q'],
    ['BITOP DIFF1 d b a c', 2],
    ['GET d', '\x06q'],
    ['BITOP ANDOR d a b c', 2],
    ['GET d', '3\0'],
    ['BITOP ONE d c b a', 2],
    ['GET d', '\x04q'],
    ['BITOP DIFF d a', '-ERR BITOP DIFF must be called with at least two source keys.'],
  ],
  'AGGREGATE COUNT': [
    ['ZADD y 7 a', 1],
    ['ZADD z 8 a 9 b', 2],
    ['ZUNIONSTORE u 2 y z WEIGHTS 2 3 AGGREGATE COUNT', 2],
    ['ZMSCORE u a b', ['5', '3']],
    ['ZUNION 2 y z AGGREGATE constructor', SYNTAX],
  ],
  'scans without values': [
    ['HSET h f 1 g 2', 2],
    ['HSCAN h 0 NOVALUES', ['0', ['f', 'g']]],
    ['HSCAN h 0 MATCH f NOVALUES COUNT 5', ['0', ['f']]],
    ['HSCAN h 0 MATCH', SYNTAX],
    ['HSCAN h 0 MATCH f', ['0', ['f', '1']]],
    ['ZADD z 1 a', 1],
    ['ZSCAN z 0 NOSCORES', ['0', ['a']]],
    ['ZSCAN z 0 NOVALUES', '-ERR NOVALUES option can only be used in HSCAN'],
    ['SADD s a', 1],
    ['SSCAN s 0 NOVALUES', '-ERR NOVALUES option can only be used in HSCAN'],
  ],
  'SET with conditions': [
    ['SET k hello', 'OK'],
    ['SET k world IFEQ other', null],
    ['SET k world IFEQ hello', 'OK'],
    ['SET k again IFNE world', null],
    ['SET k again IFNE other EX 100', 'OK'],
    ['TTL k', ttl(100)],
    ['SET k x IFEQ again GET', 'again'],
    ['SET k y IFEQ again GET', 'x'],
    ['GET k', 'x'],
    ['SET none x IFEQ x', null],
    ['SET none x IFEQ x GET', null],
    ['EXISTS none', 0],
    ['SET none hello IFNE x', 'OK'],
    [`SET none x IFDEQ ${'0'.repeat(16)}`, null],
    [`SET none x IFDNE ${HELLO.toUpperCase()}`, null],
    [`SET none x IFDEQ ${HELLO}`, 'OK'],
    ['SET none x IFDEQ 12', '-ERR must be exactly 16 hexadecimal characters'],
    ['SET k x IFEQ', SYNTAX],
    ['SET k x IFEQ a NX', null],
    ['SET k x XX IFNE a', SYNTAX],
    ['SET k x IFEQ a IFNE a', SYNTAX],
    ['RPUSH l a', 1],
    ['SET l x IFEQ a', WRONG_TYPE],
  ],
  DIGEST: [
    ['SET k hello', 'OK'],
    ['DIGEST k', HELLO],
    ['SET k 12345', 'OK'],
    ['DIGEST k', (d) => /^[0-9a-f]{16}$/.test(String(d))],
    ['DIGEST none', null],
    ['RPUSH l a', 1],
    ['DIGEST l', WRONG_TYPE],
  ],
  'DELEX and DELIFEQ': [
    ['SET k hello', 'OK'],
    ['DELEX k IFEQ x', 0],
    ['DELEX k IFNE hello', 0],
    [`DELEX k IFDNE ${HELLO}`, 0],
    ['DELEX k IFXX hello', '-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE'],
    ['DELEX k IFDEQ x', '-ERR must be exactly 16 hexadecimal characters'],
    ['DELEX k IFEQ', "-ERR wrong number of arguments for 'delex' command"],
    [`DELEX k IFDEQ ${HELLO}`, 1],
    ['DELEX k IFNE x', 0],
    ['RPUSH l a', 1],
    ['DELEX l IFEQ a', '-ERR Key should be of string type if conditions are specified'],
    ['DELIFEQ l a', WRONG_TYPE],
    ['DELEX l', 1],
    ['SET k 1', 'OK'],
    ['DELIFEQ k 2', 0],
    ['DELIFEQ k 1', 1],
    ['DELIFEQ k 1', 0],
  ],
  INCREX: [
    ['INCREX k BYINT 3 UBOUND 5 EX 100 ENX', [3, 3]],
    ['INCREX k BYINT 3 UBOUND 5 PERSIST', [3, 0]],
    ['INCREX k BYINT 3 UBOUND 5 SATURATE EX 500 ENX', [5, 2]],
    ['TTL k', ttl(100)],
    ['INCREX k BYFLOAT 0.5 PERSIST', ['5.5', '0.5']],
    ['TTL k', -1],
    ['INCREX k BYFLOAT 0.5 PX 1', ['6', '0.5']],
    ['PAUSE 30', null],
    ['INCREX k EX 100 ENX', [1, 1]],
    ['TTL k', ttl(100)],
    ['INCREX k EXAT 1', [2, 1]],
    ['EXISTS k', 0],
  ],
  MSETEX: [
    ['MSETEX 2 a 1 b 2 NX EX 100', 1],
    ['TTL b', ttl(100)],
    ['MSETEX 2 b 3 c 3 NX', 0],
    ['MSETEX 2 b 3 c 3 XX', 0],
    ['MSETEX 2 a 3 b 4 XX KEEPTTL', 1],
    ['TTL a', ttl(100)],
    ['MGET a b c', ['3', '4', null]],
    ['MSETEX 1 a 5', 1],
    ['TTL a', -1],
    ['MSETEX 1 a 6 EXAT 1', 1],
    ['GET a', null],
    ['MSETEX 0 a 1', '-ERR invalid numkeys value'],
    ['MSETEX x a 1', '-ERR invalid numkeys value'],
    ['MSETEX 2 a 1', '-ERR wrong number of key-value pairs'],
    ['MSETEX 1 a 1 GET', SYNTAX],
    ['MSETEX 1 a 1 IFEQ 1', SYNTAX],
    ['MSETEX 1 a 1 EX 0', "-ERR invalid expire time in 'msetex' command"],
    ['COMMAND GETKEYS MSETEX 2 a 1 b 2 EX 5', ['a', 'b']],
  ],
  'the last entry of a stream': [
    ['XREAD STREAMS s +', null],
    ['XADD s 1-1 f a', '1-1'],
    ['XADD s 1-2 f b', '1-2'],
    ['XADD s 1-3 f c', '1-3'],
    ['XREAD STREAMS s +', [['s', [['1-3', ['f', 'c']]]]]],
    ['XDEL s 1-3', 1],
    ['XREAD COUNT 5 STREAMS s +', [['s', [['1-2', ['f', 'b']]]]]],
    ['XGROUP CREATE s g 0', 'OK'],
    ['XREADGROUP GROUP g c STREAMS s +', has('The + ID is meaningless in the context of XREADGROUP')],
  ],
  'XDELEX and XACKDEL': [
    ...[1, 2, 3, 4, 5, 6].map((n) => [`XADD s ${n}-0 f v`, `${n}-0`] as const),
    ['XGROUP CREATE s g 0', 'OK'],
    ['XGROUP CREATE s h 0', 'OK'],
    ['XREADGROUP GROUP g c COUNT 5 STREAMS s >', has('5-0')],
    ['XREADGROUP GROUP h c COUNT 4 STREAMS s >', has('4-0')],
    ['XDELEX s IDS 2 1-0 9-0', [1, -1]],
    ['XPENDING s g', [5, '1-0', '5-0', [['c', '5']]]],
    ['XDELEX s DELREF IDS 1 2-0', [1]],
    ['XPENDING s g', [4, '1-0', '5-0', [['c', '4']]]],
    ['XPENDING s h', [3, '1-0', '4-0', [['c', '3']]]],
    ['XDELEX s ACKED IDS 2 3-0 6-0', [2, 2]],
    ['XACKDEL s g ACKED IDS 1 3-0', [2]],
    ['XACKDEL s h ACKED IDS 1 3-0', [1]],
    ['XACKDEL s g IDS 2 4-0 6-0', [1, -1]],
    [
      'XRANGE s - +',
      [
        ['5-0', ['f', 'v']],
        ['6-0', ['f', 'v']],
      ],
    ],
    ['XDELEX none IDS 2 1-0 2-0', [-1, -1]],
    ['XACKDEL s none IDS 1 5-0', [-1]],
    ['XDELEX s IDS 0 1-0', '-ERR Number of IDs must be a positive integer'],
    ['XDELEX s IDS 2 1-0', '-ERR The `numids` parameter must match the number of arguments'],
    ['XDELEX s IDS 1 1-0 2-0', SYNTAX],
    ['XDELEX s WHAT IDS 1 1-0', SYNTAX],
    ['XDELEX s ACKED IDS 1 9-0', [2]],
  ],
  'XREADGROUP CLAIM': [
    ...[1, 2, 3].map((n) => [`XADD s ${n}-0 f v`, `${n}-0`] as const),
    ['XGROUP CREATE s g 0', 'OK'],
    ['XREADGROUP GROUP g c COUNT 2 STREAMS s >', has('2-0')],
    ['XREADGROUP GROUP g d COUNT 1 CLAIM 0 STREAMS s >', has('1-0')],
    [
      'XPENDING s g',
      [
        2,
        '1-0',
        '2-0',
        [
          ['c', '1'],
          ['d', '1'],
        ],
      ],
    ],
    ['XREADGROUP GROUP g e CLAIM 60000 STREAMS s >', [['s', [['3-0', ['f', 'v'], 0, 0]]]]],
    ['XREADGROUP GROUP g e CLAIM 60000 STREAMS s >', null],
    ['PAUSE 30', null],
    ['XREADGROUP GROUP g e CLAIM 20 STREAMS s >', has('1-0,f,v')],
    ['XPENDING s g', [3, '1-0', '3-0', [['e', '3']]]],
    ['XREADGROUP GROUP g e CLAIM -1 STREAMS s >', '-ERR min-idle-time must be a positive integer'],
    ['XREADGROUP GROUP g e CLAIM x STREAMS s >', '-ERR min-idle-time is not an integer or out of range'],
    ['XREAD CLAIM 1 STREAMS s 0', '-ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.'],
  ],
  'trimming, and what groups have pending': [
    ...[1, 2, 3, 4, 5, 6].map((n) => [`XADD s ${n}-0 f v`, `${n}-0`] as const),
    ['XTRIM s MAXLEN 5 ACKED', 1],
    ['XGROUP CREATE s g 0', 'OK'],
    ['XREADGROUP GROUP g c COUNT 4 STREAMS s >', has('5-0')],
    ['XACK s g 3-0 5-0', 2],
    ['XTRIM s MINID 5-0 ACKED', 1],
    ['XTRIM s MAXLEN 0 ACKED', 1],
    ['XADD s MAXLEN 3 ACKED 7-0 f v', '7-0'],
    ['XLEN s', 4],
    ['XADD s KEEPREF MAXLEN 4 8-0 f v', '8-0'],
    ['XPENDING s g', [2, '2-0', '4-0', [['c', '2']]]],
    ['XADD s DELREF MAXLEN 2 9-0 f v', '9-0'],
    ['XPENDING s g', [1, '2-0', '2-0', [['c', '1']]]],
    ['XTRIM s DELREF MAXLEN 1 KEEPREF', SYNTAX],
    ['XADD s KEEPREF ACKED 10-0 f v', '-ERR Invalid stream ID specified as stream command argument'],
  ],
  CLIENT: [
    ['CLIENT CAPA redirect', 'OK'],
    ['CLIENT SETINFO lib-name some-library', 'OK'],
    ['CLIENT SETINFO LIB-VER 1.2', 'OK'],
    ['CLIENT INFO', has('lib-name=some-library lib-ver=1.2')],
    ['CLIENT SETINFO lib-ver "1 2"', '-ERR lib-ver cannot contain spaces, newlines or special characters.'],
    ['CLIENT NO-TOUCH ON', 'OK'],
    ['CLIENT KILL MAXAGE 1000', 0],
  ],
  'the version': [
    ['INFO server', matches(/^redis_version:8\.8\.0\r$/m)],
    ['HELLO', has('version,8.8.0')],
    ['EVAL "return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}" 0', ['8.8.0', 0x080800]],
  ],
  'commands that wait do not in scripts': [
    ['RPUSH l a b', 2],
    [script("'BLPOP', 'l', 0"), ['l', 'a']],
    [script("'BLMOVE', 'l', 'm', 'LEFT', 'LEFT', 0"), 'b'],
    [script("'BRPOP', 'l', 0"), null],
    [script("'BRPOPLPUSH', 'l', 'm', 0"), null],
    [script("'BZPOPMIN', 'z', 0"), null],
    [script("'BZPOPMAX', 'z', 0"), null],
    ['XGROUP CREATE s g 0 MKSTREAM', 'OK'],
    [script("'XREAD', 'BLOCK', 0, 'STREAMS', 's', '$'"), null],
    [script("'XREADGROUP', 'GROUP', 'g', 'c', 'BLOCK', 0, 'STREAMS', 's', '>'"), null],
    [script("'WAIT', 5, 0"), 0],
  ],
  'os.clock, and nothing else of os': [
    ['EVAL "local began = os.clock() while os.clock() - began < 0.002 do end return 1" 0', 1],
    ['EVAL "local names = {} for name in pairs(os) do table.insert(names, name) end return names" 0', ['clock']],
    ['EVAL "os.clock = 1" 0', has('readonly table')],
  ],
  "Valkey's name for the table redis": [
    [`EVAL "return server.call('SET', KEYS[1], 'v')" 1 k`, 'OK'],
    ['EVAL "return server == redis" 0', 1],
  ],
  'when a consumer last got an entry': [
    ['XGROUP CREATE s g 0 MKSTREAM', 'OK'],
    ['XGROUP CREATECONSUMER s g c', 1],
    ['XREADGROUP GROUP g c STREAMS s 0', [['s', []]]],
    ['XINFO CONSUMERS s g', matches(/^name,c,pending,0,idle,\d+,inactive,-1$/)],
    ['XINFO STREAM s FULL', matches(/seen-time,\d+,active-time,-1,pel-count/)],
    ['XADD s 1-0 f v', '1-0'],
    ['XREADGROUP GROUP g c STREAMS s >', has('1-0')],
    ['XINFO STREAM s FULL', matches(/seen-time,(\d+),active-time,\1,/)],
    ['PAUSE 110', null],
    ['XREADGROUP GROUP g c STREAMS s 0', has('1-0')],
    ['XINFO CONSUMERS s g', (reply) => (reply as number[][]).every((c) => c[7] > c[5])],
    ['XCLAIM s g d 0 1-0 JUSTID', ['1-0']],
    ['XINFO STREAM s FULL', matches(/name,d,seen-time,(\d+),active-time,\1,/)],
  ],
  WAITAOF: [
    ['SET k v', 'OK'],
    ['WAITAOF 2 0 0', '-ERR value is out of range, value must between 0 and 1'],
    ['WAITAOF 0 -1 0', '-ERR value is out of range, must be positive'],
    ['WAITAOF 0 0 -1', '-ERR timeout is negative'],
    // these servers keep nothing on disk
    ['WAITAOF 0 0 0', [0, 0]],
    ['WAITAOF 1 0 0', '-ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.'],
  ],
};

for (const [name, body] of expectedTests(SEQUENCES)) scaledTest(name, body);

test('what concerns one node: fields of INFO, CLIENT INFO and ACL LOG, and a library for Valkey', async (t) => {
  const server = await startNode(t);
  const [redis, other] = [await server.connect(), await server.connect()];
  const shows = async (...lines: string[]) => {
    const info = await redis.info();
    for (const line of lines) assert.match(info, new RegExp(`^${line}\r$`, 'm'));
  };
  await redis.watch('a', 'b', 'a');
  await other.subscribe('news');
  assert.match(String(await redis.client('INFO')), / multi=-1 watch=2 /);
  await shows('watching_clients:1', 'total_watched_keys:2', 'pubsub_clients:1', 'eventloop_cycles:[1-9]\\d*');
  await shows(`listener0:name=tcp,bind=127.0.0.1.*,port=${server.port}`);

  const began = Date.now();
  for (const user of ['a', 'b', 'a']) await assert.rejects(redis.auth(user, 'wrong'), /WRONGPASS/);
  const [again, once] = ((await redis.acl('LOG')) as unknown[][]).map((entry) => entry.slice(-6));
  assert.deepEqual([again[0], again[2], again[4]], ['entry-id', 'timestamp-created', 'timestamp-last-updated']);
  assert.deepEqual([again[1], once[1]], [0, 1]);
  const times = [began, again[3], once[3], once[5], again[5], Date.now()].map(Number);
  assert.deepEqual(times, [...times].sort());
  await shows('acl_access_denied_auth:3', 'acl_access_denied_cmd:0');
  await redis.config('RESETSTAT');
  await shows('acl_access_denied_auth:0');

  await redis.function(
    'LOAD',
    "#!lua name=l\nserver.register_function('f', function() return server.call('PING') end)",
  );
  assert.equal(await redis.fcall('f', 0), 'PONG');
});
