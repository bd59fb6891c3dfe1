// @isolation shared
/** How `connect` finds, judges and leaves its hosts when no cluster helps it: logins, TLS, silence, and its own end. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { connect } from '../../src/client.ts';
import { cases, longTest, scaledTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { ROOT } from '../harness/project.ts';
import { noRedis } from '../harness/releases.ts';
import { startNode, startNodes, startRedis } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';
import { hostsOf, kept, open, outcome } from './clients.ts';
import { Relay } from './relay.ts';

test('a login in one URL serves all hosts, dead hosts are passed over, and a wrong password says so', async (t) => {
  const { port } = await startNode(t, { directives: { requirepass: 'p@ss' } });
  const dead = hostsOf(await Promise.all([1, 2, 3, 4].map(async () => ({ port: await freePort() }))));
  const redis = kept(t, connect([`redis://:p%40ss@${dead[0]}/4`, ...dead, `127.0.0.1:${port}`], { lazyConnect: true }));
  await redis.connect();
  assert.match(String(await redis.client('INFO')), / db=4 /);
  await assert.rejects(kept(t, connect([`127.0.0.1:${port}`], { password: 'wrong' })).get('k'), /WRONGPASS/);
  await assert.rejects(kept(t, connect(dead, { maxRetriesPerRequest: 1 })).get('k'), /max retries per request/);
  await assert.rejects(kept(t, connect(dead, { retryStrategy: () => null })).get('k'), /Connection is closed/);
  await assert.rejects(kept(t, connect(dead, { enableOfflineQueue: false })).get('k'), /enableOfflineQueue/);
});

test('TLS works, and a certificate that is not trusted gives its own error', { skip: noOpenssl }, async (t) => {
  const certificates = new Certificates(temporaryDirectory(t));
  certificates.make('node', 'localhost');
  const [ca, cert, key] = ['ca.crt', 'node.crt', 'node.key'].map((name) => certificates.file(name));
  const port = await freePort();
  const files = { 'tls-cert-file': cert, 'tls-key-file': key, 'tls-ca-cert-file': ca };
  await startNode(t, { directives: { 'tls-port': port, 'tls-auth-clients': 'no', ...files } });
  const hosts = [`rediss://127.0.0.1:${port}`];
  assert.equal(await (await open(t, hosts, { tls: { ca: readFileSync(ca), servername: 'localhost' } })).incr('n'), 1);
  await assert.rejects(kept(t, connect(hosts)).incr('n'), /certificate/);
});

for (const kind of cases(['a user with few rights'], ['a plain Redis']))
  scaledTest(
    `with ${kind}, a silent host is left after the timeout`,
    { skip: kind === 'a plain Redis' && noRedis },
    async (t) => {
      const node = await (kind === 'a plain Redis' ? startRedis(t) : startNode(t));
      await node.call('ACL', 'SETUSER', 'few', 'on', '>p', '~*', '+get', '+incr', '+info', '+ping');
      const relays = await Promise.all([Relay.start(t, node.port), Relay.start(t, node.port)]);
      const hosts = relays.map(({ host }) => host);
      const redis = await open(t, hosts, { username: 'few', password: 'p', silenceTimeout: 600 });
      relays.find(({ host }) => host.endsWith(`:${redis.options.port}`))!.isSilent = true;
      const began = performance.now();
      const expected = kind === 'a plain Redis' ? ['INDOUBT', null] : [1, '1'];
      assert.deepEqual(await Promise.all([redis.incr('n'), redis.get('n')].map(outcome)), expected);
      assert.ok(performance.now() - began >= 400);
    },
  );

longTest(
  'a calm process has one probe for a client and its duplicates, which ends with the last of them',
  async (t) => {
    const { port } = (await startNodes(t, { count: 2 })).nodes[0];
    const relays = await Promise.all([1, 2, 3, 4, 5].map(() => Relay.start(t, port)));
    const count = (probes: boolean) =>
      relays
        .map((relay) => relay.count(probes))
        .sort()
        .join('');
    const redis = await open(
      t,
      relays.map(({ host }) => host),
    );
    const duplicates = [kept(t, redis.duplicate()), kept(t, redis.duplicate())];
    await Promise.all(duplicates.map((duplicate) => duplicate.ping()));
    await eventually(() => assert.deepEqual([count(true), count(false)], ['00001', '00003']));
    await Promise.all([redis.quit(), duplicates[0].quit()]);
    await eventually(() => assert.deepEqual([count(true), count(false)], ['00001', '00001']));
    duplicates[1].disconnect();
    await eventually(() => assert.deepEqual([count(true), count(false)], ['00000', '00000']));
  },
);

test('the built client loads by require and import, without the server, and lets its process end', async (t) => {
  const [live, dead] = hostsOf([await startNode(t), { port: await freePort() }]);
  const program = `
    const preloaded = Object.keys(require.cache);
    const { connect } = require('gramme/client');
    (async () => {
      const files = Object.keys(require.cache).filter((file) => !file.includes('node_modules') && !preloaded.includes(file));
      const redis = connect(['${live}', '${dead}']);
      const replies = [await redis.incr('n'), redis instanceof require('ioredis').Redis, await redis.quit()];
      const lost = (await import('gramme/client')).connect(['${dead}'], { retryStrategy: () => 60_000_000 });
      const waiting = lost.on('error', () => {}).get('k').catch((error) => error.message);
      lost.once('reconnecting', () => lost.disconnect());
      require('gramme').connect(['${live}']).disconnect();
      console.log(JSON.stringify([files.map((file) => require('path').basename(file)), ...replies, await waiting]));
    })();`;
  const { stdout } = await promisify(execFile)(process.execPath, ['-e', program], { cwd: ROOT, timeout: 60_000 });
  assert.deepEqual(JSON.parse(stdout), [['client.cjs'], 1, true, 'OK', 'Connection is closed.']);
  const imports = readFileSync(`${ROOT}/dist/client.js`, 'utf8').match(/(?<=^import .*')[^']+(?=';$)/gm)!;
  assert.deepEqual(
    imports.filter((name) => !name.startsWith('node:')),
    ['ioredis'],
  );
});
