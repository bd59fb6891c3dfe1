/**
 * Measures how long a client can't write when its server fails, and which of its writes are lost, doubled or failed.
 * The same Sentinel client runs against Gramme and against real Sentinels, and `connect` runs beside it on Gramme.
 * So does a plain client with its default settings, behind the proxy.
 *
 * Each run has fresh servers, because a Sentinel that has been frozen, or has just led a failover, holds back for a
 * while. The systems run side by side and in step, so that no start of a process falls into another system's outage.
 *
 * A fault strikes the client's node, which in Gramme is also the lead, together with the Sentinel of that machine. A
 * cut silently drops the traffic to the other two machines, while the client still reaches all. The client stops
 * writing before the fault ends. Gramme's list is read after the node has returned, and Valkey's at the primary that
 * the other Sentinels name.
 */
import { Redis } from 'ioredis';
import { HOST } from '../../compat-tests/harness/clients.ts';
import { freePort } from '../../compat-tests/harness/ports.ts';
import { atEnd, ManualScope, type Scope } from '../../compat-tests/harness/scope.ts';
import { launchTool } from '../../compat-tests/harness/tool.ts';
import { eventually, sleep } from '../../compat-tests/harness/waiting.ts';
import { connect } from '../../src/client.ts';
import { type Fault, MASTER_NAME, type System, startGramme, startWithSentinels } from './failover-systems.ts';
import { peerName } from './servers.ts';
import { machine, markdown, median, type Row, thousands } from './table.ts';

/** A client has this many writers. Each pauses for `PAUSE_MS` after a write. */
const WRITERS = 4;
const PAUSE_MS = 40;
/** For this many ms before the fault the writers do not pause, so that it meets writes in flight. */
const RUSH_MS = 100;
const WARM_UP_MS = 1500;
/** A Sentinel pings once a second, so a fault comes after a random part of this time, in ms. */
const JITTER_MS = 1000;
/** The client writes for so long after the fault has begun, in ms. While its writes fail, it goes on to the limit. */
const FAULT_MS = 10_000;
const FAULT_LIMIT_MS = 60_000;

/** The settings that docs/reference/OTHER-CLIENTS.md advises. */
const ADVISED = { socketTimeout: 3000, connectTimeout: 2000, sentinelCommandTimeout: 1000 };

/** @param run decides which Sentinel the client asks first. In every third run it is the one that is struck. */
type OpenClient = (system: System, run: number, scope: Scope) => Redis | Promise<Redis>;

const sentinelClient: OpenClient = ({ sentinelPorts: ports, natMap }, run) => {
  const sentinels = ports.map((_, i) => ({ host: HOST, port: ports[(run + 1 + i) % ports.length] }));
  return new Redis({ ...ADVISED, name: MASTER_NAME, sentinels, natMap });
};
const ownClient: OpenClient = ({ dataPorts }) => connect(dataPorts.map((port) => `${HOST}:${port}`));
const proxyClient: OpenClient = async ({ dataPorts }, _, scope) => {
  const port = await freePort();
  const nodes = dataPorts.map((at) => `${HOST}:${at}`);
  await launchTool(scope, ['proxy', ...nodes, '--port', String(port)]).printed('ready');
  return new Redis(port, HOST);
};

const FAULTS: [name: string, fault: Fault][] = [
  ['stops cleanly', 'SIGTERM'],
  ['is killed', 'SIGKILL'],
  ['freezes', 'SIGSTOP'],
  ['is cut off', 'cut'],
];

const SYSTEMS: [start: (scope: Scope) => Promise<System>, clients: Record<string, OpenClient>][] = [
  [
    startGramme,
    { 'Gramme, `connect`': ownClient, 'Gramme, proxy': proxyClient, 'Gramme, Sentinel client': sentinelClient },
  ],
  [(scope) => startWithSentinels(scope, 5000), { 'Sentinel at 5 s': sentinelClient }],
  [(scope) => startWithSentinels(scope, 1000), { 'Sentinel at 1 s': sentinelClient }],
];
const NAMES = SYSTEMS.flatMap(([, clients]) => Object.keys(clients));

interface Run {
  /** The longest time between two acknowledged writes, in ms. */
  outageMs: number;
  lost: number;
  doubled: number;
  failed: number;
}

/** Pushes numbers to a list of its own, and notes what becomes of them. */
class Writers {
  isRushing = false;
  private outageMs = 0;
  private failed = 0;
  private next = 0;
  private acknowledgedAt = 0;
  private faultAt = Number.POSITIVE_INFINITY;
  private readonly acknowledged: string[] = [];
  readonly done: Promise<unknown>;
  private readonly redis: Redis;
  private readonly key: string;

  constructor(redis: Redis, key: string) {
    this.redis = redis;
    this.key = key;
    this.done = Promise.all(Array.from({ length: WRITERS }, () => this.write()));
  }

  onFault(): void {
    this.isRushing = false;
    this.outageMs = 0;
    this.faultAt = performance.now();
  }

  private async write(): Promise<void> {
    while (this.acknowledgedAt < this.faultAt + FAULT_MS && performance.now() < this.faultAt + FAULT_LIMIT_MS) {
      if (!this.isRushing) await sleep(PAUSE_MS);
      const number = String(this.next++);
      const length = await this.redis.rpush(this.key, number).catch(() => null);
      const now = performance.now();
      this.outageMs = Math.max(this.outageMs, now - this.acknowledgedAt);
      if (length === null) this.failed++;
      else {
        this.acknowledged.push(number);
        this.acknowledgedAt = now;
      }
    }
  }

  compareWith(items: readonly string[]): Run {
    const kept = new Set(items);
    const lost = this.acknowledged.filter((number) => !kept.has(number)).length;
    return { outageMs: this.outageMs, lost, doubled: items.length - kept.size, failed: this.failed };
  }
}

/** Strikes the system while its clients write, and returns a function that finds the run of each. */
async function writeThrough(scope: Scope, system: System, clients: Redis[], fault: Fault) {
  for (const redis of clients) atEnd(scope, () => redis.disconnect());
  for (const redis of clients)
    await eventually(async () => {
      const [, port] = (await redis.config('GET', 'port')) as string[];
      if (Number(port) !== system.dataPorts[0]) throw new Error('a client is not at the master');
    });
  const all = clients.map((redis, i) => new Writers(redis, `numbers:${i}`));
  await sleep(WARM_UP_MS + Math.random() * JITTER_MS);
  for (const writers of all) writers.isRushing = true;
  await sleep(RUSH_MS);
  for (const writers of all) writers.onFault();
  await Promise.all([system.strike(fault), ...all.map(({ done }) => done)]);
  return async () => {
    const server = await system.outcome();
    const itemsOf = async (i: number) => (await server.call('LRANGE', `numbers:${i}`, 0, -1)) as string[];
    return Promise.all(all.map(async (writers, i) => writers.compareWith(await itemsOf(i))));
  };
}

/** Returns one run of each client. */
async function runAll(fault: Fault, run: number): Promise<Run[]> {
  const scope = new ManualScope();
  try {
    const systems = await Promise.all(SYSTEMS.map(([start]) => start(scope)));
    const clientsOf = (i: number) =>
      Object.values(SYSTEMS[i][1]).map(async (open) => (await open(systems[i], run, scope)).on('error', () => {}));
    const clients = await Promise.all(systems.map((_, i) => Promise.all(clientsOf(i))));
    const compares = await Promise.all(systems.map((system, i) => writeThrough(scope, system, clients[i], fault)));
    return (await Promise.all(compares.map((compare) => compare()))).flat();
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
  const medianAndWorst = (field: keyof Run, show: (n: number) => string) => {
    const values = runs.map((run) => run[field]);
    const [middle, worst] = [median(values), Math.max(...values)].map(show);
    return middle === worst ? middle : `${middle} (${worst})`;
  };
  return [
    medianAndWorst('outageMs', seconds),
    medianAndWorst('lost', thousands),
    medianAndWorst('doubled', thousands),
    medianAndWorst('failed', thousands),
  ];
}

export async function outageTable(runs: number): Promise<string> {
  const rows: Row[] = [];
  for (const [what, fault] of FAULTS) {
    const all: Run[][] = [];
    for (let run = 0; run < runs; run++) {
      all.push(await withoutClientErrors(() => runAll(fault, run)));
      const told = all[run].map(({ outageMs, lost }, i) => `${NAMES[i]}: ${seconds(outageMs)}, ${lost} lost`);
      console.log(`the node ${what.padEnd(14)} ${told.join('; ')}`);
    }
    NAMES.forEach((name, i) => {
      rows.push([i === 0 ? what : '', name, ...cellsOf(all.map((each) => each[i]))]);
    });
  }
  const how = `${WRITERS} writers that pause for ${PAUSE_MS} ms, during ${FAULT_MS / 1000} s of the fault`;
  return markdown(
    rows,
    [`${machine()}; ${peerName()} and its Sentinel; ${how}`],
    ["the client's node", 'system', 'outage', 'lost', 'doubled', 'failed'],
  );
}
