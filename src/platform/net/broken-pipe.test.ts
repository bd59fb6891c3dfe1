// @isolation shared
/** A paused connection tells an orderly close from a reset, although it learns of both only by writing. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as net from 'node:net';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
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
    onData() {},
    onDrain() {},
    onEnd: () => events.push('end'),
    onClose: () => events.push('close'),
  };
  const [socket] = await accepted;
  connection.pause();
  leave(socket);
  await once(socket, 'close');
  server.close();
  for (; !events.includes('close'); await sleep(5)) connection.write(Buffer.from('x'), 0, 1);
  return events;
}

test('a paused connection reports the end of its input only if the other end has closed in order', async () => {
  assert.deepEqual(await eventsAfter((socket) => socket.destroy()), ['end', 'close']);
  // Other systems give the same error for both.
  if (process.platform === 'linux')
    assert.deepEqual(await eventsAfter((socket) => socket.resetAndDestroy()), ['close']);
});
