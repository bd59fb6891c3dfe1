/**
 * The faults that the nemesis injects into whole sites and into the links between sites.
 *
 * Writes that a lost site has acknowledged after its last `DYNAMO SITES WAIT` count as unanswered. A forgotten site
 * that keeps running gets a `FLUSHALL` only after it has reached a node that knows of its removal, because the manual
 * promises nothing before that.
 */
import type { Op } from '../checkers/history.ts';
import type { Machine, SimCluster } from '../cluster.ts';
import { endProcess, restart } from '../processes.ts';
import type { LinkedSites } from '../sites.ts';
import type { Outcome } from '../world/client.ts';
import type { SeededRandom } from '../world/random.ts';

/** How long the operator of a site that is about to be destroyed waits for the others, in ms. */
const WAIT_MS = 5000;
/** A site that is about to be forgotten is cut off for once to twice this many ms, so that some old TTLs end. */
const APART_MS = 14_000;
/** Within this many ms, a forgotten site reaches each site that is not cut off from it. */
const REDIAL_MS = 15_000;

/** True if a `DYNAMO SITES WAIT` has counted at least this many sites. */
const isConfirmed = (outcome: Outcome, sites: number) => outcome.kind === 'ok' && Number(outcome.reply) >= sites;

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
    const askedMs = time.monotonic();
    if (!isConfirmed(await this.askWait(site, sites.length - 1), sites.length - 1)) return;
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

  /**
   * A site that still runs is forgotten, with the steps of docs/SITES.md. It may be cut off from some or all others,
   * and a member of another site may be down. A run loses at most one site, by this fault or by `lose`.
   */
  async forgetAlive(ms: number): Promise<void> {
    const { linked, random } = this;
    const { sites, time, all, trace } = linked;
    if (this.lost !== null || !(await linked.ready(WAIT_MS))) return;
    const site = random.pick(sites.slice(1));
    const others = random.shuffled(sites.filter((x) => x !== site));
    const lost = { site, confirmedMs: time.monotonic() };
    if (!isConfirmed(await this.askWait(site, others.length), others.length)) return;
    this.lost = lost;
    const apart = others.slice(0, random.pick([0, 1, 1, 1, others.length]));
    trace.note(`site ${all.nameOf(site)} will be forgotten, cut from [${apart.map((x) => all.nameOf(x))}]`);
    all.cut(site, apart);
    await time.sleep(apart.length === 0 ? ms : APART_MS * (1 + random.next()));

    linked.retired = site;
    const askedMs = time.monotonic();
    if (isConfirmed(await this.askWait(site, 1), 1)) lost.confirmedMs = askedMs;
    // The first of the others is the one that is cut off, if any is, and so lacks the most.
    const at = random.pick((random.next() < 0.7 ? others[0] : random.pick(others)).members);
    const bystanders = others.flatMap((home) => home.members.filter((m) => m !== at).map((m) => ({ home, m })));
    const absent = bystanders.length > 0 && random.next() < 0.5 ? random.pick(bystanders) : null;
    if (absent !== null) await endProcess(absent.home, random, absent.m, false);
    const forgot = await site.ask(at, ['DYNAMO', 'SITES', 'FORGET', all.nameOf(site)], 4 * WAIT_MS);
    if (forgot.kind !== 'ok') linked.problems.push(`${at.name}: FORGET: ${forgot.message}`);

    const staysUp = random.next() < 0.6;
    if (staysUp) await this.flushForgotten(site, ms);
    else linked.destroy(site);
    if (absent !== null) await this.returnUninformed(absent.home, absent.m, site, ms);
    if (staysUp) linked.destroy(site);
  }

  /** Lets a forgotten site reach the nodes that know of its removal. No flush in that site may do harm afterwards. */
  private async flushForgotten(site: SimCluster, ms: number): Promise<void> {
    const { network, time } = this.linked;
    await time.sleep(ms);
    network.healAll();
    await time.sleep(REDIAL_MS);
    await site.ask(this.random.pick(site.members), ['FLUSHALL'], WAIT_MS);
  }

  /** Starts a member that has missed the removal of a site. For a while it reaches only the forgotten site. */
  private async returnUninformed(home: SimCluster, machine: Machine, forgotten: SimCluster, ms: number): Promise<void> {
    const { network, time, machines } = this.linked;
    const informed = machines.filter((m) => m !== machine && !forgotten.machines.includes(m)).map((m) => m.host);
    network.partition([machine.host], informed);
    await restart(home, machine);
    await time.sleep(2 * ms);
    network.healAll();
  }

  /** Sends `DYNAMO SITES WAIT` to a member of the site. */
  private askWait(site: SimCluster, others: number): Promise<Outcome> {
    const words = ['DYNAMO', 'SITES', 'WAIT', String(others), String(WAIT_MS)];
    return site.ask(this.random.pick(site.members), words, 2 * WAIT_MS);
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
