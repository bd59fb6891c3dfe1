/**
 * Answers the questions that decide where clients belong: where this node stands in its cluster, whether it can write,
 * and which node takes over another node's clients. The functions only read this node's view of its cluster.
 */
import { HEARTBEAT_MS } from '../../cluster/bus/failure-detector.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { groupStatuses } from '../../cluster/group-status.ts';
import { lacksHomes } from '../../cluster/replication/routes.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';

type ClusterView = Pick<Cluster, 'ring' | 'peers' | 'stopping'>;

/**
 * What this node knows of a member.
 *
 * - `self`: it is this node.
 * - `heard`: it is healthy, and has just sent something.
 * - `quiet`: it is healthy, but has sent nothing for two heartbeats, so it may be suspected next.
 * - `relayed`: only its link is down, because other nodes reach it.
 * - `silent`: no node that this one reaches hears it. It may still run.
 * - `gone`: its machine refuses connections, so its process has ended.
 */
export type MemberState = 'self' | 'heard' | 'quiet' | 'relayed' | 'silent' | 'gone';

/**
 * Where this node stands in its cluster.
 *
 * - `majority`: it reaches more than half of the members, counting itself.
 * - `fading`: it still does, but has lost a member and hears no other. A node that is cut off suspects its peers one
 *   after the other, and must not blame the first of them meanwhile.
 * - `unknown`: it has no majority, but is still finding out about its peers.
 * - `cut-off`: its clients may be better off at another node, which has a majority or more links.
 * - `minority`: no node can have a majority.
 * - `last`: the processes of all other members have ended.
 */
export type Standing = 'majority' | 'fading' | 'unknown' | 'cut-off' | 'minority' | 'last';

/**
 * Decides whether this node has a majority, is the one that is cut off, or is all that its clients have.
 * @param isInquiring true if it has just started or stalled, or asks whether others reach a member that it has lost
 */
export function standingAmong(members: readonly MemberState[], isInquiring: boolean): Standing {
  const count = (...states: MemberState[]) => members.filter((state) => states.includes(state)).length;
  const healthy = count('self', 'heard', 'quiet');
  // Both ends of one dead link are equally well off. A node with several is the one that fails.
  if (count('relayed') > 1) return 'cut-off';
  if (2 * healthy > members.length) return healthy < members.length && count('heard') === 0 ? 'fading' : 'majority';
  if (isInquiring) return 'unknown';
  // The node that relays has more links than this one.
  if (count('relayed') > 0 || 2 * count('silent', 'quiet') > members.length) return 'cut-off';
  return count('self', 'gone') === members.length ? 'last' : 'minority';
}

export const hasMajority = (standing: Standing) => standing === 'majority' || standing === 'fading';
/** Returns true if this node has no majority, and its clients would find none at another node either. */
export const isNobodyBetterOff = (standing: Standing) => standing === 'minority' || standing === 'last';

/** @param now a monotonic time in ms */
export function standingOf(cluster: Cluster, now: number): Standing {
  const { ring, peers, deadLinks, readiness } = cluster;
  const stateOf = (id: string): MemberState => {
    if (id === peers.self) return 'self';
    if (peers.isHealthy(id)) return now - (peers.detector.heardAt(id) ?? 0) <= 2 * HEARTBEAT_MS ? 'heard' : 'quiet';
    if (peers.byId.get(id)?.isGone) return 'gone';
    return deadLinks.relayTo(id) !== undefined ? 'relayed' : 'silent';
  };
  return standingAmong(ring.members.map(stateOf), readiness.isStarting || deadLinks.isProbing);
}

/** Returns true if this node reaches a member, directly or through another node. */
export function reaches({ peers, deadLinks }: Pick<Cluster, 'peers' | 'deadLinks'>, id: string): boolean {
  return peers.isHealthy(id) || deadLinks.relayTo(id) !== undefined;
}

/**
 * Returns the node that takes over the clients of node `id`: the next member in the cyclic order of ids that is fit and
 * is not stopping. Nodes that agree about the members' health therefore name the same successor.
 */
export function successorOf(
  cluster: ClusterView,
  id: string,
  isFit = (other: string) => cluster.peers.isHealthy(other),
): string | null {
  const fit = cluster.ring.members.filter((other) => other !== id && !cluster.stopping.has(other) && isFit(other));
  fit.sort();
  return fit.find((other) => other > id) ?? fit[0] ?? null;
}

/** Returns true if this node refuses every write, whatever its key, because too few of its peers are reachable. */
export function lacksPeersForWrites(cluster: Cluster, groups: KeyGroups): boolean {
  const { ring, majorityKeys } = cluster;
  if (ring.layout === null) return false;
  const statuses = groups.isEmpty ? [] : groupStatuses(cluster, groups);
  // The keys of a group that another site owns are not written here in any case.
  const own = statuses.filter(({ isFed }) => !isFed);
  if (own.some(({ hasMajority }) => hasMajority)) return false;
  if (own.some(({ prefixes }) => prefixes.includes(''))) return true;
  const routes = majorityKeys.leastStrictRoutes;
  for (let partition = 0; partition < ring.partitions; partition++) {
    const route = routes.of(partition);
    if (!lacksHomes(route, route.write)) return false;
  }
  return true;
}
