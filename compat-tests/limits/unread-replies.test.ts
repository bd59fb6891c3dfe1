// @isolation shared
/** Clients that do not read their replies, on real sockets: nobody waits for ever, and nothing grows uncounted. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { cases, longTest, scaledTest } from '../../src/sim/effort.ts';
import { HOST } from '../harness/clients.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { arrival, eventually } from '../harness/waiting.ts';

const PAGE = 'x'.repeat(100_000);
const PAIR = Buffer.concat([encodeCommand(['GET', 'page']), encodeCommand(['SET', 'copy', PAGE])]);
const REPLIES = `$${PAGE.length}\r\n${PAGE}\r\n+OK\r\n`;
/** So many pairs exceed the 8 MB of unread replies, and what the system buffers in both directions. */
const PAIRS = 300;
const pairs = (count = PAIRS) => Buffer.alloc(count * PAIR.length, PAIR);

async function stalled(scope: Scope, port: number): Promise<Socket> {
  const socket = connect({ host: HOST, port, allowHalfOpen: true }).pause();
  socket.on('error', () => {});
  atEnd(scope, () => void socket.destroy());
  await once(socket, 'connect');
  return socket;
}

/** Resolves when the system has taken all bytes, or with the error that has ended the connection. */
const written = (socket: Socket, bytes: Buffer) =>
  arrival('the end of the write', new Promise<Error | null | undefined>((resolve) => socket.write(bytes, resolve)));

async function readToEnd(socket: Socket): Promise<Buffer> {
  const chunks: Buffer[] = [];
  socket.on('data', (chunk: Buffer) => chunks.push(chunk)).resume();
  await arrival('the end of the replies', once(socket, 'end'));
  return Buffer.concat(chunks);
}

for (const count of cases([1], [3]))
  scaledTest(`a client may write a large pipeline and half-close before it reads, with ${count} nodes`, async (t) => {
    const node = count === 1 ? await startNode(t) : (await startNodes(t, { count })).nodes[0];
    await node.call('SET', 'page', PAGE);
    const socket = await stalled(t, node.port);
    assert.ifError(await written(socket, pairs()));
    socket.end();
    assert.ok((await readToEnd(socket)).equals(Buffer.alloc(PAIRS * REPLIES.length, REPLIES)));
  });

longTest('a blocked client may write a large pipeline behind its blocking command', async (t) => {
  const node = await startNode(t);
  const socket = await stalled(t, node.port);
  const commands = Buffer.concat([encodeCommand(['BLPOP', 'jobs', '0']), pairs(), encodeCommand(['QUIT'])]);
  assert.ifError(await written(socket, commands));
  await node.call('RPUSH', 'jobs', 'a');
  const replies = `*2\r\n$4\r\njobs\r\n$1\r\na\r\n${'$-1\r\n+OK\r\n'.repeat(PAIRS)}+OK\r\n`;
  assert.equal((await readToEnd(socket)).toString(), replies);
});

longTest('what a client has sent before it hangs up runs, although it has read no reply', async (t) => {
  const node = await startNode(t);
  await node.call('SET', 'page', PAGE);
  const socket = await stalled(t, node.port);
  const commands = Buffer.concat([pairs(), encodeCommand(['SET', 'last', 'yes'])]);
  assert.ifError(await written(socket, commands));
  await eventually(async () =>
    assert.match(String(await node.call('CLIENT', 'LIST')), RegExp(`net-in=${commands.length} `)),
  );
  socket.destroy();
  await eventually(async () => assert.equal(await node.call('GET', 'last'), 'yes'));
});

for (const limit of ['client-query-buffer-limit', 'maxmemory-clients'])
  longTest(`a pipeline beyond ${limit} ends its connection`, async (t) => {
    const node = await startNode(t, { directives: { [limit]: '16mb' } });
    await node.call('SET', 'page', PAGE);
    const socket = await stalled(t, node.port);
    assert.ok(await written(socket, pairs(2 * PAIRS)), 'the write fails');
    const stats = await node.info('stats');
    assert.equal(
      Number(stats.get('client_query_buffer_limit_disconnections')) + Number(stats.get('evicted_clients')),
      1,
    );
  });
