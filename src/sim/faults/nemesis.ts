/**
 * The fault injector (Jepsen's *nemesis*). From the seed it draws episodes of one or two faults with calm periods
 * between them, and finally heals everything.
 *
 * It injects only faults that Gramme promises to survive. Under `appendfsync everysec` a write is acknowledged before
 * it is on any disk. So a process or machine dies only while all others are healthy, and not soon after another death:
 * W copies were then in memory, and all but one survive. Under `always` anything may die at any time. A disk is lost
 * or rolled back only while all other disks and processes are healthy.
 *
 * One fault goes beyond the promises: a rollback that no reachable node can detect (docs/GROUPS.md, "Restoring a
 * volume"). It sets `mayHaveLostWrites`.
 *
 * With several sites each fault strikes one of them, and a fault between sites may be added to any episode.
 */
import type { Ground, Machine, SimCluster } from '../cluster.ts';
import { endProcess, restart, until } from '../processes.ts';
import { DISK_PARTS, FAST_DISK, SLOW_DISK } from '../world/disk.ts';
import { CALM } from '../world/network.ts';
import type { SeededRandom } from '../world/random.ts';
import { DyingLeaver } from './dying-leaver.ts';
import type { SiteFaults } from './site-faults.ts';

export const FAULTS = [
  'slow',
  'loss',
  'break',
  'cut',
  'clog',
  'swizzle',
  'pause',
  'stutter',
  'lead',
  'kill',
  'power',
  'clock',
  'full',
  'slowdisk',
  'join',
  'leave',
  'wipe',
] as const;

/** Faults that only a run with several sites has. */
export const SITE_FAULTS = ['site-cut', 'thin', 'site-lost', 'address'] as const;

/** Faults that strike at one step of a procedure. A run with one of them has clients that can see the harm. */
export const AIMED_FAULTS = ['leave-kill', 'site-forget', 'checkpoint'] as const;

/** All faults. A seed draws them in this order, so a new fault goes last, where it changes the fewest plans. */
export const NAMED_FAULTS = [
  ...FAULTS,
  'link',
  'busy',
  'hungdisk',
  'rollback',
  'outage',
  ...SITE_FAULTS,
  ...AIMED_FAULTS,
] as const;

export type Fault = (typeof NAMED_FAULTS)[number];

/** All faults that need only the existing nodes. */
export const USUAL_FAULTS: Fault[] = FAULTS.filter((f) => !['join', 'leave', 'wipe'].includes(f));

/** Faults in which a process loses its memory. The header explains when they are allowed. */
const DEADLY: ReadonlySet<Fault> = new Set<Fault>([
  'kill',
  'power',
  'wipe',
  'address',
  'rollback',
  'outage',
  'checkpoint',
]);
/**
 * Faults that change the ring or take data from a node. They come one at a time, with enough time for the data to move.
 */
const MOVING: ReadonlySet<Fault> = new Set<Fault>([
  'join',
  'leave',
  'wipe',
  'site-lost',
  'address',
  'rollback',
  'leave-kill',
  'site-forget',
]);
/** Faults that the clients of a site must not notice. */
const BETWEEN: ReadonlySet<Fault> = new Set<Fault>(['site-cut', 'thin']);
/** Faults under which order still holds (`cluster/readiness/sync-state`). */
export const ORDERLY: ReadonlySet<Fault> = new Set<Fault>([
  'slow',
  'pause',
  'busy',
  'stutter',
  'lead',
  'join',
  'slowdisk',
  'site-lost',
  ...BETWEEN,
]);
/** Faults that leave a majority together, unless another comes on top. */
const SINGLE: ReadonlySet<Fault> = new Set<Fault>(['link', 'kill', 'power', 'address']);
/** Faults that need several nodes. */
const SOCIAL: ReadonlySet<Fault> = new Set<Fault>([
  'cut',
  'clog',
  'swizzle',
  'join',
  'leave',
  'wipe',
  'link',
  'rollback',
  'outage',
  'leave-kill',
]);

/** How long all nodes must have been healthy before a deadly fault, in ms. */
const REST_MS = 4000;
/** How long nodes may still be apart after a fault has ended, in ms. */
const MENDING_MS = 5000;
const MOVE_LIMIT_MS = 30_000;
/** An hour, a day and a year. */
const CLOCK_LEAPS_MS = [1, 24, 365 * 24].map((hours) => hours * 3_600_000);
/** How long a fault waits for a checkpoint to begin, and then for its end, in ms. */
const CHECKPOINT_MS = 3000;
const DISK_FULL = 'SQLITE_FULL: database or disk is full';
const MAX_EXTRA_NODES = 2;
/** Longest time for which a stuttering node stalls, and for which it then runs, in ms. */
const STUTTER_MS = 400;
/** The shortest and the longest time of a fault that must outlast the timeouts of commands, in ms. */
const LONG_MS = [10_000, 40_000] as const;

export class Nemesis {
  /** Every fault with its times. */
  readonly episodes: { faults: Fault[]; fromMs: number; toMs: number }[] = [];
  /** Wall clocks were wrong by up to this. */
  clockErrorMs = 0;
  /**
   * True if a key group may have lost acknowledged writes, in a way that the manual allows. No process may fail even
   * then, the group must serve again, and its replicas must converge.
   */
  mayHaveLostWrites = false;
  private readonly ground: Ground;
  private readonly siteFaults: SiteFaults | null;
  private readonly random: SeededRandom;
  private readonly faults: Fault[];
  private readonly safe: boolean;
  private readonly mixed: boolean;
  private readonly aim?: () => Promise<void>;
  /** Machines that are about to leave: if one of these is started again it joins again. */
  private readonly leaving = new Set<Machine>();

  /**
   * @param options.mixed nodes join and leave while other things go wrong
   * @param options.aim resolves at a moment at which the next episode should begin
   */
  constructor(
    ground: Ground,
    random: SeededRandom,
    faults: readonly Fault[],
    options: { everyWriteSynced: boolean; mixed?: boolean; siteFaults?: SiteFaults | null; aim?: () => Promise<void> },
  ) {
    this.ground = ground;
    this.siteFaults = options.siteFaults ?? null;
    this.random = random;
    this.aim = options.aim;
    this.safe = options.everyWriteSynced;
    this.mixed = options.mixed ?? false;
    this.faults = faults.filter((f) => this.sitesFor(f).length > 0);
  }

  /** The sites that this fault may strike. */
  private sitesFor(fault: Fault): SimCluster[] {
    if (this.siteFaults === null && [...SITE_FAULTS, 'site-forget'].includes(fault)) return [];
    // A node that must not crash is stopped cleanly.
    if (fault === 'checkpoint') return [...this.ground.sites];
    // With acknowledgements from memory, two deaths may lose data.
    if (fault === 'outage' && !this.safe) return [];
    // alone, and with acknowledgements from memory, a death may lose data
    const suitsOne = !SOCIAL.has(fault) && (this.safe || !DEADLY.has(fault));
    return this.ground.sites.filter((site) => site.clustered || suitsOne);
  }

  /** When something first went wrong within a site. */
  get firstLocalMs(): number {
    return this.episodes.find((e) => e.faults.some((f) => !BETWEEN.has(f)))?.fromMs ?? Number.POSITIVE_INFINITY;
  }

  private between(from: number, to: number): number {
    return from + this.random.next() * (to - from);
  }

  private pick<T>(list: readonly T[]): T {
    return list[this.random.int(list.length)];
  }

  private shuffled<T>(list: readonly T[]): T[] {
    const copy = [...list];
    for (let i = copy.length - 1; i > 0; i--) {
      const j = this.random.int(i + 1);
      [copy[i], copy[j]] = [copy[j], copy[i]];
    }
    return copy;
  }

  private get time() {
    return this.ground.time;
  }

  /** Brings trouble until `untilMs`; resolves when the last episode is over. */
  async run(untilMs: number): Promise<void> {
    if (this.faults.length === 0) return;
    for (;;) {
      const first = this.pick(this.faults);
      const second = this.pick(this.faults);
      const alone = (f: Fault) =>
        (MOVING.has(f) && !(this.mixed && (f === 'join' || f === 'leave'))) || (DEADLY.has(f) && !this.safe);
      const faults =
        this.random.next() < (this.mixed ? 0.8 : 0.4) && first !== second && !alone(first) && !alone(second)
          ? [first, second]
          : [first];
      const onTop = faults.some((f) => BETWEEN.has(f) || f === 'site-lost' || f === 'site-forget')
        ? []
        : this.faults.filter((f) => BETWEEN.has(f));
      if (onTop.length > 0 && this.random.next() < 0.5) faults.push(this.pick(onTop));
      // Timeouts matter most during an outage, and a busy node is what suspends them.
      if (faults.join() === 'outage' && this.faults.includes('busy') && this.random.next() < 0.5) faults.push('busy');
      await this.time.sleep(faults.some(alone) ? this.between(REST_MS, REST_MS + 2000) : this.between(200, 2500));
      if (this.time.monotonic() >= untilMs) return;
      if (this.aim) await this.aim();
      const episode = { faults, fromMs: this.time.monotonic(), toMs: Number.POSITIVE_INFINITY };
      this.episodes.push(episode);
      this.ground.trace.note(`nemesis ${faults.join(' and ')}`);
      await Promise.all(faults.map((f) => this.bring(f)));
      episode.toMs = this.time.monotonic();
      this.ground.trace.note(`nemesis ${faults.join(' and ')} is over`);
    }
  }

  /**
   * Returns true if there may have been a network partition at some moment between the two times.
   * @param ignored a fault that does not count as one
   */
  wasSplit(fromMs: number, toMs: number, ignored?: Fault): boolean {
    const splits = (faults: Fault[]) =>
      !faults.every((f) => ORDERLY.has(f)) && !(faults.length === 1 && SINGLE.has(faults[0]));
    return this.episodes.some(
      (e) =>
        splits(e.faults.filter((f) => !BETWEEN.has(f) && f !== ignored)) &&
        e.fromMs <= toMs &&
        fromMs <= e.toMs + MENDING_MS,
    );
  }

  /** Ends everything that is still wrong. */
  heal(): void {
    const { ground } = this;
    ground.trace.note('nemesis heals all');
    ground.network.healAll();
    ground.network.faults = CALM;
    for (const cluster of ground.sites)
      for (const m of cluster.machines) {
        m.disk.failing = null;
        m.disk.times = FAST_DISK;
        m.disk.endHang();
        cluster.skew(m, 0);
        cluster.resume(m);
        if (m.state === 'down' && m.member) void cluster.start(m);
      }
  }

  private up(cluster: SimCluster): Machine[] {
    return cluster.machines.filter((m) => m.state === 'up' && m.member && !this.leaving.has(m));
  }

  private async bring(fault: Fault): Promise<void> {
    const { random, time, siteFaults } = this;
    const sites = this.sitesFor(fault);
    if (sites.length === 0) return;
    const cluster = sites.length === 1 ? sites[0] : this.pick(sites);
    const { network } = cluster;
    const ms = -Math.log(1 - random.next()) * 2500 + 200;
    const victims = this.shuffled(this.up(cluster));
    const victim = victims[0];
    if (victim === undefined) return time.sleep(ms);
    switch (fault) {
      case 'site-cut':
        return siteFaults!.cut(ms);
      case 'thin':
        return siteFaults!.thin(ms);
      case 'site-lost':
        return siteFaults!.lose(ms);
      case 'site-forget':
        return siteFaults!.forgetAlive(ms);
      case 'address':
        cluster.kill(victim);
        await time.sleep(ms);
        siteFaults!.readdress(victim);
        return restart(cluster, victim);
      case 'slow':
        network.faults = { ...network.faults, delay: { kind: 'exponential', min: 1, mean: this.between(5, 150) } };
        await time.sleep(ms);
        network.faults = { ...network.faults, delay: CALM.delay };
        return;
      case 'loss': {
        const share = this.between(0.02, 0.3);
        network.faults = { ...network.faults, loss: share };
        await time.sleep(ms);
        network.faults = { ...network.faults, loss: 0 };
        return;
      }
      case 'break':
        network.faults = { ...network.faults, breakage: this.between(0.002, 0.05) };
        await time.sleep(ms);
        network.faults = { ...network.faults, breakage: 0 };
        return;
      case 'cut':
        return this.cut(cluster, ms);
      case 'link':
        return this.link(cluster, victims, ms * 2);
      case 'clog': {
        const links: [string, string][] = [];
        for (const a of cluster.machines) {
          for (const b of cluster.machines) if (a !== b && random.next() < 0.4) links.push([a.host, b.host]);
        }
        for (const [a, b] of links) network.clog(a, b);
        await time.sleep(ms);
        for (const [a, b] of links) network.unclog(a, b);
        return;
      }
      case 'swizzle':
        return this.swizzle(cluster, victims.slice(0, 1 + random.int(victims.length)), ms);
      case 'pause':
        cluster.pause(victim);
        await time.sleep(ms * (random.next() < 0.3 ? 5 : 1));
        cluster.resume(victim);
        return;
      case 'busy':
        // Some blocks outlast the limit, and some signals are lost. Neither may cost more than a pause does.
        victim.beacon!.isHeard = random.next() < 0.75;
        cluster.block(victim);
        await time.sleep(ms * (random.next() < 0.3 ? 5 : 1));
        cluster.resume(victim);
        return;
      case 'stutter':
        await Promise.all(victims.map((m) => this.stutter(cluster, m, time.monotonic() + ms)));
        return;
      case 'lead':
        await Promise.all(
          victims.map(async (machine) => {
            await time.sleep(this.between(0, ms));
            machine.server?.config.set([['cluster-coordinators', random.next() < 0.5 ? 'one' : 'each']]);
          }),
        );
        return;
      case 'kill':
      case 'power': {
        if (fault === 'kill') cluster.kill(victim);
        else cluster.powerCut(victim);
        await time.sleep(ms);
        return restart(cluster, victim);
      }
      case 'clock': {
        if (cluster.clustered && random.next() < 0.3) {
          // Only its peers can detect the wrong clock, so the clock is corrected before any other fault.
          cluster.skew(victim, this.pick([-1, 1]) * this.pick(CLOCK_LEAPS_MS));
          await time.sleep(ms);
          cluster.skew(victim, 0);
          return;
        }
        const off = random.next() < 0.2 ? this.between(-90_000, 90_000) : this.between(-2000, 2000);
        this.clockErrorMs = Math.max(this.clockErrorMs, Math.abs(off));
        cluster.skew(victim, off);
        await time.sleep(ms);
        if (random.next() < 0.5) cluster.skew(victim, 0);
        return;
      }
      case 'full':
        victim.disk.failing = DISK_FULL;
        await time.sleep(ms);
        victim.disk.failing = null;
        return;
      case 'slowdisk':
        victim.disk.times = SLOW_DISK;
        await time.sleep(ms);
        victim.disk.times = FAST_DISK;
        return;
      case 'hungdisk': {
        const { disk } = random.next() < 0.5 ? victim : this.voters(cluster, victims)[0];
        const parts = random.next() < 0.6 ? DISK_PARTS : [this.pick(DISK_PARTS)];
        disk.hang = { parts, onlySyncs: random.next() < 0.5 };
        cluster.trace.note(`a disk hangs: ${JSON.stringify(disk.hang)}`);
        await time.sleep(random.next() < 0.6 ? this.between(...LONG_MS) : ms);
        disk.endHang();
        return;
      }
      case 'outage': {
        const voters = this.shuffled(this.voters(cluster, victims));
        const majority = voters.slice(0, (voters.length >> 1) + 1);
        for (const m of majority) cluster.kill(m);
        await time.sleep(ms + LONG_MS[0]);
        await Promise.all(majority.map((m) => restart(cluster, m)));
        return;
      }
      case 'rollback':
        return this.rollBack(cluster, victims, ms);
      case 'join':
        if (cluster.machines.length >= MAX_EXTRA_NODES + 3 && random.next() < 0.8) return;
        void cluster.join();
        await cluster.ready(MOVE_LIMIT_MS);
        return;
      case 'leave':
        if (cluster.members.length <= cluster.n) return;
        this.leaving.add(victim);
        await cluster.leave(victim, MOVE_LIMIT_MS);
        // A machine remains a member if no plan without it was committed.
        if (victim.member) this.leaving.delete(victim);
        return;
      case 'leave-kill':
        if (cluster.members.length <= cluster.n || !(await cluster.ready(MOVE_LIMIT_MS))) return;
        return new DyingLeaver(cluster, random, victim).play(ms);
      case 'checkpoint':
        // Under `everysec`, a cluster needs a rest between two deaths.
        for (let left = this.safe || !cluster.clustered ? 3 : 1; left > 0; left--)
          await this.endAtCheckpoint(cluster, victim);
        return;
      case 'wipe':
        if (this.up(cluster).length < cluster.members.length || cluster.members.length < 3) return;
        return this.replaceDisk(cluster, victim, ms);
    }
  }

  private async replaceDisk(cluster: SimCluster, machine: Machine, ms: number): Promise<void> {
    const { nodeId } = machine.server!;
    cluster.wipe(machine);
    await this.time.sleep(ms);
    await restart(cluster, machine);
    await cluster.expel(nodeId, MOVE_LIMIT_MS);
    // Until the wiped node holds its share again, the other nodes have the only copies.
    await cluster.ready(MOVE_LIMIT_MS);
    await this.time.sleep(MOVE_LIMIT_MS);
  }

  /**
   * Returns those of the machines that vote in one of the key groups, with its coordinator first. Without a group, it
   * returns as many machines as a key has replicas.
   */
  private voters(cluster: SimCluster, machines: Machine[]): Machine[] {
    const groups = machines[0].server?.routing?.cluster.groups.all ?? [];
    const group = groups.length === 0 ? null : this.pick(groups);
    const ids = group === null ? [] : [group.holderId, ...group.log.head.configuration.voters.map(({ id }) => id)];
    const voters = [...new Set(ids)].flatMap((id) => machines.filter((m) => m.server?.nodeId === id));
    return voters.length > 0 ? voters : machines.slice(0, cluster.n);
  }

  /**
   * Puts a volume back to a snapshot. In some cases a second node is cut off for a while before, and afterwards the two
   * are cut off together from the nodes that have what both lack.
   */
  private async rollBack(cluster: SimCluster, machines: Machine[], ms: number): Promise<void> {
    const { random, time } = this;
    const { network } = cluster;
    if (cluster.n < 3 || cluster.members.length < 3 || !(await cluster.ready(MENDING_MS))) return;
    const [restored, behind] = this.shuffled(this.voters(cluster, machines));
    if (behind === undefined) return;
    const hasGroups = restored.server!.keys.groups.list.length > 0;
    const [hasCuts, deletesLogs] = [random.next() < 0.6, random.next() < 0.3];
    const isCutAtSnapshot = hasCuts && random.next() < 0.7;
    const hosts = cluster.machines.map((m) => m.host);
    const cutOff = (...side: Machine[]) => {
      const inside = side.map((m) => m.host);
      for (const a of hosts)
        for (const b of hosts) {
          if (inside.includes(a) === inside.includes(b)) network.heal(a, b);
          else network.cut(a, b);
        }
    };

    const snapshot = restored.disk.snapshot();
    cluster.trace.note(`snapshot of ${restored.name}${hasCuts ? `; ${behind.name} will be cut off` : ''}`);
    // The peers need a moment to learn that the node has written something since its snapshot.
    if (!isCutAtSnapshot) await time.sleep(this.between(1000, 2000));
    if (hasCuts) cutOff(behind);
    await time.sleep(ms);
    cluster.kill(restored);
    restored.disk.copy(snapshot);
    if (deletesLogs) restored.disk.deleteLogs();
    cluster.trace.note(`${restored.name} is rolled back ${deletesLogs ? 'without' : 'with'} its logs`);
    if (hasCuts) cutOff(restored, behind);
    this.mayHaveLostWrites ||= hasGroups && isCutAtSnapshot && !deletesLogs;
    await restart(cluster, restored);
    if (hasCuts) {
      await time.sleep(this.between(500, 8000));
      cutOff();
    }
    await cluster.ready(MOVE_LIMIT_MS);
    // The node stays out if tombstones were collected since the snapshot.
    if (restored.server?.routing?.cluster.status.isExpelled) return this.replaceDisk(cluster, restored, ms);
    // Until the node has caught up, some writes have a single copy, which a wipe could take.
    if (this.faults.includes('wipe')) await time.sleep(MOVE_LIMIT_MS);
  }

  /** Pauses for a moment again and again, like a process that has just started or shares its processor. */
  private async stutter(cluster: SimCluster, machine: Machine, untilMs: number): Promise<void> {
    const { time } = this;
    while (time.monotonic() < untilMs) {
      await time.sleep(this.between(0, STUTTER_MS));
      cluster.pause(machine);
      await time.sleep(this.between(0, STUTTER_MS));
      cluster.resume(machine);
    }
  }

  /**
   * Ends a process during a checkpoint, mostly right after a commit of rows, and starts it again. The next checkpoint
   * would replace wrong rows before any start has read them. Sometimes the disk fails during the checkpoint before.
   */
  private async endAtCheckpoint(cluster: SimCluster, machine: Machine): Promise<void> {
    const { random, time } = this;
    const reach = (isRunning: boolean) =>
      until(cluster, () => machine.server?.store.checkpointer.running === isRunning, CHECKPOINT_MS, 1);
    await reach(true);
    if (random.next() < 0.3) {
      await time.sleep(this.between(0, 5));
      machine.disk.failing = DISK_FULL;
      await reach(false);
      machine.disk.failing = null;
      await reach(true);
    }
    const storedMeta = () => machine.server?.store.checkpointer.meta;
    const before = storedMeta();
    if (random.next() < 0.8) await until(cluster, () => storedMeta() !== before, CHECKPOINT_MS, 0.5);
    await time.sleep(random.next() ** 3 * 30);
    await endProcess(cluster, random, machine, this.safe || cluster.clustered);
    await time.sleep(this.between(0, 500));
    await restart(cluster, machine);
  }

  /** Partitions the network: in both directions, in one direction, or with a bridge node that both sides can reach. */
  private async cut(cluster: SimCluster, ms: number): Promise<void> {
    const { random } = this;
    const all = this.shuffled(cluster.machines.map((m) => m.host));
    const at = 1 + random.int(Math.max(1, all.length - 1));
    const shape = random.int(3);
    const one = all.slice(0, at);
    const other = all.slice(shape === 2 && all.length > 2 ? Math.min(at + 1, all.length - 1) : at);
    for (const a of one) {
      for (const b of other) {
        if (a === b) continue;
        cluster.network.cut(a, b);
        if (shape !== 1) cluster.network.cut(b, a);
      }
    }
    cluster.trace.note(
      `cut ${['both ways', 'one way', 'with a bridge'][shape]}: ${one.join(' ')} | ${other.join(' ')}`,
    );
    await this.time.sleep(ms * 2);
    for (const a of one) {
      for (const b of other) {
        cluster.network.heal(a, b);
        cluster.network.heal(b, a);
      }
    }
  }

  /** Takes down the link between two nodes. All other links stay up, since a second could partition the network. */
  private async link(cluster: SimCluster, [a, b, third]: Machine[], ms: number): Promise<void> {
    if (third === undefined) return;
    await cluster.ready(MENDING_MS);
    cluster.trace.note(`link down: ${a.name} ${b.name}`);
    cluster.network.partition([a.host], [b.host]);
    await this.time.sleep(ms);
    cluster.network.heal(a.host, b.host);
    cluster.network.heal(b.host, a.host);
    await cluster.ready(MENDING_MS);
  }

  /** Stops nodes' links one by one and lets them go in another order (FoundationDB's "swizzle-clogging"). */
  private async swizzle(cluster: SimCluster, victims: Machine[], ms: number): Promise<void> {
    const links = (m: Machine): [string, string][] =>
      cluster.machines
        .filter((o) => o !== m)
        .flatMap((o): [string, string][] => [
          [m.host, o.host],
          [o.host, m.host],
        ]);
    for (const m of victims) {
      for (const [a, b] of links(m)) cluster.network.clog(a, b);
      await this.time.sleep(this.between(0, ms / victims.length));
    }
    for (const m of this.shuffled(victims)) {
      for (const [a, b] of links(m)) cluster.network.unclog(a, b);
      await this.time.sleep(this.between(0, ms / victims.length));
    }
  }
}
