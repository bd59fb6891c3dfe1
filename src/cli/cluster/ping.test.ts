// @isolation shared @quick
import assert from 'node:assert/strict';
import { type AddressInfo, createServer } from 'node:net';
import { test } from 'node:test';
import { whyNotReady } from '../client/node-fitness.ts';
import { ping } from './ping.ts';

test('a server is ready only if it says so', () => {
  assert.equal(whyNotReady({ loading: '0', ready: '1' }), null);
  assert.equal(whyNotReady({ loading: '0', ready: '0', not_ready: 'fetching' }), 'fetching');
  assert.equal(whyNotReady({ loading: '0' }), 'it gives no reason');
});

test('ping --ready fails with the reason', async () => {
  const info = 'loading:0\r\nready:0\r\nnot_ready:it fetches 3 partitions\r\n';
  const server = createServer((socket) => socket.once('data', () => socket.end(`$${info.length}\r\n${info}\r\n`)));
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const port = String((server.address() as AddressInfo).port);
  try {
    await assert.rejects(ping({ host: '127.0.0.1', port, ready: true }), /not ready: it fetches 3 partitions$/);
  } finally {
    server.close();
  }
});
