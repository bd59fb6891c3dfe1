// @isolation shared
// Common cluster clients on three nodes, of which one is killed. Cluster clients find the coordinators by themselves,
// so almost nothing is forwarded. Plain clients talk to any node.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { Redis } from 'ioredis';
import { longTest, scaled, scaledTest, test } from '../../src/sim/effort.ts';
import { connected, connectTo } from '../harness/clients.ts';
import type { TestCluster } from '../harness/cluster.ts';
import { freshDirectory } from '../harness/directories.ts';
import { freePort } from '../harness/ports.ts';
import { needs } from '../harness/programs.ts';
import { atEnd, type Scope } from '../harness/scope.ts';
import { sharedNodes, startNodes } from '../harness/start.ts';
import { launchTool } from '../harness/tool.ts';
import { runHere } from '../harness/tool-here.ts';
import { DEADLINE_MS, eventually, GiveUp, reasonOf } from '../harness/waiting.ts';
import { clusterClient } from './cluster-client.ts';
import { IOREDIS } from './programs/clients.ts';

const NODES = 3;
const PARTITIONS = 32;
/** Each client writes and reads so many keys before a node is killed, and so many more afterwards. */
const KEYS_BEFORE = 20;
const KEYS_AFTER = scaled(30, 100);
/** The commands that a test sends at once. */
const BURST = scaled(60, 300);
const ROUTED_KEYS = scaled(100, 1000);

type SlotRow = [number, number, ...[string, number, string, unknown[]][]];

const three = sharedNodes({
  count: NODES,
  directives: { 'cluster-partitions': PARTITIONS, 'enable-debug-command': true },
});

/** Runs a program that must succeed, and resolves with its output. */
const outputOf = async (program: string, ...args: string[]) =>
  (await promisify(execFile)(program, args, { timeout: DEADLINE_MS })).stdout;

/** Runs a command of the tool that must succeed, and resolves with its JSON. */
async function askTool(port: number, ...args: string[]) {
  const { code, out, said } = await runHere(...args, '--json', '--port', String(port));
  assert.equal(code, 0, said);
  return JSON.parse(out);
}

function onEach<T>(ports: number[], work: (redis: Redis) => Promise<T>): Promise<T[]> {
  return Promise.all(
    ports.map(async (port) => {
      const redis = connectTo(port);
      return connected(redis)
        .then(work)
        .finally(() => redis.disconnect());
    }),
  );
}

async function forwardsIn(cluster: TestCluster): Promise<number> {
  const infos = await Promise.all(cluster.nodes.map((node) => node.info('everything')));
  return infos.reduce((sum, info) => sum + Number(info.get('commands_forwarded')), 0);
}

/**
 * Waits for a run of `work` in which no command is forwarded. When the machine stalls a node, others coordinate its
 * keys for a while, and a client's map is outdated. With a wrong map every run would forward. An error of `work` is
 * final.
 */
async function assertNotForwarded(cluster: TestCluster, work: () => Promise<void>): Promise<void> {
  await eventually(async () => {
    await cluster.settled();
    const before = await forwardsIn(cluster);
    await work().catch((error) => {
      throw new GiveUp(reasonOf(error));
    });
    assert.equal((await forwardsIn(cluster)) - before, 0, 'commands were forwarded');
  });
}

scaledTest('every node takes writes, and serves those of the others', async (t) => {
  const { ports } = await three();
  for (const [name, Client] of IOREDIS) {
    const clients = ports.map((port) => new Client({ port }));
    for (const client of clients) atEnd(t, () => client.disconnect());
    await Promise.all(Array.from({ length: BURST }, (_, i) => clients[i % NODES].set(`${name}:${i}`, `value ${i}`)));
    const read = await Promise.all(
      Array.from({ length: BURST }, (_, i) => clients[(i + 1) % NODES].get(`${name}:${i}`)),
    );
    assert.deepEqual(
      read,
      Array.from({ length: BURST }, (_, i) => `value ${i}`),
    );
    await Promise.all(Array.from({ length: BURST }, (_, i) => clients[i % NODES].incr(`${name}:counter`)));
    assert.equal(await clients[0].get(`${name}:counter`), String(BURST));
  }
});

test('CLUSTER SLOTS, SHARDS, NODES and INFO agree, on every node', async () => {
  const { ports } = await three();
  const stories = await onEach(ports, async (redis) => {
    const slots = (await redis.call('CLUSTER', 'SLOTS')) as SlotRow[];
    let next = 0;
    const owned = new Map<string, number>();
    for (const [start, end, master, ...replicas] of slots) {
      assert.equal(start, next);
      next = end + 1;
      assert.equal(replicas.length, NODES - 1);
      for (const [host, port, id] of [master, ...replicas]) {
        assert.equal(host, '127.0.0.1');
        assert.ok(ports.includes(port));
        assert.match(id, /^[0-9a-f]{40}$/);
      }
      owned.set(master[2], (owned.get(master[2]) ?? 0) + end - start + 1);
    }
    assert.equal(next, 16384);
    const lines = ((await redis.call('CLUSTER', 'NODES')) as string).trimEnd().split('\n');
    assert.equal(lines.length, NODES);
    for (const line of lines) {
      const [id, address, flags, master, , , , link, ...ranges] = line.split(' ');
      assert.match(address, /^127\.0\.0\.1:\d+@\d+$/);
      const role = id === slots[0][2][2] ? ['master', '-'] : ['slave', slots[0][2][2]];
      assert.deepEqual([flags.replace(/^myself,/, ''), master, link], [...role, 'connected']);
      const count = ranges.map((r) => r.split('-').map(Number)).reduce((n, [a, b]) => n + (b ?? a) - a + 1, 0);
      assert.equal(count, owned.get(id) ?? 0);
    }
    const shards = (await redis.call('CLUSTER', 'SHARDS')) as [string, number[], string, string[][]][];
    const inShards = new Map<string, number>();
    for (const [, pairs, , [master]] of shards) {
      const id = master[master.indexOf('id') + 1];
      for (let i = 0; i < pairs.length; i += 2) inShards.set(id, (inShards.get(id) ?? 0) + pairs[i + 1] - pairs[i] + 1);
    }
    assert.deepEqual(new Map([...inShards].sort()), new Map([...owned].sort()));
    const info = (await redis.call('CLUSTER', 'INFO')) as string;
    for (const line of ['cluster_state:ok', 'cluster_slots_ok:16384', `cluster_known_nodes:${NODES}`])
      assert.ok(info.includes(`${line}\r\n`), line);
    assert.ok(info.includes(`cluster_size:${NODES}\r\n`));
    const hello = (await redis.call('HELLO', '2')) as unknown[];
    assert.equal(hello[hello.indexOf('mode') + 1], 'standalone');
    return slots.map(([start, end, master]) => [start, end, master[2]]);
  });
  assert.deepEqual(stories[1], stories[0]);
  assert.deepEqual(stories[2], stories[0]);
});

scaledTest('cluster clients send commands to the coordinators', async (t) => {
  const cluster = await three();
  for (const [name, Client] of IOREDIS)
    await assertNotForwarded(cluster, async () => {
      const redis = clusterClient(t, [cluster.node(0).port], Client.Cluster);
      for (let i = 0; i < ROUTED_KEYS; i++) {
        await redis.set(`c${name}:${i}`, i);
        assert.equal(await redis.get(`c${name}:${i}`), String(i));
      }
      assert.deepEqual([redis.nodes('master').length, redis.nodes().length], [1, NODES]);
    });
});

test('redis-cli -c, on every node', { skip: needs('redis-cli') }, async () => {
  for (const { port } of (await three()).nodes) {
    const cli = (...args: string[]) => outputOf('redis-cli', '-c', '-p', String(port), ...args);
    assert.equal(await cli('SET', `cli:${port}`, 'v'), 'OK\n');
    assert.equal(await cli('GET', `cli:${port}`), 'v\n');
  }
});

longTest('redis-benchmark --cluster', { skip: needs('redis-benchmark') }, async (t) => {
  const directives = { 'cluster-enabled': true, 'cluster-coordinators': 'each' };
  const cluster = await startNodes(t, { count: NODES, directives });
  const args = ['--cluster', '-p', String(cluster.node(0).port), '-t', 'set,get', '-n', '3000', '-r', '500', '-q'];
  await assertNotForwarded(cluster, async () =>
    assert.match(await outputOf('redis-benchmark', ...args), /GET: .* requests per second/),
  );
});

longTest('gramme bench routes by the ring, although the map of other clients has one master', async (t) => {
  const cluster = await startNodes(t, { count: NODES, directives: { 'cluster-coordinators': 'each' } });
  await assertNotForwarded(cluster, async () => {
    const { mode, errors } = await askTool(cluster.node(0).port, 'bench', '--seconds', '0.2', '--reads', '0');
    assert.deepEqual([mode, errors], ['cluster', 0]);
  });
});

test('gramme status shows the cluster', async () => {
  const cluster = await three();
  const { port, at } = cluster.node(0);
  await cluster.node(0).call('SET', 'explained', 'v');
  await cluster.converged();
  const status = await askTool(port, 'status');
  assert.equal(status.ok, true, JSON.stringify(status));
  assert.deepEqual([status.members, status.up, status.moving, status.partitions], [NODES, NODES, 0, PARTITIONS]);
  const explained = await askTool(port, 'explain', 'explained');
  assert.equal(explained['home-replicas'].length, NODES);
  assert.equal(explained.agree, 1);
  const held = explained.context as { hash: string }[];
  assert.equal(new Set(held.map((h) => h.hash)).size, 1);
  assert.deepEqual(await askTool(port, 'plan'), { change: false });
  // The command fails until the nodes have built their Merkle trees.
  assert.equal((await eventually(() => askTool(port, 'repair'))).differences, 0);
  assert.match((await runHere('status', ...at)).out, /verdict +all is well/);
});

/** Kills the last of these nodes under load. No client of the others may get an error, or lose a write. */
async function assertServedDuring(scope: Scope, ports: number[], kill: () => unknown): Promise<void> {
  const plain = ports.slice(0, -1).map((port) => new Redis({ port }));
  for (const client of plain) atEnd(scope, () => client.disconnect());
  const routed = IOREDIS.map(([, Client]) => clusterClient(scope, [ports[0]], Client.Cluster));
  const clients: Pick<Redis, 'get' | 'set'>[] = [...plain, ...routed];
  const done = clients.map(() => 0);
  const errors: string[] = [];
  let isOver = false;
  const load = clients.map(async (client, k) => {
    try {
      for (; !isOver; done[k]++) {
        await client.set(`load:${k}:${done[k]}`, String(done[k]));
        assert.equal(await client.get(`load:${k}:${done[k]}`), String(done[k]));
      }
    } catch (error) {
      errors.push(`client ${k}: ${String(error)}`);
    }
  });
  const allDo = (more: number) => {
    const wanted = done.map((n) => n + more);
    return eventually(() => {
      if (errors.length > 0) throw new GiveUp(errors.join('\n'));
      for (const [k, n] of done.entries()) assert.ok(n >= wanted[k], `client ${k} has done ${n} keys`);
    });
  };
  try {
    await allDo(KEYS_BEFORE);
    await kill();
    await allDo(KEYS_AFTER);
  } finally {
    isOver = true;
  }
  await Promise.all(load);
  assert.deepEqual(errors, []);
  for (const [k, length] of done.entries()) {
    const values = Array.from({ length }, (_, i) => String(i));
    assert.deepEqual(await plain[0].mget(values.map((i) => `load:${k}:${i}`)), values, `client ${k}`);
  }
}

/** Asserts that the others report the last of these nodes as dead. */
async function assertReportedDead(ports: number[]): Promise<void> {
  const [living, dead] = [ports.slice(0, -1), ports[NODES - 1]];
  await onEach(living, async (redis) => {
    const slots = (await redis.call('CLUSTER', 'SLOTS')) as SlotRow[];
    assert.ok(slots.every(([, , ...nodes]) => nodes.every(([, port]) => port !== dead)));
    const lines = ((await redis.call('CLUSTER', 'NODES')) as string).split('\n');
    assert.match(lines.find((l) => l.includes(`:${dead}@`)) ?? '', / slave,fail\?? /);
  });
  const status = await askTool(ports[0], 'status');
  assert.deepEqual([status.ok, status.members, status.up], [false, NODES, NODES - 1]);
  const nodes = status.nodes as { id: string; address: string; up: boolean; reason: string; sees: object }[];
  const gone = nodes.filter((n) => !n.up);
  assert.deepEqual(
    gone.map((n) => [n.address, n.reason]),
    [[`127.0.0.1:${dead}`, 'process down']],
  );
  for (const n of nodes.filter((x) => x.up)) {
    const other = nodes.find((m) => m.up && m !== n)!;
    assert.deepEqual(n.sees, { [other.id]: 'alive', [gone[0].id]: 'down' });
  }
  assert.ok(status.hints > 0, 'the missed writes are hinted');
  assert.equal((await runHere('status', '--check', '--port', String(ports[0]))).code, 1);
  const digests = await onEach(living, async (redis) => (await redis.call('DEBUG', 'DIGEST')) as string);
  assert.match(digests[0], /^[0-9a-f]{40}$/);
  assert.equal(digests[1], digests[0]);
}

test('a node is killed: clients of the others are still served, and the others report it', async (t) => {
  const cluster = await three();
  await assertServedDuring(t, cluster.ports, () => cluster.node(NODES - 1).kill());
  await cluster.settled();
  await assertReportedDead(cluster.ports);
});

longTest('the same holds for the processes of gramme local, which stops when its input closes', async (t) => {
  const port = await freePort(NODES);
  const ports = Array.from({ length: NODES }, (_, i) => port + i);
  const args = ['local', String(NODES), '--port', String(port), '--dir', freshDirectory()];
  const local = launchTool(t, [...args, '--', '--enable-debug-command', 'yes'], { hasInput: true });
  // After SIGTERM the tool waits until its servers have ended.
  atEnd(t, () => local.terminate());
  await local.printed('cluster ready');
  const status = await askTool(port, 'status');
  assert.deepEqual(
    [status.ok, status.members, status.up, status.moving, status.partitions],
    [true, NODES, NODES, 0, 1024],
  );
  const pids = [...local.log.matchAll(/^node \d+ {2}\S+ {2}pid (\d+)$/gm)].map(([, pid]) => Number(pid));
  assert.equal(pids.length, NODES);

  await assertServedDuring(t, ports, () => process.kill(pids[NODES - 1], 'SIGKILL'));
  await onEach(ports.slice(0, -1), (redis) =>
    eventually(async () => assert.match(await redis.info('cluster'), /^peers_down:1\r$/m)),
  );
  await assertReportedDead(ports);

  local.process.stdin!.end();
  assert.equal((await local.exited()).code, 0);
  for (const pid of pids) assert.throws(() => process.kill(pid, 0), /ESRCH/);
  assert.match(local.log, /node 3 has ended: SIGKILL/);
});
