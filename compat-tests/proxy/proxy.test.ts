// @isolation shared
/** `gramme proxy` as a process: its flags, its signals, its pages, and its moves between nodes. */
import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { longTest, test } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { CLOSED, encodeCommand } from '../harness/raw-connection.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { eventually, sleep } from '../harness/waiting.ts';
import { startProxy } from './proxy.ts';

test('a program uses a node through the proxy', async (t) => {
  const node = await startNode(t);
  const proxy = await startProxy(t, [node]);
  assert.equal(await (await proxy.connect()).send(['SET', 'k', 'v']), '+OK\r\n');
  assert.equal(await node.call('GET', 'k'), 'v');
  assert.equal(await proxy.child.terminate(), 0);
});

longTest('bad flags are refused', async (t) => {
  for (const [flags, error] of [
    [['127.0.0.1:0'], /entry 1 of the hosts needs a port/],
    [['127.0.0.1:1', '--max-memory-bytes', 'much'], /must be a number of bytes/],
  ] as const) {
    const { code, output } = await launchTool(t, ['proxy', ...flags, '--port', '0']).exited();
    assert.match(output, error);
    assert.equal(code, 2);
  }
});

longTest('the pages follow the node, and a stop waits for the replies that are due', async (t) => {
  const node = await startNode(t, { mode: 'process' });
  const proxy = await startProxy(t, [node]);
  const isReady = (status: number) =>
    eventually(async () => assert.equal((await fetch(`${proxy.pages}/ready`)).status, status));
  await isReady(200);
  await node.kill();
  await isReady(503);
  const client = await proxy.connect();
  const held = client.send(['PING']);
  await node.restart();
  assert.equal(await held, '+PONG\r\n');
  assert.equal(await proxy.metric('clients'), 1);

  await node.call('CLIENT', 'PAUSE', 500, 'WRITE');
  await client.flush(Buffer.from('PING\r\nINCR n\r\n'));
  assert.equal(await client.next(), '+PONG\r\n');
  const code = proxy.child.terminate();
  assert.deepEqual([await client.next(), await client.next(), await code], [':1\r\n', CLOSED, 0]);
});

longTest(
  'SIGHUP loads new certificates, and keeps the old ones if the new are unusable',
  { skip: noOpenssl },
  async (t) => {
    const [right, wrong] = [0, 1].map((i) => new Certificates(temporaryDirectory(t), `ca${i}`));
    right.make('node', 'localhost');
    const port = await freePort();
    const files = { 'tls-cert-file': right.file('node.crt'), 'tls-key-file': right.file('node.key') };
    await startNode(t, { directives: { 'tls-port': port, 'tls-auth-clients': 'no', ...files } });
    const authority = wrong.file('ca.crt');
    const flags = ['--cacert', authority, '--cert', right.file('node.crt'), '--key', right.file('node.key')];
    const proxy = await startProxy(t, [{ host: 'localhost', port }], [...flags, '--wait-ms', '0']);
    const ping = async () => (await proxy.connect()).send(['PING']);
    await proxy.child.printed(/TLS with localhost:\d+ fails: .*certificate/);
    assert.notEqual(await ping(), '+PONG\r\n');
    fs.copyFileSync(right.file('ca.crt'), authority);
    proxy.child.signal('SIGHUP');
    await proxy.child.printed('were reloaded');
    assert.equal(await ping(), '+PONG\r\n');
    fs.writeFileSync(authority, 'damaged');
    proxy.child.signal('SIGHUP');
    await proxy.child.printed('the old certificates stay in use');
    assert.equal(await ping(), '+PONG\r\n');
  },
);

longTest(
  'the proxy is not ready while no new client could use a node, and recovers',
  { skip: noOpenssl },
  async (t) => {
    const [certificates, port] = [new Certificates(temporaryDirectory(t)), await freePort()];
    certificates.make('node', 'localhost');
    const files = { 'tls-cert-file': certificates.file('node.crt'), 'tls-key-file': certificates.file('node.key') };
    const node = await startNode(t, { directives: { 'tls-port': port, 'tls-auth-clients': 'no', ...files } });
    const flags = ['--cacert', certificates.file('ca.crt'), '--wait-ms', '1000'];
    const proxy = await startProxy(t, [{ host: 'localhost', port }], flags);
    const isReady = (ready: number) => eventually(async () => assert.equal(await proxy.metric('ready'), ready));
    const renew = (days: number) => {
      certificates.sign('node', days);
      return node.call('CONFIG', 'SET', 'tls-cert-file', files['tls-cert-file']);
    };
    await isReady(1);
    await renew(-1);
    assert.notEqual(await (await proxy.connect()).send(['PING']), '+PONG\r\n');
    await isReady(0);
    await renew(365);
    await isReady(1);
  },
);

longTest('all connections move to the lead when it returns, and lose no item and no message', async (t) => {
  const cluster = await startNodes(t, { count: 3, directives: { 'cluster-coordinators': 'one' } });
  const lead = await cluster.preferredLead();
  await lead.kill();
  await cluster.settled();
  const proxy = await startProxy(t, cluster.nodes);
  const [writer, worker, subscriber] = await Promise.all([0, 1, 2].map(() => proxy.connect()));
  await subscriber.send(['SUBSCRIBE', 'news']);
  let isDone = false;
  const lastWord = (reply: string) => reply.split('\r\n').at(-2) ?? reply;
  const traffic = (async () => {
    for (let i = 0; !isDone; i++) {
      worker.write(encodeCommand(['BLPOP', 'jobs', '0']));
      await sleep(20);
      assert.match(await writer.send(['RPUSH', 'jobs', `${i}`]), /^:/);
      assert.match(await writer.send(['PUBLISH', 'news', `${i}`]), /^:/);
      assert.deepEqual([await worker.next(), await subscriber.next()].map(lastWord), [`${i}`, `${i}`]);
    }
  })();
  const moved = (async () => {
    await lead.restart();
    await eventually(async () => assert.equal(await proxy.metric(`node_links{node="127.0.0.1:${lead.port}"}`), 3));
    await sleep(400);
    isDone = true;
  })();
  await Promise.all([traffic, moved]);
  assert.equal(proxy.child.log.split(`to 127.0.0.1:${lead.port}, because the other node is preferred`).length, 2);
});
