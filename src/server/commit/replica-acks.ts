/**
 * Acts on the replicas' responses to the commands that have run on this node: it releases each reply, replaces it with
 * an error, or rolls the command back and runs it again.
 *
 * This is optimistic concurrency control. A command runs locally first, and its reply waits for a *quorum batch*, the
 * replicated reads and writes of one tick. To *retract* a reply is to cancel it before it is sent. The outcomes are:
 *
 * - Enough replicas acknowledge the batch. The replies are sent (`Output.releaseReady`).
 * - Too few replicas are reachable. The client gets an error instead of the reply.
 * - A replica has newer state than a read has seen. This node merges that state and retracts the reply. The read and
 *   the commands that depend on it (`dependents.ts`) are rolled back and run again in their order.
 * - Too many replicas refuse a conditional write, whose reply depends on the old value. This node fetches their state,
 *   and then rolls back and reruns in the same way.
 * - No replica accepts a write that was forwarded or requires a minimum number of copies. The write is dropped, because
 *   the forwarding node may have fenced it (`server/forwarding/fencing`), or the other side of a network partition may
 *   have a majority. If every replica says that its disk has not taken the write, no other node can have it. The
 *   command is then rolled back and runs again, which gives it `-MISCONF` unless it only removes data.
 *
 * Invariants: a reply that has been sent is final, so newer state that arrives later is only merged. A write that
 * enough replicas have accepted is not undone because of such state, since other nodes may have built on the write.
 * `rollbacks.ts` retracts the replies, rolls the commands back and runs them again.
 */

import { assert } from '../../base/assert.ts';
import { errorBytes, NO_HOMES_TO_READ, TOO_FEW_COPIES } from '../../base/errors.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { Context } from '../../causality/context.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { QuorumBatch, Refusal, ReplicaSet } from '../../cluster/quorum/quorum-batch.ts';
import { isTaken, quorumVerdict } from '../../cluster/quorum/write-quorum.ts';
import type { QuorumBatchOwner } from '../../cluster/replication/batch-queue.ts';
import { headOf } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { ReplicaDifference } from '../../store/write/replica-check.ts';
import type { Output } from '../execution/output.ts';
import type { Runner } from '../execution/runner.ts';
import {
  COPIED_WRITE,
  FAILED,
  isRetractable,
  isWrite,
  type Operation,
  type Operations,
  operationsOf,
  PLAIN_WRITE,
  REPLICA_READ,
  replicaSetsOf,
  transition,
  WAITING,
} from './operations.ts';
import type { Rollbacks } from './rollbacks.ts';

type RunnerView = Pick<Runner, 'store' | 'output'>;

type ClusterView = Pick<Cluster, 'replicator' | 'uncommitted' | 'reads' | 'fetcher' | 'stateTransfer' | 'flushWrites'>;

const NO_REPLICAS_TO_READ = errorBytes(NO_HOMES_TO_READ);
const NO_REPLICAS = errorBytes(TOO_FEW_COPIES);

export class ReplicaAcks implements QuorumBatchOwner {
  /** Called after a quorum batch's replies have been released to their clients. */
  private readonly onReleased: (quorumBatch: QuorumBatch) => void;
  private readonly cluster: ClusterView;
  private readonly store: Store;
  private readonly output: Output;
  private readonly operations: Operations;
  private readonly rollbacks: Rollbacks;

  constructor(
    runner: RunnerView,
    cluster: ClusterView,
    operations: Operations,
    rollbacks: Rollbacks,
    onReleased: (quorumBatch: QuorumBatch) => void,
  ) {
    const { store, output } = runner;
    this.onReleased = onReleased;
    this.cluster = cluster;
    this.store = store;
    this.output = output;
    this.operations = operations;
    this.rollbacks = rollbacks;
  }

  /**
   * Sends the pub/sub messages and notifications of a quorum batch's commands. They go out before the replies, because
   * a client that has its reply may publish the next message at once.
   */
  publishEffects(quorumBatch: QuorumBatch): void {
    for (const op of operationsOf(quorumBatch)) {
      if (op === undefined) continue;
      // A retracted command publishes its messages when it runs again.
      if (op.state === WAITING) for (const run of op.effects ?? []) run();
      op.effects = null;
    }
  }

  /** Releases the replies of a quorum batch that has enough acknowledgements, or that has stopped waiting for more. */
  onQuorumBatchDone(quorumBatch: QuorumBatch): void {
    assert(quorumBatch.isDone, 'replies are released only when their quorum batch is done');
    this.rollbacks.onQuorumBatchDone(quorumBatch);
    this.output.releaseReady();
    this.operations.recycle(quorumBatch);
    this.onReleased(quorumBatch);
  }

  /**
   * Called when a quorum batch stops waiting for replicas, which is the last chance to retract its replies. If the
   * batch has too few copies (`isShort`), the replies to its writes also wait until this node's journal has stored
   * them.
   */
  onWaitOver(quorumBatch: QuorumBatch, isShort: boolean): void {
    if (this.rollbacks.isAnyPending || (isShort && quorumBatch.mayDrop)) this.retractUnconfirmed(quorumBatch, isShort);
    if (isShort && quorumBatch.bytes > 0) this.output.awaitBatch(quorumBatch, this.store.journal.storeSoon());
  }

  /** Retracts the writes that need a second copy and have none, and the commands that depend on a retracted command. */
  private retractUnconfirmed(quorumBatch: QuorumBatch, isShort: boolean): void {
    for (const op of operationsOf(quorumBatch)) {
      if (!isRetractable(op) || op.kind === REPLICA_READ) continue;
      const lacksCopy = isShort && op.kind === COPIED_WRITE && !isTaken(quorumBatch, op.n, replicaSetsOf(op));
      const mustRetract = (lacksCopy && !breaks.standsAlone) || this.rollbacks.followsRetracted(quorumBatch, op);
      if (!mustRetract) continue;
      const run = this.rollbacks.retract(quorumBatch, op);
      if (run !== null) this.rollbacks.scheduleUndo(this.rollbacks.retractDependents([run]));
    }
  }

  private placeOf(db: number, key: string): KeyPlace {
    return this.store.placeOf(this.store.keys.databases[db], key);
  }

  /**
   * Replaces the replies of a replica set's operations with an error, because too few of its nodes have responded. A
   * read that the replicas have confirmed stays valid, even if they fail before they have stored the rest of its frame.
   */
  onTooFewCopies(quorumBatch: QuorumBatch, replicaSet: ReplicaSet): boolean {
    const areReadsConfirmed = !quorumBatch.missedSets?.includes(replicaSet);
    let hasFailed = false;
    for (const op of operationsOf(quorumBatch)) {
      if (op?.state !== WAITING || (op.end <= op.start && op.lateReply === null)) continue;
      if (op.replicaSet !== replicaSet && !op.replicaSets?.includes(replicaSet)) continue;
      if (areReadsConfirmed && !isWrite(op)) continue;
      const placeholder = this.rollbacks.replaceReply(quorumBatch, op);
      transition(op, FAILED);
      hasFailed = true;
      if (placeholder !== null) this.output.fill(placeholder, isWrite(op) ? NO_REPLICAS : NO_REPLICAS_TO_READ);
    }
    return hasFailed;
  }

  /**
   * Handles a replica's report that its version of a key differs from this node's. Performs read repair in both
   * directions, and reruns the reads that may have returned stale data.
   * @param quorumBatch Null if the batch's replies have already been sent.
   * @param theirs The replica's state of the key, or only its context if the key is large.
   */
  onReplicaDiffers(
    peer: Peer,
    quorumBatch: QuorumBatch | null,
    opNumber: number,
    dbIndex: number,
    key: string,
    theirs: ReplicaDifference,
  ): void {
    const { cluster } = this;
    const db = this.store.keys.databases[dbIndex];
    if (db === undefined) return;
    const place = this.store.placeOf(db, key);
    const op = quorumBatch === null ? undefined : operationsOf(quorumBatch)[opNumber];
    const isRead = op !== undefined && !isWrite(op);
    // A state can't be merged into a partial key, but its context shows whether the replica is only behind.
    if (!(theirs instanceof Context) && this.store.keys.partialKeys.at(place) !== null) theirs = theirs.context;
    const isKnown = this.store.keys.isKnown(db, key, place.slot);
    if (!isKnown || (theirs instanceof Context && !this.covers(place, theirs))) {
      // The replica may have newer state that can't be merged now: it sent only a context, or the key is not in memory
      // here. Fetch the state in the background. A write stays committed, and a read is checked again.
      cluster.reads.catchUp(peer, place).catch(() => {});
      if (isRead && !breaks.repliesDespiteNewerState) this.recheckRead(quorumBatch!, op, place);
      return;
    }
    // Seal the current tick's quorum batch, so that its commands can be retracted with the earlier ones.
    cluster.flushWrites();
    if (isRead && cluster.uncommitted.isOpen(place.slot)) {
      // A replica that was asked late (`Replicator.hedge`) may differ only by this node's own later writes. The read is
      // then still valid.
      const hasChanged = this.store.keys.remoteChanges.had(place.slot, op.remoteChangesSeen);
      if (!hasChanged && this.covers(place, theirs)) return;
      // The local state may still be rolled back, so the replica's state must not be merged into it yet.
      if (!breaks.repliesDespiteNewerState) this.recheckRead(quorumBatch!, op, place);
      return;
    }
    const isBehind = theirs instanceof Context || cluster.fetcher.merge(place, theirs).isBehind;
    if (isBehind) cluster.stateTransfer.send(peer, place);
    if (op?.state !== WAITING || breaks.repliesDespiteNewerState) return;
    // A write is not rerun. A replica with conflicting state would have refused it, so this replica has accepted it,
    // and other nodes may have built on it since.
    if (isWrite(op)) return;
    // Check for any remote change since the read ran, because the newer state may also have arrived by another path.
    if (!this.store.keys.remoteChanges.had(place.slot, op.remoteChangesSeen)) return;
    this.rollbacks.rerun(this.rollbacks.retractDependents([], place), false);
  }

  /** Returns true if this node's context for the key includes every write that the replica has seen. */
  private covers(place: KeyPlace, theirs: ReplicaDifference): boolean {
    const seen = theirs instanceof Context ? theirs : theirs.context;
    return headOf(this.store.keys, place)?.context().covers(seen) ?? seen.size === 0;
  }

  /**
   * Handles a replica's report that its version of a key differs and includes uncommitted writes. A read is checked
   * again. After a write, this node only sends its own state: the replica's writes will arrive by normal replication.
   */
  onReplicaUndecided(
    peer: Peer,
    quorumBatch: QuorumBatch | null,
    opNumber: number,
    dbIndex: number,
    key: string,
  ): void {
    const op = quorumBatch === null ? undefined : operationsOf(quorumBatch)[opNumber];
    if (op === undefined || isWrite(op)) this.cluster.stateTransfer.send(peer, this.placeOf(dbIndex, key));
    else if (!breaks.repliesDespiteNewerState) this.recheckRead(quorumBatch!, op, this.placeOf(dbIndex, key));
  }

  /**
   * Handles a read that may have returned stale data. The read runs again, unless the replicas accept a later
   * conditional write to the same key. Their acceptance proves that they had nothing newer, and that write must not be
   * undone because other nodes may build on it.
   */
  private recheckRead(quorumBatch: QuorumBatch, op: Operation, place: KeyPlace): void {
    const { replicator, uncommitted } = this.cluster;
    if (op.state !== WAITING) return;
    if (op.kind === REPLICA_READ || !uncommitted.isOpen(place.slot)) {
      this.readAgain(quorumBatch, op);
      return;
    }
    this.cluster.flushWrites();
    replicator.decideAfterAnswers(quorumBatch, () => {
      if (op.state === WAITING && !this.isConfirmed(quorumBatch, op, place)) this.readAgain(quorumBatch, op);
    });
  }

  /**
   * Returns true if a later write proves that a read was up to date: the replicas have accepted the next conditional
   * write to the key, and no other node changed the key's slot between the read and that write.
   */
  private isConfirmed(quorumBatch: QuorumBatch, read: Operation, { db, key, slot }: KeyPlace): boolean {
    for (const candidate of this.cluster.replicator.unansweredQuorumBatches())
      for (const op of operationsOf(candidate)) {
        if (op === undefined || op.kind === PLAIN_WRITE) continue;
        const isAfterRead = candidate.n > quorumBatch.n || (candidate.n === quorumBatch.n && op.n > read.n);
        if (!isAfterRead) continue;
        let change = op.changes;
        while (change !== null && (change.o.key !== key || change.o.db !== db.index)) change = change.next;
        if (change === null) continue;
        return (
          quorumVerdict(candidate, op.n, replicaSetsOf(op)) === true &&
          !this.store.keys.remoteChanges.had(slot, read.remoteChangesSeen, op.remoteChangesSeen)
        );
      }
    return false;
  }

  /**
   * Retracts a stale read and runs it again. The commands that depend on the read run again too. The second run then
   * does not see its connection's later writes, and the connection's later reads do not show an older state.
   */
  private readAgain(quorumBatch: QuorumBatch, op: Operation): void {
    const run = this.rollbacks.retract(quorumBatch, op);
    if (run !== null) this.rollbacks.rerun(this.rollbacks.retractDependents([run]), true);
  }

  /** Returns an operation's replica sets, or null if the operation no longer waits for replicas. */
  replicaSetsOf(quorumBatch: QuorumBatch, opNumber: number): readonly ReplicaSet[] | null {
    const op = operationsOf(quorumBatch)[opNumber];
    return op?.state === WAITING ? replicaSetsOf(op) : null;
  }

  /**
   * Handles a conditional write that too many replicas have refused. The write is retracted now. It is rolled back and
   * run again after the refusing replica's state has been fetched.
   */
  onWriteRefused(quorumBatch: QuorumBatch, refusal: Refusal): void {
    const op = operationsOf(quorumBatch)[refusal.op];
    const run = this.rollbacks.retract(quorumBatch, op);
    if (run !== null) this.rollbacks.scheduleUndo(this.rollbacks.retractDependents([run]));
    this.rollbacks.noteRefusal(refusal);
  }
}
