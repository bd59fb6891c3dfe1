/**
 * Keeps commands on keys from running while this node can't serve them, whichever keys they name. The node may not have
 * joined yet, be starting or recovering from a stall, be shutting down, or have been expelled. `router` asks the gate
 * before it looks at a command's keys.
 */

import { ADOPTING_GROUPS, DUPLICATE_NODE, EXPELLED, GROUPS_CHANGING, WAITING_TO_JOIN } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { isAnsweredDespiteLoss } from '../../commands/cluster/data-loss.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import { isForwarded } from '../execution/internal-client.ts';
import type { Outcome, Runner, Ticket } from '../execution/runner.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';

type RunnerView = Pick<Runner, 'suspend' | 'retry' | 'refuseNow'>;

export class ServingGate {
  /** True once this node is shutting down. A command that began now would reach no replica. */
  hasStopped = false;
  private readonly runner: RunnerView;
  private readonly cluster: Cluster;
  private readonly forwardReceiver: ForwardReceiver;
  /** The commands that wait until this node is ready to serve, after its start or after a stall. */
  private readonly waitingForStart: Ticket[] = [];

  constructor(runner: RunnerView, cluster: Cluster, forwardReceiver: ForwardReceiver) {
    this.runner = runner;
    this.cluster = cluster;
    this.forwardReceiver = forwardReceiver;
  }

  /** Lets the command run if this node is a running member of its cluster, and the order of forwarded commands allows it. */
  checkMembership(client: Client, argv: Argv): Outcome {
    const { cluster } = this;
    if (cluster.ring.layout === null) return this.refuseAsOutsider(client);
    if (isForwarded(client) && !this.forwardReceiver.mayBegin(client)) return 'forward';
    if (this.hasStopped) {
      if (isForwarded(client) && client.peer !== null) {
        this.forwardReceiver.sendBack(client);
        return 'forward';
      }
      this.runner.suspend(client, argv, 'stop');
      return 'wait';
    }
    if (cluster.status.isExpelled) return this.refuseAsOutsider(client);
    // After a restore, this holds for key groups too, since their logs begin anew on the keys that the voters have.
    if (!cluster.groups.isListChanging) return cluster.comeback.isRestoring ? this.checkReadiness(client, argv) : 'run';
    return this.runner.refuseNow(client, cluster.listChanges.isOwnRequest ? GROUPS_CHANGING : ADOPTING_GROUPS);
  }

  /** Refuses a command because this node has not joined its cluster, or was expelled from it. */
  private refuseAsOutsider(client: Client): 'refuse' {
    const { ring, membership } = this.cluster;
    const expulsion = membership.duplicateNode.hasGivenWay ? DUPLICATE_NODE : EXPELLED;
    return this.runner.refuseNow(client, ring.layout === null ? WAITING_TO_JOIN : expulsion);
  }

  /** Lets the command run if this node is serving. Otherwise suspends it, or refuses it if the wait would be long. */
  checkReadiness(client: Client, argv: Argv): Outcome {
    const nodeState = this.cluster.readiness.node();
    if (nodeState === 'serving') return 'run';
    if (nodeState === 'starved' || nodeState === 'overdue')
      return this.runner.refuseNow(client, this.cluster.readiness.refusal);
    // A quorum read from before a stall may have missed later writes, so it must be repeated.
    client.routing.hasQuorumRead = false;
    this.waitingForStart.push(this.runner.suspend(client, argv, 'start'));
    return 'wait';
  }

  /** Lets a command run that is not routed by keys, unless it uses data that other members may yet contradict. */
  checkKeyless(client: Client, command: Command, argv: Argv): Outcome {
    if (command.publishes) return this.checkPublisher(client, argv);
    const { comeback, status } = this.cluster;
    if (!comeback.isPending || status.isExpelled || isAnsweredDespiteLoss(command)) return 'run';
    return command.write || command.spec.flags.includes('readonly') ? this.checkReadiness(client, argv) : 'run';
  }

  /** Lets a command that publishes run if this node knows its cluster's subscribers. */
  private checkPublisher(client: Client, argv: Argv): Outcome {
    const { ring, status, startupGate } = this.cluster;
    if (ring.layout === null || status.isExpelled) return this.refuseAsOutsider(client);
    return startupGate.awaitsFirstLinks ? this.checkReadiness(client, argv) : 'run';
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
