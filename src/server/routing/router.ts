/**
 * Routes each command in a cluster. The router collects facts about the command's keys, lets `placement` decide, and
 * carries out the decision. A command runs in one of these ways:
 *
 * - On this node, if this node coordinates the keys. It runs at once if the node is *in sync* with their partitions,
 *   which means that it can't have missed a write. Otherwise the keys are first read from R replicas.
 * - On this node, if the command only reads and this node is a home replica (one of the key's N regular replicas). The
 *   copy is then compared with R - 1 other replicas.
 * - At the coordinator, to which it is forwarded (`server/forwarding/sender`). A placeholder keeps the reply's position
 *   in the client's output.
 * - At one node that acquires leases on all keys, if its keys have several coordinators
 *   (`multi-key-leases`). Other commands on a leased key wait until the lease is released.
 * - In one part at each coordinator, isolated without leases, if it is an MGET, EXISTS or TOUCH (`split-reads`).
 * - At the leader of a replicated log, if its keys belong to a key group (`group-commands`).
 * - In parts, if it is a command such as MGET or DEL whose keys cross a group's border, or are too many or too
 *   large to lease (`scatter`).
 *
 * A connection's commands keep their order wherever they run (`connection-order`). `serving-gate` holds commands back
 * while this node can't serve, and `command-quorums` makes the reads from R replicas.
 *
 * `enter` is called before a command's handler, and `server/commit/commit` takes over after the handler. `enter` is
 * on the hot path: it allocates nothing for a single-key read or plain write that can run at once.
 */

import { assert } from '../../base/assert.ts';
import { REPLY_OVERTAKEN, wrongArity } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Group } from '../../cluster/consensus/group.ts';
import { lacksRoom, type Route, type Routes } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import { type Client, SEVERAL } from '../../connection/client.ts';
import { ANYWHERE } from '../../connection/written-partitions.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { CurrentCommand } from '../commit/current-command.ts';
import type { LaterCommands } from '../commit/later-commands.ts';
import type { Reruns } from '../commit/reruns.ts';
import { isForwarded, isInternal, isPinned, isRerun } from '../execution/internal-client.ts';
import type { Outcome } from '../execution/runner.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';
import type { ForwardSender } from '../forwarding/sender.ts';
import type { CommandQuorums } from './command-quorums.ts';
import type { ConnectionOrder } from './connection-order.ts';
import type { GroupCommands } from './group-commands.ts';
import { isOwnRoute, KeyChecks } from './key-checks.ts';
import { KeySampling } from './key-sampling.ts';
import { ManyKeys, type RunnerView } from './many-keys.ts';
import type { MultiKeyLeases } from './multi-key-leases.ts';
import * as placement from './placement.ts';
import { placementOf, runsAsCoordinator } from './placement.ts';
import { byGroup, hasAllArguments, scatter } from './scatter.ts';
import type { ServingGate } from './serving-gate.ts';
import type { SplitReads } from './split-reads.ts';
import type { WaitForReplicas } from './wait-for-replicas.ts';

/** The value of `CurrentCommand.partition` for a command that uses more than one key. */
const SEVERAL_PARTITIONS = -1;

interface Deps {
  current: CurrentCommand;
  gate: ServingGate;
  quorums: CommandQuorums;
  order: ConnectionOrder;
  forwardSender: ForwardSender;
  forwardReceiver: ForwardReceiver;
  multiKeyLeases: MultiKeyLeases;
  reruns: Reruns;
  laterCommands: LaterCommands;
  waitForReplicas: WaitForReplicas;
  groupCommands: GroupCommands;
  splitReads: SplitReads;
}

export class Router {
  readonly checks: KeyChecks;
  private readonly manyKeys: ManyKeys;
  private readonly sampling: KeySampling;
  private readonly runner: RunnerView;
  private readonly cluster: Cluster;
  private readonly current: CurrentCommand;
  private readonly gate: ServingGate;
  private readonly quorums: CommandQuorums;
  private readonly order: ConnectionOrder;
  private readonly forwardSender: ForwardSender;
  private readonly forwardReceiver: ForwardReceiver;
  private readonly multiKeyLeases: MultiKeyLeases;
  private readonly reruns: Reruns;
  private readonly laterCommands: LaterCommands;
  private readonly waitForReplicas: WaitForReplicas;
  private readonly groupCommands: GroupCommands;
  private readonly splitReads: SplitReads;

  constructor(runner: RunnerView, cluster: Cluster, deps: Deps) {
    this.runner = runner;
    this.cluster = cluster;
    this.current = deps.current;
    this.gate = deps.gate;
    this.quorums = deps.quorums;
    this.order = deps.order;
    this.forwardSender = deps.forwardSender;
    this.forwardReceiver = deps.forwardReceiver;
    this.multiKeyLeases = deps.multiKeyLeases;
    this.reruns = deps.reruns;
    this.laterCommands = deps.laterCommands;
    this.waitForReplicas = deps.waitForReplicas;
    this.groupCommands = deps.groupCommands;
    this.splitReads = deps.splitReads;
    this.checks = new KeyChecks(runner, cluster, deps);
    this.manyKeys = new ManyKeys(runner, cluster, { ...deps, checks: this.checks });
    this.sampling = new KeySampling(runner, cluster.colocator.counts);
  }

  /** Decides whether the command may run on this node now. With any other outcome the caller has nothing more to do. */
  enter(client: Client, command: Command, argv: Argv): Outcome {
    this.current.begin();
    this.runner.keys.scope.isConditional = false;
    this.runner.keys.undoLog.isRecording = false;
    const { cluster } = this;
    if (!cluster.status.isAlone && !isInternal(client) && !this.order.mayBegin(client, command, argv)) return 'wait';
    if (command.write && (cluster.status.isAlone || !command.keyed || command.local)) {
      if (this.checks.waitForRevocation(client, argv)) return 'wait';
      if (cluster.status.isAlone || !command.keyed) this.checks.noteWrite(client, command, ANYWHERE);
    }
    if (!command.keyed || command.local) return this.gate.checkKeyless(client, command, argv);
    const asMember = this.gate.checkMembership(client, argv);
    if (asMember !== 'run') return asMember;
    const declared = this.runner.groupGuard.group;
    if (declared !== null) {
      const group = cluster.groups.at(declared.slot);
      // A key group's log does not depend on this node's view of its peers, so the readiness check does not apply.
      if (group !== null) return this.enterGroup(client, command, argv, group);
      // The sender believes that this site owns the key group, and may repeat the command. Only the group's log could
      // keep the command from running twice, and there is no such log here, so the command is sent back.
      if (isInternal(client) && client.request !== null) {
        this.forwardReceiver.sendBack(client);
        return 'forward';
      }
    }
    const ifReady = this.gate.checkReadiness(client, argv);
    return ifReady !== 'run' || cluster.status.isAlone ? ifReady : this.enterByKeys(client, command, argv);
  }

  /** Begins the undo log of the command that has just passed its last check, if that command may be rolled back. */
  beginRun(command: Command, argv: Argv): void {
    this.sampling.onRun(command, argv);
    const { conditional, keyGroup } = this.current;
    if (!conditional && keyGroup === null) return;
    const { keys } = this.runner;
    keys.scope.isConditional = conditional;
    keys.undoLog.begin();
  }

  /** Routes a command whose keys all belong to one key group. */
  private enterGroup(client: Client, command: Command, argv: Argv, group: Group): Outcome {
    client.underWay.noteLane(group, command.write);
    if (command.write) this.checks.noteWrite(client, command, group.partition);
    const outcome = this.groupCommands.enter(client, command, argv, group);
    this.current.keyGroup = outcome === 'run' ? group : null;
    return outcome;
  }

  /** Routes a command by the coordinators of its keys. */
  private enterByKeys(client: Client, command: Command, argv: Argv): Outcome {
    const { hasQuorumRead } = client.routing;
    client.routing.hasQuorumRead = false;
    if (command.onlyKey > 0) return this.enterOne(client, command, argv, command.onlyKey, hasQuorumRead);
    const positions = this.runner.table.keyPositions(command.spec, argv);
    if (positions === null) return 'run';
    if (positions.length === 0) {
      // A script without declared keys may still use keys while it runs.
      this.current.routes = this.checks.routesFor(client, command, argv, positions);
      client.underWay.noteLane(null, command.write);
      if (command.write) this.checks.noteWrite(client, command, ANYWHERE);
      return this.checks.admitHere(client, command, argv, false);
    }
    if (client.routing.isSplit) return this.splitReads.begin(client, command, argv, positions);
    const atBorders = this.runner.groupGuard.isMixed ? this.splitAtBorders(client, command, argv, positions) : 'run';
    if (atBorders !== 'run') return atBorders;
    if (command.usesAnyKey && isRerun(client) && this.isOvertaken(client, argv, positions))
      return this.runner.refuseNow(client, REPLY_OVERTAKEN);
    // A transaction that must run on its client's node takes the multi-key path even for one key, to lease that key.
    if (positions.length === 1 && !client.routing.mustRunHere)
      return this.enterOne(client, command, argv, positions[0], hasQuorumRead);
    return this.manyKeys.enter(client, command, argv, positions, hasQuorumRead);
  }

  /**
   * Splits a command that mixes keys of a key group with other keys, and runs one part for each group. No split is
   * needed if other sites own all of these groups, because their keys are ordinary keys here.
   */
  private splitAtBorders(client: Client, command: Command, argv: Argv, positions: readonly number[]): Outcome {
    const { cluster, runner } = this;
    const slots = positions.map((i) => argv.slot(i, runner.keys.groups));
    const routes = slots.map((slot) => cluster.routeOf(slot));
    if (routes.every((route) => route.keyGroup === null)) return 'run';
    assert(command.parts !== null, 'only a command that can be split by key may mix a key group with other keys');
    client.underWay.noteLane(SEVERAL, command.write);
    if (command.write) for (const slot of slots) this.checks.noteWrite(client, command, runner.keys.partitionOf(slot));
    if (!client.routing.runsBeside) client.underWay.hasBarrier = true;
    if (!hasAllArguments(command, argv, positions)) return runner.refuseNow(client, wrongArity(command.fullName));
    scatter(this.forwardSender, runner, client, command, argv, positions, routes, byGroup);
    return 'forward';
  }

  /**
   * Returns true if a later command of a script's connection has already used one of its keys. Running the script again
   * would then break the order of the connection's commands.
   */
  private isOvertaken(client: Client, argv: Argv, positions: readonly number[]): boolean {
    const { runner } = this;
    const places = positions.map((i) => runner.store.placeOf(runner.dbOf(argv, i), argv.str(i)));
    return places.some((place) => this.laterCommands.hasOvertaken(client, place, runner.keys.partitionOf(place.slot)));
  }

  /** Routes a command whose only key is argument `i`. */
  private enterOne(client: Client, command: Command, argv: Argv, i: number, hasQuorumRead: boolean): Outcome {
    const slot = argv.slot(i, this.runner.keys.groups);
    const partition = this.runner.keys.partitionOf(slot);
    this.current.routes = this.checks.routesFor(client, command, argv, i);
    const route = this.current.routes.of(partition);
    this.current.route = route;
    this.current.slot = slot;
    client.underWay.noteLane(route.coordinator, command.write);
    if (command.write) this.checks.noteWrite(client, command, partition);
    this.current.partition = partition;
    if (command.write) {
      if (this.needsLeaseOnOnlyKey(client, command, route))
        return this.manyKeys.enter(client, command, argv, [i], hasQuorumRead);
      if (route.coordinator === null && this.checks.waitForRelease(client, argv, partition)) return 'wait';
    }
    let facts = this.checks.clientFacts(client, hasQuorumRead);
    facts |= this.checks.keyFacts(client, slot, route, command.anyReplica && !isOwnRoute(route));
    if (!route.isHome && command.isTakenAnywhere(argv)) facts |= placement.TAKEN_ANYWHERE;
    const where = placementOf(facts);
    if (route.lacksSecondCopy && where !== placement.FORWARD && this.checks.waitForNote(client, argv)) return 'wait';
    const mayLackHomes = route.homesIfTooFew !== null && where !== placement.FORWARD;
    if (mayLackHomes && this.checks.refuseBelowMinimum(client, command, route)) return 'refuse';
    if (runsAsCoordinator(where)) {
      if (!this.cluster.locks.isFree(slot) && this.waitIfGranted(client, command, argv, i)) return 'wait';
      if (this.checks.mustWait(client, argv, slot)) return 'wait';
      const { quorumAt } = command;
      if (
        quorumAt !== undefined &&
        argv.argc > quorumAt &&
        !this.quorums.applyQuorumOptions(client, argv, quorumAt, hasQuorumRead)
      )
        return 'wait';
    }
    switch (where) {
      case placement.RUN:
        if (command.write) this.checks.checkRoom(client, route);
        return this.checks.admitHere(client, command, argv, command.write && this.checks.isUndecided(slot));
      case placement.READ_FIRST:
        this.quorums.quorumReadThenRetry(client, argv, [i]);
        return 'wait';
      case placement.ANSWER_AS_REPLICA:
        return this.checks.admitAsReplica(client, command);
      default:
        this.forwardSender.send(client, command, argv, route);
        return 'forward';
    }
  }

  /**
   * Returns true if a single-key write must take the path with leases. That is so if the write already holds a lease,
   * or if it must run here while another node still coordinates its key during a planned handover. Without a lease it
   * would race with the writes of that coordinator.
   */
  private needsLeaseOnOnlyKey(client: Client, { spec }: Command, { coordinator }: Route): boolean {
    if (this.multiKeyLeases.hasKeys(client)) return true;
    if (coordinator === null || !isPinned(client) || !this.cluster.readiness.expectsHandover) return false;
    return spec.quorumAt === undefined && spec.databaseAt === undefined;
  }

  /**
   * Suspends the command and returns true if its key is leased to another command. For a command with a second
   * database, such as MOVE, the key of the same name in that database is checked too.
   */
  private waitIfGranted(client: Client, command: Command, argv: Argv, i: number): boolean {
    if (this.multiKeyLeases.waitIfGranted(client, command, argv, i)) return true;
    const { spec } = command;
    const secondDatabase = spec.databaseAt && this.runner.keys.databasesByNumber[argv.int(spec.databaseAt)];
    return !!secondDatabase && this.multiKeyLeases.waitIfGranted(client, command, argv, i, secondDatabase);
  }

  /** True if the running command may only remove data, because too many of its replicas have full disks. */
  get lacksRoom(): boolean {
    return this.current.lacksRoom;
  }

  /** True if the running command is committed through the log of a key group. */
  get runsInGroup(): boolean {
    return this.current.keyGroup !== null;
  }

  /**
   * Returns true if the running script may use a key that it has not declared. This is allowed only if the key can be
   * used at once, without a request to another node.
   * @param isFlushed True if the command has flushed the key's database, so that other nodes' copies no longer matter.
   */
  mayAlsoUse(client: Client, place: KeyPlace, isFlushed: boolean): boolean {
    const { key, slot } = place;
    const { cluster, reruns } = this;
    this.sampling.onUnnamedKey(key);
    this.waitForReplicas.unnamedKeyUsedAt = this.runner.clock.monotonic();
    if (cluster.status.isAlone) return true;
    if (this.current.keyGroup !== null) return this.groupCommands.mayAlsoUse(place);
    const partition = this.runner.keys.partitionOf(slot);
    const routes = cluster.majorityKeys.routesOf(key);
    if (routes.writeMin() > 1 && (isFlushed || !this.isCoveredByChecks(client, routes, partition))) return false;
    if (isFlushed) {
      this.current.partition = SEVERAL_PARTITIONS;
      return true;
    }
    // A quorum read of the named keys does not cover this key.
    const facts =
      this.checks.clientFacts(client, false) | this.checks.keyFacts(client, slot, cluster.routes.of(partition), false);
    if (placementOf(facts) !== placement.RUN) return false;
    if (!cluster.locks.isFree(slot) || cluster.readiness.awaitsHandover(partition)) return false;
    if (cluster.uncommitted.isDoubtful(slot) || reruns.isBusy(slot)) return false;
    if (this.laterCommands.hasOvertaken(client, place, partition)) return false;
    this.current.partition = SEVERAL_PARTITIONS;
    return true;
  }

  /**
   * Returns true if a further key with a minimum of copies would have passed the checks of the running command, and has
   * the same replicas as its other keys. The key is then added to the command's arguments, so replicas check it too.
   */
  private isCoveredByChecks(client: Client, needed: Routes, partition: number): boolean {
    const { routes, route: first } = this.current;
    if (first === null || (routes !== needed && !this.cluster.majorityKeys.isStrict(routes))) return false;
    const route = routes.of(partition);
    if (route.conditionalWrite !== first.conditionalWrite || route.lacksSecondCopy) return false;
    return route.homesIfTooFew === null && !lacksRoom(route.write, isForwarded(client));
  }

  /**
   * Returns true if a blocking command may begin. Otherwise it is retried when all earlier commands of its connection
   * are answered.
   */
  mayBlock(client: Client, command: Command, argv: Argv): boolean {
    return this.cluster.status.isAlone || this.order.mayBegin(client, command, argv, true);
  }
}
