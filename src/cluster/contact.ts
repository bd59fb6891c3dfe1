/**
 * Estimates up to which time this node has received the writes of all other nodes. The store needs these times to
 * decide when it may expire keys and forget old causal history.
 *
 * No message carries this information. The times advance only after a period in which no member was unreachable or
 * lagging, and they are 0 on a node that has just started. All of them are on this node's clock, in ms since 1970.
 */

import { CATCH_UP_MS, HORIZON_MS, UNNOTICED_MS } from '../base/limits.ts';
import { breaks } from '../base/planted-bugs.ts';
import type { Clock } from '../ports/clock.ts';
import type { Peers } from './bus/peers.ts';
import type { OtherSites } from './events/other-sites.ts';
import type { Ring } from './membership/ring-state.ts';
import type { Readiness } from './readiness/readiness.ts';
import type { Routes } from './replication/routes.ts';

/** The part of `Cluster` that contact is judged by. */
interface ClusterView {
  readonly readiness: Readiness;
  readonly peers: Peers;
  readonly otherSites: OtherSites;
  readonly ring: Ring;
  readonly routes: Routes;
  readonly self: string;
}

/** A member counts as lost when it has been suspected for this long, in ms. Most suspicions are over sooner. */
const LOST_MS = 1500;
/** A member that has been busy for this many ms counts as lagging. A silent member is suspected after about as long. */
const MAX_BUSY_LAG_MS = 400;

export class Contact {
  /** This node has the writes of all members up to this time, and was linked with all members of other sites. */
  private membersHeardUpTo = 0;
  /** Up to this time, this node has the writes of all members and sites, and they have this node's writes. */
  exchangedUpTo = 0;
  /**
   * All nodes have long had all writes up to this time, so no write that is concurrent with those is still in flight.
   */
  horizon = 0;
  /** Called when a member or a site has newly been unreachable for seconds. */
  private readonly onLost: () => void;
  /** When a member, and when a member or a site, was last seen to be unreachable or lagging, in monotonic ms. */
  private memberApartAt: number;
  private anybodyApartAt: number;
  /** The members that were unhealthy in `healthEpoch`, each with the monotonic time from which it counts as lost. */
  private missing = new Map<string, number>();
  private apartSites: readonly string[] = [];
  private healthEpoch = -1;
  private readonly cluster: ClusterView;
  private readonly clock: Clock;
  private readonly expireWaitMs: () => number;

  constructor(cluster: ClusterView, clock: Clock, expireWaitMs: () => number, onLost: () => void) {
    this.onLost = onLost;
    this.cluster = cluster;
    this.clock = clock;
    this.expireWaitMs = expireWaitMs;
    this.memberApartAt = this.anybodyApartAt = clock.monotonic();
  }

  /** Advances the times. It is called at each periodic check, and whenever a peer's health changes. */
  update(now: number): void {
    const { readiness, peers, otherSites } = this.cluster;
    if (this.noteLosses(now)) this.onLost();
    if (this.missing.size > 0 || !readiness.avoidsNobody || readiness.isStarting) this.memberApartAt = now;
    if (this.memberApartAt === now || this.apartSites.length > 0) this.anybodyApartAt = now;
    // A busy peer counts as healthy, but its latest writes may not have arrived.
    if (peers.longestBusyMs(now) > MAX_BUSY_LAG_MS) this.onStall(now);
    const time = this.clock.now();
    // The heartbeats of another site say nothing about the writes of its members that this node is not linked with.
    const hasAllLinks = otherSites.voters().length >= otherSites.members.length || breaks.expiresWithoutSites;
    if (now - this.memberApartAt >= CATCH_UP_MS && hasAllLinks) this.membersHeardUpTo = time - UNNOTICED_MS;
    if (now - this.anybodyApartAt >= CATCH_UP_MS) this.exchangedUpTo = time - UNNOTICED_MS;
    if (now - this.anybodyApartAt >= HORIZON_MS) this.horizon = time - HORIZON_MS;
  }

  /** Records that this node or a peer has stalled, so that writes from that period may still be in flight. */
  onStall(now: number): void {
    this.memberApartAt = this.anybodyApartAt = now;
  }

  /** Returns true if a member or a site has become lost since the last call. */
  private noteLosses(now: number): boolean {
    const { ring, peers, routes, otherSites } = this.cluster;
    if (this.healthEpoch !== routes.epoch) {
      const ids = ring.members.filter((id) => !peers.isHealthy(id));
      this.missing = new Map(ids.map((id) => [id, this.missing.get(id) ?? now + LOST_MS]));
      this.healthEpoch = routes.epoch;
    }
    const { apart } = otherSites;
    let isAnyLost = apart.some((id) => !this.apartSites.includes(id));
    this.apartSites = apart;
    for (const [id, lostAt] of this.missing) {
      if (now < lostAt) continue;
      this.missing.set(id, Number.POSITIVE_INFINITY);
      isAnyLost = true;
    }
    return isAnyLost;
  }

  /**
   * Returns the latest expiry time at which the partition's keys may be removed without waiting for a member. A node
   * that reaches a majority of the partition's replicas waits for unreachable members no longer than `expire-wait`.
   */
  expiresUpTo(p: number): number {
    const { ring, self, otherSites } = this.cluster;
    if (ring.isSole(self) && !otherSites.mayExist) return Number.POSITIVE_INFINITY;
    const waitedUpTo = this.clock.now() - this.expireWaitMs();
    return waitedUpTo > this.membersHeardUpTo && this.reachesMost(p) ? waitedUpTo : this.membersHeardUpTo;
  }

  /**
   * Returns true if this node coordinates the partition, reaches a majority of its replicas, and is in the site that
   * removes its expired keys.
   */
  leads(p: number): boolean {
    const { routes, otherSites } = this.cluster;
    return routes.coordinates(p) && otherSites.leads(p) && this.reachesMost(p);
  }

  private reachesMost(p: number): boolean {
    const { ring, peers } = this.cluster;
    const homes = ring.homes(p);
    return 2 * homes.filter((id) => peers.isHealthy(id)).length > homes.length;
  }
}
