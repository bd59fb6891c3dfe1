/**
 * An operator who keeps changing the list of key groups during a random run, whatever the nemesis does. The changes
 * move the keys that the run's clients use. No configuration file is updated, so every restart has an outdated one.
 */

import type { KeyGroups } from '../../ring/key-groups.ts';
import { GROUP_PREFIX } from '../clients/contest.ts';
import type { Ground, Machine, SimCluster } from '../cluster.ts';
import type { SeededRandom } from '../world/random.ts';
import { changeSet } from './set-operator.ts';

/** The group of the run's contests. It gains and loses other prefixes, but keeps `GROUP_PREFIX`. */
export const CONTEST_GROUP = 'contests';
const NAMES = ['one', 'two', 'three'];

/**
 * The prefixes of keys that only the first site writes (`sites.ts`). No prefix separates the keys of one transaction,
 * because a cluster would refuse it.
 */
export const OWNED_PREFIXES = 'a ah m t p q j j0 j1 g0 g1 k w: b: b:doc b:large'.split(' ');
const PREFIXES = [...OWNED_PREFIXES, ...'r rh r1 c ch c1 x xh d dh e h f l s o z n u'.split(' ')];

/** The longest pause between two actions, and the timeout of a request, in ms. */
const PAUSE_MS = 2000;
const ASK_MS = 15_000;

export class ListOperator {
  private readonly ground: Ground;
  private readonly random: SeededRandom;
  private readonly hasSites: boolean;
  private readonly colocates: boolean;
  private readonly names: readonly string[];
  private isStopped = false;
  private running: Promise<void> = Promise.resolve();

  /** @param hasContestGroup true if the run begins with the group `CONTEST_GROUP` */
  constructor(ground: Ground, random: SeededRandom, hasContestGroup: boolean, colocates: boolean) {
    this.colocates = colocates && ground.sites.length === 1;
    this.ground = ground;
    this.random = random;
    this.hasSites = ground.sites.length > 1;
    this.names = hasContestGroup ? [...NAMES, CONTEST_GROUP] : NAMES;
  }

  start(): void {
    const work = async () => {
      for (; !this.isStopped; await this.ground.time.sleep(this.random.next() * PAUSE_MS))
        await (this.sitesAgree ? this.changeList() : this.alignSites());
    };
    this.running = work();
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.running;
  }

  /** True if no site has another list than the first. Sites are linked only then. */
  get sitesAgree(): boolean {
    return new Set(this.ground.sites.flatMap((site) => listOf(site)?.text ?? [])).size <= 1;
  }

  /** Asks each other site for one change that brings its list closer to that of the first site. */
  async alignSites(): Promise<void> {
    const [first, ...others] = this.ground.sites;
    for (const site of others) {
      const [wanted, list] = [listOf(first), listOf(site)];
      if (wanted === undefined || list === undefined) continue;
      const words = difference('REMOVE', list, wanted) ?? difference('ADD', wanted, list);
      if (words !== null) await this.ask(site, words);
    }
  }

  /** Asks every site for one change, or for two at once. */
  private async changeList(): Promise<void> {
    const { ground, random } = this;
    const list = listOf(ground.sites[0]);
    if (list === undefined) return;
    if (this.colocates && random.next() < 0.7) return changeSet(ground.sites[0], random, PREFIXES);
    const changes = Array.from({ length: random.next() < 0.25 ? 2 : 1 }, () => this.drawChange(list));
    const ask = async (site: SimCluster, words: string[]) => {
      await ground.time.sleep(random.next() * random.pick([0, 5, 100]));
      await this.ask(site, words);
    };
    await Promise.all(ground.sites.flatMap((site) => changes.map((words) => ask(site, words))));
  }

  private drawChange(list: KeyGroups): string[] {
    const { random } = this;
    const name = random.pick(this.names);
    const all = list.named(name)?.prefixes ?? [];
    const own = all.filter((prefix) => prefix !== GROUP_PREFIX).map(wordOf);
    if (list.list[0]?.prefixes[0] === '') return ['REMOVE', list.list[0].name];
    if (own.length > 0 && random.next() < 0.7)
      return ['REMOVE', name, ...(own.length === all.length && random.next() < 0.5 ? [] : [random.pick(own)])];
    if (list.isEmpty && !this.hasSites && random.next() < 0.1) return ['ADD', name, '*'];
    const taken = list.list.filter((group) => group.name !== name).flatMap(({ prefixes }) => prefixes);
    const isFree = (prefix: string) => !taken.some((x) => x.startsWith(prefix) || prefix.startsWith(x));
    const free = (this.hasSites ? OWNED_PREFIXES : PREFIXES).filter(isFree);
    return ['ADD', name, ...random.shuffled(free).slice(0, 1 + random.int(8))];
  }

  /** Sends a request to any member. A refusal is no failure, because a change needs a healthy cluster. */
  private async ask(site: SimCluster, words: readonly string[]): Promise<void> {
    const machine: Machine | undefined = this.random.pick(site.members);
    if (machine === undefined) return;
    const client = site.client();
    site.trace.note(`operator > ${machine.name} ${words.join(' ')}`);
    const outcome = await client.call(machine.address, ['DYNAMO', 'GROUPS', ...words], ASK_MS);
    site.trace.note(`operator < ${machine.name} ${JSON.stringify(outcome)}`);
    client.drop();
  }
}

/** Returns the directives with which the first site owns every prefix that a group may get. */
export function siteOwnersOfPrefixes(): string[][] {
  return OWNED_PREFIXES.map((prefix) => ['site-owner', `${prefix}*`, 'a']);
}

function listOf(site: SimCluster): KeyGroups | undefined {
  return site.members.find(({ server }) => server !== null)?.server?.keys.groups;
}

function wordOf(prefix: string): string {
  return prefix === '' ? '*' : prefix;
}

/** Returns a request that names prefixes of one group which `list` has and `other` lacks, or null if there are none. */
function difference(verb: string, list: KeyGroups, other: KeyGroups): string[] | null {
  for (const { name, prefixes } of list.list) {
    const more = prefixes.filter((prefix) => !other.named(name)?.prefixes.includes(prefix));
    if (more.length > 0) return [verb, name, ...more];
  }
  return null;
}
