/**
 * Measures how long a Sentinel client can't write when its server fails, and which of its writes are lost or doubled.
 * The same client runs against Gramme and against real Sentinels.
 *
 * Each run has fresh servers, because a Sentinel that has been frozen, or has just led a failover, holds back for a
 * while. The systems run side by side and in step, so that no start of a process falls into another system's outage.
 */
import { Redis, type RedisOptions } from 'ioredis';
import { HOST } from '../../compat-tests/harness/clients.ts';
import { ManualScope, type Scope } from '../../compat-tests/harness/scope.ts';
import { arrival, sleep } from '../../compat-tests/harness/waiting.ts';
import { type Fault, MASTER_NAME, type System, startGramme, startWithSentinels } from './failover-systems.ts';
import { peerName } from './servers.ts';
import { machine, markdown, median, type Row, thousands } from './table.ts';

const KEY = 'numbers';
/** The client pauses so long after each write, in ms. */
const PAUSE_MS = 10;
const WARM_UP_MS = 1500;
/** A Sentinel pings once a second, so a fault comes after a random part of this time, in ms. */
const JITTER_MS = 1000;
/** The client writes for so long after the fault has begun, in ms. While its writes fail, it goes on to the limit. */
const FAULT_MS = 10_000;
const FAULT_LIMIT_MS = 60_000;

const CLIENT: RedisOptions = {
  name: MASTER_NAME,
  failoverDetector: true,
  commandTimeout: 1000,
  sentinelCommandTimeout: 500,
  maxRetriesPerRequest: null,
  retryStrategy: () => 50,
  sentinelRetryStrategy: () => 50,
};

const FAULTS: [name: string, fault: Fault][] = [
  ['stops cleanly', 'SIGTERM'],
  ['is killed', 'SIGKILL'],
  ['freezes', 'SIGSTOP'],
  ['is cut off', 'cut'],
];

const SYSTEMS: [name: string, start: (scope: Scope) => Promise<System>][] = [
  ['Gramme', startGramme],
  ['Sentinel, 5 s', (scope) => startWithSentinels(scope, 5000)],
  ['Sentinel, 1 s', (scope) => startWithSentinels(scope, 1000)],
];

/** What a client has seen in one run. */
interface Seen {
  /** The longest time between two acknowledged writes, in ms. */
  outageMs: number;
  acknowledged: string[];
  /** True if ioredis gave up, and had to be told to connect again. */
  hasGivenUp: boolean;
}

interface Run extends Seen {
  lost: number;
  doubled: number;
}

/**
 * Pushes numbers to a list, one at a time, and strikes the system between two of them.
 * @param run decides which Sentinel the client asks first. In every third run it is the one that is struck.
 */
async function writeThrough(system: System, fault: Fault, run: number): Promise<Seen> {
  const { sentinelPorts: ports, natMap } = system;
  const sentinels = ports.map((_, i) => ({ host: HOST, port: ports[(run + 1 + i) % ports.length] }));
  const redis = new Redis({ ...CLIENT, sentinels, natMap } as object).on('error', () => {});
  const seen: Seen = { outageMs: 0, acknowledged: [], hasGivenUp: false };
  // ioredis ends for good if `+switch-master` arrives while it asks a Sentinel.
  redis.on('end', () => {
    seen.hasGivenUp = true;
    redis.connect().catch(() => {});
  });
  let next = 0;
  let acknowledgedAt = 0;
  /** Writes for this time, and then until a write is acknowledged. */
  const writeFor = async (ms: number) => {
    const began = performance.now();
    while (acknowledgedAt < began + ms && performance.now() < began + FAULT_LIMIT_MS) {
      await sleep(PAUSE_MS);
      const number = String(next++);
      const length = await redis.rpush(KEY, number).catch(() => null);
      const now = performance.now();
      seen.outageMs = Math.max(seen.outageMs, now - acknowledgedAt);
      if (length === null) continue;
      seen.acknowledged.push(number);
      acknowledgedAt = now;
    }
  };
  try {
    await arrival('the client to subscribe', new Promise((resolve) => redis.once('failoverSubscribed', resolve)));
    await writeFor(WARM_UP_MS + Math.random() * JITTER_MS);
    seen.outageMs = 0;
    await Promise.all([system.strike(fault), writeFor(FAULT_MS)]);
    return seen;
  } finally {
    redis.removeAllListeners('end').disconnect();
  }
}

async function compareWithData(system: System, seen: Seen): Promise<Run> {
  const items = (await (await system.outcome()).call('LRANGE', KEY, 0, -1)) as string[];
  const kept = new Set(items);
  const lost = seen.acknowledged.filter((number) => !kept.has(number)).length;
  return { ...seen, lost, doubled: items.length - kept.size };
}

/** Returns one run of each system. */
async function runAll(fault: Fault, run: number): Promise<Run[]> {
  const scope = new ManualScope();
  try {
    const systems = await Promise.all(SYSTEMS.map(([, start]) => start(scope)));
    const seen = await Promise.all(systems.map((system) => writeThrough(system, fault, run)));
    return await Promise.all(systems.map((system, i) => compareWithData(system, seen[i])));
  } finally {
    await scope.end();
  }
}

/** Hides the errors of ioredis's own connections to Sentinels. It prints them, and offers no way to listen for them. */
async function withoutClientErrors<T>(work: () => Promise<T>): Promise<T> {
  const { error } = console;
  console.error = (...args) => String(args[0]).startsWith('[ioredis]') || error(...args);
  try {
    return await work();
  } finally {
    console.error = error;
  }
}

const seconds = (ms: number) => `${(ms / 1000).toFixed(1)} s`;

function cellsOf(runs: readonly Run[]): Row {
  const medianAndWorst = (field: 'outageMs' | 'lost' | 'doubled', show: (n: number) => string) => {
    const values = runs.map((run) => run[field]);
    const [middle, worst] = [median(values), Math.max(...values)].map(show);
    return middle === worst ? middle : `${middle} (${worst})`;
  };
  return [
    medianAndWorst('outageMs', seconds),
    medianAndWorst('lost', thousands),
    medianAndWorst('doubled', thousands),
    `${runs.filter(({ hasGivenUp }) => hasGivenUp).length} of ${runs.length}`,
  ];
}

export async function outageTable(runs: number): Promise<string> {
  const rows: Row[] = [];
  for (const [what, fault] of FAULTS) {
    const all: Run[][] = [];
    for (let run = 0; run < runs; run++) {
      all.push(await withoutClientErrors(() => runAll(fault, run)));
      const told = all[run].map(({ outageMs, lost }, i) => `${SYSTEMS[i][0]}: ${seconds(outageMs)}, ${lost} lost`);
      console.log(`the node ${what.padEnd(14)} ${told.join('; ')}`);
    }
    SYSTEMS.forEach(([name], i) => {
      rows.push([i === 0 ? what : '', name, ...cellsOf(all.map((each) => each[i]))]);
    });
  }
  const how = `${PAUSE_MS} ms between writes, for ${FAULT_MS / 1000} s of the fault`;
  return markdown(
    rows,
    [`${machine()}; ${peerName()} and its Sentinel; ${how}`],
    ["the client's node", 'system', 'outage', 'lost', 'doubled', 'gave up'],
  );
}
