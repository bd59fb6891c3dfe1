/**
 * Compares a cluster of three nodes (N = 3, R = W = 2) with one real redis-server with AOF everysec, on this machine.
 * They take turns, and only the one that is measured is running.
 *
 *   npm run bench:cluster                      everything (some 30 minutes); `npm run build` comes first
 *   npm run bench:cluster -- --quick           a few minutes: fewer requests and keys, one round
 *   npm run bench:cluster -- --only rates      some of: rates sizes latency converge faults split join
 *                                              equal first connections visits queue speed jobs quiet tail scale
 *                                              outage durable
 *   npm run bench:cluster -- --only main       rates, sizes and latency
 *   npm run bench:cluster -- --rounds 5        rounds of the rate rows, and runs of each outage (default 3)
 *   npm run bench:cluster -- --check           exit code 1 when a floor is missed
 *
 * For a client of one node, two thirds of its commands are forwarded. "Spread" means three redis-benchmark processes,
 * one for each node. We don't use `redis-benchmark --cluster`: its keys come from one slot per node, so it would only
 * measure a few local partitions.
 */

import { parseArgs } from 'node:util';
import type { ProcessCluster } from '../compat-tests/harness/cluster.ts';
import { sendAll } from '../compat-tests/harness/pipeline.ts';
import { sleep } from '../compat-tests/harness/waiting.ts';
import { connectionsTable } from './bench/connections.ts';
import { Crowd, type Stretch } from './bench/crowd.ts';
import { durableTable } from './bench/durable.ts';
import { equalPromiseTable } from './bench/equal-promise.ts';
import { firstClusterTable } from './bench/first-cluster.ts';
import { jobsTable } from './bench/jobs.ts';
import { CLIENTS, fill, type Measured, run, spread, type Workload } from './bench/load.ts';
import { outageTable } from './bench/outage.ts';
import { paced } from './bench/paced.ts';
import { quietTable } from './bench/quiet.ts';
import { scaleTable } from './bench/scale.ts';
import { endServer, isInstalled, startProcesses, startServer } from './bench/servers.ts';
import { speedTable } from './bench/speed.ts';
import { machine, markdown, median, middleRound, type Row, thousands, updatePage, withP99 } from './bench/table.ts';
import { tailTable } from './bench/tail.ts';
import { visitsTable } from './bench/visits.ts';
import { warmQueueTable } from './bench/warm-queue.ts';

const NODES = 3;
const CUT_MS = 10_000;
const DIVERGENT_KEYS = 10_000;
const CONVERGE_FLOOR_MS = 5000;
const CONVERGE_LIMIT_MS = 60_000;
/** For the row about faults: clients that send one command at a time, and the writes that a lost node misses. */
const CROWD = 20;
const MISSED_KEYS = 50_000;
const FAULT_FLOOR = 0.5;
const JOIN_LIMIT_MS = 600_000;
const POLICY = ['--appendfsync', 'everysec'];

const { values: flags } = parseArgs({
  options: {
    quick: { type: 'boolean', default: false },
    check: { type: 'boolean', default: false },
    rounds: { type: 'string' },
    only: { type: 'string' },
  },
});
const quick = flags.quick;
const rounds = Number(flags.rounds ?? (quick ? 1 : 3));
/** The parts that `--only main` selects. */
const MAIN = ['rates', 'sizes', 'latency'];
const only = flags.only?.split(',').flatMap((name) => (name === 'main' ? MAIN : name)) ?? null;
const wants = (name: string) => only === null || only.includes(name);

const rows: Row[] = [];
const missed: string[] = [];

function row(what: string, gramme: string, redis: string, ratio: string): void {
  rows.push([what, gramme, redis, ratio]);
  console.log(`${what.padEnd(60)} ${gramme.padStart(26)} ${redis.padStart(26)} ${ratio.padStart(6)}`);
}

function showTable(name: string, table: string): void {
  if (!quick) updatePage(table, `bench:${name}`);
  console.log(`\n${table}`);
}

// ---------------------------------------------------------------------- rates

interface Step {
  name: string;
  workload: Workload;
  pipeline: number;
  floor: number;
}

/** The aims for strings are higher than the floors: 0.5, 0.6, 0.5 and 0.4. */
const STEPS: Step[] = [
  { name: 'SET', workload: 'set', pipeline: 1, floor: 0.35 },
  { name: 'GET', workload: 'get', pipeline: 1, floor: 0.4 },
  { name: 'SET -P 16', workload: 'set', pipeline: 16, floor: 0.3 },
  { name: 'GET -P 16', workload: 'get', pipeline: 16, floor: 0.25 },
  { name: 'HSET of 4 fields -P 16', workload: 'hset', pipeline: 16, floor: 0.15 },
];
const REQUESTS = quick ? 40_000 : 200_000;

/** Runs all workloads on one set of fresh servers, each after its own warm-up. */
async function allSteps(ports: readonly number[]): Promise<Measured[]> {
  const measured: Measured[] = [];
  for (const step of STEPS) {
    const requests = REQUESTS * (step.pipeline > 1 ? 3 : 1);
    await spread(ports, step, requests / 5);
    measured.push(await spread(ports, step, requests));
  }
  return measured;
}

/** Writes keys to read, the same number for each server. */
const prefill = (port: number) => run(port, 'set', { requests: quick ? 100_000 : 300_000, pipeline: 16 });

async function redisTurn(): Promise<Measured[]> {
  const started = await startServer('redis', 'everysec');
  try {
    await prefill(started.server.port);
    return await allSteps([started.server.port]);
  } finally {
    await endServer(started);
  }
}

async function withCluster<T>(use: (cluster: ProcessCluster) => Promise<T>, nodes = NODES): Promise<T> {
  const cluster = await startProcesses(nodes, ...POLICY);
  try {
    return await use(cluster);
  } finally {
    await cluster.stop();
  }
}

const grammeTurn = (count: number) =>
  withCluster(async ({ nodes }) => {
    const ports = nodes.map((m) => m.port);
    await prefill(ports[0]);
    return allSteps(ports.slice(0, count));
  });

/** The rate of three nodes together, in commands per second. The latency row uses half of it as its load. */
let grammeRate = 0;

async function rates(): Promise<void> {
  const one: Measured[][] = [];
  const three: Measured[][] = [];
  const redis: Measured[][] = [];
  for (let i = 0; i < rounds; i++) {
    redis.push(await redisTurn());
    one.push(await grammeTurn(1));
    three.push(await grammeTurn(NODES));
  }
  for (const [where, ours] of [
    ['via one node', one],
    ['spread over three', three],
  ] as const) {
    STEPS.forEach(({ name, floor }, s) => {
      const [a, b, ratio] = middleRound(ours, redis, (turn) => turn[s].perSecond);
      const what = `${name}, ${where}`;
      row(what, withP99(a[s]), withP99(b[s]), ratio.toFixed(2));
      if (ratio < floor) missed.push(`${what}: ${ratio.toFixed(2)}, the floor is ${floor}`);
    });
  }
  grammeRate = median(three.map((t) => (t[0].perSecond + t[1].perSecond) / 2));
}

// ---------------------------------------------------------------------- large values

const SIZE_FLOOR = 0.25;

async function sizes(): Promise<void> {
  const redis = await startServer('redis', 'everysec');
  try {
    await withCluster(async ({ nodes }) => {
      for (const kb of [10, 100, 1000]) {
        const size = { requests: Math.ceil((quick ? 50_000 : 200_000) / kb), keyspace: 1000, valueBytes: kb * 1000 };
        const ours: Measured[] = [];
        const theirs: Measured[] = [];
        for (let i = 0; i < rounds; i++) {
          ours.push(await run(nodes[0].port, 'set', size));
          theirs.push(await run(redis.server.port, 'set', size));
        }
        const [a, b, ratio] = middleRound(ours, theirs, (m) => m.perSecond);
        const shown = (m: Measured) => `${thousands(m.perSecond)}/s`;
        row(`SET of ${thousands(kb)} KB, via one node`, shown(a), shown(b), ratio.toFixed(2));
        if (ratio < SIZE_FLOOR) missed.push(`SET of ${kb} KB: ${ratio.toFixed(2)}, the floor is ${SIZE_FLOOR}`);
      }
    });
  } finally {
    await endServer(redis);
  }
}

// ---------------------------------------------------------------------- latency at half load

async function latency(): Promise<void> {
  const seconds = quick ? 10 : 30;
  const warmUp = 3;
  if (grammeRate === 0) {
    grammeRate = await withCluster(async ({ nodes }) => {
      await prefill(nodes[0].port);
      const ports = nodes.map((m) => m.port);
      const [set, get] = [await spread(ports, STEPS[0], REQUESTS), await spread(ports, STEPS[1], REQUESTS)];
      return (set.perSecond + get.perSecond) / 2;
    });
  }
  const rate = Math.round(grammeRate / 2);
  const ours = await withCluster(async ({ nodes }) => {
    const ports = nodes.map((m) => m.port);
    await prefill(ports[0]);
    await paced(ports, rate, warmUp);
    return paced(ports, rate, seconds);
  });
  const started = await startServer('redis', 'everysec');
  try {
    const ports = [started.server.port];
    await prefill(ports[0]);
    await paced(ports, rate, warmUp);
    const theirs = await paced(ports, rate, seconds);
    for (const [name, of] of [
      ['p50', 'p50'],
      ['p99', 'p99'],
      ['p99.9', 'p999'],
    ] as const) {
      const what = `${name} at ${thousands(rate)}/s, SET and GET, spread (half load)`;
      row(what, `${ours[of].toFixed(2)} ms`, `${theirs[of].toFixed(2)} ms`, (theirs[of] / ours[of]).toFixed(2));
    }
    if (ours.errors > 0) missed.push(`${ours.errors} error replies at half load`);
    const behind = ours.perSecond / rate;
    if (behind < 0.98)
      missed.push(`at half load only ${Math.round(behind * 100)} % of the commands came through in time`);
  } finally {
    await endServer(started);
  }
}

// ---------------------------------------------------------------------- convergence

/** Writes half of the keys on a node that is cut off and half on the others, then heals the links. */
const converge = () =>
  withCluster(async (cluster) => {
    const [alone, ...others] = cluster.nodes;
    await fill(others[0].port, quick ? 20_000 : 100_000, 100);
    await cluster.converged(CONVERGE_LIMIT_MS);
    const began = performance.now();
    await cluster.cut([alone]);
    // A write that is forwarded before the cut is noticed would be in doubt.
    await cluster.settled();
    const half = Array.from({ length: DIVERGENT_KEYS / 2 }, (_, i) => i);
    const value = 'y'.repeat(100);
    for (const [port, side] of [
      [alone.port, 'alone'],
      [others[0].port, 'others'],
    ] as const) {
      await sendAll(
        port,
        half,
        (i) => ['SET', `${side}:${i}`, value],
        (i, reply) => {
          if (reply !== 'OK') throw new Error(`${side}:${i} was answered ${reply}`);
        },
      );
    }
    await sleep(CUT_MS - (performance.now() - began));
    await cluster.heal();
    const healedAt = performance.now();
    await cluster.agreed(CONVERGE_LIMIT_MS);
    const ms = performance.now() - healedAt;
    const what = `agreed after a ${CUT_MS / 1000} s network partition with ${thousands(DIVERGENT_KEYS)} divergent keys`;
    row(what, `${thousands(ms)} ms`, '', '');
    if (ms > CONVERGE_FLOOR_MS)
      missed.push(`${what}: ${thousands(ms)} ms, the floor is ${thousands(CONVERGE_FLOOR_MS)}`);
  });

// ---------------------------------------------------------------------- a node that is lost, and comes back

function stretchRow(what: string, { perSecond, p99, worst, errors }: Stretch, calm: Stretch): number {
  const share = perSecond / calm.perSecond;
  const told = `${thousands(perSecond)}/s, p99 ${p99.toFixed(0)} ms, ${worst.toFixed(0)} at worst`;
  row(`${what}${errors > 0 ? `, ${errors} errors` : ''}`, told, '', share.toFixed(2));
  return share;
}

/** Measures clients of the other nodes while a node is cut off, is killed, comes back and catches up. */
const faults = () =>
  withCluster(async (cluster) => {
    const [lost, ...others] = cluster.nodes;
    const ports = others.map((m) => m.port);
    await fill(ports[0], 100_000, 100);
    await cluster.converged(CONVERGE_LIMIT_MS);
    const crowd = await Crowd.start(ports, CROWD);
    const alone = await Crowd.start([lost.port], CROWD / 2);
    const hinted = async () => {
      const each = await Promise.all(cluster.up.map((m) => m.info('dynamo')));
      return each.reduce((sum, fields) => sum + Number(fields.get('hints_held') ?? Number.NaN), 0);
    };
    const during = async (ms: number): Promise<[Stretch, Stretch]> => {
      crowd.stretch();
      alone.stretch();
      await sleep(ms);
      return [crowd.stretch(), alone.stretch()];
    };
    await during(2000);
    const [calm, calmAlone] = await during(4000);
    stretchRow(`${CROWD} clients of two nodes, all healthy`, calm, calm);
    for (const m of others) await lost.call('DYNAMO', 'LINKS', 'CUT', m.id);
    const first = await during(1000);
    const later = await during(4000);
    stretchRow('the third is isolated: first second', first[0], calm);
    const shares = [stretchRow('... and from then on', later[0], calm)];
    stretchRow(`${CROWD / 2} clients of the isolated one: first second`, first[1], calmAlone);
    shares.push(stretchRow('... and from then on', later[1], calmAlone));
    for (const m of others) await lost.call('DYNAMO', 'LINKS', 'HEAL', m.id);
    alone.end();
    while ((await hinted()) > 0) await sleep(500);
    await during(1000);
    const [before] = await during(3000);
    stretchRow('healthy again, without the clients of the third', before, before);
    await lost.kill();
    await fill(ports[0], MISSED_KEYS, 100);
    crowd.stretch();
    const restarted = lost.restart();
    let worst = 0;
    let slowest = Number.POSITIVE_INFINITY;
    const began = performance.now();
    do {
      await sleep(500);
      const { perSecond, worst: wait } = crowd.stretch();
      worst = Math.max(worst, wait);
      slowest = Math.min(slowest, perSecond);
    } while ((await hinted()) > 0 && performance.now() - began < CONVERGE_LIMIT_MS);
    await restarted;
    const seconds = (performance.now() - began) / 1000;
    const share = slowest / before.perSecond;
    const what = `a node is back after ${seconds.toFixed(1)} s with ${thousands(MISSED_KEYS)} keys to catch up: slowest half second`;
    row(what, `${thousands(slowest)}/s, ${worst.toFixed(0)} ms at worst`, '', share.toFixed(2));
    crowd.end();
    if (Math.min(share, ...shares) < FAULT_FLOOR)
      missed.push('clients keep less than half of the calm rate while a node is lost');
  });

// ---------------------------------------------------------------------- five nodes, cut into three and two

const SPLIT_NODES = 5;
const SPLIT_CLIENTS_PER_NODE = 4;
const SPLIT_MS = quick ? 4000 : 8000;

/** Processor time in us that these nodes have used so far, and the messages that they have sent. */
async function effortOf(side: ProcessCluster['nodes']): Promise<{ us: number; messages: number }> {
  const each = await Promise.all(side.map((m) => m.info('everything')));
  const sum = (name: string) => each.reduce((all, fields) => all + Number(fields.get(name) ?? Number.NaN), 0);
  return { us: (sum('used_cpu_user') + sum('used_cpu_sys')) * 1e6, messages: sum('bus_frames_out') };
}

/** Measures the clients of each side, before and after the links between the sides are cut. */
const split = () =>
  withCluster(async (cluster) => {
    const sides = [cluster.nodes.slice(0, 3), cluster.nodes.slice(3)];
    const ports = sides.map((side) => side.map((m) => m.port));
    const crowds = await Promise.all(ports.map((x) => Crowd.start(x, x.length * SPLIT_CLIENTS_PER_NODE)));
    const measure = async (i: number) => {
      const before = await effortOf(sides[i]);
      crowds[i].stretch();
      await sleep(SPLIT_MS);
      const stretch = crowds[i].stretch();
      const after = await effortOf(sides[i]);
      const commands = (stretch.perSecond * SPLIT_MS) / 1000;
      const [us, messages] = [(after.us - before.us) / commands, (after.messages - before.messages) / commands];
      return { stretch, cost: `${us.toFixed(0)} us, ${messages.toFixed(1)} messages` };
    };
    await sleep(SPLIT_MS);
    const calm = await Promise.all([measure(0), measure(1)]);
    for (const a of sides[0]) for (const b of sides[1]) await a.call('DYNAMO', 'LINKS', 'CUT', b.id);
    await sleep(SPLIT_MS / 2);
    const apart = await Promise.all([measure(0), measure(1)]);
    for (const crowd of crowds) crowd.end();
    sides.forEach(({ length }, i) => {
      stretchRow(`clients of ${length} of five nodes, all healthy`, calm[i].stretch, calm[i].stretch);
      row('... a command costs these nodes', calm[i].cost, '', '');
      const share = stretchRow('... cut from the others', apart[i].stretch, calm[i].stretch);
      row('... a command costs these nodes', apart[i].cost, '', '');
      if (share < FAULT_FLOOR) missed.push(`the side of ${length} nodes keeps less than half of its rate`);
    });
  }, SPLIT_NODES);

// ---------------------------------------------------------------------- a fourth node

/** Bytes that the nodes have sent to each other. Only received bytes are counted, so each counts once. */
async function busBytes(cluster: ProcessCluster): Promise<number> {
  const each = await Promise.all(cluster.nodes.map((m) => m.info('cluster')));
  return each.reduce((sum, fields) => sum + Number(fields.get('bus_bytes_in') ?? Number.NaN), 0);
}

const join = () =>
  withCluster(async (cluster) => {
    const keys = quick ? 100_000 : 1_000_000;
    const valueBytes = 100;
    await fill(cluster.nodes[0].port, keys, valueBytes);
    // the writes must be finished before the measurement starts
    await sleep(5000);
    const before = await busBytes(cluster);
    const began = performance.now();
    const added = await cluster.add();
    await cluster.settled(JOIN_LIMIT_MS);
    const seconds = (performance.now() - began) / 1000;
    const bytes = (await busBytes(cluster)) - before;
    const holds = Number((await added.info('dynamo')).get('partitions_held'));
    const partitions = Number((await added.info('dynamo')).get('partitions'));
    const data = (keys * (valueBytes + 'key:000000000000'.length) * holds) / partitions;
    const what = `a fourth node joins ${thousands(keys)} keys of ${valueBytes} bytes`;
    row(what, `${seconds.toFixed(1)} s`, '', '');
    row(
      `bytes on the bus meanwhile (its share of keys and values is ${thousands(data / 1e6)} MB)`,
      `${thousands(bytes / 1e6)} MB`,
      '',
      '',
    );
  });

// ---------------------------------------------------------------------- all of it

for (const tool of ['redis-server', 'redis-benchmark']) {
  if (!isInstalled(tool)) {
    console.error(`${tool} is not installed; it is what Gramme is measured against, and with`);
    process.exit(2);
  }
}
console.log(machine());
if (wants('rates')) await rates();
if (wants('sizes')) await sizes();
if (wants('latency')) await latency();
if (wants('converge')) await converge();
if (wants('faults')) await faults();
if (wants('split')) await split();
if (wants('join')) await join();
if (wants('equal')) showTable('equal', await equalPromiseTable(rounds));
if (wants('first')) showTable('first', await firstClusterTable(rounds));
if (wants('connections')) showTable('connections', await connectionsTable(rounds));
if (wants('visits')) showTable('visits', await visitsTable(rounds));
if (wants('queue')) showTable('queue', await warmQueueTable(rounds));
if (wants('speed')) showTable('speed', await speedTable(rounds));
if (wants('jobs')) showTable('jobs', await jobsTable());
if (wants('quiet')) showTable('quiet', await quietTable(quick ? 3 : 10));
if (wants('tail')) showTable('tail', await tailTable(quick ? 15 : 40));
if (wants('scale')) showTable('scale', await scaleTable());
if (wants('outage')) showTable('outage', await outageTable(rounds));
if (wants('durable')) {
  const table = await durableTable(rounds);
  if (table === null) console.log('\n`durable` is left out, because it needs WAITAOF: install Valkey or Redis 7.2');
  else showTable('durable', table);
}
const notes = [
  `${machine()}; redis-benchmark -c ${CLIENTS} -d 100 -r 1000000, the middle of ${rounds} rounds, servers in turn, AOF \`everysec\``,
];
if (rows.length > 0) console.log(`\n${markdown(rows, notes)}`);
for (const m of missed) console.log(`below its floor: ${m}`);
process.exit(flags.check && missed.length > 0 ? 1 : 0);
