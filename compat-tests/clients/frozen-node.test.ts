// @isolation shared
/** A node that wakes from a freeze drops the commands of the clients that have given up, and of no others. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { longTest } from '../../src/sim/effort.ts';
import { startNodes } from '../harness/start.ts';
import { eventually, sleep } from '../harness/waiting.ts';

longTest('a frozen node runs no command of a connection that was closed meanwhile', async (t) => {
  const cluster = await startNodes(t, { count: 3, mode: 'process' });
  const [node, other] = cluster.nodes;
  const open = async (greeting = 'PING'): Promise<Socket> => {
    const socket = connect(node.port, '127.0.0.1').on('error', () => {});
    t.after(() => socket.destroy());
    socket.write(`${greeting}\r\n`);
    await once(socket, 'data');
    return socket;
  };
  const [closed, reset, patient, idle] = [await open(), await open(), await open(), await open()];
  const muted = await open('PING\r\nCLIENT REPLY OFF');

  node.child.signal('SIGSTOP');
  await sleep(200);
  closed.end('INCR closed\r\n'.repeat(3));
  reset.write('INCR reset\r\n');
  patient.write('INCR patient\r\n');
  muted.end('INCR muted\r\n');
  idle.end('CLIENT REPLY OFF\r\nINCR idle-muted\r\n');
  connect(node.port, '127.0.0.1')
    .on('error', () => {})
    .resume()
    .end('INCR late\r\n');
  connect(node.port, '127.0.0.1')
    .on('error', () => {})
    .resume()
    .end('CLIENT REPLY OFF\r\nINCR late-muted\r\n');
  await sleep(1300);
  reset.resetAndDestroy();
  node.child.signal('SIGCONT');

  assert.equal(String((await once(patient, 'data'))[0]), ':1\r\n');
  (await open()).end('INCR afterwards\r\n');
  const served = ['patient', 'muted', 'idle-muted', 'late-muted', 'afterwards'];
  await eventually(async () => assert.deepEqual(await other.call('MGET', ...served), ['1', '1', '1', '1', '1']));
  assert.deepEqual(await other.call('MGET', 'closed', 'reset', 'late'), [null, null, null]);
  assert.match(node.log, /"commands":[45],.*has dropped the commands/);
});

longTest('nor does it run those of the hundreds of connections that wait to be accepted', async (t) => {
  const [node, other] = (await startNodes(t, { count: 3, mode: 'process' })).nodes;
  await node.call('PING');
  node.child.signal('SIGSTOP');
  await sleep(200);
  const sockets = Array.from({ length: 400 }, () => connect(node.port, '127.0.0.1').on('error', () => {}));
  t.after(() => sockets.map((socket) => socket.destroy()));
  await Promise.all(sockets.map((socket) => once(socket.end('INCR late\r\n'), 'finish')));
  await sleep(1300);
  node.child.signal('SIGCONT');
  await node.child.printed(/"commands":400,.*has dropped the commands/);
  assert.equal(await other.call('GET', 'late'), null);
});
