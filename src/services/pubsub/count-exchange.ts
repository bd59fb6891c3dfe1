/**
 * Exchanges subscriber counts with the other nodes, so that each node knows how many subscribers every peer has for
 * each channel and pattern. `remote-subscribers.ts` stores the counts that arrive.
 *
 * A node sends the counts that have changed at the end of a tick, and all its counts on each new link. The confirmation
 * of a subscription waits until the reachable members have its count. Nothing waits for the nodes of other sites.
 * While only the link to a member is down, this node keeps asking a third node for that member's counts.
 */

import type { Output } from '../../base/codec.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { ASK_SUBSCRIBERS_OF, TELL_SUBSCRIBERS } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { PeerFact } from '../../cluster/events/peer-fact.ts';
import { OutputGate } from '../../connection/output-gate.ts';
import { KINDS, type Kind } from '../../connection/subscriptions.ts';
import type { Timers } from '../../ports/clock.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import type { RemoteSubscribers } from './remote-subscribers.ts';
import type { Subscribers } from './subscribers.ts';

/** A peer that does not confirm a subscription within this time is not waited for, in ms. */
const CONFIRM_MS = 1000;
/**
 * The subscribers of an unresponsive node stay listed for this long, in ms, because the node may only be stalled. Redis
 * waits equally long for a client whose machine has vanished (`tcp-keepalive`).
 */
const SILENT_MS = 300_000;

/** The subscribers of a lost node get this many ms to move to another one. */
export const MOVING_MS = 1000;
/** The interval at which a third node is asked, and how long its answer counts as current, in ms. */
const DETOUR_MS = 200;
const CURRENT_MS = 1000;

/** The counts of a member that come through the node `via`. */
interface Detour {
  via: Peer;
  version: number;
  answeredAt: number;
  nextAt: number;
}

type Report = Output<typeof TELL_SUBSCRIBERS.question>;

export interface CountExchangeDeps {
  readonly cluster: Pick<Cluster, 'status' | 'peers' | 'rpc' | 'ring' | 'startupGate' | 'sleep' | 'deadLinks'> | null;
  readonly sites: SiteLinks | null;
  /** The linked nodes of other sites. */
  readonly sitePeers: ReadonlySet<Peer>;
  readonly remote: RemoteSubscribers;
  readonly subscribers: Pick<Subscribers, 'byName' | 'countOf'>;
  readonly timers: Pick<Timers, 'endOfTick'>;
  monotonic(): number;
  /** Called when a peer has sent counts. */
  onRemoteChange(): void;
}

export class CountExchange {
  /** The channels and patterns whose new subscriber counts have not been sent to the other nodes yet. */
  private readonly changedNames: readonly [Set<string>, Set<string>, Set<string>] = [new Set(), new Set(), new Set()];
  /** The gate that opens when the other nodes know the counts of `changedNames`. Null if there are none. */
  private countsKnown: OutputGate | null = null;
  /** The counts on the bus of this site, and on that between the sites. Each is null without its bus. */
  private readonly inSite: PeerFact<typeof TELL_SUBSCRIBERS.question> | null;
  private readonly betweenSites: PeerFact<typeof TELL_SUBSCRIBERS.question> | null;
  /** The number of reports that each peer has sent. */
  private readonly versions = new WeakMap<Peer, number>();
  private readonly detours = new Map<Peer, Detour>();
  private readonly deps: CountExchangeDeps;

  constructor(deps: CountExchangeDeps) {
    const { cluster, sites, sitePeers, subscribers } = deps;
    this.deps = deps;
    const factOn = (rpc: Cluster['rpc'], peers: () => Iterable<Peer>) =>
      new PeerFact(
        { rpc, type: TELL_SUBSCRIBERS, timeoutMs: CONFIRM_MS },
        {
          peers,
          own: () => this.reportOn(subscribers.byName, true),
          onHeard: (peer, report) => this.onReport(peer, report),
          isMerged: true,
        },
      );
    this.inSite = cluster && factOn(cluster.rpc, () => cluster.peers.byId.values());
    this.betweenSites = sites && factOn(sites.bus.rpc, () => sitePeers);
    cluster?.rpc.on(ASK_SUBSCRIBERS_OF, (_, { id, version: known }) => {
      const peer = cluster.peers.byId.get(id);
      if (!peer?.mayAnswer) throw new Error('this node does not hear that member either');
      const version = this.versions.get(peer) ?? 0;
      const counts = version === known ? undefined : deps.remote.byPeer.get(peer);
      const [channels, patterns, shards] = KINDS.map((kind) => [...(counts?.[kind] ?? [])]);
      return { version, channels, patterns, shards };
    });
  }

  /** Returns true if this node has the present counts of a peer, directly or through a third node. */
  isCurrent(peer: Peer): boolean {
    if (peer.mayAnswer) return true;
    const detour = this.detours.get(peer);
    return detour !== undefined && this.deps.monotonic() - detour.answeredAt < CURRENT_MS;
  }

  /** Asks for the counts of the members at the other ends of dead links. Called every few ms in a cluster. */
  sweep(now: number): void {
    const { deadLinks, peers } = this.deps.cluster!;
    for (const peer of this.detours.keys()) if (deadLinks.relayTo(peer.id) === undefined) this.detours.delete(peer);
    for (const id of deadLinks.otherEnds()) {
      const [peer, via] = [peers.byId.get(id), deadLinks.relayTo(id)];
      if (peer === undefined || via === undefined) continue;
      const detour = this.detours.getOrInsert(peer, { via, version: 0, answeredAt: -CURRENT_MS, nextAt: 0 });
      if (now >= detour.nextAt) void this.askFor(peer, via, detour);
    }
  }

  private async askFor(peer: Peer, via: Peer, detour: Detour): Promise<void> {
    const { cluster, monotonic } = this.deps;
    const known = detour.via === via ? detour.version : 0;
    detour.nextAt = Number.POSITIVE_INFINITY;
    const asked = cluster!.rpc.call(via, ASK_SUBSCRIBERS_OF, { id: peer.id, version: known }, CONFIRM_MS);
    const answer = await asked.catch(() => null);
    detour.nextAt = monotonic() + DETOUR_MS;
    // A link that still stands may yet deliver changes that are older than this answer, but then also the later ones.
    if (answer === null || peer.mayAnswer) return;
    if (answer.version !== known) this.onReport(peer, { ...answer, isWhole: true });
    Object.assign(detour, { via, version: answer.version, answeredAt: monotonic() });
  }

  /** Sends all counts, even if there are none. */
  onLinkUp(peer: Peer): void {
    (this.deps.sitePeers.has(peer) ? this.betweenSites : this.inSite)!.greet(peer);
  }

  /**
   * Sends a name's subscriber count to all nodes at the end of the tick, together with the other changed counts.
   * Returns a gate that opens when all reachable nodes know the count, or null if there is nothing to wait for.
   */
  announce(kind: Kind, name: string): OutputGate | null {
    const { cluster, sitePeers, timers } = this.deps;
    if (cluster === null || (cluster.status.isAlone && sitePeers.size === 0)) return null;
    this.changedNames[kind].add(name);
    if (this.countsKnown === null) {
      this.countsKnown = new OutputGate();
      timers.endOfTick(() => this.sendChangedCounts());
    }
    return cluster.status.isAlone ? null : this.countsKnown;
  }

  /** A suspected peer is sent the counts too, because it may still be publishing. Nothing waits for its response. */
  private sendChangedCounts(): void {
    const cluster = this.deps.cluster!;
    const gate = this.countsKnown!;
    this.countsKnown = null;
    const report = this.reportOn(this.changedNames, false);
    for (const set of this.changedNames) set.clear();
    void this.betweenSites?.tell(report);
    const responses = [this.inSite!.tell(report)];
    // Each new link carries all counts, ahead of the requests that the startup gate waits for.
    const { startupGate } = cluster;
    if (startupGate.awaitsFirstLinks) responses.push(Promise.race([startupGate.opened, cluster.sleep(CONFIRM_MS)]));
    void Promise.all(responses).then(() => gate.open());
  }

  private reportOn(names: readonly { keys(): Iterable<string> }[], isWhole: boolean): Report {
    const [channels, patterns, shards] = KINDS.map((kind) =>
      Array.from(names[kind].keys(), (name): [string, number] => [name, this.deps.subscribers.countOf(kind, name)]),
    );
    return { isWhole, channels, patterns, shards };
  }

  private onReport(peer: Peer, { isWhole, channels, patterns, shards }: Report): void {
    const { remote } = this.deps;
    this.versions.set(peer, (this.versions.get(peer) ?? 0) + 1);
    if (isWhole) remote.forget(peer);
    const counts = [channels, patterns, shards];
    for (const kind of KINDS) for (const [name, count] of counts[kind]) remote.set(peer, kind, name, count);
    this.deps.onRemoteChange();
  }

  /** Drops the counts of absent peers. A peer that returns has a new link, and so reports all its subscribers again. */
  forgetAbsentPeers(): void {
    const { remote } = this.deps;
    for (const peer of remote.byPeer.keys()) if (!this.mayBeThere(peer)) remote.forget(peer);
  }

  /** Returns true if the peer may still have the subscribers that it has reported. */
  private mayBeThere(peer: Peer): boolean {
    if (peer.link !== null || this.isCurrent(peer)) return true;
    const { peers, ring } = this.deps.cluster!;
    const silentMs = this.deps.monotonic() - (peers.detector.heardAt(peer.id) ?? 0);
    return ring.isMember(peer.id) && silentMs < (peer.isGone ? MOVING_MS : SILENT_MS);
  }
}
