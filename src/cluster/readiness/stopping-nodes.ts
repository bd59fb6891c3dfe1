/**
 * Tracks which nodes have announced a clean stop. No client is sent to such a node, and the slot map leaves it out.
 *
 * A peer counts as stopping until its next link comes up, also after its process has ended. This node can therefore
 * tell a peer that was stopped from one that it has lost.
 */
import type { Peer, Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { TELL_STOPPING } from '../bus/rpc-types.ts';

interface ClusterView {
  readonly self: string;
  readonly peers: Peers;
  readonly rpc: Rpc;
  readonly readiness: { invalidateRoutes(): void };
}

const ANNOUNCE_TIMEOUT_MS = 500;

export class StoppingNodes {
  private readonly ids = new Set<string>();
  private readonly cluster: ClusterView;

  constructor(cluster: ClusterView) {
    this.cluster = cluster;
    cluster.rpc.on(TELL_STOPPING, (peer) => this.add(peer.id));
  }

  has(id: string): boolean {
    return this.ids.has(id);
  }

  /** Announces that this node is stopping. Resolves when the healthy peers have responded or timed out. */
  async announce(): Promise<void> {
    const { self, peers } = this.cluster;
    this.add(self);
    const calls = [...peers.byId.values()].map((peer) => [peer.isHealthy, this.tell(peer)] as const);
    await Promise.all(calls.map(([isAwaited, call]) => isAwaited && call));
  }

  onLinkUp(peer: Peer): void {
    if (this.ids.delete(peer.id)) this.cluster.readiness.invalidateRoutes();
    if (this.has(this.cluster.self)) void this.tell(peer);
  }

  private add(id: string): void {
    this.ids.add(id);
    this.cluster.readiness.invalidateRoutes();
  }

  /** A peer that misses the announcement takes the stop for a failure. */
  private tell(peer: Peer): Promise<unknown> {
    return this.cluster.rpc.call(peer, TELL_STOPPING, null, ANNOUNCE_TIMEOUT_MS).catch(() => {});
  }
}
