/**
 * Collects the on-call figures for `INFO` and the metrics: free disk space, what commands wait for, and recent events.
 */
import { TASK_NAMES } from '../../background/scheduler.ts';
import type { Server } from '../../services/context.ts';
import { hasLead } from '../../services/failover/preferred-node.ts';
import { CAUSES } from '../../services/stats/delays.ts';
import { eventLine } from '../../services/stats/history.ts';

export type Fields = [name: string, value: string | number][];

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

export function diskFields(server: Server): Fields {
  const room = diskRoomOf(server);
  if (room === null) return [];
  return [
    ['disk_size_bytes', room.sizeBytes],
    ['disk_free_bytes', room.freeBytes],
    ['disk_used_percent', room.usedPercent.toFixed(2)],
    ['disk_full_in_seconds', room.secondsLeft ?? -1],
  ];
}

export function delayFields({ delays }: Server): Fields {
  return CAUSES.map((cause) => {
    const { count, totalMs } = delays[cause].all;
    const lately = delays[cause].lately(delays.now());
    const numbers = {
      ...{ count, ms: totalMs },
      ...{ recent_count: lately.count, recent_ms: lately.ms, recent_longest_ms: lately.longestMs },
    };
    const words = Object.entries(numbers).map(([name, n]) => `${name}=${Math.round(n)}`);
    return [`wait_${cause}`, words.join(',')];
  });
}

export function backgroundFields({ store: { scheduler } }: Server): Fields {
  const worked = TASK_NAMES.map((name) => `${name}=${Math.round(scheduler.tasks[name].workedMs)}`);
  return [
    ['background_share', scheduler.share.toFixed(3)],
    ['background_rested_ms', Math.round(scheduler.restedMs)],
    ['background_worked_ms', worked.join(',')],
  ];
}

export function eventFields({ history }: Server): Fields {
  return history.events.map((event, i) => [`event${i}`, eventLine(event)]);
}

/** Returns true if one node coordinates the keys of all members (`cluster/replication/single-coordinator`). */
export function hasSingleCoordinator({ routing }: Server): boolean {
  return routing !== null && hasLead(routing.cluster);
}
