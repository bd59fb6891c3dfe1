/**
 * Rolls back the local writes of commands whose replies were retracted, that is, cancelled before the client got them.
 *
 * A coordinator applies a write before the replicas have accepted it, so it must undo the write if they refuse. The
 * writes to each key are erased, dropped, or reversed by a new write. `way-back.ts` explains the three methods and
 * chooses one.
 */
import type { QuorumBatch } from '../../cluster/quorum/quorum-batch.ts';
import { isTaken, untakenTest } from '../../cluster/quorum/write-quorum.ts';
import type { FanOut } from '../../cluster/replication/fan-out.ts';
import type { ReplyPlaceholder } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import { erase } from '../../store/write/erase.ts';
import type { Runner } from '../execution/runner.ts';
import { isWrite, type Operation, replicaSetsOf } from './operations.ts';
import { type DoubtfulWrite, mustBeDropped, wayBack } from './way-back.ts';

type RunnerView = Pick<Runner, 'store' | 'log' | 'output'>;

/** A command whose reply was cancelled before it was sent, with everything needed to undo and rerun the command. */
export interface Retracted {
  quorumBatch: QuorumBatch;
  op: Operation;
  argv: Argv;
  placeholder: ReplyPlaceholder;
  places: KeyPlace[];
}

export class CommandUndo {
  /**
   * Counters of changes to keys. `undone` counts all that were rolled back. Among them, `dropped` counts the changes
   * that were discarded as in a crash, and `byEvent` counts those that a new write reversed.
   */
  readonly stats = { undone: 0, dropped: 0, byEvent: 0 };
  private readonly fanOut: FanOut;
  private readonly runner: RunnerView;

  constructor(runner: RunnerView, fanOut: FanOut) {
    this.runner = runner;
    this.fanOut = fanOut;
  }

  /**
   * Rolls back the writes of the given commands, the latest first. In the result, `hasErased` is true if any write was
   * erased or dropped, and `dropped` holds the commands that must not run again on this node.
   */
  undoAll(runs: readonly Retracted[]): { hasErased: boolean; dropped: Set<Retracted> } {
    const { keys } = this.runner.store;
    const writes = runs.filter(({ op }) => isWrite(op)).reverse();
    // Mark all changes first, so that undoing a later write does not restore a value that an earlier one of these
    // writes had created.
    for (const { op } of runs) keys.undoLog.markForUndo(op.changes);
    const byKey = new Map<string, { changes: UndoRecord[]; mayBeTaken: boolean }>();
    const mayBeTaken = new Set<Retracted>();
    for (const run of writes) {
      const isUntaken = untakenTest(run.quorumBatch, run.op.n, replicaSetsOf(run.op));
      for (let change = run.op.changes; change !== null; change = change.next) {
        const { db, key } = change.o;
        const ofKey = byKey.get(`${db}:${key}`) ?? { changes: [], mayBeTaken: false };
        byKey.set(`${db}:${key}`, ofKey);
        ofKey.changes.push(change);
        if (isUntaken(db, key)) continue;
        ofKey.mayBeTaken = true;
        mayBeTaken.add(run);
      }
    }
    const drops = [...mayBeTaken].map(factsOf).some(mustBeDropped);
    const toCompensate = new Set<UndoRecord>();
    let hasErased = false;
    for (const ofKey of byKey.values()) {
      const { db, key, slot } = ofKey.changes[0].o;
      // A change that another node is known to have can't be dropped, so only the changes after it are.
      const firstKnownElsewhere = drops ? ofKey.changes.findIndex((change) => change.isKnownElsewhere) : -1;
      const changes = firstKnownElsewhere < 0 ? ofKey.changes : ofKey.changes.slice(0, firstKnownElsewhere);
      if (changes.length === 0 || !keys.isResident(keys.databases[db], key, slot)) continue;
      this.stats.undone += changes.length;
      keys.undoCounts[slot]++;
      const way = wayBack(ofKey.mayBeTaken, drops);
      if (way !== 'undo-by-event' && erase(keys, changes, way)) {
        hasErased = true;
        if (way === 'drop') this.stats.dropped += changes.length;
      } else {
        // If a drop fails, a compensating write is the safest fallback. No case is known in which a drop fails.
        if (way === 'drop')
          this.runner.log.error(
            { key },
            'assertion failed: an uncommitted write can be dropped; using a compensating write. Report this bug',
          );
        for (const change of changes) toCompensate.add(change);
      }
    }
    for (const { op } of writes) {
      for (let change = op.changes; change !== null; change = change.next) {
        if (!toCompensate.has(change)) continue;
        this.stats.byEvent++;
        keys.undo.undoChange(change);
        this.fanOut.flush();
      }
    }
    this.runner.output.wake();
    for (const { op } of runs) keys.undoLog.forget(op.changes);
    return { hasErased, dropped: drops ? mayBeTaken : new Set() };
  }
}

function factsOf({ quorumBatch, op }: Retracted): DoubtfulWrite {
  return {
    isSpread: op.replicaSets !== null,
    isNamed: op.tag !== 0 || op.recordedReply !== null,
    isTaken: isTaken(quorumBatch, op.n, replicaSetsOf(op)),
    hasAttachment: op.hasAttachment,
  };
}
