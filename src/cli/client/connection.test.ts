// @isolation shared @quick
import assert from 'node:assert/strict';
import { once } from 'node:events';
import * as net from 'node:net';
import { test } from 'node:test';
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
  const connection = await ToolConnection.open('127.0.0.1', port, undefined, 0, true);
  t.after(() => {
    connection.close();
    server.close();
  });
  const heard: Reply[] = [];
  connection.onMessage = (message) => heard.push(message);
  assert.deepEqual(await connection.call('PING'), ['pong', '']);
  assert.deepEqual(heard, [['message', 'c', 'text']]);
});
