// @isolation process
/** Nothing is more open than the user has asked for: the bus, the command line, the files, and ports beside TLS. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import * as path from 'node:path';
import { Redis } from 'ioredis';
import { requireBusSecret } from '../../src/config/bus-secret.ts';
import { configOf } from '../../src/embed/directives.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { Child } from '../harness/child.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { ROOT } from '../harness/project.ts';
import { launchNode, nodePort, startNode } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { succeeds } from '../harness/tool-here.ts';

process.umask(0o022);

const skip = needs('/proc', fs.existsSync('/proc/self/cmdline'));
const titleOf = (pid: unknown) => fs.readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ').trim();
const isOpen = (file: string) => (fs.statSync(file).mode & 0o077) !== 0;

test('a bus beyond loopback needs a secret at the start, and keeps it', async (t) => {
  const buses = [
    { 'cluster-port': 1 },
    { 'cluster-seeds': 'a:1' },
    { 'cluster-enabled': true },
    { 'site-seeds': 'a:1' },
  ];
  for (const bus of buses) {
    requireBusSecret(configOf(bus, { bind: ['127.0.0.2', '-::1', 'localhost'] }));
    for (const bind of ['*', '::*', 'db1', ['127.0.0.1', '-10.0.0.1']]) {
      assert.throws(() => requireBusSecret(configOf(bus, { bind, 'cluster-new-secret': 's' })), /needs cluster-secret/);
      const config = configOf(bus, { bind, 'cluster-secret': 's' });
      requireBusSecret(config);
      assert.match(config.set([['cluster-secret', '']])!, /needs cluster-secret/);
      assert.equal(config.set([['cluster-secret', 'other']]), null);
    }
  }
  requireBusSecret(configOf({ bind: '*' }));
  await assert.rejects(startNode(t, { directives: { bind: '*', 'cluster-enabled': true } }), /needs cluster-secret/);
});

test("a server's command line has no secret, and its files are private", { skip }, async (t) => {
  const top = temporaryDirectory(t);
  const [directory, logfile] = [path.join(top, 'data'), path.join(top, 'log')];
  const node = await startNode(t, { mode: 'process', directory, directives: { requirepass: 'hidden' } });
  assert.equal(titleOf(node.child.pid), `gramme-server 127.0.0.1:${node.port}`);
  assert.equal(fs.readFileSync(`/proc/${node.child.pid}/comm`, 'utf8'), 'gramme-server\n');
  assert.equal(isOpen(directory), false);

  // A directory that exists keeps its mode, so the files must be private themselves.
  fs.chmodSync(top, 0o755);
  await (await startNode(t, { directives: { engine: 'sqlite', dir: top, logfile } })).call('SET', 'k', 'v');
  const files = fs.readdirSync(top).filter((name) => /(\.db|-wal|log|mark)$/.test(name));
  assert.ok(
    ['node.db', 'data.db', 'journal.mark', 'log'].every((name) => files.includes(name)),
    String(files),
  );
  assert.deepEqual([isOpen(top), files.filter((name) => isOpen(path.join(top, name)))], [true, []]);
});

longTest('the other programs hide their arguments too, and so does a server without a title', { skip }, async (t) => {
  const node = await launchNode(t, { directives: { requirepass: 'hidden', 'set-proc-title': false } });
  await node.ready();
  const port = String(node.port);
  const cli = new Child(t, [`${ROOT}/bin/redis-cli`, '-p', port, '-a', 'hidden', 'subscribe', 'news']);
  const page = launchTool(t, ['console', `redis://:hidden@127.0.0.1:${port}`, '--listen', '0']);
  await Promise.all([cli.printed('news'), page.printed('http://')]);
  assert.deepEqual(
    [node.child, cli, page].map(({ pid }) => titleOf(pid)),
    ['gramme-server', 'redis-cli', 'gramme console'],
  );
});

longTest('gramme local gives its nodes their secrets in a private file', { skip }, async (t) => {
  const [directory, port] = [path.join(temporaryDirectory(t), "it's [a] *"), await nodePort()];
  const password = `hidden "é键" #\\x41`;
  const options = ['--port', String(port), '--dir', directory, '--partitions', '16', '-a', password];
  const tool = launchTool(t, ['local', '1', ...options, '--', '--user', 'app', 'on', '>hidden', '+ping']);
  await tool.printed('cluster ready');
  assert.equal(titleOf(tool.pid), 'gramme local');
  assert.equal(titleOf(/pid (\d+)/.exec(tool.log)![1]), `gramme-server 127.0.0.1:${port} [cluster]`);
  for (const login of [{ password }, { username: 'app', password: 'hidden' }]) {
    const client = new Redis({ port, ...login, enableReadyCheck: false });
    assert.equal(await client.ping().finally(() => client.disconnect()), 'PONG');
  }
  const files = ['', ...fs.readdirSync(directory)].map((name) => path.join(directory, name));
  assert.deepEqual([files.length, files.filter(isOpen)], [5, []]);
});

longTest(
  'a node without a plain port has TLS for Sentinel clients, and --cacert implies TLS',
  { skip: noOpenssl },
  async (t) => {
    const certificates = new Certificates(temporaryDirectory(t));
    const ca = certificates.file('ca.crt');
    const [tlsPort, sentinelPort] = [await freePort(), await freePort()];
    const directives = {
      ...{ port: 0, 'tls-port': tlsPort, 'tls-auth-clients': false, 'tls-ca-cert-file': ca },
      ...{ 'tls-cert-file': ca, 'tls-key-file': certificates.file('ca.key') },
      ...{ 'sentinel-port': sentinelPort, 'sentinel-master-name': 'm' },
    };
    await startNode(t, { mode: 'process', directives });
    for (const port of [tlsPort, sentinelPort]) await succeeds('ping', '--port', String(port), '--cacert', ca);
    await succeeds('ping', '--ready', `redis://127.0.0.1:${tlsPort}`, '--cacert', ca);
    const plain = await startNode(t);
    for (const target of [['--port', String(tlsPort)], [plain.url]]) {
      const env = { ...process.env, GRAMME_CACERT: ca };
      const { code, output } = await launchTool(t, ['ping', '--ready', ...target], { env }).exited();
      assert.equal(code, 0, output);
    }
  },
);
