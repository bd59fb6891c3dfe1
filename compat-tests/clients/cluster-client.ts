/** Cluster clients of ioredis for tests. */
import { Cluster, type ClusterNode } from 'ioredis';
import { atEnd, type Scope } from '../harness/scope.ts';
import { DEADLINE_MS } from '../harness/waiting.ts';

/** The pause of ioredis before it sends a command again whose node is gone, in ms. */
const RETRY_MS = 100;

/**
 * Connects a cluster client, which is closed when the scope ends. By default ioredis gives a node 1 s to send its
 * slots, and a cluster 1.6 s to replace a node. This client has the deadline of all other waits.
 */
export function clusterClient(scope: Scope, nodes: ClusterNode[], Client = Cluster): Cluster {
  const client = new Client(nodes, {
    slotsRefreshTimeout: DEADLINE_MS,
    retryDelayOnFailover: RETRY_MS,
    maxRedirections: DEADLINE_MS / RETRY_MS,
  });
  // A client whose node is gone reports errors, and continues.
  client.on('error', () => {});
  atEnd(scope, () => client.disconnect());
  return client;
}
