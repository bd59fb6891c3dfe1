/**
 * How much more six nodes carry than three. They share one machine, so this goes by the processor time of the busiest
 * node. Sharing distorts that too, so messages between nodes are counted beside it.
 */
import { Redis } from 'ioredis';
import type { ProcessCluster } from '../../compat-tests/harness/cluster.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { slotOf } from '../../src/ring/slots.ts';
import { ask, LIMIT, shaOf } from './cluster-costs.ts';
import { operate, processorUs } from './processes.ts';
import { startProcesses } from './servers.ts';
import { machine, markdown, thousands } from './table.ts';

const KEYS = 20_000;
const CONNECTIONS_PER_NODE = 4;
const DEPTH = 16;
/** Each node compiles a workload's code before it is measured. */
const WARM_MS_PER_NODE = 600;
const MEASURED_MS = 1500;
/** Time for coordinators to get tenure, in ms. */
const SETTLE_MS = 3000;
const VALUE = 'v'.repeat(100);
const LIMIT_SHA = shaOf(LIMIT);

const CLIENTS = ['cluster', 'plain'] as const;
const WORKLOADS: [name: string, prefix: string, command: (key: string) => string[]][] = [
  ['`SET`', 's', (key) => ['SET', key, VALUE]],
  ['`GET`', 's', (key) => ['GET', key]],
  ['`HSET`', 'h', (key) => ['HSET', key, 'name', 'ada']],
  ["a limiter's script", 'r', (key) => ['EVALSHA', LIMIT_SHA, '1', key]],
];

/** Of one command: the time of the busiest node, and the messages of all. */
interface Cost {
  us: number;
  messages: number;
}

/** For each member, the keys that such clients send to it. */
async function sharesOf({ nodes }: ProcessCluster, clients: (typeof CLIENTS)[number], prefix: string) {
  const keys = Array.from({ length: KEYS }, (_, i) => `${prefix}:${i}`);
  if (clients === 'plain') return nodes.map((_, m) => keys.filter((_, i) => i % nodes.length === m));
  const client = new Redis(nodes[0].port, '127.0.0.1');
  const map = await client.cluster('SLOTS').finally(() => client.disconnect());
  const ports: number[] = [];
  for (const [start, end, [, port]] of map) for (let slot = start; slot <= end; slot++) ports[slot] = port;
  return nodes.map(({ port }) => keys.filter((key) => ports[slotOf(key)] === port));
}

async function messagesSent({ nodes }: ProcessCluster): Promise<number> {
  const each = await Promise.all(nodes.map((m) => m.info('everything')));
  return each.reduce((sum, fields) => sum + Number(fields.get('bus_frames_out')), 0);
}

/** Sends each member its commands, again and again for so long. */
async function costOf(cluster: ProcessCluster, commands: string[][][], ms: number): Promise<Cost> {
  const { nodes } = cluster;
  const used = () => nodes.map(({ child }) => processorUs(child.pid, 'main'));
  const send = (own: string[][], m: number) =>
    operate(new Array(CONNECTIONS_PER_NODE).fill(nodes[m].port), (n) => [own[n]], own.length, DEPTH);
  const [messages, before, began] = [await messagesSent(cluster), used(), performance.now()];
  let count = 0;
  for (; performance.now() - began < ms; count += KEYS) await Promise.all(commands.map(send));
  const busiest = Math.max(...used().map((us, m) => us - before[m]));
  return { us: busiest / count, messages: ((await messagesSent(cluster)) - messages) / count };
}

/** By kind of client, and by workload. */
async function costsOf(nodes: number): Promise<Cost[][]> {
  const cluster = await startProcesses(nodes, '--appendfsync', 'everysec', '--cluster-coordinators', 'each');
  try {
    for (const { port } of cluster.nodes) await ask(port, 'SCRIPT', 'LOAD', LIMIT);
    await sleep(SETTLE_MS);
    const costs = CLIENTS.map((): Cost[] => []);
    for (const [, prefix, command] of WORKLOADS)
      for (const [i, clients] of CLIENTS.entries()) {
        const commands = (await sharesOf(cluster, clients, prefix)).map((keys) => keys.map(command));
        await costOf(cluster, commands, nodes * WARM_MS_PER_NODE);
        costs[i].push(await costOf(cluster, commands, MEASURED_MS));
      }
    return costs;
  } finally {
    await cluster.stop();
  }
}

export async function scaleTable(): Promise<string> {
  const [three, six] = [await costsOf(3), await costsOf(6)];
  const rows = CLIENTS.flatMap((clients, i) => {
    const cells = (show: (a: Cost, b: Cost) => string) => three[i].map((a, k) => show(a, six[i][k]));
    return [
      [`${clients} clients`, ...cells((a, b) => (a.us / b.us).toFixed(1))],
      [
        '... messages for 100 commands, on three and six',
        ...cells((...both) => both.map((x) => thousands(100 * x.messages)).join(', ')),
      ],
    ];
  });
  const how = `by the main thread of the busiest node; ${CONNECTIONS_PER_NODE} connections a node with ${DEPTH} commands under way, ${thousands(KEYS)} keys, \`cluster-coordinators each\``;
  return markdown(rows, [`${machine()}; ${how}`], ['six nodes carry, times three', ...WORKLOADS.map(([name]) => name)]);
}
