// @isolation shared
/** A client's close arrives behind its input, so a node must read all that `CLIENT PAUSE` holds to notice it. */
import assert from 'node:assert/strict';
import { connect } from 'node:net';
import { longTest } from '../../src/sim/effort.ts';
import { startNodes } from '../harness/start.ts';
import { eventually } from '../harness/waiting.ts';

const VALUE = 'x'.repeat(1_000_000);
/** This is more than a waiting client may usually buffer, together with what the sockets hold. */
const PUSHES = `*3\r\n$5\r\nRPUSH\r\n$4\r\nlist\r\n$${VALUE.length}\r\n${VALUE}\r\n`.repeat(24);

longTest('the paused writes of a client that has closed do not run, however many they are', async (t) => {
  const { nodes } = await startNodes(t, { count: 3 });
  await nodes[0].call('RPUSH', 'list', 'first');
  const slot = Number(await nodes[0].call('CLUSTER', 'KEYSLOT', 'list'));
  const ranges = (await nodes[0].call('CLUSTER', 'SLOTS')) as [number, number, [string, number]][];
  const [, , [, port]] = ranges.find(([first, last]) => first <= slot && slot <= last)!;
  const coordinator = nodes.find((node) => node.port === port)!;
  for (const at of nodes) {
    await coordinator.call('CLIENT', 'PAUSE', 600_000, 'WRITE');
    const socket = connect(at.port, '127.0.0.1').on('error', () => {});
    socket.resume().end(PUSHES);
    try {
      await eventually(async () => assert.ok(socket.closed, 'the node has not noticed the close'));
    } finally {
      socket.destroy();
      await coordinator.call('CLIENT', 'UNPAUSE');
    }
    assert.equal(await at.call('RPUSH', 'list', 'next'), 2 + nodes.indexOf(at));
  }
});
