/** All data that a client can see in databases 0 and 3, with deadlines and consumer groups, to compare two servers. */
import type { Redis } from 'ioredis';

/** Later deadlines are reduced on purpose (docs/reference/COMMANDS.md). */
const FARTHEST = Number.MAX_SAFE_INTEGER;

async function hashOf(redis: Redis, key: Buffer): Promise<unknown> {
  const fields = (await redis.hkeysBuffer(key)).sort(Buffer.compare);
  // Redis 7.0 has no deadlines of fields
  const none = () => fields.map(() => -1);
  const deadlines = await redis.call('HPEXPIRETIME', key, 'FIELDS', fields.length, ...fields).catch(none);
  return [fields.map(String), await redis.hmget(key, ...fields), deadlines];
}

async function streamOf(redis: Redis, key: Buffer, withIdle: boolean): Promise<unknown> {
  const groups = [];
  for (const [, name, , , , count, , last] of (await redis.xinfo('GROUPS', key)) as string[][]) {
    const pending = (await redis.xpending(key, name, '-', '+', 1000)) as unknown[][];
    // entries that were given back belong to a consumer without a name in Gramme, and to none in Redis
    const consumers = ((await redis.xinfo('CONSUMERS', key, name)) as string[][]).flatMap(([, who]) => who || []);
    groups.push([name, count, last, withIdle ? consumers : [], pending.map(([id, who, , n]) => `${id} ${who} ${n}`)]);
  }
  return [(await redis.xrange(key, '-', '+')).map(String), groups];
}

const READERS: Record<string, (redis: Redis, key: Buffer, withIdle: boolean) => Promise<unknown>> = {
  string: async (redis, key) => (await redis.getBuffer(key))?.toString('latin1'),
  list: (redis, key) => redis.lrange(key, 0, -1),
  set: async (redis, key) => (await redis.smembers(key)).sort(),
  // releases print scores with different numbers of digits
  zset: async (redis, key) =>
    (await redis.zrange(key, '0', '-1', 'WITHSCORES')).map((text, i) =>
      i % 2 === 0 || text.endsWith('inf') ? text : Number(text) + 0,
    ),
  hash: hashOf,
  stream: streamOf,
};

/** @param withIdle also consumers that have nothing pending */
export async function contents(redis: Redis, withIdle = true): Promise<Record<string, unknown>> {
  const all: Record<string, unknown> = {};
  const read = async (key: Buffer) => [
    await READERS[await redis.type(key)](redis, key, withIdle),
    Math.min(await redis.pexpiretime(key), FARTHEST),
  ];
  for (const db of [3, 0]) {
    await redis.select(db);
    const keys = await redis.keysBuffer('*');
    const values = await Promise.all(keys.map(read));
    for (const [i, key] of keys.entries()) all[`${db} ${key}`] = values[i];
  }
  return all;
}
