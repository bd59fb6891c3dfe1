/**
 * A barrier that waits until this node has received everything that its peers have sent so far.
 *
 * Nodes send each other their subscriber counts and libraries of functions, and reply to clients from these local
 * copies. The copies may be stale after a start or a stall. So the node first makes a trivial RPC to each peer. Links
 * deliver in order, so all earlier messages have arrived when the response does.
 */
import { OTHERS_SILENT } from '../../base/errors.ts';
import { ASK_TIME } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';

type ClusterView = Pick<Cluster, 'peers' | 'rpc' | 'ring' | 'readiness' | 'sleep'>;

/** The timeout of the first attempt, in ms; it grows with each retry. A retry skips peers that have failed. */
const ANSWER_MS = 500;
const TRIES = 5;
/** The interval at which a starting node checks whether its links are up, in ms. */
const POLL_MS = 2;
/** The timeout for a lease holder to respond, in ms. It must fit within `SCAN_MS` (`all-keys.ts`). */
const LEASE_HOLDER_MS = 500;

/** Resolves when this node has received everything that its reachable peers sent before the call. */
export async function awaitPeerBarrier(cluster: ClusterView): Promise<void> {
  if (cluster.ring.layout === null) return;
  for (let tries = 1; tries <= TRIES; tries++) {
    // Always sleep once, because a node detects its own stall only when a timer runs.
    do await cluster.sleep(POLL_MS);
    while (cluster.readiness.isStarting && cluster.readiness.node() !== 'overdue');
    if (cluster.readiness.isStarting) throw cluster.readiness.refusal;
    const asked = [...cluster.peers.byId.values()].filter((peer) => peer.isHealthy);
    const answers = await Promise.allSettled(
      asked.map((peer) => cluster.rpc.call(peer, ASK_TIME, null, tries * ANSWER_MS)),
    );
    if (answers.every(({ status }) => status === 'fulfilled')) return;
  }
  throw OTHERS_SILENT;
}

/** Makes one RPC to each holder of a lease. A holder's acknowledged writes have arrived when its response does. */
export function askLeaseHolders({ leases, rpc }: Pick<Cluster, 'leases' | 'rpc'>): Promise<unknown>[] {
  return [...leases.grantor.leaseHolders].map((peer) => rpc.call(peer, ASK_TIME, null, LEASE_HOLDER_MS));
}
