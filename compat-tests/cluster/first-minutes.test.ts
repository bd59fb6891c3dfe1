// @isolation shared
// When a cluster does not form, operators and clients see the cause in one line.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { longTest, test } from '../../src/sim/effort.ts';
import { freshDirectory, removeDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { atEnd } from '../harness/scope.ts';
import { launchNode, startNode } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';

const JOINING = { 'cluster-auto-join': true, 'cluster-secret': 's', 'cluster-partitions': 32 };

longTest('a node that waits for its cluster says so, to clients and in its log', async (t) => {
  const nobody = await freePort();
  const node = await launchNode(t, { directives: { ...JOINING, 'cluster-seeds': `127.0.0.1:${nobody}` } });
  await node.child.printed(/cluster bus is open/);
  const client = await RawConnection.connect(node.host, node.port);
  t.after(() => client.close());
  const waiting = '-LOADING Gramme is waiting to join its cluster\r\n';
  assert.match(await client.send(['INFO', 'persistence']), /\r\nloading:1\r\n/);
  assert.equal(await client.send(['PING']), waiting);
  for (const command of [['SET', 'k', 'v'], ['DBSIZE'], ['SCAN', '0'], ['KEYS', '*'], ['RANDOMKEY'], ['FLUSHALL']])
    assert.equal(await client.send(command), waiting, command[0]);
  await node.child.printed(
    new RegExp(`waiting to join a cluster: seeds can't be reached: 127.0.0.1:${nobody}: .*ECONNREFUSED`),
  );

  await startNode(t, { directives: { ...JOINING, 'cluster-port': nobody } });
  await node.ready();
  assert.match(await client.send(['INFO', 'persistence']), /\r\nloading:0\r\n/);
  assert.equal(await client.send(['PING']), '+PONG\r\n');
  assert.equal(await client.send(['SET', 'k', 'v']), '+OK\r\n');
  assert.equal(await node.terminate(), 0);
});

longTest('the log says so when a seed is a port for clients', async (t) => {
  const seed = await startNode(t, { directives: JOINING });
  const node = await launchNode(t, { directives: { ...JOINING, 'cluster-seeds': `127.0.0.1:${seed.port}` } });
  await node.child.printed(
    /no link with 127\.0\.0\.1:\d+: it refuses: that is its port for clients; seeds name that of the cluster bus/,
  );
});

longTest('gramme local names the port that is taken, and leaves nothing behind', async (t) => {
  const port = (await freePort(3)) + 2;
  const taken = createServer().listen(port, '127.0.0.1');
  t.after(() => taken.close());
  await once(taken, 'listening');
  const directory = freshDirectory();
  atEnd(t, () => removeDirectory(directory));
  const tool = launchTool(t, ['local', '3', '--port', String(port - 2), '--dir', directory, '--partitions', '16']);
  let errors = '';
  tool.process.stderr!.on('data', (text) => (errors += text));
  const { code } = await tool.exited();
  assert.match(
    errors,
    new RegExp(`^gramme: node 3 could not start: can't listen on 127.0.0.1:${port}: .*EADDRINUSE`, 'm'),
  );
  assert.equal(code, 1);
});

test('nodes present themselves as a Redis Cluster only when configured to', async (t) => {
  for (const [enabled, mode, field] of [
    ['no', 'standalone', '0'],
    ['yes', 'cluster', '1'],
  ]) {
    const node = await startNode(t, { directives: { ...JOINING, 'cluster-enabled': enabled } });
    const client = await RawConnection.connect(node.host, node.port);
    assert.match(await client.send(['INFO']), new RegExp(`redis_mode:${mode}\r\n[^]*cluster_enabled:${field}\r\n`));
    assert.match(await client.send(['HELLO']), new RegExp(`mode\r\n\\$\\d+\r\n${mode}\r\n`));
    // the ring is shown in any case
    assert.match(await client.send(['CLUSTER', 'INFO']), /cluster_state:ok/);
    await client.close();
  }
});
