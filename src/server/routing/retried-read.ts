/**
 * Makes a quorum read of one key of a script or transaction, and retries while too few home replicas are reachable.
 *
 * In a cluster of more than N nodes, such a command needs replicas on many nodes. On busy machines some of these nodes
 * are often suspected of failure for a moment. The read waits for them, just as any command waits for a coordinator.
 */
import { NO_HOMES_TO_READ } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { ReadOptions } from '../../cluster/replication/read-coordinator.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';

/** The pause between two tries of the read, in ms. */
const RETRY_MS = 100;
const MAX_TRIES = 30;

type ClusterView = Pick<Cluster, 'reads' | 'ring' | 'peers' | 'sleep'>;

export async function readWithRetries(
  cluster: ClusterView,
  place: KeyPlace,
  partition: number,
  options: ReadOptions,
): Promise<void> {
  const mayBeSlow = (id: string) => {
    const peer = cluster.peers.byId.get(id);
    return peer !== undefined && peer.link !== null && peer.state !== 'down';
  };
  for (let tries = 1; ; tries++) {
    try {
      return await cluster.reads.read(place, options);
    } catch (error) {
      if (error !== NO_HOMES_TO_READ || tries === MAX_TRIES || !cluster.ring.homes(partition).some(mayBeSlow))
        throw error;
    }
    await cluster.sleep(RETRY_MS);
  }
}
