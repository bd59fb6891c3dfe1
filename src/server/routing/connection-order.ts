/**
 * Keeps a connection's pipelined commands in order although they run on several nodes. Each command sees all effects of
 * the connection's earlier commands, and no effects of its later commands.
 *
 * Commands on the same key go to the key's coordinator over one link, and keep their order there
 * (`server/forwarding/receiver-order`). So most commands need not wait for one another. The following commands wait
 * until all earlier commands of their connection are answered:
 *
 * - A command that needs keys of several coordinators atomically, or that observes more than its own keys
 *   (`CommandSpec.follows`). Later commands wait for it in turn.
 * - A script or transaction that may use undeclared keys (`commands/scripting/reach`), and the commands after it,
 *   unless all commands in flight are at the same node.
 * - A command that notifies others of earlier writes (`CommandSpec.signal`), unless these writes are at the same node.
 * - A command that begins or ends subscriptions, while an earlier command may still publish.
 * - A blocking command (`BLPOP`, `XREAD BLOCK`), because it reaches its keys by another path.
 * - A write, while a read that this node has served as a replica is still being compared with other replicas, because
 *   that read may have to be repeated.
 * - Any command after a change of routes, or while an earlier command must be rerun or resent. Earlier and later
 *   commands on one key could then be at different nodes.
 *
 * `MSET`, `MGET`, `DEL` and the remaining scripts and transactions run concurrently with other commands (`runsBeside`)
 * if their keys have several coordinators. No single link orders them, so they wait for earlier commands that name one
 * of their keys, and later commands on these keys wait for them. Only split reads need not wait for each other, because
 * `split-reads` keeps their order.
 *
 * A command that uses keys or publishes also waits until the other nodes know of its connection's subscriptions. A
 * program may subscribe and then ask for the message in one pipeline.
 *
 * A replica serves reads only while none of the connection's commands is at another node. Pub/Sub messages delay no
 * command: each message is sent when the replies before it are final (`Output.runInTurn`).
 */

import { hash32OfBytes } from '../../base/hash.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { QuorumBatch } from '../../cluster/quorum/quorum-batch.ts';
import type { Command } from '../../commands/core/table.ts';
import { type Client, type KeyUse, SEVERAL } from '../../connection/client.ts';
import { ANY_KEY, SIGNALS } from '../../connection/transaction.ts';
import type { Argv } from '../../resp/argv.ts';
import { hasLead } from '../../services/failover/preferred-node.ts';
import type { Runner, Ticket } from '../execution/runner.ts';
import { MAX_LEASED_KEYS } from './scatter.ts';

type RunnerView = Pick<Runner, 'keys' | 'clock' | 'table' | 'groupGuard' | 'suspend' | 'retry'>;

/**
 * The most keys that are tracked for one connection's commands in flight. Beyond this limit, the connection's next
 * command waits until all earlier commands are answered.
 */
const MAX_LISTED_KEYS = tunable('connection-listed-keys', 4096, 1);

type ClusterView = Pick<Cluster, 'routes' | 'groups' | 'ring' | 'hasOlderMember'>;

export class ConnectionOrder {
  /** The number of commands that had to wait for earlier commands of their connection. */
  timesWaited = 0;
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView;
  private waiting: Ticket[] = [];

  constructor(runner: RunnerView, cluster: ClusterView) {
    this.runner = runner;
    this.cluster = cluster;
  }

  /**
   * Returns true if the command may begin now. Otherwise suspends it until all earlier commands of its connection are
   * answered.
   * @param follows True if the command must always wait for earlier commands, because it observes more than its own
   * keys or because it blocks.
   */
  mayBegin(client: Client, command: Command, argv: Argv, follows = command.follows): boolean {
    const { underWay, routing } = client;
    routing.runsBeside = false;
    routing.isSplit = command.isSplitRead && this.isSplit(command, argv);
    // A message is normally ordered by its position among the replies. A reply that `CLIENT REPLY` suppresses has no
    // such position, so the publishing command must wait instead.
    if (command.publishes) follows ||= routing.seesMore || routing.mustRunHere || client.isMuted || underWay.hasMuted;
    else if (concernsSubscriptions(client, command))
      follows ||= client.output.turns > 0 || (underWay.hasScript && client.isBehind);
    const { isBehind } = client;
    if (!isBehind) underWay.reset(this.cluster.routes.epoch, follows);
    const awaitsCommands = isBehind && ((follows && !breaks.overtakesWrites) || this.mustWait(client, command, argv));
    if (awaitsCommands || awaitsSubscription(client, command)) {
      this.timesWaited++;
      // A quorum read that was made for this command may be stale by the time the command is retried.
      routing.hasQuorumRead = false;
      this.waiting.push(this.runner.suspend(client, argv, 'earlier_commands'));
      return false;
    }
    if (usesAnyKey(client, command)) underWay.hasScript = true;
    if (underWay.keys !== null || this.beginsListing(client, command, argv)) this.listKeys(client, command, argv);
    else if (command.keyed) underWay.hasUnlisted = true;
    if (client.isMuted) underWay.hasMuted = true;
    return true;
  }

  /** Returns true if a command such as MGET runs as a split read. The last release knows no parts of such reads. */
  private isSplit(command: Command, argv: Argv): boolean {
    if (hasLead(this.cluster) || this.cluster.hasOlderMember || this.runner.groupGuard.isMixed) return false;
    return !MAX_LEASED_KEYS.isExceededBy(argv.argc - 1) && this.laneOf(command, argv) === SEVERAL;
  }

  private mustWait(client: Client, command: Command, argv: Argv): boolean {
    const { underWay } = client;
    if (!command.keyed || command.local) return false;
    if (underWay.hasBarrier || underWay.epoch !== this.cluster.routes.epoch) return true;
    const compares = command.write && underWay.replicaRead !== null && !underWay.replicaRead.isDone;
    if (compares && underWay.multiKeyReplicaRead !== null && !underWay.multiKeyReplicaRead.isDone) return true;
    const lane = this.laneOf(command, argv);
    const isInLine = (usesAnyKey(client, command) || underWay.hasScript) && !breaks.overtakesWrites;
    const signals =
      command.signal || (command.usesAnyKey && client.routing.reach >= SIGNALS && !breaks.overtakesWrites);
    const ahead = isInLine ? underWay.lane : signals ? underWay.writeLane : undefined;
    if (ahead !== undefined && (lane === SEVERAL || lane !== ahead)) return true;
    const runsBeside = lane === SEVERAL && mayRunBeside(client, command) && !underWay.hasUnlisted;
    if (underWay.hasBeside || runsBeside)
      for (const i of this.runner.table.keyPositions(command.spec, argv) ?? []) {
        const earlier = underWay.keys?.get(hashOfKey(argv, i));
        if (earlier !== undefined && !keepsOrder(earlier, useOf(client, runsBeside))) return true;
      }
    return lane === SEVERAL ? compares || !runsBeside : compares && lane !== null;
  }

  /**
   * Returns true if the command, or a later one of its kind, may run beside others, so that the keys in flight must be
   * listed. With a lead all ordinary keys have one lane, and the commands are spared that work.
   */
  private beginsListing(client: Client, command: Command, argv: Argv): boolean {
    if (command.onlyKey > 0 || (command.isKeyByKey && argv.argc === 2)) return false;
    return mayRunBeside(client, command) && !hasLead(this.cluster);
  }

  private listKeys(client: Client, command: Command, argv: Argv): void {
    const { underWay, routing } = client;
    if (!command.keyed || command.local) return;
    routing.runsBeside = mayRunBeside(client, command) && this.laneOf(command, argv) === SEVERAL;
    underWay.keys ??= new Map();
    underWay.hasBeside ||= routing.runsBeside;
    const use = useOf(client, routing.runsBeside);
    if (command.onlyKey > 0) underWay.keys.set(hashOfKey(argv, command.onlyKey), use);
    else
      for (const i of this.runner.table.keyPositions(command.spec, argv) ?? [])
        underWay.keys.set(hashOfKey(argv, i), use);
    if (MAX_LISTED_KEYS.isExceededBy(underWay.keys.size)) underWay.hasBarrier = true;
  }

  /**
   * Returns the command's *lane*, the destination within which commands keep their order: the coordinator or key group
   * of its keys. Returns null for this node or a command without keys, and `SEVERAL` if the keys have different lanes.
   */
  private laneOf(command: Command, argv: Argv): unknown {
    if (command.onlyKey > 0) return this.coordinator(argv, command.onlyKey);
    const positions = this.runner.table.keyPositions(command.spec, argv) ?? [];
    if (positions.length === 0) return null;
    const first = this.coordinator(argv, positions[0]);
    for (let k = 1; k < positions.length; k++) if (this.coordinator(argv, positions[k]) !== first) return SEVERAL;
    return first;
  }

  /**
   * Returns where a command on the key in argument `i` is sent. That is the key's coordinator, unless the key belongs
   * to a linearizable key group. Commands on such a group go through its consensus log, and their replies are not
   * ordered with those for other keys at the same node. So the group itself counts as the destination.
   */
  private coordinator(argv: Argv, i: number) {
    const { keys } = this.runner;
    const slot = argv.slot(i, keys.groups);
    return this.cluster.groups.at(slot) ?? this.cluster.routes.of(keys.partitionOf(slot)).coordinator;
  }

  /**
   * Records that a connection's command has run on this node, and that its reply waits for `quorumBatch`.
   * @param asReplica True if this node has served a read as a replica, and not as the coordinator of all its keys.
   * @param many True if the command has several keys.
   */
  onRanHere(client: Client, quorumBatch: QuorumBatch, asReplica: boolean, many: boolean): void {
    const { underWay } = client;
    underWay.quorumBatch = quorumBatch;
    if (asReplica) underWay.replicaRead = quorumBatch;
    if (asReplica && many) underWay.multiKeyReplicaRead = quorumBatch;
  }

  /**
   * Retries the waiting clients whose earlier commands have all been answered. It is called at the end of each tick.
   */
  resumeWaiting(): void {
    if (this.waiting.length === 0) return;
    const tickets = this.waiting;
    this.waiting = [];
    for (const ticket of tickets) {
      const { client } = ticket;
      if ((client.isBehind || client.underWay.subscription?.isOpen === false) && !client.isClosed) {
        this.waiting.push(ticket);
        continue;
      }
      this.runner.retry(ticket);
    }
  }
}

/** Returns a small integer that stands for a key. If two keys share it, a command only waits without need. */
export function hashOfKey({ buf, offsets }: Argv, i: number): number {
  return hash32OfBytes(buf, offsets[2 * i], offsets[2 * i + 1]) >>> 2;
}

function useOf({ routing }: Client, runsBeside: boolean): KeyUse {
  return !runsBeside ? 'in-order' : routing.isSplit ? 'split' : 'beside';
}

/** Returns true if two commands on one key keep their order although the later one does not wait. */
function keepsOrder(earlier: KeyUse, later: KeyUse): boolean {
  return earlier === later && later !== 'beside';
}

function concernsSubscriptions({ subscriptions }: Client, { group, name }: Command): boolean {
  return group === 'pubsub' || (subscriptions !== null && (name === 'quit' || name === 'reset'));
}

function awaitsSubscription({ underWay }: Client, command: Command): boolean {
  if (underWay.subscription === null || underWay.subscription.isOpen) return false;
  return command.publishes || command.write || command.follows || (command.keyed && !command.local);
}

function usesAnyKey({ routing }: Client, command: Command): boolean {
  return command.usesAnyKey && routing.reach === ANY_KEY;
}

/**
 * Returns true if the command may run concurrently with its connection's commands on other keys. That is so for MSET,
 * MGET, DEL and their like, and for scripts and transactions whose keys are all known. There are two exceptions: a
 * client with `CLIENT TRACKING` must get the invalidations for its own writes in order, and some transactions act on
 * their connection.
 */
function mayRunBeside({ routing, tracking }: Client, command: Command): boolean {
  const isWhole = command.usesAnyKey ? routing.reach !== ANY_KEY : command.parts !== null;
  return isWhole && tracking === null && !routing.mustRunHere;
}
