/**
 * Example commands for racing every write against every other write on one key (docs/MERGING.md#when-two-sides-write).
 * A test compares the examples with the table of commands, so that a new write command can't be left out.
 *
 * In an example, `K` is the key, `D` a second key, and `S` a key that nobody changes. `?` becomes the writer's letter,
 * `#` its number, and `@name` an expiry time. `&` joins the commands of one writer.
 */

export interface KeyKind {
  /** Makes the key, and the source. */
  readonly make: string;
  readonly source: string;
  /** The first one adds to the key, and makes it if it is missing. */
  readonly writes: readonly string[];
}

const lines = (text: string) => text.trim().split(/\s*[,\n]\s*/);

export const KEY_KINDS: Readonly<Record<string, KeyKind>> = {
  text: {
    make: 'SET K was',
    source: 'SET K source',
    writes: lines(`
      APPEND K ?, SETRANGE K # ?, SET K ? KEEPTTL, SET K ? NX, SETNX K ?, SET K ? XX, SET K ? PXAT @latest
      GETSET K ?, MSET K ?, MSETNX K ?, MSETEX 1 K ? KEEPTTL, GETDEL K, GETEX K PXAT @late, GETEX K PERSIST
      DELEX K IFEQ was, DELIFEQ K was`),
  },
  counter: {
    make: 'SET K 30 & INCRBY K 12',
    source: 'SET K 9000',
    writes: lines(
      'INCRBY K #00, INCR K, INCREX K BYINT #0, DECR K, DECRBY K #, INCRBYFLOAT K 0.#, SET K #000, SET K #000 KEEPTTL',
    ),
  },
  bits: {
    make: 'SETBIT K 1 1 & SETBIT K 2 1 & SETBIT K 3 1 & SETBIT K 47 1',
    source: 'SETBIT K 9 1',
    writes: lines('SETBIT K 1# 1, SETBIT K # 0, BITFIELD K SET u1 2# 1, BITFIELD K INCRBY u8 32 #, BITOP AND K S S'),
  },
  sketch: { make: 'PFADD K x', source: 'PFADD K s t', writes: lines('PFADD K ?1 ?2 ?3 ?4, PFMERGE K S') },
  hash: {
    make: 'HSET K f was g was n 30 & HINCRBY K n 12 & HPEXPIREAT K @usual FIELDS 2 g n',
    source: 'HSET K s 1',
    writes: lines(`
      HSET K ? 1, HSET K f ?, HMSET K n #000, HSETNX K h ?, HDEL K f, HDEL K n, HDEL K f g n, HGETDEL K FIELDS 1 g
      HINCRBY K n #00, HINCRBYFLOAT K n 0.#, HPEXPIREAT K @late FIELDS 2 f n, HPEXPIREAT K @early FIELDS 2 g n
      HPERSIST K FIELDS 2 g n, HGETEX K PXAT @late FIELDS 1 g, HSETEX K PXAT @latest FIELDS 1 f ?`),
  },
  set: {
    make: 'SADD K x y',
    source: 'SADD K x s',
    writes: lines(`
      SADD K ?, SADD K x, SREM K x, SREM K x y, SPOP K 5, SMOVE K D x
      SUNIONSTORE K K S, SINTERSTORE K K S, SDIFFSTORE K K S`),
  },
  zset: {
    make: 'ZADD K 30 x 50 y 60 z & ZINCRBY K 12 x',
    source: 'ZADD K 1 s 1 y',
    writes: lines(`
      ZADD K # ?, ZADD K #000 x, ZADD K GT #00 x, ZADD K LT # x, ZADD K XX #000 x, ZADD K NX # w, ZINCRBY K #00 x
      ZREM K x, ZPOPMIN K, ZPOPMAX K, ZMPOP 1 K MIN, ZREMRANGEBYSCORE K 0 55, ZREMRANGEBYRANK K 0 0
      ZREMRANGEBYLEX K - +, ZUNIONSTORE K 2 K S, ZINTERSTORE K 2 K S, ZDIFFSTORE K 2 K S, ZRANGESTORE K S 0 -1`),
  },
  list: {
    make: 'RPUSH K x y z',
    source: 'RPUSH K s',
    writes: lines(`
      RPUSH K ?, LPUSH K ?, RPUSHX K ?, LPUSHX K ?, LINSERT K BEFORE y ?, LSET K 0 ?, LPOP K, RPOP K 5, LMPOP 1 K LEFT
      LREM K 0 y, LTRIM K 1 1, LMOVE K D LEFT LEFT, RPOPLPUSH K K, SORT S ALPHA STORE K`),
  },
  stream: {
    make: 'XADD K 1-1 v x & XADD K 2-1 v y & XGROUP CREATE K g 0 & XREADGROUP GROUP g p COUNT 1 STREAMS K >',
    source: 'XADD K 1-1 v s',
    writes: lines(`
      XADD K * v ?, XDEL K 1-1, XDELEX K IDS 1 2-1, XTRIM K MAXLEN 0, XSETID K 9-9, XACK K g 1-1
      XACKDEL K g IDS 1 1-1, XCLAIM K g ? 0 1-1, XAUTOCLAIM K g ? 0 0, XREADGROUP GROUP g ? STREAMS K >
      XGROUP CREATE K h 0, XGROUP SETID K g 0, XGROUP DESTROY K g, XGROUP CREATECONSUMER K g ?
      XGROUP DELCONSUMER K g p, XNACK K g FAIL IDS 1 1-1`),
  },
  document: {
    make: 'JSON.SET K $ {"s":"was","m":5,"n":30,"t":true,"l":["x","y","z"],"o":{"p":1}} & JSON.NUMINCRBY K n 12',
    source: 'JSON.SET K $ {"source":1}',
    writes: lines(`
      JSON.MERGE K $ {"?":1}, JSON.SET K $ {"n":#000}, JSON.SET K n #000, JSON.MSET K o.? 1, JSON.SET K o {}, JSON.DEL K
      JSON.DEL K n, JSON.FORGET K o, JSON.CLEAR K o, JSON.CLEAR K n, JSON.NUMINCRBY K m #00, JSON.NUMMULTBY K n #
      JSON.NUMPOWBY K n #, JSON.TOGGLE K t, JSON.STRAPPEND K s "?", JSON.ARRAPPEND K l "?", JSON.ARRINSERT K l 1 "?"
      JSON.ARRPOP K l, JSON.ARRTRIM K l 1 1, JSON.SET K n 0 NX & JSON.NUMINCRBY K n #00`),
  },
};

const FOR_ANY_KIND = lines(`
  DEL K, UNLINK K, PEXPIREAT K @early, PEXPIREAT K @late, PERSIST K, SET K ?, RENAME K D, RENAMENX K D
  COPY S K REPLACE`);

/** Write commands without examples, by the reason. */
export const WITHOUT_EXAMPLES: Readonly<Record<string, readonly string[]>> = {
  'another unit of time': ['expire', 'expireat', 'pexpire', 'setex', 'psetex', 'hexpire', 'hexpireat', 'hpexpire'],
  'a pop that may wait': ['blpop', 'brpop', 'blmove', 'brpoplpush', 'blmpop', 'bzpopmin', 'bzpopmax', 'bzmpop'],
  'writes as ZADD or ZRANGESTORE does': ['geoadd', 'georadius', 'georadiusbymember', 'geosearchstore'],
  'writes as COPY or RENAME does': ['restore', 'restore-asking', 'move'],
  'a filter may show more than was added, and has races of its own': [
    'bf.add',
    'bf.madd',
    'bf.insert',
    'bf.reserve',
    'bf.loadchunk',
  ],
  'writes as DEL does': ['ft.dropindex|document'],
  'writes as LPUSH or ZADD, and then PEXPIREAT, do': ['blpop|back'],
  'keeps siblings on purpose': ['dset', 'ddel'],
  'changes no contents': ['pfdebug', 'xcfgset', 'xidmprecord'],
};

/** The key's initial states. With `due`, the key expires after the first writer and before the others. */
export const STARTS = ['missing', 'lasting', 'dated', 'due'] as const;

export interface RaceCase {
  readonly kind: string;
  readonly start: (typeof STARTS)[number];
  /** One for each writer. */
  readonly writes: readonly string[];
}

export function writesOf(kind: string): string[] {
  const { writes } = KEY_KINDS[kind];
  return [...writes, ...FOR_ANY_KIND, `${writes[0]} & PEXPIREAT K @late`, `DEL K & ${writes[0]}`];
}

export function allPairs(): RaceCase[] {
  return Object.keys(KEY_KINDS).flatMap((kind) => {
    const writes = writesOf(kind);
    return STARTS.flatMap((start) => writes.flatMap((a) => writes.map((b) => ({ kind, start, writes: [a, b] }))));
  });
}
