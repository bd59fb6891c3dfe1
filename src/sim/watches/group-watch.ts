/**
 * Judges the liveness of a key group. One client at each node keeps writing a key of the group, and two verdicts
 * follow:
 *
 * - While a majority of the voters is well and connected, each node that is well serves the group within `SERVE_MS`.
 * - While a majority of the voters is down, each node that is well answers a command within `REFUSE_MS`.
 *
 * A machine is *well* if its process runs and its disk works. Both times count from the latest change of a voter's
 * health. What happens to a node that is neither a voter nor asked excuses nothing.
 */
import { type Verdict, verdict } from '../checkers/verdict.ts';
import type { Ground, Machine } from '../cluster.ts';
import type { Fault, Nemesis } from '../faults/nemesis.ts';
import { FAST_DISK } from '../world/disk.ts';

/** This covers the detection of a hung disk, an election, and the new coordinator's catching up. */
const SERVE_MS = 6000;
/** GROUPS.md promises an error after about two seconds, and a coordinator takes one more to resign. */
const REFUSE_MS = 3500;
const PAUSE_MS = 300;
const SAMPLE_MS = 50;
/** How long links may stay down after a fault of the network has ended, in ms. */
const MENDING_MS = 5000;

/** Faults that leave the network and the ring alone, and whose effect shows in the state of a machine. */
const OF_MACHINES: ReadonlySet<Fault> = new Set<Fault>([
  'kill',
  'power',
  'outage',
  'pause',
  'busy',
  'full',
  'slowdisk',
  'hungdisk',
  'lead',
]);

type Expected = 'service' | 'refusal' | 'nothing';

const isWell = ({ state, disk }: Machine) =>
  state === 'up' && disk.hang === null && disk.failing === null && disk.times === FAST_DISK;

export class GroupWatch {
  private readonly serves = verdict('a group with a majority serves');
  private readonly refuses = verdict('a group without a majority answers');
  private readonly ground: Ground;
  private readonly nemesis: Pick<Nemesis, 'episodes'>;
  private readonly key: string;
  /** The node id that each machine had last. */
  private readonly ids = new Map<Machine, string>();
  private voterIds: readonly string[] = [];
  private expected: Expected = 'nothing';
  /** A description of the voters' health, and the time since which it has not changed. */
  private health = '';
  private steadySinceMs = 0;
  /** When each machine was last found not to be well. */
  private readonly unwellAtMs = new Map<Machine, number>();
  private isStopped = false;
  private running: Promise<unknown> = Promise.resolve();

  /** @param key a key of the group that nothing else uses; the first site must be able to write it */
  constructor(ground: Ground, nemesis: Pick<Nemesis, 'episodes'>, key: string) {
    this.ground = ground;
    this.nemesis = nemesis;
    this.key = key;
  }

  start(): void {
    this.sample();
    const sampler = this.ground.time.every(SAMPLE_MS, () => this.sample());
    this.running = Promise.all(this.ground.sites[0].members.map((m) => this.probe(m))).then(() => sampler.cancel());
  }

  async stop(): Promise<Verdict[]> {
    this.isStopped = true;
    await this.running;
    return [this.serves, this.refuses];
  }

  private sample(): void {
    const now = this.ground.time.monotonic();
    const { machines, clustered } = this.ground.sites[0];
    let latest = 0;
    for (const machine of machines) {
      if (!isWell(machine) || !machine.member) this.unwellAtMs.set(machine, now);
      const { server } = machine;
      if (server === null) continue;
      this.ids.set(machine, server.nodeId);
      const configuration = server.routing?.cluster.groups.at(server.keys.groups.slotOf(this.key))?.log.head
        .configuration;
      if (configuration === undefined || configuration.n <= latest) continue;
      latest = configuration.n;
      this.voterIds = configuration.voters.map(({ id }) => id);
    }
    const voters = clustered ? machines.filter((m) => this.voterIds.includes(this.ids.get(m) ?? '')) : machines;
    this.expected = this.expectedOf(voters, now);
    const health = `${this.expected} ${voters.map((m) => `${m.name} ${m.state} ${isWell(m)}`)}`;
    if (health !== this.health) [this.health, this.steadySinceMs] = [health, now];
  }

  private expectedOf(voters: readonly Machine[], now: number): Expected {
    const faults = this.nemesis.episodes.filter((e) => now <= e.toMs + MENDING_MS).flatMap((e) => e.faults);
    if (!faults.every((fault) => OF_MACHINES.has(fault))) return 'nothing';
    // Commands wait for a busy voter, which may be the coordinator.
    if (faults.includes('busy') && voters.some((m) => m.state === 'paused')) return 'nothing';
    if (2 * voters.filter(isWell).length > voters.length) return 'service';
    return 2 * voters.filter((m) => m.state === 'down').length > voters.length ? 'refusal' : 'nothing';
  }

  /** Returns for how long since `fromMs` the machine has been well, and the voters' health has not changed. */
  private steadyMs(machine: Machine, fromMs: number): number {
    return this.ground.time.monotonic() - Math.max(fromMs, this.steadySinceMs, this.unwellAtMs.get(machine) ?? 0);
  }

  private async probe(machine: Machine): Promise<void> {
    const { time, trace } = this.ground;
    const client = this.ground.client();
    for (let servedAtMs = time.monotonic(); !this.isStopped; await time.sleep(PAUSE_MS)) {
      const sentAtMs = time.monotonic();
      const outcome = await client.call(machine.address, ['SET', this.key, machine.name], REFUSE_MS + PAUSE_MS);
      const got = outcome.kind === 'ok' ? 'OK' : outcome.message;
      trace.note(`group watch < ${machine.name} ${got}`);
      if (outcome.kind === 'ok') servedAtMs = time.monotonic();
      if (this.expected === 'nothing' || !isWell(machine)) continue;
      const [judge, fromMs, limitMs] =
        this.expected === 'service' ? [this.serves, servedAtMs, SERVE_MS] : [this.refuses, sentAtMs, REFUSE_MS];
      const ms = Math.round(this.steadyMs(machine, fromMs));
      judge.judged++;
      if (ms <= limitMs) continue;
      judge.problems.push(`${machine.name} has waited ${ms} ms at ${Math.round(time.monotonic())} ms: ${got}`);
      servedAtMs = time.monotonic();
    }
    client.drop();
  }
}
