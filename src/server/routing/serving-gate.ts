/**
 * Keeps commands on keys from running while this node can't serve them, whichever keys they name. The node may not have
 * joined yet, be starting or recovering from a stall, be shutting down, or have been expelled. `router` asks the gate
 * before it looks at a command's keys.
 */

import {
  ADOPTING_GROUPS,
  DUPLICATE_NODE,
  EXPELLED,
  GROUPS_CHANGING,
  REFETCHING,
  STARVED,
  WAITING_TO_JOIN,
} from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Argv } from '../../resp/argv.ts';
import type { Client } from '../../session/client.ts';
import { isForwarded } from '../execution/internal-client.ts';
import type { Runner, Ticket } from '../execution/runner.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';

export class ServingGate {
  /** True once this node is shutting down. A command that began now would reach no replica. */
  hasStopped = false;
  private readonly runner: Runner;
  private readonly cluster: Cluster;
  private readonly forwardReceiver: ForwardReceiver;
  /** The commands that wait until this node is ready to serve, after its start or after a stall. */
  private readonly waitingForStart: Ticket[] = [];

  constructor(runner: Runner, cluster: Cluster, forwardReceiver: ForwardReceiver) {
    this.runner = runner;
    this.cluster = cluster;
    this.forwardReceiver = forwardReceiver;
  }

  /**
   * Returns true if this node is a running member of its cluster, and the order of forwarded commands lets the command
   * begin. Otherwise the command has been refused, suspended or sent back.
   */
  mayUseKeys(client: Client, argv: Argv): boolean {
    const { cluster } = this;
    if (cluster.ring.layout === null) return this.refuseAsOutsider(client);
    if (isForwarded(client) && !this.forwardReceiver.mayBegin(client)) return false;
    if (this.hasStopped) {
      if (isForwarded(client) && client.peer !== null) this.forwardReceiver.sendBack(client);
      else this.runner.suspend(client, argv, 'stop');
      return false;
    }
    if (cluster.status.isExpelled) return this.refuseAsOutsider(client);
    if (cluster.groups.isListChanging) {
      this.runner.refuseNow(client, cluster.listChanges.isOwnRequest ? GROUPS_CHANGING : ADOPTING_GROUPS);
      return false;
    }
    return true;
  }

  /** Refuses a command because this node has not joined its cluster, or was expelled from it. */
  private refuseAsOutsider(client: Client): false {
    const { ring, membership } = this.cluster;
    const expulsion = membership.duplicateNode.hasGivenWay ? DUPLICATE_NODE : EXPELLED;
    this.runner.refuseNow(client, ring.layout === null ? WAITING_TO_JOIN : expulsion);
    return false;
  }

  /** Returns true if this node is serving. Otherwise suspends the command, or refuses it if the wait would be long. */
  isReadyFor(client: Client, argv: Argv): boolean {
    const nodeState = this.cluster.readiness.node();
    if (nodeState === 'serving') return true;
    if (nodeState === 'starved' || nodeState === 'overdue') {
      this.runner.refuseNow(client, nodeState === 'starved' ? STARVED : REFETCHING);
      return false;
    }
    // A quorum read from before a stall may have missed later writes, so it must be repeated.
    client.routing.hasQuorumRead = false;
    this.waitingForStart.push(this.runner.suspend(client, argv, 'start'));
    return false;
  }

  /** Returns true if this node knows its cluster's subscribers. Otherwise the command has been refused or suspended. */
  mayPublish(client: Client, argv: Argv): boolean {
    const { ring, status, startupGate } = this.cluster;
    if (ring.layout === null || status.isExpelled) return this.refuseAsOutsider(client);
    return !startupGate.awaitsFirstLinks || this.isReadyFor(client, argv);
  }

  /** Retries the commands that wait for this node to become ready, if the node is serving now. */
  onRoutesChanged(): void {
    if (this.cluster.readiness.node() === 'serving' && this.waitingForStart.length > 0)
      for (const ticket of this.waitingForStart.splice(0)) this.runner.retry(ticket);
  }

  /** Retries the waiting commands so that they get an error, because this node can't expect to serve soon. */
  onRefusing(): void {
    for (const ticket of this.waitingForStart.splice(0)) this.runner.retry(ticket);
  }
}
