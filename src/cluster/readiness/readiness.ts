/**
 * The interface through which the rest of the server reads this node's readiness. It answers three questions, each from
 * separate state machines in this folder:
 *
 * - Whether this node may run commands: `node` (`startup-gate`, `dead-links`).
 * - Which replica should coordinate a partition: `rank` (`takeover`, `lagging-peers`).
 * - Whether the coordinator may write now: `awaitsHandover` and `isInSync` (`handover`, `sync-state`).
 *
 * This class has no state of its own. The methods that every command calls allocate nothing.
 */
import { REFETCHING, type ReplyError, STARVED } from '../../base/errors.ts';
import type { Journal } from '../../store/journal/journal.ts';
import type { Peers } from '../bus/peers.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import type { DeadLinks } from './dead-links.ts';
import type { Handover } from './handover.ts';
import type { AvoidReason, LaggingPeers } from './lagging-peers.ts';
import type { StartupGate } from './startup-gate.ts';
import type { SyncState } from './sync-state.ts';
import type { Takeover } from './takeover.ts';

/**
 * - `starved`: the process stalls again and again, so it refuses commands.
 * - `overdue`: the node takes long to fetch its partitions again, or waits for other members, so it refuses commands.
 * - `starting`: the node has started or stalled, and commands wait until it has links to its peers.
 * - `probing-link`: the node has lost a peer, and commands wait while it asks whether others still reach that peer.
 * - `serving`: the node runs commands.
 */
export type NodeState = 'starved' | 'overdue' | 'starting' | 'probing-link' | 'serving';

/**
 * How suitable a replica is as the coordinator of a partition.
 *
 * - `ready`: nothing speaks against the node.
 * - `warming`: the node has started or stalled recently, and has not taken over this partition yet.
 * - `avoid`: the node should coordinate only if no other replica can (see `AvoidReason`).
 */
export type Rank = 'ready' | 'warming' | 'avoid';

/** The ranks as numbers. The replica with the lowest number is preferred. */
export const RANK_ORDER: Readonly<Record<Rank, number>> = { ready: 0, warming: 1, avoid: 2 };

/** The state machines. Most of them need the routes, which need `Readiness`, so the constructor must not read them. */
interface Parts {
  readonly peers: Peers;
  readonly events: ClusterEvents;
  readonly startupGate: StartupGate;
  readonly comeback: { readonly isWaiting: boolean; readonly refusal: ReplyError };
  readonly deadLinks: DeadLinks;
  readonly takeover: Takeover;
  readonly laggingPeers: LaggingPeers;
  readonly handover: Handover;
  readonly repair: { readonly syncState: SyncState };
}

export class Readiness {
  private readonly parts: Parts;
  private readonly journal: Journal;

  constructor(parts: Parts, journal: Journal) {
    this.parts = parts;
    this.journal = journal;
  }

  // ------------------------------------------------------------------ this node

  /** Returns whether this node runs commands, or the reason why it does not. */
  node(): NodeState {
    const { startupGate, deadLinks } = this.parts;
    if (startupGate.isClosed) return startupGate.isStarved ? 'starved' : startupGate.isOverdue ? 'overdue' : 'starting';
    return deadLinks.isProbing ? 'probing-link' : 'serving';
  }

  /** The error for commands while this node is `starved` or `overdue`. */
  get refusal(): ReplyError {
    const { startupGate, comeback } = this.parts;
    return startupGate.isStarved ? STARVED : comeback.isWaiting ? comeback.refusal : REFETCHING;
  }

  /** True if this node has started or stalled and still waits for links to its peers. A starved node does too. */
  get isStarting(): boolean {
    return this.parts.startupGate.isClosed;
  }

  // ------------------------------------------------------------------ the choice of a coordinator

  /** Returns how suitable the node is as the coordinator of the partition. */
  rank(id: string, partition: number): Rank {
    if (this.isAvoided(id)) return 'avoid';
    return this.parts.takeover.isWarmingFor(id, partition) ? 'warming' : 'ready';
  }

  /** Returns true if this node or a healthy peer has a reason to avoid the node as a coordinator. */
  isAvoided(id: string): boolean {
    return this.parts.laggingPeers.has(id);
  }

  /** Returns how many of a partition's home replicas avoid the node. One with more dead links to them has more. */
  objections(id: string, homes: readonly string[]): number {
    return homes.filter((home) => this.parts.laggingPeers.isReportedBy(home, id)).length;
  }

  /** Returns true if this node's link to the other is down, but further nodes reach both. */
  isRelayed(id: string): boolean {
    return this.parts.deadLinks.relayTo(id) !== undefined;
  }

  /** True if neither this node nor a linked peer reports a node to avoid. */
  get avoidsNobody(): boolean {
    return this.parts.laggingPeers.isEmpty;
  }

  /** Returns a cache key that is equal for two partitions if the same nodes are warming for both. */
  warmingPattern(partition: number): string {
    return this.parts.takeover.warmingPattern(partition);
  }

  /** Returns the nodes to avoid because of this node's own state or links, each with the reason. */
  localReasonsToAvoid(): Map<string, AvoidReason> {
    const { peers, deadLinks } = this.parts;
    const reasons = new Map<string, AvoidReason>();
    const ownReason = this.reasonToAvoidSelf();
    if (ownReason !== null) reasons.set(peers.self, ownReason);
    for (const id of deadLinks.otherEnds()) reasons.set(id, 'dead-link');
    return reasons;
  }

  private reasonToAvoidSelf(): AvoidReason | null {
    const { takeover, deadLinks } = this.parts;
    if (this.isStarting) return 'starting';
    if (takeover.isLeaving) return 'stopping';
    if (this.journal.isSlow) return 'slow-disk';
    return deadLinks.hasAny ? 'dead-link' : null;
  }

  /**
   * Returns true if the node should leave the coordination of key groups to another voter. For this node itself, only a
   * slow disk, a dead link or the first build of its search indexes counts.
   */
  isAvoidedForGroups(id: string): boolean {
    const { peers, deadLinks, takeover } = this.parts;
    if (takeover.isHeldLike(id)) return true;
    return id === peers.self ? this.journal.isSlow || deadLinks.hasAny : this.isAvoided(id);
  }

  // ------------------------------------------------------------------ the partitions that this node coordinates

  /**
   * Returns true if writes must wait until the previous coordinator has released the partition. The call may itself
   * notice the change of coordinator and request the release.
   */
  awaitsHandover(partition: number): boolean {
    return this.parts.handover.isAwaited(partition);
  }

  /** True if coordinators are changing by plan, as when a node joins or stops, and not because of a failure. */
  get expectsHandover(): boolean {
    return this.parts.handover.isExpected;
  }

  expectHandover(): void {
    this.parts.handover.expect();
  }

  /** Returns true if commands may run without a quorum read first. Being provisionally in sync is enough for that. */
  isInSync(partition: number): boolean {
    return this.parts.repair.syncState.isInSync(partition);
  }

  /** Returns true if this node has compared the partition with enough home replicas, and not only with fallbacks. */
  isFullyInSync(partition: number): boolean {
    return this.parts.repair.syncState.isFullyInSync(partition);
  }

  // ------------------------------------------------------------------ invalidation

  /** Discards the cached routes, and everything else that was derived from `Peers.epoch`. */
  invalidateRoutes(): void {
    this.parts.peers.epoch++;
  }

  /** Discards the cached routes and emits `routesChanged`, so that waiting commands are routed again at once. */
  reroute(): void {
    this.invalidateRoutes();
    this.parts.events.routesChanged.emit();
  }
}
