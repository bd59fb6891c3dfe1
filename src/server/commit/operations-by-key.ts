/**
 * An index by key of the uncommitted operations. A rollback uses it to find the operations that share keys with a
 * refused write (`rollbacks.ts`).
 *
 * Replicas can refuse thousands of writes of a pipeline at once. Scanning all uncommitted operations for each refusal
 * would take quadratic time, so the first refusal builds the index and later refusals reuse it.
 */
import { nameOf } from '../../cluster/leases/lock-table.ts';
import type { QuorumBatch } from '../../cluster/quorum/quorum-batch.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isRetractable, type Operation, operationsOf } from './operations.ts';

/** An operation and its quorum batch. Together they give the order in which commands ran (`byOrder`). */
export interface Ordered {
  readonly quorumBatch: QuorumBatch;
  readonly op: Operation;
}

export const byOrder = (a: Ordered, b: Ordered) => a.quorumBatch.n - b.quorumBatch.n || a.op.n - b.op.n;

interface Indexed extends Ordered {
  readonly names: readonly string[];
}

export class OperationsByKey {
  private readonly placesOf: (quorumBatch: QuorumBatch, op: Operation) => KeyPlace[];
  private readonly byName = new Map<string, Indexed[]>();
  /** The number of the latest quorum batch in the index, or 0 while the index is empty. */
  private indexedUpTo = 0;
  /** The index is cleared when the quorum batch with this number is done, so that it can't grow without limit. */
  private keptUpTo = 0;

  constructor(placesOf: (quorumBatch: QuorumBatch, op: Operation) => KeyPlace[]) {
    this.placesOf = placesOf;
  }

  /**
   * Returns the retractable operations that are connected to the given keys, in execution order. An operation is
   * connected if it uses one of these keys or, transitively, shares a key with a connected operation.
   * @param undecided The sealed quorum batches whose outcome is still open, oldest first.
   */
  connectedTo(places: readonly KeyPlace[], undecided: readonly QuorumBatch[]): Ordered[] {
    for (const quorumBatch of undecided) if (quorumBatch.n > this.indexedUpTo) this.add(quorumBatch);
    this.keptUpTo ||= this.indexedUpTo;
    const found = new Set<Indexed>();
    const names = new Set(places.map(nameOf));
    // The loop also visits the names that it adds.
    for (const name of names)
      for (const one of this.byName.get(name) ?? []) {
        // Skip decided quorum batches: their pooled operations may have been reused for other commands.
        if (one.quorumBatch.isDecided || !isRetractable(one.op) || found.has(one)) continue;
        found.add(one);
        for (const other of one.names) names.add(other);
      }
    return [...found].sort(byOrder);
  }

  private add(quorumBatch: QuorumBatch): void {
    this.indexedUpTo = quorumBatch.n;
    for (const op of operationsOf(quorumBatch)) {
      if (!isRetractable(op)) continue;
      const one = { quorumBatch, op, names: this.placesOf(quorumBatch, op).map(nameOf) };
      for (const name of one.names) if (this.byName.get(name)?.push(one) === undefined) this.byName.set(name, [one]);
    }
  }

  onQuorumBatchDone({ n }: QuorumBatch): void {
    if (this.keptUpTo === 0 || n < this.keptUpTo) return;
    this.byName.clear();
    this.indexedUpTo = this.keptUpTo = 0;
  }
}
