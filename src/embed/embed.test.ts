// @isolation process
/** Servers and clusters within this process: apart from one another, and gone when they are stopped. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as fs from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import * as os from 'node:os';
import * as path from 'node:path';
import { after, type TestContext } from 'node:test';
import { Cluster, Redis } from 'ioredis';
import { eventually, sleep } from '../../compat-tests/harness/waiting.ts';
import { type RunningCluster, start, startCluster } from '../index.ts';
import { longTest, test } from '../sim/effort.ts';
import { configOf, urlOf } from './directives.ts';

/** Linux's list of this process's open files. */
const FILES = '/proc/self/fd';

function connect(t: TestContext, { url }: { url: string }): Redis {
  const redis = new Redis(url, { retryStrategy: () => 20, maxRetriesPerRequest: null });
  redis.on('error', () => {});
  t.after(() => redis.disconnect());
  return redis;
}

/** What keeps this process alive, and what others could notice of it. */
async function traces(): Promise<string[]> {
  await new Promise((resolve) => setImmediate(resolve));
  const held = process.getActiveResourcesInfo().filter((x) => /TCP|Timeout|Pipe/.test(x));
  return [...held, ...process.eventNames().map((name) => `${String(name)} ${process.listenerCount(name)}`)].sort();
}

/** Waits until the traces are those of before. Sockets close within a few turns of the event loop. */
const nothingLeftSince = (before: string[]) => eventually(async () => assert.deepEqual(await traces(), before));

test('several servers know nothing of one another, and leave nothing behind', async (t) => {
  const before = await eventually(traces);
  const servers = await Promise.all([
    start(),
    start({ requirepass: 'a b', databases: 2 }),
    start({ 'max-siblings': 3 }),
  ]);
  const clients = servers.map((server) => connect(t, server));
  await Promise.all(clients.map((redis, i) => redis.set('who', i)));
  assert.deepEqual(await Promise.all(clients.map((redis) => redis.get('who'))), ['0', '1', '2']);
  assert.deepEqual(await clients[2].config('GET', 'max-siblings'), ['max-siblings', '3']);
  clients[0].disconnect();
  await servers[0].stop();
  assert.equal(await clients[1].get('who'), '1');
  for (const redis of clients.slice(1)) redis.disconnect();
  await Promise.all(servers.map((server) => server.stop()));
  await nothingLeftSince(before);
});

test('what can not be started says why, and leaves nothing behind', async (t) => {
  // A plain listener occupies the port, because the timers of a Gramme server come and go.
  const listener = createServer().listen(0, '127.0.0.1');
  await once(listener, 'listening');
  t.after(() => listener.close());
  const server = listener.address() as AddressInfo;
  const before = await eventually(traces);
  await assert.rejects(start({ databses: 3 }), /databses.*Bad directive/);
  await assert.rejects(start({ port: server.port }), /EADDRINUSE/);
  await assert.rejects(startCluster(2, { bind: '::1' }), /bind: the nodes need 127.0.0.1/);
  await assert.rejects(startCluster(0), /1 to 16 nodes/);
  await assert.rejects(startCluster(2, { engine: 'sqlite' }), /in memory/);
  await assert.rejects(startCluster(2, { 'tls-port': server.port, 'tls-auth-clients': false }), /certificate/);
  await nothingLeftSince(before);
});

test('the URL names an address at which the server listens', () => {
  const urls = ['127.0.0.2', '::*', ['-::1', '127.0.0.2'], ['::1', '*']].map((bind) => urlOf(configOf({ bind }), 1));
  assert.deepEqual(urls, ['redis://127.0.0.2:1', 'redis://[::1]:1', 'redis://127.0.0.2:1', 'redis://127.0.0.1:1']);
});

test('a server takes its port as a string, and serves beside fake timers, with the faked date', async (t) => {
  const server = await start({ port: '0' as never });
  t.after(() => server.stop());
  const redis = connect(t, server);
  await redis.ping();
  t.mock.timers.enable({ apis: ['setTimeout', 'setInterval', 'setImmediate', 'Date'], now: Date.UTC(2100, 0) });
  const replies = await Promise.all([redis.set('k', 'v'), redis.time()]).finally(() => t.mock.timers.reset());
  assert.equal(replies[0], 'OK');
  assert.equal(Number(replies[1][0]), Date.UTC(2100, 0) / 1000);
});

test('nothing is saved of what is in memory only, and nobody is told otherwise', async (t) => {
  const server = await start();
  t.after(() => server.stop());
  const redis = connect(t, server);
  const started = await redis.lastsave();
  await redis.set('k', 'v');
  for (const command of ['SAVE', 'BGSAVE', 'BGREWRITEAOF']) await assert.rejects(redis.call(command), /in memory only/);
  await assert.rejects(redis.call('DYNAMO', 'BACKUP', os.tmpdir()), /in memory only/);
  // LASTSAVE counts whole seconds.
  await eventually(() => assert.ok(Date.now() / 1000 >= started + 1));
  assert.equal(await redis.lastsave(), started);
  const info = await redis.info('persistence');
  assert.match(info, /aof_enabled:0/);
  assert.match(info, /rdb_changes_since_last_save:1/);
  assert.deepEqual(await redis.config('GET', 'engine'), ['engine', 'memory']);
});

longTest('there may be more than maxmemory, with collections, deadlines and flushes', async (t) => {
  const server = await start({ maxmemory: '1mb' });
  t.after(() => server.stop());
  const redis = connect(t, server);
  const value = (i: number) => `${i}`.repeat(200);
  for (let from = 0; from < 10_000; from += 1000) {
    const batch = redis.pipeline();
    for (let i = from; i < from + 1000; i++) batch.hset(`h${i}`, 'a', value(i), 'b', i);
    await batch.exec();
  }
  await redis.hset('large', Object.fromEntries(Array.from({ length: 3000 }, (_, i) => [`f${i}`, value(i)])));
  await redis.pexpire('h7', 1500);
  // it is folded into rows, and those that are cold leave their quick form
  await eventually(async () => assert.match(await redis.info('dynamo'), /keys_unloaded:[1-9]/));
  for (let i = 100; i < 10_000; i += 173) assert.deepEqual(await redis.hgetall(`h${i}`), { a: value(i), b: String(i) });
  assert.equal(await redis.hlen('large'), 3000);
  assert.equal(await redis.hget('large', 'f2999'), value(2999));
  await sleep(1500);
  assert.equal(await redis.exists('h7'), 0);
  assert.equal(await redis.dbsize(), 10_000);
  await redis.flushdb();
  assert.equal(await redis.get('h100'), null);
  assert.equal(await redis.dbsize(), 0);
});

test('a log is kept where one is asked for, and is closed in the end', async (t) => {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-embed-'));
  t.after(() => fs.rmSync(dir, { recursive: true }));
  const logfile = path.join(dir, 'log');
  const server = await start({ logfile, loglevel: 'debug' });
  await server.stop();
  await server.stop();
  assert.match(fs.readFileSync(logfile, 'utf8'), /"data":"in memory only".*"msg":"Ready to accept connections"/);
  if (!fs.existsSync(FILES)) return;
  // the system closes it in its own time; the list's own file is none any more
  await eventually(() => {
    const open = fs.readdirSync(FILES).filter((fd) => fs.existsSync(path.join(FILES, fd)));
    assert.ok(open.every((fd) => fs.readlinkSync(path.join(FILES, fd)) !== logfile));
  });
});

test('with files the data is there at the next start', async (t) => {
  const dir = fs.mkdtempSync(path.join(os.tmpdir(), 'gramme-embed-'));
  t.after(() => fs.rmSync(dir, { recursive: true }));
  for (const expected of [null, 'v']) {
    const server = await start({ engine: 'sqlite', dir });
    const redis = connect(t, server);
    assert.equal(await redis.get('k'), expected);
    await redis.set('k', 'v');
    redis.disconnect();
    await server.stop();
  }
});

// ------------------------------------------------------------------ one cluster for what follows

let cluster: RunningCluster;
after(() => cluster?.stop());

test('a cluster is ready when it is told to be', async (t) => {
  cluster = await startCluster(3, { appendfsync: 'always' });
  const clients = cluster.nodes.map((node) => connect(t, node));
  assert.deepEqual(
    cluster.nodes.map((node) => node.state),
    ['up', 'up', 'up'],
  );
  await clients[0].set('k', 'v');
  assert.deepEqual(await Promise.all(clients.map((redis) => redis.get('k'))), ['v', 'v', 'v']);
});

test('a cut separates the nodes, whoever is started within it, until it is healed', async (t) => {
  const clients = cluster.nodes.map((node) => connect(t, node));
  cluster.cut([0], [1, 2]);
  await cluster.settled();
  cluster.kill(0);
  await cluster.restart(0);
  await Promise.all([clients[0].sadd('cut', 'left'), clients[1].sadd('cut', 'right')]);
  await cluster.settled();
  const seen = () => Promise.all(clients.map(async (redis) => (await redis.smembers('cut')).sort().join(' ')));
  assert.deepEqual(await seen(), ['left', 'right', 'right']);
  cluster.heal();
  await cluster.settled();
  assert.deepEqual(await seen(), ['left right', 'left right', 'left right']);
  assert.throws(() => cluster.cut([0], [3]), /there is no node 3/);
});

test('a paused node answers when it goes on, and others do without it', async (t) => {
  const clients = cluster.nodes.map((node) => connect(t, node));
  await clients[1].ping();
  cluster.pause(1);
  assert.equal(cluster.nodes[1].state, 'paused');
  // one that is connected, and one that connects now
  const asked = [clients[1], connect(t, cluster.nodes[1])].map((redis) => redis.get('paused'));
  assert.equal(await Promise.race([...asked, sleep(300).then(() => 'silence')]), 'silence');
  await cluster.settled();
  await clients[0].set('paused', 'no');
  cluster.resume(1);
  assert.deepEqual(await Promise.all(asked), ['no', 'no']);
  await cluster.settled();
});

longTest('a node without peers serves between long blocks of its thread', async (t) => {
  const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  for (const shape of [{ nodes: 1 }, { nodes: 1, sites: 2 }]) {
    const own = await startCluster(shape);
    t.after(() => own.stop());
    const redis = connect(t, own.nodes[0]);
    await redis.ping();
    // The beacon's thread starts in the background.
    await sleep(2000);
    const replies: Promise<unknown>[] = [];
    for (let i = 0; i < 5; i++) {
      replies.push(redis.incr('n').catch(String));
      block(600);
      await sleep(5);
    }
    assert.deepEqual(await Promise.all(replies), [1, 2, 3, 4, 5]);
  }
});

test('whoever waits for what takes longer is told why', async () => {
  cluster.pause(2);
  // The others have had no time to notice.
  await assert.rejects(
    cluster.settled(0),
    /not settled after 0 ms: node \d does not know yet that node \d is (out of reach|there)/,
  );
  cluster.resume(2);
  await cluster.settled();
});

test('killed nodes come back with what they had, all at once too', async (t) => {
  const clients = cluster.nodes.map((node) => connect(t, node));
  const ports = cluster.nodes.map((node) => node.port);
  await clients[0].set('kept', 'yes');
  const length = await clients[0].config('GET', 'slowlog-max-len');
  await clients[0].config('SET', 'slowlog-max-len', '7');
  for (const i of [0, 1, 2]) cluster.kill(i);
  assert.deepEqual(
    cluster.nodes.map((node) => node.state),
    ['down', 'down', 'down'],
  );
  await Promise.all([0, 1, 2].map((i) => cluster.restart(i)));
  await cluster.settled();
  assert.deepEqual(
    cluster.nodes.map((node) => node.port),
    ports,
  );
  assert.deepEqual(await Promise.all(clients.map((redis) => redis.get('kept'))), ['yes', 'yes', 'yes']);
  assert.deepEqual(await clients[0].config('GET', 'slowlog-max-len'), length);
});

test('a restart fails if the node is killed meanwhile, or the cluster has been stopped', async () => {
  const restarting = cluster.restart(1);
  cluster.kill(1);
  await assert.rejects(restarting, /killed while it started/);
  await cluster.restart(1);
  await cluster.stop();
  await assert.rejects(cluster.restart(2), /has been stopped/);
  assert.equal(cluster.nodes[2].state, 'down');
});

longTest('a client of Redis Cluster finds its way', async (t) => {
  const nodes = await startCluster(2, { 'cluster-enabled': true, requirepass: 'sesame' });
  t.after(() => nodes.stop());
  const redis = new Cluster([...nodes.nodes], { redisOptions: { password: 'sesame' } });
  t.after(() => redis.disconnect());
  await Promise.all(['a', 'b', 'c', 'd'].map((key) => redis.set(key, key)));
  assert.deepEqual(await Promise.all(['a', 'b', 'c', 'd'].map((key) => redis.get(key))), ['a', 'b', 'c', 'd']);
});

longTest('a write from before `settled` stays on every node if a cut follows at once', async (t) => {
  const nodes = await startCluster(3);
  t.after(() => nodes.stop());
  const clients = nodes.nodes.map((node) => connect(t, node));
  await Promise.all(clients.map((redis) => redis.ping()));
  // A node that has forwarded a write can reply before the coordinator has read an acknowledgement. A cut at that
  // moment makes the coordinator drop its copy.
  for (let round = 0; round < 6; round++) {
    await clients[round % 3].incr('forwarded');
    await nodes.settled();
    nodes.cut([0], [1], [2]);
    await nodes.settled();
    assert.deepEqual(await Promise.all(clients.map((redis) => redis.get('forwarded'))), Array(3).fill(`${round + 1}`));
    nodes.heal();
    await nodes.settled();
  }
});

longTest(
  'a settled cluster serves its groups, has delivered its hints, and may have a node that has left',
  async (t) => {
    const nodes = await startCluster(3, { 'cluster-n': 1, 'linearizable-keys': 'locks lock:' });
    t.after(() => nodes.stop());
    const [redis, , last] = nodes.nodes.map((node) => connect(t, node));
    assert.match(String(await redis.call('DYNAMO', 'GROUPS')), /state,serving/);
    nodes.cut([0], [1, 2]);
    await nodes.settled();
    const keys = Array.from({ length: 3000 }, (_, i) => `k${i}`);
    await Promise.all(keys.map((key) => redis.set(key, 'v')));
    nodes.heal();
    await nodes.settled();
    assert.equal(await last.exists(...keys), keys.length);
    for (const step of ['LEAVE', 'PLAN', 'COMMIT']) await last.call('DYNAMO', step);
    await eventually(async () => assert.match(await last.info('dynamo'), /^member:0/m));
    await nodes.settled();
  },
);

test('others are served while a large collection is copied; in a transaction it is copied once', async (t) => {
  const server = await start();
  t.after(() => server.stop());
  const [redis, other] = [connect(t, server), connect(t, server)];
  const count = 60_000;
  for (let i = 0; i < count; i += 10_000)
    await redis.hset('a', Object.fromEntries(Array.from({ length: 10_000 }, (_, j) => [`f${i + j}`, i + j])));
  await other.ping();
  let isCopied = false;
  const copying = redis.copy('a', 'b').then((n) => {
    isCopied = true;
    return n;
  });
  let served = 0;
  for (; !isCopied; served++) await other.hset('a', 'f7', `changed ${served}`);
  assert.equal(await copying, 1);
  // a turn for each slice, about thirty; an event in one go leaves two or three
  assert.ok(served >= 10, `${served} commands were served meanwhile`);
  assert.match((await redis.hget('b', 'f7')) ?? '', /^changed/);
  const all = await redis.multi().copy('a', 'c').rename('c', 'd').hlen('d').exec();
  assert.deepEqual(
    all?.map(([, reply]) => reply),
    [1, 'OK', count],
  );
});
