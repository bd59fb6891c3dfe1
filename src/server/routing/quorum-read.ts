/** Reads a command's keys from R replicas, when this node may have missed writes to them or is no home of them. */
import { NO_HOMES_TO_READ } from '../../base/errors.ts';
import { MIN_TIMEOUT_MS } from '../../cluster/bus/failure-detector.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { ReadOptions } from '../../cluster/replication/read-coordinator.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Runner } from '../execution/runner.ts';

/** Homes that are only slow are asked again for this long, in ms: as long as a command waits for a coordinator. */
const PATIENCE_MS = 5000;

export async function quorumRead(
  { clock, keys }: Runner,
  { reads, ring, peers }: Pick<Cluster, 'reads' | 'ring' | 'peers'>,
  place: KeyPlace,
  options: ReadOptions,
): Promise<void> {
  const until = clock.monotonic() + PATIENCE_MS;
  const mayBeSlow = (id: string) => {
    const peer = peers.byId.get(id);
    return peer !== undefined && peer.link !== null && peer.state !== 'down';
  };
  for (;;) {
    const began = clock.monotonic();
    try {
      return await reads.read(place, options);
    } catch (error) {
      const now = clock.monotonic();
      const hasTimedOut = error === NO_HOMES_TO_READ && now - began >= MIN_TIMEOUT_MS;
      // a client that asks for more copies, or names a time, wants to hear soon that they are lacking
      const isUsual = options.min === 1 && options.timeoutMs === 0;
      if (!hasTimedOut || !isUsual || now > until || !ring.homes(keys.partitionOf(place.slot)).some(mayBeSlow))
        throw error;
    }
  }
}
