/**
 * Carries the invalidations for client-side caching (`CLIENT TRACKING`) between nodes. A node with caching clients
 * *follows* its peers, which then report changed keys to it.
 *
 * A client's cached value came from one node's copy: that of the client's own node, or that of the key's coordinator.
 * That node reports every later change over the same link as the reply, so no change can be missed:
 *
 * - A node reports its own writes to the followers that do not receive them anyway as replicas of the key.
 * - A coordinator reports other nodes' writes to all followers, because a client may have read from it before the write
 *   arrived. A stable cluster has no such writes, so nothing at all is sent if every node holds all keys.
 *
 * This relies on all nodes agreeing on the coordinators. So when a node sees a peer fail or the ring change, it
 * requests every change from all peers, until the cluster is *calm* again (see `CALM_MS`). If a link was lost or
 * partitions have moved, a change may have been missed. The node then invalidates everything that its clients have
 * read: at once, a moment later, and once more when the cluster is calm.
 *
 * Pub/sub (`pubsub.ts`) is not used for this, because a lost message would leave a client with a stale value for ever.
 */

import { type ByteReader, ByteWriter } from '../../base/bytes.ts';
import { CHANGED } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { TELL_FOLLOWING } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';

/** The part of `Tracking` that learns of other nodes' writes. */
interface TrackingView {
  onMissedChanges(): void;
  change(key: string, spared: Client | null): void;
}

type ClusterView = Pick<Cluster, 'self' | 'messages' | 'status' | 'peers' | 'rpc' | 'ring' | 'routes' | 'routeOf'>;

/** The changes that a follower requests: none, only those that it would otherwise miss, or all. */
const NOTHING = 0;
const MISSED = 1;
const ALL = 2;

/** A peer that does not confirm within this time is not waited for, in ms. */
const CONFIRM_MS = 1000;
/**
 * The cluster is calm when no node has failed or returned for this long, in ms. By then all messages that were in
 * flight have arrived.
 */
const CALM_MS = 1000;

export interface InvalidationDeps {
  cluster: ClusterView | null;
  keys: WritableKeyspace;
  clock: Clock;
  timers: Timers;
  /** Schedules the server's end-of-tick work, which sends pending output. */
  wake: () => void;
}

export class Invalidation {
  /** The peers with caching clients, each with the changes that it has requested. */
  private readonly followers = new Map<Peer, number>();
  /** The changed keys to send to each follower at the end of the tick. */
  private readonly outgoing = new Map<Peer, ByteWriter>();
  /** The changes that this node requests from its peers. */
  private ownInterest = NOTHING;
  private confirmed: Promise<void> | null = null;
  /** When the cluster will count as calm if nothing else happens; 0 if it is calm, or if a node stays unreachable. */
  private calmAt = 0;
  /**
   * True if a change may have been missed since the cluster was last calm. `againAt` is when the clients' caches are
   * invalidated a second time, to cover the reads that were in flight the first time.
   */
  private mayHaveMissed = false;
  private againAt = 0;
  /** The epochs of the routes and of the ring at the last check. */
  private epoch = 0;
  private ringEpoch = 0;
  /** The last seen value of `RemoteChanges.count`. If it has grown, a change came from another node. */
  private seenRemoteChanges = 0;
  private readonly cluster: ClusterView | null;
  private readonly deps: InvalidationDeps;
  private readonly tracking: TrackingView;

  constructor(deps: InvalidationDeps, tracking: TrackingView) {
    this.deps = deps;
    this.tracking = tracking;
    deps.keys.wholeDatabases.onFlushed.push(() => {
      for (const peer of this.followers.keys()) this.add(peer, null);
    });
    this.cluster = deps.cluster;
    this.cluster?.messages.on(CHANGED, (_, r) => this.onChanges(r));
    this.cluster?.rpc.on(TELL_FOLLOWING, (peer, interest) => this.onFollow(peer, interest));
  }

  get isAlone(): boolean {
    return this.cluster === null || this.cluster.status.isAlone;
  }

  // ------------------------------------------------------------------ for this node's clients

  /**
   * Starts or stops following the peers. Returns a promise that resolves when all reachable peers report their changes,
   * or null if there is nothing to wait for.
   */
  follow(wanted: boolean): Promise<void> | null {
    const { cluster } = this;
    if (cluster === null) return null;
    if (wanted === (this.ownInterest !== NOTHING)) return this.confirmed;
    this.epoch = cluster.routes.epoch;
    this.ringEpoch = cluster.ring.epoch;
    this.ownInterest = !wanted ? NOTHING : this.isCalm() ? MISSED : ALL;
    this.confirmed = null;
    const told = this.sendInterestToAll().then(() => {
      if (this.confirmed === told) this.confirmed = null;
    });
    if (wanted && !this.isAlone) this.confirmed = told;
    return this.confirmed;
  }

  private isCalm(): boolean {
    const { ring, peers, self } = this.cluster!;
    return ring.members.every((id) => id === self || peers.isHealthy(id));
  }

  private async sendInterestToAll(): Promise<void> {
    const peers = [...this.cluster!.peers.byId.values()].filter((peer) => peer.link !== null);
    await Promise.all(peers.map((peer) => this.sendInterest(peer)));
  }

  private async sendInterest(peer: Peer): Promise<void> {
    await this.cluster!.rpc.call(peer, TELL_FOLLOWING, this.ownInterest, CONFIRM_MS).catch(() => {});
  }

  /** Requests all changes from the peers after a change of routes. It must run before commands use the new routes. */
  private onTopologyChange(): void {
    const { ring, routes } = this.cluster!;
    if (ring.epoch !== this.ringEpoch) this.noteMissed();
    this.ringEpoch = ring.epoch;
    this.epoch = routes.epoch;
    this.calmAt = this.deps.clock.monotonic() + CALM_MS;
    if (this.ownInterest === ALL) return;
    this.ownInterest = ALL;
    void this.sendInterestToAll();
  }

  /** Invalidates the clients' caches because a change may have been missed, and schedules a second invalidation. */
  private noteMissed(): void {
    this.mayHaveMissed = true;
    this.tracking.onMissedChanges();
    if (this.againAt === 0) this.againAt = this.deps.clock.monotonic() + CALM_MS;
  }

  /** A peer's link is up, or the peer counts as healthy again. */
  onPeerBack(peer: Peer): void {
    if (this.ownInterest === NOTHING) return;
    // A peer that is not healthy yet has a new link, so changes may have been lost with the old link.
    if (!peer.isHealthy) this.noteMissed();
    this.onTopologyChange();
    void this.sendInterest(peer);
  }

  onPeerLost(peer: Peer): void {
    if (peer.link === null) {
      this.onFollow(peer, NOTHING);
      this.outgoing.delete(peer);
    }
    if (this.ownInterest === NOTHING) return;
    if (peer.link === null) this.noteMissed();
    this.onTopologyChange();
  }

  /** Called every few ms. */
  sweep(now: number): void {
    if (this.ownInterest === NOTHING) return;
    if (this.cluster!.routes.epoch !== this.epoch) this.onTopologyChange();
    if (this.againAt > 0 && now >= this.againAt) {
      this.againAt = 0;
      this.tracking.onMissedChanges();
    }
    if (this.calmAt === 0 || now < this.calmAt) return;
    this.calmAt = 0;
    if (!this.isCalm()) return;
    this.ownInterest = MISSED;
    void this.sendInterestToAll();
    if (this.mayHaveMissed) this.tracking.onMissedChanges();
    this.mayHaveMissed = false;
  }

  /** Another node reports changes. */
  onChanges(r: ByteReader): void {
    while (!r.done) {
      if (r.u8() === 1) this.tracking.change(r.str(), null);
      // A flush reaches this node directly too, but clients may have read from the sender after that.
      else this.tracking.onMissedChanges();
    }
  }

  // ------------------------------------------------------------------ for other nodes' clients

  private onFollow(peer: Peer, wants: number): void {
    if (wants === NOTHING) this.followers.delete(peer);
    else this.followers.set(peer, wants);
    this.deps.keys.listener.listenToChanges(this.onLocalChange, this.followers.size > 0);
  }

  private readonly onLocalChange = (_db: number, key: string): void => {
    const { keys } = this.deps;
    const { coordinator, isUnreachable, write } = this.cluster!.routeOf(keys.groups.slotOf(key));
    const byOthers = keys.remoteChanges.count !== this.seenRemoteChanges;
    this.seenRemoteChanges = keys.remoteChanges.count;
    const coordinates = coordinator === null && !isUnreachable;
    for (const [peer, wants] of this.followers)
      if (byOthers ? coordinates || wants === ALL : !write.targets.includes(peer)) this.add(peer, key);
  };

  /** @param key null for all keys */
  private add(peer: Peer, key: string | null): void {
    if (this.outgoing.size === 0) this.deps.timers.endOfTick(() => this.sendChanges());
    let w = this.outgoing.get(peer);
    if (w === undefined) {
      w = new ByteWriter(256);
      this.outgoing.set(peer, w);
    }
    w.u8(key === null ? 0 : 1);
    if (key !== null) w.str(key);
  }

  private sendChanges(): void {
    for (const [peer, w] of this.outgoing) peer.link?.send(CHANGED, w.buf, 0, w.pos);
    this.outgoing.clear();
    this.deps.wake();
  }
}
