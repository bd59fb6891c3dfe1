/**
 * Tracks which nodes have announced a clean stop. No client is sent to such a node, and the slot map leaves it out.
 *
 * A peer counts as stopping until its next link comes up, also after its process has ended. This node can therefore
 * tell a peer that was stopped from one that it has lost.
 */

import type { Peer, Peers } from '../bus/peers.ts';
import type { Rpc } from '../bus/rpc.ts';
import { TELL_STOPPING } from '../bus/rpc-types.ts';
import { PeerFact } from '../events/peer-fact.ts';

interface ClusterView {
  readonly self: string;
  readonly peers: Peers;
  readonly rpc: Rpc;
  readonly readiness: { invalidateRoutes(): void };
}

const ANNOUNCE_TIMEOUT_MS = 500;

export class StoppingNodes {
  private isStopping = false;
  private readonly fact: PeerFact<typeof TELL_STOPPING.question>;
  private readonly cluster: ClusterView;

  constructor(cluster: ClusterView) {
    this.cluster = cluster;
    this.fact = new PeerFact(
      { rpc: cluster.rpc, type: TELL_STOPPING, timeoutMs: ANNOUNCE_TIMEOUT_MS },
      {
        peers: () => cluster.peers.byId.values(),
        own: () => (this.isStopping ? null : undefined),
        onHeard: () => cluster.readiness.invalidateRoutes(),
      },
    );
  }

  has(id: string): boolean {
    return id === this.cluster.self ? this.isStopping : this.fact.heard.has(id);
  }

  /** Announces that this node is stopping. A peer that misses the announcement takes the stop for a failure. */
  async announce(): Promise<void> {
    this.isStopping = true;
    this.cluster.readiness.invalidateRoutes();
    await this.fact.tell(null);
  }

  onLinkUp(peer: Peer): void {
    if (this.has(peer.id)) this.cluster.readiness.invalidateRoutes();
    this.fact.onLinkUp(peer);
  }
}
