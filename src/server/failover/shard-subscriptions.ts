/**
 * Implements `cluster-shard-unsubscribe`. When this node stops being the master of a slot in the map, it ends the
 * sharded subscriptions of that slot, as Redis does. A client that follows the slot would otherwise hear each message
 * twice.
 */
import type { Cluster } from '../../cluster/cluster.ts';
import { slotOf } from '../../ring/slots.ts';
import type { Server } from '../../services/context.ts';
import { clientRanges, type SlotRange } from '../../services/keyspace/slot-map.ts';

const masterIn = (map: readonly SlotRange[], slot: number) =>
  map.find((r) => r.start <= slot && slot <= r.end)?.nodes[0];

export class ShardSubscriptions {
  private map: readonly SlotRange[] = [];

  /** Compares the map with that of the previous call. */
  check({ config, channels }: Server, cluster: Cluster): void {
    const before = this.map;
    if (!config.bool('cluster-shard-unsubscribe') || cluster.ring.layout === null) this.map = [];
    else this.map = clientRanges(cluster, config);
    if (this.map === before || this.map.length === 0) return;
    const isLost = (slot: number) =>
      masterIn(before, slot) === cluster.self && masterIn(this.map, slot) !== cluster.self;
    channels.subscribers.endShardSubscriptions((channel) => isLost(slotOf(channel)));
  }
}
