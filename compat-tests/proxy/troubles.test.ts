// @isolation shared
/** What the proxy does and logs when a client or a node gives trouble. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import net from 'node:net';
import { capacityOf } from '../../src/cli/proxy/capacity.ts';
import type { ProxyOptions } from '../../src/cli/proxy/options.ts';
import { MAX_DECODED_BYTES } from '../../src/connect/core/request-reader.ts';
import { MAX_CONNECTIONS } from '../../src/platform/net/http.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { HOST } from '../harness/clients.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { CLOSED, encodeCommand } from '../harness/raw-connection.ts';
import { atEnd } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { startProxy } from './proxy.ts';

const MB = 2 ** 20;

test('the number of clients fits the open files and the memory', () => {
  const options = { maxClients: 10_000, maxMemoryBytes: 1024 * MB } as ProxyOptions;
  assert.deepEqual(capacityOf(options, 72 * 1024, 3, 65_536), { maxClients: 10_000, warning: null });
  assert.match(capacityOf(options, 1024, 1, 256).warning!, /only 94 clients, because of the limit of 256 open files/);
  assert.match(capacityOf(options, MB, 1, 65_536).warning!, /only 768 clients, because of --max-memory-bytes/);
  assert.throws(() => capacityOf(options, 1024, 1, 60), /no room/);
});

longTest('the write of a closed connection is dropped after a restart and after a freeze', async (t) => {
  const node = await startNode(t, { mode: 'process' });
  const proxy = await startProxy(t, [node]);
  for (const [fail, recover] of [
    [() => node.terminate(), () => node.restart()],
    [() => node.pause(), () => node.resume()],
  ]) {
    const [abandoning, patient] = [await proxy.connect(), await proxy.connect()];
    await fail();
    abandoning.write(encodeCommand(['INCR', 'abandoned']));
    const counted = patient.send(['INCR', 'awaited']);
    await sleep(1000);
    await abandoning.close();
    await recover();
    assert.match(await counted, /^:/);
    await patient.close();
    await eventually(async () => assert.equal(await proxy.metric('clients'), 0));
  }
  assert.deepEqual(await node.call('MGET', 'abandoned', 'awaited'), [null, '2']);
});

longTest('a client sees all keys and subscribers, whatever the directives and its rights', async (t) => {
  const directives = { 'cluster-enabled': true, 'cluster-redirects': true };
  const { nodes } = await startNodes(t, { count: 4, directives });
  await nodes[0].call('ACL', 'SETUSER', 'few', 'on', '>pw', '~*', '&*', '+set', '+keys', '+dbsize', '+pubsub', '+eval');
  for (const node of nodes) await (await node.connect()).subscribe('news');
  const client = await (await startProxy(t, nodes)).connect();
  await client.send(['AUTH', 'few', 'pw']);
  for (let i = 0; i < 40; i++) assert.equal(await client.send(['SET', `k${i}`, 'v']), '+OK\r\n');
  assert.equal(await client.send(['DBSIZE']), ':40\r\n');
  assert.match(await client.send(['KEYS', '*']), /^\*40\r/);
  assert.match(await client.send(['PUBSUB', 'NUMSUB', 'news']), /:4\r\n$/);
  for (let i = 0; i < 8; i++)
    assert.equal(await client.send(['EVAL', "return #redis.call('KEYS', '*')", '1', `k${i}`]), ':40\r\n');
});

longTest('no request is too long to be refused, and the blanks between requests count', async (t) => {
  const node = await startNode(t);
  const proxy = await startProxy(t, [node], ['--max-memory-bytes', '64mb', '--max-pending-bytes', '1gb']);
  const long = Buffer.alloc(MAX_DECODED_BYTES, 'x');
  for (const words of ['SUBSCRIBE', 'BLPOP', 'XREAD BLOCK 1 STREAMS', 'CLIENT SETNAME', 'INFO', 'AUTH']) {
    const client = await proxy.connect();
    await client.send(['PING']);
    assert.match(
      await client.send([...words.split(' '), long]),
      /^-ERR Protocol error: the request is too large/,
      words,
    );
  }
  const blocked = await proxy.connect();
  await blocked.send(['PING']);
  blocked.write(encodeCommand(['BLPOP', 'never', '0']));
  const padded = Buffer.concat([encodeCommand(['PING']), Buffer.from(`${' '.repeat(60_000)}\r\n`)]);
  blocked.write(Buffer.concat(Array(2000).fill(padded)));
  assert.equal(await blocked.next(), CLOSED);
  assert.equal(await proxy.metric('dropped_clients_total{reason="memory"}'), 1);
});

longTest('idle connections do not keep a health check out', async (t) => {
  const proxy = await startProxy(t, [await startNode(t)]);
  for (let i = 0; i < 2 * MAX_CONNECTIONS; i++) {
    const socket = net.connect(Number(new URL(proxy.pages).port), HOST).on('error', () => {});
    atEnd(t, () => socket.destroy());
    await once(socket, 'connect');
  }
  await eventually(async () => assert.equal((await fetch(`${proxy.pages}/ready`)).status, 200));
});

longTest('the log names a full node, and few dials stand for the clients that wait for it', async (t) => {
  const node = await startNode(t);
  const admin = await node.connect();
  const proxy = await startProxy(t, [node]);
  await admin.config('SET', 'maxclients', '1');
  const clients = await Promise.all(Array.from({ length: 100 }, () => proxy.connect()));
  const replies = Promise.all(clients.map((client) => client.send(['PING'])));
  await proxy.child.printed(/warning: .* is full/);
  const refused = async () => Number(/rejected_connections:(\d+)/.exec(await admin.info('stats'))![1]);
  await sleep(1000);
  const [before, began] = [await refused(), performance.now()];
  await sleep(2000);
  assert.ok((await refused()) - before < (performance.now() - began) / 100);
  await admin.config('SET', 'maxclients', '200');
  assert.deepEqual(new Set(await replies), new Set(['+PONG\r\n']));
});

longTest('the log names a wrong password, and the probes try again until it is right', async (t) => {
  const node = await startNode(t);
  await node.call('ACL', 'SETUSER', 'probes', 'on', '>other', '+ping', '+client');
  const admin = await node.connect();
  await admin.config('SET', 'requirepass', 'closed');
  const proxy = await startProxy(t, [node], [], { REDIS_USERNAME: 'probes', REDIS_PASSWORD: 'secret' });
  await proxy.child.printed(/warning: the nodes refuse the password of the probes/);
  await admin.call('ACL', 'SETUSER', 'probes', '>secret');
  await eventually(async () => assert.match(await admin.info('commandstats'), /dynamo\|probe:calls=[1-9]\d/));
});

longTest(
  'the log names missing TLS, and no client gets the user of the certificate',
  { skip: noOpenssl },
  async (t) => {
    const [certificates, port] = [new Certificates(temporaryDirectory(t)), await freePort()];
    certificates.make('node', 'localhost');
    const [cert, key, authority] = ['node.crt', 'node.key', 'ca.crt'].map((name) => certificates.file(name));
    const files = { 'tls-cert-file': cert, 'tls-key-file': key, 'tls-ca-cert-file': authority };
    const node = await startNode(t, { directives: { 'tls-port': port, 'tls-auth-clients-user': 'CN', ...files } });
    for (const user of ['node', 'localhost']) await node.call('ACL', 'SETUSER', user, 'on', '+@all');
    await node.call('CONFIG', 'SET', 'requirepass', 'secret');
    const hosts = [{ host: 'localhost', port }];
    await (await startProxy(t, hosts)).child.printed(/warning: .*If it speaks TLS, give the proxy --cacert/);

    const proxy = await startProxy(t, hosts, ['--cacert', authority, '--cert', cert, '--key', key]);
    await eventually(async () => assert.match(String(await node.call('CLIENT', 'LIST')), /user=(node|localhost) /));
    assert.match(await (await proxy.connect()).send(['ACL', 'WHOAMI']), /^-NOAUTH/);
  },
);

longTest('a disabled user is shut out by CLIENT KILL', async (t) => {
  const node = await startNode(t);
  await node.call('ACL', 'SETUSER', 'app', 'on', '>secret', '+@all');
  const client = await (await startProxy(t, [node])).connect();
  await client.send(['AUTH', 'app', 'secret']);
  await node.call('ACL', 'SETUSER', 'app', 'off');
  await node.call('CLIENT', 'KILL', 'USER', 'app');
  assert.match(await client.next(), /^-WRONGPASS/);
  assert.equal(await client.next(), CLOSED);
});
