// @isolation shared
/** Linked sites: what clients and operators see across them, and who gets no link. */

import assert from 'node:assert/strict';
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect as dial } from 'node:net';
import { join } from 'node:path';
import { describe, type TestContext } from 'node:test';
import type { Redis } from 'ioredis';
import { Relay } from '../../src/cli/relay.ts';
import type { Directives } from '../../src/index.ts';
import { cases, longTest, scaledTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { connected, connectTo, HOST } from '../harness/clients.ts';
import type { TestCluster } from '../harness/cluster.ts';
import { freshDirectory, removeDirectory } from '../harness/directories.ts';
import { busAddressOf, metricsPortOf, siteAddressOf, sitePortOf, type TestNode } from '../harness/node.ts';
import { BUS_OFFSET, freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { atEnd, type Scope, shared } from '../harness/scope.ts';
import { launchNode, nodePort, sharedNodes, startNode, startNodes } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { runHere } from '../harness/tool-here.ts';
import { DEADLINE_MS, eventually } from '../harness/waiting.ts';

const SECRET = { 'cluster-secret': 'sites' };
const COMMON = { ...SECRET, 'notify-keyspace-events': 'Eg$x', 'site-owner': ['lock:*', 'east'], 'expire-settle': 0 };
/** So many keys have every node as a coordinator. */
const KEYS = Array.from({ length: 12 }, (_, i) => `k${i}`);

interface Pair {
  east: TestNode[];
  west: TestNode[];
}

function directoryFor(scope: Scope): string {
  const directory = freshDirectory();
  atEnd(scope, () => removeDirectory(directory));
  return directory;
}

/** Opens a connection that ends with the test, so that its subscriptions and its tracking end too. */
function connect(t: TestContext, { port }: { port: number }, protocol: 2 | 3 = 3): Promise<Redis> {
  const redis = connectTo(port, { protocol });
  t.after(() => redis.disconnect());
  return connected(redis);
}

async function delivered(redis: Redis): Promise<void> {
  assert.equal(await redis.call('DYNAMO', 'SITES', 'WAIT', 1, DEADLINE_MS), 1);
}

/** `SUBSCRIBE` does not wait for other sites. So this subscribes last, and publishes until that is heard. */
async function subscribed(subscriber: Redis, publisher: Redis): Promise<void> {
  const probe = `probe:${publisher.options.port}`;
  let isHeard = false;
  subscriber.on('message', (channel) => (isHeard ||= channel === probe));
  await subscriber.subscribe(probe);
  await eventually(async () => {
    await publisher.publish(probe, '');
    assert.ok(isHeard, 'the subscription is not known');
  });
}

/** Waits until every node is in step with the other site, and linked with all of its nodes. */
async function inStep({ east, west }: Pair): Promise<void> {
  const linked = new RegExp(`state=in-step,nodes=${east.length},linked_nodes=${east.length},`);
  await eventually(async () => {
    for (const node of [...east, ...west]) assert.match(String((await node.info('dynamo')).get('site0')), linked);
  });
}

/** Directives for TLS between sites, with an authority of their own. */
function tlsOfNewAuthority(scope: Scope): Directives {
  const certificates = new Certificates(directoryFor(scope));
  certificates.make('node');
  return {
    'tls-replication': true,
    'tls-cert-file': certificates.file('node.crt'),
    'tls-key-file': certificates.file('node.key'),
    'tls-ca-cert-file': certificates.file('ca.crt'),
  };
}

/** Starts a server within this process, which has the same ports as a process of the harness. */
function startAt(scope: Scope, port: number, directives: Directives) {
  const ports = { port, 'site-port': sitePortOf(port), 'metrics-port': metricsPortOf(port) };
  return startNode(scope, { directives: { ...ports, 'cluster-partitions': 32, ...directives } });
}

/** Waits until a log says why its node has no link with this address. */
async function saysNoLink(log: () => string, address: string, why: RegExp): Promise<void> {
  const reasons = () =>
    log()
      .split('\n')
      .filter((line) => line.includes(`no link with ${address}`));
  await eventually(() => assert.match(reasons().join('\n'), why));
}

/** Starts a node with this address as its seed, and waits until its log says why it gets no link. */
async function getsNoLink(t: TestContext, address: string, why: RegExp, directives: Directives): Promise<TestNode> {
  const logfile = join(directoryFor(t), 'log');
  const node = await startAt(t, await nodePort(), { ...SECRET, 'site-seeds': address, logfile, ...directives });
  await saysNoLink(() => readFileSync(logfile, 'utf8'), address, why);
  return node;
}

const status = (node: TestNode, ...options: string[]) => runHere('status', ...node.at, '--check', ...options);
const metricsOf = async ({ port }: TestNode) => (await fetch(`http://${HOST}:${metricsPortOf(port)}/metrics`)).text();

/** Says whether the `node.db` of a node that has stopped has a value `sites`. */
const hasKeptSites = (directory: string) => readFileSync(join(directory, 'node.db'), 'latin1').includes('sites');

/** Defines the tests that hold for sites of any size. */
function acrossSites(started: () => Promise<Pair>): void {
  const clients = async (t: TestContext) => {
    const sites = await started();
    return { sites, east: await connect(t, sites.east[0]), west: await connect(t, sites.west.at(-1)!) };
  };

  scaledTest('messages reach channels, patterns and sharded channels, once and in order', async (t) => {
    const { east, west } = await clients(t);
    const heard: string[] = [];
    west.on('message', (channel, text) => channel === 'news' && heard.push(`plain ${text}`));
    west.on('pmessage', (_, __, text) => heard.push(`pattern ${text}`));
    west.on('smessage', (_, text) => heard.push(`sharded ${text}`));
    await Promise.all([west.subscribe('news'), west.psubscribe('n*s'), west.ssubscribe('shard')]);
    await subscribed(west, east);
    for (const text of ['1', '2']) await Promise.all([east.publish('news', text), east.spublish('shard', text)]);
    await eventually(() => assert.ok(heard.length >= 6, heard.join()));
    await delivered(east);
    for (const kind of ['plain', 'pattern', 'sharded'])
      assert.deepEqual(
        heard.filter((line) => line.startsWith(kind)),
        [`${kind} 1`, `${kind} 2`],
      );
  });

  scaledTest('each site is told once that a key was set, and once that it has expired', async (t) => {
    const { sites, east, west } = await clients(t);
    const heard = await Promise.all(
      [sites.east[0], sites.west[0]].map(async (node) => {
        const [listener, events] = [await connect(t, node), [] as string[]];
        listener.on('pmessage', (_, channel, key) => events.push(`${channel.split(':')[1]} ${key}`));
        await listener.psubscribe('__keyevent@0__:set', '__keyevent@0__:expired');
        for (const publisher of [...sites.east, ...sites.west]) await subscribed(listener, await connect(t, publisher));
        return events;
      }),
    );
    const expected: string[] = [];
    const allHear = (event: string, keys: string[]) => {
      expected.push(...keys.map((key) => `${event} ${key}`));
      return eventually(() => {
        for (const events of heard)
          assert.deepEqual(
            expected.filter((e) => !events.includes(e)),
            [],
          );
      });
    };
    // The second round gives a repeated event of the first the time to arrive.
    for (const round of ['first', 'second']) {
      const keys = KEYS.map((key) => `${round}:${key}`);
      await Promise.all(keys.map((key, i) => (i % 2 ? east : west).set(key, 'x', 'PX', 1)));
      await allHear('set', keys);
      await allHear('expired', keys);
    }
    for (const events of heard) assert.deepEqual(events.sort(), expected.sort());
  });

  for (const mode of [[], ['BCAST', 'PREFIX', 'cached:']])
    scaledTest(`a write in the other site invalidates a client's cache ${mode[0] ?? 'by key'}`, async (t) => {
      const sites = await started();
      const [east, west] = [await connect(t, sites.east[0]), await connect(t, sites.west[0], 2)];
      const listener = await connect(t, sites.west[0], 2);
      const id = await listener.client('ID');
      const invalid = new Set<string>();
      listener.on('messageBuffer', (_, keys) => {
        for (const key of String(keys).split(',')) invalid.add(key);
      });
      await listener.subscribe('__redis__:invalidate');
      await west.call('CLIENT', 'TRACKING', 'ON', 'REDIRECT', id, ...mode);
      const keys = KEYS.map((key) => `cached:${mode.length}:${key}`);
      if (mode.length === 0) for (const key of keys) assert.equal(await west.get(key), null);
      await Promise.all(keys.map((key) => east.set(key, 'new')));
      await eventually(() =>
        assert.deepEqual(
          keys.filter((key) => !invalid.has(key)),
          [],
        ),
      );
      for (const key of keys) assert.equal(await west.get(key), 'new');
    });

  scaledTest('a write in the other site breaks WATCH', async (t) => {
    const { east, west } = await clients(t);
    for (const key of KEYS.slice(0, 4).map((k) => `watched:${k}`)) {
      await west.watch(key);
      await east.set(key, 'east');
      await delivered(east);
      assert.equal(await west.multi().set(key, 'west').exec(), null);
      assert.equal(await west.get(key), 'east');
    }
  });

  scaledTest('a push in the other site ends BLPOP, and the item is gone in both', async (t) => {
    const { sites, east, west } = await clients(t);
    const popped = west.blpop('jobs', 0);
    await eventually(async () => assert.equal((await sites.west.at(-1)!.info('clients')).get('blocked_clients'), '1'));
    await east.rpush('jobs', 'one');
    assert.deepEqual(await popped, ['jobs', 'one']);
    await delivered(west);
    assert.equal(await east.llen('jobs'), 0);
  });

  scaledTest('a transaction that would write a key of another site writes nothing', async (t) => {
    const { east, west } = await clients(t);
    await assert.rejects(west.set('lock:1', 'west'), /^ReplyError: READONLY/);
    await assert.rejects(
      west.multi().set('beside', 'x').set('lock:1', 'west').exec(),
      (error: Error & { previousErrors: Error[] }) =>
        /^EXECABORT/.test(error.message) && /^READONLY/.test(error.previousErrors[0].message),
    );
    assert.deepEqual(await east.multi().set('lock:1', 'east').exec(), [[null, 'OK']]);
    await delivered(east);
    assert.deepEqual(await west.mget('lock:1', 'beside'), ['east', null]);
  });

  scaledTest('garbage at the site port ends that connection and nothing else', async (t) => {
    const { sites, east, west } = await clients(t);
    await east.set('before garbage', 'x');
    const noise = Buffer.concat(KEYS.map((key) => hash('sha512', key, 'buffer')));
    for (const bytes of [noise, Buffer.alloc(4096, 0xff), Buffer.from('*1\r\n$8\r\nFLUSHALL\r\n')]) {
      const socket = dial(sitePortOf(sites.east[0].port), '127.0.0.1').on('error', () => {});
      await new Promise((resolve) => socket.on('close', resolve).resume().end(bytes));
    }
    await east.set('after garbage', 'x');
    await delivered(east);
    assert.equal(await west.get('after garbage'), 'x');
    assert.equal(await east.get('before garbage'), 'x');
  });

  scaledTest('gramme status and the metrics tell of the other site', async (t) => {
    const { sites, east, west } = await clients(t);
    for (const redis of [east, west]) {
      await redis.incr('counted');
      await delivered(redis);
    }
    await inStep(sites);
    // A node that stalls compares its keys again, and reports `catching-up` meanwhile. So one look is not enough.
    await eventually(async () => {
      const { code, said } = await status(sites.east[0], '--json');
      const { site, sites: others, problems } = JSON.parse(said);
      assert.deepEqual([code, site, problems, others.length], [0, 'east', [], 1]);
      assert.deepEqual([others[0].name, others[0].nodes, others[0].state], ['west', sites.west.length, 'in-step']);
      const page = await metricsOf(sites.east[0]);
      for (const sample of ['sites_in_step 1', 'sites_unreachable 0', 'site_nodes_refused 0'])
        assert.ok(page.includes(`\ngramme_${sample}\n`), sample);
      assert.match(page, /^gramme_site_state\{site="west",id="\w+",state="in-step"\} 1$/m);
      assert.match(page, /^gramme_site_lag_seconds\{site="west",id="\w+"\} [\d.]+$/m);
      // Only a key's coordinator sends and takes its records.
      const pages = (await Promise.all(sites.east.map(metricsOf))).join('');
      for (const name of ['records_sent', 'records_taken', 'bytes_sent', 'bytes_received'])
        assert.match(pages, new RegExp(`^gramme_site_${name}_total [1-9]`, 'm'));
    });
  });
}

async function catchesUp(t: TestContext, cluster: TestCluster): Promise<void> {
  const [east, west] = [await connect(t, cluster.site('east')[0]), await connect(t, cluster.site('west')[0])];
  const count = (redis: Redis) => Promise.all(KEYS.map((key) => redis.incr(key)));
  await Promise.all([count(east), count(west), west.set('doomed', 'x')]);
  await delivered(west);
  const victim = cluster.site('west').at(-1)!;
  await Promise.all([count(east), victim.kill()]);
  await cluster.settled();
  await Promise.all([count(east), east.del('doomed')]);
  await victim.restart();
  const back = await connect(t, victim);
  assert.equal(await back.call('DYNAMO', 'SITES', 'SYNC', DEADLINE_MS), 1);
  for (const redis of [east, back])
    assert.deepEqual(await redis.mget(...KEYS, 'doomed'), [...KEYS.map(() => '4'), null]);
  await cluster.settled();
}

const CATCHES_UP = 'a node that was killed catches up, and no increment counts twice';

/** Starts two sites of one node, which reach each other only through relays. Only west has a seed in the other site. */
async function startBehindRelays(scope: Scope) {
  const tls = noOpenssl ? {} : tlsOfNewAuthority(scope);
  const ports = [await nodePort(), await nodePort()];
  const relays = ports.map((port) => new Relay(sitePortOf(port)));
  for (const relay of relays) atEnd(scope, () => relay.close());
  const announced = await Promise.all(relays.map(async (relay) => `${HOST}:${await relay.listen(0)}`));
  const start = (i: number, directives: Directives) =>
    startAt(scope, ports[i], {
      ...COMMON,
      ...tls,
      'site-seeds': announced[0],
      'site-announce': announced[i],
      ...directives,
    });
  const eastDirectory = directoryFor(scope);
  const sites = {
    east: [await start(0, { 'site-name': 'east', engine: 'sqlite', dir: eastDirectory })],
    west: [await start(1, { 'site-name': 'west' })],
  };
  await inStep(sites);
  return { ...sites, tls, relays, eastDirectory };
}

function ofOneNode(): void {
  const started = shared(startBehindRelays);

  acrossSites(started);

  scaledTest('a wrong secret and a wrong certificate get no link', { skip: needs('openssl') }, async (t) => {
    const { east, tls } = await started();
    const seed = siteAddressOf(east[0].port);
    const stranger = await getsNoLink(t, seed, /secret/, { ...tls, 'cluster-secret': 'another' });
    await getsNoLink(t, seed, /certificate/, tlsOfNewAuthority(t));
    assert.equal((await east[0].info('dynamo')).get('sites'), '1');
    assert.equal(await stranger.call('DBSIZE'), 0);
    assert.match((await status(stranger)).said, /no other site has been met\n.*cluster-secret differs, and all sites/);
  });

  // This test ends the link for good, so it comes last.
  scaledTest('sites use the announced addresses only; one that stays away can be forgotten', async (t) => {
    const { relays, eastDirectory, ...sites } = await started();
    const [node] = sites.east;
    const [east, west] = [await connect(t, node), await connect(t, sites.west[0])];
    relays[0].cut();
    await east.set('announced', 'x');
    await delivered(east);
    assert.equal(await west.get('announced'), 'x');

    relays[1].cut();
    await east.config('SET', 'tombstone-grace', 1);
    await eventually(async () => assert.ok(Number((await node.info()).get('site_lag_ms')) > 1000));
    const away = await status(node);
    assert.equal(away.code, 1);
    assert.match(away.said, /other site +west: 1 node, unreachable, lag .*DYNAMO SITES FORGET west\n/s);

    await east.call('ACL', 'SETUSER', 'app', 'on', '>app', '+@all', '-@dangerous');
    const app = await connect(t, node);
    await app.auth('app', 'app');
    await assert.rejects(app.call('DYNAMO', 'SITES', 'FORGET', 'west'), /NOPERM/);
    await east.call('DYNAMO', 'SITES', 'FORGET', 'west');
    const forgotten = await status(node);
    assert.equal(forgotten.code, 0, forgotten.said);
    for (const relay of relays) relay.heal();
    await eventually(async () => assert.equal((await node.info()).get('site_nodes_refused'), '1'));
    assert.match((await status(node)).said, /is refused \(127[\d.:]+\)\n +site west is forgotten/);
    await node.terminate();
    assert.equal(hasKeptSites(eastDirectory), true);
  });

  scaledTest(CATCHES_UP, async (t) => catchesUp(t, await startNodes(t, { count: 1, sites: ['east', 'west'] })));
}

function ofThreeNodes(): void {
  const started = sharedNodes({
    count: 3,
    sites: ['east', 'west'],
    mode: 'process',
    metrics: true,
    directives: COMMON,
  });

  acrossSites(async () => {
    const cluster = await started();
    return { east: cluster.site('east'), west: cluster.site('west') };
  });

  scaledTest(CATCHES_UP, async (t) => catchesUp(t, await started()));

  scaledTest('a wrong port among the seeds is named for what it is', async (t) => {
    const first = (await started()).node(0);
    const [client, bus, site] = [`${HOST}:${first.port}`, busAddressOf(first.port), siteAddressOf(first.port)];
    await getsNoLink(t, bus, /its cluster bus; site-seeds name/, {});
    await getsNoLink(t, client, /for clients; site-seeds name/, {});
    // This node never becomes ready, so it needs a process.
    const joining = await launchNode(t, {
      directives: { ...SECRET, 'cluster-seeds': site, 'cluster-auto-join': true },
    });
    await saysNoLink(() => joining.log, site, /its port for other sites/);
    assert.equal((await first.info('dynamo')).get('sites'), '1');
    assert.match(String(await first.call('CLUSTER', 'INFO')), /cluster_known_nodes:3\r/);
  });

  // The sites can't settle after this test, so it comes last.
  scaledTest('gramme status names a member that runs without site-seeds', async () => {
    const [first, , node] = (await started()).site('east');
    await node.restart({ 'site-seeds': undefined });
    await eventually(async () => {
      const { code, said } = await status(first);
      assert.equal(code, 1);
      assert.ok(said.includes(`:${node.port} has no site-seeds`), said);
    });
  });
}

for (const [name, suite] of cases<[string, () => void]>(
  [['two sites of one node, with TLS and behind other addresses', ofOneNode]],
  [['two sites of three processes', ofThreeNodes]],
))
  describe(name, suite);

test('without a secret, a node that binds more than loopback does not start with site-seeds', async (t) => {
  // The refusal comes before any socket is opened.
  const directives = { 'site-seeds': siteAddressOf(await nodePort()), bind: '0.0.0.0' };
  const { code, output } = await (await launchNode(t, { directives })).child.exited();
  assert.equal(code, 1);
  assert.match(output, /needs cluster-secret/);
});

test('without site-seeds no port is opened, and nothing of sites is shown or kept', async (t) => {
  const [port, dir] = [await nodePort(), directoryFor(t)];
  const alone = { 'cluster-port': port + BUS_OFFSET, 'cluster-seeds': busAddressOf(port), 'cluster-auto-join': true };
  const node = await startAt(t, port, { ...SECRET, ...alone, engine: 'sqlite', dir });
  await node.call('SET', 'k', 'v');
  await assert.rejects(once(dial(sitePortOf(port), HOST), 'connect'), { code: 'ECONNREFUSED' });
  assert.doesNotMatch(String(await node.call('INFO', 'dynamo')), /site/);
  assert.doesNotMatch(await metricsOf(node), /gramme_site/);
  assert.doesNotMatch((await status(node, '--json')).said, /site/);
  await node.terminate();
  assert.equal(hasKeptSites(dir), false);
});

longTest('gramme local links its sites, with a delay between them', async (t) => {
  const [port, rttMs] = [await freePort(6), 100];
  const options = ['--sites', '2', '--rtt', String(rttMs), '--partitions', '64', '--dir', directoryFor(t)];
  const tool = launchTool(t, ['local', '1', '--port', String(port), ...options, '--', '--site-port', String(port + 2)]);
  await tool.printed('cluster ready');
  const [a, b] = [await connect(t, { port }), await connect(t, { port: port + 1 })];
  const began = performance.now();
  await a.set('k', 'v');
  await delivered(a);
  assert.ok(performance.now() - began >= 0.9 * rttMs);
  assert.equal(await b.get('k'), 'v');
  assert.equal(await tool.terminate(), 0);
  assert.match(tool.log, /^node a1 .* site a\nnode b1 .* site b\ncluster ready\n$/);
});
