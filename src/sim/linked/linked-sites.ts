/** Several sites as the workload and the checkers of a run see them: as one cluster with more machines. */
import type { Gauges } from '../checkers/bounded.ts';
import type { Copy } from '../checkers/convergence.ts';
import type { Ground, Machine, SimCluster } from '../cluster.ts';
import type { SimSites } from '../sites.ts';

/** Only the first site's clients use this key, so order holds for it. All sites write the others. */
export function isOwned(key: string): boolean {
  return /^[amtpqjg]/.test(key) || Number(key.at(-1)) % 3 === 1;
}

export class LinkedSites implements Ground {
  readonly all: SimSites;
  /** Those that are not destroyed. */
  readonly sites: SimCluster[];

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

  stop(machine: Machine): Promise<void> {
    return this.sites[0].stop(machine);
  }

  /** The site's machines are destroyed with their disks. */
  destroy(site: SimCluster): void {
    this.sites.splice(this.sites.indexOf(site), 1);
    for (const machine of site.machines) {
      site.powerCut(machine);
      machine.member = false;
    }
  }

  /** The homes of a key in the site of this machine. */
  homes(key: string, near?: Machine): Machine[] {
    return (this.sites.find((site) => site.machines.includes(near!)) ?? this.sites[0]).homes(key);
  }

  /** Where a client of this machine goes with a key. */
  machineFor(key: string, machine: Machine): Machine {
    const { machines } = this.sites[0];
    return !isOwned(key) || machines.includes(machine) ? machine : machines[machine.index % machines.length];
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
        'bytes under way to a site': Math.max(0, ...nodes.map((node) => node.unackedBytes)),
        'bytes waiting from a site': Math.max(0, ...nodes.map((node) => node.inbox.reduce((n, x) => n + x.length, 0))),
      });
    }
    return found;
  }
}

function together(bySite: readonly Map<string, Copy[]>[]): Map<string, Copy[]> {
  return new Map([...bySite[0].keys()].map((key) => [key, bySite.flatMap((copies) => copies.get(key)!)]));
}
