/**
 * A random run that checks split reads (`server/routing/split-reads`) on six nodes with unequal links. A client at each
 * node sends pipelines of MGET, EXISTS and TOUCH, while others increment counters in turn, make transfers between
 * accounts, let keys expire together and flush a database. Nodes stop, join, leave and fail meanwhile.
 *
 * While nodes fail, a command with leases is not isolated, and a flush never is. So what such a command may have spoiled
 * is not judged. The counters need no leases, so split reads must show them at one moment under every fault.
 */
import { sumOf } from '../../base/lists.ts';
import { type Verdict, verdict } from '../checkers/verdict.ts';
import { type Machine, mix, SimCluster } from '../cluster.ts';
import { restart } from '../processes.ts';
import type { Outcome } from '../world/client.ts';
import { CALM } from '../world/network.ts';
import { SeededRandom } from '../world/random.ts';

const NODES = 6;
const keysOf = (name: string) => Array.from({ length: 5 }, (_, i) => `${name}:${i}`);
const [COUNTERS, ACCOUNTS, EXPIRING, FLUSHED] = ['counter', 'account', 'expiring', 'flushed'].map(keysOf);
const TRANSFER = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])";
/** This share of the links is slow, and delays a message by up to `SLOW_LINK_MS`. */
const SLOW_SHARE = 0.15;
const SLOW_LINK_MS = 30;
const MAX_SKEW_MS = 10;
const READ_THINK_MS = 40;
const CALM_MS = 1000;
/** Hints and stray keys of a failure have arrived this many ms after the cluster is ready again. */
const MENDING_MS = 3000;
const CALL_MS = 3000;
const READY_MS = 90_000;
const RUN_MS = 1_200_000;

/** In these episodes coordinators hand their partitions over. */
const CHANGES = ['restart', 'join', 'leave'] as const;
/** In these, writes are rolled back and parts are sent again. */
const FAILURES = ['kill', 'pause', 'isolate', 'rollback'] as const;
type Episode = (typeof CHANGES)[number] | (typeof FAILURES)[number];

export interface SplitPlan {
  readonly seed: number;
  /** The longest pause of a writer, in ms. The shorter it is, the more reads need another round or leases. */
  readonly writeThinkMs: number;
  readonly episodes: readonly Episode[];
}

export function drawSplitPlan(seed: number): SplitPlan {
  const random = new SeededRandom(mix(seed, 45));
  const episodes = random.shuffled<Episode>([random.pick(CHANGES), random.pick(FAILURES)]);
  return { seed, writeThinkMs: random.pick([10, 40, 160]), episodes };
}

export async function runSplits(plan: SplitPlan, print?: (line: string) => void): Promise<Verdict[]> {
  const { seed, episodes } = plan;
  const settings = ['databases', 'write-min-nodes', 'read-min-nodes'].map((name) => [name, '2']);
  const cluster = new SimCluster({ seed, nodes: NODES, appendfsync: 'always', settings, ...(print && { print }) });
  const random = new SeededRandom(mix(seed, 46));
  const clients = new Clients(cluster, random, plan.writeThinkMs);
  const alive = verdict('no process fails');
  const whenReady = async () => {
    if (!(await cluster.ready(READY_MS))) throw new Error(`the cluster is not ready: ${cluster.unready()}`);
  };
  const work = async () => {
    await cluster.startAll();
    await cluster.time.sleep(MENDING_MS);
    makeUnequal(cluster, random);
    clients.start();
    await cluster.time.sleep(CALM_MS);
    for (const episode of episodes) {
      const isFailure = FAILURES.some((failure) => failure === episode);
      if (isFailure) clients.orderlySince = Number.POSITIVE_INFINITY;
      await play(cluster, random, episode);
      await whenReady();
      if (isFailure) clients.orderlySince = cluster.time.monotonic() + MENDING_MS;
      await cluster.time.sleep((isFailure ? MENDING_MS : 0) + CALM_MS);
    }
    await clients.stop();
  };
  await cluster.time
    .until(work(), RUN_MS)
    .catch((error: Error) => alive.problems.push(`the run broke off: ${error.stack}`));
  alive.judged = NODES;
  alive.problems.push(...cluster.problems);
  return [alive, ...Object.values(clients.verdicts)];
}

/** Slows some links down and gives each clock an error, so that the parts of a read run at different times. */
function makeUnequal(cluster: SimCluster, random: SeededRandom): void {
  const delay = { kind: 'uniform', min: 1, max: SLOW_LINK_MS } as const;
  for (const from of cluster.machines) {
    cluster.skew(from, Math.round(MAX_SKEW_MS * (2 * random.next() - 1)));
    for (const to of cluster.machines) {
      if (random.next() < SLOW_SHARE) cluster.network.setFaults(from.host, to.host, { ...CALM, delay });
    }
  }
}

async function play(cluster: SimCluster, random: SeededRandom, episode: Episode): Promise<void> {
  const { network, time } = cluster;
  const counter = random.pick(COUNTERS);
  const [victim, ...replicas] = cluster.homes(counter);
  const others = cluster.machines.filter((machine) => machine !== victim).map(({ host }) => host);
  const episodes: Record<Episode, () => unknown> = {
    restart: () => cluster.stop(victim),
    join: () => cluster.join(),
    leave: () => cluster.leave(victim, READY_MS),
    kill: () => cluster.kill(victim),
    pause: () => cluster.pause(victim),
    isolate: () => network.partition([victim.host], others),
    // The coordinator makes a write that no replica gets, while the other nodes can still send it parts.
    rollback: () => {
      for (const { host } of replicas) network.partition([victim.host], [host]);
      return cluster.client().call(victim.address, ['INCR', counter], CALL_MS);
    },
  };
  cluster.trace.note(`episode: ${episode}`);
  await episodes[episode]();
  await time.sleep(300 + 1200 * random.next());
  for (const host of others) {
    network.heal(victim.host, host);
    network.heal(host, victim.host);
  }
  cluster.resume(victim);
  if (victim.member) await restart(cluster, victim);
}

/** What is known about one pipeline of reads. */
interface Call {
  readonly where: string;
  /** True if no node has failed during the call or shortly before. */
  readonly isOrderly: boolean;
  /** True if none of its reads has taken leases. */
  readonly isWithoutLeases: boolean;
}

/** The writers, and a reader at each node. */
class Clients {
  readonly verdicts = {
    fresh: verdict('no read misses an acknowledged write'),
    ordered: verdict('no read of a pipeline goes backwards'),
    moment: verdict('counters are read at one moment'),
    sum: verdict('no read sees half a transfer'),
    expiry: verdict('keys expire together'),
    flush: verdict('no read sees half a flush'),
    served: verdict('no read fails while no node does'),
  };
  /** No node has failed since this monotonic time. */
  orderlySince = 0;
  /** The highest acknowledged value of each counter. */
  private readonly acknowledged = COUNTERS.map(() => 0);
  /** For each value of each counter, what was acknowledged when the increment that has returned it was sent. */
  private readonly precedes = COUNTERS.map(() => new Map<number, number[]>());
  private readonly snapshots: { where: string; values: Map<number, number> }[] = [];
  private readonly loops: Promise<void>[] = [];
  private isOver = false;
  private readonly cluster: SimCluster;
  private readonly random: SeededRandom;
  private readonly writeThinkMs: number;

  constructor(cluster: SimCluster, random: SeededRandom, writeThinkMs: number) {
    this.cluster = cluster;
    this.random = random;
    this.writeThinkMs = writeThinkMs;
  }

  start(): void {
    const { cluster, random, writeThinkMs } = this;
    for (const machine of cluster.machines) this.loop(READ_THINK_MS, (send) => this.read(send, machine), machine);
    // Two increments follow each other closely, so that both fit between the parts of one read.
    this.loop(writeThinkMs, async (send) => {
      for (const k of random.shuffled([...COUNTERS.keys()]).slice(0, 2)) await this.increment(send, k);
    });
    this.loop(2 * writeThinkMs, async (send) => {
      await send(['EVAL', TRANSFER, '2', ...random.shuffled(ACCOUNTS).slice(0, 2), String(1 + random.int(100))]);
    });
    this.loop(writeThinkMs, async (send) => {
      const ttlMs = 60 + random.int(40);
      await send(['MSETEX', String(EXPIRING.length), ...EXPIRING.flatMap((key) => [key, '1']), 'PX', String(ttlMs)]);
      await cluster.time.sleep(ttlMs);
    });
    this.loop(400, async (send) => {
      await send(['SELECT', '1'], ['MSET', ...FLUSHED.flatMap((key) => [key, '1'])]);
      await cluster.time.sleep(100 + 4 * MAX_SKEW_MS);
      await send(['SELECT', '1'], ['FLUSHDB']);
      await cluster.time.sleep(4 * MAX_SKEW_MS);
    });
  }

  /** @param at The node of the client. Without one, each step goes to any member. */
  private loop(thinkMs: number, step: (send: Send) => Promise<void>, at?: Machine): void {
    const { cluster, random } = this;
    const client = cluster.client();
    const run = async () => {
      for (; !this.isOver; await cluster.time.sleep(thinkMs * random.next())) {
        const { address } = at ?? random.pick(cluster.members);
        await step((...commands) => client.pipeline(address, commands, CALL_MS));
      }
    };
    this.loops.push(run());
  }

  /** Ends the clients, and judges the snapshots, for which the replies of all increments must be known. */
  async stop(): Promise<void> {
    this.isOver = true;
    await Promise.all(this.loops);
    for (const { where, values } of this.snapshots) {
      const isOneMoment = [...values].every(([k, value]) => isAtLeast(values, this.precedes[k].get(value) ?? []));
      judge(this.verdicts.moment, isOneMoment, where);
    }
  }

  private async increment(send: Send, k: number): Promise<void> {
    const before = [...this.acknowledged];
    const [outcome] = await send(['INCR', COUNTERS[k]]);
    if (outcome.kind !== 'ok') return;
    this.acknowledged[k] = Number(outcome.reply);
    this.precedes[k].set(this.acknowledged[k], before);
  }

  private async read(send: Send, machine: Machine): Promise<void> {
    const { cluster, random, verdicts } = this;
    const { server } = machine;
    const count = (keys: string[]) => [random.pick(['EXISTS', 'TOUCH']), ...keys];
    const subsets = Array.from({ length: 3 }, () => random.shuffled([...COUNTERS.keys()]).slice(random.int(4)));
    const kinds = {
      counters: subsets.map((subset) => ['MGET', ...subset.map((k) => COUNTERS[k])]),
      accounts: [['MGET', ...ACCOUNTS]],
      expiring: [count(EXPIRING)],
      flushed: [['SELECT', '1'], count(FLUSHED), ['SELECT', '0']],
    };
    const kind = random.pick(['counters', 'counters', 'accounts', 'expiring', 'flushed'] as const);
    const runWhole = () => machine.server?.routing?.stats.splitsRunWhole;
    const [began, least, wholeBefore] = [cluster.time.monotonic(), [...this.acknowledged], runWhole()];
    const outcomes = await send(...kinds[kind]);
    const call: Call = {
      where: `${machine.name} at ${began.toFixed(1)}: ${JSON.stringify([kinds[kind], outcomes])}`,
      isOrderly: began >= this.orderlySince,
      isWithoutLeases: machine.server === server && runWhole() === wholeBefore,
    };
    const replies = outcomes.flatMap((outcome) => (outcome.kind === 'ok' ? [outcome.reply] : []));
    // A node that stops closes its connections, and one that has left refuses commands.
    const isServed = outcomes.every((outcome) => outcome.kind !== 'error' || outcome.message.startsWith('not sent'));
    if (call.isOrderly && machine.member) judge(verdicts.served, isServed, call.where);
    if (replies.length < outcomes.length) return;
    const isAllOrNone = (n: unknown) => n === 0 || n === EXPIRING.length;
    if (kind === 'counters') this.judgeCounters(call, subsets, replies as (string | null)[][], least);
    else if (!call.isOrderly) return;
    else if (kind === 'accounts') judge(verdicts.sum, sumOf(replies[0] as string[], Number) === 0, call.where);
    else if (kind === 'expiring') judge(verdicts.expiry, isAllOrNone(replies[0]), call.where);
    else if (call.isWithoutLeases) judge(verdicts.flush, isAllOrNone(replies[1]), call.where);
  }

  /** @param least The values that were acknowledged when the pipeline was sent. */
  private judgeCounters(call: Call, subsets: number[][], replies: (string | null)[][], least: number[]): void {
    const { where } = call;
    const seen = COUNTERS.map(() => 0);
    for (const [i, subset] of subsets.entries()) {
      const values = new Map(subset.map((k, j) => [k, Number(replies[i][j])]));
      judge(this.verdicts.fresh, isAtLeast(values, least), where);
      judge(this.verdicts.ordered, isAtLeast(values, seen), where);
      for (const [k, value] of values) seen[k] = value;
      if (call.isOrderly || call.isWithoutLeases) this.snapshots.push({ where, values });
    }
  }
}

type Send = (...commands: string[][]) => Promise<Outcome[]>;

/** Returns true if no counter that was read is below its entry in `least`. */
function isAtLeast(values: ReadonlyMap<number, number>, least: readonly number[]): boolean {
  return [...values].every(([k, value]) => value >= (least[k] ?? 0));
}

function judge(verdict: Verdict, isRight: boolean, where: string): void {
  verdict.judged++;
  if (!isRight) verdict.problems.push(where);
}
