/**
 * Chooses the quorums of the command that `router` is routing, and makes its quorum read.
 *
 * A command reads its keys from R replicas before it runs if this node may have missed a write to them, or if its
 * client asks for that. DGET, DSET and DDEL may give their own R, W and timeout.
 */

import { ReplyError } from '../../base/errors.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { ReadOptions } from '../../cluster/replication/read-coordinator.ts';
import { optionLength } from '../../commands/core/args.ts';
import type { Command } from '../../commands/core/table.ts';
import type { Client } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { CurrentCommand } from '../commit/current-command.ts';
import { isForwarded } from '../execution/internal-client.ts';
import type { Runner } from '../execution/runner.ts';
import { readWithRetries } from './retried-read.ts';

type RunnerView = Pick<Runner, 'server' | 'keys' | 'store' | 'table' | 'suspend' | 'retry' | 'failWaiting' | 'dbOf'>;

/** A forwarded write needs this many copies, so that it survives the failure of the node that ran it. */
const FORWARDED_WRITE_COPIES = 2;
/** The index of the key among the arguments of DGET, DSET and DDEL. */
const QUORUM_KEY_POSITION = 1;

export class CommandQuorums {
  /** `freshened` counts the commands that needed a quorum read first. */
  readonly stats = { freshened: 0 };
  private readonly runner: RunnerView;
  private readonly cluster: Cluster;
  private readonly current: CurrentCommand;

  constructor(runner: RunnerView, cluster: Cluster, current: CurrentCommand) {
    this.runner = runner;
    this.cluster = cluster;
    this.current = current;
  }

  /**
   * Applies the options `R n`, `W n` and `TIMEOUT ms` of DGET, DSET or DDEL, which begin at argument `from`.
   * @returns False if the command was suspended in order to read its key from R replicas first.
   */
  applyQuorumOptions(client: Client, argv: Argv, from: number, hasQuorumRead: boolean): boolean {
    let readQuorum = 0;
    let writeQuorum = 0;
    let timeoutMs = 0;
    for (let i = from; i + 1 < argv.argc; i += optionLength(argv, i)) {
      if (argv.is(i, 'R')) readQuorum = argv.int(i + 1);
      else if (argv.is(i, 'W')) writeQuorum = argv.int(i + 1);
      else if (argv.is(i, 'TIMEOUT')) timeoutMs = argv.int(i + 1);
    }
    if (writeQuorum > 0) this.applyWriteQuorum(client, writeQuorum);
    this.current.timeoutMs = timeoutMs;
    if (readQuorum > 0) {
      this.current.isCompared = false;
      if (!hasQuorumRead) {
        const min = Math.max(readQuorum, this.current.routes.readMin());
        this.quorumReadThenRetry(client, argv, [QUORUM_KEY_POSITION], { r: readQuorum, min, timeoutMs });
        return false;
      }
    }
    return true;
  }

  /** Chooses the replica set for a write whose client has given its own W. */
  private applyWriteQuorum(client: Client, writeQuorum: number): void {
    const { partition, routes } = this.current;
    const requested = Math.min(writeQuorum, this.cluster.ring.homes(partition).length);
    const wanted = isForwarded(client) ? Math.max(FORWARDED_WRITE_COPIES, requested) : requested;
    // The client's W never lowers a configured minimum of copies. Without such a minimum, fallback nodes count too.
    const min = Math.max(requested, routes.writeMin());
    const mayUseFallbacks = routes.writeMin() === 1;
    this.current.replicaSet = routes.writeSet(partition, wanted, min, false, mayUseFallbacks);
  }

  /** Suspends the command, reads its keys from R replicas, and then runs the command again. */
  quorumReadThenRetry(
    client: Client,
    argv: Argv,
    positions: readonly number[],
    options = this.usualReadOptions(),
  ): void {
    const { runner } = this;
    const places = new Map<string, KeyPlace>();
    for (const i of positions) {
      const db = runner.dbOf(argv, i);
      const key = argv.str(i);
      places.set(`${db.index}:${key}`, runner.store.placeOf(db, key));
    }
    const ticket = runner.suspend(client, argv, 'quorum_read');
    const command = runner.table.resolve(argv)!;
    // Whether a `DSET` is blind depends on its options.
    const isBlind = command.quorumAt === undefined ? command.spec.blind === true : !command.restsOnState(argv);
    this.quorumRead(command, [...places.values()], options, isBlind).then(
      () => {
        client.routing.hasQuorumRead = true;
        runner.retry(ticket);
      },
      (error) =>
        runner.failWaiting(ticket, error instanceof ReplyError ? error : new ReplyError(`ERR ${String(error)}`)),
    );
  }

  /**
   * Reads keys from R replicas for a command. A script or transaction waits for replicas that may only be slow, unless
   * a minimum of copies is configured; then the read fails at once.
   */
  async quorumRead(
    command: Command,
    places: readonly KeyPlace[],
    options: ReadOptions,
    isBlind = command.spec.blind === true,
  ): Promise<void> {
    const { cluster, runner } = this;
    this.stats.freshened++;
    const read = (place: KeyPlace) =>
      command.usesAnyKey && options.min === 1
        ? readWithRetries(cluster, place, runner.keys.partitionOf(place.slot), options)
        : cluster.reads.read(place, options);
    const reads = places.map(read);
    // A blind write, which does not depend on the old value, is accepted even if no home replica is reachable.
    const all = isBlind && options.min === 1 ? Promise.allSettled(reads) : Promise.all(reads);
    const { delays } = runner.server;
    const since = delays.now();
    try {
      await all;
    } finally {
      delays.waited(delays.replicas, since);
    }
  }

  usualReadOptions(): ReadOptions {
    return { r: this.cluster.options.r, min: this.current.routes.readMin(), timeoutMs: 0 };
  }
}
