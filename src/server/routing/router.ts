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
import { NO_HOMES_TO_READ, NO_HOMES_TO_WRITE, OTHERS_SILENT, REPLY_OVERTAKEN, wrongArity } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Group } from '../../cluster/consensus/group.ts';
import { lacksHomes, type Route, type Routes } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import { type Client, SEVERAL } from '../../connection/client.ts';
import type { WaitReason } from '../../connection/wait-reasons.ts';
import { ANYWHERE } from '../../connection/written-partitions.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { CurrentCommand } from '../commit/current-command.ts';
import type { LaterCommands } from '../commit/later-commands.ts';
import type { Reruns } from '../commit/reruns.ts';
import { isForwarded, isInternal, isPinned, isRerun } from '../execution/internal-client.ts';
import type { Outcome, Runner } from '../execution/runner.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';
import type { ForwardSender } from '../forwarding/sender.ts';
import type { CommandQuorums } from './command-quorums.ts';
import type { ConnectionOrder } from './connection-order.ts';
import type { GroupCommands } from './group-commands.ts';
import type { MultiKeyLeases } from './multi-key-leases.ts';
import * as placement from './placement.ts';
import { placementOf, runsAsCoordinator } from './placement.ts';
import { byCoordinator, byGroup, hasAllArguments, MAX_LEASED_KEYS, scatter } from './scatter.ts';
import type { ServingGate } from './serving-gate.ts';
import type { WaitForReplicas } from './wait-for-replicas.ts';

type RunnerView = Pick<
  Runner,
  | 'server'
  | 'keys'
  | 'store'
  | 'clock'
  | 'timers'
  | 'table'
  | 'output'
  | 'groupGuard'
  | 'placeholderForForwarded'
  | 'suspend'
  | 'retry'
  | 'refuseNow'
  | 'sessions'
  | 'dbOf'
>;

/** The value of `CurrentCommand.partition` for a command that uses more than one key. */
const SEVERAL_PARTITIONS = -1;

/**
 * The most bytes that the writes of one tick add to a frame. Commands that have waited continue together, and short
 * ones such as COPY can write much.
 */
const TICK_BYTES = tunable('tick-written-bytes', 4 * 1024 * 1024, 256);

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
}

export class Router {
  /** Counters of commands that ran here as coordinator (`local`), and as a replica (`replicaReads`). */
  readonly stats = { local: 0, replicaReads: 0 };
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
  }

  /** Decides whether the command may run on this node now. With any other outcome the caller has nothing more to do. */
  enter(client: Client, command: Command, argv: Argv): Outcome {
    this.current.begin();
    this.runner.keys.scope.isConditional = false;
    this.runner.keys.undoLog.isRecording = false;
    const { cluster } = this;
    if (!cluster.status.isAlone && !isInternal(client) && !this.order.mayBegin(client, command, argv)) return 'wait';
    if (command.write && (cluster.status.isAlone || !command.keyed || command.local)) {
      if (this.waitForRevocation(client, argv)) return 'wait';
      if (cluster.status.isAlone || !command.keyed) this.noteWrite(client, command, ANYWHERE);
    }
    if (!command.keyed || command.local) return command.publishes ? this.gate.checkPublisher(client, argv) : 'run';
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
  beginRun(): void {
    const { conditional, keyGroup } = this.current;
    if (!conditional && keyGroup === null) return;
    const { keys } = this.runner;
    keys.scope.isConditional = conditional;
    keys.undoLog.begin();
  }

  /** Routes a command whose keys all belong to one key group. */
  private enterGroup(client: Client, command: Command, argv: Argv, group: Group): Outcome {
    client.underWay.noteLane(group, command.write);
    if (command.write) this.noteWrite(client, command, group.partition);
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
      this.current.routes = this.routesFor(client, command, argv, positions);
      client.underWay.noteLane(null, command.write);
      if (command.write) this.noteWrite(client, command, ANYWHERE);
      return this.admitHere(client, command, argv, false);
    }
    const atBorders = this.runner.groupGuard.isMixed ? this.splitAtBorders(client, command, argv, positions) : 'run';
    if (atBorders !== 'run') return atBorders;
    if (command.usesAnyKey && isRerun(client) && this.isOvertaken(client, argv, positions))
      return this.runner.refuseNow(client, REPLY_OVERTAKEN);
    // A transaction that must run on its client's node takes the multi-key path even for one key, to lease that key.
    if (positions.length === 1 && !client.routing.mustRunHere)
      return this.enterOne(client, command, argv, positions[0], hasQuorumRead);
    return this.enterMany(client, command, argv, positions, hasQuorumRead);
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
    if (command.write) for (const slot of slots) this.noteWrite(client, command, runner.keys.partitionOf(slot));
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

  /** Records the partition that a connection writes to, so that a later WAIT knows which replicas to check. */
  private noteWrite({ routing: { written } }: Client, command: Command, partition: number): void {
    written?.add(partition, this.runner.keys.partitions, this.runner.clock);
    if (written !== null && command.internal) written.isScripted = true;
  }

  /**
   * Suspends the command and returns true if its slot has a write that will probably be rolled back, or that is being
   * rerun. No command may build on such a write. Even a plain overwrite waits, because the rerun would otherwise be
   * applied after it.
   */
  private mustWait(client: Client, argv: Argv, slot: number): boolean {
    const { uncommitted } = this.cluster;
    const { reruns } = this;
    if (reruns.isBusy(slot) && !isRerun(client)) {
      reruns.wait(slot, this.suspend(client, argv, 'rerun'));
      return true;
    }
    if (!uncommitted.isDoubtful(slot) || breaks.takesStale) return false;
    uncommitted.whenDecided(slot).then(this.suspend(client, argv, 'undecided_write'));
    return true;
  }

  /**
   * Suspends a command, and returns the function that retries it. The checks create no such function themselves,
   * because V8 would then allocate its scope for every command that passes them.
   */
  private suspend(client: Client, argv: Argv, reason: WaitReason): () => void {
    const ticket = this.runner.suspend(client, argv, reason);
    return () => this.runner.retry(ticket);
  }

  /** Returns the flags for `placementOf` that depend on the client and not on the command's keys. */
  private clientFacts(client: Client, hasQuorumRead: boolean): number {
    return (
      (isPinned(client) ? placement.PINNED : 0) |
      (hasQuorumRead ? placement.FRESH : 0) |
      (client.routing.needsQuorumRead ? placement.DOUBTED : 0)
    );
  }

  /**
   * Returns the flags for `placementOf` that depend on one key. A command with several keys has those flags that all of
   * its keys have.
   * @param takesReplica True if a replica may answer the command.
   */
  private keyFacts(client: Client, slot: number, route: Route, takesReplica: boolean): number {
    const isInSync = this.cluster.readiness.isInSync(this.runner.keys.partitionOf(slot)) || breaks.assumesInSync;
    return (
      (isOwnRoute(route) ? placement.OWN : 0) |
      (isInSync ? placement.IN_SYNC : 0) |
      (takesReplica && route.isHome && this.mayReadHere(client, slot) ? placement.REPLICA : 0)
    );
  }

  /**
   * Returns the routes of a command whose keys are at these positions. A session's write needs two copies, or nobody
   * could tell whether it has run. Where it can't have them, it leaves a note instead, so that the key stays writable.
   */
  private routesFor({ stamp }: Client, command: Command, argv: Argv, positions: number | readonly number[]): Routes {
    const { majorityKeys, sessionRoutes } = this.cluster;
    const routes = majorityKeys.routesFor(argv, positions);
    if (stamp === null || !stamp.isCovered || !command.write || routes.writeMin() > 1 || breaks.decidesAlone)
      return routes;
    return stamp.note === 'made' && this.anyLacksSecondCopy(argv, [positions].flat()) ? routes : sessionRoutes;
  }

  private anyLacksSecondCopy(argv: Argv, positions: readonly number[]): boolean {
    const { keys } = this.runner;
    return positions.some((i) => this.cluster.routes.of(keys.partitionOf(argv.slot(i, keys.groups))).lacksSecondCopy);
  }

  /** Suspends a write that can't get a second copy, and returns true, if only its session asks for one. */
  private waitForNote(client: Client, argv: Argv): boolean {
    if (this.current.routes !== this.cluster.sessionRoutes) return false;
    this.runner.sessions.leaveNote(client, argv);
    return true;
  }

  /** Routes a command whose only key is argument `i`. */
  private enterOne(client: Client, command: Command, argv: Argv, i: number, hasQuorumRead: boolean): Outcome {
    const slot = argv.slot(i, this.runner.keys.groups);
    const partition = this.runner.keys.partitionOf(slot);
    this.current.routes = this.routesFor(client, command, argv, i);
    const route = this.current.routes.of(partition);
    this.current.route = route;
    this.current.slot = slot;
    client.underWay.noteLane(route.coordinator, command.write);
    if (command.write) this.noteWrite(client, command, partition);
    this.current.partition = partition;
    if (command.write) {
      if (this.needsLeaseOnOnlyKey(client, command, route))
        return this.enterMany(client, command, argv, [i], hasQuorumRead);
      if (route.coordinator === null && this.waitForRelease(client, argv, partition)) return 'wait';
    }
    let facts = this.clientFacts(client, hasQuorumRead);
    facts |= this.keyFacts(client, slot, route, command.anyReplica && !isOwnRoute(route));
    if (!route.isHome && command.isTakenAnywhere(argv)) facts |= placement.TAKEN_ANYWHERE;
    const where = placementOf(facts);
    if (route.lacksSecondCopy && where !== placement.FORWARD && this.waitForNote(client, argv)) return 'wait';
    const mayLackHomes = route.homesIfTooFew !== null && where !== placement.FORWARD;
    if (mayLackHomes && this.refuseBelowMinimum(client, command, route)) return 'refuse';
    if (runsAsCoordinator(where)) {
      if (!this.cluster.locks.isFree(slot) && this.waitIfGranted(client, command, argv, i)) return 'wait';
      if (this.mustWait(client, argv, slot)) return 'wait';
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
        return this.admitHere(client, command, argv, command.write && this.isUndecided(slot));
      case placement.READ_FIRST:
        this.quorums.quorumReadThenRetry(client, argv, [i]);
        return 'wait';
      case placement.ANSWER_AS_REPLICA:
        return this.admitAsReplica(client, command);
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
   * Suspends a write and returns true if the partition's previous coordinator may still be writing to the partition.
   */
  private waitForRelease(client: Client, argv: Argv, partition: number): boolean {
    const { readiness, handover } = this.cluster;
    if (!readiness.awaitsHandover(partition)) return false;
    handover.whenReleased(partition, this.suspend(client, argv, 'handover'));
    return true;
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

  /** Refuses the command and returns true if too few home replicas are healthy for the configured minimum of copies. */
  private refuseBelowMinimum(client: Client, { write }: Command, route: Route): boolean {
    if (!lacksHomes(route, write ? route.write : route.read)) return false;
    this.runner.refuseNow(client, write ? NO_HOMES_TO_WRITE : NO_HOMES_TO_READ);
    return true;
  }

  private admitAsReplica(client: Client, command: Command): 'run' {
    assert(
      !command.write && client.output.placeholders === 0,
      'a replica serves only reads, and only if the connection has no pending replies',
    );
    this.current.isReplicaRead = true;
    this.stats.replicaReads++;
    return 'run';
  }

  /**
   * Returns true if this node may serve a read of the slot from its own copy although it is not the coordinator.
   *
   * It may not while the connection has commands at other nodes, because the copy may lack their writes. It may not
   * while it is avoided as a coordinator, because it may have missed many writes. It also may not while the slot has
   * uncommitted writes from this node's time as coordinator, because they may be rolled back.
   */
  private mayReadHere(client: Client, slot: number): boolean {
    const { readiness, self, uncommitted } = this.cluster;
    if (this.runner.store.damage.fileDamage !== null) return false;
    return (
      !client.routing.readsAtCoordinator &&
      // Large, partly loaded collections are read at the coordinator. Concurrent writes often make the replicas differ,
      // and each difference would make all home replicas load the whole collection.
      !this.runner.keys.partialKeys.mayBeIn(slot) &&
      client.output.placeholders === 0 &&
      !readiness.isAvoided(self) &&
      !uncommitted.isOpen(slot)
    );
  }

  /**
   * Admits the command to run on this node, unless it is a write that must wait for the replicas.
   * @param followsUncommitted True if the command writes to a slot on which an earlier command may still be rerun.
   */
  private admitHere(client: Client, command: Command, argv: Argv, followsUncommitted: boolean): Outcome {
    if (command.write && (this.waitForRevocation(client, argv) || this.waitForBacklog(client, argv))) return 'wait';
    this.stats.local++;
    if (command.write) this.classifyWrite(client, command, argv, followsUncommitted);
    return 'run';
  }

  /** Suspends a write and returns true if the lead may still answer reads under a read lease that this node has granted. */
  private waitForRevocation(client: Client, argv: Argv): boolean {
    const { readGrants } = this.cluster;
    if (readGrants.admitsWrite()) return false;
    void readGrants.whenEnded().then(this.suspend(client, argv, 'read_lease'));
    return true;
  }

  /**
   * Suspends a write and returns true if a healthy replica has too many unacknowledged writes, or if this tick has
   * written too much. A rerun does not wait, because other commands wait for it. Neither does a command with leases
   * (`multi-key-leases`).
   */
  private waitForBacklog(client: Client, argv: Argv): boolean {
    const room = this.whenThereIsRoom();
    if (room === null || isRerun(client) || this.multiKeyLeases.hasKeys(client)) return false;
    room.then(this.suspend(client, argv, 'backlog'));
    return true;
  }

  private whenThereIsRoom(): Promise<void> | null {
    const { replicator } = this.cluster;
    if (TICK_BYTES.isExceededBy(replicator.frameBytes)) {
      const { timers } = this.runner;
      return new Promise((done) => timers.endOfTick(done));
    }
    return replicator.isBacklogged ? replicator.whenAcknowledged() : null;
  }

  /** Decides whether the write is conditional, which means that replicas may reject it. */
  private classifyWrite(client: Client, command: Command, argv: Argv, followsUncommitted: boolean): void {
    const { current } = this;
    current.needsCopy = current.routes.writeMin() > 1 || isForwarded(client);
    current.conditional = followsUncommitted || current.needsCopy || command.restsOnState(argv);
  }

  /** Returns true if an earlier read or write of a key in the slot is uncommitted, and may still have to be rerun. */
  private isUndecided(slot: number): boolean {
    const { uncommitted } = this.cluster;
    return uncommitted.isOpen(slot) || uncommitted.isRead(slot);
  }

  /** Routes a command with several keys, or with one key that needs a lease. */
  private enterMany(
    client: Client,
    command: Command,
    argv: Argv,
    positions: readonly number[],
    hasQuorumRead: boolean,
  ): Outcome {
    const { keys } = this.runner;
    this.current.routes = this.routesFor(client, command, argv, positions);
    // Once it is optimized, `map` returns another kind of array, and V8 would compile all users of these lists again.
    const slots: number[] = [];
    const routes: Route[] = [];
    let ofAllKeys = placement.OWN | placement.IN_SYNC | placement.REPLICA;
    let hasOneCoordinator = true;
    for (const i of positions) {
      const slot = argv.slot(i, keys.groups);
      // All of the following facts are the same for the keys of one slot.
      const isRepeated = slots.length > 0 && slot === slots[slots.length - 1];
      const route = isRepeated ? routes[routes.length - 1] : this.current.routes.of(keys.partitionOf(slot));
      slots.push(slot);
      routes.push(route);
      if (isRepeated) continue;
      ofAllKeys &= this.keyFacts(client, slot, route, command.anyReplica);
      hasOneCoordinator &&=
        route.coordinator === routes[0].coordinator && route.isUnreachable === routes[0].isUnreachable;
      if (command.write) this.noteWrite(client, command, keys.partitionOf(slot));
    }
    const first = routes[0];
    const isOwn = (ofAllKeys & placement.OWN) !== 0;
    const hasKeys = this.multiKeyLeases.hasKeys(client);
    client.underWay.noteLane(hasOneCoordinator ? first.coordinator : SEVERAL, command.write);
    // The parts of a rerun could overtake the later commands that wait for it.
    const maySplit = command.isKeyByKey && !hasOneCoordinator && !hasKeys && !isRerun(client);
    if (maySplit && isTooLargeToLease(client, positions))
      return this.runInParts(client, command, argv, positions, routes);
    let facts = this.clientFacts(client, hasQuorumRead) | ofAllKeys;
    // A command that keeps its keys between runs needs a lease even if this node coordinates them all.
    if ((!isOwn || client.progress?.keepsKeys) && !hasKeys) facts |= placement.LACKS_KEYS;
    // A replica's copies of keys with different coordinators need not be those of one moment.
    if (!hasOneCoordinator) facts &= ~placement.REPLICA;
    let where = placementOf(facts);
    if (where !== placement.FORWARD && routes.some((route) => route.lacksSecondCopy) && this.waitForNote(client, argv))
      return 'wait';
    if (where !== placement.FORWARD && routes.some((route) => this.refuseBelowMinimum(client, command, route)))
      return 'refuse';
    const writesHere = command.write && (runsAsCoordinator(where) || where === placement.ACQUIRE);
    if (writesHere && slots.some((slot) => this.waitForRelease(client, argv, keys.partitionOf(slot)))) return 'wait';
    if (where === placement.ACQUIRE) {
      const findsKeys = command.usesAnyKey || argv.extraKeys > 0;
      if (findsKeys && this.forwardReceiver.returnIfTooWide(client, positions.length)) return 'forward';
      if (this.acquireLeases(client, command, argv, positions, slots, routes, maySplit)) return 'wait';
      // No other node can grant a lease, so the command falls back to a quorum read of its keys.
      where = placementOf(facts & ~placement.LACKS_KEYS);
    }
    if (runsAsCoordinator(where)) {
      if (!hasKeys && this.waitIfAnyGranted(client, command, argv, positions, slots)) return 'wait';
      if (this.mustWaitForAny(client, command, argv, slots, routes)) return 'wait';
    }
    switch (where) {
      case placement.RUN:
        return this.admitHere(client, command, argv, command.write && slots.some((slot) => this.isUndecided(slot)));
      case placement.READ_FIRST:
        this.quorums.quorumReadThenRetry(client, argv, positions);
        return 'wait';
      case placement.ANSWER_AS_REPLICA:
        return this.admitAsReplica(client, command);
      default:
        // If the keys have several coordinators, one of them acquires leases on the other keys and writes to all
        // replicas. The connection's later commands wait for that, unless they are ordered key by key (`runsBeside`).
        if (!hasOneCoordinator && !client.routing.runsBeside) client.underWay.hasBarrier = true;
        this.forwardSender.send(client, command, argv, routes.find(isOwnRoute) ?? first);
        return 'forward';
    }
  }

  /** Runs a command in one part for each coordinator. Only its client's node does that, so that no part runs twice. */
  private runInParts(
    client: Client,
    command: Command,
    argv: Argv,
    positions: readonly number[],
    routes: Route[],
  ): Outcome {
    if (this.forwardReceiver.returnToOrigin(client)) return 'forward';
    if (isForwarded(client)) return this.runner.refuseNow(client, OTHERS_SILENT);
    if (!client.routing.runsBeside) client.underWay.hasBarrier = true;
    scatter(this.forwardSender, this.runner, client, command, argv, positions, routes, byCoordinator);
    return 'forward';
  }

  /** Suspends the command and returns true if one of its keys is leased to another command. */
  private waitIfAnyGranted(
    client: Client,
    command: Command,
    argv: Argv,
    positions: readonly number[],
    slots: number[],
  ): boolean {
    const { locks } = this.cluster;
    for (let i = 0; i < positions.length; i++)
      if (!locks.isFree(slots[i]) && this.multiKeyLeases.waitIfGranted(client, command, argv, positions[i]))
        return true;
    return false;
  }

  /** Suspends the command and returns true if one of its slots has an uncommitted write that it must not build on. */
  private mustWaitForAny(client: Client, command: Command, argv: Argv, slots: number[], routes: Route[]): boolean {
    // A write to keys with different replica sets first waits for the uncommitted writes on its slots. If it were
    // dropped together with one of them, a part of it could survive on some replica and break its atomicity.
    if (command.write && spansReplicaSets(routes))
      for (const slot of slots) this.cluster.uncommitted.markDoubtful(slot);
    for (const slot of slots) if (this.mustWait(client, argv, slot)) return true;
    return false;
  }

  /**
   * Acquires leases on the command's keys that other nodes coordinate, and then runs the command again. Returns false
   * if no node can grant a lease.
   */
  private acquireLeases(
    client: Client,
    command: Command,
    argv: Argv,
    positions: readonly number[],
    slots: readonly number[],
    routes: readonly Route[],
    onlyIfSmall: boolean,
  ): boolean {
    assert(!this.multiKeyLeases.hasKeys(client), 'a command that holds its leases does not acquire them again');
    const options = this.quorums.usualReadOptions();
    const read = (places: readonly KeyPlace[]) => this.quorums.quorumRead(command, places, options);
    if (command.group === 'scripting') {
      const names = positions.map((i) => argv.str(i));
      this.cluster.leases.prefixes.note(names, this.runner.keys.groups);
    }
    const { needsQuorumRead } = client.routing;
    return this.multiKeyLeases.beginAcquiring(
      client,
      command,
      argv,
      positions,
      slots,
      routes,
      read,
      needsQuorumRead,
      onlyIfSmall,
    );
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
    this.waitForReplicas.unnamedKeyUsedAt = this.runner.clock.monotonic();
    if (cluster.status.isAlone) return true;
    if (this.current.keyGroup !== null) return this.groupCommands.mayAlsoUse(place);
    const partition = this.runner.keys.partitionOf(slot);
    // A key with a minimum of copies must be declared, because replicas check only the keys that a command names.
    if (cluster.majorityKeys.routesOf(key).writeMin() > 1) return false;
    if (isFlushed) {
      this.current.partition = SEVERAL_PARTITIONS;
      return true;
    }
    // A quorum read of the named keys does not cover this key.
    const facts = this.clientFacts(client, false) | this.keyFacts(client, slot, cluster.routes.of(partition), false);
    if (placementOf(facts) !== placement.RUN) return false;
    if (!cluster.locks.isFree(slot) || cluster.readiness.awaitsHandover(partition)) return false;
    if (cluster.uncommitted.isDoubtful(slot) || reruns.isBusy(slot)) return false;
    if (this.laterCommands.hasOvertaken(client, place, partition)) return false;
    this.current.partition = SEVERAL_PARTITIONS;
    return true;
  }

  /**
   * Returns true if a blocking command may begin. Otherwise it is retried when all earlier commands of its connection
   * are answered.
   */
  mayBlock(client: Client, command: Command, argv: Argv): boolean {
    return this.cluster.status.isAlone || this.order.mayBegin(client, command, argv, true);
  }
}

/** Returns true if this node coordinates the route's partition. */
function isOwnRoute(route: Route): boolean {
  return route.coordinator === null && !route.isUnreachable;
}

/**
 * Returns true if a command has too many keys for leases, or if a request for leases has found them too large. Another
 * node that finds that returns the command, which then has `mustRunHere`.
 */
function isTooLargeToLease({ routing, suspension }: Client, positions: readonly number[]): boolean {
  return MAX_LEASED_KEYS.isExceededBy(positions.length) || routing.mustRunHere || !!suspension.command?.hasLargeKeys;
}

/** Returns true if the routes do not all send their conditional writes to the same replica set. */
function spansReplicaSets(routes: readonly Route[]): boolean {
  for (const route of routes) if (route.conditionalWrite !== routes[0].conditionalWrite) return true;
  return false;
}
