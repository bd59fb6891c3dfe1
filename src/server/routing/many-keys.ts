/** Routes a command with several keys, which may have several coordinators. `router` lists the ways in which it can run. */
import { assert } from '../../base/assert.ts';
import { OTHERS_SILENT } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Route } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import { type Client, SEVERAL } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { CurrentCommand } from '../commit/current-command.ts';
import { isForwarded, isRerun } from '../execution/internal-client.ts';
import type { Outcome, Runner } from '../execution/runner.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';
import type { ForwardSender } from '../forwarding/sender.ts';
import type { CommandQuorums } from './command-quorums.ts';
import { isOwnRoute, type KeyChecks } from './key-checks.ts';
import type { MultiKeyLeases } from './multi-key-leases.ts';
import * as placement from './placement.ts';
import { placementOf, runsAsCoordinator } from './placement.ts';
import { byCoordinator, MAX_LEASED_KEYS, scatter } from './scatter.ts';

export type RunnerView = Pick<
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

interface Deps {
  current: CurrentCommand;
  checks: KeyChecks;
  quorums: CommandQuorums;
  multiKeyLeases: MultiKeyLeases;
  forwardSender: ForwardSender;
  forwardReceiver: ForwardReceiver;
}

export class ManyKeys {
  private readonly runner: RunnerView;
  private readonly cluster: Cluster;
  private readonly current: CurrentCommand;
  private readonly checks: KeyChecks;
  private readonly quorums: CommandQuorums;
  private readonly multiKeyLeases: MultiKeyLeases;
  private readonly forwardSender: ForwardSender;
  private readonly forwardReceiver: ForwardReceiver;

  constructor(runner: RunnerView, cluster: Cluster, deps: Deps) {
    this.runner = runner;
    this.cluster = cluster;
    this.current = deps.current;
    this.checks = deps.checks;
    this.quorums = deps.quorums;
    this.multiKeyLeases = deps.multiKeyLeases;
    this.forwardSender = deps.forwardSender;
    this.forwardReceiver = deps.forwardReceiver;
  }

  /** Routes a command with several keys, or with one key that needs a lease. */
  enter(client: Client, command: Command, argv: Argv, positions: readonly number[], hasQuorumRead: boolean): Outcome {
    const { keys } = this.runner;
    this.current.routes = this.checks.routesFor(client, command, argv, positions);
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
      ofAllKeys &= this.checks.keyFacts(client, slot, route, command.anyReplica);
      hasOneCoordinator &&=
        route.coordinator === routes[0].coordinator && route.isUnreachable === routes[0].isUnreachable;
      if (command.write) this.checks.noteWrite(client, command, keys.partitionOf(slot));
    }
    const first = routes[0];
    const isOwn = (ofAllKeys & placement.OWN) !== 0;
    const hasKeys = this.multiKeyLeases.hasKeys(client);
    client.underWay.noteLane(hasOneCoordinator ? first.coordinator : SEVERAL, command.write);
    // The parts of a rerun could overtake the later commands that wait for it.
    const maySplit = command.isKeyByKey && !hasOneCoordinator && !hasKeys && !isRerun(client);
    if (maySplit && isTooLargeToLease(client, positions))
      return this.runInParts(client, command, argv, positions, routes);
    let facts = this.checks.clientFacts(client, hasQuorumRead) | ofAllKeys;
    // A command that keeps its keys between runs needs a lease even if this node coordinates them all. The part of
    // a split read is not answered with the keys of another coordinator, so leases would be in vain.
    if ((!isOwn || client.progress?.keepsKeys) && !hasKeys && !command.isReadPart) facts |= placement.LACKS_KEYS;
    // A replica's copies of keys with different coordinators need not be those of one moment.
    if (!hasOneCoordinator) facts &= ~placement.REPLICA;
    let where = placementOf(facts);
    if (
      where !== placement.FORWARD &&
      routes.some((route) => route.lacksSecondCopy) &&
      this.checks.waitForNote(client, argv)
    )
      return 'wait';
    if (where !== placement.FORWARD && routes.some((route) => this.checks.refuseBelowMinimum(client, command, route)))
      return 'refuse';
    const writesHere = command.write && (runsAsCoordinator(where) || where === placement.ACQUIRE);
    if (writesHere && slots.some((slot) => this.checks.waitForRelease(client, argv, keys.partitionOf(slot))))
      return 'wait';
    if (where === placement.ACQUIRE) {
      const findsKeys = command.usesAnyKey || argv.extraKeys > 0;
      if (findsKeys && this.forwardReceiver.returnIfTooWide(client, positions.length)) return 'forward';
      if (this.acquireLeases(client, command, argv, positions, slots, routes, maySplit)) return 'wait';
      // No other node can grant a lease, so the command falls back to a quorum read of its keys.
      where = placementOf(facts & ~placement.LACKS_KEYS);
    }
    if (runsAsCoordinator(where)) {
      this.current.route = spansReplicaSets(routes) ? null : first;
      if (!hasKeys && this.waitIfAnyGranted(client, command, argv, positions, slots)) return 'wait';
      if (this.mustWaitForAny(client, command, argv, slots)) return 'wait';
    }
    switch (where) {
      case placement.RUN:
        if (command.write) for (const route of routes) this.checks.checkRoom(client, route);
        return this.checks.admitHere(
          client,
          command,
          argv,
          command.write && slots.some((slot) => this.checks.isUndecided(slot)),
        );
      case placement.READ_FIRST:
        this.quorums.quorumReadThenRetry(client, argv, positions);
        return 'wait';
      case placement.ANSWER_AS_REPLICA:
        return this.checks.admitAsReplica(client, command);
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
  private mustWaitForAny(client: Client, command: Command, argv: Argv, slots: number[]): boolean {
    // A write to keys with different replica sets first waits for the uncommitted writes on its slots. If it were
    // dropped together with one of them, a part of it could survive on some replica and break its atomicity.
    if (command.write && this.current.route === null)
      for (const slot of slots) this.cluster.uncommitted.markDoubtful(slot);
    for (const slot of slots) if (this.checks.mustWait(client, argv, slot)) return true;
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
