/** The faults that the nemesis injects into whole sites and into the links between sites. */
import type { Op } from '../checkers/history.ts';
import type { Machine, SimCluster } from '../cluster.ts';
import type { LinkedSites } from '../sites.ts';
import type { SeededRandom } from '../world/random.ts';

/** How long the operator of a site that is about to be destroyed waits for the others, in ms. */
const WAIT_MS = 5000;

export class SiteFaults {
  readonly linked: LinkedSites;
  /** The site that was destroyed. The others had confirmed what it acknowledged before `confirmedMs`. */
  private lost: { site: SimCluster; confirmedMs: number } | null = null;
  private addresses = 0;
  private readonly random: SeededRandom;

  constructor(linked: LinkedSites, random: SeededRandom) {
    this.linked = linked;
    this.random = random;
  }

  /** Partitions a site from all others, from one other, or in one direction, or takes down links of single nodes. */
  async cut(ms: number): Promise<void> {
    const { linked, random } = this;
    const { sites, network, time } = linked;
    const site = sites[random.int(sites.length)];
    const others = sites.filter((x) => x !== site);
    const shape = ['from all', 'from one', 'one way', 'in parts'][random.int(4)];
    const links: [string, string][] = [];
    for (const far of (shape === 'from one' ? others.slice(0, 1) : others).flatMap((x) => x.machines))
      for (const near of site.machines) {
        if (shape === 'in parts' && random.next() < 0.5) continue;
        links.push([near.host, far.host]);
        if (shape !== 'one way') links.push([far.host, near.host]);
      }
    linked.trace.note(`site ${linked.all.nameOf(site)} is cut ${shape}`);
    for (const [from, to] of links) network.cut(from, to);
    // Some network partitions last beyond the age at which tombstones may be reaped.
    await time.sleep(ms * (random.next() < 0.2 ? 8 : 2));
    for (const [from, to] of links) network.heal(from, to);
  }

  async thin(ms: number): Promise<void> {
    const { all, time } = this.linked;
    all.bytesPerSecond = 1000 + this.random.int(8000);
    await time.sleep(ms * 2);
    all.bytesPerSecond = undefined;
  }

  /** The last site is destroyed, some time after a WAIT there, and then forgotten. Once in a run. */
  async lose(ms: number): Promise<void> {
    const { linked, random } = this;
    const { sites, time, all } = linked;
    const site = sites.at(-1)!;
    if (this.lost !== null || !(await site.ready(WAIT_MS))) return;
    const [askedMs, others] = [time.monotonic(), sites.length - 1];
    const words = ['DYNAMO', 'SITES', 'WAIT', String(others), String(WAIT_MS)];
    const outcome = await site.ask(site.members[random.int(site.members.length)], words, 2 * WAIT_MS);
    if (outcome.kind !== 'ok' || outcome.reply !== others) return;
    // the others may be left with different parts of its last writes
    all.cut(site, sites.slice(0, random.int(sites.length)));
    if (random.next() < 0.7) await time.sleep(ms);
    this.lost = { site, confirmedMs: askedMs };
    linked.destroy(site);
    await time.sleep(ms);
    const members = linked.members;
    const at = members[random.int(members.length)];
    const forgot = await site.ask(at, ['DYNAMO', 'SITES', 'FORGET', all.nameOf(site)], WAIT_MS);
    if (forgot.kind !== 'ok') linked.problems.push(`${at.name}: FORGET: ${forgot.message}`);
  }

  /** A machine that is down gets another address, and the seeds of later starts name it. */
  readdress(machine: Machine): void {
    const { all } = this.linked;
    machine.host = `10.2.0.${++this.addresses}`;
    for (const site of all.sites) all.setSeeds(site, all.sites);
  }

  /** What a destroyed site had acknowledged and no other had confirmed may be gone: it counts as doubtful. */
  doubtLost(history: readonly Op[]): void {
    if (this.lost === null) return;
    const { site, confirmedMs } = this.lost;
    for (const o of history)
      if (o.result === 'ok' && o.respondMs >= confirmedMs && site.machines.some((m) => m.index === o.node)) {
        o.result = 'unknown';
        o.respondMs = Number.POSITIVE_INFINITY;
      }
  }
}
