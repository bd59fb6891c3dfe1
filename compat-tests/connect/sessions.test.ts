// @isolation process
/** With a session, a command that has lost its connection or its node runs once, and its caller gets the reply. */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { TestContext } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { ConnectOptions, GrammeClient } from '../../src/client.ts';
import { cases, laterTest, longTest, scaledTest, test, tiers } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { sitePortOf, type TestNode } from '../harness/node.ts';
import { encodeCommand, RawConnection } from '../harness/raw-connection.ts';
import { atEnd } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { hostsOf, nodeOf, open, outcome, readyAgain } from './clients.ts';
import { Relay } from './relay.ts';
import { Traffic } from './traffic.ts';

const IN_GROUP = { 'linearizable-keys': 'all *', 'cluster-coordinators': 'one' };
const ON_TWO_NODES = { 'write-min-nodes': 2, 'cluster-coordinators': 'one' };

/** Returns a client that reaches each node through a relay, and a function that loses the replies to its commands. */
async function behindRelays(t: TestContext, nodes: readonly TestNode[], options: ConnectOptions = {}) {
  const relays = await Promise.all(nodes.map(({ port }) => Relay.start(t, port)));
  const hosts = relays.map(({ host }) => host);
  const redis = await open(t, hosts, options);
  /** Ends the connection once the server has run the commands, or what `fail` does to its node. */
  const loseReplies = async (send: () => Promise<unknown>[], fail?: (home: TestNode) => unknown) => {
    const home = await eventually(async () => {
      await redis.del('marker');
      return nodes[hosts.indexOf(`127.0.0.1:${redis.options.port}`)];
    });
    for (const relay of relays) relay.losesReplies = true;
    const outcomes = Promise.all([...send(), redis.set('marker', 1)].map(outcome));
    await eventually(async () => assert.equal(await home.call('GET', 'marker'), '1'));
    const ready = readyAgain(redis);
    await fail?.(home);
    for (const relay of relays) relay.cut();
    await ready;
    return (await outcomes).slice(0, -1);
  };
  return { redis, relays, loseReplies };
}

const everyWay = (redis: GrammeClient) => [
  redis.incr('n'),
  redis.eval("return {redis.call('INCR', KEYS[1]), 'text'}", 1, 'n'),
  redis.multi().incr('n').rpush('list', 'a', 'b').exec(),
  redis.lpop('list'),
  redis.lrange('list', 0, -1),
];
const REPLIES = [
  1,
  [2, 'text'],
  [
    [null, 3],
    [null, 2],
  ],
  'a',
  ['b'],
];

const countsAt = async (node: TestNode) => {
  const info = await node.info('clients');
  return ['reply', 'again', 'skipped', 'doubt'].map((kind) => Number(info.get(`verdicts_${kind}`)));
};

for (const kind of cases(['a single server'], ['a cluster of one member']))
  scaledTest(`${kind} tells the replies that a broken connection has lost`, async (t) => {
    const node = kind === 'a single server' ? await startNode(t) : (await startNodes(t, { count: 1 })).nodes[0];
    const { redis, loseReplies } = await behindRelays(t, [node]);
    assert.deepEqual(await loseReplies(() => [redis.get('n'), ...everyWay(redis)]), [null, ...REPLIES]);
    assert.deepEqual(await redis.mget('n'), ['3']);
    const [told, , skipped, doubts] = await countsAt(node);
    assert.ok(told >= 8);
    assert.deepEqual([skipped, doubts], [0, 0]);
    assert.equal((await node.info('clients')).get('sessions'), '1');
  });

test('a single server tells a popped item and the count of PUBLISH, but leaves a setting and a huge reply in doubt', async (t) => {
  const node = await startNode(t);
  const { redis, relays, loseReplies } = await behindRelays(t, [node]);
  await redis.set('huge', 'x'.repeat(2 ** 21));
  const got = await loseReplies(() => [
    redis.publish('news', 'a'),
    redis.config('SET', 'timeout', '0'),
    redis.getdel('huge'),
  ]);
  assert.deepEqual(got, [0, 'INDOUBT', 'INDOUBT']);

  const popped = redis.blpop('jobs', 0);
  await eventually(async () => assert.equal((await node.info('clients')).get('blocked_clients'), '1'));
  relays[0].losesReplies = true;
  await node.call('RPUSH', 'jobs', 'first', 'second');
  await eventually(async () => assert.equal(await node.call('LLEN', 'jobs'), 1));
  relays[0].cut();
  assert.deepEqual([await popped, await redis.lrange('jobs', 0, -1)], [['jobs', 'first'], ['second']]);
});

test("a program's own DYNAMO SESSION is refused, and does not end the session of its connection", async (t) => {
  const { redis, loseReplies } = await behindRelays(t, [await startNode(t)]);
  await assert.rejects(redis.call('DYNAMO', 'SESSION'), /NOSESSION/);
  await assert.rejects(redis.call('dynamo', 'resolve', 'token', 1, 0, 'x'), /NOSESSION/);
  await assert.rejects(redis.multi().call('DYNAMO', 'SESSION').exec(), /EXECABORT/);
  assert.deepEqual(await loseReplies(() => [redis.incr('n')]), [1]);
});

test('a command that a transaction has refused is not told as queued', async (t) => {
  const { redis, loseReplies } = await behindRelays(t, [await startNode(t)]);
  const lines = ['MULTI', 'INCR n', 'WATCH n', 'MULTI', 'EXEC'].map((line) => line.split(' '));
  const got = await loseReplies(() => lines.map(([name, ...args]) => redis.call(name, args)));
  assert.deepEqual(got, ['OK', 'QUEUED', 'ERR', 'ERR', [1]]);
});

test('a server that has restarted has no records, and so leaves a write in doubt', async (t) => {
  const node = await startNode(t, { mode: 'process', directives: { appendfsync: 'always' } });
  const { redis, relays } = await behindRelays(t, [node]);
  relays[0].losesReplies = true;
  const reply = outcome(redis.incr('n'));
  await eventually(async () => assert.equal(await node.call('GET', 'n'), '1'));
  // The client notices nothing until the next process serves.
  relays[0].outlivesServer = true;
  await node.kill();
  await node.restart();
  relays[0].cut();
  assert.deepEqual([await reply, await redis.get('n')], ['INDOUBT', '1']);
});

test('a session belongs to its user, and follows a login by AUTH', async (t) => {
  const node = await startNode(t);
  for (const user of ['ann', 'bob']) await node.call('ACL', 'SETUSER', user, 'on', '>p', '~*', '+@all');
  const [ann, bob] = await Promise.all([1, 2].map(() => RawConnection.connect(node.host, node.port)));
  atEnd(t, () => Promise.all([ann.close(), bob.close()]));
  await Promise.all([ann.send(['AUTH', 'ann', 'p']), bob.send(['AUTH', 'bob', 'p'])]);
  const token = (await ann.send(['DYNAMO', 'SESSION'])).split('\r\n')[1];
  const resolve = (text: string) => bob.send(['DYNAMO', 'RESOLVE', text, '1', '0', encodeCommand(['INCR', 'n'])]);
  assert.equal(await ann.send(['INCR', 'n']), ':1\r\n');
  assert.match(await resolve(token), /^-ERR send DYNAMO SESSION/);
  await bob.send(['DYNAMO', 'SESSION']);
  for (const text of [token, token.slice(0, -1), '', '...']) assert.match(await resolve(text), /^-NOSESSION/);
  assert.equal(await ann.send(['INCR', 'n']), ':2\r\n');

  const { redis, loseReplies } = await behindRelays(t, [node]);
  await redis.auth('ann', 'p');
  assert.deepEqual(await loseReplies(() => [redis.incr('n')]), [3]);
});

for (const [name, directives] of cases<[string, object]>([['in a group', IN_GROUP]], [['on two nodes', ON_TWO_NODES]]))
  scaledTest(`another node tells the replies of a node that was killed, with keys ${name}`, async (t) => {
    const cluster = await startNodes(t, { count: 3, directives: { ...directives } });
    const { redis, loseReplies } = await behindRelays(t, cluster.nodes);
    assert.deepEqual(
      await loseReplies(
        () => everyWay(redis),
        (home) => home.kill(),
      ),
      REPLIES,
    );
    assert.equal(await redis.get('n'), '3');
  });

for (const count of [1, 3])
  longTest(
    `on ${count} nodes, a script, function or transaction that names no key is found in its group`,
    async (t) => {
      const cluster = await startNodes(t, {
        count,
        directives: { 'linearizable-keys': 'g g:', 'write-min-nodes': Math.min(count, 2) },
      });
      const { redis, loseReplies } = await behindRelays(t, cluster.nodes);
      await redis.function(
        'LOAD',
        "#!lua name=l\nredis.register_function('f', function(_, a) return redis.call('INCR', a[1]) end)",
      );
      const script = "return redis.call('INCR', ARGV[1])";
      for (const key of ['g:n', 'n']) {
        const got = await loseReplies(() => [
          redis.eval(script, 0, key),
          redis.fcall('f', 0, key),
          redis.multi().eval(script, 0, key).exec(),
        ]);
        assert.deepEqual([got, await redis.get(key)], [[1, 2, [[null, 3]]], '3']);
      }
    },
  );

longTest('a healthy node tells the item that it has popped, although another node is down', async (t) => {
  const cluster = await startNodes(t, { count: 3, directives: ON_TWO_NODES });
  const [home, , other] = cluster.nodes;
  await other.kill();
  await cluster.settled();
  const { redis, relays } = await behindRelays(t, [home]);
  await redis.rpush('jobs', 'first', 'second');
  relays[0].losesReplies = true;
  const popped = redis.blpop('jobs', 0);
  await eventually(async () => assert.equal(await home.call('LLEN', 'jobs'), 1));
  relays[0].cut();
  assert.deepEqual([await popped, await redis.lrange('jobs', 0, -1)], [['jobs', 'first'], ['second']]);
});

longTest('under write-min-nodes 1 an ordinary write gets its reply, as one to a group does', async (t) => {
  const cluster = await startNodes(t, { count: 3, directives: { 'linearizable-keys': 'g g:' } });
  const { redis, loseReplies } = await behindRelays(t, cluster.nodes);
  const got = await loseReplies(
    () => [redis.incr('g:n'), redis.incr('n')],
    (home) => home.kill(),
  );
  assert.deepEqual(got, [1, 1]);
});

longTest('a client that is itself paused during the failover gets its replies', async (t) => {
  const cluster = await startNodes(t, { count: 3, mode: 'process', directives: IN_GROUP });
  const redis = await open(t, hostsOf(cluster.nodes));
  for (const fault of ['kill', 'pause'] as const) {
    await redis.del('n');
    const replies = Promise.all(Array.from({ length: 200 }, () => outcome(redis.incr('n'))));
    await setImmediate();
    const failed = nodeOf(cluster.nodes, redis)[fault]();
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4000);
    await failed;
    assert.deepEqual(
      await replies,
      Array.from({ length: 200 }, (_, i) => i + 1),
    );
    await cluster.recover();
    assert.equal(await redis.get('n'), '200');
  }
});

for (const count of tiers([], [5], [3]))
  laterTest(
    `on ${count} nodes with TLS, a busy program notices no kill, freeze or cut`,
    { skip: noOpenssl },
    async (t) => {
      const certificates = new Certificates(temporaryDirectory(t));
      certificates.make('node', 'localhost');
      const [cert, key, ca] = ['node.crt', 'node.key', 'ca.crt'].map((name) => certificates.file(name));
      const files = { 'tls-cert-file': cert, 'tls-key-file': key, 'tls-ca-cert-file': ca, 'tls-auth-clients': 'no' };
      const directivesAt = (port: number) => ({ 'tls-port': sitePortOf(port) });
      const directives = { ...IN_GROUP, ...files };
      const cluster = await startNodes(t, { count, mode: 'process', directives, directivesAt });
      const secured = cluster.nodes.map((node) => ({ node, port: sitePortOf(node.port) }));
      const redis = await open(t, hostsOf(secured), { tls: { ca: readFileSync(ca), servername: 'localhost' } });
      const traffic = new Traffic(t, redis, ['plain', 'automatic', 'pipeline', 'multi']);
      for (const fault of ['kill', 'pause', 'cut'] as const) {
        await traffic.progress();
        const { node } = nodeOf(secured, redis);
        await (fault === 'cut' ? cluster.cut([node]) : node[fault]());
        await cluster.settled();
        await traffic.progress();
        await cluster.recover();
      }
      assert.deepEqual(await traffic.stop(cluster), []);
    },
  );
