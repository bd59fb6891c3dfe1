// @isolation shared
/** A copy that can't be completed ends with 1: a server has fallen silent, or does not show its libraries. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as fs from 'node:fs';
import * as net from 'node:net';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { ToolConnection, unlessSilent } from '../../src/cli/client/connection.ts';
import { test } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { noRedis } from '../harness/releases.ts';
import { startNode, startRedis } from '../harness/start.ts';
import { fails, succeeds } from '../harness/tool-here.ts';
import { follow, PROMPT, say } from './support.ts';

const SILENT_MS = 50;

/** Starts a server that never replies. For its clients a minute of silence passes in `SILENT_MS`. */
async function startHasty(t: TestContext) {
  const server = net.createServer({ noDelay: true }, (socket) => socket.on('error', () => {}).resume());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const { port } = server.address() as net.AddressInfo;
  const { setTimeout } = net.Socket.prototype;
  t.mock.method(net.Socket.prototype, 'setTimeout', function (this: net.Socket, ms: number) {
    return setTimeout.call(this, this.remotePort === port && ms === 60_000 ? SILENT_MS : ms);
  });
  return { server, port };
}

test('the tool gives up on a server that is silent', async (t) => {
  const { port } = await startHasty(t);
  const [silent, live] = [`redis://127.0.0.1:${port}`, await startNode(t)];
  const directory = freshDirectory();
  const why = new RegExp(`gramme: 127.0.0.1:${port} has not responded for 60 s`);
  await fails(why, 'export', join(directory, 'dump.rdb'), '-u', silent);
  assert.deepEqual(fs.readdirSync(directory), []);
  await fails(why, 'restore', directory, '-u', silent);
  await fails(why, 'import', silent, ...live.at);
  await fails(why, 'import', live.url, '-u', silent);
  await fails(why, 'compare', live.url, silent);
});

test('a server that is idle or slow is not silent', async (t) => {
  const { server, port } = await startHasty(t);
  await unlessSilent(async () => {
    const [[socket], connection] = await Promise.all([
      once(server, 'connection'),
      ToolConnection.to({ host: '127.0.0.1', port, isSecure: false }, undefined, 0),
    ]);
    t.after(() => connection.drop());
    await sleep(2 * SILENT_MS);
    const reply = connection.call('PING');
    // Timers run in order, so even on a stalled machine the next byte is written before the timeout.
    for (const byte of `+${'a'.repeat(30)}\r\n`) {
      socket.write(byte);
      await sleep(SILENT_MS / 10);
    }
    assert.equal(await reply, 'a'.repeat(30));
  });
});

test('libraries that the user may not list are a failure, and the keys are copied', { skip: noRedis }, async (t) => {
  const [source, target] = await Promise.all([startRedis(t, { directives: PROMPT }), startNode(t)]);
  await say(source, 'SET k 1; ACL SETUSER default -function');
  const why = /the libraries of functions are left out: NOPERM/;
  await fails(why, 'import', source.url, '--scan', ...target.at);
  assert.equal(await target.call('GET', 'k'), '1');
  await fails(why, 'export', join(freshDirectory(), 'dump.rdb'), ...source.at);
  // A replica gets the libraries with the snapshot.
  await succeeds('import', source.url, '--replace', ...target.at);

  const tool = follow(t, source, target, '--scan', '--replace');
  await tool.printed('up to date');
  tool.signal('SIGINT');
  const { code, output } = await tool.exited();
  assert.match(output, why);
  assert.equal(code, 1);
});

test('a replica that has lost its primary is no complete source', { skip: noRedis }, async (t) => {
  const [source, target] = await Promise.all([startRedis(t), startNode(t)]);
  await say(source, `SET k 1; REPLICAOF 127.0.0.1 ${await freePort()}`);
  const why = /has lost the link to its primary/;
  for (const way of [[], ['--scan']]) await fails(why, 'import', source.url, '--replace', ...way, ...target.at);
  await fails(why, 'export', join(freshDirectory(), 'dump.rdb'), ...source.at);
});
