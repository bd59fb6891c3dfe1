/**
 * The steps that the routing of one key (`router`) and of several keys (`many-keys`) share: the facts about a key, the
 * reasons to wait or to refuse, and the admission of a command that runs on this node.
 */

import { assert } from '../../base/assert.ts';
import { NO_HOMES_TO_READ, NO_HOMES_TO_WRITE, READ_ONLY_DISK } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { lacksHomes, lacksRoom, type Route, type Routes } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import { needsMajority } from '../../commands/keys/read-parts.ts';
import type { Client } from '../../connection/client.ts';
import type { WaitReason } from '../../connection/wait-reasons.ts';
import type { Argv } from '../../resp/argv.ts';
import { standingOf } from '../../services/failover/standing.ts';
import type { CurrentCommand } from '../commit/current-command.ts';
import type { Reruns } from '../commit/reruns.ts';
import { isForwarded, isPinned, isRerun } from '../execution/internal-client.ts';
import type { Outcome, Runner } from '../execution/runner.ts';
import { MAX_HELD_MS } from '../execution/waiter-turns.ts';
import type { ForwardReceiver } from '../forwarding/receiver.ts';
import type { MultiKeyLeases } from './multi-key-leases.ts';
import * as placement from './placement.ts';

type RunnerView = Pick<Runner, 'clock' | 'keys' | 'refuseNow' | 'retry' | 'sessions' | 'store' | 'suspend' | 'timers'>;

/**
 * The most bytes that the writes of one tick add to a frame. Commands that have waited continue together, and short
 * ones such as COPY can write much.
 */
const TICK_BYTES = tunable('tick-written-bytes', 4 * 1024 * 1024, 256);

interface Deps {
  current: CurrentCommand;
  reruns: Reruns;
  multiKeyLeases: MultiKeyLeases;
  forwardReceiver: ForwardReceiver;
}

export class KeyChecks {
  /** Counters of commands that ran here as coordinator (`local`), and as a replica (`replicaReads`). */
  readonly stats = { local: 0, replicaReads: 0 };
  private readonly runner: RunnerView;
  private readonly cluster: Cluster;
  private readonly current: CurrentCommand;
  private readonly reruns: Reruns;
  private readonly multiKeyLeases: MultiKeyLeases;
  private readonly forwardReceiver: ForwardReceiver;

  constructor(runner: RunnerView, cluster: Cluster, deps: Deps) {
    this.runner = runner;
    this.cluster = cluster;
    this.current = deps.current;
    this.reruns = deps.reruns;
    this.multiKeyLeases = deps.multiKeyLeases;
    this.forwardReceiver = deps.forwardReceiver;
  }

  /** Records the partition that a connection writes to, so that a later WAIT knows which replicas to check. */
  noteWrite({ routing }: Client, command: Command, partition: number): void {
    const { written } = routing;
    if (command.mayWake && written !== null) routing.pushedAt = this.runner.keys.scope.now;
    written?.add(partition, this.runner.keys.partitions, this.runner.clock);
    if (written !== null && command.internal) written.isScripted = true;
  }

  /**
   * Suspends the command and returns true if its slot has a write that will probably be rolled back, or that is being
   * rerun. No command may build on such a write. Even a plain overwrite waits, because the rerun would otherwise be
   * applied after it.
   */
  mustWait(client: Client, argv: Argv, slot: number): boolean {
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
  clientFacts(client: Client, hasQuorumRead: boolean): number {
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
  keyFacts(client: Client, slot: number, route: Route, takesReplica: boolean): number {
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
  routesFor({ stamp }: Client, command: Command, argv: Argv, positions: number | readonly number[]): Routes {
    const { majorityKeys, sessionRoutes } = this.cluster;
    if (command.isReadPart && needsMajority(argv)) return majorityKeys.strict;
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
  waitForNote(client: Client, argv: Argv): boolean {
    if (this.current.routes !== this.cluster.sessionRoutes) return false;
    this.runner.sessions.leaveNote(client, argv);
    return true;
  }

  /**
   * Suspends a write and returns true if the partition's previous coordinator may still be writing to the partition.
   */
  waitForRelease(client: Client, argv: Argv, partition: number): boolean {
    const { readiness, handover } = this.cluster;
    if (!readiness.awaitsHandover(partition)) return false;
    handover.whenReleased(partition, this.suspend(client, argv, 'handover'));
    return true;
  }

  /** Refuses the command and returns true if too few home replicas are healthy for the configured minimum of copies. */
  refuseBelowMinimum(client: Client, { write }: Command, route: Route): boolean {
    if (!lacksHomes(route, write ? route.write : route.read)) return false;
    // The fault may lie with this node's own links. Its peers are then about to choose another coordinator.
    const mayBeAtFault = () =>
      this.cluster.deadLinks.hasAny || standingOf(this.cluster, this.runner.clock.monotonic()) === 'cut-off';
    if (isForwarded(client) && mayBeAtFault() && this.forwardReceiver.returnIfFirstRun(client)) return true;
    this.runner.refuseNow(client, write ? NO_HOMES_TO_WRITE : NO_HOMES_TO_READ);
    return true;
  }

  /** Notes whether full disks at the route's replicas leave a write too few copies. `admitHere` acts on that. */
  checkRoom(client: Client, route: Route): void {
    this.current.lacksRoom ||= lacksRoom(this.current.replicaSet ?? route.write, isForwarded(client));
  }

  admitAsReplica(client: Client, command: Command): 'run' {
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
    const { readiness, ring, self, uncommitted } = this.cluster;
    // Only the lead knows whether a waiter has yet to take what the connection has pushed.
    if (ring.hasLead && this.runner.keys.scope.now - client.routing.pushedAt < MAX_HELD_MS) return false;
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
  admitHere(client: Client, command: Command, argv: Argv, followsUncommitted: boolean): Outcome {
    if (this.current.lacksRoom && command.addsData) {
      // Without a minimum of copies, the client's own node may take the write alone.
      if (this.current.routes.writeMin() === 1 && this.forwardReceiver.returnToOrigin(client)) return 'forward';
      return this.runner.refuseNow(client, READ_ONLY_DISK);
    }
    if (command.write && (this.waitForRevocation(client, argv) || this.waitForBacklog(client, argv))) return 'wait';
    this.stats.local++;
    if (command.write) this.classifyWrite(client, command, argv, followsUncommitted);
    return 'run';
  }

  /** Suspends a write and returns true if the lead may still answer reads under a read lease that this node has granted. */
  waitForRevocation(client: Client, argv: Argv): boolean {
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
    // If a script or transaction is admitted as on a full disk, the replicas take whatever it may write there.
    const isRestricted = current.lacksRoom || this.runner.store.journal.failure !== null;
    current.addsData = command.addsData || (command.usesAnyKey && !isRestricted);
  }

  /** Returns true if an earlier read or write of a key in the slot is uncommitted, and may still have to be rerun. */
  isUndecided(slot: number): boolean {
    const { uncommitted } = this.cluster;
    return uncommitted.isOpen(slot) || uncommitted.isRead(slot);
  }
}

/** Returns true if this node coordinates the route's partition. */
export function isOwnRoute(route: Route): boolean {
  return route.coordinator === null && !route.isUnreachable;
}
