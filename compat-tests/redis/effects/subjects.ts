// The command lines whose side effects are compared with Redis's, by the type of key that they are meant for. Each line
// is played on every state of its keys (`trials.ts`), so a command needs one line for each way in which it can act on
// the same state. `k` is the key, `o` a second source, and `d` a destination.

import type { Line } from './observe.ts';

export interface Subject {
  name: string;
  /** Returns the commands that create a key with these items. A string ignores all but their number. */
  fill: (key: string, items: readonly string[]) => Line[];
  /** A command that creates a key of another type, which `k` stands for. */
  alien: string;
  lines: readonly string[];
}

/** Returns every combination of the alternatives: `A {x,y}` stands for `A x` and `A y`. */
function expand(line: string): string[] {
  const found = /\{([^{}]*,[^{}]*)\}/.exec(line);
  if (found === null) return [line.replace(/ +/g, ' ').trim()];
  return found[1].split(',').flatMap((choice) => expand(line.replace(found[0], choice)));
}

export const lines = (...all: string[]) => all.flatMap(expand);

const STRING = 'SET k 1';
const LIST = 'RPUSH k a';
/** The year 2100, in seconds and in ms. */
const LATER = '4102444800';
const LATER_MS = `${LATER}000`;
/** What `DUMP` returns for the string `1`. */
const DUMPED = String.raw`"\x00\xc0\x01\x0e\x00T#?\xc9\x822\x05\x8d"`;

const KEY_LINES = lines(
  '{DEL,UNLINK,EXISTS,TOUCH} {k,k o k}',
  '{TYPE,TTL,PTTL,EXPIRETIME,PEXPIRETIME,DUMP,PERSIST} k',
  '{OBJECT ENCODING,OBJECT FREQ,OBJECT IDLETIME,OBJECT REFCOUNT,MEMORY USAGE} k',
  '{EXPIRE,PEXPIRE} k {100000,0}',
  'EXPIRE k {100000,-1} {NX,XX,GT,LT}',
  `EXPIREAT k {${LATER},1}`,
  `PEXPIREAT k {${LATER_MS},1}`,
  '{RENAME,RENAMENX} k {d,k}',
  'COPY k {d,d REPLACE,k DB 1}',
  'MOVE k 1',
  `RESTORE k {0,100000} ${DUMPED} {,REPLACE}`,
  `RESTORE k 1 ${DUMPED} ABSTTL {,REPLACE}`,
  `RESTORE-ASKING k 0 ${DUMPED} REPLACE`,
);

export const SUBJECTS: readonly Subject[] = [
  {
    name: 'strings',
    fill: (key, items) => [['SET', key, '1'.repeat(items.length)]],
    alien: LIST,
    lines: lines(
      ...KEY_LINES,
      '{GET,GETDEL,STRLEN,DIGEST,INCR,DECR} k',
      '{GETRANGE,SUBSTR} k 0 1',
      '{MGET,LCS} k o',
      `SET k 1 {,NX,XX,GET,NX GET,KEEPTTL,EX 100,EXAT ${LATER},EXAT 1,PXAT 1 GET,EXAT 1 XX,IFEQ 1,IFNE 1}`,
      '{SETNX,GETSET} k 1',
      '{SETEX,PSETEX} k 100000 1',
      `GETEX k {,EX 100,EXAT ${LATER},EXAT 1,PERSIST}`,
      'DELEX k {,IFEQ 1,IFNE 1}',
      '{MSET,MSETNX} k 1 d 2 k 3',
      'MSETEX 2 k 1 d 2 {,NX,XX,EX 100,KEEPTTL}',
      'APPEND k {1,""}',
      'SETRANGE k 0 {1,2,""}',
      '{INCRBY,DECRBY,INCRBYFLOAT} k {2,0}',
      'INCREX k {,BYINT 0,BYFLOAT 0.5,UBOUND 1,UBOUND 1 SATURATE,EX 100,EX 100 ENX,EXAT 1,PERSIST}',
      'GETBIT k 1',
      'SETBIT k {2,100} {0,1}',
      'BITCOUNT k',
      'BITPOS k 1',
      '{BITFIELD,BITFIELD_RO} k GET u8 0',
      'BITFIELD k {SET u8 0 49,SET u8 0 1,SET u8 80 0,INCRBY u8 0 0,INCRBY u8 0 1,OVERFLOW FAIL INCRBY u8 0 999}',
      'BITOP {AND d k o,NOT d k,NOT k k}',
    ),
  },
  {
    name: 'hashes',
    fill: (key, items) => [['HSET', key, ...items.flatMap((item) => [item, '1'])]],
    alien: STRING,
    lines: lines(
      '{HGETALL,HKEYS,HVALS,HLEN,HRANDFIELD} k',
      '{HGET,HEXISTS,HSTRLEN,HMGET} k a',
      'HSCAN k 0',
      '{HSET,HMSET,HSETNX} k {a 1,a 2,z 1}',
      'HDEL k {a,z,a z b c}',
      '{HINCRBY,HINCRBYFLOAT} k {a 1,a 0,z 1}',
      '{HTTL,HPTTL,HEXPIRETIME,HPEXPIRETIME,HPERSIST,HGETDEL} k FIELDS {1 a,1 z}',
      '{HEXPIRE,HPEXPIRE} k {100000,0} FIELDS 2 a z',
      'HEXPIRE k {100000,0} {NX,XX,GT,LT} FIELDS 1 a',
      `HEXPIREAT k {${LATER},1} FIELDS 1 a`,
      `HPEXPIREAT k {${LATER_MS},1} FIELDS 1 a`,
      'HGETEX k {,EX 100,EXAT 1,PERSIST} FIELDS {1 a,1 z}',
      'HSETEX k {,FNX,FXX} {,EX 100,EXAT 1,KEEPTTL} FIELDS 1 a 1',
    ),
  },
  {
    name: 'lists',
    fill: (key, items) => [['RPUSH', key, ...items]],
    alien: STRING,
    lines: lines(
      ...KEY_LINES,
      'LLEN k',
      '{LINDEX k 0,LPOS k a,LRANGE k 0 -1}',
      '{LPUSH,RPUSH,LPUSHX,RPUSHX} k x y',
      '{LPOP,RPOP} k {,0,2}',
      'LINSERT k {BEFORE a,AFTER z} x',
      'LSET k {0 a,0 x,9999 x}',
      'LREM k 0 {a,z}',
      'LTRIM k {0 -1,1 -1,1 0}',
      'RPOPLPUSH k {d,k}',
      'LMOVE k {d LEFT RIGHT,k LEFT LEFT,k LEFT RIGHT}',
      'LMPOP 2 k o LEFT {,COUNT 9}',
      '{BLPOP,BRPOP} k o 0.001',
      'BLMPOP 0.001 2 k o RIGHT COUNT 2',
      'SORT k ALPHA {,STORE d,STORE k,LIMIT 0 0 STORE d}',
      '{SORT,SORT_RO} k {,BY nosort,BY * GET *}',
    ),
  },
  {
    name: 'sets',
    fill: (key, items) => [['SADD', key, ...items]],
    alien: STRING,
    lines: lines(
      '{SCARD,SMEMBERS,SRANDMEMBER} k',
      '{SISMEMBER,SMISMEMBER} k a',
      'SSCAN k 0',
      '{SADD,SREM} k {a,z,a z}',
      'SPOP k {,0,2,9999}',
      'SMOVE k {d a,d z,k a,o a}',
      '{SINTER,SUNION,SDIFF,SINTERCARD 2} k o',
      '{SINTERSTORE,SUNIONSTORE,SDIFFSTORE} {d k,d k o,k k}',
    ),
  },
  {
    name: 'sorted sets',
    fill: (key, items) => [['ZADD', key, ...items.flatMap((item) => ['1', item])]],
    alien: STRING,
    lines: lines(
      '{ZCARD,ZRANDMEMBER} k',
      '{ZSCORE,ZMSCORE,ZRANK,ZREVRANK} k a',
      'ZSCAN k 0',
      '{ZCOUNT,ZRANGE,ZREVRANGE,ZRANGEBYSCORE,ZREVRANGEBYSCORE} k 1 1',
      '{ZLEXCOUNT,ZRANGEBYLEX,ZREVRANGEBYLEX} k [a [a',
      'ZADD k {,NX,XX,GT CH,LT,INCR,XX INCR} {1 a,2 a,0 z}',
      'ZADD k INCR 0 a',
      'ZINCRBY k {1 a,0 a,0 z}',
      'ZREM k {a,z}',
      '{ZPOPMIN,ZPOPMAX} k {,0,9}',
      'ZMPOP 2 k o {MIN,MAX COUNT 9}',
      '{BZPOPMIN,BZPOPMAX} k o 0.001',
      'BZMPOP 0.001 2 k o MIN COUNT 2',
      'ZREMRANGEBYRANK k {0 0,0 -1,1 0}',
      'ZREMRANGEBYSCORE k {1 1,2 2}',
      'ZREMRANGEBYLEX k {[a [a,[z [z}',
      'ZRANGESTORE {d k 0 -1,d k 1 0,k k 0 -1}',
      '{ZINTER,ZUNION,ZDIFF,ZINTERCARD} 2 k o',
      '{ZINTERSTORE,ZUNIONSTORE,ZDIFFSTORE} {d 1 k,d 2 k o,k 1 k}',
    ),
  },
  {
    name: 'places',
    fill: (key, items) => [['GEOADD', key, ...items.flatMap((item) => ['1', '1', item])]],
    alien: STRING,
    lines: lines(
      'GEOADD k {,NX,XX CH} {1 1 a,2 2 a,1 1 z}',
      '{GEOHASH,GEOPOS,GEODIST} k a b',
      '{GEORADIUS_RO k 1 1,GEORADIUSBYMEMBER_RO k a} 1 km',
      '{GEORADIUS k 1 1,GEORADIUS k 9 9,GEORADIUSBYMEMBER k a} 1 km {,STORE d,STOREDIST d}',
      'GEOSEARCH k FROMLONLAT 1 1 BYRADIUS 1 km',
      'GEOSEARCHSTORE d k FROMLONLAT {1 1,9 9} BYRADIUS 1 km',
    ),
  },
  {
    name: 'HyperLogLogs',
    fill: (key, items) => [['PFADD', key, ...items]],
    alien: LIST,
    lines: lines('PFADD k {,a,z}', 'PFCOUNT {k,k o}', 'PFMERGE {d k o,k,k k}', 'PFDEBUG {GETREG,ENCODING,TODENSE} k'),
  },
  {
    name: 'streams',
    // The group `g` has delivered the first entry to its consumer `c`.
    fill: (key, items) => [
      ...items.map((item, i) => `XADD ${key} ${i + 1}-1 f ${item}`),
      `XGROUP CREATE ${key} g 0`,
      `XREADGROUP GROUP g c COUNT 1 STREAMS ${key} >`,
    ],
    alien: STRING,
    lines: lines(
      '{XLEN,XINFO STREAM,XINFO GROUPS} k',
      '{XINFO CONSUMERS,XPENDING} k g',
      '{XRANGE k - +,XREVRANGE k + -}',
      'XREAD {,BLOCK 1} STREAMS k o 0 0',
      'XADD k {*,1-1,NOMKSTREAM *,MAXLEN 1 *,MAXLEN 0 *,MAXLEN 9999 *,MINID 2 *,ACKED MAXLEN 0 *,IDMP p i *} f v',
      'XTRIM k {MAXLEN 0,MAXLEN 1,MAXLEN 9999,MINID 2,MAXLEN 0 ACKED,MAXLEN 0 DELREF}',
      'XDEL k {1-1,9-9}',
      '{XDELEX k,XACKDEL k g} {,DELREF,ACKED} IDS 1 {1-1,2-1,9-9}',
      'XSETID k {9999-1,3-1}',
      'XCFGSET k {IDMP-DURATION 5,IDMP-DURATION 100}',
      'XIDMPRECORD k p i {1-1,9-9}',
      'XGROUP CREATE k {g,h} $ {,MKSTREAM}',
      'XGROUP SETID k g {0,1-1}',
      'XGROUP DESTROY k {g,h}',
      'XGROUP {CREATECONSUMER,DELCONSUMER} k g {c,new}',
      'XREADGROUP GROUP g {c,new} {,NOACK,CLAIM 0} STREAMS k {>,0}',
      'XREADGROUP GROUP g new STREAMS k o > >',
      'XACK k g {1-1,9-9}',
      'XNACK k g FAIL IDS 1 {1-1,9-9,2-1 FORCE}',
      'XCLAIM k g {c,new} {0 1-1,0 9-9,999999 1-1,0 2-1 FORCE,0 9-9 LASTID 2-1}',
      'XAUTOCLAIM k g {c,new} {0,999999} 0',
    ),
  },
];
