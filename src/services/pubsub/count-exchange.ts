/**
 * Exchanges subscriber counts with the other nodes, so that each node knows how many subscribers every peer has for
 * each channel and pattern. `remote-subscribers.ts` stores the counts that arrive.
 *
 * A node sends the counts that have changed at the end of a tick, and all its counts on each new link. The confirmation
 * of a subscription waits until the reachable members have its count. Nothing waits for the nodes of other sites.
 */
import { type ByteReader, type ByteWriter, writeList } from '../../base/bytes.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { TELL_SUBSCRIBERS } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { OutputGate } from '../../connection/output-gate.ts';
import { KINDS, type Kind } from '../../connection/subscriptions.ts';
import type { Timers } from '../../ports/clock.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import type { RemoteSubscribers } from './remote-subscribers.ts';

/** A peer that does not confirm a subscription within this time is not waited for, in ms. */
const CONFIRM_MS = 1000;
/**
 * The subscribers of an unresponsive node stay listed for this long, in ms, because the node may only be stalled. Redis
 * waits equally long for a client whose machine has vanished (`tcp-keepalive`).
 */
const SILENT_MS = 300_000;

export interface CountExchangeDeps {
  readonly cluster: Pick<Cluster, 'status' | 'peers' | 'rpc' | 'ring' | 'startupGate' | 'sleep'> | null;
  readonly sites: SiteLinks | null;
  /** The linked nodes of other sites. */
  readonly sitePeers: ReadonlySet<Peer>;
  readonly remote: RemoteSubscribers;
  readonly timers: Pick<Timers, 'endOfTick'>;
  monotonic(): number;
  /** Returns the names of a kind that have subscribers on this node. */
  namesHere(kind: Kind): Iterable<string>;
  /** Returns the number of this node's subscribers of exactly this name. */
  countHere(kind: Kind, name: string): number;
  /** Called when a peer has sent counts. */
  onRemoteChange(): void;
}

export class CountExchange {
  /** The channels and patterns whose new subscriber counts have not been sent to the other nodes yet. */
  private readonly changedNames: readonly [Set<string>, Set<string>, Set<string>] = [new Set(), new Set(), new Set()];
  /** The gate that opens when the other nodes know the counts of `changedNames`. Null if there are none. */
  private countsKnown: OutputGate | null = null;
  private readonly deps: CountExchangeDeps;

  constructor(deps: CountExchangeDeps) {
    this.deps = deps;
  }

  /** Accepts the counts that arrive on a bus, which is that of this site or that between the sites. */
  listenTo(rpc: Cluster['rpc']): void {
    rpc.on(TELL_SUBSCRIBERS, (peer, r) => this.onCounts(peer, r));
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
    const names = this.changedNames.map((set) => [...set]);
    for (const set of this.changedNames) set.clear();
    for (const peer of this.deps.sitePeers) void this.sendCounts(peer, names, false);
    const responses: Promise<unknown>[] = [];
    for (const peer of cluster.peers.byId.values()) {
      if (!peer.mayAnswer) continue;
      const response = this.sendCounts(peer, names, false);
      if (peer.state === 'alive') responses.push(response);
    }
    // Each new link carries all counts (`sendAll`), ahead of the requests that the startup gate waits for.
    const { startupGate } = cluster;
    if (startupGate.awaitsFirstLinks) responses.push(Promise.race([startupGate.opened, cluster.sleep(CONFIRM_MS)]));
    void Promise.all(responses).then(() => gate.open());
  }

  /** Sends all subscriber counts, even if there are none, to a peer that has a new link or is reachable again. */
  sendAll(peer: Peer): void {
    const names = KINDS.map((kind) => [...this.deps.namesHere(kind)]);
    void this.sendCounts(peer, names, true);
  }

  private sendCounts(peer: Peer, names: readonly (readonly string[])[], whole: boolean): Promise<unknown> {
    const fill = (w: ByteWriter) => {
      w.u8(whole ? 1 : 0);
      for (const kind of KINDS)
        writeList(w, names[kind], (name) => {
          w.str(name);
          w.varint(this.deps.countHere(kind, name));
        });
    };
    const { rpc } = this.deps.sitePeers.has(peer) ? this.deps.sites!.bus : this.deps.cluster!;
    // A failure is ignored, because the peer gets all counts when it is reachable again.
    return rpc.call(peer, TELL_SUBSCRIBERS, fill, CONFIRM_MS).catch(() => {});
  }

  private onCounts(peer: Peer, r: ByteReader): void {
    const { remote } = this.deps;
    if (r.u8() === 1) remote.forget(peer);
    for (const kind of KINDS) for (let n = r.varint(); n > 0; n--) remote.set(peer, kind, r.str(), r.varint());
    this.deps.onRemoteChange();
  }

  /** Drops the counts of absent peers. A peer that returns has a new link, and so reports all its subscribers again. */
  forgetAbsentPeers(): void {
    const { remote } = this.deps;
    for (const peer of remote.byPeer.keys()) if (!this.mayBeThere(peer)) remote.forget(peer);
  }

  /** Returns true if the peer may still have the subscribers that it has reported. */
  private mayBeThere(peer: Peer): boolean {
    if (peer.link !== null) return true;
    const { peers, ring } = this.deps.cluster!;
    if (peer.isGone || !ring.isMember(peer.id)) return false;
    return this.deps.monotonic() - (peers.detector.heardAt(peer.id) ?? 0) < SILENT_MS;
  }
}
