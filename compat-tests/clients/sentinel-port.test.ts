// @isolation shared
/** `sentinel-port` gives the replies of a real Sentinel, and serves clients with TLS and a login. */
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Redis } from 'ioredis';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { Child } from '../harness/child.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { Pipeline } from '../harness/pipeline.ts';
import { freePort } from '../harness/ports.ts';
import { noRedis } from '../harness/releases.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const COMMANDS =
  `ROLE; HELLO 2; PING; PING a; SENTINEL MASTERS; SENTINEL MASTER m; SENTINEL SENTINELS m; SENTINEL REPLICAS m;
  SENTINEL SLAVES m; SENTINEL GET-MASTER-ADDR-BY-NAME m; SENTINEL GET-MASTER-ADDR-BY-NAME x; SENTINEL MASTER x; SENTINEL MYID;
  SENTINEL SENTINELS x; SENTINEL CKQUORUM m; SENTINEL MASTER; INFO replication; GET a; SELECT 0; CONFIG GET a; CLUSTER NODES;
  CLIENT SETNAME a; CLIENT GETNAME; SUBSCRIBE +switch-master; PING; ROLE; PSUBSCRIBE *; UNSUBSCRIBE; PUNSUBSCRIBE; HELLO 3;
  SENTINEL MASTERS; SENTINEL SENTINELS m; SENTINEL GET-MASTER-ADDR-BY-NAME x`.split(/;\s*/);

/** Leaves out what differs between any two Sentinels: ids, ports, versions and times. */
const shapeOf = (reply: string) =>
  reply.replace(/\$\d+\r\n([0-9a-f]{40}|[\d.]+)\r\n/g, '<value>').replace(/(\bid\r\n):\d+/, '$1');

longTest('the port replies as a real Sentinel does', { skip: noRedis }, async (t) => {
  const cluster = await startNodes(t, { count: 2, mode: 'process', directives: { 'sentinel-master-name': 'm' } });
  const [ours, theirs, primary] = [
    [await freePort(), await freePort()],
    [await freePort(), await freePort()],
    await freePort(),
  ];
  for (const [i, node] of cluster.nodes.entries()) {
    await node.terminate();
    await node.restart({ 'sentinel-port': ours[i] });
  }
  const cwd = temporaryDirectory(t);
  const launch = (...args: string[]) => new Child(t, ['redis-server', ...args], { name: 'Redis', cwd });
  await launch('--port', String(primary), '--bind', '127.0.0.1').printed('Ready to accept');
  for (const port of theirs) {
    writeFileSync(join(cwd, `${port}.conf`), `bind 127.0.0.1\nport ${port}\nsentinel monitor m 127.0.0.1 ${primary} 2`);
    await launch(`${port}.conf`, '--sentinel').printed('+monitor');
  }
  const [own, real] = await Promise.all([ours[0], theirs[0]].map((port) => Pipeline.connect(port)));
  t.after(() => [own, real].map((client) => client.close()));
  for (const client of [own, real])
    await eventually(async () => assert.match(await client.call('INFO'), /master0:name=m,status=ok,.*,sentinels=2\r/));
  await eventually(async () =>
    assert.match(await real.call('SENTINEL', 'SENTINELS', 'm'), /flags\r\n\$8\r\nsentinel\r/),
  );
  const info = await own.call('INFO', 'server', 'sentinel');
  assert.match(info, new RegExp(`redis_mode:sentinel\r\n.*tcp_port:${ours[0]}\r\n`, 's'));
  for (const field of (await real.call('INFO', 'sentinel')).match(/^\w+:/gm)!) assert.ok(info.includes(field), field);
  for (const command of COMMANDS) {
    const [got, wanted] = await Promise.all([own, real].map((client) => client.call(...command.split(' '))));
    assert.equal(shapeOf(got), shapeOf(wanted), command);
  }
});

test('a client with TLS and a login finds the TLS port of a single node', { skip: noOpenssl }, async (t) => {
  const certificates = new Certificates(temporaryDirectory(t));
  certificates.make('node', 'localhost');
  const [ca, cert, key] = ['ca.crt', 'node.crt', 'node.key'].map((name) => certificates.file(name));
  const [port, tlsPort] = [await freePort(), await freePort()];
  const directives = {
    ...{
      'tls-port': tlsPort,
      'tls-cert-file': cert,
      'tls-key-file': key,
      'tls-ca-cert-file': ca,
      'tls-auth-clients': 'no',
    },
    ...{ 'sentinel-port': port, 'sentinel-tls': true, 'sentinel-master-name': 'm', requirepass: 'secret' },
  };
  await startNode(t, { directives });
  const tls = { ca: readFileSync(ca), servername: 'localhost' };
  const redis = new Redis({
    ...{ name: 'm', sentinels: [{ host: '127.0.0.1', port }], password: 'secret', sentinelPassword: 'secret' },
    ...{ tls, sentinelTLS: tls, enableTLSForSentinelMode: true },
  });
  t.after(() => redis.disconnect());
  assert.equal(await redis.incr('n'), 1);
  assert.equal(redis.stream.remotePort, tlsPort);
  await assert.rejects(
    startNode(t, { directives: { 'sentinel-port': await freePort() } }),
    /needs sentinel-master-name/,
  );
});

test('a node without peers names the address that it is to announce', async (t) => {
  const port = await freePort();
  const announced = { 'cluster-announce-ip': '192.0.2.7', 'cluster-announce-port': 7001 };
  await startNode(t, { directives: { 'sentinel-master-name': 'm', 'sentinel-port': port, ...announced } });
  const sentinel = await Pipeline.connect(port);
  t.after(() => sentinel.close());
  assert.match(await sentinel.call('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'm'), /\n192\.0\.2\.7\r\n.*\n7001\r\n$/s);
});
