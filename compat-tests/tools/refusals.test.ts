// @isolation shared
/** The tool acts on the node and the database that were named, and reports no success for work that it has not done. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import RedisParser from 'redis-parser';
import { longTest, test } from '../../src/sim/effort.ts';
import { freshDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { noRedis } from '../harness/releases.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { launchNode, startNode, startNodes, startRedis } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { fails, runHere, succeeds } from '../harness/tool-here.ts';
import { eventually } from '../harness/waiting.ts';
import { PROMPT, say } from './support.ts';

test('wrong or contradictory arguments end with 2', async () => {
  const port = await freePort();
  const url = `redis://127.0.0.1:${port}`;
  const withPort = ['commit --timeout 1m', 'status --events x', 'bench --seconds x', 'repair x', 'status localhost:1'];
  for (const line of [
    ...withPort.map((words) => `${words} -p ${port}`),
    'status -p abc',
    `bench ${url}/5`,
    `bench ${url} --clients 0`,
    `local x --dir ${freshDirectory()}`,
    `leave -u redis://127.0.0.1:1 --port ${port}`,
    `leave ${url} --host localhost`,
    `leave ${url} -u ${url}/1`,
  ])
    assert.equal((await runHere(...line.split(' '))).code, 2, line);
});

test('explain reads the database of its URL, and bench fails if every command does', async (t) => {
  const node = await startNode(t);
  const redis = await node.connect();
  await redis.select(3);
  await redis.set('k', 'v');
  assert.match((await runHere('explain', 'k', '-u', `${node.url}/3`, ...node.at)).out, /^type +string$/m);
  await redis.call('ACL', 'SETUSER', 'app', 'on', '>x', '~app:*', '+@all');
  const bench = ['bench', '--seconds', '0.02', '--clients', '1', '--user', 'app', '-a', 'x', ...node.at];
  await fails(/per second +0\n.*every command has failed: NOPERM/s, ...bench);
});

longTest('a closed pipe does not turn a difference into a success', async (t) => {
  const [source, target] = [await startNode(t), await startNode(t)];
  await source.call('SET', 'only-here', '1');
  const compare = launchTool(t, ['compare', source.url, target.url]);
  compare.process.stdout!.destroy();
  const [code] = await once(compare.process, 'exit');
  assert.ok(code === 1 || code === 141, `exit code ${code}`);
});

longTest('repair names the members that it has skipped, and leave says when the node may stop', async (t) => {
  const cluster = await startNodes(t, { count: 2, directives: { 'cluster-partitions': 16 } });
  const [one, other] = cluster.nodes;
  cluster.running.cut([0], [1]);
  await cluster.running.settled();
  await fails(new RegExp(`not all replicas were compared: .*:${other.port} is out of reach`), 'repair', ...one.at);
  cluster.running.heal();
  await cluster.running.settled();
  const { out } = await runHere('leave', '--no-wait', ...other.at);
  assert.match(out, new RegExp(`^node \\w{8} at .*:${other.port} is leaving\\n.*gramme may-stop --wait`));
  await eventually(() => succeeds('may-stop', ...other.at));
  await fails(/no other member can take over/, 'leave', ...one.at);
});

longTest('repair has all members compare if there are more than N', async (t) => {
  const { nodes, running } = await startNodes(t, { count: 4, directives: { 'cluster-partitions': 16 } });
  await eventually(() => succeeds('repair', ...nodes[0].at));
  for (const node of nodes) assert.match(String(await node.call('INFO', 'commandstats')), /dynamo\|repair:calls=[1-9]/);
  running.cut([1], [2]);
  await eventually(() => fails(/not all replicas were compared/, 'repair', ...nodes[0].at));
});

longTest('leave makes no waiting node a member', async (t) => {
  const bus = await freePort();
  const common = { 'cluster-secret': 's', 'cluster-partitions': 16 };
  const member = await startNode(t, { directives: { ...common, 'cluster-port': bus, 'cluster-auto-join': true } });
  await launchNode(t, { directives: { ...common, 'cluster-seeds': `127.0.0.1:${bus}`, 'cluster-auto-join': false } });
  await eventually(() => fails(/waits to join/, 'leave', ...member.at));
  assert.match(String(await member.call('INFO', 'dynamo')), /^member:1/m);
});

longTest('local waits for its own nodes, with the password of their directives, and prints only JSON', async (t) => {
  const port = await freePort();
  const options = ['--port', String(port), '--partitions', '16', '--json', '--', '--requirepass', 'x'];
  const launch = () => launchTool(t, ['local', '1', '--dir', freshDirectory(), ...options]);
  const first = launch();
  atEnd(t, () => first.terminate());
  let out = '';
  first.process.stdout!.on('data', (text) => (out += text));
  await first.printed('cluster ready');
  const second = launch();
  assert.equal((await second.exited()).code, 1);
  assert.doesNotMatch(second.log, /cluster ready/);
  assert.equal(JSON.parse(out).state, 'cluster ready');
});

longTest("local says that it can't log in to its nodes", async (t) => {
  const user = ['--user', 'default', 'on', '>secret', '~*', '+@all'];
  const options = ['--port', String(await freePort()), '--partitions', '16', '--', ...user];
  const tool = launchTool(t, ['local', '1', '--dir', freshDirectory(), ...options]);
  atEnd(t, () => tool.terminate());
  await tool.printed("can't tell when the cluster is ready (NOAUTH");
});

test('an import logs in as a user without a password', { skip: noRedis }, async (t) => {
  const [source, target] = await Promise.all([startRedis(t, { directives: PROMPT }), startNode(t)]);
  await say(source, 'SET k v; ACL SETUSER copier on nopass ~* +@all; ACL SETUSER default -@all');
  for (const way of [[], ['--scan']]) {
    const { code, said } = await runHere('import', source.url.replace('//', '//copier@'), ...way, ...target.at);
    assert.equal(code, 0, said);
    assert.doesNotMatch(said, /takes no replicas/);
    assert.equal(await target.call('GETDEL', 'k'), 'v');
  }
});

type Value = string | number | Value[];

function encoded(value: Value): string {
  if (Array.isArray(value)) return `*${value.length}\r\n${value.map(encoded).join('')}`;
  return typeof value === 'number' ? `:${value}\r\n` : `$${value.length}\r\n${value}\r\n`;
}

/**
 * Starts a stand-in for a node `a` that refuses no change. Its members are `a`, `b` and `c`, and `lost` is
 * none once the tool has waited for the transfers.
 */
async function startStandIn(scope: Scope, state: string, lost = '') {
  const seen: string[] = [];
  const node = (id: string) =>
    Object.entries({
      id,
      state: id === 'a' ? 'self' : state,
      member: id === lost && seen.includes('INFO dynamo') ? 0 : 1,
      leaving: 0,
    }).flat();
  const replyTo = (command: string): Value => {
    seen.push(command);
    if (command === 'DYNAMO RING') return ['layout', 2, 'moving', 0, 'nodes', ['a', 'b', 'c'].map(node)];
    return command === 'DYNAMO PLAN' ? ['nodes', []] : 2;
  };
  const server = createServer((socket) => {
    const returnReply = (args: string[]) => socket.write(encoded(replyTo(args.join(' '))));
    const parser = new RedisParser({ returnReply, returnError() {} });
    socket.on('error', () => {}).on('data', (bytes: Buffer) => parser.execute(bytes));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  atEnd(scope, () => server.close());
  return { seen, at: ['--port', String((server.address() as AddressInfo).port)] };
}

test('commit and leave fail if another layout has won', async (t) => {
  await succeeds('commit', ...(await startStandIn(t, 'alive')).at);
  await fails(/another layout has won, in which node c is no/, 'commit', ...(await startStandIn(t, 'alive', 'c')).at);
  await succeeds('leave', ...(await startStandIn(t, 'alive', 'a')).at);
  await fails(/another layout has won, and the node is still/, 'leave', ...(await startStandIn(t, 'alive')).at);
});

test('leave in a minority is refused before the node begins to leave', async (t) => {
  const { seen, at } = await startStandIn(t, 'down');
  await fails(/no majority of the members/, 'leave', ...at);
  assert.ok(!seen.includes('DYNAMO LEAVE'));
});
