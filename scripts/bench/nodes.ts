/**
 * What a node costs as its cluster grows: the traffic of an idle one, and the bytes that it takes to reap a tombstone.
 * The nodes are simulated, so the figures are exact and the same on any machine.
 *
 *   node scripts/bench/nodes.ts                  all sizes
 *   node scripts/bench/nodes.ts --nodes 3,24     some sizes
 */
import { parseArgs } from 'node:util';
import { REAP_AGE_MS } from '../../src/cluster/repair/deps.ts';
import { LEDGER_MS } from '../../src/cluster/repair/stray-ledger.ts';
import { SimCluster } from '../../src/sim/cluster.ts';
import { markdown, thousands } from './table.ts';

/** The last takes most of the time: over ten minutes of one core, and 3 GB. */
const SIZES = [3, 6, 12, 24, 200];
const PARTITIONS = 256;
const SEEDS = 3;
/** Before the deletes. After a change of the ring each node asks all others once, and that is no idle traffic. */
const SETTLE_MS = 1.5 * LEDGER_MS;
/** The time of the idle nodes, which ends before a tombstone is old enough. */
const IDLE_MS = 10_000;
const REST_MS = REAP_AGE_MS - IDLE_MS - 1000;
const TOMBSTONES_PER_NODE = 500;
const STEP_MS = 100;
const LIMIT_MS = 600_000;

const partsOf = (cluster: SimCluster) => cluster.machines.map((m) => m.server!.routing!.cluster);
const sum = (numbers: readonly number[]) => numbers.reduce((a, b) => a + b, 0);
const bytesSent = (cluster: SimCluster) => sum(partsOf(cluster).map((x) => x.bus.stats.bytesOut));
const messagesSent = (cluster: SimCluster) => sum(partsOf(cluster).map((x) => x.bus.stats.framesOut));

/** Bytes and messages in a second, of all nodes together. */
async function idle(cluster: SimCluster): Promise<{ bytes: number; messages: number }> {
  const [bytes, messages] = [bytesSent(cluster), messagesSent(cluster)];
  await cluster.time.sleep(IDLE_MS);
  const seconds = IDLE_MS / 1000;
  return { bytes: (bytesSent(cluster) - bytes) / seconds, messages: (messagesSent(cluster) - messages) / seconds };
}

/** Each node makes and deletes keys that it coordinates. Returns their number. */
async function makeTombstones(cluster: SimCluster): Promise<number> {
  const { machines } = cluster;
  const count = TOMBSTONES_PER_NODE * machines.length;
  const keysOf = new Map(machines.map((m) => [m, [] as string[]]));
  for (let i = 0; i < count; i++) {
    const key = `key:${String(i).padStart(8, '0')}`;
    keysOf.get(cluster.homes(key)[0])!.push(key);
  }
  const deletes = [...keysOf].map(async ([{ address }, keys]) => {
    if (keys.length === 0) return;
    const client = cluster.client();
    for (const command of [
      ['MSET', ...keys.flatMap((key) => [key, 'v'])],
      ['DEL', ...keys],
    ]) {
      const outcome = await client.call(address, command, LIMIT_MS);
      if (outcome.kind !== 'ok') throw new Error(`${command[0]}: ${outcome.message}`);
    }
  });
  await Promise.all(deletes);
  return count;
}

/** Waits until so many tombstones are gone. Returns the bytes for one, beyond those of idle nodes. */
async function reap(cluster: SimCluster, count: number, idleBytesPerSecond: number): Promise<number> {
  const { time } = cluster;
  const [began, before] = [time.monotonic(), bytesSent(cluster)];
  while (sum(partsOf(cluster).map((x) => x.repair.stats.reaped)) < count * cluster.n) await time.sleep(STEP_MS);
  return (bytesSent(cluster) - before - (idleBytesPerSecond * (time.monotonic() - began)) / 1000) / count;
}

async function measure(nodes: number): Promise<string[]> {
  const cluster = new SimCluster({ seed: 1, nodes: SEEDS, partitions: PARTITIONS });
  let column: string[] = [];
  const work = async () => {
    await cluster.startAll();
    for (let i = SEEDS; i < nodes; i++) void cluster.join();
    if (!(await cluster.ready(LIMIT_MS / 2))) throw new Error(`no cluster: ${cluster.unready()}`);
    await cluster.time.sleep(SETTLE_MS);
    const count = await makeTombstones(cluster);
    await cluster.time.sleep(REST_MS);
    const { bytes, messages } = await idle(cluster);
    column = [messages / nodes, bytes / nodes, await reap(cluster, count, bytes)].map(thousands);
  };
  await cluster.time.until(work(), LIMIT_MS);
  console.log(`${nodes} nodes: ${column.join('; ')}`);
  return column;
}

const { values: flags } = parseArgs({ options: { nodes: { type: 'string' } } });
const sizes = flags.nodes?.split(',').map(Number) ?? SIZES;
const columns: string[][] = [];
for (const nodes of sizes) columns.push(await measure(nodes));
const names = ['messages that an idle node sends in a second', 'their bytes', 'bytes to reap a tombstone, all nodes'];
const table = markdown(
  names.map((name, i) => [name, ...columns.map((column) => column[i])]),
  [
    `N = 3, ${PARTITIONS} partitions, ${TOMBSTONES_PER_NODE} tombstones for each node, keys of 12 bytes; without TCP's own bytes`,
  ],
  ['simulated nodes', ...sizes.map(String)],
);
console.log(`\n${table}`);
