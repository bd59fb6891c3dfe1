/**
 * Measures whether a node's cost for a command stays level as the cluster grows. If it does, a cluster on separate
 * machines carries a load in proportion to its size.
 *
 * Every node gets the same modest load, whatever the size of the cluster. The nodes share one machine, and saturated
 * cores would make each command dearer, most of all in a large cluster.
 */
import { readFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import type { ProcessCluster } from '../../compat-tests/harness/cluster.ts';
import { Pipeline } from '../../compat-tests/harness/pipeline.ts';
import { sleep } from '../../compat-tests/harness/waiting.ts';
import { slotOf } from '../../src/ring/slots.ts';
import { operate } from './processes.ts';
import { startProcesses } from './servers.ts';
import { machine, markdown, thousands } from './table.ts';

const SIZES = [3, 6, 12];
const KEYS_PER_NODE = 3000;
/** Each node first runs this many commands at full speed, so that its code is compiled. */
const WARM_COMMANDS = 20_000;
const WARM_DEPTH = 8;
/** The time for which a load runs before it is measured, and while it is measured, in seconds. */
const WARM_SECONDS = 2;
const MEASURED_SECONDS = 5;
const VALUE = 'v'.repeat(100);
/** With these directives each node coordinates its share, and `CLUSTER SLOTS` names it as the master of that share. */
const DIRECT_ROUTING = ['--cluster-coordinators', 'each', '--cluster-enabled', 'yes'];

const CLIENTS = ['cluster', 'plain'] as const;
/** Each node gets `depth` commands at once, `perSecond` times a second. */
const LOADS = [
  { name: 'pipelines of 16', perSecond: 40, depth: 16 },
  { name: 'single commands', perSecond: 80, depth: 1 },
];
type Load = (typeof LOADS)[number];

/** Returns, for each member, the keys that such clients send to it. */
async function sharesOf({ nodes }: ProcessCluster, clients: (typeof CLIENTS)[number]): Promise<string[][]> {
  const keys = Array.from({ length: KEYS_PER_NODE * nodes.length }, (_, i) => `s:${i}`);
  if (clients === 'plain') return nodes.map(() => keys);
  const client = new Redis(nodes[0].port, '127.0.0.1');
  const map = await client.cluster('SLOTS').finally(() => client.disconnect());
  const ports: number[] = [];
  for (const [start, end, [, port]] of map) for (let slot = start; slot <= end; slot++) ports[slot] = port;
  return nodes.map(({ port }) => keys.filter((key) => ports[slotOf(key)] === port));
}

function setOrGet(keys: readonly string[]): string[] {
  const key = keys[Math.floor(Math.random() * keys.length)];
  return Math.random() < 0.5 ? ['SET', key, VALUE] : ['GET', key];
}

/** Returns the processor time of a process's main thread in µs. `processorUs` is too coarse for so low a load. */
const mainThreadUs = (pid: number) =>
  Number.parseInt(readFileSync(`/proc/${pid}/task/${pid}/schedstat`, 'utf8'), 10) / 1000;

/** Sends a load to every node for some seconds, and returns the busiest node's time for each of its commands, in µs. */
async function costOf({ nodes }: ProcessCluster, shares: string[][], load: Load, seconds: number): Promise<number> {
  const clients = await Promise.all(nodes.map(({ port }) => Pipeline.connect(port)));
  const turns = load.perSecond * seconds;
  const before = nodes.map(({ child }) => mainThreadUs(child.pid));
  const began = performance.now();
  const send = async (client: Pipeline, m: number) => {
    for (let turn = 0; turn < turns; turn++) {
      // The nodes get their commands one after another, so that they do not compete for the cores.
      await sleep(Math.max(0, began + ((turn + m / nodes.length) * 1000) / load.perSecond - performance.now()));
      const replies = await Promise.all(Array.from({ length: load.depth }, () => client.call(...setOrGet(shares[m]))));
      const error = replies.find((reply) => reply.startsWith('-'));
      if (error !== undefined) throw new Error(`a command was answered ${error}`);
    }
    client.close();
  };
  await Promise.all(clients.map(send));
  return Math.max(...nodes.map(({ child }, m) => mainThreadUs(child.pid) - before[m])) / (turns * load.depth);
}

/** Returns the costs in a cluster of this size, in the order of the table's rows. */
async function costsOf(size: number): Promise<number[]> {
  const cluster = await startProcesses(size, '--appendfsync', 'everysec', ...DIRECT_ROUTING);
  try {
    const costs: number[] = [];
    for (const clients of CLIENTS) {
      const shares = await sharesOf(cluster, clients);
      await Promise.all(
        cluster.nodes.map(({ port }, m) => operate([port], () => [setOrGet(shares[m])], WARM_COMMANDS, WARM_DEPTH)),
      );
      for (const load of LOADS) {
        await costOf(cluster, shares, load, WARM_SECONDS);
        costs.push(await costOf(cluster, shares, load, MEASURED_SECONDS));
      }
    }
    return costs;
  } finally {
    await cluster.stop();
  }
}

export async function scaleTable(): Promise<string> {
  const bySize: number[][] = [];
  for (const size of SIZES) bySize.push(await costsOf(size));
  const names = CLIENTS.flatMap((clients) => LOADS.map(({ name }) => `${clients} clients, ${name}`));
  const rows = names.map((name, i) => {
    const costs = bySize.map((ofSize) => ofSize[i]);
    return [name, ...costs.map((us) => `${thousands(us)} us`), (costs[0] / costs.at(-1)!).toFixed(2)];
  });
  const rates = LOADS.map(({ perSecond, depth }) => perSecond * depth).join(' or ');
  const how = `${rates} commands a second and ${thousands(KEYS_PER_NODE)} keys for each node, half of them \`SET\`s; ${MEASURED_SECONDS} s each, \`cluster-coordinators each\``;
  return markdown(rows, [`${machine()}; ${how}`], ['', ...SIZES.map((size) => `${size} nodes`), 'ratio']);
}
