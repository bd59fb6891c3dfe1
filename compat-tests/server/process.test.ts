// @isolation shared
// Signals, logs that can't be written, and a low limit on open files. The servers are real processes, each with its own
// directory.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { until } from '../../src/sim/world/until.ts';
import { freshDirectory, killLeftovers, launch, Server, start } from '../durability/server.ts';
import { freePort } from '../harness/ports.ts';
import { RawConnection } from '../harness/raw-connection.ts';

const SERVER = fileURLToPath(new URL('../../bin/gramme-server', import.meta.url));
const timeout = 60_000;

after(killLeftovers);

async function ask(port: number, ...command: string[]): Promise<string> {
  const connection = await RawConnection.connect('127.0.0.1', port);
  const reply = await connection.send(command);
  await connection.close();
  return reply;
}

const linesOf = (file: string) =>
  existsSync(file)
    ? readFileSync(file, 'utf8')
        .split('\n')
        .filter((line) => line !== '')
        .map((line) => JSON.parse(line) as { msg: string; error?: string; lines?: number })
    : [];

test('SIGHUP reopens the log file', { timeout }, async () => {
  const directory = freshDirectory();
  const log = join(directory, 'gramme.log');
  const server = await launch(directory, '--logfile', log);
  await until('ready', () => linesOf(log).some(({ msg }) => msg === 'Ready to accept connections'));
  renameSync(log, `${log}.1`);
  server.child.kill('SIGHUP');
  await until('a new log file', () => existsSync(log));
  assert.equal(await ask(server.port, 'PING'), '+PONG\r\n');
  // a program that rotates logs need not send a signal
  renameSync(log, `${log}.2`);
  assert.equal(await server.stop(), 0);
  assert.match(linesOf(log).at(-1)!.msg, /bye$/);
  assert.ok(!linesOf(`${log}.1`).some(({ msg }) => /bye$/.test(msg)));
});

test('a server survives a log that cannot be written, and reports it when it can write again', {
  timeout,
}, async () => {
  const directory = freshDirectory();
  const log = join(directory, 'gramme.log');
  // writes to this device fail as on a full disk
  symlinkSync('/dev/full', log);
  const server = await launch(directory, '--logfile', log);
  await until('the errors say so', () => /log can't be written: ENOSPC/.test(server.output));
  await until('it serves', () => existsSync(join(directory, 'journal.db')));
  rmSync(log);
  server.child.kill('SIGHUP');
  await until('a log file', () => existsSync(log));
  assert.equal(await server.stop(), 0);
  const [first, ...rest] = linesOf(log);
  assert.equal(first.msg, 'lines of this log were lost');
  assert.match(first.error!, /ENOSPC/);
  assert.ok(first.lines! >= 1);
  assert.match(rest.at(-1)!.msg, /bye$/);
});

test('a server survives when nobody reads its log', { timeout }, async () => {
  const server = await start(freshDirectory());
  for (const stream of [server.child.stdout, server.child.stderr]) stream?.destroy();
  assert.equal(await ask(server.port, 'CONFIG', 'SET', 'loglevel', 'debug'), '+OK\r\n');
  server.child.kill('SIGHUP');
  assert.equal(await ask(server.port, 'SET', 'k', 'v'), '+OK\r\n');
  assert.equal(await server.stop(), 0);
});

test('the pidfile exists while the server runs', { timeout }, async () => {
  const directory = freshDirectory();
  const server = await start(directory, '--pidfile', 'gramme.pid');
  const file = join(directory, 'gramme.pid');
  await until('a pidfile', () => existsSync(file));
  assert.equal(readFileSync(file, 'latin1'), `${server.pid}\n`);
  assert.equal(await server.stop(), 0);
  assert.ok(!existsSync(file));
});

test('a server that is stopped during its start ends cleanly and loses nothing', { timeout }, async () => {
  const directory = freshDirectory();
  const first = await start(directory, '--appendfsync', 'always');
  assert.equal(await ask(first.port, 'SET', 'k', 'v'), '+OK\r\n');
  await first.kill();
  for (const signal of ['SIGTERM', 'SIGINT'] as const) {
    const starting = await launch(directory);
    // the server has locked the directory and is about to open the data
    await until('a start', () => readFileSync(join(directory, 'gramme.lock'), 'latin1') === String(starting.pid));
    starting.child.kill(signal);
    assert.equal(await starting.ended, 0, starting.output);
  }
  const last = await start(directory);
  assert.equal(await ask(last.port, 'GET', 'k'), '$1\r\nv\r\n');
  assert.equal(await last.stop(), 0);
});

test('a node that waits for its cluster can be stopped', { timeout }, async () => {
  const nobody = await freePort();
  const server = await launch(freshDirectory(), '--cluster-seeds', `127.0.0.1:${nobody}`);
  await until('the bus', () => /cluster bus is open/.test(server.output));
  assert.equal(await server.stop(), 0, server.output);
});

test('idle clients do not use up the open files that the data needs', { timeout }, async () => {
  const port = await freePort();
  const args = ['--port', String(port), '--dir', freshDirectory()];
  const limited = `ulimit -n 256; exec "$0" "$@"`;
  const server = await new Server('sh', ['-c', limited, process.execPath, SERVER, ...args], port).ready();
  assert.match(server.output, /You requested maxclients of 10000 requiring at least 10096 max file descriptors/);
  assert.match(server.output, /maxclients has been reduced to 160 to compensate for low ulimit/);
  const admin = await RawConnection.connect('127.0.0.1', port);
  const idle: Socket[] = [];
  let refused = 0;
  for (let i = 0; i < 300; i++) {
    const socket = connect({ host: '127.0.0.1', port });
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      if (String(bytes) === '-ERR max number of clients reached\r\n') refused++;
    });
    idle.push(socket);
  }
  await until('too many are refused', () => refused === 300 - 159);
  // a value that is long enough for a file of the journal's own
  const long = 'x'.repeat(1_000_000);
  for (let i = 0; i < 20; i++) assert.equal(await admin.send(['SET', `k${i}`, long]), '+OK\r\n');
  assert.equal(await admin.send(['CONFIG', 'SET', 'appendfsync', 'always']), '+OK\r\n');
  assert.equal(await admin.send(['SET', 'k', 'v']), '+OK\r\n');
  for (const socket of idle) socket.destroy();
  await admin.close();
  assert.equal(await server.stop(), 0);
});

test('data is kept in ./data, or where 0.1.0 or 0.2.0 has left it', { timeout }, async () => {
  const startIn = async (cwd: string) => {
    const port = await freePort();
    const child = spawn(SERVER, ['--port', String(port)], { cwd, stdio: ['ignore', 'pipe', 'inherit'] });
    for await (const chunk of child.stdout) if (String(chunk).includes('Ready to accept')) break;
    const size = await ask(port, 'DBSIZE');
    await ask(port, 'SET', 'key', 'value');
    child.kill('SIGTERM');
    await once(child, 'exit');
    return size;
  };
  const fresh = freshDirectory();
  assert.equal(await startIn(fresh), ':0\r\n');
  assert.ok(existsSync(join(fresh, 'data', 'node.db')));
  assert.equal(await startIn(fresh), ':1\r\n');
  assert.equal(await startIn(join(fresh, 'data')), ':1\r\n');
  assert.ok(!existsSync(join(fresh, 'data', 'data')));
});
