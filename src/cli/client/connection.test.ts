// @isolation shared @quick
import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as net from 'node:net';
import { type TestContext, test } from 'node:test';
import { type Reply, ToolConnection } from './connection.ts';

test('a message between a command and its reply is neither lost nor mistaken for the reply', async (t) => {
  const server = net.createServer((socket) => {
    socket.on('error', () => {});
    socket.once('data', () =>
      socket.write('*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$4\r\ntext\r\n*2\r\n$4\r\npong\r\n$0\r\n\r\n'),
    );
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as net.AddressInfo;
  const connection = await ToolConnection.to({ host: '127.0.0.1', port, isSecure: false }, undefined, 0, true);
  t.after(() => {
    connection.close();
    server.close();
  });
  const heard: Reply[] = [];
  connection.onMessage = (message) => heard.push(message);
  assert.deepEqual(await connection.call('PING'), ['pong', '']);
  assert.deepEqual(heard, [['message', 'c', 'text']]);
});

/** Connects to a server that passes each request to `onRequest`. Replies are overdue after 5 ms. */
async function watched(t: TestContext, timeoutMs: number, onRequest: (socket: net.Socket, text: string) => void) {
  const server = net.createServer((socket) => {
    socket.on('error', () => {}).on('data', (data) => onRequest(socket, String(data)));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const place = { host: '127.0.0.1', port: (server.address() as net.AddressInfo).port, isSecure: false };
  const socket = net.connect(place.port, place.host);
  t.mock.method(socket, 'setTimeout', () => net.Socket.prototype.setTimeout.call(socket, 5));
  const connection = new ToolConnection(socket, false);
  connection.dropIfFrozen(place, timeoutMs);
  t.after(() => {
    connection.drop();
    server.close();
  });
  return connection;
}

test('a command fails if its server is frozen', async (t) => {
  const connection = await watched(t, 20, () => {});
  await assert.rejects(connection.call('SLOW'), /127.0.0.1:\d+ does not respond/);
});

test('a command may take any time while its server answers pings, even with an error', async (t) => {
  let slow: net.Socket | undefined;
  let pings = 0;
  const connection = await watched(t, 60_000, (socket, text) => {
    if (text.includes('SLOW')) slow = socket;
    else socket.write('-NOAUTH Authentication required.\r\n');
    if (slow !== undefined && text.includes('PING') && ++pings === 2) slow.write('+OK\r\n');
  });
  assert.equal(await connection.call('SLOW'), 'OK');
});
