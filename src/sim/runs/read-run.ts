/**
 * A random run that checks reads under a read lease. Clients at every node increment and read a few counters, while faults
 * strike the lead or the whole cluster. A read is *stale* if it returns less than an increment that was acknowledged before
 * the read was sent.
 *
 * Under the durable profile no read may be stale. Under the cache profile a confirmed read may be, so only the reads that
 * a read lease has covered are judged.
 */
import { type Verdict, verdict } from '../checkers/verdict.ts';
import { type Machine, mix, SimCluster } from '../cluster.ts';
import { FAULTS, Nemesis } from '../faults/nemesis.ts';
import { restart, until } from '../processes.ts';
import { SeededRandom } from '../world/random.ts';

const KEYS = ['a', 'b', 'c'];
const EPISODES = 4;
const NEMESIS_MS = 12_000;
const WRITERS = 2;
const [READ_THINK_MS, WRITE_THINK_MS] = [24, 200];
const CALL_MS = 1500;
const READY_MS = 90_000;
const RUN_MS = 1_200_000;

/** Faults that are aimed at the lead while it holds a read lease. */
const LEAD_FAULTS = ['kill', 'pause', 'isolate', 'reset', 'one-way', 'suspend', 'grantor-restart'] as const;
type LeadFault = (typeof LEAD_FAULTS)[number];

export interface ReadPlan {
  readonly seed: number;
  readonly nodes: number;
  readonly isCache: boolean;
  /** The faults of the lead. Without any, the run has those of all other random runs. */
  readonly faults: readonly LeadFault[];
}

export function drawReadPlan(seed: number): ReadPlan {
  const random = new SeededRandom(mix(seed, 43));
  const [nodes, isCache] = [random.pick([2, 3, 3, 3]), random.next() < 0.5];
  return { seed, nodes, isCache, faults: random.next() < 0.6 ? LEAD_FAULTS : [] };
}

export async function runReads(plan: ReadPlan, print?: (line: string) => void): Promise<Verdict[]> {
  const { seed, nodes, isCache, faults } = plan;
  const minimums = isCache ? [] : ['write-min-nodes', 'read-min-nodes'].map((name) => [name, '2']);
  const settings = [['cluster-coordinators', 'one'], ...minimums];
  const cluster = new SimCluster({
    seed,
    nodes,
    partitions: 8,
    appendfsync: 'always',
    settings,
    ...(print && { print }),
  });
  const random = new SeededRandom(mix(seed, 44));
  const counters = new Counters(cluster, random, isCache);
  const alive = verdict('no process fails');
  const whenLeased = async () => {
    const before = counters.leased;
    if (!(await cluster.ready(READY_MS)) || !(await until(cluster, () => counters.leased > before + 20, READY_MS)))
      throw new Error(`the lead gets no read lease: ${cluster.unready()}`);
  };
  const work = async () => {
    await cluster.startAll();
    counters.start();
    await whenLeased();
    if (faults.length === 0) {
      const options = { everyWriteSynced: true, siteFaults: null, aim: () => cluster.time.sleep(1500) };
      // More members than replicas would have no lead.
      const kinds = [
        ...FAULTS.filter((fault) => !['join', 'leave', 'wipe', 'lead'].includes(fault)),
        'link',
        'busy',
      ] as const;
      const nemesis = new Nemesis(cluster, random, random.subset(kinds, 0.3), options);
      await nemesis.run(cluster.time.monotonic() + NEMESIS_MS);
      nemesis.heal();
      await whenLeased();
    }
    for (let i = 0; i < EPISODES && faults.length > 0; i++) {
      await strike(cluster, random, random.pick(faults));
      await whenLeased();
    }
    await counters.stop();
  };
  await cluster.time
    .until(work(), RUN_MS)
    .catch((error: Error) => alive.problems.push(`the run broke off: ${error.stack}`));
  alive.judged = nodes;
  alive.problems.push(...cluster.problems);
  return [alive, counters.fresh];
}

/** Injects a fault, and then heals everything. */
async function strike(cluster: SimCluster, random: SeededRandom, fault: LeadFault): Promise<void> {
  const { network, time } = cluster;
  const [lead, ...others] = cluster.homes(KEYS[0]);
  const hosts = others.map(({ host }) => host);
  /** A firewall drops the lead's packets, and resets the other ends of its links. */
  const resetOthers = () => {
    network.partition([lead.host], hosts);
    for (const host of hosts) network.resetAt(host, lead.host);
  };
  const faults: Record<LeadFault, () => unknown> = {
    kill: () => cluster.kill(lead),
    pause: () => cluster.pause(lead),
    isolate: () => network.partition([lead.host], hosts),
    reset: resetOthers,
    'one-way': () => {
      network.cut(...(random.shuffled([lead.host, hosts[0]]) as [string, string]));
      network.resetAt(hosts[0], lead.host);
    },
    suspend: async () => {
      resetOthers();
      await cluster.suspend(lead, 100 + 400 * random.next());
    },
    'grantor-restart': async () => {
      network.partition([lead.host], hosts);
      for (const other of others) cluster.kill(other);
      await Promise.all(others.map((other) => restart(cluster, other)));
    },
  };
  await time.sleep(100 * random.next());
  cluster.trace.note(`fault: ${fault}`);
  // A suspended machine has only its wall clock to go by.
  if (fault !== 'suspend' && random.next() < 0.4)
    cluster.skew(random.pick(cluster.machines), random.pick([-1, 1]) * random.pick([50, 500, 5000]));
  await faults[fault]();
  await time.sleep(100 + 2000 * random.next() ** 2);
  network.healAll();
  for (const machine of cluster.machines) {
    cluster.skew(machine, 0);
    cluster.resume(machine);
    await restart(cluster, machine);
  }
}

/** A reader and some writers at each node. */
class Counters {
  readonly fresh = verdict('no read is stale');
  /** The number of reads that a read lease has covered. */
  leased = 0;
  private readonly acknowledged = new Map<string, number>();
  private readonly loops: Promise<void>[] = [];
  private isOver = false;
  private readonly cluster: SimCluster;
  private readonly random: SeededRandom;
  private readonly judgesOnlyLeased: boolean;

  constructor(cluster: SimCluster, random: SeededRandom, judgesOnlyLeased: boolean) {
    this.cluster = cluster;
    this.random = random;
    this.judgesOnlyLeased = judgesOnlyLeased;
  }

  start(): void {
    const { cluster, random } = this;
    const [lead] = cluster.homes(KEYS[0]);
    for (const machine of cluster.machines) {
      this.loop(machine, READ_THINK_MS, (ask, key) => this.read(ask, key, machine));
      // A write that waits for replicas holds up all later replies of its node, and so would hide the lead's stale reads.
      const thinkMs = machine === lead ? 20 * WRITE_THINK_MS : WRITE_THINK_MS * random.pick([0.2, 1]);
      for (let i = 0; i < WRITERS; i++) this.loop(machine, thinkMs, (ask, key) => this.write(ask, key));
    }
  }

  private loop({ address }: Machine, thinkMs: number, step: (ask: Ask, key: string) => Promise<void>): void {
    const { cluster, random } = this;
    const client = cluster.client();
    const ask: Ask = async (...words) => {
      const outcome = await client.call(address, words, CALL_MS);
      return outcome.kind === 'ok' ? Number(outcome.reply) : null;
    };
    const run = async () => {
      for (; !this.isOver; await cluster.time.sleep(thinkMs * random.next())) await step(ask, random.pick(KEYS));
    };
    this.loops.push(run());
  }

  async stop(): Promise<void> {
    this.isOver = true;
    await Promise.all(this.loops);
  }

  private async write(ask: Ask, key: string): Promise<void> {
    const value = await ask('INCR', key);
    this.acknowledged.set(key, Math.max(value ?? 0, this.acknowledged.get(key) ?? 0));
  }

  private async read(ask: Ask, key: string, machine: Machine): Promise<void> {
    const [least, before] = [this.acknowledged.get(key) ?? 0, machine.server?.routing?.stats];
    const value = await ask('GET', key);
    const after = machine.server?.routing?.stats;
    const grew = (name: 'leasedReads' | 'confirmedReads' | 'freshened' | 'forwarded') =>
      after?.[name] !== before?.[name];
    const isLeased = grew('leasedReads') && !grew('confirmedReads') && !grew('freshened') && !grew('forwarded');
    if (value === null || (this.judgesOnlyLeased && !isLeased)) return;
    this.leased += Number(isLeased);
    this.fresh.judged++;
    if (value < least)
      this.fresh.problems.push(
        `${machine.name} has read ${value} from ${key} after ${least}, at ${this.cluster.time.monotonic().toFixed(1)}`,
      );
  }
}

/** Sends a command, and resolves with its reply as a number, or with null if there is none. */
type Ask = (...words: string[]) => Promise<number | null>;
