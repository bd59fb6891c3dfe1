// @isolation process
/** The commands that concern a cluster use another node of `GRAMME_NODES`, and those that concern one node never do. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { longTest, test } from '../../src/sim/effort.ts';
import { temporaryDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { atEnd } from '../harness/scope.ts';
import { startNode, startNodes } from '../harness/start.ts';
import { runHere } from '../harness/tool-here.ts';
import { onDisk } from './support.ts';

const at = (port: number) => `127.0.0.1:${port}`;

function logIn(urlPort: number, listedPorts: readonly number[]): void {
  process.env['GRAMME_URL'] = `redis://${at(urlPort)}`;
  process.env['GRAMME_NODES'] = listedPorts.map(at).join();
}

test('with the first node down, only the commands on the cluster move', async (t) => {
  const directives = { ...onDisk(), 'cluster-port': await freePort() };
  const [dead, node, folder] = [await freePort(), await startNode(t, { directives }), temporaryDirectory(t)];
  const other = await startNode(t);
  logIn(dead, [node.port, dead]);
  const moved = new RegExp(`^gramme: ${at(node.port)} has answered in place of ${at(dead)} \\(.*ECONNREFUSED`);
  for (const args of [
    ['status', '--json'],
    ['explain', 'key'],
    ['top', '--seconds', '0', '--scan', '0'],
    ['plan'],
    ['commit'],
    ['repair'],
    ['group', 'add', 'locks', 'lock:', '--dry-run'],
    ['backup', join(folder, 'all')],
    ['export', join(folder, 'dump.rdb')],
    ['import', join(folder, 'dump.rdb')],
    ['import', `redis://${at(dead)}`, '--scan', '--url', other.url],
    ['compare', `redis://${at(dead)}`, other.url],
    ['compare', other.url, `redis://${at(dead)}`],
  ]) {
    const { code, out, err } = await runHere(...args);
    assert.equal(code, 0, `${args[0]}: ${err}`);
    assert.match(err, moved, args[0]);
    assert.doesNotMatch(out + err.replace(/.*/, ''), /ECONNREFUSED|has answered/, args[0]);
  }
  for (const args of [
    ['ping'],
    ['may-stop'],
    ['leave'],
    ['backup', join(folder, 'one'), '--node'],
    ['status', '--host', '127.0.0.1'],
    ['status', '--port', String(dead)],
    ['status', '--url', `redis://${at(dead)}`],
    ['status', `redis://${at(dead)}`],
  ]) {
    const { code, err } = await runHere(...args);
    assert.deepEqual([code, err.startsWith(`gramme: can't connect to ${at(dead)}`)], [1, true], args.join(' '));
  }
});

test("a list without the URL's node is of another cluster, and a list of dead nodes gives each reason", async (t) => {
  const [first, second, node] = [await freePort(), await freePort(), await startNode(t)];
  logIn(first, [second, node.port]);
  assert.match((await runHere('status')).err, /^gramme: can't connect/);
  logIn(first, [first, second]);
  assert.match((await runHere('status')).err, new RegExp(`no node .*\n  ${at(first)} .*\n  ${at(second)} .*REFUSED`));
  logIn(node.port, [first, node.port]);
  const { code, out, err } = await runHere('status');
  assert.deepEqual([code, err], [0, '']);
  assert.match(out, /^all is well\n[\s\S]*\nverdict +all is well\n$/);
  process.env['GRAMME_NODES'] = 'redis://:secret@a:1';
  assert.equal((await runHere('status')).err, 'gramme: entry 1 of GRAMME_NODES is not of the form host:port\n');
});

longTest('a first node that is frozen or cut off is passed over', async (t) => {
  const [frozen, cluster] = [await freePort(), await startNodes(t, { count: 3 })];
  const silent = createServer((socket) => socket.on('error', () => {}).resume()).listen(frozen, '127.0.0.1');
  await once(silent, 'listening');
  atEnd(t, () => void silent.close());
  await cluster.cut([cluster.node(0)]);
  await cluster.settled();
  logIn(frozen, [frozen, ...cluster.ports]);
  const { out, err } = await runHere('status');
  assert.ok(err.startsWith(`gramme: ${at(cluster.ports[1])} has answered in place of ${at(frozen)} (no answer`), err);
  assert.match(out, /^not all is well: .* don't reach each other/);
});
