// @isolation shared
// When a cluster does not form, operators and clients see the cause in one line.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { start as embed } from '../../src/index.ts';
import { freshDirectory, killLeftovers, launch, type Server, sleep, start } from '../durability/server.ts';
import { freePort } from '../harness/ports.ts';
import { RawConnection } from '../harness/raw-connection.ts';

const TOOL = fileURLToPath(new URL('../../bin/gramme', import.meta.url));
const timeout = 60_000;
const WAIT_MS = 20_000;
const JOINING = ['--cluster-auto-join', 'yes', '--cluster-secret', 's', '--cluster-partitions', '64'];

after(killLeftovers);

async function said(server: Server, what: RegExp): Promise<void> {
  for (const end = Date.now() + WAIT_MS; !what.test(server.output); await sleep(10))
    assert.ok(Date.now() < end, `it never said ${what}:\n${server.output}`);
}

test('a node that waits for its cluster says so, to clients and in its log', { timeout }, async () => {
  const [own, nobody] = [await freePort(), await freePort()];
  const seeds = ['--cluster-seeds', `127.0.0.1:${nobody}`, '--cluster-port', String(own)];
  const server = await launch(freshDirectory(), ...JOINING, ...seeds);
  await said(server, /cluster bus is open/);
  const client = await RawConnection.connect('127.0.0.1', server.port);
  const waiting = '-LOADING Gramme is waiting to join its cluster\r\n';
  assert.match(await client.send(['INFO', 'persistence']), /\r\nloading:1\r\n/);
  assert.equal(await client.send(['PING']), waiting);
  for (const command of [['SET', 'k', 'v'], ['DBSIZE'], ['SCAN', '0'], ['KEYS', '*'], ['RANDOMKEY'], ['FLUSHALL']])
    assert.equal(await client.send(command), waiting, command[0]);
  await said(
    server,
    new RegExp(`waiting to join a cluster: seeds can't be reached: 127.0.0.1:${nobody}: .*ECONNREFUSED`),
  );

  const seed = await start(freshDirectory(), ...JOINING, '--cluster-port', String(nobody));
  await server.ready();
  assert.match(await client.send(['INFO', 'persistence']), /\r\nloading:0\r\n/);
  assert.equal(await client.send(['PING']), '+PONG\r\n');
  assert.equal(await client.send(['SET', 'k', 'v']), '+OK\r\n');
  await client.close();
  assert.equal(await server.stop(), 0);
  assert.equal(await seed.stop(), 0);
});

test('the log says so when a seed is a port for clients', { timeout }, async () => {
  const seed = await start(freshDirectory(), ...JOINING, '--cluster-port', String(await freePort()));
  const seeds = ['--cluster-seeds', `127.0.0.1:${seed.port}`, '--cluster-port', String(await freePort())];
  const server = await launch(freshDirectory(), ...JOINING, ...seeds);
  await said(
    server,
    /no link with 127\.0\.0\.1:\d+: it refuses: that is its port for clients; seeds name that of the cluster bus/,
  );
  await server.kill();
  await seed.kill();
});

test('gramme local names the port that is taken, and leaves nothing behind', { timeout }, async () => {
  const port = (await freePort(3)) + 2;
  const taken = createServer().listen(port, '127.0.0.1');
  await once(taken, 'listening');
  const args = [TOOL, 'local', '3', '--port', String(port - 2), '--dir', freshDirectory(), '--partitions', '16'];
  const child = spawn(process.execPath, args, { stdio: ['ignore', 'pipe', 'pipe'] });
  let errors = '';
  child.stderr.on('data', (text) => {
    errors += text;
  });
  const code = await new Promise((resolve) => child.once('close', resolve));
  assert.match(
    errors,
    new RegExp(`^gramme: node 3 could not start: can't listen on 127.0.0.1:${port}: .*EADDRINUSE`, 'm'),
  );
  assert.equal(code, 1);
  taken.close();
});

test('nodes present themselves as a Redis Cluster only when configured to', { timeout }, async (t) => {
  for (const [enabled, mode, field] of [
    ['no', 'standalone', '0'],
    ['yes', 'cluster', '1'],
  ]) {
    const server = await embed({ 'cluster-auto-join': true, 'cluster-secret': 's', 'cluster-enabled': enabled });
    t.after(() => server.stop());
    const client = await RawConnection.connect('127.0.0.1', server.port);
    assert.match(await client.send(['INFO']), new RegExp(`redis_mode:${mode}\r\n[^]*cluster_enabled:${field}\r\n`));
    assert.match(await client.send(['HELLO']), new RegExp(`mode\r\n\\$\\d+\r\n${mode}\r\n`));
    // the ring is shown in any case
    assert.match(await client.send(['CLUSTER', 'INFO']), /cluster_state:ok/);
    await client.close();
  }
});
