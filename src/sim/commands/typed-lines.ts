/**
 * Command lines for each type, on the key `k`, for the tests of undo and of expiry events. The lines of one type use
 * the same few items, so that random sequences of them replace, remove and restore each other's entries. None of them
 * picks items at random. A short TTL is 900 ms.
 */

const many = (count: number, words: (i: number) => string) =>
  Array.from({ length: count }, (_, i) => words(i)).join(' ');
const LONG = 'x'.repeat(400);

/** A command that makes a collection large enough to have several leaves, with a row for each on disk. */
export const FILLS: Readonly<Record<string, string>> = {
  hash: `HSET k ${many(200, (i) => `f${i} ${LONG}`)}`,
  list: `RPUSH k ${many(200, (i) => i + LONG)}`,
  set: `SADD k ${many(200, (i) => i + LONG)}`,
  zset: `ZADD k ${many(200, (i) => `${i} ${i}${LONG}`)}`,
};

const lines = (...rows: string[]) => rows.flatMap((row) => row.split(', '));

export const WRITES: Readonly<Record<string, readonly string[]>> = {
  string: lines(
    'SET k a, SET k 7, SET k b PX 900, SET k c KEEPTTL, SET k d NX, SETEX k 500 e, GETSET k f, GETDEL k, MSET k g j h',
    'DSET k s, DSET k t PX 900, DDEL k, APPEND k 1, GETEX k PERSIST',
  ),
  counter: lines('INCR k, INCR k, INCR k, DECRBY k 3, INCRBYFLOAT k 0.1, SET k 0, SET k 5 PX 900, DEL k, APPEND k 1'),
  bitmap: lines(
    'SETBIT k 7 1, SETBIT k 7 0, SETBIT k 40000 1, APPEND k ab, SETRANGE k 1 x, SETRANGE k 9000 y, SET k abc',
    'BITFIELD k INCRBY u8 8 200, BITOP NOT k k',
  ),
  hyperloglog: lines(`PFADD k a, PFADD k b c, PFADD k ${many(300, String)}, PFADD j z, PFMERGE k j, PFCOUNT k`),
  hash: lines(
    'HSET k a 1, HSET k a 2 b 3, HSETNX k c 4, HDEL k a, HDEL k a b c, HDEL k f7 f150, HINCRBY k a 2, HINCRBY k b 1',
    'HINCRBYFLOAT k c 0.1, HGETDEL k FIELDS 1 b',
  ),
  'hash with field TTLs': lines(
    'HSET k a 1, HSET k a 2 b 3, HDEL k a, HINCRBY k a 2, HINCRBY k b 1, HPEXPIRE k 900 FIELDS 1 a',
    'HPERSIST k FIELDS 1 a, HGETEX k PX 900 FIELDS 1 b',
    'HEXPIRE k 500 FIELDS 2 a b, HSETEX k PX 900 FIELDS 1 b 5, HSETEX k KEEPTTL FIELDS 1 a 6',
  ),
  list: lines(
    'RPUSH k a b, LPUSH k c, LPOP k, RPOP k 2, LSET k 0 d, LINSERT k BEFORE b e, LREM k 0 a, LTRIM k 1 -2',
    'LTRIM k 150 -1, LMOVE k j LEFT RIGHT, LMOVE j k LEFT LEFT, LMOVE k k LEFT RIGHT, SORT j ALPHA STORE k',
  ),
  set: lines(
    'SADD k a, SADD k b c, SREM k a, SREM k a b c, SADD j a d, SMOVE k j b, SUNIONSTORE k k j, SINTERSTORE k k j',
  ),
  zset: lines(
    'ZADD k 1 a, ZADD k 2 b 300 c, ZADD k GT 5 a, ZADD k LT 0 b, ZINCRBY k 0.1 a, ZINCRBY k 2 b, ZREM k a, ZPOPMIN k',
    'ZREMRANGEBYRANK k 1 160, ZREMRANGEBYSCORE k 0 2, ZADD j 1 d, ZUNIONSTORE k 2 k j, ZRANGE k 0 1',
  ),
  stream: lines(
    'XADD k 1-* f v, XADD k 2-* f w, XADD k MAXLEN 1 2-* f x, XDEL k 1-1, XTRIM k MAXLEN 0, XSETID k 2-50',
    'XGROUP CREATE k g 0 MKSTREAM, XGROUP SETID k g 0, XGROUP DESTROY k g, XGROUP DELCONSUMER k g c, XACK k g 1-0 2-0',
    'XREADGROUP GROUP g c STREAMS k >, XREADGROUP GROUP g d COUNT 1 STREAMS k >, XAUTOCLAIM k g d 0 0 JUSTID',
  ),
  document: lines(
    'JSON.SET k $ {"n":1,"a":[1],"o":{"s":"x"}}, JSON.SET k $.o {"t":2}, JSON.SET k $.o.t 3, JSON.NUMINCRBY k $.n 2',
    'JSON.ARRAPPEND k $.a 2, JSON.ARRPOP k $.a, JSON.DEL k $.o, JSON.DEL k, JSON.STRAPPEND k $.o.s "y"',
    'JSON.CLEAR k $.a, JSON.MERGE k $ {"n":null,"m":5}, JSON.MSET k $.n 4 j $ 1, JSON.MSET k $.n 6 j $.x.y 1',
  ),
  bloom: lines(`BF.ADD k a, BF.MADD k b c, BF.MADD k ${many(150, String)}, BF.RESERVE k 0.01 2, BF.INSERT k ITEMS d`),
};

/** Writes that apply to a key of any type. */
export const KEY_WRITES = lines(
  'DEL k, PEXPIRE k 900, EXPIRE k 500, PERSIST k, RENAME k j, RENAME j k, COPY k j REPLACE, COPY j k REPLACE',
);

/** Returns the commands that together show all that clients can see of a key. Those for other types give errors. */
export function readsOf(key: string): string[] {
  return lines(
    'TYPE k, PEXPIRETIME k, GET k, HGETALL k, HPEXPIRETIME k FIELDS 3 a b c, LRANGE k 0 -1, SMEMBERS k',
    'ZRANGE k 0 -1 WITHSCORES, XRANGE k - +, XINFO GROUPS k, XPENDING k g, JSON.GET k',
    'BF.INFO k, BF.MEXISTS k a b c d 7',
  ).map((line) => line.replace(/ k\b/, ` ${key}`));
}
