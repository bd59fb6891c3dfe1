/**
 * Decides when this node sends its clients to another node. The slot map and `cluster-redirects` follow it.
 *
 * A node refers its clients for one of two reasons:
 *
 * - It is stopping, and has handed its keys over.
 * - It is *cut off*: it has lost a majority of the members, and refuses all writes.
 *
 * A node can't tell a network partition from the death of its peers. In the first case its clients should leave, and in
 * the second it is all that they have. So a cut-off node refers them once, for `REFERRAL_MS`, and then serves those
 * that come back. It does so again only after it has been able to write.
 */
import type { Cluster } from '../../cluster/cluster.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import { hasMajority, lacksPeersForWrites, standingOf } from './standing.ts';

/** A node is cut off when it has been without a majority, and has refused all writes, for this many ms. */
export const CUT_OFF_MS = 2000;
/** A cut-off node refers its clients for this many ms. */
export const REFERRAL_MS = 10_000;

export class Referral {
  /** Why this node refers its clients now, or null if it does not. */
  reason: 'stopping' | 'cut-off' | null = null;
  /** Since when this node has refused all writes without a majority, in monotonic ms. Null if it can write. */
  private refusesSince: number | null = null;
  /** When the referral for the present outage began, in monotonic ms. Null if there has been none. */
  private referredAt: number | null = null;
  private readonly cluster: Cluster;
  private readonly keys: { readonly groups: KeyGroups };

  constructor(cluster: Cluster, keys: { readonly groups: KeyGroups }) {
    this.cluster = cluster;
    this.keys = keys;
  }

  /** Refers all clients from now on, because this node is stopping. */
  beginStop(): void {
    this.reason = 'stopping';
  }

  /** True unless more than half of the members are unreachable without having announced a stop. */
  private get isExplainedByStops(): boolean {
    const { ring, peers, stopping } = this.cluster;
    return 2 * ring.members.filter((id) => !peers.isHealthy(id) && !stopping.has(id)).length <= ring.members.length;
  }

  /** Checks whether this node is cut off. Returns true if it has just begun to refer its clients for that reason. */
  update(now: number): boolean {
    const { cluster } = this;
    if (this.reason === 'stopping') return false;
    if (
      hasMajority(standingOf(cluster, now)) ||
      this.isExplainedByStops ||
      !lacksPeersForWrites(cluster, this.keys.groups)
    ) {
      this.reason = this.refusesSince = this.referredAt = null;
      return false;
    }
    // After a start or a stall, a node knows nothing about its peers.
    if (cluster.readiness.isStarting) this.refusesSince = now;
    this.refusesSince ??= now;
    const begins = this.referredAt === null && now - this.refusesSince >= CUT_OFF_MS;
    if (begins) this.referredAt = now;
    this.reason = this.referredAt !== null && now - this.referredAt < REFERRAL_MS ? 'cut-off' : null;
    return begins;
  }
}
