// Two web servers send messages to each other's browsers: socket.io with its Redis adapter, which uses pub/sub and
// counts the servers by PUBSUB NUMSUB.

import assert from 'node:assert/strict';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { createAdapter } from '@socket.io/redis-adapter';
import { Redis } from 'ioredis';
import { Server } from 'socket.io';
import { io, type Socket } from 'socket.io-client';
import { tieredTest } from '../../../src/sim/effort.ts';
import { arrival, DEADLINE_MS } from '../../harness/waiting.ts';
import { onEveryServer, type Target } from './targets.ts';

/** A server with a browser that is connected to it. */
async function site(address: { host: string; port: number }, room: string) {
  const clients = [new Redis(address), new Redis(address)];
  const http = createServer();
  const server = new Server(http, { adapter: createAdapter(clients[0], clients[1], { requestsTimeout: DEADLINE_MS }) });
  // the adapter does not wait for its subscriptions, so this does
  await clients[1].ping();
  server.on('connection', (socket) => {
    socket.join(room);
    socket.on('say', (text: string, done: () => void) => {
      server.emit('said', text);
      done();
    });
  });
  await new Promise<void>((resolve) => http.listen(0, '127.0.0.1', resolve));
  const browser = io(`http://127.0.0.1:${(http.address() as AddressInfo).port}`, { transports: ['websocket'] });
  await new Promise<void>((resolve) => browser.once('connect', resolve));
  const close = async () => {
    browser.close();
    await server.close();
    // the adapter does not wait for its last commands
    for (const client of clients) await client.quit();
  };
  return { server, browser, close };
}

const heard = (browser: Socket, event: string) =>
  arrival(`the event ${event}`, new Promise<unknown>((resolve) => browser.once(event, resolve)));

onEveryServer('socket.io', (target: Target) => {
  tieredTest('two servers reach all browsers, a room, and each other', async () => {
    const sites = [await site(target, 'readers'), await site(target.others[0], 'writers')];
    const [here, there] = sites;
    try {
      const both = [heard(here.browser, 'said'), heard(there.browser, 'said')];
      await new Promise<void>((resolve) => here.browser.emit('say', 'hello', resolve));
      assert.deepEqual(await Promise.all(both), ['hello', 'hello']);

      const first = heard(there.browser, 'news');
      here.server.to('readers').emit('news', 'for readers');
      here.server.to('writers').emit('news', 'for writers');
      assert.equal(await first, 'for writers');

      const sockets = await here.server.fetchSockets();
      assert.deepEqual(sockets.map((s) => s.id).sort(), [here.browser.id, there.browser.id].sort());

      there.server.on('ping', (answer: (n: number) => void) => answer(42));
      assert.deepEqual(await here.server.serverSideEmitWithAck('ping'), [42]);
    } finally {
      for (const each of sites) await each.close();
    }
  });
});
