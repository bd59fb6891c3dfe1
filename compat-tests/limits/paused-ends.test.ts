// @isolation shared
/**
 * The ends of a connection that the node is not reading, on real sockets. The node then learns of the end only when it
 * writes, or when it reads again. `src/sim/scenarios/connections/ends.test.ts` has the whole matrix.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { longTest } from '../../src/sim/effort.ts';
import { Certificates, noOpenssl } from '../harness/certificates.ts';
import { HOST } from '../harness/clients.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import type { TestNode } from '../harness/node.ts';
import { freePort } from '../harness/ports.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { startNode } from '../harness/start.ts';
import { arrival, eventually } from '../harness/waiting.ts';

const SLOW_SCRIPT = 'local e = os.clock() + 0.02 while os.clock() < e do end';
const times = (count: number, words: string[]) => Buffer.concat(Array(count).fill(encodeCommand(words)));
const lineOf = async (node: TestNode) => /.*name=leaver.*/.exec(String(await node.call('CLIENT', 'LIST')))?.[0];

/** Each function sends commands, and resolves when the node has stopped reading because of them. */
const WAITS: Record<string, (socket: Socket, node: TestNode) => Promise<unknown>> = {
  async 'its client to read'(socket, node) {
    await node.call('SET', 'page', 'x'.repeat(1_000_000));
    socket.pause().write(times(40, ['GET', 'page']));
    await eventually(async () => assert.match((await lineOf(node))!, / events=w /));
  },
  'its next turn'(socket) {
    socket.write(times(25, ['EVAL', SLOW_SCRIPT, '0']));
    return once(socket, 'data');
  },
};

/** For each end, the function that causes it, and the value that the write in the unread socket leaves. */
const ENDS: Record<string, [(socket: Socket) => void, string | null]> = {
  'a half-close': [(socket) => socket.end().resume(), '1'],
  'a FIN and then a reset': [(socket) => socket.end(() => socket.destroy()), '1'],
  'a reset': [(socket) => socket.resetAndDestroy(), null],
};

async function play(t: Scope, node: TestNode, socket: Socket, wait: string, end: string): Promise<void> {
  const [cause, value] = ENDS[end];
  atEnd(t, () => void socket.destroy());
  socket.on('error', () => {}).write(encodeCommand(['CLIENT', 'SETNAME', 'leaver']));
  await arrival('the reply', once(socket, 'data'));
  await arrival('the wait', WAITS[wait](socket, node));
  await new Promise((resolve) => socket.write(encodeCommand(['INCR', 'unread']), resolve));
  cause(socket);
  await eventually(async () => assert.equal(await lineOf(node), undefined));
  assert.equal(await node.call('GET', 'unread'), value);
}

for (const wait of Object.keys(WAITS)) {
  for (const [end, [, value]] of Object.entries(ENDS))
    longTest(`an unread write ${value ? 'runs' : 'never runs'} after ${end}, behind a wait for ${wait}`, async (t) => {
      const node = await startNode(t);
      await play(t, node, connect({ host: HOST, port: node.port, allowHalfOpen: true }), wait, end);
    });

  longTest(
    `with TLS too it runs after a FIN and a reset, behind a wait for ${wait}`,
    { skip: noOpenssl },
    async (t) => {
      const certificates = new Certificates(temporaryDirectory(t));
      certificates.make('node');
      const files = { 'tls-cert-file': certificates.file('node.crt'), 'tls-key-file': certificates.file('node.key') };
      const port = await freePort();
      const node = await startNode(t, { directives: { ...files, 'tls-port': port, 'tls-auth-clients': 'no' } });
      await play(t, node, connectTls({ host: HOST, port, rejectUnauthorized: false }), wait, 'a FIN and then a reset');
    },
  );
}
