/**
 * The sealed quorum batches that are not done yet, and the rules by which they finish. `replicator` fills and sends the
 * batches, records the replicas' responses, and explains the two stages *decided* and *done*.
 *
 * Invariant: batches are decided in order and done in order, and a batch is decided before it is done.
 */
import { assert } from '../../base/assert.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { ReplicaDifference } from '../../store/write/replica-check.ts';
import type { Peer } from '../bus/peers.ts';
import type { QuorumBatch, Refusal, ReplicaSet } from '../quorum/quorum-batch.ts';
import {
  countStoredCopies,
  haveAllAnswered,
  isBeingStored,
  lacksDurable,
  quorumStatus,
  quorumVerdict,
} from '../quorum/write-quorum.ts';
import type { UncommittedWrites } from './uncommitted.ts';

/** The component that holds back client replies until their quorum batch is done (`server/commit/replica-acks`). */
export interface QuorumBatchOwner {
  /** Publishes the batch's side effects that other clients can observe. Called before any of its replies is sent. */
  publishEffects(quorumBatch: QuorumBatch): void;
  /** Called when this batch and all earlier batches are done, so that their replies can be sent. */
  onQuorumBatchDone(quorumBatch: QuorumBatch): void;
  /**
   * Called just before the batch is decided, which is the last chance to retract its replies.
   * @param isShort True if a replica set has not reached its quorum.
   */
  onWaitOver(quorumBatch: QuorumBatch, isShort: boolean): void;
  /** Called when too few replicas have stored the batch's operations on this replica set. Returns true if any fails. */
  onTooFewCopies(quorumBatch: QuorumBatch, replicaSet: ReplicaSet): boolean;
  /**
   * Called when a replica reports that its state of a key differs from the coordinator's.
   * @param quorumBatch Null if the batch is already decided.
   * @param theirs The replica's state, or only its causal context if the key is large.
   */
  onReplicaDiffers(
    peer: Peer,
    quorumBatch: QuorumBatch | null,
    op: number,
    db: number,
    key: string,
    theirs: ReplicaDifference,
  ): void;
  /**
   * Called when a replica's state of a key differs, but includes writes that the replica may still undo.
   * @param quorumBatch Null if the batch is already decided.
   */
  onReplicaUndecided(peer: Peer, quorumBatch: QuorumBatch | null, op: number, db: number, key: string): void;
  /** Returns the replica sets of an operation, or null if no client waits for its reply. */
  replicaSetsOf(quorumBatch: QuorumBatch, op: number): readonly ReplicaSet[] | null;
  /**
   * Called when refusals have left a write without a quorum, so that the write must be undone. No command may run
   * before this call returns.
   */
  onWriteRefused(quorumBatch: QuorumBatch, refusal: Refusal): void;
}

interface BatchQueueEvents {
  onReplicaBehind(peer: Peer, db: number, key: string): void;
}

export class BatchQueue {
  /** The batches, oldest first. */
  readonly batches: QuorumBatch[] = [];
  /** The holder of the replies (`Replicator.setOwner`). */
  owner!: QuorumBatchOwner;
  /** The number of batches at the front of `batches` that are decided. */
  private decidedCount = 0;
  private readonly uncommitted: UncommittedWrites;
  private readonly events: BatchQueueEvents;
  private readonly stats: { degraded: number; failed: number };
  private readonly onEmpty: () => void;

  /** @param onEmpty Called when the last batch is done, before the owner is notified. */
  constructor(
    uncommitted: UncommittedWrites,
    events: BatchQueueEvents,
    stats: BatchQueue['stats'],
    onEmpty: () => void,
  ) {
    this.uncommitted = uncommitted;
    this.events = events;
    this.stats = stats;
    this.onEmpty = onEmpty;
  }

  /** Returns the batches that are not decided, oldest first. */
  undecided(): readonly QuorumBatch[] {
    return this.batches.slice(this.decidedCount);
  }

  assertIsInOrder(): void {
    const { batches, decidedCount } = this;
    for (let i = 0; i < batches.length; i++) {
      assert(batches[i].n === batches[0].n + i, 'queued quorum batches have consecutive numbers');
      assert(batches[i].isDecided === i < decidedCount, 'quorum batches are decided in order');
      assert(!batches[i].isDone, 'a quorum batch leaves the queue when it is done');
    }
  }

  /** Returns the sealed batch with this number, or null if that batch is done or not sealed yet. */
  find(batchNumber: number): QuorumBatch | null {
    if (this.batches.length > 0 && batchNumber >= this.batches[0].n)
      return this.batches[batchNumber - this.batches[0].n] ?? null;
    return null;
  }

  /** Marks as many batches as possible as decided and then as done, in order, and notifies the owner. */
  finish(): void {
    const { batches } = this;
    while (this.decidedCount < batches.length) {
      const batch = batches[this.decidedCount];
      if (!this.tryToDecide(batch)) break;
      // The owner's callbacks can re-enter this method, and may have decided the batch already.
      if (batch.isDecided) continue;
      assert(batch.refusals === null, 'a quorum batch is decided only after all its refused writes are');
      batch.isDecided = true;
      this.decidedCount++;
      this.uncommitted.markDoneUpTo(batch.n);
    }
    let done = 0;
    while (done < this.decidedCount && this.tryToFinish(batches[done])) batches[done++].isDone = true;
    if (done > 0) {
      const finished = batches.splice(0, done);
      this.decidedCount -= done;
      if (batches.length === 0) this.onEmpty();
      for (const batch of finished) if (batch.hasEffects) this.owner.publishEffects(batch);
      for (const batch of finished) this.owner.onQuorumBatchDone(batch);
    }
    this.uncommitted.notifyWatchers();
  }

  /**
   * Decides for each refused write of the batch whether it is committed or must be undone. Returns false, and changes
   * nothing, if any of them needs more responses.
   */
  private decideRefusals(batch: QuorumBatch): boolean {
    const toUndo: Refusal[] = [];
    const committed = new Set<number>();
    const seen = new Set<number>();
    for (const refusal of batch.refusals!) {
      const { op } = refusal;
      if (seen.has(op)) continue;
      seen.add(op);
      const replicaSets = this.owner.replicaSetsOf(batch, op);
      const isCommitted =
        replicaSets !== null && (breaks.repliesDespiteNewerState || quorumVerdict(batch, op, replicaSets));
      // A failed write waits for all responses, because the way to undo it depends on whether any replica has it.
      if (isCommitted === null || (!isCommitted && !haveAllAnswered(batch))) return false;
      if (isCommitted) committed.add(op);
      else if (replicaSets !== null) toUndo.push(refusal);
    }
    const refusals = batch.refusals!;
    batch.refusals = null;
    batch.refusalsByOp = new Map();
    for (const op of seen) batch.refusalsByOp.set(op, []);
    for (const refusal of refusals) batch.refusalsByOp.get(refusal.op)!.push(refusal);
    for (const refusal of refusals)
      if (committed.has(refusal.op)) this.events.onReplicaBehind(refusal.peer, refusal.db, refusal.key);
    for (const refusal of toUndo) this.owner.onWriteRefused(batch, refusal);
    return true;
  }

  /** Returns false if the batch needs more responses. Otherwise makes its pending decisions and returns true. */
  private tryToDecide(batch: QuorumBatch): boolean {
    const { replicaSets } = batch;
    let missedSets: ReplicaSet[] | null = null;
    for (let i = 0; i < replicaSets.length; i++) {
      const status = quorumStatus(batch, replicaSets[i]);
      if (status === 'waiting') return false;
      if (status === 'missed') (missedSets ??= []).push(replicaSets[i]);
    }
    if (batch.doubts?.some(({ upTo }) => !haveAllAnswered(upTo))) return false;
    if (batch.refusals !== null && !this.decideRefusals(batch)) return false;
    if (batch.doubts !== null) for (const { decide } of batch.doubts.splice(0)) decide();
    batch.missedSets = missedSets;
    this.owner.onWaitOver(batch, missedSets !== null);
    return true;
  }

  /** Returns false while replicas are still storing the batch. Otherwise settles missed quorums and returns true. */
  private tryToFinish(batch: QuorumBatch): boolean {
    // A replica that has refused one write counts for the batch's other writes, but is no copy of the refused write. So
    // after a refusal, wait for every replica that is still storing the batch.
    if (batch.refusalsByOp !== null && batch.expiredSets === null && isBeingStored(batch)) return false;
    let isShort = false;
    for (let i = 0; i < batch.replicaSets.length; i++) {
      const status = quorumStatus(batch, batch.replicaSets[i], true);
      if (status === 'waiting') return false;
      if (status === 'missed') isShort = true;
    }
    if (isShort) this.settleShort(batch);
    return true;
  }

  /**
   * Handles the replica sets that have missed their quorum with no peer left to wait for. Their operations succeed as
   * degraded if they have the minimum of copies and all required durable copies. Otherwise they fail.
   */
  private settleShort(batch: QuorumBatch): void {
    for (const replicaSet of batch.replicaSets) {
      if (quorumStatus(batch, replicaSet, true) === 'met') continue;
      this.stats.degraded++;
      const copies = countStoredCopies(batch, replicaSet);
      if (copies > 0 && copies >= replicaSet.min && !lacksDurable(batch, replicaSet)) continue;
      if (this.owner.onTooFewCopies(batch, replicaSet)) this.stats.failed++;
    }
  }
}
