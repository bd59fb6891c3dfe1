/**
 * Answers the health probes. A node is *alive* as long as it answers. It is *ready* when it serves clients and has its
 * data, so that a rolling restart may stop the next node. A node stays ready while other nodes fail or restart, because
 * a load balancer would otherwise remove the last node that can serve reads. It is *writable* when it is ready and
 * accepts writes.
 */
import { groupStatuses } from '../cluster/group-status.ts';
import type { Page } from '../ports/pages.ts';
import type { Server } from '../services/context.ts';
import { lacksPeersForWrites } from '../services/failover/standing.ts';

const TEXT = 'text/plain; charset=utf-8';

function whyNotReady({ store, routing }: Server): string | null {
  return store.loss.whyNotServing ?? routing?.cluster.status.whyNotReady() ?? null;
}

function whyNoWrites({ store, routing, keys }: Server): string | null {
  const cluster = routing?.cluster;
  // Other nodes coordinate the writes of a node whose disk refuses them.
  const hasHelp = cluster?.ring.members.some((id) => id !== cluster.self && cluster.peers.isHealthy(id));
  if (store.journal.failure !== null && !hasHelp) return 'its disk refuses writes';
  if (cluster === undefined) return null;
  if (cluster.readiness.node() === 'starved') return 'it stalls again and again';
  return lacksPeersForWrites(cluster, keys.groups) ? 'it reaches too few of its peers to accept any write' : null;
}

function whyNoMajority({ routing, keys }: Server, name: string): string | null {
  if (!keys.groups.list.some((group) => group.name === name)) return `linearizable-keys has no group ${name}`;
  const status = routing && groupStatuses(routing.cluster, keys.groups).find((group) => group.name === name);
  return status?.hasMajority === false ? `the group ${name} has no majority here` : null;
}

export function probePages(server: Server): Page[] {
  const whyNotWritable = (query: URLSearchParams) =>
    whyNotReady(server) ??
    whyNoWrites(server) ??
    query
      .getAll('group')
      .map((name) => whyNoMajority(server, name))
      .find((why) => why !== null) ??
    null;
  return [
    { path: '/alive', type: TEXT, body: () => 'alive\n' },
    { path: '/ready', type: TEXT, body: () => 'ready\n', whyUnavailable: () => whyNotReady(server) },
    { path: '/writable', type: TEXT, body: () => 'writable\n', whyUnavailable: whyNotWritable },
  ];
}
