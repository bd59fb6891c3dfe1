/**
 * Programs that increment counters without a pause, each through one real client library. A counter belongs to one
 * worker, so its replies show whether an increment was lost or has counted twice.
 */
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Redis } from 'ioredis';
import { createClient, createCluster, createSentinel } from 'redis';
import { Child } from '../../harness/child.ts';
import { atEnd, type Scope } from '../../harness/scope.ts';
import { eventually, sleep } from '../../harness/waiting.ts';

export const MASTER_NAME = 'mymaster';
const HOST = '127.0.0.1';
const WORKERS = 6;
const KEYS_PER_WORKER = 4;
const THINK_MS = 20;
/** With the recommended settings, a client asks for the slot map or the master this often, in ms. */
const REFRESH_MS = 2000;

export type Mode = 'plain' | 'sentinel' | 'cluster';

export interface Setup {
  mode: Mode;
  /** A plain client uses the first port. A Sentinel client needs the Sentinel ports. */
  ports: readonly number[];
  /** True for the settings that docs/reference/OTHER-CLIENTS.md recommends, and false for the library's defaults. */
  isTuned: boolean;
}

export class Tally {
  readonly errors: string[] = [];
  /**
   * The increments that have counted more often than they were asked for, and those that were acknowledged and lost.
   */
  twice = 0;
  lost = 0;
  /** The longest time in which a counter had no successful increment, in ms. */
  longestGapMs = 0;
  readonly name: string;
  private readonly counters = new Map<string, { value: number; failures: number; at: number }>();

  constructor(name: string) {
    this.name = name;
  }

  /** @param outcome the counter's new value, or the text of an error */
  record(key: string, outcome: number | string): void {
    const counter = this.counters.get(key) ?? { value: 0, failures: 0, at: 0 };
    this.counters.set(key, counter);
    if (typeof outcome === 'string') {
      this.errors.push(outcome);
      counter.failures++;
      return;
    }
    const at = performance.now();
    this.twice += Math.max(0, outcome - counter.value - 1 - counter.failures);
    this.lost += Math.max(0, counter.value + 1 - outcome);
    if (counter.at > 0) this.longestGapMs = Math.max(this.longestGapMs, at - counter.at);
    Object.assign(counter, { value: outcome, failures: 0, at });
  }

  /** Returns true if every counter has been incremented since this time of `performance.now`. */
  hasCountedSince(since: number): boolean {
    const counters = [...this.counters.values()];
    return counters.length === WORKERS * KEYS_PER_WORKER && counters.every(({ at }) => at > since);
  }
}

/** Waits until all programs have incremented each of their counters once more. */
export function allCount(tallies: readonly Tally[]): Promise<void> {
  const since = performance.now();
  return eventually(() => {
    const stuck = tallies.filter((tally) => !tally.hasCountedSince(since));
    if (stuck.length > 0) throw new Error(stuck.map(({ name, errors }) => `${name}: ${errors.at(-1)}`).join('; '));
  });
}

let programs = 0;
const newTally = (library: string, { mode, isTuned }: Setup) =>
  [new Tally(`${library}, ${mode}${isTuned ? ', tuned' : ''}`), `p${++programs}`] as const;

/** The tally of a program in this process. */
export interface OwnTally extends Tally {
  /** Runs `action` while the program has no increment in flight. */
  betweenCommands(action: () => Promise<void>): Promise<void>;
}

function count(scope: Scope, library: string, setup: Setup, incr: (key: string) => Promise<number>): OwnTally {
  const [tally, prefix] = newTally(library, setup);
  const latest: Promise<number | string>[] = [];
  let rest: Promise<void> | null = null;
  let isOver = false;
  atEnd(scope, () => void (isOver = true));
  const work = async (worker: number) => {
    for (let i = 0; !isOver; i++) {
      const key = `${prefix}:${worker}:${i % KEYS_PER_WORKER}`;
      if (rest !== null) await rest;
      latest[worker] = incr(key).catch((error) => String(error));
      tally.record(key, await latest[worker]);
      await sleep(THINK_MS);
    }
  };
  for (let worker = 0; worker < WORKERS; worker++) void work(worker);
  const betweenCommands = (action: () => Promise<void>) => (rest = Promise.all(latest).then(action));
  return Object.assign(tally, { betweenCommands });
}

export async function withIoredis(scope: Scope, setup: Setup): Promise<Tally> {
  const nodes = setup.ports.map((port) => ({ host: HOST, port }));
  const redis = {
    plain: () => new Redis(nodes[0]),
    sentinel: () => new Redis({ name: MASTER_NAME, sentinels: nodes }),
    cluster: () => new Redis.Cluster(nodes, setup.isTuned ? { slotsRefreshInterval: REFRESH_MS } : {}),
  }[setup.mode]();
  redis.on('error', () => {});
  atEnd(scope, () => redis.disconnect());
  return count(scope, 'ioredis', setup, (key) => redis.incr(key));
}

export async function withNodeRedis(scope: Scope, setup: Setup): Promise<OwnTally> {
  const nodes = setup.ports.map((port) => ({ host: HOST, port }));
  const redis = {
    plain: () => createClient({ socket: nodes[0] }),
    sentinel: () =>
      createSentinel({
        name: MASTER_NAME,
        sentinelRootNodes: nodes,
        ...(setup.isTuned && { scanInterval: REFRESH_MS }),
      }),
    cluster: () =>
      createCluster({
        rootNodes: nodes.map((socket) => ({ socket })),
        ...(setup.isTuned && { topologyRefreshOnReconnectionAttemptStrategy: 100 }),
      }),
  }[setup.mode]();
  redis.on('error', () => {});
  await redis.connect();
  atEnd(scope, () => redis.destroy());
  return count(scope, 'node-redis', setup, (key) => redis.incr(key));
}

/**
 * Runs a program in another language. It gets the mode, the addresses, a prefix for its keys, and `tuned` or `default`.
 * For each increment it prints a line of JSON with the key and the outcome.
 */
export function withProgram(scope: Scope, library: string, command: readonly string[], setup: Setup): Tally {
  const [tally, prefix] = newTally(library, setup);
  const addresses = setup.ports.map((port) => `${HOST}:${port}`).join();
  const args = [setup.mode, addresses, prefix, setup.isTuned ? 'tuned' : 'default'];
  const child = new Child(scope, [...command, ...args], { name: tally.name, hasInput: true });
  createInterface({ input: child.process.stdout! }).on('line', (line) => {
    if (line.endsWith(']')) tally.record(...(JSON.parse(line) as [string, number | string]));
  });
  return tally;
}

export const withRedisPy = (scope: Scope, python: readonly string[], setup: Setup) =>
  withProgram(scope, 'redis-py', [...python, '-B', join(import.meta.dirname, 'count.py')], setup);
