/**
 * Builds and connects the parts that a server needs only in a cluster: the routing of commands, their forwarding to
 * other nodes, and the rollback of writes that replicas have rejected.
 */

import { FORWARD_TO_GROUP } from '../../cluster/bus/messages.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import type { Routing } from '../../services/context.ts';
import { CommandUndo } from '../commit/command-undo.ts';
import { Commit } from '../commit/commit.ts';
import { CurrentCommand } from '../commit/current-command.ts';
import { Operations } from '../commit/operations.ts';
import { ReplicaAcks } from '../commit/replica-acks.ts';
import { Rollbacks } from '../commit/rollbacks.ts';
import { Backpressure } from '../execution/backpressure.ts';
import type { CommandRouting, Runner } from '../execution/runner.ts';
import { Fencing } from '../forwarding/fencing.ts';
import { ForwardReceiver } from '../forwarding/receiver.ts';
import { ReceiverOrder } from '../forwarding/receiver-order.ts';
import { ForwardSender } from '../forwarding/sender.ts';
import { CommandQuorums } from './command-quorums.ts';
import { ConnectionOrder } from './connection-order.ts';
import { GroupCommands } from './group-commands.ts';
import { MultiKeyLeases } from './multi-key-leases.ts';
import { Redirects } from './redirects.ts';
import { Router } from './router.ts';
import { ServingGate } from './serving-gate.ts';
import { SplitReads } from './split-reads.ts';
import { WaitForReplicas } from './wait-for-replicas.ts';

/**
 * The longest time that a stopping node waits for commands in flight, in ms. The next constant is the polling interval.
 */
const DRAIN_MS = 1000;
const DRAIN_POLL_MS = 5;

export class ClusterRouting implements Routing, CommandRouting {
  readonly cluster: Cluster;
  readonly redirects: Redirects;
  readonly gate: ServingGate;
  readonly router: Router;
  readonly commit: Commit;
  readonly order: ConnectionOrder;
  readonly backpressure: Backpressure;
  readonly waitForReplicas: WaitForReplicas;
  readonly fencing: Fencing;
  readonly forwardSender: ForwardSender;
  readonly forwardReceiver: ForwardReceiver;
  readonly splitReads: SplitReads;
  private readonly quorums: CommandQuorums;
  private readonly groupCommands: GroupCommands;
  private readonly commandUndo: CommandUndo;
  private readonly rollbacks: Rollbacks;
  private readonly multiKeyLeases: MultiKeyLeases;

  constructor(runner: Runner, cluster: Cluster) {
    this.cluster = cluster;
    this.redirects = new Redirects(runner.server, cluster);
    const current = new CurrentCommand(cluster.routes);
    const operations = new Operations(runner.store, runner.table, current, cluster.replyCache);
    const receiverOrder = new ReceiverOrder();
    this.fencing = new Fencing(runner, cluster);
    this.forwardSender = new ForwardSender(runner, cluster, receiverOrder, this.fencing);
    this.forwardReceiver = new ForwardReceiver(runner, cluster, receiverOrder);
    const { pending } = this.forwardSender;
    this.backpressure = new Backpressure(() => this.forwardSender.weight + cluster.groups.undecidedCount);
    cluster.listPeers.setCommandWatch({
      forwarded: () => {
        const ids = pending.atPeers.values().map(({ id }) => id);
        return () => !ids.some((id) => pending.find(id) !== undefined);
      },
      reruns: () => {
        const { unanswered } = this.rollbacks;
        const replies = [...unanswered];
        return () => !replies.some((reply) => unanswered.has(reply));
      },
    });
    this.groupCommands = new GroupCommands(runner, cluster.replyCache, this.forwardSender, this.forwardReceiver);
    this.commandUndo = new CommandUndo(runner, cluster.fanOut);
    this.rollbacks = new Rollbacks(runner, cluster, operations, this.commandUndo, receiverOrder);
    const replicaAcks = new ReplicaAcks(runner, cluster, operations, this.rollbacks, (quorumBatch) => {
      this.commit.onQuorumBatchDone(quorumBatch);
      this.multiKeyLeases.onQuorumBatchDone(quorumBatch);
    });
    cluster.replicator.setOwner(replicaAcks);
    this.multiKeyLeases = new MultiKeyLeases(runner, cluster);
    this.order = new ConnectionOrder(runner, cluster);
    this.waitForReplicas = new WaitForReplicas(runner, cluster);

    const { forwardSender, forwardReceiver, multiKeyLeases, order, waitForReplicas, groupCommands } = this;
    const { reruns, laterCommands } = this.rollbacks;
    this.gate = new ServingGate(runner, cluster, forwardReceiver);
    this.quorums = new CommandQuorums(runner, cluster, current);
    this.splitReads = new SplitReads(runner, cluster, forwardSender);
    this.router = new Router(runner, cluster, {
      current,
      gate: this.gate,
      quorums: this.quorums,
      order,
      forwardSender,
      forwardReceiver,
      multiKeyLeases,
      reruns,
      laterCommands,
      waitForReplicas,
      groupCommands,
      splitReads: this.splitReads,
    });
    this.commit = new Commit(runner, cluster, {
      current,
      operations,
      laterCommands,
      forwardReceiver,
      order,
      groupCommands,
      leases: multiKeyLeases,
    });
    cluster.messages.startForwarding({
      onForward: (peer, buf, start, end, inOrder) => {
        forwardReceiver.onForward(peer, buf, start, end, inOrder);
        this.commit.pushIfLarge();
      },
      onReply: (peer, buf, start, end) => forwardSender.onReply(peer, buf, start, end),
      onEarlyReply: (peer, buf, start, end) => forwardSender.onEarlyReply(peer, buf, start, end),
      onPiggybackedReply: (peer, tag, id, buf, start, end) =>
        forwardSender.onPiggybackedReply(peer, tag, id, buf, start, end),
    });
    cluster.messages.onInPlace(FORWARD_TO_GROUP, (peer, buf, start, end) => {
      forwardReceiver.onForward(peer, buf, start, end, true, true);
      this.commit.pushIfLarge();
    });
  }

  /**
   * Waits up to `DRAIN_MS` for the commands that this node is running or has forwarded, and then stops routing. It is
   * called before a shutdown, which would otherwise leave the outcome of these commands unknown.
   */
  async drain(): Promise<void> {
    const { replicator, fetcher, leases } = this.cluster;
    const inFlight = () =>
      replicator.unfinishedQuorumBatches().length +
      this.forwardSender.pending.count +
      fetcher.outstanding +
      this.multiKeyLeases.pausing +
      leases.outstanding;
    for (let ms = 0; ms < DRAIN_MS && inFlight() > 0; ms += DRAIN_POLL_MS) await this.cluster.sleep(DRAIN_POLL_MS);
    this.gate.hasStopped = true;
  }

  /** The number of replicas of each key: N, or the number of members if that is smaller. */
  get replicas(): number {
    const { ring } = this.cluster;
    return Math.max(1, Math.min(ring.n, ring.members.length));
  }

  /** The counters of routing, forwarding and rollback since the node started, for INFO and `/metrics`. */
  get stats() {
    return {
      ...this.router.checks.stats,
      ...this.quorums.stats,
      ...this.commit.stats,
      followed: this.order.timesWaited,
      ...this.forwardSender.stats,
      ...this.forwardReceiver.stats,
      ...this.rollbacks.stats,
      inDoubt: this.forwardSender.stats.inDoubt + this.rollbacks.stats.inDoubt + this.groupCommands.stats.inDoubt,
      logged: this.groupCommands.stats.logged,
      replayed: this.groupCommands.stats.replayed,
      ...this.commandUndo.stats,
      ...this.multiKeyLeases.stats,
      ...this.splitReads.stats,
    };
  }

  /**
   * Returns the local client whose forwarded command caused the replicated write of `key` that is being applied.
   * Returns null if there is no such client, or if it does not use `CLIENT TRACKING`.
   */
  forwarderOf(key: string): Client | null {
    const { tag, id } = this.cluster.receiver.applying;
    return this.forwardSender.cachingClient(tag, id, key);
  }
}
