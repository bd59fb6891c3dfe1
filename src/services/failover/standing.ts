/**
 * Answers the questions that decide where clients belong: whether this node reaches a majority, whether it can write,
 * and which node takes over another node's clients. The functions only read this node's view of its cluster.
 */
import { HEARTBEAT_MS } from '../../cluster/bus/failure-detector.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { groupStatuses } from '../../cluster/group-status.ts';
import { lacksHomes } from '../../cluster/replication/routes.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';

type ClusterView = Pick<Cluster, 'ring' | 'peers' | 'stopping'>;

function areMajority({ ring }: ClusterView, counts: (id: string) => boolean): boolean {
  return 2 * ring.members.filter(counts).length > ring.members.length;
}

/** Returns true if more than half of the members are healthy, counting this node. */
export function reachesMajority(cluster: ClusterView): boolean {
  return areMajority(cluster, (id) => cluster.peers.isHealthy(id));
}

/**
 * Returns true if this node has lost a member, and has not heard from any other for two heartbeats. A node that is cut off
 * suspects its peers one after the other, and must not blame the first of them meanwhile.
 */
export function mayBeCutOff({ ring, peers }: ClusterView, now: number): boolean {
  const hasJustSpoken = (id: string) => now - (peers.detector.heardAt(id) ?? 0) <= 2 * HEARTBEAT_MS;
  const healthy = ring.members.filter((id) => peers.isHealthy(id));
  return healthy.length < ring.members.length && !healthy.some((id) => id !== peers.self && hasJustSpoken(id));
}

/** Returns true if more than half of the members are unreachable without having announced a stop. */
export function hasLostMajority(cluster: ClusterView): boolean {
  return areMajority(cluster, (id) => !cluster.peers.isHealthy(id) && !cluster.stopping.has(id));
}

/** Returns true if the members that this node has lost, and that may still run, are enough to elect a master. */
export function mayBeOutvoted(cluster: Cluster): boolean {
  const { peers, deadLinks, readiness } = cluster;
  const isBeyondReach = (id: string) => !peers.isHealthy(id) && deadLinks.relayTo(id) === undefined;
  // After a start or a stall, a node knows nothing about its peers.
  return !readiness.isStarting && areMajority(cluster, (id) => isBeyondReach(id) && !peers.byId.get(id)?.isGone);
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
