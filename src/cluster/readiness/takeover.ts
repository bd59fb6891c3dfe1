/**
 * Moves coordination to and from a node gradually, so that clients do not wait for a node that is not ready.
 *
 * A node that has started or stalled is a *warming node*: it receives writes as a replica, while other replicas
 * coordinate its partitions if they can (`cluster/replication/routes`). Once it has caught up, and its peers find that
 * it responds as fast as the others, it takes over its partitions in steps. Each step waits until the node is in sync
 * with the partitions of the previous steps, so that few commands at a time need a quorum read. The node takes over all
 * partitions at once if there is no client load. After a start, it takes over none until it has built its Merkle
 * trees and its search indexes. A coordinator needs the trees to get in sync, without which it expires, evicts and
 * searches no key, and only a partition's coordinator searches it.
 *
 * A warming node announces its progress as one number, `upTo`, and coordinates only partitions below that number.
 * Nodes may briefly disagree about it. `handover` hides that disagreement from clients.
 */
import { assert } from '../../base/assert.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Store } from '../../store/store.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import { CallError, type Rpc } from '../bus/rpc.ts';
import { TELL_TAKEOVER } from '../bus/rpc-types.ts';
import type { ClusterEvents } from '../events/cluster-events.ts';
import type { Ring } from '../membership/ring-state.ts';
import { HANDOVER_MS, type Handover } from './handover.ts';
import type { LaggingPeers } from './lagging-peers.ts';
import type { StartupGate } from './startup-gate.ts';

interface ClusterView {
  readonly self: string;
  readonly ring: Ring;
  readonly peers: Peers;
  readonly rpc: Rpc;
  readonly events: ClusterEvents;
  readonly startupGate: StartupGate;
  readonly laggingPeers: LaggingPeers;
  readonly handover: Handover;
  readonly readiness: { isInSync(partition: number): boolean; invalidateRoutes(): void; reroute(): void };
  readonly routes: { coordinates(partition: number): boolean };
  readonly trees: { readonly areAllReady: boolean };
  readonly status: { readonly isAlone: boolean; readonly isFetching: boolean };
  flushWrites(): void;
}

/** A warming node takes over its partitions in this many steps. */
export const STEPS = 16;
/** The time between two steps, in ms. */
export const STEP_MS = 200;
/**
 * The peers are polled this many ms before each step. Their responses to the previous step came too early to show how
 * that step has affected this node's latency.
 */
const POLL_AHEAD_MS = 50;
/** A warming node that has caught up skips at most this many steps in total, since it may be permanently slower. */
const MAX_SKIPPED_STEPS = 100;
/** A node is slow if its latency exceeds `SLOW_FACTOR` times that of the slowest other peer, plus `SLOW_MARGIN_MS`. */
const SLOW_FACTOR = 2;
const SLOW_MARGIN_MS = 1;
const ANNOUNCE_TIMEOUT_MS = 500;

/** A flag in the response to an announcement: the responding node is under client load. */
const HAS_CLIENTS = 1;
/** A flag in the response to an announcement: the responding node finds the announcing node slow. */
const FINDS_SENDER_SLOW = 2;

const NEVER = Number.POSITIVE_INFINITY;

export class Takeover {
  /** True if this node is about to stop. */
  isLeaving = false;
  private isWarming = true;
  /** True while `holdUntil` keeps this node from taking over its partitions. */
  isHeld = false;
  private skippedSteps = 0;
  private nextStepAt = 0;
  private nextPollAt = NEVER;
  /** The flags of each peer's latest response. */
  private readonly responses = new Map<Peer, number>();
  /** The peers that may have missed the latest announcement. */
  private readonly uninformedPeers = new Set<Peer>();
  /** The `upTo` of each warming node, by node id. This node is included while it is warming. */
  private readonly progressByNode = new Map<string, number>();
  private readonly partitions: number;
  private readonly cluster: ClusterView;
  private readonly store: Store;

  constructor(cluster: ClusterView, store: Store) {
    this.cluster = cluster;
    this.store = store;
    this.partitions = store.keys.partitions;
    cluster.rpc.on(TELL_TAKEOVER, (peer, { upTo, toRelease }) => this.onAnnouncement(peer, upTo, toRelease));
  }

  /** This node has taken over those of its partitions whose numbers are below this number. */
  get upTo(): number {
    return this.progressOf(this.cluster.self);
  }

  private progressOf(id: string): number {
    return this.progressByNode.get(id) ?? this.partitions;
  }

  /** Returns true if the node is warming and has not taken over the partition yet. */
  isWarmingFor(id: string, partition: number): boolean {
    return partition >= this.progressOf(id);
  }

  /** Returns one character for each warming node, which shows whether that node has taken over the partition. */
  warmingPattern(partition: number): string {
    let pattern = '';
    for (const upTo of this.progressByNode.values()) pattern += partition < upTo ? '+' : '-';
    return pattern;
  }

  /** Keeps this node warming until `work` has ended, even without client load. Call it before the node has links. */
  holdUntil(work: Promise<unknown>): void {
    this.isHeld = true;
    void work.finally(() => {
      this.isHeld = false;
    });
  }

  /**
   * Returns true if this node is held, and the given node has taken over no partition. A held node passes its key
   * groups to a node for which this is false. Held nodes therefore do not pass a group back and forth.
   */
  isHeldLike(id: string): boolean {
    return this.isHeld && this.upTo === 0 && this.progressOf(id) === 0;
  }

  onLinkUp(peer: Peer): void {
    if (this.isWarming) this.cluster.startupGate.waitFor(this.announceTo(peer).then(() => this.holdBackIfNeeded()));
  }

  onLinkDown(peer: Peer): void {
    this.responses.delete(peer);
    if (this.progressByNode.delete(peer.id)) this.cluster.readiness.invalidateRoutes();
  }

  onStall(): void {
    if (!this.needsGradualTakeover) return;
    this.isWarming = true;
    this.skippedSteps = 0;
    this.moveTo(0);
  }

  sweep(now: number): void {
    for (const peer of [...this.uninformedPeers]) if (peer.isHealthy) void this.announceTo(peer);
    if (!this.isWarming) return;
    if (now >= this.nextPollAt) {
      this.nextPollAt = NEVER;
      // Repeating the announcement fetches fresh responses.
      this.moveTo(this.upTo);
    }
    if (now >= this.nextStepAt) this.step(now);
  }

  private step(now: number): void {
    const { hasCaughtUp } = this;
    if (!hasCaughtUp) this.holdBackIfNeeded();
    if (this.upTo < this.partitions) {
      this.nextStepAt = now + STEP_MS;
      this.nextPollAt = this.nextStepAt - POLL_AHEAD_MS;
      const mayAdvance = hasCaughtUp && this.decideToAdvance();
      this.moveTo(Math.min(this.partitions, this.upTo + this.stepSize(mayAdvance)));
    }
    this.isWarming = !hasCaughtUp || this.upTo < this.partitions;
  }

  /** True if this node is a serving member that has its partitions and has no other reason to be avoided. */
  private get hasCaughtUp(): boolean {
    const { ring, self, status, startupGate, laggingPeers } = this.cluster;
    return ring.isMember(self) && !startupGate.isClosed && !status.isFetching && !laggingPeers.has(self);
  }

  /** Returns true if this step may take more partitions. Counts the step as skipped if this node does not keep up. */
  private decideToAdvance(): boolean {
    if (this.isHeld || !this.cluster.trees.areAllReady) return false;
    if (this.keepsUp) return true;
    this.skippedSteps++;
    return this.skippedSteps > MAX_SKIPPED_STEPS;
  }

  /** Returns by how many partitions `upTo` grows in this step. */
  private stepSize(mayAdvance: boolean): number {
    if (!this.needsGradualTakeover) return this.partitions;
    if (!mayAdvance) return 0;
    // Where a single node coordinates all keys, that node takes all partitions or none.
    return this.cluster.ring.hasLead ? this.partitions : Math.ceil(this.partitions / STEPS);
  }

  /**
   * Gives up coordinating before a stop. Resolves when the peers send their commands elsewhere, and the commands that
   * they had already sent have arrived.
   */
  async handOver(): Promise<void> {
    const { laggingPeers, events, peers } = this.cluster;
    const announceToAll = () => {
      const healthy = [...peers.byId.values()].filter((peer) => peer.isHealthy);
      return Promise.all(healthy.map((peer) => this.announceTo(peer)));
    };
    // Every peer must expect a handover before any peer changes its routes.
    await announceToAll();
    this.isLeaving = true;
    this.cluster.flushWrites();
    laggingPeers.sweep();
    events.routesChanged.emit();
    await announceToAll();
  }

  /** Asks the previous coordinator to release the partitions (`Handover.release`), and resolves when it has. */
  askToRelease(peer: Peer, partitions: readonly number[]): Promise<unknown> {
    return this.cluster.rpc.call(peer, TELL_TAKEOVER, { upTo: this.upTo, toRelease: partitions }, HANDOVER_MS);
  }

  /** True if this node is held or still builds its Merkle trees, or if any node is under client load. */
  private get needsGradualTakeover(): boolean {
    const { scheduler } = this.store;
    if (this.cluster.status.isAlone || breaks.takesOverAtOnce) return false;
    if (this.isHeld || scheduler.isAsked) return true;
    return this.isWarming && (!this.cluster.trees.areAllReady || this.countResponses(HAS_CLIENTS) > 0);
  }

  /**
   * True if this node is in sync with the partitions that it coordinates, its cache is warm, and at most half of the
   * responding peers find it slow.
   */
  private get keepsUp(): boolean {
    const { routes, readiness } = this.cluster;
    for (let partition = 0; partition < this.upTo; partition++)
      if (routes.coordinates(partition) && !readiness.isInSync(partition)) return false;
    if (this.store.keyCache.partitions.warming) return false;
    return 2 * this.countResponses(FINDS_SENDER_SLOW) <= this.responses.size;
  }

  private countResponses(flag: number): number {
    return [...this.responses.values()].filter((flags) => (flags & flag) !== 0).length;
  }

  /** Gives up all partitions if this node still claims all of them and turns out to need a gradual takeover. */
  private holdBackIfNeeded(): void {
    if (this.isWarming && this.upTo === this.partitions && this.needsGradualTakeover) this.moveTo(0);
  }

  private moveTo(upTo: number): void {
    assert(this.isWarming, 'only a warming node changes its share of the partitions');
    const { self, peers } = this.cluster;
    // Flush first. Peers must receive our pending writes, then this announcement, then any command that we route by it.
    this.cluster.flushWrites();
    for (const peer of peers.byId.values()) if (peer.link !== null) void this.announceTo(peer, upTo);
    this.recordProgress(self, upTo);
  }

  private recordProgress(id: string, upTo: number): void {
    if (upTo === this.progressOf(id)) return;
    if (upTo < this.partitions) this.progressByNode.set(id, upTo);
    else this.progressByNode.delete(id);
    this.cluster.readiness.reroute();
  }

  private async announceTo(peer: Peer, upTo = this.upTo): Promise<void> {
    const { handover, rpc } = this.cluster;
    this.uninformedPeers.delete(peer);
    handover.expect();
    try {
      const response = await rpc.call(peer, TELL_TAKEOVER, { upTo, toRelease: [] }, ANNOUNCE_TIMEOUT_MS);
      this.responses.set(peer, response);
    } catch (error) {
      // A retry is useless after a refusal. It is also useless if the link is down, because the peer then forgets that
      // this node is warming, and `onLinkUp` announces it again.
      if (error instanceof CallError && !error.isRefused && peer.link !== null) this.uninformedPeers.add(peer);
      this.responses.delete(peer);
    }
  }

  /** Handles a peer's announcement: its `upTo`, and any partitions that this node is asked to release. */
  private async onAnnouncement(peer: Peer, upTo: number, named: readonly number[]): Promise<number> {
    const { handover } = this.cluster;
    handover.expect();
    this.cluster.flushWrites();
    this.recordProgress(peer.id, upTo);
    const toRelease = named.slice(0, this.partitions);
    if (toRelease.length > 0) await handover.release(toRelease.filter((partition) => partition < this.partitions));
    return (this.store.scheduler.isAsked ? HAS_CLIENTS : 0) | (this.isSlow(peer) ? FINDS_SENDER_SLOW : 0);
  }

  private isSlow(peer: Peer): boolean {
    const { peers } = this.cluster;
    const others = [...peers.byId.values()].filter((other) => other !== peer && other.isHealthy);
    const isMuchFaster = (other: Peer) => peers.latencyMs(peer) > SLOW_FACTOR * peers.latencyMs(other) + SLOW_MARGIN_MS;
    return others.length > 0 && others.every(isMuchFaster);
  }
}
