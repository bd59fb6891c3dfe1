// Sorted sets: every command with its error paths, all kinds of ranges in both directions, the printed form of scores,
// and operations on several sets.

import { described } from '../../harness/sequences/described.ts';
import { about, asDoubles, shape, sorted, typeOnly } from '../../harness/sequences/normalise.ts';
import { type Family, pause, type StepLike, scanned, sequence, step } from '../../harness/sequences/sequence.ts';

const COMMANDS =
  'zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin ' +
  'zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore ' +
  'zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore zunion zunionstore';

const ALL = 'ZRANGE k 0 -1 WITHSCORES';

const SCORES = [
  ...['0', '-0', '+1', '1.5', '.5', '5.', '3.14', '0.1', '1e2', '1e-5', '1e17', '1e300', '123456789012345678'],
  ...['9007199254740993', '0.30000000000000004', '1e-7', '5e-324', '1e-400', '1e400', '-1e400', 'inf', '-inf', '+inf'],
  ...['infinity', 'nan', '', ' 1', '1 ', 'x', '1x', '0x10', '0x1p-3', '-0x1.8p1', '1,5', '9223372036854775807'],
  ...['2.9802322387695313e-08', '1125899906842624.25', '1125899906842624.75', '-3.3333333333333335'],
  ...['0e5', '0.000000e+00', '0E-8', '0x0p5', '0xep-9999'],
];

/** ZADD with this many members. */
function fill(key: string, from: number, to: number, score: (i: number) => number): string[] {
  const pairs = Array.from({ length: to - from }, (_, i) => [String(score(from + i)), `member:${from + i}`]);
  return ['ZADD', key, ...pairs.flat()];
}

function eachOf(command: string, arguments_: readonly string[]): StepLike[] {
  return arguments_.map((words) => `${command} ${words}`);
}

/** The result of ZRANGESTORE for a range. */
function stored(range: string): StepLike[] {
  return [`ZRANGESTORE d ${range}`, 'ZRANGE d 0 -1 WITHSCORES'];
}

const SCORE_RANGES = [
  ...['-inf +inf', '2 4', '(2 4', '2 (4', '(2 (4', '(2 (2', '4 2', '2.5 2.6', '(5 +inf', '-inf (1', '"" 3', '" 1" 3'],
  ...['x 1', '1 x', '( 3', 'nan 1', '(inf inf', '[1 2', '1 2 LIMIT 0 1', '-inf +inf LIMIT 1 2', '-inf +inf LIMIT 1 -1'],
  ...['-inf +inf LIMIT -1 2', '-inf +inf LIMIT 100 2', '-inf +inf LIMIT 0 0', '1 2 LIMIT 0', '1 2 LIMIT x 1'],
  ...['1 4 WITHSCORES', '1 4 WITHSCORES LIMIT 1 2', '1 4 LIMIT 1 2 withscores', '1 4 BOGUS', '1 4 REV', '1 4 BYSCORE'],
];
const REVERSED_SCORES = ['+inf -inf', '4 2', '(4 2', '4 (2', '2 4', '4 1 WITHSCORES LIMIT 1 2', '+inf -inf LIMIT 2 -1'];
const NAME_RANGES = [
  ...['- +', '[b [d', '(b [d', '[b (d', '(b (d', '(b (b', '[d [b', '+ -', '- [c', '(c +', '[bb (cc', '[ +', '- ['],
  ...['b d', '"" +', '-x +', '[a', '- + LIMIT 1 2', '- + LIMIT 1 -1', '- + LIMIT -1 1', '- + WITHSCORES', '[a\\xff +'],
];
const REVERSED_NAMES = ['+ -', '[d [b', '(d [b', '[d (b', '[b [d', '+ - LIMIT 1 2', '+ (c'];
const RANKS = ['0 -1', '1 2', '-2 -1', '2 1', '0 100', '100 200', '-100 1', '-1 0', '0 0', 'x 1', '1 x', '1.5 2'];

/** Ranges of every kind, on a sorted set that the first commands create. */
function rangesOf(fills: readonly StepLike[]): StepLike[] {
  return [
    ...fills,
    ...['ZRANGE', 'ZREVRANGE'].flatMap((name) => [
      ...eachOf(`${name} k`, RANKS),
      ...eachOf(`${name} k`, ['0 -1 WITHSCORES', '1 2 withscores', '0 -1 BOGUS', '0 -1 REV', '0 -1 LIMIT 0 1']),
    ]),
    ...eachOf('ZRANGEBYSCORE k', SCORE_RANGES),
    ...eachOf('ZCOUNT k', SCORE_RANGES.slice(0, 18)),
    ...eachOf('ZREVRANGEBYSCORE k', REVERSED_SCORES),
    ...eachOf('ZRANGE k', ['1 3 BYSCORE', '3 1 BYSCORE REV', '(1 3 BYSCORE WITHSCORES', '3 1 REV BYSCORE LIMIT 1 1']),
    ...eachOf('ZRANGE k', ['0 -1 REV', '0 1 REV WITHSCORES', '0 -1 BYSCORE BYLEX', '0 -1 LIMIT 0 -1']),
  ];
}

const OPERATIONS = ['ZUNION', 'ZINTER', 'ZDIFF'];

export const zsets: Family = {
  name: 'zsets',
  sequences: [
    sequence('what there is to say of them', described(COMMANDS)),
    sequence('ZADD and its options', [
      'ZADD k 1 a',
      'ZADD k 1 a 2 b 3 c',
      'ZADD k 5 a 2 b',
      'ZADD k CH 6 a 2 b 7 d',
      ALL,
      'ZADD k NX 9 a 9 e',
      'ZADD k XX 8 a 8 f',
      'ZADD k XX CH 9 a 9 f',
      'ZADD k GT CH 5 a 10 b 1 g',
      'ZADD k LT CH 50 a 1 b 1 h',
      'ZADD k XX GT 100 a 100 i',
      'ZADD k INCR 5 a',
      'ZADD k NX INCR 5 a',
      'ZADD k XX INCR 5 nobody',
      'ZADD k GT INCR -5 a',
      'ZADD k LT INCR -5 a',
      'ZADD k 1 x 2 x 3 x',
      'ZADD k CH 1 x 2 x',
      ALL,
      'ZADD k NX XX 1 a',
      'ZADD k NX GT 1 a',
      'ZADD k GT LT 1 a',
      'ZADD k INCR 1 a 2 b',
      'ZADD k INCR CH 1 a',
      'ZADD k 1',
      'ZADD k 1 a 2',
      'ZADD k NX CH',
      'ZADD k x a',
      'ZADD k 1 a x b',
      'ZADD missing XX 1 a',
      'ZADD missing XX INCR 1 a',
      'EXISTS missing',
      'ZADD k 1 ""',
      'ZADD k 1 "a\\x00b\\r\\n\\xff"',
      ALL,
      'TYPE k',
      'ZCARD k',
      'ZCARD missing',
    ]),
    sequence(
      'scores as they are read and printed',
      [
        ...SCORES.flatMap((score) => [`ZADD k "${score}" m`, 'ZSCORE k m', ALL, 'ZSCAN k 0', 'DEL k']),
        ...SCORES.flatMap((score) => [`ZADD k 1 m`, `ZINCRBY k "${score}" m`, 'ZSCORE k m', 'DEL k']),
      ].map((line) => step(line, asDoubles)),
    ),
    sequence('ZINCRBY', [
      'ZINCRBY k 5 a',
      'ZINCRBY k -7 a',
      'ZINCRBY k 0 a',
      'ZINCRBY k 0.1 a',
      'ZINCRBY k 0.2 a',
      'ZADD k inf b',
      'ZINCRBY k -inf b',
      'ZINCRBY k 5 b',
      'ZINCRBY k 1e308 c',
      'ZINCRBY k 1e308 c',
      'ZINCRBY k x a',
      'ZINCRBY k nx a',
      'ZINCRBY k 1',
      ALL,
    ]),
    sequence('scores and ranks', [
      'ZADD k 1 a 2 b 2 c 3 d -1 e',
      ...['a', 'b', 'c', 'd', 'e', 'x'].flatMap((m) => [`ZRANK k ${m}`, `ZREVRANK k ${m}`, `ZSCORE k ${m}`]),
      'ZMSCORE k a x d',
      'ZMSCORE missing a b',
      'ZSCORE missing a',
      'ZRANK missing a',
      'ZREVRANK missing a',
      'ZADD k 10 a',
      'ZRANK k a',
      'ZREM k b b x',
      'ZREM missing a',
      'ZRANK k c',
      'ZREM k a c d e f',
      'EXISTS k',
    ]),
    sequence('ranges of small sets', rangesOf(['ZADD k 1 a 2 b 3 c 4 d 5 e 3 bb'])),
    sequence('ranges of large sets', [
      ...rangesOf(['CONFIG SET zset-max-listpack-entries 2', 'ZADD k 1 a 2 b 3 c 4 d 5 e 3 bb']),
      'CONFIG SET zset-max-listpack-entries 128',
    ]),
    sequence('ranges of names', [
      'ZADD k 0 a 0 b 0 bb 0 c 0 d 0 "" 0 "a\\xff"',
      ...eachOf('ZRANGEBYLEX k', NAME_RANGES),
      ...eachOf('ZLEXCOUNT k', NAME_RANGES),
      ...eachOf('ZREVRANGEBYLEX k', REVERSED_NAMES),
      ...eachOf('ZRANGE k', ['[a [c BYLEX', '[c [a BYLEX REV', '- + BYLEX LIMIT 1 2', '- + BYLEX WITHSCORES']),
      ...eachOf('ZREMRANGEBYLEX k', ['[b [bb', '[x +', 'x y', '- +']),
      'EXISTS k',
      'ZRANGEBYLEX missing - +',
      // names and scores have the same order
      'ZADD m 1 a 2 b 3 c 4 d',
      ...eachOf('ZRANGEBYLEX m', ['[b [c', '(b +', '- (c']),
      'ZRANGESTORE n m (a [c BYLEX',
      'ZLEXCOUNT missing - +',
    ]),
    sequence('ZREMRANGEBYRANK and ZREMRANGEBYSCORE', [
      ...RANKS.flatMap((range) => ['ZADD k 1 a 2 b 3 c 4 d', `ZREMRANGEBYRANK k ${range}`, ALL]),
      ...SCORE_RANGES.slice(0, 12).flatMap((range) => ['ZADD k 1 a 2 b 3 c 4 d', `ZREMRANGEBYSCORE k ${range}`, ALL]),
      'ZREMRANGEBYRANK missing 0 -1',
      'ZREMRANGEBYSCORE missing 0 1',
    ]),
    sequence('ZRANGESTORE', [
      'ZADD k 1 a 2 b 3 c 4 d',
      ...[
        ...['d k 0 -1', 'd k 1 2 REV', 'd k 2 3 BYSCORE', 'd k 3 2 BYSCORE REV LIMIT 1 1', 'd k 5 6 BYSCORE'],
        ...[
          'd missing 0 -1',
          'd k 0 -1 WITHSCORES',
          'd k 0 -1 LIMIT 1 2',
          'd k x 1',
          'd k - + BYLEX LIMIT 0 2',
          'k k 0 1',
        ],
      ].flatMap((words) => [`ZRANGESTORE ${words}`, 'ZRANGE d 0 -1 WITHSCORES', 'EXISTS d']),
      ALL,
      'SET s v',
      'ZRANGESTORE d s 0 -1',
      'ZRANGESTORE s k 0 -1',
      'TYPE s',
    ]),
    sequence('ZPOPMIN, ZPOPMAX and ZMPOP', [
      'ZADD k 1 a 2 b 3 c 4 d 5 e 6 f',
      'ZPOPMIN k',
      'ZPOPMAX k',
      'ZPOPMIN k 2',
      'ZPOPMAX k 1',
      'ZPOPMIN k 0',
      'ZPOPMIN k -1',
      'ZPOPMIN k x',
      'ZPOPMIN k 1 2',
      'ZPOPMAX k 100',
      'EXISTS k',
      'ZPOPMIN k',
      'ZPOPMIN k 5',
      'ZADD k 1 a 2 b 3 c',
      'ZADD l 1 x',
      ...eachOf('ZMPOP', [
        '2 missing k MIN',
        '2 missing k MAX COUNT 5',
        '1 missing MIN',
        '2 k l max',
        '2 k l MIN COUNT 0',
      ]),
      ...eachOf('ZMPOP', [
        '0 k MIN',
        'x k MIN',
        '1 k',
        '5 k l MIN',
        '1 k BOGUS',
        '1 k MIN COUNT 1 COUNT 1',
        '1 k MIN x',
      ]),
      'SET s v',
      ...['ZMPOP 2 s k MIN', 'ZMPOP 2 k s MIN', 'ZADD k 1 a', 'ZMPOP 2 k s MIN'],
    ]),
    sequence('ZRANDMEMBER', [
      'ZADD k 1 a 2 b 3 c',
      step('ZRANDMEMBER k', typeOnly),
      step('ZRANDMEMBER k 2', shape),
      step('ZRANDMEMBER k 2 WITHSCORES', shape),
      step('ZRANDMEMBER k -7', shape),
      step('ZRANDMEMBER k -5 withscores', shape),
      ...['ZRANDMEMBER k 3', 'ZRANDMEMBER k 10 WITHSCORES', 'ZRANDMEMBER k 0', 'ZRANDMEMBER missing'],
      ...['ZRANDMEMBER missing 5', 'ZRANDMEMBER missing -5 WITHSCORES', 'ZRANDMEMBER k x', 'ZRANDMEMBER k 1 BOGUS'],
      ...['ZRANDMEMBER k 1 WITHSCORES x', 'ZRANDMEMBER k -9223372036854775808'],
      ...['ZRANDMEMBER k 9223372036854775807 WITHSCORES', 'ZRANDMEMBER k -9223372036854775807 WITHSCORES'],
    ]),
    sequence('several sorted sets together', [
      'ZADD a 1 x 2 y 3 z 4 w',
      'ZADD b 10 y 20 z 30 v',
      'ZADD c inf y -inf z 0 u',
      'SADD s x y 1',
      ...OPERATIONS.flatMap((name) => [
        ...['1 a', '2 a b', '3 a b c', '2 a s', '2 a a', '2 a missing', '2 missing a', '1 missing', '1 s'].flatMap(
          (keys) => [
            `${name} ${keys}`,
            `${name} ${keys} WITHSCORES`,
            `${name}STORE d ${keys}`,
            'ZRANGE d 0 -1 WITHSCORES',
          ],
        ),
        ...[
          'AGGREGATE MIN',
          'AGGREGATE max',
          'AGGREGATE SUM',
          'AGGREGATE BOGUS',
          'AGGREGATE',
          'WEIGHTS 2 3',
          'WEIGHTS 2',
        ].map((options) => `${name} 2 a b ${options} WITHSCORES`),
        ...['WEIGHTS 2 x', 'WEIGHTS 0 inf', 'WEIGHTS -1 0.5 AGGREGATE MAX', 'WEIGHTS 1 2 WEIGHTS 3 4', 'BOGUS'].map(
          (options) => `${name} 2 c a ${options}`,
        ),
        `${name} 2 c a WEIGHTS 0 inf WITHSCORES`,
        ...[`${name} 0 a`, `${name} x a`, `${name} 3 a b`, `${name} -1 a`, `${name}STORE d 0 a`, `${name} 1`],
        `${name}STORE d 2 a b WITHSCORES`,
        `${name}STORE a 2 a b`,
        'ZRANGE a 0 -1 WITHSCORES',
        'ZADD a 1 x 2 y 3 z 4 w',
      ]),
      'SET t v',
      ...OPERATIONS.flatMap((name) => [`${name} 2 a t`, `${name} 2 missing t BOGUS`, `${name}STORE t 1 missing`]),
      'EXISTS t',
      ...eachOf('ZINTERCARD', [
        '2 a b',
        '2 a b LIMIT 1',
        '2 a b LIMIT 0',
        '2 a missing',
        '2 a b LIMIT -1',
        '2 a b LIMIT',
      ]),
      ...eachOf('ZINTERCARD', [
        '0 a',
        '1 a b',
        '3 a b',
        '2 a s',
        '2 a b WITHSCORES',
        '2 a b LIMIT x',
        '2 a b WEIGHTS 1 2',
      ]),
    ]),
    sequence('encodings', [
      ['ZADD', 'k', '1', 'x'.repeat(64)],
      'OBJECT ENCODING k',
      ['ZADD', 'k', '1', 'x'.repeat(65)],
      'OBJECT ENCODING k',
      ['ZREM', 'k', 'x'.repeat(65)],
      'OBJECT ENCODING k',
      fill('l', 0, 128, (i) => i),
      'OBJECT ENCODING l',
      'ZADD l 1 more',
      'OBJECT ENCODING l',
      'ZADD l -0 zero',
      'ZSCORE l zero',
      'ZINCRBY l -0 new',
      'ZRANGESTORE m l 0 1',
      'OBJECT ENCODING m',
      'ZUNIONSTORE m 1 l',
      'OBJECT ENCODING m',
      'ZUNIONSTORE m 1 m WEIGHTS 0',
      'COPY l n',
      'OBJECT ENCODING n',
      'ZSCORE n zero',
    ]),
    sequence('a large one', [
      fill('k', 0, 3000, (i) => (i * 7919) % 1000),
      'ZCARD k',
      'ZRANGE k 0 20 WITHSCORES',
      'ZRANGE k 1490 1510 WITHSCORES',
      'ZREVRANGE k 0 20',
      'ZRANK k member:777',
      'ZREVRANK k member:777',
      'ZCOUNT k 100 (200',
      'ZRANGEBYSCORE k 500 510 LIMIT 3 5',
      'ZREMRANGEBYRANK k 10 -11',
      'ZRANGE k 0 -1 WITHSCORES',
      fill('k', 0, 3000, (i) => i / 7),
      'ZRANGE k 1490 1510 WITHSCORES',
      scanned('ZSCAN k {cursor} COUNT 333', asDoubles),
      scanned('ZSCAN k {cursor} MATCH *77*', asDoubles),
      'ZPOPMAX k 10',
      step('ZRANDMEMBER k 20', shape),
    ]),
    sequence('many at once', [
      fill('k', 0, 3000, (i) => (i * 7919) % 1000),
      fill('l', 1500, 4500, (i) => i % 50),
      fill('n', 0, 3000, () => 0),
      ...['k 100 2500', 'k 5 30', 'k 200 600 BYSCORE LIMIT 7 900', 'k (600 (200 BYSCORE REV LIMIT 7 900'].flatMap(
        stored,
      ),
      ...['n [member:2 (member:29 BYLEX', 'n [member:2 [member:20 BYLEX', 'k 2999 3000', 'k 1 0'].flatMap(stored),
      ...['ZUNIONSTORE d 3 k l n AGGREGATE MAX', 'ZRANGE d 0 -1 WITHSCORES'],
      ...[
        'ZINTERSTORE d 2 k l WEIGHTS 2 0.5',
        'ZRANGE d 0 -1 WITHSCORES',
        'ZDIFFSTORE d 2 k l',
        'ZRANGE d 0 -1 WITHSCORES',
      ],
      ...['ZREMRANGEBYSCORE k 100 (700', 'ZRANGE k 0 -1 WITHSCORES', 'ZREMRANGEBYSCORE k 50 90', 'ZRANGE k 0 -1'],
      ...[
        'ZREMRANGEBYLEX n [member:2 (member:27',
        'ZRANGE n 0 -1',
        'ZREMRANGEBYRANK l 3 -300',
        'ZRANGE l 0 -1 WITHSCORES',
      ],
      ...[
        'ZPOPMIN l 200',
        'ZRANGE l 0 -1 WITHSCORES',
        'ZREMRANGEBYRANK l 0 -1',
        'EXISTS l',
        'SORT n ALPHA DESC LIMIT 5 20',
      ],
    ]),
    sequence('ZSCAN', [
      'ZADD k 3 a 1.5 b 2 ab',
      ...eachOf('ZSCAN', ['k 0', 'k 0 COUNT 1', 'k 0 MATCH a*', 'missing 0', 'k x', 'k 0 COUNT 0', 'k 0 BOGUS', 'k']),
    ]),
    sequence('sorted sets among other types', [
      'SET s v',
      'SADD p a',
      ...[
        'ZADD s 1 a',
        'ZINCRBY s 1 a',
        'ZREM s a',
        'ZCARD s',
        'ZSCORE s a',
        'ZMSCORE s a',
        'ZRANK s a',
        'ZCOUNT s 0 1',
      ],
      ...['ZRANGE s 0 -1', 'ZPOPMIN s', 'ZRANDMEMBER s', 'ZSCAN s 0', 'ZREMRANGEBYRANK s 0 1', 'ZADD p 1 a', 'ZCARD p'],
      'ZADD k 1 a',
      ...['GET k', 'SADD k a', 'SMEMBERS k', 'SUNION k p', 'HGETALL k', 'LPUSH k a'],
      'COPY k l',
      'RENAME l m',
      'ZRANGE m 0 -1 WITHSCORES',
      'MOVE m 1',
      'SCAN 0 TYPE zset COUNT 1000',
      'SET k v',
      'TYPE k',
    ]),
    sequence('deadlines of sorted sets', [
      'ZADD k 1 a',
      'EXPIRE k 100',
      'ZADD k 2 b',
      step('TTL k', about(100, 2)),
      'ZRANGESTORE k k 0 0',
      'TTL k',
      'PEXPIRE k 60',
      pause(120),
      'ZCARD k',
      'ZADD k XX 1 a',
      'ZINCRBY k 5 a',
      'TTL k',
      step('ZRANGE k 0 -1', sorted),
    ]),
    sequence(
      'where scores begin to have an exponent',
      ['1', '-1.5', '1.25', '1.2345678', '-1.2345678905', '1.234567890125'].flatMap((digits) => [
        ['ZADD', digits, ...Array.from({ length: 31 }, (_, i) => [`${digits}e${i - 10}`, `${i}`]).flat()],
        `ZRANGE ${digits} 0 -1 WITHSCORES`,
      ]),
    ),
  ],
};
