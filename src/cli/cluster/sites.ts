/**
 * Collects each member's report on the other sites, and picks the worst report of each site for `gramme status` and the
 * console.
 */
import type { Unreached } from '../../sites/site-links.ts';
import type { ToolConnection } from '../client/connection.ts';
import { listOf, pairs } from '../client/node-options.ts';
import type { OtherSite } from './status-model.ts';

/** The states of a site, from the best to the worst. */
const STATES: readonly string[] = ['in-step', 'catching-up', 'unreachable'];

/** One node's report on the other sites. */
export interface SiteView {
  /** The name of the node's own site. */
  name: string;
  others: (OtherSite & { linkedNodes: number })[];
  refused: { address: string; why: string }[];
  /** The addresses in other sites that the node can't reach. */
  unreached: Unreached[];
  /** True if the node knows no other site, not even a forgotten one. */
  hasMetNone: boolean;
  /** False only if the node reports an empty `site-seeds`. */
  hasSeeds: boolean;
  /** The member's `tombstone-grace` in ms. It is 0 if tombstones are kept for ever, or if the value is unknown. */
  graceMs: number;
}

export interface MemberView {
  address: string;
  /** The member's report, or null if the member reports nothing about sites. */
  view: SiteView | null;
}

/**
 * Fetches a node's report on the other sites. The requests after `INFO` may be refused if the user lacks the rights.
 */
export async function askSites(
  node: Pick<ToolConnection, 'ask'>,
  info: Record<string, string>,
  timeoutMs: number,
): Promise<SiteView | null> {
  if (info['sites'] === undefined) return null;
  const others = Array.from({ length: Number(info['sites']) }, (_, i) => {
    const { name, id, state, ...n } = Object.fromEntries(info[`site${i}`].split(',').map((pair) => pair.split('=')));
    return { name, id, state, nodes: Number(n.nodes), linkedNodes: Number(n.linked_nodes), lagMs: Number(n.lag_ms) };
  });
  const askIf = (isNeeded: boolean, ...args: string[]) =>
    isNeeded ? node.ask(timeoutMs, ...args).catch(() => null) : null;
  const refusals = Number(info['site_nodes_refused']);
  const isUnlinked = others.some((site) => site.linkedNodes === 0);
  const [rows, dialled, settings] = await Promise.all([
    askIf(refusals > 0 || others.length === 0, 'DYNAMO', 'SITES'),
    askIf(true, 'DYNAMO', 'SITES', 'UNREACHED'),
    askIf(isUnlinked, 'CONFIG', 'GET', 'site-seeds', 'tombstone-grace'),
  ]);
  const refused = listOf(rows)
    .filter((row) => row['state'] === 'refused')
    .map((row) => ({ address: String(row['address']), why: String(row['why']) }));
  if (rows === null && refusals > 0) refused.push({ address: '', why: 'DYNAMO SITES says why' });
  return {
    name: info['site_name'],
    others,
    refused,
    unreached: listOf(dialled).map((x) => ({ address: `${x['address']}`, site: `${x['site']}`, why: `${x['why']}` })),
    hasMetNone: rows !== null && listOf(rows).length === 0,
    hasSeeds: pairs(settings)['site-seeds'] !== '',
    graceMs: Number(pairs(settings)['tombstone-grace'] ?? 0) * 1000,
  };
}

/** Returns each other site with the worst state and the longest lag that any member reports. */
export function worstOf(members: readonly MemberView[]): OtherSite[] {
  const sites = new Map<string, OtherSite>();
  for (const { name, id, nodes, state, lagMs } of members.flatMap(({ view }) => view?.others ?? [])) {
    const site = sites.get(id) ?? { name, id, nodes, state, lagMs };
    if (STATES.indexOf(state) > STATES.indexOf(site.state)) site.state = state;
    site.nodes = Math.max(site.nodes, nodes);
    site.lagMs = Math.max(site.lagMs, lagMs);
    sites.set(id, site);
  }
  return [...sites.values()].sort((a, b) => a.name.localeCompare(b.name) || a.id.localeCompare(b.id));
}
