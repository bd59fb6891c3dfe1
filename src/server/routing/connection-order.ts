/**
 * The order of a connection's commands in a cluster: each sees everything that the earlier ones have done and nothing
 * of later ones, although they are pipelined and run on several nodes.
 *
 * Commands on one key all go to its coordinator, over one link, and keep their order there
 * (`server/forwarding/receiver-order`). So most need not wait for one another. These wait until everything that their
 * connection has under way is answered:
 *
 * - a command that needs several coordinators' keys at one moment, and everything after it;
 * - a command that sees more than its keys (`CommandSpec.follows`), or that tells others of earlier writes (`signal`),
 *   unless everything under way is at the same node; commands after the first kind wait too;
 * - a command that waits for its keys (`BLPOP`, `XREAD BLOCK`), because it gets them in another way;
 * - a write, while this node as a replica still compares what the connection has read, since it may have to read again;
 * - any command after the routes have changed, or while something must run or be sent again: earlier commands may then
 *   be at another node than later ones.
 *
 * And a replica only answers reads while nothing of the connection is at another node.
 */

import { breaks } from '../../base/planted-bugs.ts';
import type { Ticket } from '../../cluster/quorum/ticket.ts';
import type { Routes } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Argv } from '../../resp/argv.ts';
import { type Client, SEVERAL } from '../../session/client.ts';
import type { Runner } from '../execution/runner.ts';

export class ConnectionOrder {
  /** Commands that had to wait. */
  timesWaited = 0;
  private readonly runner: Runner;
  private readonly routes: Routes;
  private waitingClients: Client[] = [];

  constructor(runner: Runner, routes: Routes) {
    this.runner = runner;
    this.routes = routes;
  }

  /**
   * May the connection's command begin? If not, it begins when everything before it is answered.
   * @param follows it sees more than its keys, or gets them in another way
   */
  mayBegin(client: Client, command: Command, argv: Argv, follows = command.follows): boolean {
    const { underWay } = client;
    if (underWay.ticket?.isDone) underWay.ticket = null;
    if (client.output.holes === 0 && underWay.ticket === null) {
      underWay.hasBarrier = follows;
      underWay.lane = undefined;
      underWay.epoch = this.routes.epoch;
      return true;
    }
    if ((!follows || breaks.overtakesWrites) && !this.mustWait(client, command, argv)) return true;
    this.timesWaited++;
    // what was read for it may be old by then
    client.routing.hasQuorumRead = false;
    this.runner.suspend(client, argv);
    this.waitingClients.push(client);
    return false;
  }

  private mustWait(client: Client, command: Command, argv: Argv): boolean {
    const { underWay } = client;
    if (!command.keyed || command.local) return false;
    if (underWay.hasBarrier || underWay.epoch !== this.routes.epoch) return true;
    if (command.signal && underWay.lane !== undefined) {
      const lane = this.laneOf(command, argv);
      if (lane === SEVERAL || lane !== underWay.lane) return true;
    }
    const compares = command.write && underWay.replicaRead !== null && !underWay.replicaRead.isDone;
    if (compares && underWay.multiKeyReplicaRead !== null && !underWay.multiKeyReplicaRead.isDone) return true;
    if (command.onlyKey > 0) return compares && this.coordinator(argv, command.onlyKey) !== null;
    const positions = this.runner.table.keyPositions(command.spec, argv) ?? [];
    if (positions.length === 0) return false;
    const first = this.coordinator(argv, positions[0]);
    if (positions.every((i) => this.coordinator(argv, i) === first)) return compares && first !== null;
    return compares || command.parts === null;
  }

  /** A write goes to this coordinator (null: this node), or to several. */
  noteWriteLane(client: Client, lane: unknown): void {
    const { underWay } = client;
    underWay.lane = underWay.lane === undefined || underWay.lane === lane ? lane : SEVERAL;
  }

  private laneOf(command: Command, argv: Argv): unknown {
    const positions = this.runner.table.keyPositions(command.spec, argv) ?? [];
    const first = positions.length === 0 ? SEVERAL : this.coordinator(argv, positions[0]);
    return first !== SEVERAL && positions.every((i) => this.coordinator(argv, i) === first) ? first : SEVERAL;
  }

  private coordinator(argv: Argv, i: number) {
    return this.routes.of(this.runner.keys.partitionOf(argv.slot(i))).coordinator;
  }

  /**
   * The connection's command has run here, and its reply waits for this ticket.
   * @param asReplica it has only read, and another node coordinates the key, or some of `many`
   */
  onRanHere(client: Client, ticket: Ticket, asReplica: boolean, many: boolean): void {
    const { underWay } = client;
    underWay.ticket = ticket;
    if (asReplica) underWay.replicaRead = ticket;
    if (asReplica && many) underWay.multiKeyReplicaRead = ticket;
  }

  /** At the end of a tick: continues the clients for whom everything is answered. */
  resumeWaiting(): void {
    if (this.waitingClients.length === 0) return;
    const clients = this.waitingClients;
    this.waitingClients = [];
    for (const client of clients) {
      const { ticket } = client.underWay;
      if (client.output.holes > 0 || (ticket !== null && !ticket.isDone)) this.waitingClients.push(client);
      else this.runner.retry(client);
    }
  }
}
