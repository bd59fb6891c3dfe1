/** Computes the facts about a node that `INFO`, the metrics, the status pages and the node's own warnings share. */
import type { Server } from '../../services/context.ts';
import { hasLead } from '../../services/failover/preferred-node.ts';

export interface DiskRoom {
  readonly sizeBytes: number;
  readonly freeBytes: number;
  /** The used share of the disk as `df` computes it, which leaves out the space that only root may use. */
  readonly usedPercent: number;
  /** The estimated time until writes are refused, or null if the disk is not expected to fill. */
  readonly secondsLeft: number | null;
}

/**
 * Returns the disk space as the journal last measured it, about a second ago, so that no caller waits for the disk.
 * Returns null if the node has no disk.
 */
export function diskRoomOf({ store, diskTrend }: Server): DiskRoom | null {
  const { disk, reserved } = store.journal.room;
  if (disk === undefined || disk.used + disk.free <= 0) return null;
  return {
    sizeBytes: disk.size,
    freeBytes: disk.free,
    usedPercent: (100 * disk.used) / (disk.used + disk.free),
    secondsLeft: diskTrend.secondsLeft(disk.free - reserved),
  };
}

/** Returns true if one node coordinates the keys of all members (`cluster/replication/single-coordinator`). */
export function hasSingleCoordinator({ routing }: Server): boolean {
  return routing !== null && hasLead(routing.cluster);
}
