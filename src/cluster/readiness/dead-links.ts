/**
 * Detects a *dead link*: two nodes cannot reach each other, but both reach the other nodes. Each end would take over
 * the other's partitions, which would then have two coordinators for as long as the link is down. So both ends give up
 * coordinating (`lagging-peers`), and a node that both can reach coordinates instead.
 *
 * Detection uses indirect probes, as in SWIM. A node that loses a peer sends a probe to a few other members, the
 * *relays*, which pass it on to that peer. If a probe arrives, both ends record the dead link and report it to all
 * peers. The probing node holds its commands until a probe succeeds or all have failed, but only for about `HOLD_MS`,
 * because a crashed or stalled peer never responds.
 *
 * The probes are repeated while the link is down. The two ends coordinate again when the link is up or no probe has
 * confirmed the dead link for `DEAD_LINK_MS`.
 */
import { assert } from '../../base/assert.ts';
import { type BasicPorts, sleep } from '../../ports/clock.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { ASK_DETOUR } from '../bus/rpc-types.ts';
import type { Ring } from '../membership/ring-state.ts';

/** Commands wait for the result of a probe for at most this many ms, plus two round trips. */
export const HOLD_MS = 50;
/** The interval between probes, which is also their timeout, in ms. */
const PROBE_MS = 250;
/** A link counts as dead for this many ms after the latest probe that confirmed it. */
const DEAD_LINK_MS = 750;
/**
 * A member that was never reachable is probed only after this many ms, because it or this node may have just joined.
 */
const FIRST_LINK_MS = 1500;
/** A node that has started confirms no dead link for this many ms, because its links come up one after the other. */
const LINKING_MS = 2 * PROBE_MS;
/** A probe is sent through at most this many relays. */
const MAX_RELAYS = 3;

interface Deps extends Omit<BasicPorts, 'random'> {
  peers: Peers;
  ring: Ring;
  rpc: Rpc;
  /** Called when the set of dead links has changed, or when commands no longer wait for a probe. */
  onChange: () => void;
}

export class DeadLinks {
  /** The number of lost peers for whose probes commands are waiting. */
  private blockingProbes = 0;
  private readonly deps: Deps;
  /**
   * This node's dead links, by the id of the other end. `via` is the relay, and `until` is when the entry expires, in
   * monotonic ms.
   */
  private readonly byOtherEnd = new Map<string, { via: string; until: number }>();
  /** The unreachable members, each with the time from which it is probed, in monotonic ms. */
  private unreached = new Map<string, number>();
  private nextProbeAt = 0;
  /** When this node began to watch its peers, in monotonic ms. */
  private startedAt = Number.POSITIVE_INFINITY;

  constructor(deps: Deps) {
    this.deps = deps;
    deps.rpc.on(ASK_DETOUR, (from, { asker, lost }) => this.onProbe(from.id, asker, lost));
  }

  /** True if commands must wait for the result of a probe. */
  get isProbing(): boolean {
    return this.blockingProbes > 0;
  }

  /** True if this node is an end of a dead link. */
  get hasAny(): boolean {
    return this.byOtherEnd.size > 0;
  }

  /** Returns the ids of the nodes at the other ends of this node's dead links. */
  otherEnds(): Iterable<string> {
    return this.byOtherEnd.keys();
  }

  /** Returns the relay that reaches both this node and `other`, if the link between the two is dead. */
  relayTo(other: string): Peer | undefined {
    return this.deps.peers.byId.get(this.byOtherEnd.get(other)?.via ?? '');
  }

  /** Called when a peer is healthy again. */
  onPeerBack(peer: Peer): void {
    if (this.byOtherEnd.delete(peer.id)) this.deps.onChange();
  }

  /** Called when a peer stops being healthy. */
  onPeerLost(peer: Peer): void {
    const { peers, ring, timers, onChange } = this.deps;
    this.unreached.set(peer.id, 0);
    const probes = ring.isOwner(peer.id) ? this.probe(peer.id) : [];
    if (probes.length === 0) return;
    this.blockingProbes++;
    const timeout = sleep(timers, HOLD_MS + 2 * peers.latencyMs(peer));
    void Promise.race([timeout, Promise.any(probes).catch(() => {})]).then(() => {
      assert(this.isProbing, 'each wait for a probe ends once');
      this.blockingProbes--;
      if (!this.isProbing) onChange();
    });
  }

  sweep(now: number): void {
    const { peers, ring, onChange } = this.deps;
    if (now < this.nextProbeAt) return;
    this.startedAt = Math.min(this.startedAt, now);
    this.nextProbeAt = now + PROBE_MS;
    const missing = ring.members.filter((id) => !peers.isHealthy(id));
    this.unreached = new Map(missing.map((id) => [id, this.unreached.get(id) ?? now + FIRST_LINK_MS]));
    for (const [id, probeAt] of this.unreached) if (probeAt <= now) void Promise.allSettled(this.probe(id));
    const expired = [...this.byOtherEnd].filter(([, { until }]) => until <= now);
    for (const [id] of expired) this.byOtherEnd.delete(id);
    if (expired.length > 0) onChange();
  }

  /** Sends probes for the lost node through several relays. Each promise resolves if its relay reaches that node. */
  private probe(lost: string): Promise<unknown>[] {
    const { peers, ring } = this.deps;
    const healthy = ring.members.filter((id) => id !== peers.self && peers.isHealthy(id));
    // Each node uses its successors as relays, so that the probes of a large cluster are spread over many nodes.
    const successor = healthy.findIndex((id) => id > peers.self);
    const first = healthy.length > MAX_RELAYS && successor >= 0 ? successor : 0;
    const relays = [...healthy.slice(first), ...healthy.slice(0, first)].slice(0, MAX_RELAYS);
    return relays.map((id) => this.call(id, peers.self, lost).then(() => this.noteDeadLink(id, lost)));
  }

  private call(id: string, asker: string, lost: string): Promise<unknown> {
    return this.deps.rpc.call(this.deps.peers.get(id), ASK_DETOUR, { asker, lost }, PROBE_MS);
  }

  /** Handles a probe, either as the relay or as the lost node. The probe fails if this method throws. */
  private async onProbe(from: string, asker: string, lost: string): Promise<void> {
    const { peers, clock } = this.deps;
    if (!peers.isHealthy(lost)) throw new Error('it is not reached from here either');
    if (lost !== peers.self) await this.call(lost, asker, lost);
    else if (peers.detector.hasStalled(clock.monotonic(), PROBE_MS)) throw new Error('this node has stalled');
    else if (clock.monotonic() < this.startedAt + LINKING_MS) throw new Error('this node has just started');
    else this.noteDeadLink(from, asker);
  }

  /** Records that the link to `other` is dead and that `via` reaches both ends. */
  private noteDeadLink(via: string, other: string): void {
    const { peers, clock, log, onChange } = this.deps;
    // This node may not have used the link lately. It must watch the other end to notice the failure too.
    if (peers.byId.has(other)) peers.watch(peers.get(other), clock.monotonic() + DEAD_LINK_MS);
    const isNew = !this.byOtherEnd.has(other);
    this.byOtherEnd.set(other, { via, until: clock.monotonic() + DEAD_LINK_MS });
    if (!isNew) return;
    log.info(
      { peer: other.slice(0, 8) },
      'the link to a peer is down, but other nodes reach both ends: they coordinate until the link is up',
    );
    onChange();
  }
}
