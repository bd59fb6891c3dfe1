// @isolation shared
// Signals, logs that can't be written, and a low limit on open files. The servers are real processes, each with its own
// directory.

import assert from 'node:assert/strict';
import { existsSync, readFileSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { systemHost } from '../../src/platform/os/system.ts';
import { longTest, test } from '../../src/sim/effort.ts';
import { launchOn, startOn, stopCleanly } from '../durability/on-disk.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { SERVER } from '../harness/project.ts';
import { GRAMME, startNode } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const appears = (file: string) => eventually(() => assert.ok(existsSync(file), `there is no ${file}`));

const linesOf = (file: string) =>
  existsSync(file)
    ? readFileSync(file, 'utf8')
        .split('\n')
        .filter((line) => line !== '')
        .map((line) => JSON.parse(line) as { msg: string; error?: string; lines?: number })
    : [];

test('SIGHUP reopens the log file, and the pidfile exists while the server runs', async (t) => {
  const directory = temporaryDirectory(t);
  const [log, pidfile] = [join(directory, 'gramme.log'), join(directory, 'gramme.pid')];
  const server = await launchOn(t, directory, { logfile: log, pidfile: 'gramme.pid' });
  await eventually(() => assert.ok(linesOf(log).some(({ msg }) => msg === 'Ready to accept connections')));
  await eventually(() => assert.equal(readFileSync(pidfile, 'latin1'), `${server.child.pid}\n`));
  renameSync(log, `${log}.1`);
  server.child.signal('SIGHUP');
  await appears(log);
  assert.equal(await server.call('PING'), 'PONG');
  // A program that rotates logs need not send a signal.
  renameSync(log, `${log}.2`);
  await stopCleanly(server);
  assert.match(linesOf(log).at(-1)!.msg, /bye$/);
  assert.ok(!linesOf(`${log}.1`).some(({ msg }) => /bye$/.test(msg)));
  assert.ok(!existsSync(pidfile));
});

longTest('a server survives a log that cannot be written, and reports it when it can write again', async (t) => {
  const directory = temporaryDirectory(t);
  const log = join(directory, 'gramme.log');
  // Writes to this device fail as on a full disk.
  symlinkSync('/dev/full', log);
  const server = await launchOn(t, directory, { logfile: log });
  await server.child.printed("log can't be written: ENOSPC");
  await eventually(async () => assert.equal(await server.call('PING'), 'PONG'));
  rmSync(log);
  server.child.signal('SIGHUP');
  await appears(log);
  await stopCleanly(server);
  const [first, ...rest] = linesOf(log);
  assert.equal(first.msg, 'lines of this log were lost');
  assert.match(first.error!, /ENOSPC/);
  assert.ok(first.lines! >= 1);
  assert.match(rest.at(-1)!.msg, /bye$/);
});

longTest('a server survives when nobody reads its log', async (t) => {
  const server = await startOn(t, temporaryDirectory(t));
  for (const stream of [server.child.process.stdout, server.child.process.stderr]) stream?.destroy();
  assert.equal(await server.call('CONFIG', 'SET', 'loglevel', 'debug'), 'OK');
  server.child.signal('SIGHUP');
  assert.equal(await server.call('SET', 'k', 'v'), 'OK');
  await stopCleanly(server);
});

longTest('a server that is stopped during its start ends cleanly and loses nothing', async (t) => {
  const directory = temporaryDirectory(t);
  // With the default number of partitions a start takes long enough to be interrupted.
  const server = await startOn(t, directory, { appendfsync: 'always', 'cluster-partitions': undefined });
  assert.equal(await server.call('SET', 'k', 'v'), 'OK');
  for (const signal of ['SIGTERM', 'SIGINT'] as const) {
    await server.relaunch();
    // The server has locked the directory and is about to open the data.
    const lock = join(directory, 'gramme.lock');
    await eventually(() => assert.equal(readFileSync(lock, 'latin1'), String(server.child.pid)));
    server.child.signal(signal);
    const { code, output } = await server.child.exited();
    assert.equal(code, 0, output);
  }
  await server.restart();
  assert.equal(await server.call('GET', 'k'), 'v');
  await stopCleanly(server);
});

longTest('a node that waits for its cluster can be stopped', async (t) => {
  const server = await launchOn(t, temporaryDirectory(t), { 'cluster-seeds': `127.0.0.1:${await freePort()}` });
  await server.child.printed('cluster bus is open');
  await stopCleanly(server);
});

longTest('idle clients do not use up the open files that the data needs', async (t) => {
  const server = await startNode(t, {
    mode: 'process',
    command: ['sh', '-c', 'ulimit -n 256; exec "$0" "$@"', ...GRAMME],
  });
  assert.match(server.log, /You requested maxclients of 10000 requiring at least 10096 max file descriptors/);
  assert.match(server.log, /maxclients has been reduced to 160 to compensate for low ulimit/);
  const admin = await server.connect();
  let refused = 0;
  for (let i = 0; i < 300; i++) {
    const socket = connect({ host: server.host, port: server.port });
    t.after(() => socket.destroy());
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      if (String(bytes) === '-ERR max number of clients reached\r\n') refused++;
    });
  }
  await eventually(() => assert.equal(refused, 300 - 159));
  // The journal keeps a value of this length in a file of its own.
  const long = 'x'.repeat(1_000_000);
  for (let i = 0; i < 20; i++) assert.equal(await admin.set(`k${i}`, long), 'OK');
  assert.equal(await admin.call('CONFIG', 'SET', 'appendfsync', 'always'), 'OK');
  assert.equal(await admin.set('k', 'v'), 'OK');
  await stopCleanly(server);
});

longTest('data is kept in ./data, or where 0.1.0 or 0.2.0 has left it', async (t) => {
  const keysIn = async (cwd: string) => {
    const command = ['sh', '-c', 'cd "$0"; exec "$@"', cwd, SERVER];
    const server = await startNode(t, {
      mode: 'process',
      command,
      directives: { dir: undefined, 'cluster-partitions': 16 },
    });
    const size = await server.call('DBSIZE');
    await server.call('SET', 'key', 'value');
    await stopCleanly(server);
    return size;
  };
  const fresh = temporaryDirectory(t);
  assert.equal(await keysIn(fresh), 0);
  assert.ok(existsSync(join(fresh, 'data', 'node.db')));
  assert.equal(await keysIn(fresh), 1);
  assert.equal(await keysIn(join(fresh, 'data')), 1);
  assert.ok(!existsSync(join(fresh, 'data', 'data')));
});

longTest('the heap may take two thirds of the memory, unless the operator has set a limit', async (t) => {
  const heapMb = async (NODE_OPTIONS: string) => {
    const node = await startNode(t, { mode: 'process', command: [SERVER], env: { ...process.env, NODE_OPTIONS } });
    return Number((await node.info('memory')).get('mem_heap_limit')) / 2 ** 20;
  };
  assert.ok((await heapMb('')) >= (2 / 3) * (systemHost.totalMemoryBytes() / 2 ** 20));
  for (const option of ['--max-old-space-size=300', '--max_old_space_size=300'])
    assert.ok((await heapMb(option)) < 500);
});
