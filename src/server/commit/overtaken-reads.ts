/**
 * Finds the reads that a session's write overtakes: those of the same session and key whose replies have not left yet.
 * Such a read can't run again after a failure, because it would see the write. So its reply travels in the write's record
 * (`server/forwarding/backup-reply`). The replicas that accept the write thereby confirm what the read has seen, for which
 * they also check the read's other keys. A script may have read any key, so every write overtakes it.
 *
 * The record of a script also lists the keys that it has written, so that the reads of other keys can run again.
 */
import { hash32 } from '../../base/hash.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Routes } from '../../cluster/replication/routes.ts';
import type { Stamp } from '../../connection/stamp.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { UndoRecord } from '../../store/memory/undo-log.ts';
import type { Runner } from '../execution/runner.ts';
import type { OvertakenRead } from '../forwarding/backup-reply.ts';
import { argumentsOf, type Operations, operationsOf, READ, WAITING } from './operations.ts';

/** A write looks this many operations back, and takes at most this many bytes of replies along. */
const MAX_OPERATIONS = 1024;
export const MAX_OVERTAKEN_BYTES = 64 * 1024;
/** A record lists at most this many written keys, and a read that is taken along has at most this many keys. */
const MAX_KEYS = 256;

/** Returns the hashes of the written keys, or none if they are too many. */
export function hashesOf(changes: UndoRecord | null): number[] {
  const hashes: number[] = [];
  for (let change = changes; change !== null; change = change.next)
    if (hashes.push(hash32(change.o.key)) > MAX_KEYS) return [];
  return hashes;
}

/** @param checked gets the further keys that the write's replicas must check. Null if they can check no more. */
export function overtakenReads(
  { keys, output }: Pick<Runner, 'keys' | 'output'>,
  { replicator, routes }: Pick<Cluster, 'replicator'> & { routes: Routes },
  operations: Operations,
  { tag, serial }: Stamp,
  changes: UndoRecord,
  checked: KeyPlace[] | null,
): OvertakenRead[] {
  const written: UndoRecord['o'][] = [];
  for (let change: UndoRecord | null = changes; change !== null; change = change.next) written.push(change.o);
  const partitions = new Set(written.map(({ slot }) => keys.partitionOf(slot)));
  const replicasOf = (slot: number) => routes.of(keys.partitionOf(slot)).forwardedWrite;
  const isWritten = ({ db, key }: KeyPlace) => written.some((o) => o.db === db.index && o.key === key);
  const isCheckable = ({ db, key, slot }: KeyPlace) =>
    replicasOf(slot) === replicasOf(changes.o.slot) && keys.isKnown(db, key, slot);
  const reads: OvertakenRead[] = [];
  let [looks, bytes] = [0, 0];
  for (const quorumBatch of replicator.unfinishedQuorumBatches().toReversed()) {
    const ops = operationsOf(quorumBatch);
    for (let n = ops.length - 1; n >= 0 && looks++ < MAX_OPERATIONS; n--) {
      const op = ops[n];
      if (op?.state !== WAITING || op.stamp?.serial !== serial || op.stamp.tag !== tag) continue;
      // An earlier write to the key has taken the reads before it along.
      if (op.kind !== READ && written.length === 1 && op.changes?.o === written[0]) return reads;
      if (op.kind !== READ || op.stamp.isPart || op.effects !== null) continue;
      const isWide = op.awaitsWrite && checked !== null;
      if (!isWide && !partitions.has(op.partition)) continue;
      op.awaitsWrite = false;
      const places = operations.placesOf(op, argumentsOf(quorumBatch, op));
      const others = places.length > MAX_KEYS ? null : places.filter((place) => !isWritten(place));
      if (others === null || (isWide ? !others.every(isCheckable) : others.length > 0)) continue;
      if (places.some(({ slot }) => keys.remoteChanges.had(slot, op.remoteChangesSeen))) continue;
      const reply = output.unsentReply(quorumBatch, op.start, op.end);
      if ((bytes += reply.length) > MAX_OVERTAKEN_BYTES) continue;
      reads.push({ sequence: op.stamp.sequence, reply });
      for (const place of others) checked!.push(place);
    }
  }
  return reads;
}
