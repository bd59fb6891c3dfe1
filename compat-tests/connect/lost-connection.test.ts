// @isolation process
/**
 * What `connect` does with each kind of command and of state when a connection without a session is lost at an exact
 * moment. `sessions.test.ts` has the same with a session.
 */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { isNotConnectionError } from 'bullmq';
import { Mutex } from 'redis-semaphore';
import type { ConnectOptions, GrammeClient } from '../../src/client.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { shared } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { arrival, eventually } from '../harness/waiting.ts';
import { kept, open, outcome, readyAgain } from './clients.ts';
import { Relay } from './relay.ts';

const server = shared((scope) =>
  startNode(scope, { mode: 'embedded', directives: { engine: 'sqlite', dir: temporaryDirectory(scope) } }),
);

async function setUp(t: TestContext, options: ConnectOptions = {}) {
  const node = await server();
  await node.call('FLUSHALL');
  const relays = await Promise.all([Relay.start(t, node.port), Relay.start(t, node.port)]);
  const redis = await open(
    t,
    relays.map(({ host }) => host),
    { sessions: false, ...options },
  );
  const cut = async (client: GrammeClient = redis) => {
    const ready = readyAgain(client);
    for (const relay of relays) relay.cut();
    await ready;
  };
  /** Sends commands, lets the server run them, and ends the connection before any reply. */
  const loseReplies = async (send: () => Promise<unknown>[]) => {
    for (const relay of relays) relay.losesReplies = true;
    const outcomes = Promise.all(send().map(outcome));
    await setImmediate();
    // Older releases of ioredis would hold a single `CLIENT` back until an automatic pipeline has its replies.
    const marker = outcome(redis.pipeline().client('GETNAME').exec());
    await eventually(async () => assert.match(String(await node.call('CLIENT', 'LIST')), /cmd=client\|getname/));
    await cut();
    await marker;
    return outcomes;
  };
  return { node, redis, relays, cut, loseReplies };
}

const codesOf = (results: unknown) => (results as [{ code: string }, unknown][]).map(([e, reply]) => e?.code ?? reply);

for (const enableAutoPipelining of [false, true])
  test(`a write is in doubt, and a read is repeated unless such a write follows it${enableAutoPipelining ? ', with automatic pipelines' : ''}`, async (t) => {
    const { redis, loseReplies } = await setUp(t, { enableAutoPipelining });
    redis.defineCommand('peek', { numberOfKeys: 1, readOnly: true, lua: "return redis.call('GET', KEYS[1])" });
    const { peek } = redis as unknown as { peek(key: string): Promise<unknown> };
    const got = await loseReplies(() => [
      redis.get('n'),
      redis.incr('n'),
      redis.eval("return redis.call('INCR', 'n')", 0),
      redis.call('JSON.SET', 'j', '$', '1'),
      redis.call('GET', 'n'),
      peek.call(redis, 'n'),
    ]);
    assert.deepEqual(got, ['ABORTED', 'INDOUBT', 'INDOUBT', 'INDOUBT', '2', '2']);
  });

test('commands that were never sent go to the next node in their order, even without an offline queue', async (t) => {
  const { redis, cut } = await setUp(t, { maxRetriesPerRequest: 0, retryStrategy: () => null });
  redis.options.enableOfflineQueue = false;
  await redis.select(3);
  const sent: Promise<unknown>[] = [];
  for (const event of ['close', 'reconnecting', 'connecting', 'connect', 'ready'])
    redis.once(event, () => sent.push(redis.rpush('events', event), redis.select(3)));
  await cut();
  await Promise.all(sent);
  assert.deepEqual(await redis.lrange('events', 0, -1), ['close', 'reconnecting', 'connecting', 'connect', 'ready']);
});

test('the reads of a pipeline are repeated behind its last write in doubt', async (t) => {
  const { redis, loseReplies } = await setUp(t);
  const [mixed, reads] = await loseReplies(() => [
    redis.pipeline().get('n').incr('n').get('n').exec(),
    redis.pipeline().get('n').exists('n').exec(),
  ]);
  assert.deepEqual(codesOf(mixed), ['ABORTED', 'INDOUBT', '1']);
  assert.deepEqual(codesOf(reads), ['1', 1]);
});

test('a transaction whose EXEC was sent is in doubt if it writes, and is repeated if it only reads', async (t) => {
  const { redis, loseReplies } = await setUp(t);
  const got = await loseReplies(() => [redis.multi().incr('n').exec(), redis.multi().get('n').exec()]);
  assert.deepEqual(got, ['INDOUBT', [[null, '1']]]);
});

test('an open transaction goes on after a loss, with its scripts and with its errors', async (t) => {
  const { node, redis, cut } = await setUp(t);
  const sha = String(await redis.script('LOAD', 'return 7'));
  const endAfterLoss = async (end: string, ...queued: string[][]) => {
    await redis.multi({ pipeline: false });
    for (const [name, ...args] of queued) await outcome(redis.call(name, args));
    await node.call('SCRIPT', 'FLUSH');
    await cut();
    assert.equal(await redis.incr('n'), 'QUEUED');
    return outcome(redis.call(end));
  };
  assert.equal(await endAfterLoss('discard', ['INCR', 'n']), 'OK');
  assert.equal(await endAfterLoss('exec', ['NOSUCH']), 'EXECABORT');
  assert.deepEqual(await endAfterLoss('exec', ['INCR', 'n'], ['EVALSHA', sha, '0']), [1, 7, 2]);
  await redis.script('FLUSH');
  await cut();
  assert.equal(await outcome(redis.evalsha(sha, 0)), 'NOSCRIPT');
});

test('after an outage of all hosts the name is back, and neither a WATCH nor a MULTI is assumed', async (t) => {
  const { redis, relays } = await setUp(t, { retryStrategy: () => 10, maxRetriesPerRequest: null });
  const other = kept(t, redis.duplicate());
  await Promise.all([redis.select(3), redis.client('SETNAME', 'kept'), redis.watch('w')]);
  await Promise.all([other.multi({ pipeline: false }), other.incr('m')]);
  for (const relay of relays) relay.goAway();
  await eventually(() => assert.deepEqual([redis.status === 'ready', other.status === 'ready'], [false, false]));
  for (const relay of relays) relay.comeBack();
  assert.equal(await redis.multi().incr('w').exec(), null);
  assert.match(String(await redis.client('INFO')), /name=kept .* db=3 /);
  await other.ping().catch(() => {});
  assert.deepEqual([await outcome(other.incr('m')), await outcome(other.exec())], ['ABORTED', 'ABORTED']);
  assert.equal(await other.incr('m'), 1);
});

test('a CLIENT CACHING just before a loss applies to its command on the next link', async (t) => {
  const { node, redis, cut } = await setUp(t, { protocol: 2 });
  const [receiver, heard] = [kept(t, redis.duplicate()), new Set()];
  const id = await receiver.client('ID');
  await receiver.on('message', (_, keys) => heard.add(keys)).subscribe('__redis__:invalidate');
  await redis.client('TRACKING', 'ON', 'REDIRECT', id, 'OPTIN');
  await redis.client('CACHING', 'YES');
  let invalidations = 0;
  redis.on('invalidate', () => invalidations++);
  await cut();
  await eventually(async () => assert.match(String(await node.call('CLIENT', 'LIST')), /cmd=client\|caching/));
  await redis.get('cached');
  await node.call('SET', 'cached', 'new');
  await eventually(() => assert.deepEqual([heard.has('cached'), invalidations > 0], [true, true]));
});

test('an EXEC that has lost its WATCH returns null, and one that was sent is in doubt', async (t) => {
  const { redis, cut, loseReplies } = await setUp(t);
  await redis.watch('n');
  await cut();
  await redis.watch('other');
  assert.equal(await redis.multi().incr('n').exec(), null);
  await redis.watch('n');
  await cut();
  await redis.unwatch();
  assert.deepEqual(await redis.multi().incr('n').exec(), [[null, 1]]);
  await redis.watch('n');
  assert.deepEqual(await loseReplies(() => [redis.multi().incr('n').exec()]), ['INDOUBT']);
  assert.deepEqual(await redis.multi().incr('n').exec(), [[null, 3]]);
});

test('WAIT and WAITAOF fail for writes of an earlier connection, unless those were confirmed', async (t) => {
  const { redis, cut } = await setUp(t);
  await redis.set('k', 1);
  await cut();
  assert.equal(await outcome(redis.wait(1, 1)), 'ABORTED');
  assert.equal(await outcome(redis.call('WAITAOF', 1, 0, 1)), 'ABORTED');
  await redis.set('k', 2);
  assert.deepEqual(await redis.call('WAITAOF', 1, 0, 0), [1, 0]);
  await cut();
  assert.deepEqual(await redis.call('WAITAOF', 1, 0, 0), [1, 0]);
  assert.equal(await outcome(redis.wait(1, 1)), 'ABORTED');
});

test('a blocking pop is issued again, in its database and under its name', async (t) => {
  const { node, redis, cut } = await setUp(t);
  await Promise.all([redis.select(2), redis.client('SETNAME', 'worker')]);
  const popped = redis.blpop('jobs', 0);
  const isBlocked = async () =>
    assert.match(String(await node.call('CLIENT', 'LIST')), /name=worker .*db=2 .*cmd=blpop/);
  await eventually(isBlocked);
  await cut();
  await eventually(isBlocked);
  await eventually(async () => assert.match(String(await node.call('INFO', 'clients')), /blocked_clients:1\b/));
  await (await node.connect({ db: 2 })).rpush('jobs', 'a');
  assert.deepEqual(await popped, ['jobs', 'a']);
});

test('a SELECT without a reply still applies to the commands behind it', async (t) => {
  const { redis, loseReplies } = await setUp(t);
  assert.deepEqual(await loseReplies(() => [redis.select(5), redis.incr('n')]), ['OK', 'INDOUBT']);
  assert.equal(await redis.get('n'), '1');
});

for (const protocol of [2, 3] as const)
  test(`subscriptions resume in RESP${protocol}, also with binary names and after two losses`, async (t) => {
    const { node, redis, cut } = await setUp(t, { protocol });
    const binary = Buffer.from([0xff, 0xfe]);
    await Promise.all([redis.subscribe('a', 'gone', binary), redis.psubscribe('p*'), redis.ssubscribe('s')]);
    await redis.unsubscribe('gone');
    await cut();
    await cut();
    await redis.ping();
    const publish = (command: string, channel: string | Buffer) => node.call(command, channel, 'x');
    await eventually(async () => {
      const counts = ['a', 'gone', binary, 'pq'].map((channel) => publish('PUBLISH', channel));
      assert.deepEqual(await Promise.all([...counts, publish('SPUBLISH', 's')]), [1, 0, 1, 1, 1]);
    });
  });

test('a tracking connection invalidates everything, and then tracks again with the new id of its receiver', async (t) => {
  const { node, redis, cut } = await setUp(t, { protocol: 2 });
  const receiver = kept(t, redis.duplicate());
  const heard: unknown[] = [];
  receiver.on('message', (_, keys) => heard.push(keys));
  const id = await receiver.client('ID');
  await receiver.subscribe('__redis__:invalidate');
  await redis.client('TRACKING', 'ON', 'REDIRECT', id);
  const invalidated = new Promise((resolve) => redis.once('invalidate', resolve));
  await cut();
  assert.equal(await arrival('the invalidation', invalidated), null);
  assert.ok(heard.includes(''));
  await eventually(async () => {
    await redis.get('cached');
    await node.call('SET', 'cached', 'new');
    assert.ok(heard.includes('cached'));
  });
});

test('a command that has failed while it waited is not sent by a later connection', async (t) => {
  const { node, redis } = await setUp(t);
  const late = kept(t, redis.duplicate({ lazyConnect: true }));
  const command = late.call('INCR', 'n');
  late.disconnect();
  assert.equal(await outcome(command), 'Connection is closed.');
  await late.connect();
  assert.equal(await late.get('n'), null);
  assert.equal(await node.call('GET', 'n'), null);
});

test("the server's own doubt gets the code too, and reconnectOnError does not repeat that write", async (t) => {
  const { redis } = await setUp(t, { reconnectOnError: () => 2 });
  const script = "redis.call('INCR', 'n') return redis.error_reply('INDOUBT it may have run')";
  assert.equal(await outcome(redis.eval(script, 0)), 'INDOUBT');
  assert.equal(await redis.get('n'), '1');
});

test('update merges siblings with their context, honours keyPrefix, and repeats no write in doubt', async (t) => {
  const { node, redis, loseReplies } = await setUp(t, { keyPrefix: 'shop:' });
  await redis.dset('cart', 'cup');
  await redis.dset('cart', 'pen');
  const began = Date.now();
  assert.equal(await redis.update('cart', (siblings) => siblings.sort().join(), 'EX', 100), 'cup,pen');
  assert.equal(await node.call('GET', 'shop:cart'), 'cup,pen');
  const leftMs = await redis.pttl('cart');
  assert.ok(leftMs <= 100_000 && leftMs >= 100_000 - (Date.now() - began), `the TTL is ${leftMs} ms`);
  await assert.rejects(
    redis.update('cart', () => undefined as never),
    /merge must return/,
  );

  let merges = 0;
  let letGo = (_: string) => {};
  const updated = redis.update('cart', () => {
    merges++;
    return new Promise<string>((resolve) => (letGo = resolve));
  });
  await eventually(() => assert.equal(merges, 1));
  letGo('ink');
  assert.deepEqual(await loseReplies(() => [updated]), ['INDOUBT']);
  assert.equal(merges, 1);
  await redis.update('cart', () => null);
  assert.deepEqual((await redis.dget('cart'))[1], []);
});

test('update keeps the TTL and the bytes, and merges again while siblings abound', async (t) => {
  const { node, redis } = await setUp(t, { keyPrefix: 'p:' });
  const bytes = Buffer.from([0xff, 0xfe]);
  await redis.set('k', bytes, 'EX', 1000);
  await redis.updateBuffer('k', ([latest]) => Buffer.concat([latest, latest]), 'R', 1, 'W', 1);
  assert.deepEqual((await redis.dgetBuffer('k'))[1], [Buffer.concat([bytes, bytes])]);
  assert.ok((await redis.ttl('k')) > 900, 'the TTL is lost');
  const results = await redis
    .pipeline([['dset', 'd', bytes]])
    .dgetBuffer('d')
    .ddel('d')
    .dget('d')
    .exec();
  assert.deepEqual(
    codesOf(results).map((reply) => (Array.isArray(reply) ? reply[1] : typeof reply)),
    ['string', [bytes], 'string', []],
  );
  assert.deepEqual(codesOf(await redis.multi().dset('d', 'x').lpop('d').exec())[1], 'WRONGTYPE');
  assert.equal(await node.call('GET', 'p:d'), 'x');

  const union = (i: number) => (siblings: string[]) => [...new Set([...siblings.join().split(','), `${i}`])].join();
  await Promise.all(Array.from({ length: 120 }, (_, i) => redis.update('set', union(i))));
  assert.equal(new Set((await redis.dget('set'))[1].join().split(',').filter(Boolean)).size, 120);
});

for (const enableAutoPipelining of [false, true])
  test(`a PUBLISH that nobody awaits ends no process, and causes an error event (${enableAutoPipelining})`, async (t) => {
    const { redis, loseReplies } = await setUp(t, { enableAutoPipelining });
    const codes: unknown[] = [];
    redis.on('error', (error) => codes.push(Reflect.get(error, 'code')));
    await loseReplies(() => {
      void redis.publish('news', 'x');
      return [];
    });
    assert.ok(codes.includes('INDOUBT'));
  });

test('a write in doubt has the text by which BullMQ knows a lost connection', async (t) => {
  const { redis, loseReplies } = await setUp(t);
  assert.deepEqual(await loseReplies(() => [redis.incr('n').catch(isNotConnectionError)]), [false]);
});

test('a write behind a blocking pop waits in the client, and so is never in doubt', async (t) => {
  const { node, redis, cut } = await setUp(t);
  const sent = [redis.blpop('jobs', 0), redis.incr('n'), redis.multi().incr('n').exec(), redis.get('n')];
  await cut();
  await eventually(async () => assert.match(String(await node.call('INFO', 'clients')), /blocked_clients:1\b/));
  await node.call('RPUSH', 'jobs', 'a');
  assert.deepEqual(await Promise.all(sent), [['jobs', 'a'], 1, [[null, 2]], '2']);
});

test('commandTimeout does not apply to the commands that restore a connection', async (t) => {
  const { node, redis, cut } = await setUp(t, { enableReadyCheck: false, disableClientInfo: true, protocol: 2 });
  await redis.select(1);
  redis.options.commandTimeout = 1;
  await node.call('CLIENT', 'PAUSE', 200, 'ALL');
  await cut();
  redis.options.commandTimeout = undefined;
  assert.match(String(await arrival('a reply', redis.client('INFO'))), / db=1 /);
});

test('a login by AUTH is restored, but an old password does not outlive its rotation', async (t) => {
  const { node, redis, cut } = await setUp(t);
  const setPassword = (password: string) =>
    node.call('ACL', 'SETUSER', 'u', 'on', 'resetpass', `>${password}`, '+@all');
  await setPassword('first');
  await redis.auth('u', 'first');
  await cut();
  assert.equal(await redis.acl('WHOAMI'), 'u');
  Object.assign(redis.options, { username: 'u', password: 'first' });
  await redis.auth('u', 'first');
  await setPassword('second');
  redis.options.password = 'second';
  await cut();
  assert.equal(await redis.acl('WHOAMI'), 'u');
});

test('a duplicate refuses to name another server', async (t) => {
  const { redis } = await setUp(t);
  for (const override of [{ port: 1 }, { host: 'elsewhere' }, { path: '/socket' }])
    assert.throws(() => redis.duplicate(override), TypeError);
  assert.equal(await kept(t, redis.duplicate({ ...redis.options })).ping(), 'PONG');
});

for (const enableAutoPipelining of [false, true]) {
  const mode = enableAutoPipelining ? ', with automatic pipelines' : '';

  test(`no way to send a write leaves an unhandled rejection when the write is in doubt${mode}`, async (t) => {
    const { node, redis, relays, cut } = await setUp(t, { enableAutoPipelining });
    const codes: unknown[] = [];
    redis.on('error', (error) => codes.push((error as { code?: string }).code));
    redis.defineCommand('hit', { numberOfKeys: 1, lua: 'return redis.call("incr", KEYS[1])' });
    const untyped = redis as unknown as Record<'hit' | 'incrbyBuffer', (...args: unknown[]) => unknown>;
    const ways = [
      () => redis.incr('n'),
      () => redis.call('incr', 'n'),
      () => untyped.incrbyBuffer('n', 1),
      () => untyped.hit('n'),
      () => redis.multi().incr('n').exec(),
      () => redis.pipeline().incr('n').exec(),
    ];
    // ioredis can't send this kind of transaction through an automatic pipeline.
    if (!enableAutoPipelining) ways.push(() => [redis.multi({ pipeline: false }), redis.incr('n'), redis.exec()]);
    for (const [i, way] of ways.entries()) {
      for (const relay of relays) relay.losesReplies = true;
      way();
      await eventually(async () => assert.equal(await node.call('GET', 'n'), String(i + 1)));
      await cut();
      await redis.ping();
    }
    assert.equal(await node.call('GET', 'n'), String(ways.length));

    codes.length = 0;
    const doubt = 'return redis.error_reply("INDOUBT the write may have run")';
    redis.eval(doubt, 0);
    await eventually(() => assert.deepEqual(codes, ['INDOUBT']));
    assert.equal(await outcome(redis.eval(doubt, 0)), 'INDOUBT');
  });

  test(`a write that follows a blocking pop in the same step waits in the client${mode}`, async (t) => {
    const { node, redis, cut } = await setUp(t, { enableAutoPipelining });
    const value = Buffer.from('first');
    const replies = Promise.all([redis.blpop('queue', 0), redis.set('k', value), redis.get('k')].map(outcome));
    await eventually(async () => assert.match(String(await node.call('CLIENT', 'LIST')), /cmd=blpop/));
    value.write('later');
    await cut();
    await eventually(async () => assert.match(String(await node.call('INFO', 'clients')), /blocked_clients:1\r/));
    await node.call('RPUSH', 'queue', 'item');
    assert.deepEqual(await arrival('the replies', replies), [['queue', 'item'], 'OK', 'first']);
  });
}

longTest(
  'connections that have fallen silent are replaced, although new probes of the same node get answers',
  async (t) => {
    const { node, redis, relays } = await setUp(t);
    const subscriber = kept(t, redis.duplicate());
    await subscriber.subscribe('news');
    await redis.set('k', 'v');
    const message = new Promise((resolve) => subscriber.on('message', (_, text) => resolve(text)));
    const ready = readyAgain(subscriber);
    for (const relay of relays) relay.forget();
    assert.equal(await arrival('the reply', redis.get('k')), 'v');
    await ready;
    await subscriber.ping();
    await node.call('PUBLISH', 'news', 'hello');
    assert.equal(await arrival('the message', message), 'hello');
  },
);

test('a lock of redis-semaphore survives a refresh whose reply is lost', async (t) => {
  const { node, redis, relays, cut } = await setUp(t, { sessions: true });
  const locks = redis.duplicate();
  const mutex = new Mutex(locks, 'report', { lockTimeout: 60_000, refreshInterval: 20 });
  const codes: unknown[] = [];
  kept(t, locks).on('error', (error) => codes.push((error as { code?: string }).code));
  await mutex.acquire();
  const isRefreshed = async () => {
    await node.call('PERSIST', 'mutex:report');
    await eventually(async () => assert.ok(Number(await node.call('PTTL', 'mutex:report')) > 0));
  };
  await isRefreshed();
  for (const relay of relays) relay.losesReplies = true;
  // This command's reply is lost in any case, so a refresh behind it stays without its own.
  locks.get('marker').catch(() => {});
  await eventually(() => assert.ok(locks.commandQueue.length > 1));
  await cut(locks);
  await isRefreshed();
  assert.deepEqual([codes, mutex.isAcquired], [[], true]);
  await mutex.release();
  assert.equal(await node.call('EXISTS', 'mutex:report'), 0);
});

longTest(
  'writes after a stall of the program get their replies, although the node has stopped meanwhile',
  async (t) => {
    const [stopping, other] = await Promise.all([startNode(t, { mode: 'process' }), startNode(t, { mode: 'process' })]);
    const relay = await Relay.start(t, other.port);
    relay.goAway();
    const redis = await open(t, [`${stopping.host}:${stopping.port}`, relay.host]);
    await redis.ping();
    relay.comeBack();
    const pid = Number((await stopping.info('server')).get('process_id'));
    process.kill(pid, 'SIGTERM');
    const isOver = () => /\) Z /.test(readFileSync(`/proc/${pid}/stat`, 'latin1'));
    do Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 700);
    while (!isOver());
    assert.deepEqual(await Promise.all([1, 2, 3].map(() => outcome(redis.incr('n')))), [1, 2, 3]);
  },
);
