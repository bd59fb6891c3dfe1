/**
 * Takes back commands that have run on this node, and runs them again. `replica-acks.ts` decides which commands these
 * are. There are three steps:
 *
 * 1. The command's reply is *retracted*, which means that a placeholder takes its place before it is sent. So are the
 *    replies of the commands that depend on it (`dependents.ts`).
 * 2. If one of these commands has written, their keys are blocked, the replicas' newer state is merged, and the writes
 *    are rolled back (`command-undo.ts`).
 * 3. The commands run again in their original order (`reruns.ts`), and fill the placeholders. A command whose write was
 *    dropped does not run again, because another node may have that write.
 */

import { assert } from '../../base/assert.ts';
import { errorBytes, NO_HOMES_TO_READ, READ_ONLY_DISK, TOO_MANY_RERUNS } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { nameOf } from '../../cluster/leases/lock-table.ts';
import type { QuorumBatch, Refusal } from '../../cluster/quorum/quorum-batch.ts';
import type { Delta } from '../../cluster/replication/delta.ts';
import { UNDONE, UNSURE } from '../../cluster/replication/reply-cache.ts';
import type { ReplyPlaceholder } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import { isInternal, type Sink } from '../execution/internal-client.ts';
import type { Runner } from '../execution/runner.ts';
import { DROPPED, MAY_BE_DONE, OVERTAKEN } from '../forwarding/forward-frame.ts';
import type { ReceiverOrder } from '../forwarding/receiver-order.ts';
import type { CommandUndo, Retracted } from './command-undo.ts';
import { Dependents } from './dependents.ts';
import { LaterCommands } from './later-commands.ts';
import {
  argumentsOf,
  FAILED,
  holdsJournal,
  IN_DOUBT,
  isRetractable,
  isWrite,
  type Operation,
  type Operations,
  REPLICA_READ,
  RERUN,
  RETRACTED,
  transition,
} from './operations.ts';
import { byOrder, OperationsByKey } from './operations-by-key.ts';
import { Reruns } from './reruns.ts';

type RunnerView = Pick<Runner, 'server' | 'store' | 'log' | 'table' | 'output' | 'internalClients'>;

type ClusterView = Pick<
  Cluster,
  | 'options'
  | 'replicator'
  | 'uncommitted'
  | 'reads'
  | 'fetcher'
  | 'stateTransfer'
  | 'groups'
  | 'sleep'
  | 'flushWrites'
  | 'replyCache'
  | 'readLease'
>;

/** A command is rerun at most this many times. After that its client gets `-TRYAGAIN`, or `-MISCONF` from full disks. */
const MAX_RERUNS = 8;
/** The longest time that keys stay blocked after a rollback while the journal is fsynced, in ms. */
const SYNC_MS = 2000;
/** The value of `InternalClient.frame` if no replication frame carries the command's reply. */
const NO_FRAME = -1;

const TRY_AGAIN = errorBytes(TOO_MANY_RERUNS);
const NO_ROOM = errorBytes(READ_ONLY_DISK);
const NO_REPLICAS_TO_READ = errorBytes(NO_HOMES_TO_READ);

/** Retracted commands that are rolled back together, once the replicas have responded to all writes to their keys. */
interface UndoBatch {
  readonly runs: Retracted[];
  /** The commands' keys by name. `peer` is a replica that has refused a write to the key, or null if none has. */
  readonly keys: Map<string, { place: KeyPlace; peer: Peer | null }>;
  /** Resolves when the writes have been rolled back in memory. */
  undone: Promise<unknown>;
  /** Resolves when the rollback is also on disk, or has waited `SYNC_MS` for that. The keys are blocked until then. */
  done: Promise<void>;
}

export class Rollbacks {
  /** The replies of the commands that are running again. */
  readonly unanswered = new Set<ReplyPlaceholder>();
  /**
   * Counters of retracted commands. `reruns` counts the attempts to run a command again. `inDoubt` counts the commands
   * of this node's own clients that could not run again, because another node may have their dropped writes.
   */
  readonly stats = { reruns: 0, inDoubt: 0 };
  private readonly receiverOrder: ReceiverOrder;
  private readonly runner: RunnerView;
  private readonly cluster: ClusterView;
  private readonly store: Store;
  private readonly operations: Operations;
  private readonly commandUndo: CommandUndo;
  /** The rollbacks that are in progress, by the name of each key that they cover. */
  private readonly undoBatches = new Map<string, UndoBatch>();
  private readonly byKey = new OperationsByKey((quorumBatch, op) => this.placesOf(quorumBatch, op));
  readonly reruns = new Reruns();
  readonly laterCommands: LaterCommands;

  constructor(
    runner: RunnerView,
    cluster: ClusterView,
    operations: Operations,
    commandUndo: CommandUndo,
    receiverOrder: ReceiverOrder,
  ) {
    const { store } = runner;
    this.runner = runner;
    this.receiverOrder = receiverOrder;
    store.journal.setGate({
      whenDecided: () => {
        const atReplicas = this.whenDecided();
        const inLogs = cluster.groups.whenDecided();
        if (inLogs === null) return atReplicas;
        return Promise.all([atReplicas, inLogs]).then((rolledBack) => rolledBack.includes(true));
      },
    });
    this.cluster = cluster;
    this.store = store;
    this.operations = operations;
    this.commandUndo = commandUndo;
    this.laterCommands = new LaterCommands(cluster.replicator, operations);
  }

  /** True if some key is waiting for its rollback. */
  get isAnyPending(): boolean {
    return this.undoBatches.size > 0;
  }

  onQuorumBatchDone(quorumBatch: QuorumBatch): void {
    this.laterCommands.onQuorumBatchDone(quorumBatch);
    this.byKey.onQuorumBatchDone(quorumBatch);
  }

  /** Records which replica has refused a write to a key, so that the key's rollback first fetches its state. */
  noteRefusal({ peer, db, key }: Refusal): void {
    const refused = this.undoBatches.get(`${db}:${key}`)?.keys.get(`${db}:${key}`);
    if (refused !== undefined) refused.peer ??= peer;
  }

  /**
   * Returns true if the operation depends on an earlier command that is being rolled back. An operation that ran before
   * all such commands is kept: replicas may have accepted it, and other nodes may have built on it.
   */
  followsRetracted(quorumBatch: QuorumBatch, op: Operation): boolean {
    const places = this.placesOf(quorumBatch, op);
    const undoBatches = new Set(places.map((place) => this.undoBatches.get(nameOf(place))));
    const retracted = [...undoBatches].flatMap((undoBatch) => undoBatch?.runs ?? []);
    const earlier = retracted.filter((run) => byOrder(run, { quorumBatch, op }) < 0);
    return new Dependents(earlier).includes(op, places);
  }

  /**
   * Implements `JournalGate.whenDecided` for keys outside of key groups. Returns null if no write can still be dropped.
   * Otherwise the promise resolves when each such write is accepted or rolled back, with true if anything was rolled
   * back.
   */
  private whenDecided(): Promise<boolean> | null {
    const { replicator, uncommitted } = this.cluster;
    const undecided = [...replicator.unansweredQuorumBatches(), replicator.openQuorumBatch];
    const last = undecided.findLast((quorumBatch) => quorumBatch?.mayDrop);
    if (last === undefined && this.undoBatchesThatMayDrop().length === 0) return null;
    const { undone } = this.commandUndo.stats;
    return uncommitted
      .whenQuorumBatchDecided(last?.n ?? 0)
      .then(() => Promise.allSettled(this.undoBatchesThatMayDrop().map((undoBatch) => undoBatch.undone)))
      .then(() => this.commandUndo.stats.undone !== undone);
  }

  /** Returns the rollbacks in progress that include a write which is dropped unless another node has accepted it. */
  private undoBatchesThatMayDrop(): UndoBatch[] {
    const undoBatches = new Set(this.undoBatches.values());
    return [...undoBatches].filter(({ runs }) => runs.some(({ op }) => holdsJournal(op)));
  }

  /** Returns the keys that an operation names in its arguments or has written, without duplicates. */
  private placesOf(quorumBatch: QuorumBatch, op: Operation): KeyPlace[] {
    const places = this.operations.placesOf(op, argumentsOf(quorumBatch, op));
    for (let change = op.changes; change !== null; change = change.next)
      places.push(this.store.placeOf(this.store.keys.databases[change.o.db], change.o.key));
    return [...new Map(places.map((place) => [nameOf(place), place])).values()];
  }

  /**
   * Retracts the unsent replies of all commands that depend on the given commands. Returns the given commands and their
   * dependents in execution order.
   * @param first Commands whose replies are already retracted.
   * @param newerState A key for which newer state has arrived. Reads that ran before it arrived are retracted as well.
   */
  retractDependents(first: readonly Retracted[], newerState: KeyPlace | null = null): Retracted[] {
    const { keys } = this.store;
    const stale: Retracted[] = [];
    const waiting = first.toSorted(byOrder).reverse();
    const dependents = new Dependents([]);
    const add = (run: Retracted) => {
      stale.push(run);
      dependents.add(run);
    };
    const used = [...first.flatMap((run) => run.places), ...(newerState === null ? [] : [newerState])];
    for (const { quorumBatch, op } of this.byKey.connectedTo(used, this.cluster.replicator.unansweredQuorumBatches())) {
      while (waiting.length > 0 && byOrder(waiting.at(-1)!, { quorumBatch, op }) < 0) add(waiting.pop()!);
      const mayBeStale =
        newerState !== null && !isWrite(op) && keys.remoteChanges.had(newerState.slot, op.remoteChangesSeen);
      if (stale.length === 0 && !mayBeStale) continue;
      const places = this.placesOf(quorumBatch, op);
      const hasMissed = mayBeStale && places.some((place) => nameOf(place) === nameOf(newerState));
      const run = hasMissed || dependents.includes(op, places) ? this.retract(quorumBatch, op) : null;
      if (run !== null) add(run);
    }
    return stale.concat(waiting.reverse());
  }

  /**
   * Reruns retracted commands in their original order. If one of them has written, or uses a key that is being rolled
   * back, the rollback comes first.
   */
  rerun(runs: readonly Retracted[], mustRead: boolean): void {
    if (runs.some(({ op, places }) => isWrite(op) || places.some((place) => this.undoBatches.has(nameOf(place)))))
      this.scheduleUndo(runs);
    else for (const { op, placeholder, argv } of runs) this.runAgain(op, placeholder, argv, mustRead);
  }

  /**
   * Adds retracted commands to an undo batch, and blocks their keys until the rollback is complete. The commands join
   * an existing batch if it covers one of their keys.
   */
  scheduleUndo(runs: readonly Retracted[]): void {
    const places = runs.flatMap((run) => run.places);
    const existing = places
      .map((place) => this.undoBatches.get(nameOf(place)))
      .find((undoBatch) => undoBatch !== undefined);
    const undoBatch = existing ?? this.beginUndoBatch();
    for (const run of runs) undoBatch.runs.push(run);
    for (const place of places) {
      const name = nameOf(place);
      if (undoBatch.keys.has(name)) continue;
      undoBatch.keys.set(name, { place, peer: null });
      this.undoBatches.getOrInsert(name, undoBatch);
      this.cluster.uncommitted.holdUntilUndone(place.slot, undoBatch.done);
    }
  }

  private beginUndoBatch(): UndoBatch {
    const { journal } = this.store;
    const undone = Promise.resolve().then(() => this.undoAndRun(undoBatch));
    // After an erasure the keys stay blocked until the journal is fsynced. The journal reports disk errors itself.
    const sync = () => journal.flush().then(() => journal.sync(true).catch(() => {}));
    const done = undone.then(
      (hasErased) => (hasErased ? Promise.race([sync(), this.cluster.sleep(SYNC_MS)]) : undefined),
      (error) => {
        this.closeUndoBatch(undoBatch);
        for (const run of undoBatch.runs) {
          this.store.keys.undoLog.forget(run.op.changes);
          // The write stays on this node, so its outcome is unknown. Its client must not wait for a rerun.
          if (run.op.state !== RETRACTED) continue;
          if (isWrite(run.op)) this.replyInDoubt(run);
          else this.fail(run.op, run.placeholder, NO_REPLICAS_TO_READ);
        }
        this.runner.log.error(
          { error: String(error) },
          'could not roll back a write that replicas refused; check the log for disk errors',
        );
      },
    );
    const undoBatch: UndoBatch = { runs: [], keys: new Map(), undone, done };
    return undoBatch;
  }

  /** Closes an undo batch to further commands. Writes to its keys that are refused from now on start a new batch. */
  private closeUndoBatch(undoBatch: UndoBatch): void {
    for (const name of undoBatch.keys.keys())
      if (this.undoBatches.get(name) === undoBatch) this.undoBatches.delete(name);
  }

  /**
   * Carries out an undo batch. Waits for the outstanding responses on its keys, merges the state of the replicas that
   * refused, rolls the writes back and reruns the commands. Resolves with true if any write was erased or dropped.
   */
  private async undoAndRun(undoBatch: UndoBatch): Promise<boolean> {
    const { cluster, store } = this;
    const { keys } = store;
    cluster.flushWrites();
    for (const { place } of undoBatch.keys.values()) await cluster.uncommitted.whenAnswered(place.slot);
    const asked = [...undoBatch.keys.values()];
    const deltas = await Promise.all(asked.map(({ peer, place }) => peer && this.fetchDelta(peer, place)));
    const places = () => [...undoBatch.keys.values()].map(({ place }) => place);
    while (places().some(({ db, key, slot }) => !keys.isResident(db, key, slot))) await store.keyCache.load(places());
    cluster.flushWrites();
    for (const [index, { peer, place }] of asked.entries()) {
      const theirs = deltas[index];
      if (theirs !== null && cluster.fetcher.merge(place, theirs).isBehind) cluster.stateTransfer.send(peer!, place);
    }
    this.closeUndoBatch(undoBatch);
    const runs = this.retractDependents(undoBatch.runs);
    assert(
      runs.every(({ op }) => op.state === RETRACTED),
      'a command is rolled back only after its reply is retracted',
    );
    // A replica may have a write that is taken back here, and another node may yet acknowledge it.
    if (!breaks.keepsLeaseAfterRollback) cluster.readLease.forget();
    const { hasErased, dropped } = this.commandUndo.undoAll(runs);
    this.resumeAfterUndo(runs, dropped);
    return hasErased;
  }

  /**
   * Reruns the commands that were rolled back, except those whose writes were dropped. A command of this node's own
   * client fails instead if a later write of that client was dropped, because that write may still take effect.
   */
  private resumeAfterUndo(runs: readonly Retracted[], dropped: ReadonlySet<Retracted>): void {
    // Reply to the dropped commands first, so that their connections' earlier commands are not rerun after them.
    for (const run of dropped) this.replyInDoubt(run);
    const lastDropped = new Map(runs.filter((run) => dropped.has(run)).map((run) => [run.op.client, run]));
    const isOvertaken = (run: Retracted) => run.op.tag === 0 && byOrder(run, lastDropped.get(run.op.client) ?? run) < 0;
    for (const run of runs) {
      if (dropped.has(run)) continue;
      // Only a forwarded write of a session has been recorded as begun.
      const { stamp, tag, recordedReply } = run.op;
      if (recordedReply !== null && tag !== 0)
        this.cluster.replyCache.record(stamp!.tag, stamp!.serial, stamp!.sequence, UNDONE, UNSURE);
      if (isOvertaken(run)) this.fail(run.op, run.placeholder, OVERTAKEN);
      else if (run.op.reruns >= MAX_RERUNS && run.quorumBatch.skippedBy !== null)
        this.fail(run.op, run.placeholder, NO_ROOM);
      else this.runAgain(run.op, run.placeholder, run.argv, true);
    }
  }

  /**
   * Replies to a command whose write was dropped here but may survive on another node. A client of this node gets `it
   * may have run`. A node that forwarded the command gets `DROPPED`, and finds out the outcome by fencing.
   */
  private replyInDoubt({ op, placeholder }: Retracted): void {
    const { tag, client } = op;
    assert(isWrite(op), 'only a write can be dropped');
    transition(op, IN_DOUBT);
    this.runner.log.debug({ tag }, 'dropped an uncommitted write that another node may have accepted');
    if (tag === 0) this.stats.inDoubt++;
    else if (isInternal(client) && client.connectionId > 0)
      this.receiverOrder.refuseTurn(tag, client.connectionId, client.turn, this.runner.server.sla.tickBeganAt);
    this.runner.output.fill(placeholder, tag === 0 ? MAY_BE_DONE : DROPPED);
  }

  private fail(op: Operation, placeholder: ReplyPlaceholder, error: Buffer): void {
    transition(op, FAILED);
    this.runner.output.fill(placeholder, error);
  }

  /**
   * Fetches the state that a refusing replica has and this node lacks. It is merged before the rollback, so that the
   * rollback does not restore values that the replica has seen removed. Returns null if the replica can't be reached.
   */
  private async fetchDelta(peer: Peer, place: KeyPlace): Promise<Delta | null> {
    const { reads, fetcher, options } = this.cluster;
    try {
      return await fetcher.fetchDelta(peer, place, { settling: true });
    } catch {
      // The replica is unreachable. Other replicas may have the same state, so try a quorum read.
      await reads.read(place, { r: options.r, min: 1, timeoutMs: 0 }).catch(() => {});
      return null;
    }
  }

  /**
   * Cancels an operation's reply, and returns what is needed to undo and rerun its command. Returns null if the reply
   * has already been sent, or if the operation is not retractable.
   */
  retract(quorumBatch: QuorumBatch, op: Operation): Retracted | null {
    if (!isRetractable(op)) return null;
    transition(op, RETRACTED);
    const placeholder = this.replaceReply(quorumBatch, op);
    if (placeholder === null) return null;
    const places = this.placesOf(quorumBatch, op);
    // Work on a copy, because the table's entries are pooled. The copy takes over the undo records, so that nothing
    // else can undo or free them.
    const run = { ...op };
    op.changes = null;
    const argv = argumentsOf(quorumBatch, op);
    if (this.runner.table.resolve(argv)?.usesAnyKey) this.laterCommands.watch(op, placeholder);
    return { quorumBatch, op: run, argv, placeholder, places };
  }

  /** Replaces an operation's reply with a placeholder for the caller to fill. Returns null if the reply was sent. */
  replaceReply(quorumBatch: QuorumBatch, op: Operation): ReplyPlaceholder | null {
    if (op.lateReply !== null) return op.lateReply.replace(this.runner.output, this.runner.internalClients);
    const placeholder = this.runner.output.patch(quorumBatch, op.client, op.start, op.end);
    if (placeholder === null) return null;
    placeholder.replaces = isWrite(op) ? 'write' : 'read';
    placeholder.stamp = op.stamp;
    // The forwarding node must get the new reply in a message, whatever was piggybacked or sent early before.
    if (isInternal(op.client)) {
      op.client.frame = NO_FRAME;
      op.client.hasRepliedEarly = false;
    }
    return placeholder;
  }

  /**
   * Runs a retracted command again, and puts the new reply into the placeholder.
   * @param mustRead True if the command's keys must first be read from a quorum of replicas.
   */
  private runAgain(op: Operation, placeholder: ReplyPlaceholder, argv: Argv, mustRead: boolean): void {
    this.stats.reruns++;
    if (op.reruns >= MAX_RERUNS) {
      this.fail(op, placeholder, TRY_AGAIN);
      return;
    }
    transition(op, RERUN);
    const client = this.runner.internalClients.acquire(op.db, op.resp, op.kind !== REPLICA_READ);
    this.unanswered.add(placeholder);
    const fill: Sink = (buf, start, end) => {
      this.unanswered.delete(placeholder);
      this.runner.output.fill(placeholder, Buffer.from(buf.subarray(start, end)));
    };
    client.sink = fill;
    client.isTool = op.client.isTool;
    client.wantsWholeCluster = op.client.wantsWholeCluster;
    client.isUnreported = true;
    client.routing.readsAtCoordinator = op.kind === REPLICA_READ;
    client.routing.needsQuorumRead = mustRead;
    client.setName(op.tag, op.number);
    client.stamp = op.stamp;
    client.routing.written = op.client.routing.written;
    if (isInternal(op.client)) client.inheritFrom(op.client);
    else if (op.kind === REPLICA_READ) client.inOrderOf = op.client;
    client.replyPlaceholder = isInternal(op.client) ? op.client.replyPlaceholder : placeholder;
    if (op.subscribed !== null) client.keepProgress().inheritSubscriptions(op.subscribed);
    client.order = op.order;
    client.reruns = op.reruns + 1;
    // Two cases skip the queue of reruns. A command that was rerun before already has its turn, and a replica read is
    // sent to the coordinator.
    if (op.reruns > 0 || op.kind === REPLICA_READ) this.runner.internalClients.run(client, argv);
    else {
      const slots = this.operations.placesOf(op, argv).map((place) => place.slot);
      this.reruns.add(slots, (onFinished) => {
        client.sink = (buf, start, end) => {
          fill(buf, start, end);
          onFinished();
        };
        this.runner.internalClients.run(client, argv);
      });
    }
  }
}
