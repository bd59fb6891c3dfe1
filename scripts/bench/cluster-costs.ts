/**
 * What an operation costs three nodes, beside a primary with two replicas: the processor time of all three processes,
 * and the round trips between nodes that a hundred operations in one pipeline take in the simulator.
 */
import { hash } from 'node:crypto';
import { info, Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { SimCluster } from '../../src/sim/cluster.ts';
import { type Operation, operate, processorUs } from './processes.ts';
import { someJobs } from './programs.ts';
import { endServer, isInstalled, type Policy, type Started, startProcesses, startServer, VALKEY } from './servers.ts';
import { machine, markdown, median, type Row, thousands } from './table.ts';

const NODES = 3;
const KEYS = 20_000;
const CONNECTIONS = 12;
const DEPTH = 16;
/** The cheapest round counts: the first ones pay for compiling. */
const ROUNDS = 5;
/** A job takes about as long as this many operations. */
const OPERATIONS_A_JOB = 30;
/** Time for the last replica to apply a round, and for a change of coordinators, in ms. */
const APPLY_MS = 30;
const CHANGE_MS = 3000;

const VALUE = 'v'.repeat(100);
const LIMIT = "local n = redis.call('INCR', KEYS[1]) if n < 2 then redis.call('EXPIRE', KEYS[1], 600) end return n";
const UNLOCK = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end return redis.call('DEL', KEYS[1])";
const shaOf = (script: string) => hash('sha1', script);

/** Commands are parted by commas, N is a key's number, and NEW differs each time. Each may use the data before it. */
const WORKLOADS = {
  each: {
    '`SET`': `SET s:N ${VALUE}`,
    '`GET`': 'GET s:N',
    '`INCR`': 'INCR c:N',
    '`HSET`': 'HSET h:N name ada visits N',
    '`HGET`': 'HGET h:N name',
    '`HGETALL`': 'HGETALL h:N',
    '`EXPIRE` of a hash': 'EXPIRE h:N 600',
    '`SADD`': 'SADD set:N NEW',
    '`SMEMBERS`': 'SMEMBERS set:N',
    '`ZADD` to one large set': 'ZADD board NEW m:N',
    'rate limiter: `INCR`, `EXPIRE`': 'INCR r:N, EXPIRE r:N 600',
    'session: `SET`, `GET`, `EXPIRE`': `SET u:N ${VALUE.repeat(3)} EX 600, GET u:N, EXPIRE u:N 600`,
    '`SET`, `PUBLISH`': `SET s:N ${VALUE}, PUBLISH news N`,
  },
  one: {
    '`LPUSH` to many lists': 'LPUSH l:N element',
    'rate limiter as a script': `EVALSHA ${shaOf(LIMIT)} 1 rs:N`,
    'lock: `SET NX`, a script': `SET lock:N me NX PX 30000, EVALSHA ${shaOf(UNLOCK)} 1 lock:N me`,
    '`MULTI` of `HSET`, `EXPIRE`': 'MULTI, HSET m:N seen N, EXPIRE m:N 600, EXEC',
  },
};
type Coordinators = keyof typeof WORKLOADS;

const random = (below: number) => Math.floor(Math.random() * below);

export function operationOf(lines: string): Operation {
  const commands = lines.split(', ').map((line) => line.split(' '));
  return () => {
    const n = String(random(KEYS));
    return commands.map((words) =>
      words.map((word) => (word === 'NEW' ? String(random(2 ** 30)) : word.replace(/\bN$/, n))),
    );
  };
}

interface Servers {
  pids: number[];
  /** Where clients connect. */
  ports: number[];
}

/** @param round does some operations, and says how many */
async function cheapest({ pids }: Servers, round: () => Promise<number>): Promise<number> {
  const used = () => pids.reduce((us, pid) => us + processorUs(pid), 0);
  let least = Number.POSITIVE_INFINITY;
  for (let i = 0; i < ROUNDS; i++) {
    const before = used();
    const count = await round();
    await sleep(APPLY_MS);
    least = Math.min(least, (used() - before) / count);
  }
  return least;
}

async function ask(port: number, ...command: string[]): Promise<void> {
  await operate([port], () => [command], 1, 1);
}

export async function startPeers(policy: Policy = 'everysec'): Promise<Started[]> {
  const who = isInstalled(VALKEY) ? 'valkey' : 'redis';
  const primary = await startServer(who, policy, undefined, '--repl-diskless-sync-delay', '0');
  const all = [primary];
  const follow = ['--replicaof', '127.0.0.1', String(primary.server.port)];
  while (all.length < NODES) all.push(await startServer(who, policy, undefined, ...follow));
  const client = await Pipeline.connect(primary.server.port);
  const online = async () => [...(await info(client, 'replication')).values()].filter((x) => x.includes('=online'));
  while ((await online()).length < NODES - 1) await sleep(100);
  client.close();
  return all;
}

/** By the workloads' names: the mean over the nodes at which the client may be. */
async function roundTrips(coordinators: Coordinators): Promise<Map<string, number>> {
  const cluster = new SimCluster({ seed: 1, nodes: NODES, settings: [['cluster-coordinators', coordinators]] });
  const { time, network, machines } = cluster;
  const trips = new Map<string, number>();
  const play = async () => {
    if (!(await cluster.startAll())) throw new Error(`no cluster: ${cluster.unready()}`);
    const taking = (ms: number) => ({ ...network.faults, delay: { kind: 'fixed' as const, ms } });
    network.faults = taking(0);
    for (const a of machines) for (const b of machines) network.setFaults(a.host, b.host, taking(0.5));
    for (const script of [LIMIT, UNLOCK]) await cluster.ask(machines[0], ['SCRIPT', 'LOAD', script]);
    await time.sleep(CHANGE_MS);
    for (const [name, lines] of Object.entries(WORKLOADS[coordinators])) {
      const began = time.monotonic();
      for (const { address } of machines)
        await cluster.client().pipeline(address, Array.from({ length: 100 }, operationOf(lines)).flat(), 60_000);
      trips.set(name, (time.monotonic() - began) / NODES);
    }
  };
  await time.until(play(), 600_000);
  return trips;
}

export async function clusterCostTable(count = 20_000): Promise<string> {
  const cluster = await startProcesses(NODES, '--appendfsync', 'everysec');
  const peers = await startPeers();
  const both: Servers[] = [
    { pids: cluster.nodes.map(({ child }) => child.pid), ports: cluster.nodes.map(({ port }) => port) },
    { pids: peers.map(({ server }) => server.child.pid), ports: [peers[0].server.port] },
  ];
  const rows: Row[] = [];
  const ratios: number[] = [];
  const measure = async (name: string, trips: number | undefined, round: (ports: number[]) => Promise<number>) => {
    const us: number[] = [];
    for (const servers of both) us.push(await cheapest(servers, () => round(servers.ports)));
    ratios.push(us[1] / us[0]);
    rows.push([name, ...us.map((x) => `${thousands(x)} us`), ratios.at(-1)!.toFixed(2), trips?.toFixed(1) ?? '']);
    console.log(rows.at(-1)!.join('  '));
  };
  try {
    for (const { ports } of both) for (const script of [LIMIT, UNLOCK]) await ask(ports[0], 'SCRIPT', 'LOAD', script);
    for (const coordinators of ['each', 'one'] as const) {
      await ask(both[0].ports[0], 'CONFIG', 'SET', 'cluster-coordinators', coordinators);
      await sleep(CHANGE_MS);
      const trips = await roundTrips(coordinators);
      for (const [name, lines] of Object.entries(WORKLOADS[coordinators]))
        await measure(name, trips.get(name), async (ports) => {
          const connections = Array.from({ length: CONNECTIONS }, (_, i) => ports[i % ports.length]);
          await operate(connections, operationOf(lines), count, DEPTH);
          return count;
        });
    }
    const jobs = Math.ceil(count / OPERATIONS_A_JOB);
    await measure('a BullMQ job', undefined, ([port]) => someJobs(port, jobs).then(() => jobs));
  } finally {
    await cluster.stop();
    for (const peer of peers.reverse()) await endServer(peer);
  }
  rows.push(['median', '', '', median(ratios).toFixed(2), '']);
  const head = ['', 'Gramme', isInstalled(VALKEY) ? 'Valkey' : 'redis-server', 'ratio', 'round trips for 100'];
  const how = `${CONNECTIONS} connections with ${DEPTH} operations under way, ${thousands(KEYS)} keys, the cheapest of ${ROUNDS} rounds; from \`LPUSH\` on with one coordinator`;
  return markdown(rows, [`${machine()}; ${how}`], head);
}
