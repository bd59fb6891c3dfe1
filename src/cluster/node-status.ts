/**
 * Derives this node's standing in its cluster from membership, readiness and the store, and decides what the node may
 * therefore do: report itself ready, grant leases, remove keys, or run cluster-wide deletions.
 */

import { CHANGING_CLUSTER, NO_MEMBER } from '../base/errors.ts';
import type { Store } from '../store/store.ts';
import type { OtherSites } from './events/other-sites.ts';
import type { GroupsView } from './group-status.ts';
import { whyGroupsNotReady } from './group-status.ts';
import type { Membership } from './membership/membership.ts';
import type { Readiness } from './readiness/readiness.ts';
import type { StoppingNodes } from './readiness/stopping-nodes.ts';
import type { Routes } from './replication/routes.ts';

/** The part of `Cluster` that the node's status is read from. */
interface ClusterView extends GroupsView {
  readonly membership: Membership;
  readonly stopping: StoppingNodes;
  readonly readiness: Readiness;
  readonly comeback: { readonly isPending: boolean; readonly whyWaiting: string | null };
  readonly otherSites: OtherSites;
  readonly routes: Routes;
  readonly readGrants: { admitsWrite(): boolean };
}

export class NodeStatus {
  private readonly cluster: ClusterView;
  private readonly store: Store;
  /** True if this node has been ready in its current cluster. It then stays ready for as long as it is a member. */
  private wasReady = false;
  /** The server's conditions for becoming ready. Each returns why the node is not ready, or null. */
  readonly conditions: (() => string | null)[] = [];

  constructor(cluster: ClusterView, store: Store) {
    this.cluster = cluster;
    this.store = store;
  }

  /** Resets readiness when this node belongs to no cluster, so that it must become ready again in the next cluster. */
  forgetReadiness(): void {
    this.wasReady = false;
  }

  /**
   * True if this node is the only member and can skip replication. Always false with key groups, whose logs must stay
   * valid when a second node joins.
   */
  get isAlone(): boolean {
    return this.cluster.ring.isSole(this.cluster.self) && this.store.keys.groups.isEmpty;
  }

  /**
   * True if the peers have expelled this node, or another server has taken its identity. Its keys may have been deleted
   * in the cluster long ago, so it neither serves them nor sends them to other nodes.
   */
  get isExpelled(): boolean {
    return this.cluster.membership.isExpelled;
  }

  /**
   * Throws an error for the client unless this node is a member and is not changing clusters. Commands that delete
   * something on all nodes call this first, because peers accept such deletions only from a member.
   */
  mustBeMember(): void {
    if (this.cluster.membership.clusterMerge.isChanging) throw CHANGING_CLUSTER;
    if (!this.cluster.membership.isMember) throw NO_MEMBER;
  }

  /** True if this node is becoming a home replica of a partition that it has not fetched completely. */
  get isFetching(): boolean {
    const { ring, self } = this.cluster;
    const isAwaited = (partition: number) =>
      ring.gainingHomes(partition).includes(self) && !ring.hasConfirmed(partition, self);
    return ring.movingPartitions().some(isAwaited);
  }

  /** True if this node replaces an earlier instance of itself and has not yet fetched that instance's partitions. */
  get isRebuilding(): boolean {
    const { joining } = this.cluster.membership;
    return joining.replacesFormerSelf && !this.wasReady && (joining.awaitsMembership || this.isFetching);
  }

  /** Returns why the readiness probe fails (`status/probes`), or null if this node serves and has its data. */
  whyNotReady(): string | null {
    const { joining } = this.cluster.membership;
    if (this.isExpelled) return 'it no longer belongs to its cluster';
    if (this.cluster.stopping.has(this.cluster.self)) return 'it is stopping';
    if (this.cluster.ring.layout === null || joining.awaitsMembership)
      return `it waits to join a cluster${joining.waitReason && `: ${joining.waitReason}`}`;
    const { whyWaiting } = this.cluster.comeback;
    if (whyWaiting !== null) return whyWaiting;
    if (this.wasReady) return null;
    if (this.cluster.readiness.isStarting) return 'it waits for its links';
    if (this.isFetching) return 'it fetches its partitions';
    if (joining.replacesFormerSelf && this.cluster.ring.movingPartitions().length > 0)
      return 'partitions of its former self are still on their way';
    if (this.cluster.readiness.isAvoided(this.cluster.self)) return 'it is given the writes that it has missed';
    let why = whyGroupsNotReady(this.cluster, this.store.keys.groups);
    for (const condition of this.conditions) why ??= condition();
    this.wasReady = why === null;
    return why;
  }

  /**
   * True if no other node or site can hold a copy of this node's data. That requires a node that is alone by choice: a
   * node that waits for its cluster may hold keys that others know, and a node that has left may still have keys to
   * hand over.
   */
  get isSole(): boolean {
    return (
      this.isAlone && !this.cluster.otherSites.mayExist && this.cluster.membership.lastHeard.outsiders().length === 0
    );
  }

  /**
   * Returns true if this node may grant leases on the partition's keys. It must be the coordinator and also a home
   * replica, because only home replicas receive the lease holder's writes.
   */
  mayGrant(partition: number): boolean {
    const { readiness, ring, routes } = this.cluster;
    const isStoreUsable = this.store.loss.refusal === null && this.store.journal.failure === null;
    if (!isStoreUsable || readiness.isStarting || this.isExpelled || ring.layout === null) return false;
    return routes.coordinates(partition) && routes.of(partition).isHome;
  }

  /**
   * Returns true if this node may expire and evict the partition's keys. It must be the coordinator and fully in sync.
   */
  mayRemove(partition: number): boolean {
    // The data of an expelled node is left untouched for `gramme recover`.
    if (this.isExpelled) return false;
    const { routes, readiness, readGrants, comeback } = this.cluster;
    // An absent member may have a write that has given the key a later expiry time.
    if (comeback.isPending) return false;
    return (
      this.isAlone || (routes.coordinates(partition) && readiness.isFullyInSync(partition) && readGrants.admitsWrite())
    );
  }
}
