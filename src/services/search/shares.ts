/**
 * Divides the keys of a search query among the nodes. A node's *share* is a bitmap of the partitions and key groups
 * that it coordinates. A node serves its share only if it knows that it has missed no write to those keys.
 *
 * The query goes to all members, and each must agree with the share that it is assigned. So no key is counted twice,
 * and no key is served by a former coordinator that has not yet noticed its replacement.
 */
import { emptyBitmap, hasBit, setBit } from '../../base/bitmaps.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Store } from '../../store/store.ts';

export class Shares {
  private readonly cluster: Cluster;
  private readonly store: Store;

  constructor(cluster: Cluster, store: Store) {
    this.cluster = cluster;
    this.store = store;
  }

  /** Returns each node's share; the key null means this node. Returns null if some keys have no coordinator now. */
  divide(): Map<Peer | null, Buffer> | null {
    const { ring, routes, peers, groups, readiness } = this.cluster;
    const { list } = this.store.keys.groups;
    if (ring.layout === null || readiness.isStarting || groups.isListChanging) return null;
    if (this.store.keys.frozen !== null) return null;
    const bits = ring.partitions + list.length;
    const members = [...peers.byId.values()].filter((peer) => peer.isHealthy && ring.isMember(peer.id));
    const shares = new Map([null, ...members].map((peer) => [peer, emptyBitmap(bits)]));
    for (let i = 0; i < bits; i++) {
      // A key group that another site owns has no log here, and uses its partition's route.
      const route = i < ring.partitions ? routes.of(i) : this.cluster.routeOf(list[i - ring.partitions].slot);
      if (route.isUnreachable) return null;
      const share = shares.getOrInsertComputed(route.coordinator, () => emptyBitmap(bits));
      setBit(share, i);
    }
    return shares;
  }

  /** Returns true if `share` matches this node's own view of its share, and this node is in sync with all of it. */
  mayAnswer(share: Buffer): boolean {
    const { ring, routes, readiness, groups, status } = this.cluster;
    // A node that waits out its clock's lease after a crash has coordinated nothing yet, and must not hold up searches.
    if (!this.store.timestamping.hasBegun) return share.every((byte) => byte === 0);
    if (status.isExpelled || this.store.loss.refusal !== null || !this.divide()?.get(null)?.equals(share)) return false;
    for (let p = 0; p < ring.partitions; p++)
      if (hasBit(share, p) && !(routes.of(p).isHome && readiness.isFullyInSync(p))) return false;
    return this.store.keys.groups.list.every(
      ({ slot }) => !this.has(share, slot) || (groups.at(slot)?.isServing ?? true),
    );
  }

  /** Returns true if every partition has `count` healthy home replicas, so that its coordinator can get in sync. */
  reachesHomes(count: number): boolean {
    const { ring, peers } = this.cluster;
    for (let p = 0; p < ring.partitions; p++) {
      const homes = ring.homes(p);
      if (homes.filter((id) => peers.isHealthy(id)).length < Math.min(count, homes.length)) return false;
    }
    return true;
  }

  has(share: Buffer, slot: number): boolean {
    const { keys } = this.store;
    const group = keys.groups.at(slot);
    return hasBit(share, group === null ? keys.partitionOf(slot) : keys.partitions + keys.groups.list.indexOf(group));
  }
}
