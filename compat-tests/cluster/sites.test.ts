// @isolation process
/** Linked sites of real processes: what clients and operators see across them, and who gets no link. */

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect as dial } from 'node:net';
import { join } from 'node:path';
import { after, before, describe, type TestContext } from 'node:test';
import { Redis } from 'ioredis';
import { Relay } from '../../src/cli/relay.ts';
import { cases, scaledTest, test } from '../../src/sim/effort.ts';
import { until } from '../../src/sim/world/until.ts';
import { freshDirectory, killLeftovers, refused, Server } from '../durability/server.ts';
import { Certificates, hasOpenssl } from '../harness/certificates.ts';
import { freePort } from '../harness/ports.ts';
import {
  busAddressOf,
  inStep,
  nodePort,
  SECRET,
  siteAddressOf,
  sitePortOf,
  startNode,
  startSite,
  WAIT_MS,
} from '../harness/sites.ts';
import { run } from '../harness/tool.ts';
import type { Member } from '../nemesis/cluster.ts';

after(killLeftovers);

const COMMON = ['--notify-keyspace-events', 'Eg$x', '--site-owner', 'lock:* east', '--expire-settle', '0'];
/** So many keys have every node as a coordinator. */
const KEYS = Array.from({ length: 12 }, (_, i) => `k${i}`);

function connect(t: TestContext, { port }: { port: number }, protocol: 2 | 3 = 3): Redis {
  const redis = new Redis({ host: '127.0.0.1', port, protocol, commandTimeout: WAIT_MS });
  redis.on('error', () => {});
  t.after(() => redis.disconnect());
  return redis;
}

async function delivered(redis: Redis): Promise<void> {
  assert.equal(await redis.call('DYNAMO', 'SITES', 'WAIT', 1, WAIT_MS), 1);
}

/** `SUBSCRIBE` does not wait for other sites. So this subscribes last, and publishes until that is heard. */
async function subscribed(subscriber: Redis, publisher: Redis): Promise<void> {
  let isHeard = false;
  subscriber.on('message', (channel) => (isHeard ||= channel === 'probe'));
  await subscriber.subscribe('probe');
  await until('the subscription is known', async () => (await publisher.publish('probe', '')) >= 0 && isHeard);
}

/** Directives for TLS between sites, with an authority of their own. */
function tlsOfNewAuthority(): string[] {
  const certificates = new Certificates(freshDirectory());
  certificates.make('node');
  const files = { 'tls-cert-file': 'node.crt', 'tls-key-file': 'node.key', 'tls-ca-cert-file': 'ca.crt' };
  const named = Object.entries(files).flatMap(([name, file]) => [`--${name}`, certificates.file(file)]);
  return ['--tls-replication', 'yes', ...named];
}

/** Starts a node, which says in its log why it has no link with this address. */
async function getsNoLink(t: TestContext, address: string, why: RegExp, ...directives: string[]): Promise<Member> {
  const node = startNode(await nodePort(), ...directives);
  t.after(() => node.end());
  const said = () => node.server.output.split('\n').find((line) => line.includes(`no link with ${address}`));
  await until(`it has no link with ${address}`, () => said() !== undefined);
  assert.match(said()!, why);
  return node;
}

const status = ({ port }: { port: number }, ...options: string[]) =>
  run('status', '--port', String(port), '--check', ...options).done;

/** Stops a node. Does its `node.db` have a value `sites`? */
async function hasKeptSites({ server, directory }: Member): Promise<boolean> {
  assert.equal(await server.stop(), 0);
  return readFileSync(join(directory, 'node.db'), 'latin1').includes('sites');
}

interface Pair {
  east: Member[];
  west: Member[];
}

/** What holds for sites of any size. */
function acrossSites(sites: Pair): void {
  const clients = (t: TestContext) => [connect(t, sites.east[0]), connect(t, sites.west.at(-1)!)];

  scaledTest('messages reach channels, patterns and sharded channels, once and in order', async (t) => {
    const [east, west] = clients(t);
    const heard: string[] = [];
    west.on('message', (channel, text) => channel === 'news' && heard.push(`plain ${text}`));
    west.on('pmessage', (_, __, text) => heard.push(`pattern ${text}`));
    west.on('smessage', (_, text) => heard.push(`sharded ${text}`));
    await Promise.all([west.subscribe('news'), west.psubscribe('n*s'), west.ssubscribe('shard')]);
    await subscribed(west, east);
    for (const text of ['1', '2']) await Promise.all([east.publish('news', text), east.spublish('shard', text)]);
    await until('all are heard', () => heard.length >= 6);
    await delivered(east);
    for (const kind of ['plain', 'pattern', 'sharded'])
      assert.deepEqual(
        heard.filter((line) => line.startsWith(kind)),
        [`${kind} 1`, `${kind} 2`],
      );
  });

  scaledTest('each site is told once that a key was set, and once that it has expired', async (t) => {
    const [east, west] = clients(t);
    const heard = await Promise.all(
      [sites.east[0], sites.west[0]].map(async (node) => {
        const [listener, events] = [connect(t, node), [] as string[]];
        listener.on('pmessage', (_, channel, key) => events.push(`${channel.split(':')[1]} ${key}`));
        await listener.psubscribe('__keyevent@0__:set', '__keyevent@0__:expired');
        for (const publisher of [...sites.east, ...sites.west]) await subscribed(listener, connect(t, publisher));
        return events;
      }),
    );
    const expected: string[] = [];
    // the second round gives a repeated event of the first the time to arrive
    for (const round of ['first', 'second']) {
      const keys = KEYS.map((key) => `${round}:${key}`);
      await Promise.all(keys.map((key, i) => (i % 2 ? east : west).set(key, 'x', 'PX', 100)));
      expected.push(...keys.flatMap((key) => [`set ${key}`, `expired ${key}`]));
      await until('all have expired', () => heard.every((events) => expected.every((e) => events.includes(e))));
    }
    for (const events of heard) assert.deepEqual(events.sort(), expected.sort());
  });

  for (const mode of [[], ['BCAST', 'PREFIX', 'cached:']])
    scaledTest(`a write in the other site invalidates a client's cache ${mode[0] ?? 'by key'}`, async (t) => {
      const [east, west] = [connect(t, sites.east[0]), connect(t, sites.west[0], 2)];
      const listener = connect(t, sites.west[0], 2);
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
      await until('all are invalid', () => keys.every((key) => invalid.has(key)));
      for (const key of keys) assert.equal(await west.get(key), 'new');
    });

  scaledTest('a write in the other site breaks WATCH', async (t) => {
    const [east, west] = clients(t);
    for (const key of KEYS.slice(0, 4).map((k) => `watched:${k}`)) {
      await west.watch(key);
      await east.set(key, 'east');
      await delivered(east);
      assert.equal(await west.multi().set(key, 'west').exec(), null);
      assert.equal(await west.get(key), 'east');
    }
  });

  scaledTest('a push in the other site ends BLPOP, and the item is gone in both', async (t) => {
    const [east, west] = clients(t);
    const popped = west.blpop('jobs', 0);
    await until('it waits', async () => (await sites.west.at(-1)!.info('clients')).get('blocked_clients') === '1');
    await east.rpush('jobs', 'one');
    assert.deepEqual(await popped, ['jobs', 'one']);
    await delivered(west);
    assert.equal(await east.llen('jobs'), 0);
  });

  scaledTest('a transaction that would write a key of another site writes nothing', async (t) => {
    const [east, west] = clients(t);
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
    const [east, west] = clients(t);
    const noise = Buffer.concat(KEYS.map((key) => createHash('sha512').update(key).digest()));
    for (const bytes of [noise, Buffer.alloc(4096, 0xff), Buffer.from('*1\r\n$8\r\nFLUSHALL\r\n')]) {
      const socket = dial(sitePortOf(sites.east[0].port), '127.0.0.1').on('error', () => {});
      await new Promise((resolve) => socket.on('close', resolve).resume().end(bytes));
    }
    await east.set('after garbage', 'x');
    await delivered(east);
    assert.equal(await west.get('after garbage'), 'x');
    assert.equal(await east.get('lock:1'), 'east');
  });

  scaledTest('gramme status and the metrics tell of the other site', async () => {
    await inStep([...sites.east, ...sites.west], sites.east.length);
    const { code, said } = await status(sites.east[0], '--json');
    const { site, sites: others, problems } = JSON.parse(said);
    assert.deepEqual([code, site, problems, others.length], [0, 'east', [], 1]);
    assert.deepEqual([others[0].name, others[0].nodes, others[0].state], ['west', sites.west.length, 'in-step']);
    const page = await (await fetch(`${sites.east[0].pages}/metrics`)).text();
    for (const sample of ['sites_in_step 1', 'sites_unreachable 0', 'site_nodes_refused 0'])
      assert.ok(page.includes(`\ngramme_${sample}\n`), sample);
    assert.match(page, /^gramme_site_state\{site="west",id="\w+",state="in-step"\} 1$/m);
    assert.match(page, /^gramme_site_lag_seconds\{site="west",id="\w+"\} [\d.]+$/m);
    for (const name of ['records_sent', 'records_taken', 'bytes_sent', 'bytes_received'])
      assert.match(page, new RegExp(`^gramme_site_${name}_total [1-9]`, 'm'));
  });

  scaledTest('a node that was killed catches up, and no increment counts twice', async (t) => {
    const [east, west] = [connect(t, sites.east[0]), connect(t, sites.west[0])];
    const count = (redis: Redis) => Promise.all(KEYS.map((key) => redis.incr(key)));
    await Promise.all([count(east), count(west), west.set('doomed', 'x')]);
    await delivered(west);
    const victim = sites.west.at(-1)!;
    await Promise.all([count(east), victim.kill()]);
    await Promise.all([count(east), east.del('doomed')]);
    await victim.restart();
    const back = connect(t, victim);
    assert.equal(await back.call('DYNAMO', 'SITES', 'SYNC', WAIT_MS), 1);
    for (const redis of [east, back])
      assert.deepEqual(await redis.mget(...KEYS, 'doomed'), [...KEYS.map(() => '4'), null]);
    await inStep([...sites.east, ...sites.west], sites.east.length);
  });
}

function ofOneNode(): void {
  const sites: Pair = { east: [], west: [] };
  const relays: Relay[] = [];
  const tls = hasOpenssl() ? tlsOfNewAuthority() : [];
  const seedOfEast = () => siteAddressOf(sites.east[0].port);

  before(async () => {
    const ports = [await nodePort(), await nodePort()];
    relays.push(...ports.map((port) => new Relay(sitePortOf(port))));
    const told = await Promise.all(relays.map(async (relay) => `127.0.0.1:${await relay.listen(0)}`));
    // only west has a seed in the other site
    [sites.east, sites.west] = ['east', 'west'].map((name, i) =>
      startSite(name, [ports[i]], ...COMMON, ...tls, '--site-seeds', told[0], '--site-announce', told[i]),
    );
    await Promise.all([...sites.east, ...sites.west].map((node) => node.ready()));
    await inStep([...sites.east, ...sites.west], 1);
  });
  after(async () => {
    for (const relay of relays) relay.close();
    await Promise.all([...sites.east, ...sites.west].map((node) => node.end()));
  });

  acrossSites(sites);

  scaledTest('a wrong secret and a wrong certificate get no link', { skip: tls.length === 0 }, async (t) => {
    const seed = ['--site-seeds', seedOfEast()];
    const [stranger] = await Promise.all([
      getsNoLink(t, seedOfEast(), /secret/, ...seed, ...tls, '--cluster-secret', 'another'),
      getsNoLink(t, seedOfEast(), /certificate/, ...seed, ...tlsOfNewAuthority(), ...SECRET),
    ]);
    assert.equal((await sites.east[0].info('dynamo')).get('sites'), '1');
    await stranger.ready();
    assert.equal(await stranger.call('DBSIZE'), 0);
    assert.match((await status(stranger)).said, /no other site has been met\n.*cluster-secret differs, and all sites/);
  });

  scaledTest('sites use the announced addresses only; one that stays away can be forgotten', async (t) => {
    const [east, west] = [connect(t, sites.east[0]), connect(t, sites.west[0])];
    relays[0].cut();
    await east.set('announced', 'x');
    await delivered(east);
    assert.equal(await west.get('announced'), 'x');

    relays[1].cut();
    await east.config('SET', 'tombstone-grace', 1);
    await until('it is away for long', async () => Number(/site_lag_ms:(\d+)/.exec(await east.info())?.[1]) > 1000);
    const away = await status(sites.east[0]);
    assert.equal(away.code, 1);
    assert.match(away.said, /other site +west: 1 node, unreachable, lag .*DYNAMO SITES FORGET west\n/s);

    await east.call('ACL', 'SETUSER', 'app', 'on', '>app', '+@all', '-@dangerous');
    const app = connect(t, sites.east[0]);
    await app.auth('app', 'app');
    await assert.rejects(app.call('DYNAMO', 'SITES', 'FORGET', 'west'), /NOPERM/);
    await east.call('DYNAMO', 'SITES', 'FORGET', 'west');
    assert.equal((await status(sites.east[0])).code, 0);
    for (const relay of relays) relay.heal();
    await until('it is refused', async () => (await east.info()).includes('site_nodes_refused:1'));
    assert.match((await status(sites.east[0])).said, /is refused \(127[\d.:]+\)\n +site west is forgotten/);
    assert.equal(await hasKeptSites(sites.east[0]), true);
  });
}

function ofThreeNodes(): void {
  const sites: Pair = { east: [], west: [] };

  before(async () => {
    const ports = await Promise.all([0, 1].map(() => Promise.all([0, 1, 2].map(nodePort))));
    const seeds = ['--site-seeds', ports.map(([first]) => siteAddressOf(first)).join(' ')];
    [sites.east, sites.west] = ['east', 'west'].map((name, i) => startSite(name, ports[i], ...COMMON, ...seeds));
    await Promise.all([...sites.east, ...sites.west].map((node) => node.ready()));
    await inStep([...sites.east, ...sites.west], 3);
  });
  after(() => Promise.all([...sites.east, ...sites.west].map((node) => node.end())));

  acrossSites(sites);

  scaledTest('a wrong port among the seeds is named for what it is', async (t) => {
    const [first] = sites.east;
    const [client, bus, site] = [`127.0.0.1:${first.port}`, busAddressOf(first.port), siteAddressOf(first.port)];
    await Promise.all([
      getsNoLink(t, bus, /its cluster bus; site-seeds name/, ...SECRET, '--site-seeds', bus),
      getsNoLink(t, client, /for clients; site-seeds name/, ...SECRET, '--site-seeds', client),
      getsNoLink(t, site, /its port for other sites/, ...SECRET, '--cluster-seeds', site, '--cluster-auto-join', 'yes'),
    ]);
    assert.equal((await first.info('dynamo')).get('sites'), '1');
    assert.match(String(await first.call('CLUSTER', 'INFO')), /cluster_known_nodes:3\r/);
  });

  scaledTest('gramme status names a member that runs without site-seeds', async () => {
    const node = sites.east[2];
    const [program, ...args] = node.server.child.spawnargs;
    args.splice(args.indexOf('--site-seeds'), 2);
    await node.kill();
    node.server = await new Server(program, args, node.port).ready();
    const { code, said } = await status(sites.east[0]);
    assert.equal(code, 1);
    assert.ok(said.includes(`:${node.port} has no site-seeds`), said);
  });
}

for (const [name, suite] of cases<[string, () => void]>(
  [['two sites of one node, with TLS and behind other addresses', ofOneNode]],
  [['two sites of three nodes', ofThreeNodes]],
))
  describe(name, suite);

test('without a secret, a node that binds more than loopback does not start with site-seeds', async () => {
  // the refusal comes before any socket is opened
  const { code, output } = await refused(
    freshDirectory(),
    '--site-seeds',
    siteAddressOf(await nodePort()),
    '--bind',
    '0.0.0.0',
  );
  assert.equal(code, 1);
  assert.match(output, /site-seeds needs cluster-secret/);
});

test('without site-seeds no port is opened, and nothing of sites is shown or kept', async (t) => {
  const port = await nodePort();
  const node = startNode(port, ...SECRET, '--cluster-seeds', busAddressOf(port), '--cluster-auto-join', 'yes');
  t.after(() => node.end());
  await node.ready();
  await node.call('SET', 'k', 'v');
  await assert.rejects(once(dial(sitePortOf(port), '127.0.0.1'), 'connect'), { code: 'ECONNREFUSED' });
  assert.doesNotMatch(String(await node.call('INFO', 'dynamo')), /site/);
  assert.doesNotMatch(await (await fetch(`${node.pages}/metrics`)).text(), /gramme_site/);
  assert.doesNotMatch((await status(node, '--json')).said, /site/);
  assert.equal(await hasKeptSites(node), false);
});

test('gramme local links its sites, with a delay between them', async (t) => {
  const [port, rttMs] = [await freePort(6), 100];
  const options = ['--sites', '2', '--rtt', String(rttMs), '--partitions', '64', '--dir', freshDirectory()];
  const tool = run('local', '1', '--port', String(port), ...options, '--', '--site-port', String(port + 2));
  t.after(() => tool.child.kill());
  await tool.heard('cluster ready');
  const [a, b] = [connect(t, { port }), connect(t, { port: port + 1 })];
  await a.ping();
  const began = performance.now();
  await a.set('k', 'v');
  await delivered(a);
  assert.ok(performance.now() - began >= 0.9 * rttMs);
  assert.equal(await b.get('k'), 'v');
  tool.child.kill();
  const { code, said } = await tool.done;
  assert.equal(code, 0);
  assert.match(said, /^node a1 .* site a\nnode b1 .* site b\ncluster ready\n$/);
});
