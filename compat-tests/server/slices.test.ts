// @isolation shared
/**
 * A command on a large collection does not block the server: other clients get replies while it runs, and its own reply
 * shows the collection at a single moment.
 */
import assert from 'node:assert/strict';
import { before } from 'node:test';
import type { Redis } from 'ioredis';
import { longTest, scaled, scaledTest } from '../../src/sim/effort.ts';
import type { TestNode } from '../harness/node.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { fileScope, shared } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';

const COUNT = scaled(30_000, 100_000);
const STEP = 10_000;
/** Least number of replies to others during a command. A command that blocks the server allows one or two. */
const LEAST_REPLIES = 5;

const scope = fileScope();
let server: TestNode;
let redis: Redis;
let other: Redis;

async function fill(command: string, key: string, item: (i: number) => (string | number)[]): Promise<void> {
  for (let from = 0; from < COUNT; from += STEP)
    await redis.call(command, [key, ...Array.from({ length: STEP }, (_, i) => item(from + i)).flat()]);
}

// The server shares its event loop with the clients. So they get a turn after each slice, however busy the machine is.
before(async () => {
  server = await startNode(scope, { directives: { 'enable-debug-command': true } });
  [redis, other] = [await server.connect(), await server.connect()];
  await fill('HSET', 'hash', (i) => [`field${i}`, `value${i}`]);
});

const otherTypes = shared(async () => {
  await fill('RPUSH', 'list', (i) => [(i * 7919) % COUNT]);
  await fill('SADD', 'set', (i) => [`member${i}`]);
  await fill('ZADD', 'zset', (i) => [(i * 7919) % COUNT, `member${i}`]);
  // A sorted set is sorted when its order is first needed.
  await redis.call('ZRANGE', 'zset', '0', '0');
});

/** Runs a command, checks that others are served meanwhile, and returns its reply. */
async function inSlices(...command: (string | number | Buffer)[]): Promise<unknown> {
  let isDone = false;
  const reply = redis.callBuffer(String(command[0]), command.slice(1));
  const end = () => {
    isDone = true;
  };
  reply.then(end, end);
  let replies = 0;
  for (; !isDone; replies++) await other.ping();
  assert.ok(replies >= LEAST_REPLIES, `${command[0]}: others had ${replies} replies`);
  return reply;
}

/** In RESP3 each pair is an array. */
const textsOf = (reply: unknown) => (reply as Buffer[]).flat().map(String);

scaledTest('replies about a whole hash', async () => {
  const fields = textsOf(await inSlices('HGETALL', 'hash'));
  assert.equal(fields.length, 2 * COUNT);
  for (let i = 0; i < fields.length; i += 2) assert.equal(fields[i].replace('field', 'value'), fields[i + 1]);
  assert.deepEqual(new Set(textsOf(await inSlices('HKEYS', 'hash'))), new Set(fields.filter((_, i) => i % 2 === 0)));
  assert.deepEqual(new Set(textsOf(await inSlices('HVALS', 'hash'))), new Set(fields.filter((_, i) => i % 2 === 1)));
});

longTest('replies about a whole set, list or sorted set', async () => {
  await otherTypes();
  assert.equal(new Set(textsOf(await inSlices('SMEMBERS', 'set'))).size, COUNT);
  const list = textsOf(await inSlices('LRANGE', 'list', 5, -4));
  assert.equal(list.length, COUNT - 8);
  list.forEach((element, i) => {
    assert.equal(element, String(((i + 5) * 7919) % COUNT));
  });
  const members = textsOf(await inSlices('ZRANGE', 'zset', 1, -1, 'WITHSCORES'));
  assert.equal(members.length, 2 * (COUNT - 1));
  for (let i = 1; i < members.length; i += 2) assert.equal(members[i], String((i + 1) / 2));
  const reversed = textsOf(await inSlices('ZRANGE', 'zset', 0, -2, 'REV'));
  assert.deepEqual(
    reversed.reverse(),
    members.filter((_, i) => i % 2 === 0),
  );
});

longTest('expired fields are not shown, even before they are removed', async () => {
  await redis.call('DEBUG', 'SET-ACTIVE-EXPIRE', '0');
  await redis.call('COPY', 'hash', 'timed', 'REPLACE');
  await redis.call('HPEXPIRE', 'timed', '1', 'FIELDS', '2', 'field7', 'field8');
  await sleep(5);
  const left = textsOf(await redis.callBuffer('HKEYS', 'timed'));
  assert.equal(new Set(left).size, COUNT - 2);
  assert.ok(!left.includes('field7'));
  const payload = (await redis.callBuffer('DUMP', 'timed')) as Buffer;
  assert.equal(String(await redis.call('RESTORE', 'timed', '0', payload, 'REPLACE')), 'OK');
  assert.equal(await redis.hlen('timed'), COUNT - 2);
  await redis.call('DEBUG', 'SET-ACTIVE-EXPIRE', '1');
});

longTest('a write during a long reply is in it completely or not at all, and replies keep their order', async () => {
  let isOver = false;
  let n = 0;
  const write = (async () => {
    for (; !isOver; n++) await other.call('HSET', 'hash', 'first', n, 'last', n, `new${n}`, n);
  })();
  for (let round = 0; round < 5; round++) {
    const [before, reply, then] = await Promise.all([redis.get('a'), redis.hgetall('hash'), redis.incr('rounds')]);
    assert.deepEqual([before, then], [null, round + 1]);
    assert.equal(reply['first'], reply['last']);
    const latest = Number(reply['last'] ?? -1);
    assert.equal(reply[`new${latest}`] ?? '-1', String(latest));
    assert.equal(reply[`new${latest + 1}`], undefined);
  }
  isOver = true;
  await write;
  assert.ok(n > 5 * LEAST_REPLIES);
  await redis.hdel('hash', 'first', 'last', ...Array.from({ length: n }, (_, i) => `new${i}`));
});

longTest('a caching client hears of changes during a long reply, or has them in it', async (t) => {
  await otherTypes();
  const keeper = await server.connect();
  t.after(() => keeper.disconnect());
  await keeper.call('HELLO', '3');
  await keeper.call('CLIENT', 'TRACKING', 'ON');
  const reply = keeper.callBuffer('SMEMBERS', 'set');
  await other.sadd('set', 'late');
  const size = ((await reply) as Buffer[]).length;
  assert.equal(size, COUNT + 1);
  await other.srem('set', 'late');
  // the same with more expired fields than a write removes
  const due = Array.from({ length: 100 }, (_, i) => `field${i}`);
  await redis.call('DEBUG', 'SET-ACTIVE-EXPIRE', '0');
  await redis.call('COPY', 'hash', 'timed', 'REPLACE');
  await redis.call('HPEXPIRE', 'timed', '1', 'FIELDS', due.length, ...due);
  await sleep(5);
  const fields = keeper.callBuffer('HKEYS', ['timed']);
  await other.hset('timed', 'late', 1);
  const names = textsOf(await fields);
  assert.deepEqual(
    [names.length, names.includes('late'), names.includes('field7')],
    [COUNT + 1 - due.length, true, false],
  );
  await redis.call('DEBUG', 'SET-ACTIVE-EXPIRE', '1');
});

longTest('a client never gets the reply of another', async (t) => {
  const first = await RawConnection.connect(server.host, server.port);
  const second = await RawConnection.connect(server.host, server.port);
  t.after(() => Promise.all([first.close(), second.close()]));
  for (const [client, protocol] of [
    [first, '2'],
    [second, '3'],
  ] as const) {
    client.write(Buffer.concat([encodeCommand(['HELLO', protocol]), encodeCommand(['CLIENT', 'TRACKING', 'ON'])]));
    await client.next();
    assert.equal(await client.next(), '+OK\r\n');
  }
  const id = (await first.send(['CLIENT', 'ID'])).slice(1, -2);
  const all = encodeCommand(['HGETALL', 'hash']);
  await first.flush(all);
  await redis.client('KILL', 'ID', id);
  await eventually(async () => assert.equal(await redis.call('CLIENT', 'LIST', 'ID', id), ''));
  second.write(all);
  assert.equal((await second.next()).split('\r\n', 1)[0], `%${COUNT}`);
});

longTest('DUMP and RESTORE', async () => {
  await otherTypes();
  for (const key of ['hash', 'list', 'set', 'zset']) {
    const payload = (await inSlices('DUMP', key)) as Buffer;
    assert.equal(String(await inSlices('RESTORE', `${key}:copy`, 0, payload, 'REPLACE')), 'OK');
    const again = (await redis.callBuffer('DUMP', `${key}:copy`)) as Buffer;
    assert.ok(payload.equals(again), key);
    payload[payload.length >> 1] ^= 1;
    await assert.rejects(redis.restore(`${key}:copy`, 0, payload, 'REPLACE'), /checksum/);
  }
});

longTest('SORT', async () => {
  await otherTypes();
  const numbers = Array.from({ length: COUNT }, (_, i) => String(i));
  assert.deepEqual(textsOf(await inSlices('SORT', 'list')), numbers);
  assert.deepEqual(textsOf(await inSlices('SORT', 'list', 'DESC', 'LIMIT', 1, 2)), numbers.slice(-3, -1).reverse());
  assert.deepEqual(textsOf(await inSlices('SORT_RO', 'list', 'ALPHA', 'GET', '#')), [...numbers].sort());
  assert.equal(await inSlices('SORT', 'list', 'STORE', 'sorted'), COUNT);
  assert.deepEqual(await redis.lrange('sorted', 0, -1), numbers);
  assert.equal(await redis.rpush('sorted', 'x'), COUNT + 1);
  assert.deepEqual(await redis.lrange('sorted', -2, -1), [numbers.at(-1), 'x']);
  await redis.rpush('list', 'x');
  await assert.rejects(inSlices('SORT', 'list'), /converted into double/);
  await redis.rpop('list');
});

longTest('removing half of a collection', async () => {
  await otherTypes();
  const half = COUNT / 2;
  const removed = (key: string, command: string, ...args: (string | number)[]) =>
    redis.call('COPY', key, 'left', 'REPLACE').then(() => inSlices(command, 'left', ...args));
  assert.equal(String(await removed('list', 'LTRIM', 10, half + 9)), 'OK');
  assert.deepEqual(await redis.lrange('left', 0, -1), await redis.lrange('list', 10, half + 9));
  for (const [command, ...range] of [
    ['ZREMRANGEBYRANK', 5, half + 4],
    ['ZREMRANGEBYSCORE', 5, half + 4],
  ] as const) {
    assert.equal(await removed('zset', command, ...range), half);
    const members = textsOf(await redis.callBuffer('ZRANGE', ['left', '0', '-1']));
    const all = textsOf(await redis.callBuffer('ZRANGE', ['zset', '0', '-1']));
    assert.deepEqual(members, [...all.slice(0, 5), ...all.slice(half + 5)]);
    assert.equal(await redis.zcount('left', '-inf', 'inf'), half);
    assert.equal(await redis.zscore('left', all[7]), null);
    assert.equal(await redis.zadd('left', 7, all[7]), 1);
    assert.equal(await redis.zrank('left', all[7]), 5);
  }
});
