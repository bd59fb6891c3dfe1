// @isolation shared
/** A paused connection learns of its end only by writing. After an orderly close it must still be read. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as net from 'node:net';
import { test } from 'node:test';
import { eventually } from '../../../compat-tests/harness/waiting.ts';
import type { Connection } from '../../ports/transport.ts';
import { TcpTransport } from './tcp.ts';

async function eventsAfter(leave: (socket: net.Socket) => void): Promise<string[]> {
  const server = net.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const accepted = once(server, 'connection');
  const { port } = server.address() as net.AddressInfo;
  const connection: Connection = await new TcpTransport().connect({ host: '127.0.0.1', port, timeoutMs: 60_000 });
  const events: string[] = [];
  connection.handler = {
    onData: (buf, start, end) => events.push(buf.latin1Slice(start, end)),
    onDrain() {},
    onEnd: () => events.push('end'),
    onClose: () => events.push('close'),
  };
  const [socket] = await accepted;
  connection.pause();
  await new Promise((resolve) => socket.write('unread', resolve));
  leave(socket);
  await once(socket, 'close');
  server.close();
  const hasFailed = () => events.length > 0 || (connection as { hasBrokenPipe?: boolean }).hasBrokenPipe;
  await eventually(() => {
    connection.write(Buffer.from('x'), 0, 1);
    assert.ok(hasFailed());
  });
  connection.resume();
  await eventually(() => assert.ok(events.includes('close')));
  return events;
}

test('a paused connection delivers its unread input only if the other end has closed in order', async () => {
  assert.deepEqual(await eventsAfter((socket) => socket.destroy()), ['unread', 'end', 'close']);
  // Other systems give the same error for both.
  if (process.platform === 'linux')
    assert.deepEqual(await eventsAfter((socket) => socket.resetAndDestroy()), ['close']);
});
