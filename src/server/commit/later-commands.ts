/**
 * Keeps a connection's command order when one of its scripts or transactions is rolled back and run again.
 *
 * Later commands that use the keys of the first run are rolled back with the script (`dependents.ts`), and all others
 * stay committed. But the second run may use different keys than the first. This file tracks which keys the
 * connection's later commands have used. If the second run needs such a key, it would execute out of order, so it
 * fails.
 */
import { nameOf } from '../../cluster/leases/lock-table.ts';
import type { QuorumBatch } from '../../cluster/quorum/quorum-batch.ts';
import type { Replicator } from '../../cluster/replication/replicator.ts';
import type { Client, ReplyPlaceholder } from '../../connection/client.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { isInternal } from '../execution/internal-client.ts';
import { connectionOf } from './dependents.ts';
import { argumentsOf, type Operation, type Operations, operationsOf, PLAIN_WRITE, WAITING } from './operations.ts';

/**
 * Matches every key. It is the `Operation.partition` of an unconditional write to several keys, whose names are not
 * recorded.
 */
const ANY_KEY = -1;

/** What a command has used: a key's name, or for an unconditional write its partition number or `ANY_KEY`. */
type Used = string | number;

interface Watch {
  /** The placeholders for the replies of the connection's scripts that are being rerun. */
  placeholders: ReplyPlaceholder[];
  /** For each key, the `Operation.order` of the connection's latest completed command that used the key. */
  readonly lastUse: Map<Used, number>;
}

export class LaterCommands {
  private readonly replicator: Replicator;
  private readonly operations: Operations;
  /** The connections that have a script or transaction to rerun, keyed by `connectionOf`. */
  private readonly watches = new Map<unknown, Watch>();
  private lastScript: QuorumBatch | null = null;

  constructor(replicator: Replicator, operations: Operations) {
    this.replicator = replicator;
    this.operations = operations;
  }

  /** Notes that a script or transaction has run, and that its reply waits for this quorum batch. */
  onScriptRan(quorumBatch: QuorumBatch): void {
    this.lastScript = quorumBatch;
  }

  /**
   * True if a script or transaction may still have to run again. Every read must then be recorded as an operation, even
   * if no replica compares it, so that its keys are known.
   */
  get needsAllReads(): boolean {
    return this.watches.size > 0 || this.lastScript?.isDone === false;
  }

  /** Starts to track the keys that a connection uses, after the reply of its script or transaction was retracted. */
  watch(op: Operation, placeholder: ReplyPlaceholder): void {
    const connection = connectionOf(op.client, op.tag);
    if (connection === null) return;
    const watch: Watch = this.watches.get(connection) ?? { placeholders: [], lastUse: new Map() };
    watch.placeholders.push(placeholder);
    this.watches.set(connection, watch);
  }

  onQuorumBatchDone(quorumBatch: QuorumBatch): void {
    if (this.watches.size === 0) return;
    for (const [connection, watch] of this.watches) {
      watch.placeholders = watch.placeholders.filter((placeholder) => placeholder.bytes === null);
      if (watch.placeholders.length === 0) this.watches.delete(connection);
    }
    for (const op of operationsOf(quorumBatch)) {
      const watch = op?.state !== WAITING ? undefined : this.watches.get(connectionOf(op.client, op.tag));
      if (watch === undefined) continue;
      for (const used of this.usedBy(quorumBatch, op))
        watch.lastUse.set(used, Math.max(op.order, watch.lastUse.get(used) ?? 0));
    }
  }

  /** Returns true if the client's command is a rerun, and a later command of its connection has used this key. */
  hasOvertaken(client: Client, place: KeyPlace, partition: number): boolean {
    if (this.watches.size === 0 || !isInternal(client) || client.reruns === 0) return false;
    const connection = connectionOf(client, client.tag);
    const watch = this.watches.get(connection);
    if (watch === undefined) return false;
    const names: Used[] = [nameOf(place), partition, ANY_KEY];
    if (names.some((name) => (watch.lastUse.get(name) ?? 0) > client.order)) return true;
    const isLater = (op: Operation | undefined) =>
      op?.state === WAITING && op.order > client.order && connectionOf(op.client, op.tag) === connection;
    return this.replicator
      .unfinishedQuorumBatches()
      .some((quorumBatch) =>
        operationsOf(quorumBatch).some(
          (op) => isLater(op) && this.usedBy(quorumBatch, op).some((used) => names.includes(used)),
        ),
      );
  }

  private usedBy(quorumBatch: QuorumBatch, op: Operation): Used[] {
    return op.kind !== PLAIN_WRITE
      ? this.operations.placesOf(op, argumentsOf(quorumBatch, op)).map(nameOf)
      : [op.partition];
  }
}
