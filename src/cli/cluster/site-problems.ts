/** Finds problems in the replication between this site and the other sites. */
import { duration, type Problem } from '../../status/health.ts';
import { type MemberView, worstOf } from './sites.ts';
import type { OtherSite } from './status-model.ts';

/** A site with a longer lag, in ms, is far behind. */
const FAR_BEHIND_MS = 60_000;
/** The advice for nodes that do not report why they cannot reach another site. */
const LOOK_AT_LINK = 'look at the network and at site-port; the logs report a wrong cluster-secret or certificate';
/** At most this many addresses are listed, each with its reason. */
const MAX_ADDRESSES = 4;

export const lagWords = (ms: number) => (ms < 1000 ? `${ms} ms` : duration(ms / 1000));

/**
 * Returns the problems with the other sites.
 * @param members the members that are up
 */
export function siteProblemsOf(members: readonly MemberView[]): Problem[] {
  if (members.every(({ view }) => view === null)) return [];
  const seeded = members.filter(({ view }) => view?.hasSeeds);
  const sites = worstOf(seeded);
  const problems = members
    .filter((member) => !seeded.includes(member))
    .map(({ address }) => ({
      what: `${address} has no site-seeds: it sends nothing to other sites`,
      advice: 'restart it with site-seeds, as every member of a linked site needs them',
    }));
  if (seeded.length > 0 && seeded.every(({ view }) => view!.hasMetNone))
    problems.push({ what: 'site-seeds is set, and no other site has been met', advice: adviceOn(seeded, '') });
  return [...problems, ...sites.flatMap((site) => problemsWith(site, seeded, sites)), ...findRefusals(members)];
}

/**
 * Warns of seeds that are unreachable although a site has been met. A new node could not find the other sites by them.
 */
export function siteWarningsOf(members: readonly MemberView[]): Problem[] {
  const met = members.filter(({ view }) => view?.hasMetNone === false);
  return [...reasonsOf(met, '')].map(([address, why]) => ({
    what: `the seed ${address} is not reached: ${why}`,
    advice: 'if that node runs, correct site-seeds or the network',
  }));
}

/**
 * Returns why each address of a site is unreachable.
 * @param site the site's id, or '' for the seeds that belong to no known site
 */
function reasonsOf(members: readonly MemberView[], site: string): Map<string, string> {
  const all = members.flatMap(({ view }) => view?.unreached ?? []).filter((x) => x.site === site);
  return new Map(all.map(({ address, why }) => [address, why]));
}

function adviceOn(members: readonly MemberView[], site: string): string {
  const reasons = [...reasonsOf(members, site)].map(([address, why]) => `${address} (${why})`);
  if (reasons.length === 0) return LOOK_AT_LINK;
  const more = reasons.length > MAX_ADDRESSES ? `, and ${reasons.length - MAX_ADDRESSES} more` : '';
  return `look at ${reasons.slice(0, MAX_ADDRESSES).join(', ')}${more}`;
}

function problemsWith(site: OtherSite, members: readonly MemberView[], all: readonly OtherSite[]): Problem[] {
  const { name, id, state, lagMs } = site;
  // The real lag may be longer, because a node counts it from its own start at the earliest.
  const lag = `may lack the writes of the last ${lagWords(lagMs)} or more`;
  if (state !== 'unreachable') {
    if (lagMs <= FAR_BEHIND_MS) return [];
    const advice = 'if the lag does not fall, the link or that site is too slow for these writes';
    return [{ what: `site ${name} is far behind, and ${lag}`, advice }];
  }
  const opinions = members.flatMap(({ address, view }) =>
    view!.others.filter((other) => other.id === id).map((other) => ({ ...other, address, graceMs: view!.graceMs })),
  );
  if (opinions.some(({ linkedNodes }) => linkedNodes > 0)) {
    const who = opinions.filter((opinion) => opinion.state === 'unreachable').map(({ address }) => address);
    const what = `site ${name}, or a part of it, is unreachable from ${who.join(', ')}; it ${lag}`;
    return [{ what, advice: `run gramme status there, and ${adviceOn(members, id)}` }];
  }
  const what = `site ${name} is unreachable, and ${lag}`;
  if (!opinions.every(({ graceMs }) => graceMs > 0 && lagMs > graceMs))
    return [{ what, advice: `it catches up when it is reachable again. If it runs, ${adviceOn(members, id)}` }];
  const word = all.some((other) => other !== site && other.name === name) ? id : name;
  const advice = `that is longer than tombstone-grace, and tombstones and expired keys stay until the site is reachable again. If it runs, ${adviceOn(members, id)}. Only if it is lost for good: DYNAMO SITES FORGET ${word}`;
  return [{ what, advice }];
}

/** Finds refused links with other sites, and returns one problem for each reason. */
function findRefusals(members: readonly MemberView[]): Problem[] {
  const byReason = new Map<string, Set<string>>();
  for (const { address, why } of members.flatMap(({ view }) => view?.refused ?? []))
    byReason.getOrInsertComputed(why, () => new Set()).add(address);
  return [...byReason].map(([why, addresses]) => {
    const where = [...addresses].filter(Boolean).sort().join(', ');
    return { what: `the link with another site is refused${where && ` (${where})`}`, advice: why };
  });
}
