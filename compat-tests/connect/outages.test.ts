// @isolation shared
/** `connect` keeps its promises through a moment without any node, and is never worse than plain ioredis. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import tls from 'node:tls';
import { Redis } from 'ioredis';
import { type ConnectOptions, connect } from '../../src/client.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { kept, open, outcome } from './clients.ts';
import { Relay } from './relay.ts';

async function setUp(scope: Scope, options: ConnectOptions = {}, more = {}) {
  const node = await startNode(scope, { directives: { engine: 'sqlite', dir: temporaryDirectory(scope), ...more } });
  const relay = await Relay.start(scope, node.port);
  /** Lets no connection through for a moment, in which `meanwhile` runs. */
  const outage = async <T>(meanwhile: () => T) => {
    relay.goAway();
    relay.losesReplies = false;
    await sleep(300);
    const result = meanwhile();
    await sleep(100);
    relay.comeBack();
    return result;
  };
  const isBlocked = () =>
    eventually(async () => assert.equal((await node.info('clients')).get('blocked_clients'), '1'));
  return { node, relay, outage, isBlocked, redis: await open(scope, [relay.host], options) };
}

test('a write gets its reply although no node could be reached for a moment', async (t) => {
  const { node, relay, redis, outage } = await setUp(t);
  await redis.set('n', 0);
  relay.losesReplies = true;
  const counted = outcome(redis.incr('n'));
  await eventually(async () => assert.equal(await node.call('GET', 'n'), '1'));
  await outage(() => {});
  assert.deepEqual([await counted, await redis.get('n')], [1, '1']);
});

longTest('the database outlasts outages, however it was chosen and whenever a command is made', async (t) => {
  const { node, redis, outage } = await setUp(t, { db: 2 });
  const early: Promise<unknown>[] = [];
  const writeAtClose = () => redis.once('close', () => early.push(redis.incr('early')));
  await redis.call('SELECT', 1);
  writeAtClose();
  await outage(() => redis.set('one', 'x'));
  writeAtClose();
  await outage(() => Promise.all([redis.set('still one', 'x'), redis.select(3), redis.set('three', 'x')]));
  await outage(() => redis.set('still three', 'x'));
  await Promise.all([redis.set('three again', 'x'), ...early]);
  const keysOf = async (db: number) => (await (await node.connect({ db })).keys('*')).sort();
  assert.deepEqual(await Promise.all([0, 1, 2, 3].map(keysOf)), [
    [],
    ['early', 'one', 'still one'],
    [],
    ['still three', 'three', 'three again'],
  ]);
});

for (const reconnects of [false, true])
  longTest(`a connection after disconnect(${reconnects}) starts afresh`, async (t) => {
    const { node, redis } = await setUp(t);
    await node.call('ACL', 'SETUSER', 'other', 'on', '>pw', '~*', '+@all');
    for (const words of ['AUTH other pw', 'WATCH k', 'MULTI']) await redis.call(...(words.split(' ') as [string]));
    const ended = once(redis, reconnects ? 'ready' : 'end');
    redis.disconnect(reconnects);
    await ended;
    if (!reconnects) await redis.connect();
    assert.equal(await redis.call('ACL', 'WHOAMI'), 'default');
    assert.deepEqual(await redis.multi().incr('k').exec(), [[null, 1]]);
  });

longTest(
  'a plain ioredis with a copy of the options rides through a loss, or uses the server that it names',
  async (t) => {
    const { relay, redis } = await setUp(t);
    const other = await startNode(t);
    const copies = [redis.options, { ...redis.options, port: other.port }].map((options) => new Redis(options));
    for (const copy of copies) atEnd(t, () => copy.on('error', () => {}).disconnect());
    await copies[0].incr('n');
    relay.cut();
    assert.deepEqual([await copies[0].incr('n'), await copies[1].incr('n'), await other.call('GET', 'n')], [2, 1, '1']);
  },
);

for (const [id, before] of [
  ['$', []],
  ['$', ['1-1']],
  ['+', []],
] as const)
  longTest(`XREAD BLOCK ${id} on ${before.length} entries gets those that are added during an outage`, async (t) => {
    const { node, relay, redis, isBlocked } = await setUp(t);
    for (const entry of before) await node.call('XADD', 's', entry, 'f', 'v');
    const read = redis.xread('BLOCK', 0, 'STREAMS', 'quiet', 's', '$', id);
    await isBlocked();
    relay.goAway();
    for (const entry of ['2-1', '2-2']) await node.call('XADD', 's', entry, 'f', 'v');
    relay.comeBack();
    assert.deepEqual(JSON.stringify(await read).match(/\d-\d/g), ['2-1', '2-2']);
  });

longTest('an XREAD whose start is unknown and a cursor that may have moved fail, and skip nothing', async (t) => {
  const { node, relay, redis, isBlocked } = await setUp(t, {}, { 'rename-command': ['xrevrange', 'hidden'] });
  await node.call('FT.CREATE', 'i', 'SCHEMA', 'n', 'NUMERIC');
  for (let n = 0; n < 30; n++) await node.call('HSET', `d${n}`, 'n', n);
  const [, cursor] = (await redis.call(
    'FT.AGGREGATE',
    'i',
    '*',
    'LOAD',
    1,
    '@n',
    'WITHCURSOR',
    'COUNT',
    10,
  )) as number[];
  relay.losesReplies = true;
  const page = outcome(redis.call('FT.CURSOR', 'READ', 'i', cursor));
  await eventually(async () => assert.match(String(await node.call('CLIENT', 'LIST')), /cmd=ft\.cursor/));
  relay.cut();
  assert.equal(await page, 'INDOUBT');

  const read = outcome(redis.xread('BLOCK', 0, 'STREAMS', 's', '$'));
  await isBlocked();
  relay.cut();
  assert.equal(await read, 'ABORTED');
});

longTest(
  'each option of TLS works through an outage, and each host gets its own name',
  { skip: noOpenssl },
  async (t) => {
    const [certificates, port] = [new Certificates(temporaryDirectory(t)), await freePort()];
    certificates.make('node', 'localhost');
    const files = { 'tls-cert-file': certificates.file('node.crt'), 'tls-key-file': certificates.file('node.key') };
    const [ca, cert, key] = ['ca.crt', 'node.crt', 'node.key'].map((name) => readFileSync(certificates.file(name)));
    await startNode(t, { directives: { 'tls-port': port, 'tls-auth-clients': 'no', ...files } });
    const relay = await Relay.start(t, port);
    const host = relay.host.replace('127.0.0.1', 'localhost');
    const ways: tls.ConnectionOptions[] = [
      { ca },
      { rejectUnauthorized: false },
      { ca, cert, key },
      { secureContext: tls.createSecureContext({ ca }) },
      { ca, servername: 'other', checkServerIdentity: () => undefined },
      { ca, maxVersion: 'TLSv1.2', ciphers: 'HIGH', ALPNProtocols: ['redis'] },
      { ca, host: 'localhost', timeout: 50, enableTrace: false },
    ];
    const clients = await Promise.all(ways.map((way) => open(t, [host], { tls: way, maxRetriesPerRequest: null })));
    relay.reset();
    const replies = Promise.all(clients.map((client) => outcome(client.ping())));
    await sleep(500);
    relay.comeBack();
    assert.deepEqual(new Set(await replies), new Set(['PONG']));

    const names = new Set<unknown>();
    const server = tls.createServer({ cert, key }, (socket) =>
      names.add(socket.on('error', () => {}).destroy().servername),
    );
    await once(server.listen(0), 'listening');
    atEnd(t, () => server.close());
    const hosts = ['localhost', '127.0.0.1'].map((name) => `${name}:${(server.address() as AddressInfo).port}`);
    kept(t, connect(hosts, { tls: { ca, checkServerIdentity: () => undefined } }));
    await eventually(() => assert.deepEqual(names, new Set(['localhost', false])));
  },
);
