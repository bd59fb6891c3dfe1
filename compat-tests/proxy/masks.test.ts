// @isolation shared
/** Behind `gramme proxy`, a node that presents itself as a cluster answers as a single Redis does. */
import assert from 'node:assert/strict';
import { longTest } from '../../src/sim/effort.ts';
import { HOST } from '../harness/clients.ts';
import { RawConnection } from '../harness/raw-connection.ts';
import { noReference, startReference } from '../harness/releases.ts';
import { startNode } from '../harness/start.ts';
import { startProxy } from './proxy.ts';

const LINES = [
  ...['CLUSTER', 'CLUSTER nothing', 'SENTINEL', 'sentinel get-master-addr-by-name m', `SENTINEL ${'x'.repeat(200)} y`],
  ...['READONLY', 'READWRITE', 'ASKING', 'ASKING x', 'ROLE', 'INFO cluster'],
  ...['MULTI', 'CLUSTER SLOTS', 'INFO cluster', 'READONLY', 'ROLE', 'EXEC'],
  ...['MULTI', 'SENTINEL masters', 'EXEC', 'MULTI', 'CLUSTER KEYSLOT', 'EXEC'],
];

longTest('the proxy hides the cluster', { skip: noReference }, async (t) => {
  const directives = { 'cluster-enabled': true, 'cluster-redirects': true };
  const [node, redis] = await Promise.all([startNode(t, { directives }), startReference(t)]);
  const proxy = await startProxy(t, [node]);
  const [ours, theirs] = [await proxy.connect(), await RawConnection.connect(HOST, redis.port)];
  t.after(() => theirs.close());
  const subcommands = (await redis.call('COMMAND', 'LIST', 'FILTERBY', 'PATTERN', 'cluster|*')) as string[];
  assert.ok(subcommands.length > 20);
  const calls = subcommands.flatMap((name) => [0, 1, 2, 3].map((n) => name.replace('|', ' ') + ' 1'.repeat(n)));
  for (const protocol of ['2', '3']) {
    await theirs.send(['HELLO', protocol]);
    assert.match(
      await ours.send(['HELLO', protocol]),
      /\r\nmode\r\n\$10\r\nstandalone\r\n\$4\r\nrole\r\n\$6\r\nmaster/,
    );
    assert.match(await ours.send(['INFO']), /\nredis_mode:standalone\r.*\nrole:master\r.*\ncluster_enabled:0\r\n\r\n/s);
    const differences = [];
    for (const line of [...LINES, ...calls]) {
      const [actual, expected] = await Promise.all([ours, theirs].map((client) => client.send(line.split(' '))));
      if (actual !== expected) differences.push({ line, actual, expected });
    }
    assert.deepEqual(differences, []);
  }
  assert.deepEqual(
    [...(await node.info('commandstats')).keys()].filter((name) => name.includes('cluster')),
    [],
  );
});
