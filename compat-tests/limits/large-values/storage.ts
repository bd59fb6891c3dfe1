/** The rows about the disk, restarts and indexes. */
import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Redis } from 'ioredis';
import type { ProcessNode } from '../../harness/node.ts';
import { eventually } from '../../harness/waiting.ts';
import { type Box, COUNT, expectValues, fill, keysOf, type Row, VALUE } from './box.ts';

/** These keys share a slot, so a walk finds them all in one partition. */
const KEYS = keysOf('{tag}');
const NO_MEMORY = /that there is memory for/;
/** The longest wait for one step, which may move all values on a busy machine. */
const STEP_MS = 300_000;

const connect = (node: ProcessNode) => node.connect({ protocol: 2, commandTimeout: STEP_MS });

async function fillHashes(redis: Redis, fields: readonly (readonly [key: string, field: string])[]): Promise<void> {
  for (const [key, field] of fields) await redis.hset(key, field, VALUE, 'name', key);
}

/** Kills the node once its writes are in the journal, starts it again, and returns a new connection. */
async function crash(node: ProcessNode, redis: Redis): Promise<Redis> {
  await redis.call('WAITAOF', 1, 0, 0);
  await node.kill();
  await node.relaunch();
  await node.ready(STEP_MS);
  return connect(node);
}

const scrubbed = (node: ProcessNode) =>
  eventually(async () => assert.equal((await node.info('everything')).get('integrity_check'), 'ok'), STEP_MS);

async function search(node: ProcessNode): Promise<number> {
  const redis = await connect(node);
  const [count] = (await redis.call('FT.SEARCH', 'names', '*', 'NOCONTENT', 'TIMEOUT', 60_000)) as [number];
  return count;
}

async function readStrings(node: ProcessNode, redis: Redis): Promise<void> {
  const reads = KEYS.map((key) => ['GET', key]);
  await expectValues(redis, reads);
  const clients = await Promise.all(KEYS.map(() => connect(node)));
  const lengths = await Promise.all(clients.map((client, i) => client.strlen(KEYS[i])));
  assert.deepEqual(new Set(lengths), new Set([VALUE.length]));
  await redis.rpush('ids', ...KEYS.keys());
  for (const command of [['MGET', ...KEYS], ['DEL', ...KEYS], 'SORT ids BY {tag}* ALPHA'.split(' ')])
    await assert.rejects(redis.call(command[0], command.slice(1)), NO_MEMORY);
  assert.equal(await redis.del('ids'), 1);
}

async function useStrings(box: Box): Promise<void> {
  const node = await box.node();
  const first = await connect(node);
  await Promise.all(KEYS.map((key) => first.set(key, VALUE)));
  const redis = await crash(node, first);
  await readStrings(node, redis);
  await scrubbed(node);
  assert.equal((await redis.keys('*')).length, COUNT);
  assert.equal((await redis.scan(0, 'COUNT', 1000, 'TYPE', 'hash'))[1].length, 0);
  await redis.call('DYNAMO', 'TOP', 'SIZES', 60_000, 10, ':', 1);
  await redis.call('DYNAMO', 'GROUPS', 'ADD', 'moved', '{tag}');
  await eventually(async () => {
    const change = (await redis.call('DYNAMO', 'GROUPS', 'CHANGE')) as unknown[];
    assert.equal(change[change.indexOf('under-way') + 1], 0);
  }, STEP_MS);
  assert.equal(await redis.dbsize(), COUNT);
  await assert.rejects(redis.del(KEYS), NO_MEMORY);
  assert.equal(await redis.del(KEYS.slice(0, 40)), 40);
}

async function useHugeHash(box: Box): Promise<void> {
  const node = await box.node();
  let redis = await connect(node);
  await redis.call('FT.CREATE', 'names', 'SCHEMA', 'name', 'TAG');
  await fillHashes(
    redis,
    KEYS.map((field) => ['hash', field]),
  );
  for (const command of ['HEXPIRE hash 9 FIELDS 1 name', 'HGETALL hash', 'DUMP hash', 'RENAME hash other']) {
    const [name, ...args] = command.split(' ');
    await assert.rejects(redis.call(name, args), NO_MEMORY);
  }
  await redis.hset('hash', 'last', 1);
  redis = await crash(node, redis);
  assert.equal(await redis.hget('hash', 'last'), '1');
  const [cursor, page] = await redis.hscanBuffer('hash', 0, 'COUNT', 1000);
  assert.ok(String(cursor) !== '0' && page.some((value) => value.equals(VALUE)));
  await scrubbed(node);
  assert.equal(await search(node), 1);
  assert.equal(await redis.del('hash'), 1);
  redis = await crash(node, redis);
  assert.equal(await redis.dbsize(), 0);
}

async function indexAndExpireHashes(box: Box): Promise<void> {
  const node = await box.node({ 'enable-debug-command': true });
  const redis = await connect(node);
  await fillHashes(
    redis,
    KEYS.map((key) => [key, 'value']),
  );
  await redis.call('FT.CREATE', 'names', 'SCHEMA', 'name', 'TAG');
  assert.equal(await search(node), COUNT);
  await redis.call('FT.DROPINDEX', 'names');
  await redis.call('DEBUG', 'SET-ACTIVE-EXPIRE', 0);
  for (const key of KEYS) await redis.pexpire(key, 2000);
  await redis.call('DEBUG', 'SET-ACTIVE-EXPIRE', 1);
  await eventually(async () => assert.equal((await node.info('stats')).get('expired_keys'), String(COUNT)), STEP_MS);
}

async function enlargeByShortCommands(box: Box): Promise<void> {
  const node = await box.node();
  let redis = await connect(node);
  const keys = keysOf('k', 2 * COUNT);
  await Promise.all(keys.map((key) => redis.setrange(key, VALUE.length - 1, 'x')));
  await Promise.all(keys.map((key) => redis.append(key, 'y')));
  await Promise.all(keys.map(async (key) => (await connect(node)).append(key, 'z')));
  redis = await crash(node, redis);
  assert.equal(await redis.strlen(keys.at(-1)!), VALUE.length + 2);
}

async function storeAtOnce(box: Box): Promise<void> {
  const node = await box.node();
  const clients = await Promise.all(keysOf('', 50).map(() => connect(node)));
  const size = await clients[0].sadd('set', keysOf('', 100_000));
  const sizes = await Promise.all(clients.map((redis) => redis.zunionstore('result', 2, 'set', 'other')));
  assert.deepEqual(new Set(sizes), new Set([size]));
}

async function flushMember(box: Box): Promise<void> {
  const [node] = (await box.cluster(1)).nodes;
  const first = await connect(node);
  await fill(first, KEYS);
  await first.flushall();
  await first.set('later', 1);
  const redis = await crash(node, first);
  assert.deepEqual(await redis.keys('*'), ['later']);
}

async function crashDuringBackup(box: Box): Promise<void> {
  const node = await box.node();
  const [first, downloading] = [await connect(node), await connect(node)];
  await downloading.call('DYNAMO', 'DOWNLOAD', 'BEGIN');
  for (let round = 0; round < 2; round++) await fill(first, KEYS);
  await first.set(KEYS[0], 'last');
  const redis = await crash(node, first);
  assert.deepEqual([await redis.get(KEYS[0]), await redis.dbsize()], ['last', COUNT]);
}

/** A node with peers journals only the edit, so the replay of a short journal makes all these strings again. */
async function crashAfterDeletes(box: Box): Promise<void> {
  const cluster = await box.cluster(2, { 'cluster-n': 2, 'cluster-r': 1, 'cluster-w': 2 });
  await cluster.settled();
  const [node] = cluster.nodes;
  const [first, downloading] = [await connect(node), await connect(node)];
  await downloading.call('DYNAMO', 'DOWNLOAD', 'BEGIN');
  const keys = keysOf('{tag}', 2 * COUNT);
  for (const key of keys) await first.setrange(key, VALUE.length - 1, 'x');
  for (const key of keys.slice(1)) await first.del(key);
  await first.save();
  const redis = await crash(node, first);
  await cluster.settled(STEP_MS);
  assert.deepEqual([await redis.strlen(keys[0]), await redis.dbsize()], [VALUE.length, 1]);
}

async function growByLongMembers(box: Box): Promise<void> {
  const node = await box.node();
  let redis = await connect(node);
  for (const [name, ...args] of ['SADD ?', 'ZADD 1 ?', 'HSET ? v'].map((line) => line.split(' '))) {
    const fillUp = async () => {
      for (const member of KEYS)
        await redis.call(name, 'key', ...args.map((arg) => (arg === '?' ? member + VALUE : arg)));
    };
    await assert.rejects(fillUp, /^ReplyError: OOM/);
    redis = await crash(node, redis);
    assert.equal(await redis.del('key'), 1);
  }
}

async function takeMany(box: Box): Promise<void> {
  const redis = await connect(await box.node());
  const fields = keysOf('f', 23);
  const refuse = (name: string, ...args: (string | number)[]) =>
    assert.rejects(redis.call(name, ...args), /the reply is longer/);
  for (const _ of fields) await redis.rpush('k', VALUE);
  await refuse('LPOP', 'k', fields.length);
  await refuse('BLMPOP', 1, 1, 'k', 'RIGHT', 'COUNT', fields.length);
  assert.deepEqual([await redis.llen('k'), await redis.del('k')], [fields.length, 1]);
  for (const field of fields) await redis.hset('k', field, VALUE);
  await refuse('HGETDEL', 'k', 'FIELDS', fields.length, ...fields);
  assert.equal(await redis.hlen('k'), fields.length);
}

async function expireHugeHash(box: Box): Promise<void> {
  const cluster = await box.cluster(2, { 'cluster-partitions': 4, 'expire-settle': 1 });
  const [node, other] = cluster.nodes;
  for (const field of KEYS) await node.call('HSET', 'hash', field, VALUE);
  await node.call('DYNAMO', 'EXPLAIN', 'hash');
  await node.call('PEXPIRE', 'hash', 1);
  await sleep(10);
  assert.deepEqual([await node.call('HGETALL', 'hash'), await other.call('MGET', 'hash', 'k')], [[], [null, null]]);
  let reply: unknown;
  await eventually(async () =>
    assert.doesNotMatch(String((reply = await other.call('HSET', 'hash', 'new', 1).catch(String))), /OOM/),
  );
  assert.equal(reply, 1);
  await cluster.converged();
  assert.deepEqual(await node.call('HKEYS', 'hash'), ['new']);
}

export const STORAGE: Row[] = [
  { name: 'disk: the start, pipelines, many clients, many keys, walks, and the move into a group', run: useStrings },
  { name: 'disk: commands, the replay and an index on a hash that is larger than the memory', run: useHugeHash },
  { name: 'disk: the replay of a journal that a backup has kept', run: crashDuringBackup },
  { name: 'disk: the replay of large keys that were made and deleted during a backup', run: crashAfterDeletes },
  { name: 'disk: the building of an index, and expiry', run: indexAndExpireHashes },
  { name: 'disk: the replay of a flush on a member of a cluster', run: flushMember },
  { name: 'disk: pipelines of short commands that make or change large values', run: enlargeByShortCommands },
  { name: 'disk: collections whose members are large', run: growByLongMembers },
  { name: 'disk: the expiry of a hash that is larger than the memory, in a cluster', run: expireHugeHash },
  { name: 'writes whose reply would be too long', run: takeMany },
  { name: 'many clients that each store a large result', run: storeAtOnce },
];
