/**
 * Makes a command atomic across keys that have different coordinators. The node that runs the command first acquires a
 * lease (a lock with a time limit) on each key from the key's coordinator, the *grantor* (`cluster/leases/leases`).
 * Other commands on a leased key wait until the lease is released.
 *
 * The command is suspended until all of its keys are leased and pinned in memory. It then runs synchronously within the
 * `onReady` callback, or else the leases are released. Its writes are replicated in the current quorum batch. When the
 * replicas have acknowledged that batch, the reply is sent and the leases are released. By then the grantors have the
 * writes. A command that only reads keeps its leases in the same way, until the replicas have compared its keys.
 */

import { assert } from '../../base/assert.ts';
import { KEYS_CONTENDED, NODE_OVERLOADED, ReplyError } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { AcquireCallbacks, LeaseRequest } from '../../cluster/leases/lease-request.ts';
import type { QuorumBatch } from '../../cluster/quorum/quorum-batch.ts';
import { HANDOVER_MS } from '../../cluster/readiness/handover.ts';
import type { Route } from '../../cluster/replication/routes.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import type { LeaseAttempt } from '../../connection/waiting-command.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isInternal } from '../execution/internal-client.ts';
import { checkScriptKeys } from '../execution/key-loader.ts';
import type { Runner, Ticket } from '../execution/runner.ts';
import { releaseAfterRetry } from '../execution/write-holds.ts';

type RunnerView = Pick<
  Runner,
  'server' | 'keys' | 'store' | 'clock' | 'timers' | 'suspend' | 'retry' | 'failWaiting' | 'dbOf'
>;

type ClusterView = Pick<Cluster, 'locks' | 'leases' | 'readiness' | 'peers' | 'replicator'>;

/** A command that loses its leases, or whose grantors fail, is retried for at most this many ms. */
const LEASE_TIMEOUT_MS = 5000;
/** The most retries of a command that can't acquire its leases. */
const MAX_TRIES = 64;
/** The pause after a refused lease request or an overload, in ms. It is multiplied by the number of tries so far. */
const REFUSED_PAUSE_MS = 4;

/** A command that has run and keeps its leases until the replicas have acknowledged its quorum batch. */
interface Committed {
  quorumBatch: QuorumBatch;
  leaseRequest: LeaseRequest;
}

export class MultiKeyLeases {
  /** Counters of commands that ran with leases, and of commands that waited for a key that was leased to another. */
  readonly stats = { leaseHolders: 0, waitedForLease: 0 };
  /** The number of commands that are pausing before they repeat a refused lease request. */
  pausing = 0;
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView;
  private committed: Committed[] = [];

  constructor(runner: RunnerView, cluster: ClusterView) {
    this.runner = runner;
    this.cluster = cluster;
  }

  private get now(): number {
    return this.cluster.peers.commandTime(this.runner.clock.monotonic());
  }

  /** Returns true if the client's current command holds the leases on its keys. */
  hasKeys({ suspension: { command } }: Client): boolean {
    return command !== null && command.leases !== null;
  }

  /**
   * Suspends the command and returns true if the key in argument `i` is leased to another command. Callers skip this
   * check if no key of the slot is locked.
   */
  waitIfGranted(client: Client, { write }: Command, argv: Argv, i: number, db = this.runner.dbOf(argv, i)): boolean {
    const { runner, cluster } = this;
    const place = runner.store.placeOf(db, argv.str(i));
    if (!cluster.locks.isHeld(place, write) || breaks.servesGranted) return false;
    this.stats.waitedForLease++;
    const ticket = runner.suspend(client, argv, 'leased_key');
    const { delays } = runner.server;
    const since = delays.now();
    cluster.locks.wait(place, () => {
      delays.waited(delays.borrowing, since);
      runner.retry(ticket);
    });
    return true;
  }

  /**
   * Suspends a command, acquires leases on its keys, and then runs it again. Returns false without suspending if none
   * of the keys has a healthy coordinator on another node. The command then runs without leases, and the replicas
   * accept or reject its writes as usual. A command that keeps its keys between runs locks this node's keys anyway.
   * @param read Makes a quorum read of the given keys for this command.
   * @param readAll True if all keys need a quorum read, even those that a grantor has supplied.
   * @param onlyIfSmall True if the command is rather retried with `hasLargeKeys` than given leases on large keys.
   */
  beginAcquiring(
    client: Client,
    command: Command,
    argv: Argv,
    positions: readonly number[],
    slots: readonly number[],
    routes: readonly Route[],
    read: (places: readonly KeyPlace[]) => Promise<unknown>,
    readAll: boolean,
    onlyIfSmall: boolean,
  ): boolean {
    const { runner, cluster } = this;
    const own: KeyPlace[] = [];
    const grantedKeys = new Map<Peer, KeyPlace[]>();
    const others: KeyPlace[] = [];
    const seen: Set<string>[] = [];
    positions.forEach((i, k) => {
      const place = { db: runner.dbOf(argv, i), key: argv.str(i), slot: slots[k] };
      const names = (seen[place.db.index] ??= new Set());
      if (names.size === names.add(place.key).size) return;
      const { coordinator, isUnreachable } = routes[k];
      if (coordinator === null && !isUnreachable) own.push(place);
      else if (coordinator === null || !coordinator.isHealthy) others.push(place);
      else if (grantedKeys.has(coordinator)) grantedKeys.get(coordinator)!.push(place);
      else grantedKeys.set(coordinator, [place]);
    });
    if (grantedKeys.size === 0 && !(own.length > 0 && client.progress?.keepsKeys)) return false;
    const toRead = (unleased: readonly KeyPlace[]): readonly KeyPlace[] => {
      if (readAll) return [...own, ...others, ...[...grantedKeys.values()].flat()];
      const missed = own.filter(
        (p) => !cluster.readiness.isInSync(runner.keys.partitionOf(p.slot)) && !breaks.assumesInSync,
      );
      return [...missed, ...others, ...unleased];
    };
    const attempt = client.suspension.command?.leaseAttempt ?? { age: 0, tries: 0, began: this.now };
    const { delays } = runner.server;
    const since = delays.now();
    const needsAllGrants = cluster.readiness.expectsHandover && this.now - attempt.began < HANDOVER_MS;
    const ticket = runner.suspend(client, argv, 'leases');
    const callbacks: AcquireCallbacks = {
      onReady: (request) => {
        delays.waited(delays.borrowing, since);
        this.run(ticket, attempt, request);
      },
      onPutBack: (request) => {
        delays.waited(delays.borrowing, since);
        ticket.command.hasLargeKeys = request.isTooLarge;
        const isRefused = needsAllGrants && request.unleased.length > 0;
        if (isRefused || request.isOverloaded) this.retryAfterPause(ticket, attempt, request);
        else this.retryAcquiring(ticket, attempt, request);
      },
      onError: (error) =>
        runner.failWaiting(ticket, error instanceof ReplyError ? error : new ReplyError(`ERR ${String(error)}`)),
    };
    if (isInternal(client)) client.askedAt = runner.clock.monotonic();
    const checkLoad = (places: readonly KeyPlace[]) =>
      checkScriptKeys(runner.store, command, places, runner.store.keyCache.loadLimit, 'load limit');
    const isShared = onlyIfSmall && !command.write;
    const plan = { own, isShared, grantedKeys, age: attempt.age, needsAllGrants, onlyIfSmall, toRead, checkLoad, read };
    cluster.leases.holder.acquireKeys(plan, callbacks);
    return true;
  }

  /** Runs a command that has acquired its leases. If the command can't run now, the leases are released. */
  private run(ticket: Ticket, attempt: LeaseAttempt, request: LeaseRequest): void {
    const { client, command } = ticket;
    const { leases, replicator } = this.cluster;
    if (!leases.holder.mayRun(request)) {
      // This node has stalled, so the leases may have expired.
      leases.holder.giveBack(request);
      this.retryAcquiring(ticket, attempt, request);
      return;
    }
    if (replicator.isBacklogged) {
      // Waiting for the replicas with the leases would block the keys at their coordinators.
      request.isOverloaded = true;
      leases.holder.giveBack(request);
      this.retryAfterPause(ticket, attempt, request);
      return;
    }
    command.leases = request;
    client.routing.hasQuorumRead = true;
    this.runner.retry(ticket);
    if (command.leases === request) this.onNotRun(ticket, attempt, request);
    command.leases = null;
  }

  /**
   * Releases the leases of a command that did not run. The command may need a key from disk, may have missed its
   * deadline or lost its client, or may have discovered more keys.
   */
  private onNotRun({ client, command }: Ticket, attempt: LeaseAttempt, request: LeaseRequest): void {
    const { leases } = this.cluster;
    const { progress } = client;
    if (command.state === 'ended' || !(command.beginsAnew || progress?.keepsKeys)) {
      leases.holder.giveBack(request);
      return;
    }
    // The command starts again with more keys. It keeps its priority, and keeps the old leases until it has requested
    // the new ones. Otherwise the values could change in between, and each run could need different keys.
    attempt.age = request.age;
    command.leaseAttempt = attempt;
    const { timers } = this.runner;
    const forget = () => (command.leaseAttempt = null);
    if (!progress?.keepsKeys) {
      timers.endOfTick(() => {
        forget();
        leases.holder.giveBack(request);
      });
      return;
    }
    // The command may wait for a disk or for other nodes first. That time does not count towards its timeout.
    attempt.began = this.now;
    releaseAfterRetry(progress, timers, () => {
      forget();
      timers.endOfTick(() => leases.holder.giveBack(request));
    });
  }

  private retryAfterPause(ticket: Ticket, attempt: LeaseAttempt, request: LeaseRequest): void {
    this.pausing++;
    this.runner.timers.after(REFUSED_PAUSE_MS * (attempt.tries + 1), () => {
      this.pausing--;
      this.retryAcquiring(ticket, attempt, request);
    });
  }

  /**
   * Retries a command after a competing command got its keys first, a grantor failed or a node was overloaded. The
   * command fails when its tries or its time are used up.
   */
  private retryAcquiring(ticket: Ticket, attempt: LeaseAttempt, request: LeaseRequest): void {
    attempt.age = request.age;
    attempt.tries++;
    if (attempt.tries > MAX_TRIES || this.now - attempt.began > LEASE_TIMEOUT_MS + request.extraMs) {
      this.runner.failWaiting(ticket, request.isOverloaded ? NODE_OVERLOADED : KEYS_CONTENDED);
      return;
    }
    ticket.command.leaseAttempt = attempt;
    this.runner.retry(ticket);
    ticket.command.leaseAttempt = null;
  }

  /**
   * Releases the leases of the command that has just run: at once, or when its quorum batch is done.
   * @param quorumBatch The batch that replicates the command's writes or compares its reads, or null if none does.
   */
  onCommandRan(client: Client, quorumBatch: QuorumBatch | null): void {
    const command = client.suspension.command!;
    const leaseRequest = command.leases;
    assert(leaseRequest !== null, 'a command that ran with leases still holds them');
    command.leases = null;
    this.stats.leaseHolders++;
    if (quorumBatch === null) this.cluster.leases.holder.giveBack(leaseRequest);
    else this.committed.push({ quorumBatch, leaseRequest });
  }

  /** Releases the leases of the commands that have waited for this finished quorum batch. */
  onQuorumBatchDone(quorumBatch: QuorumBatch): void {
    if (this.committed.length === 0) return;
    const rest: Committed[] = [];
    for (const c of this.committed) {
      if (c.quorumBatch === quorumBatch) this.cluster.leases.holder.giveBackWritten(c.leaseRequest);
      else rest.push(c);
    }
    this.committed = rest;
  }
}
