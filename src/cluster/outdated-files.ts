/**
 * Keeps a node out of its cluster if it has started on files from before a deletion whose tombstone is collected, such
 * as a snapshot or a backup. Nothing could stop such files from bringing the deleted key back.
 *
 * A node that takes part in a collection, or hands keys off, saves a *watermark* in its files: a time up to which they
 * have all deletions. It then tells its peers which watermark its files must have from now on. A watermark never falls,
 * and is on disk before a peer demands it, so only files that were rolled back can lack it, whatever the clocks say. No
 * tombstone is removed before the demand is on the disk of a second node (`repair/tombstone-gc.ts`).
 *
 * The demands are saved, and are passed on over each new link, also to other sites. They hold only for the cluster id
 * with which they were saved, so a cluster that `gramme restore` has made accepts files of different moments.
 */

import type { Timer } from '../ports/clock.ts';
import type { Link } from './bus/link.ts';
import { sendMessage, WATERMARKS } from './bus/messages.ts';
import type { Peers } from './bus/peers.ts';
import type { ClusterDeps } from './cluster-deps.ts';
import type { Contact } from './contact.ts';
import type { ClusterEvents } from './events/cluster-events.ts';
import type { MessageHandlers } from './events/message-handlers.ts';
import type { OtherSites } from './events/other-sites.ts';
import { PeerFact } from './events/peer-fact.ts';
import type { Membership } from './membership/membership.ts';
import type { Ring } from './membership/ring-state.ts';
import type { AntiEntropy } from './repair/anti-entropy.ts';
import type { HintedHandoff } from './repair/hinted-handoff.ts';

/** The part of `Cluster` that the check of outdated files uses. */
interface ClusterView {
  readonly messages: MessageHandlers;
  readonly events: ClusterEvents;
  readonly membership: Membership;
  readonly self: string;
  readonly contact: Contact;
  readonly repair: AntiEntropy;
  readonly hints: HintedHandoff;
  readonly peers: Peers;
  readonly otherSites: OtherSites;
  readonly ring: Ring;
}

/** A save that nobody waits for may be put off by this many ms. A raise also covers the collections of that period. */
const SAVE_MS = 2000;

export type Demands = Iterable<[string, number]>;

export class OutdatedFiles {
  /** For each node, the lowest watermark that its files may have, in ms since 1970. */
  readonly demands: Map<string, number>;
  /** If the next save must raise the watermark: the age in ms up to which earlier files remain acceptable. */
  private allowedAgeMs: number | null = null;
  /** The earliest time of the next raise, and the time of the next save, in monotonic ms. */
  private nextRaise = 0;
  private saveAt = Number.POSITIVE_INFINITY;
  private timer: Timer | null = null;
  private failedSaves = 0;
  private readonly fact: PeerFact<typeof WATERMARKS.payload>;
  private readonly cluster: ClusterView;
  private readonly deps: ClusterDeps;

  constructor(cluster: ClusterView, deps: ClusterDeps) {
    this.cluster = cluster;
    this.deps = deps;
    const { clusterId, demands } = deps.store.identity;
    this.demands = new Map(demands?.clusterId === clusterId ? demands.stamps : []);
    this.fact = new PeerFact(
      { messages: cluster.messages, type: WATERMARKS },
      {
        peers: () => [...cluster.peers.byId.values(), ...cluster.otherSites.voters().map(({ peer }) => peer)],
        own: () => (this.demands.size > 0 ? this.demands : undefined),
        onHeard: (_, demands, link) => this.onDemands(new Map(demands), link),
        isMerged: true,
      },
    );
    cluster.events.linkUp.add((peer) => this.fact.onLinkUp(peer));
  }

  /** Begins a save that is due, and no further one. */
  stop(): void {
    if (this.timer !== null) this.save();
    this.saveAt = Number.NEGATIVE_INFINITY;
  }

  /**
   * Resolves when a requested watermark is saved and announced, and the demands that this node has heard are saved.
   * Rejects if they may not be on disk, so that the caller refuses its round of collection.
   */
  async saveNow(): Promise<void> {
    if (this.saveAt === Number.NEGATIVE_INFINITY) throw new Error('this node is stopping, and saves no more stamps');
    const { failedSaves } = this;
    if (this.timer !== null) this.save();
    await this.cluster.membership.storage.saved();
    if (this.failedSaves > failedSaves) throw new Error('this node could not save the stamps, so the tombstones stay');
  }

  /** Raises the watermark soon. Files that are at most `allowedAgeMs` older may remain acceptable. */
  raiseWatermark(allowedAgeMs: number): void {
    if (allowedAgeMs > 0 && this.demands.get(this.cluster.self)! > this.deps.clock.now() - allowedAgeMs) return;
    this.allowedAgeMs = Math.min(allowedAgeMs, this.allowedAgeMs ?? allowedAgeMs);
    this.saveBy(this.nextRaise);
  }

  private saveBy(time: number): void {
    const { timers, clock } = this.deps;
    if (time >= this.saveAt) return;
    this.saveAt = time;
    this.timer?.cancel();
    this.timer = timers.after(Math.max(0, time - clock.monotonic()), () => this.save());
  }

  private save(): void {
    const { contact, repair, hints, membership, self } = this.cluster;
    const { store, clock } = this.deps;
    const { allowedAgeMs } = this;
    this.timer?.cancel();
    this.timer = this.allowedAgeMs = null;
    this.saveAt = Number.POSITIVE_INFINITY;
    if (allowedAgeMs !== null) this.nextRaise = clock.monotonic() + SAVE_MS;
    const write = async () => {
      const demands = { clusterId: store.identity.clusterId, stamps: [...this.demands] };
      if (allowedAgeMs === null) return store.changeIdentity({ demands });
      // A node gets no deletions for the keys that it holds for other nodes.
      const heardUpTo = repair.strayPartitions + hints.count > 0 ? 0 : contact.exchangedUpTo;
      const watermark = Math.floor(Math.max(store.identity.stamp + 1, heardUpTo));
      const demand = Math.min(watermark, Math.floor(clock.now() - allowedAgeMs + SAVE_MS));
      await store.changeIdentity({ stamp: watermark, demands });
      this.demands.set(self, Math.max(demand, this.demands.get(self) ?? 0));
      void this.fact.tell([[self, demand]]);
    };
    membership.storage.queue('the identity', () =>
      write().catch((error) => {
        // The save stays due, together with its raise of the watermark.
        this.failedSaves++;
        if (allowedAgeMs !== null) this.allowedAgeMs = Math.min(allowedAgeMs, this.allowedAgeMs ?? allowedAgeMs);
        this.saveBy(clock.monotonic() + SAVE_MS);
        throw error;
      }),
    );
  }

  /** Returns false if the node at the other end of a new link must not become a peer, and then tells it why. */
  admits(link: Link): boolean {
    const { ring, otherSites } = this.cluster;
    // Where keys have a single copy, old files are the only way to restore them.
    if (Math.min(ring.n, ring.members.length) === 1 && otherSites.members.length === 0 && this.demands.size > 0) {
      this.demands.clear();
      this.saveBy(0);
    }
    if (!this.isOutdated(link.nodeId, link.hello.standing!.watermark)) return true;
    sendMessage(link, WATERMARKS, this.demands);
    return false;
  }

  /** Returns true if the node's files lack the watermark that is demanded. */
  isOutdated(id: string, watermark: number): boolean {
    return watermark < (this.demands.get(id) ?? 0);
  }

  /** Adopts the demands of a peer or another site, and keeps this node out if its own files are outdated. */
  learn(demands: Demands): void {
    const { self, membership } = this.cluster;
    for (const [id, demand] of demands) {
      if (demand <= (this.demands.get(id) ?? 0)) continue;
      this.demands.set(id, demand);
      this.saveBy(this.deps.clock.monotonic() + SAVE_MS);
    }
    if (this.isOutdated(self, this.deps.store.identity.stamp) && !membership.isExpelled)
      membership.stayOut('its files are an outdated copy, which could bring deleted keys back');
  }

  private onDemands(demands: Map<string, number>, link: Link): void {
    this.learn(demands);
    // If the watermark has risen during the handshake, the peer has refused good files, and a new link mends that.
    if ((demands.get(this.cluster.self) ?? 0) > link.own.standing!.watermark) link.destroy();
  }
}
