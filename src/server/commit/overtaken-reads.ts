/**
 * Finds the reads that a session's write overtakes: those of the same session and key whose replies have not left yet.
 * Such a read can't run again after a failure, because it would see the write. So its reply travels in the write's record
 * (`server/forwarding/backup-reply`). The replicas that accept the write thereby confirm what the read has seen.
 */
import type { Replicator } from '../../cluster/replication/replicator.ts';
import type { Stamp } from '../../session/stamp.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import type { Runner } from '../execution/runner.ts';
import type { OvertakenRead } from '../forwarding/backup-reply.ts';
import { argumentsOf, type Operations, operationsOf, READ, WAITING } from './operations.ts';

/** A write looks this many operations back, and takes at most this many bytes of replies along. */
const MAX_OPERATIONS = 1024;
export const MAX_OVERTAKEN_BYTES = 64 * 1024;

export function overtakenReads(
  { keys, output }: Pick<Runner, 'keys' | 'output'>,
  replicator: Replicator,
  operations: Operations,
  { tag, serial }: Stamp,
  changes: UndoRecord,
): OvertakenRead[] {
  const written: UndoRecord['o'][] = [];
  for (let change: UndoRecord | null = changes; change !== null; change = change.next) written.push(change.o);
  const partitions = new Set(written.map(({ slot }) => keys.partitionOf(slot)));
  const reads: OvertakenRead[] = [];
  let [looks, bytes] = [0, 0];
  for (const quorumBatch of replicator.unfinishedQuorumBatches().toReversed()) {
    const ops = operationsOf(quorumBatch);
    for (let n = ops.length - 1; n >= 0 && looks++ < MAX_OPERATIONS; n--) {
      const op = ops[n];
      if (op?.state !== WAITING || op.stamp?.serial !== serial || op.stamp.tag !== tag) continue;
      // An earlier write to the key has taken the reads before it along.
      if (op.kind !== READ && written.length === 1 && op.changes?.o === written[0]) return reads;
      if (op.kind !== READ || op.stamp.isPart || op.effects !== null || !partitions.has(op.partition)) continue;
      const [{ db, key, slot }] = operations.placesOf(op, argumentsOf(quorumBatch, op));
      const isOvertaken = written.some((o) => o.db === db.index && o.key === key);
      if (!isOvertaken || keys.remoteEvents.hadRemoteChange(slot, op.remoteChangesSeen)) continue;
      const reply = output.unsentReply(quorumBatch, op.start, op.end);
      if ((bytes += reply.length) <= MAX_OVERTAKEN_BYTES) reads.push({ mark: op.stamp.mark, reply });
    }
  }
  return reads;
}
