// @isolation shared
// Nodes that speak only TLS: what they tell clients of their addresses, and that the tool reaches all of them.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { before, describe } from 'node:test';
import { Cluster } from 'ioredis';
import { connectTo, listOf, pairs, placeOf, type Target, withNode } from '../../src/cli/client/node-options.ts';
import { startConsole } from '../../src/cli/console/console.ts';
import type { Directives } from '../../src/index.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { busAddressOf } from '../harness/node.ts';
import { BUS_OFFSET, freePort } from '../harness/ports.ts';
import { fileScope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { runHere } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';

describe('nodes with TLS', { skip: noOpenssl }, () => {
  const scope = fileScope();
  /** Runs the tool in a process of its own, with this environment. */
  const gramme = (args: string[], env: Record<string, string>) =>
    launchTool(scope, args, { env: { ...process.env, ...env } }).exited();
  let files: { cacert: string; cert: string; key: string };
  let flags: string[];
  let directives: Directives;
  let ports: number[];
  let sentinelPorts: number[];
  const at = (port: number): Target => ({
    host: '127.0.0.1',
    port: String(port),
    password: 'a b',
    tls: true,
    ...files,
  });
  const url = (port: number) => `rediss://:a%20b@127.0.0.1:${port}`;
  const ask = (target: Target, ...args: string[]) => withNode(target, (node) => node.call(...args));
  const masters = async (target: Target) =>
    ((await ask(target, 'CLUSTER', 'SLOTS')) as unknown[][][]).map(([, , [host, port, , more]]) => [host, port, more]);

  before(async () => {
    const certificates = new Certificates(temporaryDirectory(scope));
    certificates.make('node', 'localhost');
    const [cacert, cert, key] = ['ca.crt', 'node.crt', 'node.key'].map((name) => certificates.file(name));
    files = { cacert, cert, key };
    flags = ['--cacert', cacert, '--cert', cert, '--key', key];
    directives = { 'tls-cert-file': cert, 'tls-key-file': key, 'tls-ca-cert-file': cacert, requirepass: 'a b' };
    ports = [await freePort(), await freePort()];
    sentinelPorts = [await freePort(), await freePort()];
    // Only a process can do without a plain port.
    const common: Directives = {
      ...directives,
      port: 0,
      engine: 'memory',
      'tls-cluster': true,
      'cluster-partitions': 16,
      'cluster-seeds': ports.map(busAddressOf),
      'cluster-auto-join': true,
      'cluster-enabled': true,
      'sentinel-master-name': 'm',
      'sentinel-tls': true,
    };
    const own = (port: number) => ({
      'tls-port': port,
      'cluster-port': port + BUS_OFFSET,
      'sentinel-port': sentinelPorts[ports.indexOf(port)],
    });
    await Promise.all(
      ports.map((port) => startNode(scope, { mode: 'process', directives: { ...common, ...own(port) } })),
    );
    for (const port of ports)
      await eventually(async () =>
        assert.match(
          String(await ask(at(port), 'INFO', 'cluster', 'dynamo')),
          /cluster_size:2\r.*partitions_moving:0\r/s,
        ),
      );
  });

  test('CLUSTER, SENTINEL and DYNAMO RING name the TLS ports of all nodes', async () => {
    const [own, other] = ports;
    const target = at(own);
    assert.deepEqual(new Set((await masters(target)).map(([, port]) => port)), new Set(ports));
    const shards = listOf(await ask(target, 'CLUSTER', 'SHARDS')).flatMap((shard) => listOf(shard['nodes']));
    assert.deepEqual(shards.map((node) => [node['tls-port'], node['port']]).sort(), [
      [own, undefined],
      [other, undefined],
    ]);
    for (const port of ports)
      assert.match(String(await ask(target, 'CLUSTER', 'NODES')), new RegExp(`1:${port}@${port + BUS_OFFSET} `));
    const sentinel = at(sentinelPorts[0]);
    const master = await eventually(() => ask(sentinel, 'SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'm'));
    assert.ok(
      ports.some((port) => String(master) === `127.0.0.1,${port}`),
      String(master),
    );
    assert.equal(listOf(await ask(sentinel, 'SENTINEL', 'SENTINELS', 'm'))[0]['port'], String(sentinelPorts[1]));
    const ring = listOf(pairs(await ask(target, 'DYNAMO', 'RING'))['nodes']);
    assert.deepEqual(ring.map((node) => node['address']).sort(), [`127.0.0.1:${own}`, `127.0.0.1:${other}`]);
  });

  longTest('a cluster client, and the commands of the tool, reach every node', async (t) => {
    const [ca, cert, key] = [files.cacert, files.cert, files.key].map((file) => readFileSync(file));
    const redisOptions = { password: 'a b', tls: { ca, cert, key, servername: 'localhost' } };
    const client = new Cluster([{ host: '127.0.0.1', port: ports[0] }], { redisOptions });
    await Promise.all(Array.from({ length: 50 }, (_, i) => client.set(`k${i}`, i))).finally(() => client.disconnect());
    const file = `${temporaryDirectory(t)}/dump.rdb`;
    const status = await runHere('status', url(ports[0]), '--json', ...flags);
    const exported = await runHere('export', file, '-u', url(ports[1]), '--json', ...flags);
    assert.equal(JSON.parse(status.said).up, 2);
    assert.equal(JSON.parse(exported.said).keys, 50);
    const plain = await startNode(t);
    const sourceFlags = flags.map((word) => word.replace(/^--/, '--source-'));
    const imported = await runHere('import', url(ports[0]), '--port', String(plain.port), ...sourceFlags);
    const bench = await runHere(
      'bench',
      '--tls',
      '-p',
      String(ports[0]),
      '-a',
      'a b',
      '--seconds',
      '0.2',
      '--reads',
      '100',
      ...flags,
    );
    assert.equal(await ask({ host: '127.0.0.1', port: String(plain.port) }, 'DBSIZE'), 50, imported.said);
    assert.match(bench.said, /mode +cluster\ncommands +[1-9]\d*\nerrors +0\n/);
  });

  longTest('the console reaches every node', async () => {
    const page = await startConsole({ ...placeOf(at(ports[0])), user: '', password: 'a b' }, 0);
    try {
      await eventually(async () => assert.match(String(await ask(at(ports[1]), 'CLIENT', 'LIST')), /gramme-console/));
    } finally {
      page.stop();
    }
  });

  longTest('a health check takes everything from the environment, and options go before that', async () => {
    const { cacert, cert, key } = files;
    const env = { GRAMME_URL: url(ports[0]), GRAMME_CACERT: cacert, GRAMME_CERT: cert, GRAMME_KEY: key };
    const nowhere = await freePort();
    const [alive, ready, elsewhere] = await Promise.all([
      gramme(['ping'], env),
      gramme(['ping', '--ready'], env),
      gramme(['ping', '--port', String(nowhere)], env),
    ]);
    assert.deepEqual([alive.code, ready.code, elsewhere.code], [0, 0, 1], alive.output + ready.output);
    assert.match(elsewhere.output, new RegExp(`can't connect to 127.0.0.1:${nowhere}`));
  });

  test('a certificate is checked unless that is turned off, and errors say what is missing', async () => {
    const target = at(ports[0]);
    await assert.rejects(connectTo({ ...target, cacert: undefined }), /--cacert names the authority/);
    await assert.rejects(connectTo({ ...target, cacert: files.key }), /--cacert .* holds no certificate/);
    await assert.rejects(connectTo({ ...target, cert: undefined, key: undefined }), /wants a certificate|closed/);
    assert.equal(await ask({ ...target, cacert: undefined, insecure: true }, 'PING'), 'PONG');
  });

  longTest('an authority of the system signs for anybody, so the name counts', async () => {
    const ping = ['ping', url(ports[0]), '--cert', files.cert, '--key', files.key];
    const env = { NODE_EXTRA_CA_CERTS: files.cacert };
    const [unnamed, named] = await Promise.all([gramme(ping, env), gramme([...ping, '--sni', 'localhost'], env)]);
    assert.match(unnamed.output, /--sni gives the name/);
    assert.equal(named.code, 0, named.output);
  });

  test('a host name and another TLS port reach the other nodes as soon as they are set', async () => {
    const [asked, named] = ports.map(at);
    await ask(named, 'CONFIG', 'SET', 'cluster-announce-hostname', 'b.example', 'cluster-announce-tls-port', '6400');
    const told = async () => (await masters(asked)).find(([, port]) => port === 6400);
    await eventually(async () => assert.deepEqual(await told(), ['127.0.0.1', 6400, ['hostname', 'b.example']]));
    assert.match(String(await ask(asked, 'CLUSTER', 'NODES')), /127\.0\.0\.1:6400@\d+,b\.example master/);
    await ask(asked, 'CONFIG', 'SET', 'cluster-preferred-endpoint-type', 'hostname');
    assert.deepEqual(await told(), ['b.example', 6400, ['ip', '127.0.0.1']]);
    assert.equal((await masters(asked)).find(([, port]) => port === ports[0])?.[0], '?');
    assert.equal(listOf(await ask(at(sentinelPorts[0]), 'SENTINEL', 'SENTINELS', 'm'))[0]['ip'], 'b.example');
    await ask(asked, 'CONFIG', 'SET', 'cluster-preferred-endpoint-type', 'unknown-endpoint');
    assert.deepEqual(await told(), [null, 6400, ['ip', '127.0.0.1', 'hostname', 'b.example']]);
    await assert.rejects(ask(named, 'CONFIG', 'SET', 'cluster-announce-hostname', 'a,b'), /may only contain/);
  });

  test('gramme recover stops at once if --to names a TLS port without a URL', async (t) => {
    const { code, err } = await runHere('recover', temporaryDirectory(t), '--to', `127.0.0.1:${ports[0]}`);
    assert.equal(code, 1);
    assert.match(err, /^[^\n]*If that is a TLS port, give --to a rediss:\/\/ URL\n$/);
  });

  test('a node that is not a member yet is listed with its TLS port, and gramme status reaches it', async (t) => {
    const [first, second] = [await freePort(), await freePort()];
    for (const secure of [first, second]) {
      const own = { port: await freePort(), 'tls-port': secure, 'cluster-port': secure + BUS_OFFSET };
      await startNode(t, { directives: { ...directives, ...own, 'cluster-seeds': busAddressOf(first) } });
    }
    await eventually(async () => {
      const { said } = await runHere('status', url(first), ...flags);
      assert.match(said, new RegExp(`127.0.0.1:${second} +up, no member`));
    });
  });

  test('a node with both ports names the one that the client speaks, and an IPv6 address as Redis does', async (t) => {
    const [plain, secure, sentinel] = [await freePort(), await freePort(), await freePort()];
    const more = {
      'cluster-enabled': true,
      'cluster-announce-ip': '::1',
      'sentinel-master-name': 'm',
      'sentinel-port': sentinel,
      'sentinel-tls': false,
    };
    await startNode(t, {
      directives: { ...directives, ...more, port: plain, 'tls-port': secure, 'cluster-port': plain + BUS_OFFSET },
    });
    for (const port of [secure, plain]) {
      const target = { ...at(port), tls: port === secure };
      assert.deepEqual(await masters(target), [['::1', port, []]]);
      assert.ok(String(await ask(target, 'CLUSTER', 'NODES')).includes(` ::1:${port}@${plain + BUS_OFFSET} `));
      const [node] = listOf(listOf(await ask(target, 'CLUSTER', 'SHARDS'))[0]['nodes']);
      assert.deepEqual([node['ip'], node['endpoint'], node['port'], node['tls-port']], ['::1', '::1', plain, secure]);
      assert.equal(listOf(pairs(await ask(target, 'DYNAMO', 'RING'))['nodes'])[0]['address'], `[::1]:${port}`);
    }
    const master = await eventually(() =>
      ask({ ...at(sentinel), tls: false }, 'SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'm'),
    );
    assert.deepEqual(master, ['::1', String(plain)]);
  });
});
