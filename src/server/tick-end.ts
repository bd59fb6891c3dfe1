/**
 * Implements the hooks that `Output` calls when it sends the replies of a tick (one turn of the event loop).
 *
 * On a single node, replies wait only for the journal, and the hooks update statistics. A node in a cluster also seals
 * the tick's writes into a quorum batch, which collects the replicas' acknowledgements, and sends the buffered messages
 * to its peers.
 */
import type { QuorumBatch } from '../cluster/quorum/quorum-batch.ts';
import type { Client, ReplyPlaceholder } from '../connection/client.ts';
import type { Server } from '../services/context.ts';
import type { Connections } from './clients/connections.ts';
import type { Drain } from './clients/drain.ts';
import type { Dispatch } from './execution/dispatch.ts';
import type { OutputListener } from './execution/output.ts';
import type { ClusterRouting } from './routing/cluster-routing.ts';

export class TickEnd implements OutputListener {
  private readonly server: Server;
  private readonly dispatch: Dispatch;
  private readonly connections: Connections;
  private readonly drain: Drain;
  private readonly routing: ClusterRouting | null;

  constructor(dispatch: Dispatch<ClusterRouting>, connections: Connections, drain: Drain) {
    this.server = dispatch.server;
    this.dispatch = dispatch;
    this.connections = connections;
    this.drain = drain;
    this.routing = dispatch.routing;
  }

  onTickEnd(): void {
    if (this.routing === null) return;
    this.routing.cluster.repair.strays.announceIfHolding();
    this.routing.cluster.groups.onTickEnd();
    this.routing.cluster.receiver.acks.onTickEnd();
  }

  batchForWriters(): number {
    const cluster = this.routing?.cluster;
    const isSingle = cluster === undefined || cluster.status.isAlone || cluster.ring.layout === null;
    return isSingle ? this.server.store.journal.storeNow() : 0;
  }

  batchToAwait(hasReplies: boolean): number {
    return this.routing === null ? this.server.store.journal.tickEnd() : this.routing.commit.batchToAwait(hasReplies);
  }

  quorumBatchToAwait(): QuorumBatch | null {
    return this.routing === null ? null : this.routing.commit.seal();
  }

  onHeld(): void {
    this.routing?.cluster.replicator.finishQuorumBatches();
  }

  admittedCommands(): number {
    return this.routing === null ? 0 : this.routing.backpressure.admitted;
  }

  onReleased(admitted: number): void {
    if (this.routing !== null) this.routing.backpressure.released = admitted;
  }

  onWritten(client: Client, bytes: number): void {
    this.server.stats.netOut += bytes;
    client.netOut += bytes;
    client.lastMs = this.dispatch.now;
  }

  onAnswered(placeholder: ReplyPlaceholder, reply: Buffer): void {
    this.dispatch.commandStats.onAnswered(placeholder, reply);
  }

  onEnded(client: Client): void {
    this.connections.forget(client);
  }

  onTickOver(beganAt: number): void {
    this.dispatch.outputWaits.resume();
    if (this.routing !== null) {
      this.routing.order.resumeWaiting();
      this.server.channels.onTickOver();
      this.routing.cluster.bus.flush();
    }
    this.connections.input.releaseHeldInput();
    this.drain.onTickOver();
    const { stats, clock, delays } = this.server;
    const now = clock.monotonic();
    stats.ticks++;
    stats.tickUsec += (now - beganAt) * 1000;
    delays.busy(beganAt, now);
  }
}
