/**
 * Restores the data of a member that has lost some (`store/data-loss`), and decides whether it may serve meanwhile.
 *
 * A *healer* of a partition is another home replica that is healthy and has lost nothing itself. This node serves as
 * long as each of its partitions has enough healers or has already been compared with them. Under a minimum of copies
 * one is not enough, because it may have missed acknowledged writes. The loss is over when all partitions have been
 * compared. Other sites are not healers: they lack the writes that had not been sent to them yet,
 * so only an operator can decide that their copy is enough.
 */

import type { Timer } from '../ports/clock.ts';
import type { DataLoss } from '../store/data-loss.ts';
import type { Peer, Peers } from './bus/peers.ts';
import type { Rpc } from './bus/rpc.ts';
import { ASK_LOSS } from './bus/rpc-types.ts';
import type { ClusterDeps } from './cluster-deps.ts';
import type { ClusterEvents } from './events/cluster-events.ts';
import type { OtherSites } from './events/other-sites.ts';
import { sourcesNeeded } from './membership/member-replacement.ts';
import type { Ring } from './membership/ring-state.ts';
import type { Readiness } from './readiness/readiness.ts';
import type { StartupGate } from './readiness/startup-gate.ts';
import type { AntiEntropy } from './repair/anti-entropy.ts';

/** The part of `Cluster` that healing uses. */
interface ClusterView {
  readonly rpc: Rpc;
  readonly events: ClusterEvents;
  readonly startupGate: StartupGate;
  readonly ring: Ring;
  readonly self: string;
  readonly peers: Peers;
  readonly otherSites: OtherSites;
  readonly readiness: Readiness;
  readonly repair: AntiEntropy;
}

/** The interval between checks of the healing's progress, in ms. */
const LOOK_MS = 100;
/** The timeout of the RPC that asks a peer whether it has lost data, in ms. */
const ASK_MS = 1000;
/** A peer that has lost data itself, or has not responded, is asked again after this many ms. */
const ASK_AGAIN_MS = 500;

const NO_CLUSTER = 'it has not found its cluster';
const NO_REPLICA = 'no other node has a copy of some keys';
const ONLY_SITES = 'only other sites have a copy of some keys (DYNAMO SITES SYNC 0 waits for theirs)';
const NO_HEALER = 'the other replicas of some keys are down, or have lost data too';

export class Healing {
  private readonly cluster: ClusterView;
  private readonly deps: ClusterDeps;
  private readonly loss: DataLoss;
  private readonly healed = new Set<number>();
  /**
   * The links over which peers have reported that they lost nothing. A loss is only found at startup, so such a report
   * holds for as long as the link does.
   */
  private readonly soundLinks = new WeakSet<object>();
  private readonly askedMs = new Map<string, number>();
  private isComparing = false;
  private timer: Timer | null = null;

  constructor(cluster: ClusterView, deps: ClusterDeps) {
    this.cluster = cluster;
    this.deps = deps;
    this.loss = deps.store.loss;
    cluster.rpc.on(ASK_LOSS, () => this.loss.isOpen);
    cluster.events.linkUp.add((peer) => {
      // Commands wait for the peer's response, so that they are not refused merely because it has not arrived yet.
      if (this.timer !== null) cluster.startupGate.waitFor(this.ask(peer));
    });
    // This listener runs before the server's, which retries the waiting commands.
    cluster.events.routesChanged.add(() => {
      if (this.timer !== null) this.decide();
    });
  }

  start(): void {
    if (!this.loss.isOpen) return;
    this.timer = this.deps.timers.every(LOOK_MS, () => this.look());
    this.decide();
  }

  stop(): void {
    this.timer?.cancel();
    this.timer = null;
  }

  private async ask(peer: Peer): Promise<void> {
    const { link } = peer;
    this.askedMs.set(peer.id, this.deps.clock.monotonic());
    const isSound = await this.cluster.rpc
      .call(peer, ASK_LOSS, null, ASK_MS)
      .then((hasLoss) => !hasLoss)
      .catch(() => false);
    if (isSound && link !== null) this.soundLinks.add(link);
    this.decide();
  }

  private isHealer(peer: Peer | undefined): peer is Peer {
    return peer?.isHealthy === true && this.soundLinks.has(peer.link!);
  }

  private otherHomes(p: number): string[] {
    return this.cluster.ring.homes(p).filter((id) => id !== this.cluster.self);
  }

  /** Returns as many healers as the partition needs, or null if it has fewer. */
  private healersOf(p: number): Peer[] | null {
    const { byId } = this.cluster.peers;
    const others = this.otherHomes(p);
    const needed = sourcesNeeded(others.length + 1, this.deps.options.writeMin());
    const healers = others.map((id) => byId.get(id)).filter((peer) => this.isHealer(peer));
    return healers.length < needed ? null : healers.slice(0, needed);
  }

  private unhealed(): number[] {
    const { ring, self } = this.cluster;
    const all = Array.from({ length: ring.partitions }, (_, p) => p);
    return all.filter((p) => !this.healed.has(p) && ring.homes(p).includes(self));
  }

  private whyAlone(): string | null {
    const { ring, otherSites } = this.cluster;
    if (ring.layout === null) return NO_CLUSTER;
    const p = this.unhealed().find((p) => this.healersOf(p) === null);
    if (p === undefined) return null;
    if (this.otherHomes(p).length > 0) return NO_HEALER;
    return otherSites.members.length > 0 ? ONLY_SITES : NO_REPLICA;
  }

  private decide(): void {
    this.loss.setWhyAlone(this.whyAlone());
    // While this node still waits for its links, it is too early to report that there is no healer.
    if (!this.cluster.readiness.isStarting) this.loss.tell();
  }

  private look(): void {
    if (!this.loss.isOpen) this.stop();
    if (this.timer === null) return;
    const now = this.deps.clock.monotonic();
    for (const peer of this.cluster.peers.byId.values()) {
      const isDue = now - (this.askedMs.get(peer.id) ?? Number.NEGATIVE_INFINITY) >= ASK_AGAIN_MS;
      if (peer.isHealthy && isDue && !this.soundLinks.has(peer.link!)) void this.ask(peer);
    }
    this.decide();
    if (this.isComparing || this.loss.refusal !== null) return;
    this.isComparing = true;
    this.compareAll()
      .catch((error) => this.deps.log.debug({ error: String(error) }, 'healing was interrupted'))
      .finally(() => {
        this.isComparing = false;
      });
  }

  private async compareAll(): Promise<void> {
    const { repair, ring } = this.cluster;
    const task = this.deps.store.scheduler.tasks.transfers;
    for (const p of this.unhealed()) {
      const healers = this.healersOf(p);
      if (healers === null || this.timer === null) return;
      let isHealed = true;
      for (const peer of healers) {
        const { link } = peer;
        // A new link may lead to a restarted peer that has lost data, so the comparison counts only on the same link.
        isHealed &&= (await task.runPiece(() => repair.compareWith(peer, p))) && peer.link === link;
      }
      if (isHealed) this.healed.add(p);
    }
    if (this.timer !== null && ring.layout !== null && this.unhealed().length === 0)
      await this.loss.end('this node has restored its lost data from other replicas');
  }
}
