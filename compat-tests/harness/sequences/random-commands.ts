// Draws random commands, valid or not. They use few keys and values, because a sequence only tests something when
// commands work on each other's results.

import type { Prng } from '../prng.ts';
import { textOf } from '../reply.ts';
import { asDoubles, type Normaliser, replaced, roundedTo, sorted, sortedPairs, typeOnly } from './normalise.ts';

type Drawer = (random: Prng) => string[];

const KEYS = ['a', 'b', 'c', 'key:1', 'key:2', 'k\x00\xff'];
const VALUES = [
  '',
  '0',
  '1',
  '-1',
  '10',
  '007',
  ' 1',
  '1 ',
  '+5',
  '3.14',
  '-0',
  '1e3',
  'inf',
  'nan',
  'hello',
  'Hello World',
  '\x00\x01\xfe\xff',
  'x'.repeat(44),
  'y'.repeat(45),
  '9223372036854775807',
  '-9223372036854775808',
  '9223372036854775808',
  '99999999999999999999',
];
const INTEGERS = ['0', '1', '-1', '2', '7', '-3', '100', '9223372036854775807', '-9223372036854775808', 'x', '', '1.5'];
const FLOATS = ['0.1', '-0.1', '1', '3.0e2', '1e20', 'inf', '-inf', 'nan', 'abc', '', ' 1', '0x10', '1e-5'];
const OFFSETS = ['0', '1', '2', '3', '5', '-1', '-2', '-5', '100', 'x', '9223372036854775807', '-9223372036854775808'];
const BIT_OFFSETS = ['0', '1', '7', '8', '9', '31', '63', '100', '-1', 'x', '4294967296'];
const BIT_TYPES = ['u1', 'u8', 'i8', 'i5', 'u4', 'i64', 'u63', 'u64', 'i65', 'x8', 'u0', 'i16'];
const GOOD_BIT_TYPES = ['u1', 'u3', 'u8', 'i8', 'i5', 'i64', 'u63', 'i16', 'u32'];
const FLAGS = ['NX', 'XX', 'GT', 'LT', 'nx'];
const PATTERNS = ['*', 'a', 'key:*', 'key:?', '[ab]', '[^a]', 'k*', '\\a', '', '[a-c]', '*1'];

const key: Drawer = (random) => [random.pick(KEYS)];
const value: Drawer = (random) => [random.pick(VALUES)];
const integer: Drawer = (random) => [random.pick(INTEGERS)];
const offset: Drawer = (random) => [random.pick(OFFSETS)];

// Relative times are whole thousands of seconds, so that rounding can tell them apart. They are hardly ever drawn
// twice, so that GT and LT do not depend on the millisecond in which a command ran.
function seconds(random: Prng): string {
  if (random.chance(0.15)) return random.pick(['0', '-1', 'x', '9223372036854775807', '', '1.5']);
  return String((1 + random.int(50_000)) * 1000);
}
function milliseconds(random: Prng): string {
  const drawn = seconds(random);
  return /^\d{4,9}$/.test(drawn) ? `${drawn}000` : drawn;
}
/** Absolute times are whole thousands of seconds from this moment on, which is later than any relative time ends. */
const FIRST_MOMENT = 4_000_000_000;
function moment(random: Prng): string {
  if (random.chance(0.15)) return random.pick(['0', '-1', 'x', '1', '9223372036854775807']);
  return String(FIRST_MOMENT + random.int(50_000) * 1000);
}
function momentMs(random: Prng): string {
  const drawn = moment(random);
  return /^\d{10}$/.test(drawn) ? `${drawn}000` : drawn;
}

function expiry(random: Prng): string[] {
  switch (random.int(4)) {
    case 0:
      return ['EX', seconds(random)];
    case 1:
      return ['PX', milliseconds(random)];
    case 2:
      return ['EXAT', moment(random)];
    default:
      return ['pxat', momentMs(random)];
  }
}

function some(random: Prng, most: number, drawer: Drawer): string[] {
  const drawn: string[] = [];
  for (let i = random.int(most) + 1; i > 0; i--) drawn.push(...drawer(random));
  return drawn;
}

function setOptions(random: Prng): string[] {
  const options: string[] = [];
  if (random.chance(0.3)) options.push(random.pick(['NX', 'XX', 'xx']));
  if (random.chance(0.3)) options.push(random.pick(['GET', 'get']));
  if (random.chance(0.3)) options.push(...expiry(random));
  if (random.chance(0.15)) options.push(random.pick(['KEEPTTL', 'NX', 'XX', 'PERSIST', 'BOGUS']));
  return options;
}

function bitRange(random: Prng): string[] {
  const range = [...offset(random), ...offset(random)];
  if (random.chance(0.5)) range.push(random.pick(['BYTE', 'BIT', 'bit', 'NIBBLE']));
  return range;
}

function bitOffset(random: Prng): string {
  return random.chance(0.2) ? `#${random.pick(['0', '1', '3', 'x', ''])}` : random.pick(BIT_OFFSETS);
}

// One bad word makes a whole BITFIELD fail, so most words are valid.
function bitfieldOperation(random: Prng): string[] {
  if (random.chance(0.85)) {
    const type = random.pick(GOOD_BIT_TYPES);
    const at = random.pick(['0', '1', '5', '8', '13', '#0', '#1', '#2', '100']);
    const amount = random.pick(['0', '1', '-1', '3', '-7', '100', '-200', '65000', ...INTEGERS.slice(7, 9)]);
    return random.pick([
      ['GET', type, at],
      ['SET', type, at, amount],
      ['INCRBY', type, at, amount],
      ['OVERFLOW', random.pick(['WRAP', 'SAT', 'FAIL'])],
    ]);
  }
  const type = random.pick(BIT_TYPES);
  switch (random.int(5)) {
    case 0:
      return ['GET', type, bitOffset(random)];
    case 1:
      return ['SET', type, bitOffset(random), random.pick(INTEGERS)];
    case 2:
      return ['OVERFLOW', random.pick(['WRAP', 'SAT', 'FAIL', 'fail', 'NO'])];
    default:
      return ['INCRBY', type, bitOffset(random), random.pick(INTEGERS)];
  }
}

function flags(random: Prng): string[] {
  const drawn: string[] = [];
  while (random.chance(0.3)) drawn.push(random.pick(FLAGS));
  return drawn;
}

const db: Drawer = (random) => [random.pick(['0', '1', '1', '2', '16', '-1', 'x'])];

const STRINGS_AND_KEYS: readonly [weight: number, draw: Drawer][] = [
  [8, (r) => ['SET', ...key(r), ...value(r)]],
  [6, (r) => ['SET', ...key(r), ...value(r), ...setOptions(r)]],
  [4, (r) => ['GET', ...key(r)]],
  [1, (r) => ['GETSET', ...key(r), ...value(r)]],
  [1, (r) => ['GETDEL', ...key(r)]],
  [2, (r) => ['GETEX', ...key(r), ...(r.chance(0.7) ? expiry(r) : [r.pick(['PERSIST', 'NX', 'KEEPTTL'])])]],
  [1, (r) => ['SETNX', ...key(r), ...value(r)]],
  [1, (r) => ['SETEX', ...key(r), seconds(r), ...value(r)]],
  [1, (r) => ['PSETEX', ...key(r), milliseconds(r), ...value(r)]],
  [1, (r) => ['MSET', ...some(r, 3, (x) => [...key(x), ...value(x)]), ...(r.chance(0.1) ? ['odd'] : [])]],
  [1, (r) => ['MSETNX', ...some(r, 2, (x) => [...key(x), ...value(x)])]],
  [2, (r) => ['MGET', ...some(r, 4, key)]],
  [2, (r) => ['APPEND', ...key(r), ...value(r)]],
  [1, (r) => ['STRLEN', ...key(r)]],
  [2, (r) => ['SETRANGE', ...key(r), r.pick(['0', '1', '5', '-1', 'x', '536870912', '20']), ...value(r)]],
  [2, (r) => [r.pick(['GETRANGE', 'SUBSTR']), ...key(r), ...offset(r), ...offset(r)]],
  [1, (r) => ['LCS', ...key(r), ...key(r), ...lcsOptions(r)]],
  [3, (r) => [r.pick(['INCR', 'DECR']), ...key(r)]],
  [3, (r) => [r.pick(['INCRBY', 'DECRBY']), ...key(r), ...integer(r)]],
  [2, (r) => ['INCRBYFLOAT', ...key(r), r.pick(FLOATS)]],
  [1, (r) => ['SET', ...key(r), String(r.int(2000) - 1000)]],
  [1, (r) => ['SET', ...key(r), String((r.int(20000) - 10000) / 100)]],
  [2, (r) => ['SETBIT', ...key(r), r.pick(BIT_OFFSETS), r.pick(['0', '1', '1', '2', 'x'])]],
  [1, (r) => ['GETBIT', ...key(r), r.pick(BIT_OFFSETS)]],
  [2, (r) => ['BITCOUNT', ...key(r), ...(r.chance(0.6) ? bitRange(r) : r.chance(0.1) ? ['1'] : [])]],
  [2, (r) => ['BITPOS', ...key(r), r.pick(['0', '1', '2', 'x']), ...bitposRange(r)]],
  [1, (r) => ['BITOP', r.pick(['AND', 'OR', 'XOR', 'NOT', 'nand']), ...key(r), ...some(r, 3, key)]],
  [2, (r) => ['BITFIELD', ...key(r), ...some(r, 3, bitfieldOperation)]],
  [
    1,
    (r) => [
      'BITFIELD_RO',
      ...key(r),
      ...(r.chance(0.7) ? ['GET', r.pick(BIT_TYPES), bitOffset(r)] : bitfieldOperation(r)),
    ],
  ],
  [2, (r) => [r.pick(['DEL', 'UNLINK', 'EXISTS', 'TOUCH']), ...some(r, 3, key)]],
  [1, (r) => ['TYPE', ...key(r)]],
  [2, (r) => ['EXPIRE', ...key(r), seconds(r), ...flags(r)]],
  [1, (r) => ['PEXPIRE', ...key(r), milliseconds(r), ...flags(r)]],
  [1, (r) => ['EXPIREAT', ...key(r), moment(r), ...flags(r)]],
  [1, (r) => ['PEXPIREAT', ...key(r), momentMs(r), ...flags(r)]],
  [2, (r) => ['TTL', ...key(r)]],
  [1, (r) => ['PTTL', ...key(r)]],
  [1, (r) => ['EXPIRETIME', ...key(r)]],
  [1, (r) => ['PEXPIRETIME', ...key(r)]],
  [1, (r) => ['PERSIST', ...key(r)]],
  [1, (r) => [r.pick(['RENAME', 'RENAMENX']), ...key(r), ...key(r)]],
  [1, (r) => ['COPY', ...key(r), ...key(r), ...copyOptions(r)]],
  [1, (r) => ['MOVE', ...key(r), ...db(r)]],
  [1, (r) => ['SELECT', ...db(r)]],
  [0.3, (r) => ['SWAPDB', ...db(r), ...db(r)]],
  [1, (r) => ['KEYS', r.pick(PATTERNS)]],
  [1, (r) => ['SCAN', '0', 'MATCH', r.pick(PATTERNS), 'COUNT', '1000']],
  [1, () => ['DBSIZE']],
  [0.5, () => ['RANDOMKEY']],
  [1, (r) => ['OBJECT', 'ENCODING', ...key(r)]],
  [0.1, (r) => [r.pick(['FLUSHDB', 'FLUSHALL']), ...(r.chance(0.5) ? [r.pick(['SYNC', 'ASYNC', 'NOW'])] : [])]],
  [0.5, (r) => [r.pick(['GET', 'SET', 'INCR', 'MGET', 'NOSUCH', 'OBJECT']), ...some(r, 4, value)]],
];

/** Fields of hashes. */
const field: Drawer = (random) => [random.pick(['f', 'g', 'h', '', '\x00\xff', 'i'.repeat(65)])];

/** Elements of lists. There are few, so that commands find them. */
const element: Drawer = (random) => [random.pick(['a', 'b', 'c', '1', '', 'e'.repeat(70)])];
/** Redis cuts an index to 32 bits. */
const index: Drawer = (random) => [random.pick(OFFSETS).slice(0, 9)];
const ENDS = ['LEFT', 'RIGHT', 'left', 'RIGHT', 'UP'];

function lposOptions(random: Prng): string[] {
  const options: string[] = [];
  if (random.chance(0.4)) options.push('RANK', random.pick(['1', '2', '-1', '-2', '0', 'x']));
  if (random.chance(0.4)) options.push('COUNT', random.pick(['0', '1', '2', '-1', 'x']));
  if (random.chance(0.3)) options.push('MAXLEN', random.pick(['0', '1', '3', '-1']));
  return options;
}

function mpopCount(random: Prng): string[] {
  return random.chance(0.5) ? ['COUNT', random.pick(['1', '2', '100', '0', 'x'])] : [];
}

/** Members of sets, also integers, as small sets of integers are sorted. */
const member: Drawer = (random) => [random.pick(['a', 'b', 'c', '1', '2', '10', '-3', '', '01'])];

const SCORES = ['0', '1', '2', '2', '3.5', '-1', '1e3', 'inf', '-inf', '-0', '0.1', 'x', 'nan'];
const BOUNDS = ['-inf', '+inf', '0', '1', '(1', '2', '(2', '3.5', '1000', 'x'];
const score: Drawer = (random) => [random.pick(SCORES)];
const bounds: Drawer = (random) => [random.pick(BOUNDS), random.pick(BOUNDS)];

function zaddOptions(random: Prng): string[] {
  const options: string[] = [];
  while (random.chance(0.3)) options.push(random.pick(['NX', 'XX', 'GT', 'LT', 'CH', 'ch', 'INCR']));
  return options;
}

function rangeOptions(random: Prng): string[] {
  const options: string[] = [];
  if (random.chance(0.3)) options.push('WITHSCORES');
  if (random.chance(0.3)) options.push('LIMIT', random.pick(['0', '1', '2', '-1']), random.pick(['0', '1', '2', '-1']));
  return options;
}

/** ZRANGE and ZRANGESTORE: a range of ranks, or of scores with their options. */
function anyRange(random: Prng): string[] {
  const reversed = random.chance(0.4) ? ['REV'] : [];
  if (random.chance(0.5)) return [...offset(random), ...offset(random), ...reversed];
  return [...bounds(random), 'BYSCORE', ...reversed, ...rangeOptions(random).filter((word) => word !== 'WITHSCORES')];
}

function unionOptions(random: Prng): string[] {
  const options: string[] = [];
  if (random.chance(0.4)) options.push('WEIGHTS', ...score(random), ...score(random));
  if (random.chance(0.4)) options.push('AGGREGATE', random.pick(['SUM', 'MIN', 'MAX', 'min', 'AVG']));
  return options;
}

const COLLECTIONS: readonly [weight: number, draw: Drawer][] = [
  [4, (r) => [r.pick(['HSET', 'HMSET']), ...key(r), ...some(r, 3, (x) => [...field(x), ...value(x)])]],
  [1, (r) => ['HSETNX', ...key(r), ...field(r), ...value(r)]],
  [2, (r) => [r.pick(['HGET', 'HEXISTS', 'HSTRLEN']), ...key(r), ...field(r)]],
  [2, (r) => [r.pick(['HDEL', 'HMGET']), ...key(r), ...some(r, 4, field)]],
  [2, (r) => ['HINCRBY', ...key(r), ...field(r), ...integer(r)]],
  [2, (r) => ['HINCRBYFLOAT', ...key(r), ...field(r), r.pick(FLOATS)]],
  [1, (r) => [r.pick(['HGETALL', 'HKEYS', 'HVALS', 'HLEN']), ...key(r)]],
  [1, (r) => ['HSCAN', ...key(r), '0', ...(r.chance(0.3) ? ['MATCH', r.pick(PATTERNS)] : [])]],
  [5, (r) => [r.pick(['LPUSH', 'RPUSH', 'LPUSHX', 'RPUSHX']), ...key(r), ...some(r, 4, element)]],
  [2, (r) => [r.pick(['LPOP', 'RPOP']), ...key(r), ...(r.chance(0.3) ? integer(r) : [])]],
  [2, (r) => ['LRANGE', ...key(r), ...offset(r), ...offset(r)]],
  [0.5, (r) => ['LTRIM', ...key(r), ...offset(r), ...offset(r)]],
  [1, (r) => ['LINDEX', ...key(r), ...index(r)]],
  [1, (r) => ['LSET', ...key(r), ...index(r), ...element(r)]],
  [2, (r) => ['LINSERT', ...key(r), r.pick(['BEFORE', 'AFTER', 'after', 'AT']), ...element(r), ...element(r)]],
  [1, (r) => ['LREM', ...key(r), ...offset(r), ...element(r)]],
  [1, (r) => ['LPOS', ...key(r), ...element(r), ...lposOptions(r)]],
  [2, (r) => ['LMOVE', ...key(r), ...key(r), r.pick(ENDS), r.pick(ENDS)]],
  [1, (r) => ['RPOPLPUSH', ...key(r), ...key(r)]],
  [1, (r) => ['LMPOP', r.pick(['1', '2', '2', '3', '0', 'x']), ...key(r), ...key(r), r.pick(ENDS), ...mpopCount(r)]],
  [5, (r) => ['SADD', ...key(r), ...some(r, 5, member)]],
  [2, (r) => [r.pick(['SREM', 'SMISMEMBER']), ...key(r), ...some(r, 4, member)]],
  [2, (r) => [r.pick(['SMEMBERS', 'SCARD']), ...key(r)]],
  [1, (r) => ['SISMEMBER', ...key(r), ...member(r)]],
  [2, (r) => ['SMOVE', ...key(r), ...key(r), ...member(r)]],
  [2, (r) => [r.pick(['SINTER', 'SUNION', 'SDIFF']), ...some(r, 3, key)]],
  [2, (r) => [r.pick(['SINTERSTORE', 'SUNIONSTORE', 'SDIFFSTORE']), ...key(r), ...some(r, 2, key)]],
  [1, (r) => ['SINTERCARD', r.pick(['1', '2', '2', '0', 'x']), ...key(r), ...key(r), ...limit(r)]],
  [0.5, (r) => ['SPOP', ...key(r), r.pick(['0', '100', '-1', 'x'])]],
  [0.5, (r) => ['SRANDMEMBER', ...key(r), r.pick(['0', '100', 'x'])]],
  [6, (r) => ['ZADD', ...key(r), ...zaddOptions(r), ...some(r, 4, (x) => [...score(x), ...member(x)])]],
  [3, (r) => ['ZINCRBY', ...key(r), ...score(r), ...member(r)]],
  [2, (r) => [r.pick(['ZREM', 'ZMSCORE']), ...key(r), ...some(r, 3, member)]],
  [2, (r) => [r.pick(['ZSCORE', 'ZRANK', 'ZREVRANK']), ...key(r), ...member(r)]],
  [3, (r) => ['ZRANGE', ...key(r), ...anyRange(r), ...(r.chance(0.5) ? ['WITHSCORES'] : [])]],
  [1, (r) => ['ZRANGESTORE', ...key(r), ...key(r), ...anyRange(r)]],
  [1, (r) => [r.pick(['ZRANGEBYSCORE', 'ZREVRANGEBYSCORE']), ...key(r), ...bounds(r), ...rangeOptions(r)]],
  [1, (r) => [r.pick(['ZCOUNT', 'ZREMRANGEBYSCORE']), ...key(r), ...bounds(r)]],
  [1, (r) => ['ZREMRANGEBYRANK', ...key(r), ...offset(r), ...offset(r)]],
  [1, (r) => [r.pick(['ZPOPMIN', 'ZPOPMAX']), ...key(r), ...(r.chance(0.3) ? integer(r) : [])]],
  [1, (r) => ['ZMPOP', r.pick(['1', '2', '2', '0']), ...key(r), ...key(r), r.pick(['MIN', 'MAX']), ...mpopCount(r)]],
  [2, (r) => [r.pick(['ZUNION', 'ZINTER']), '2', ...key(r), ...key(r), ...unionOptions(r), 'WITHSCORES']],
  [1, (r) => [r.pick(['ZUNIONSTORE', 'ZINTERSTORE']), ...key(r), '2', ...key(r), ...key(r), ...unionOptions(r)]],
  [1, (r) => ['ZDIFFSTORE', ...key(r), '2', ...key(r), ...key(r)]],
  [0.5, (r) => ['ZSCAN', ...key(r), '0']],
];

function limit(random: Prng): string[] {
  return random.chance(0.5) ? ['LIMIT', random.pick(['0', '1', '2', '-1', 'x'])] : [];
}

const IDS = ['1-1', '1-2', '2-1', '3-1', '5', '7-3', '100-1', '0-0', 'x'];
const id: Drawer = (random) => [random.pick(IDS)];
const rangeId = (random: Prng) => random.pick(['-', '+', '2', '(1-1', '(2-1', '3-1', 'x']);
const group: Drawer = (random) => [random.pick(['one', 'one', 'two'])];
const consumer: Drawer = (random) => [random.pick(['you', 'me'])];
const count = (random: Prng) => (random.chance(0.5) ? ['COUNT', random.pick(['0', '1', '2', '10', '-1'])] : []);
const trim = (random: Prng) => [random.pick(['MAXLEN', 'MINID']), random.pick(['0', '1', '2', '3-1', 'x'])];

/** Redis's errors about groups end at a key's first zero byte. */
const stream: Drawer = (random) => [random.pick(KEYS.filter((name) => !name.includes('\0')))];

/** Commands whose replies contain no time and no random id. */
const STREAMS: readonly [weight: number, draw: Drawer][] = [
  [8, (r) => ['XADD', ...stream(r), ...(r.chance(0.1) ? trim(r) : []), ...id(r), ...field(r), ...value(r)]],
  [1, (r) => ['XADD', ...stream(r), 'NOMKSTREAM', ...id(r), ...field(r), ...value(r)]],
  [1, (r) => ['XLEN', ...stream(r)]],
  [2, (r) => [r.pick(['XRANGE', 'XREVRANGE']), ...stream(r), rangeId(r), rangeId(r), ...count(r)]],
  [1, (r) => ['XDEL', ...stream(r), ...some(r, 3, id)]],
  [0.5, (r) => ['XTRIM', ...stream(r), ...trim(r)]],
  [0.5, (r) => ['XSETID', ...stream(r), ...id(r)]],
  [1, (r) => ['XREAD', ...count(r), 'STREAMS', ...stream(r), ...stream(r), ...id(r), ...id(r)]],
  [
    3,
    (r) => [
      'XGROUP',
      'CREATE',
      ...stream(r),
      ...group(r),
      r.pick(['0', '$', '2-1', 'x']),
      ...(r.chance(0.8) ? ['MKSTREAM'] : []),
    ],
  ],
  [0.5, (r) => ['XGROUP', r.pick(['CREATECONSUMER', 'DELCONSUMER']), ...stream(r), ...group(r), ...consumer(r)]],
  [0.3, (r) => ['XGROUP', 'DESTROY', ...stream(r), ...group(r)]],
  [0.3, (r) => ['XGROUP', 'SETID', ...stream(r), ...group(r), r.pick(['0', '$', '1-1'])]],
  [
    5,
    (r) => [
      ...['XREADGROUP', 'GROUP', ...group(r), ...consumer(r), ...count(r), ...(r.chance(0.1) ? ['NOACK'] : [])],
      ...['STREAMS', ...stream(r), r.pick(['>', '>', '>', '0', '2-1'])],
    ],
  ],
  [2, (r) => ['XACK', ...stream(r), ...group(r), ...some(r, 3, id)]],
  [1, (r) => ['XPENDING', ...stream(r), ...group(r)]],
  [
    1,
    (r) => [
      'XCLAIM',
      ...stream(r),
      ...group(r),
      ...consumer(r),
      '0',
      ...some(r, 3, id),
      ...(r.chance(0.5) ? ['JUSTID'] : []),
    ],
  ],
  [1, (r) => ['XAUTOCLAIM', ...stream(r), ...group(r), ...consumer(r), '0', r.pick(['0', '2-1']), ...count(r)]],
];

const wait = (random: Prng) => random.pick(['0.01', '0.01', '0.02', '-1', 'x']);

/** Blocking commands: they find an element, or time out after some ms. */
const WAITING: readonly [weight: number, draw: Drawer][] = [
  [1, (r) => [r.pick(['BLPOP', 'BRPOP', 'BZPOPMIN', 'BZPOPMAX']), ...some(r, 2, key), wait(r)]],
  [1, (r) => ['BLMOVE', ...key(r), ...key(r), r.pick(ENDS), r.pick(ENDS), wait(r)]],
  [0.5, (r) => ['BRPOPLPUSH', ...key(r), ...key(r), wait(r)]],
  [0.5, (r) => ['BLMPOP', wait(r), '2', ...key(r), ...key(r), r.pick(ENDS), ...mpopCount(r)]],
  [0.5, (r) => ['BZMPOP', wait(r), '2', ...key(r), ...key(r), r.pick(['MIN', 'MAX']), ...mpopCount(r)]],
  [0.5, (r) => ['XREAD', 'BLOCK', '10', 'STREAMS', ...stream(r), r.pick(['$', '1-1', '7-3'])]],
];

type Drawers = readonly [weight: number, draw: Drawer][];

const maybe = (random: Prng, chance: number, ...words: string[]) => (random.chance(chance) ? words : []);

/** A keyword, the number of things that follow, which is sometimes wrong, and these. */
function counted(random: Prng, keyword: string, drawer: Drawer): string[] {
  const things = Array.from({ length: 1 + random.int(3) }, () => drawer(random));
  return [keyword, random.chance(0.1) ? random.pick(['0', '2', 'x']) : String(things.length), ...things.flat()];
}

function increxOptions(r: Prng): string[] {
  const [by, numbers] = r.chance(0.25) ? ['BYFLOAT', FLOATS] : ['BYINT', INTEGERS];
  return [
    ...maybe(r, 0.7, by, r.pick(numbers)),
    ...maybe(r, 0.3, 'LBOUND', r.pick(numbers)),
    ...maybe(r, 0.3, 'UBOUND', r.pick(numbers)),
    ...maybe(r, 0.4, 'SATURATE'),
    ...maybe(r, 0.4, ...expiry(r), ...maybe(r, 0.5, 'ENX')),
    ...maybe(r, 0.1, r.pick(['PERSIST', 'PERSIST', 'ENX'])),
  ];
}

/** The digest is that of `hello`. */
const condition: Drawer = (r) =>
  r.chance(0.7) ? [r.pick(['IFEQ', 'IFNE']), ...value(r)] : [r.pick(['IFDEQ', 'IFDNE']), '9555e8555c62dcfd'];
const fields: Drawer = (r) => counted(r, 'FIELDS', field);
/** Times of fields are absolute, so that they can be compared as they are. */
const fieldTime = (r: Prng, other: string) => r.pick([[], [other], ['EXAT', moment(r)], ['PXAT', momentMs(r)]]);
const references: Drawer = (r) => maybe(r, 0.7, r.pick(['KEEPREF', 'DELREF', 'ACKED']));

/** Producers can't choose ids, so they have a stream of their own. Its length tells which messages it has taken. */
const PRODUCED = 'produced';
/** An id that was made from the time. */
export const TIMED_ID = /^\d{13}-\d+$/;

/** What came after Redis 7.0. */
const NEWER: Drawers = [
  [6, (r) => ['INCREX', ...key(r), ...increxOptions(r)]],
  [2, (r) => ['SET', ...key(r), ...value(r), ...condition(r), ...setOptions(r)]],
  [1, (r) => ['DELEX', ...key(r), ...maybe(r, 0.8, ...condition(r))]],
  [0.5, (r) => ['DIGEST', ...key(r)]],
  [1, (r) => [...counted(r, 'MSETEX', (x) => [...key(x), ...value(x)]), ...setOptions(r)]],
  [1, (r) => ['BITOP', r.pick(['DIFF', 'DIFF1', 'ANDOR', 'ONE']), ...key(r), ...some(r, 3, key)]],
  [2, (r) => ['HEXPIREAT', ...key(r), moment(r), ...flags(r), ...fields(r), ...flags(r)]],
  [3, (r) => [r.pick(['HEXPIRETIME', 'HPEXPIRETIME', 'HPERSIST', 'HGETDEL']), ...key(r), ...fields(r)]],
  [1, (r) => ['HGETEX', ...key(r), ...fieldTime(r, 'PERSIST'), ...fields(r)]],
  [
    3,
    (r) => [
      'HSETEX',
      ...key(r),
      ...maybe(r, 0.3, r.pick(['FNX', 'FXX'])),
      ...fieldTime(r, 'KEEPTTL'),
      ...counted(r, 'FIELDS', (x) => [...field(x), ...value(x)]),
    ],
  ],
  [1, (r) => [r.pick(['ZRANK', 'ZREVRANK']), ...key(r), ...member(r), 'WITHSCORE']],
  [1, (r) => [r.pick(['ZUNION', 'ZINTER']), '2', ...key(r), ...key(r), 'AGGREGATE', 'COUNT', 'WITHSCORES']],
  [1, (r) => ['XDELEX', ...stream(r), ...references(r), ...counted(r, 'IDS', id)]],
  [1, (r) => ['XACKDEL', ...stream(r), ...group(r), ...references(r), ...counted(r, 'IDS', id)]],
  [0.5, (r) => ['XTRIM', ...stream(r), ...trim(r), ...references(r)]],
  [0.5, (r) => ['XREAD', 'STREAMS', ...stream(r), '+']],
  [
    3,
    (r) => [
      'XNACK',
      ...stream(r),
      ...group(r),
      r.pick(['SILENT', 'FAIL', 'FATAL', 'fail', 'NO']),
      ...counted(r, 'IDS', id),
      ...maybe(r, 0.2, 'RETRYCOUNT', ...integer(r)),
      ...maybe(r, 0.3, 'FORCE'),
    ],
  ],
  [
    3,
    (r) => [
      'XADD',
      PRODUCED,
      ...r.pick([
        ['IDMP', ...consumer(r), ...member(r)],
        ['IDMPAUTO', ...consumer(r)],
      ]),
      r.pick(['*', '*', '*', '1-1']),
      'f',
      ...group(r),
    ],
  ],
  [
    1,
    (r) => [
      'XCFGSET',
      r.pick([PRODUCED, PRODUCED, 'a']),
      ...maybe(r, 0.5, 'IDMP-DURATION', r.pick(['1000', '2000', '0', 'x'])),
      ...maybe(r, 0.7, 'IDMP-MAXSIZE', ...integer(r)),
    ],
  ],
  [2, () => ['XLEN', PRODUCED]],
];

const FIRST: Drawers = [...STRINGS_AND_KEYS, ...COLLECTIONS];
const ALL: Drawers = [...FIRST, ...STREAMS, ...WAITING, ...NEWER];

function lcsOptions(random: Prng): string[] {
  const options: string[] = [];
  if (random.chance(0.3)) options.push('LEN');
  if (random.chance(0.4)) options.push('IDX');
  if (random.chance(0.2)) options.push('WITHMATCHLEN');
  if (random.chance(0.2)) options.push('MINMATCHLEN', random.pick(['0', '1', '3', '-1', 'x']));
  return options;
}

function bitposRange(random: Prng): string[] {
  switch (random.int(3)) {
    case 0:
      return [];
    case 1:
      return offset(random);
    default:
      return bitRange(random);
  }
}

function copyOptions(random: Prng): string[] {
  const options: string[] = [];
  if (random.chance(0.3)) options.push('DB', ...db(random));
  if (random.chance(0.4)) options.push('REPLACE');
  return options;
}

const total = (drawers: Drawers) => drawers.reduce((sum, [weight]) => sum + weight, 0);
const TOTALS = new Map([FIRST, ALL].map((drawers) => [drawers, total(drawers)]));

/**
 * Arguments are latin1 text, one character a byte: keys and values hold bytes that are not valid UTF-8.
 * @param all false: no streams, no blocking commands and none after Redis 7.0, so that old seeds still give the same commands
 */
export function drawCommand(random: Prng, all = true): Buffer[] {
  const drawers = all ? ALL : FIRST;
  let at = (random.int(1_000_000) / 1_000_000) * TOTALS.get(drawers)!;
  for (const [weight, draw] of drawers) {
    at -= weight;
    if (at < 0) return draw(random).map((word) => Buffer.from(word, 'latin1'));
  }
  return [Buffer.from('PING')];
}

const KILO = 1000;

// A time is rounded in the form in which it was drawn, absolute or relative, because only that form is close to a whole
// thousand. In the other form two servers could answer from either side of the point at which rounding goes up.

/** For replies that state the time left. */
function relative(unitMs: 1 | 1000): Normaliser {
  const unit = unitMs === 1 ? KILO * KILO : KILO;
  return (reply) => {
    const deadline = Math.round((Number(textOf(reply)) + Date.now() / unitMs) / unit) * unit;
    if (deadline >= FIRST_MOMENT * (1000 / unitMs)) return { ...reply, text: `until about ${deadline}` };
    return roundedTo(unit)(reply);
  };
}

/** For replies that state a deadline. */
function absolute(unitMs: 1 | 1000): Normaliser {
  const unit = unitMs === 1 ? KILO * KILO : KILO;
  return (reply) => {
    const value = Number(textOf(reply));
    if (reply.type !== ':' || value <= 0) return reply;
    if (value >= FIRST_MOMENT * (1000 / unitMs)) return reply;
    return { ...reply, text: `about now + ${Math.round((value - Date.now() / unitMs) / unit) * unit}` };
  };
}

/** Gramme's last possible deadline is earlier than Redis's: in some hundred thousand years. */
const MAX_TOLD = 9e12;

const unlessForEver =
  (normalise: Normaliser): Normaliser =>
  (reply) =>
    Number(textOf(reply)) > MAX_TOLD ? { ...reply, text: 'for ever' } : normalise(reply);

// For RANDOMKEY only whether it finds a key is compared.
const NORMALISERS: Record<string, Normaliser> = {
  TTL: unlessForEver(relative(1000)),
  PTTL: unlessForEver(relative(1)),
  EXPIRETIME: unlessForEver(absolute(1000)),
  PEXPIRETIME: unlessForEver(absolute(1)),
  XADD: replaced(TIMED_ID, 'some id'),
  KEYS: sorted,
  // a hash that is too large for a listpack has no defined order
  HGETALL: sortedPairs,
  HKEYS: sorted,
  HVALS: sorted,
  HSCAN: typeOnly,
  SMEMBERS: sorted,
  SINTER: sorted,
  SUNION: sorted,
  SDIFF: sorted,
  SPOP: sorted,
  SRANDMEMBER: sorted,
  RANDOMKEY: (reply) => ('text' in reply && reply.type === '$' && reply.text !== null ? typeOnly(reply) : reply),
};

export function normaliserFor(command: readonly Buffer[]): Normaliser | undefined {
  const name = command[0].toString('latin1').toUpperCase();
  return /^B?Z/.test(name) ? asDoubles : NORMALISERS[name];
}
