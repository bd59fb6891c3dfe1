/** Says whether a node takes new clients and writes. The probes and the choice of the Sentinels' master both ask this. */
import type { Server } from './context.ts';
import { lacksPeersForWrites, standingOf } from './failover/standing.ts';

function whyNotServing({ store, routing }: Server): string | null {
  return store.loss.whyNotServing ?? routing?.cluster.status.whyNotReady() ?? null;
}

/** Returns why no client that checks certificates can connect, or null. Open connections go on working. */
function whyNoNewClients({ certificate, clock, config }: Server): string | null {
  const hasPlainPort = config.num('port') > 0 || config.get('unixsocket') !== '';
  const hasExpired = certificate !== null && certificate.expiresAt < clock.now();
  return hasExpired && !hasPlainPort ? 'its certificate has expired' : null;
}

/** Returns why new clients should not be sent to this node, or null. */
export function whyNotReady(server: Server): string | null {
  return whyNotServing(server) ?? whyNoNewClients(server);
}

/** Returns why the clients that are connected can't write, or null. */
export function whyNotWritable(server: Server): string | null {
  return whyNotServing(server) ?? whyNoWrites(server);
}

function whyNoWrites({ store, routing, keys, clock }: Server): string | null {
  const cluster = routing?.cluster;
  // Other nodes coordinate the writes of a node whose disk refuses them.
  const hasHelp = cluster?.ring.members.some((id) => id !== cluster.self && cluster.peers.isHealthy(id));
  if (store.journal.failure !== null && !hasHelp) return 'its disk refuses writes';
  if (cluster === undefined) return null;
  if (cluster.readiness.node() === 'starved') return 'it stalls again and again';
  if (cluster.readiness.node() === 'overdue') return 'it fetches its partitions again';
  if (lacksPeersForWrites(cluster, keys.groups)) return 'it reaches too few of its peers to accept any write';
  return standingOf(cluster, clock.monotonic()) === 'cut-off' && cluster.deadLinks.hasAny
    ? 'its links to several members are down'
    : null;
}
