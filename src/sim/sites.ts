/** Several sites in one process: a `SimCluster` each, on one network, with slow links between them. */
import type { StopOptions } from '../services/context.ts';
import type { Gauges } from './checkers/bounded.ts';
import type { Copy } from './checkers/convergence.ts';
import { BUS_PORT, type ClusterOptions, type Ground, type Machine, SECRET, SimCluster } from './cluster.ts';
import type { LinkFaults } from './world/network.ts';

export const SITE_PORT = 17379;

export interface SitesOptions extends Omit<ClusterOptions, 'nodes' | 'beside'> {
  /** The number of nodes of each site. The sites are named a, b, c ... */
  sizes: readonly number[];
  /** Of a round trip between two sites. */
  rttMs?: number;
}

export class SimSites {
  readonly sites: SimCluster[] = [];
  readonly rttMs: number;
  /** What each link between two sites carries, while they are thin. */
  bytesPerSecond: number | undefined;
  private readonly options: SitesOptions;

  constructor(options: SitesOptions) {
    this.options = options;
    this.rttMs = options.rttMs ?? 80;
    for (const size of options.sizes) this.addSite(size);
    this.network.farFaults = (from, to) => this.faultsBetween(from, to);
    for (const site of this.sites) this.setSeeds(site, this.sites);
  }

  get time() {
    return this.sites[0].time;
  }

  get network() {
    return this.sites[0].network;
  }

  get machines(): Machine[] {
    return this.sites.flatMap((site) => site.machines);
  }

  get problems(): string[] {
    return this.sites[0].problems;
  }

  /** A link between two sites has the faults of the whole network, and its distance. */
  private faultsBetween(from: string, to: string): LinkFaults | null {
    const a = this.siteAt(from);
    const b = this.siteAt(to);
    if (a === undefined || b === undefined || a === b) return null;
    const { faults } = this.network;
    const [{ delay }, ms] = [faults, this.rttMs / 2];
    return {
      ...faults,
      delay:
        delay.kind === 'exponential' ? { ...delay, min: delay.min + ms, mean: delay.mean + ms } : { kind: 'fixed', ms },
      bytesPerSecond: this.bytesPerSecond,
    };
  }

  private siteAt(host: string): SimCluster | undefined {
    for (const site of this.sites) for (const machine of site.machines) if (machine.host === host) return site;
    return undefined;
  }

  nameOf(site: SimCluster): string {
    return String.fromCharCode(97 + this.sites.indexOf(site));
  }

  /** A site that is not started yet, and has no seeds. */
  addSite(nodes: number): SimCluster {
    const { options, sites } = this;
    const site = new SimCluster({
      ...options,
      nodes,
      beside: sites.length === 0 ? undefined : [sites[0], sites.length],
    });
    sites.push(site);
    return site;
  }

  /** From their next start on, a site's nodes have the first node of each of these other sites as seeds. */
  setSeeds(site: SimCluster, seeds: readonly SimCluster[]): void {
    const addresses = seeds.filter((x) => x !== site).map((x) => `${x.machines[0].host}:${SITE_PORT}`);
    const directives = [
      ['cluster-port', String(BUS_PORT)],
      ['cluster-secret', SECRET],
      ['site-name', this.nameOf(site)],
      ['site-seeds', ...addresses],
    ];
    for (const machine of site.machines)
      machine.directives = addresses.length === 0 ? directives.slice(0, 2) : directives;
  }

  /** Partitions a site from the given other sites, by default from all. */
  cut(site: SimCluster, others = this.sites.filter((x) => x !== site)): void {
    const hosts = (x: SimCluster) => x.machines.map((machine) => machine.host);
    this.network.partition(hosts(site), others.flatMap(hosts));
  }

  /** Returns why these sites are not all stable and in step with one another without lag, or null if they are. */
  unready(sites: readonly SimCluster[] = this.sites): string | null {
    for (const site of sites) {
      const why = site.unready();
      if (why !== null) return why;
      for (const { name, server } of site.members)
        for (const other of sites.filter((x) => x !== site)) {
          const id = other.members[0].server?.store.identity.clusterId;
          const seen = server!.sites?.status().find((x) => x.id === id);
          if (seen?.state !== 'in-step' || seen.lagMs > 0)
            return `${name} sees site ${this.nameOf(other)} as ${seen?.state}, ${seen?.lagMs} ms behind`;
        }
    }
    return null;
  }

  /** Waits until they are in step. Rejects with the reason if they aren't in time. */
  async ready(limitMs = 30_000, sites: readonly SimCluster[] = this.sites): Promise<void> {
    const until = this.time.monotonic() + limitMs;
    for (let why = this.unready(sites); why !== null; why = this.unready(sites)) {
      if (this.time.monotonic() >= until) throw new Error(`not in step after ${limitMs} ms: ${why}`);
      await this.time.sleep(50);
    }
  }

  async startAll(): Promise<void> {
    await Promise.all(this.sites.map((site) => site.startAll()));
    await this.ready();
  }

  async stopAll(): Promise<void> {
    for (const site of this.sites) for (const machine of site.machines) await site.stop(machine, { isUrgent: true });
  }
}

/** Only the first site's clients use this key, so order holds for it. All sites write the others. */
export function isOwned(key: string): boolean {
  return /^[amtpqjg]/.test(key) || Number(key.at(-1)) % 3 === 1;
}

/** Several sites as the workload and the checkers of a run see them: as one cluster with more machines. */
export class LinkedSites implements Ground {
  readonly all: SimSites;
  /** Those that are not destroyed. */
  readonly sites: SimCluster[];
  /** The site whose clients have moved to the first site, because it is being removed. */
  retired: SimCluster | null = null;

  constructor(all: SimSites) {
    this.all = all;
    this.sites = [...all.sites];
  }

  get time() {
    return this.all.time;
  }

  get trace() {
    return this.sites[0].trace;
  }

  get network() {
    return this.all.network;
  }

  get problems() {
    return this.all.problems;
  }

  get machines(): Machine[] {
    return this.sites.flatMap((site) => site.machines);
  }

  get members(): Machine[] {
    return this.sites.flatMap((site) => site.members);
  }

  client() {
    return this.sites[0].client();
  }

  stop(machine: Machine, options?: StopOptions): Promise<void> {
    return this.sites[0].stop(machine, options);
  }

  /** The site's machines are destroyed with their disks. */
  destroy(site: SimCluster): void {
    this.sites.splice(this.sites.indexOf(site), 1);
    for (const machine of site.machines) {
      site.powerCut(machine);
      machine.member = false;
    }
  }

  /** Returns the home replicas of a key in the site of this machine. */
  homes(key: string, near?: Machine): Machine[] {
    return (this.sites.find((site) => site.machines.includes(near!)) ?? this.sites[0]).homes(key);
  }

  /** Where a client of this machine goes with a key. */
  machineFor(key: string, machine: Machine): Machine {
    const { machines } = this.sites[0];
    const mustMove = isOwned(key) || this.retired?.machines.includes(machine);
    return !mustMove || machines.includes(machine) ? machine : machines[machine.index % machines.length];
  }

  unready(): string | null {
    return this.all.unready(this.sites);
  }

  async startAll(limitMs = 60_000): Promise<boolean> {
    await Promise.all(this.sites.map((site) => site.startAll(limitMs)));
    return this.ready(limitMs);
  }

  ready(limitMs: number): Promise<boolean> {
    return this.all.ready(limitMs, this.sites).then(
      () => true,
      () => false,
    );
  }

  copiesBySite(keys: Iterable<string>): Promise<Map<string, Copy[]>[]> {
    return Promise.all(this.sites.map((site) => site.copies(keys)));
  }

  async copies(keys: Iterable<string>): Promise<Map<string, Copy[]>> {
    return together(await this.copiesBySite(keys));
  }

  residentCopies(keys: Iterable<string>): Map<string, Copy[]> {
    return together(this.sites.map((site) => site.residentCopies(keys)));
  }

  gauges(): Map<number, Gauges> {
    const found = new Map(this.sites.flatMap((site) => [...site.gauges()]));
    for (const { index, server } of this.machines) {
      const nodes = server?.sites?.links?.linkedNodes();
      if (nodes === undefined) continue;
      found.set(index, {
        ...found.get(index),
        'bytes in flight to a site': Math.max(0, ...nodes.map((node) => node.unackedBytes)),
        'bytes waiting from a site': Math.max(0, ...nodes.map((node) => node.inbox.reduce((n, x) => n + x.length, 0))),
      });
    }
    return found;
  }
}

function together(bySite: readonly Map<string, Copy[]>[]): Map<string, Copy[]> {
  return new Map([...bySite[0].keys()].map((key) => [key, bySite.flatMap((copies) => copies.get(key)!)]));
}
