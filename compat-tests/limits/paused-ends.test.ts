// @isolation shared
/**
 * The ends of a connection that the node is not reading, on real sockets. The node then learns of the end only when it
 * writes, or when it reads again. `src/sim/scenarios/connections/ends.test.ts` has the whole matrix.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { longTest } from '../../src/sim/effort.ts';
import { HOST } from '../harness/clients.ts';
import type { TestNode } from '../harness/node.ts';
import { encodeCommand } from '../harness/raw-connection.ts';
import { atEnd } from '../harness/scope.ts';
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
  'a FIN and then a reset': [(socket) => socket.end(() => socket.destroy()), null],
  'a reset': [(socket) => socket.resetAndDestroy(), null],
};

for (const [wait, begin] of Object.entries(WAITS))
  for (const [end, [cause, value]] of Object.entries(ENDS))
    longTest(
      `an unread write ${value ? 'runs' : 'never runs'} after ${end}, while a pipeline awaits ${wait}`,
      async (t) => {
        const node = await startNode(t);
        const socket = connect({ host: HOST, port: node.port, allowHalfOpen: true }).on('error', () => {});
        atEnd(t, () => void socket.destroy());
        socket.write(encodeCommand(['CLIENT', 'SETNAME', 'leaver']));
        await arrival('the reply', once(socket, 'data'));
        await arrival('the wait', begin(socket, node));
        await new Promise((resolve) => socket.write(encodeCommand(['INCR', 'unread']), resolve));
        cause(socket);
        await eventually(async () => assert.equal(await lineOf(node), undefined));
        assert.equal(await node.call('GET', 'unread'), value);
      },
    );
