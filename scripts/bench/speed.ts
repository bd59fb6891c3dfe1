/**
 * Measures the rates at full load: one node and two kinds of clusters, beside one Valkey without replicas.
 *
 * The systems take turns, each on fresh servers with `appendfsync everysec`, and only the measured one runs. A turn
 * first writes keys for the reads, and runs each load after a warm-up. A cell has the median rate of the rounds, and
 * that rate divided by the opponent's.
 */
import assert from 'node:assert/strict';
import type { ProcessCluster } from '../../compat-tests/harness/cluster.ts';
import { eventually } from '../../compat-tests/harness/waiting.ts';
import { CLIENTS, run, spread, type Workload } from './load.ts';
import { someJobs } from './programs.ts';
import { endServer, isInstalled, peerName, startProcesses, startServer, VALKEY, type Who } from './servers.ts';
import { machine, markdown, median, thousands } from './table.ts';

const WRITES_BEFORE = 300_000;
const JOBS = 2000;
const LOADS: { name: string; workload: Workload; pipeline: number; requests: number }[] = [
  { name: '`SET`', workload: 'set', pipeline: 1, requests: 100_000 },
  { name: '`GET`', workload: 'get', pipeline: 1, requests: 100_000 },
  { name: '`SET -P 16`', workload: 'set', pipeline: 16, requests: 400_000 },
  { name: '`GET -P 16`', workload: 'get', pipeline: 16, requests: 600_000 },
];
const ROWS = [...LOADS.map(({ name }) => name), "BullMQ's jobs"];

/** Returns the rates of clients that are spread over these ports, in the order of `ROWS`. */
async function ratesAt(ports: readonly number[]): Promise<number[]> {
  await run(ports[0], 'set', { requests: WRITES_BEFORE, pipeline: 16 });
  const rates: number[] = [];
  for (const load of LOADS) {
    await spread(ports, load, load.requests / 5);
    rates.push((await spread(ports, load, load.requests)).perSecond);
  }
  await someJobs(ports[0], JOBS, ports);
  return [...rates, await someJobs(ports[0], JOBS, ports)];
}

async function ratesOfServer(who: Who | 'valkey'): Promise<number[]> {
  const started = await startServer(who, 'everysec');
  return ratesAt([started.server.port]).finally(() => endServer(started));
}

/** Waits until all nodes name the same coordinator for several keys, and returns its port. */
export function leadPort(cluster: ProcessCluster): Promise<number> {
  return eventually(async () => {
    const asked = cluster.nodes.flatMap((node) => [...'abcdefgh'].map((key) => cluster.coordinatorOf(key, node)));
    const coordinators = await Promise.all(asked);
    assert.equal(new Set(coordinators).size, 1, 'the cluster has no lead');
    return coordinators[0].port;
  });
}

/** The clients use the lead under `one`, and all nodes under `each`. */
async function ratesOfCluster(coordinators: 'one' | 'each'): Promise<number[]> {
  const cluster = await startProcesses(3, '--appendfsync', 'everysec', '--cluster-coordinators', coordinators);
  try {
    return await ratesAt(coordinators === 'one' ? [await leadPort(cluster)] : cluster.ports);
  } finally {
    await cluster.stop();
  }
}

export async function speedTable(rounds: number): Promise<string> {
  const systems = [
    { name: peerName(), measure: () => ratesOfServer(isInstalled(VALKEY) ? 'valkey' : 'redis') },
    { name: 'one node', measure: () => ratesOfServer('gramme') },
    { name: 'three, at the lead', measure: () => ratesOfCluster('one') },
    { name: 'three, spread', measure: () => ratesOfCluster('each') },
  ];
  const turns = systems.map((): number[][] => []);
  for (let round = 0; round < rounds; round++)
    for (const [i, { name, measure }] of systems.entries()) {
      turns[i].push(await measure());
      console.log(`${name.padEnd(20)} ${turns[i][round].map(thousands).join('; ')}`);
    }
  const rows = ROWS.map((name, row) => {
    const [theirs, ...ours] = turns.map((ofSystem) => median(ofSystem.map((rates) => rates[row])));
    return [
      name,
      `${thousands(theirs)}/s`,
      ...ours.map((rate) => `${thousands(rate)}/s (${(rate / theirs).toFixed(2)})`),
    ];
  });
  const how = `${CLIENTS} clients, 100 bytes, a million key names; medians of ${rounds} rounds`;
  return markdown(rows, [`${machine()}; ${how}`], ['rate (ratio)', ...systems.map(({ name }) => name)]);
}
