/** Reports the free space on the nodes' disks, for `gramme status` and the console. */
import type { DiskRoom } from '../../commands/admin/vitals.ts';
import { type Level, roomFindings, roomWords } from '../../status/disk-health.ts';
import type { Problem } from '../../status/health.ts';
import type { NodeStatus } from './status-model.ts';

/** Returns the space on a node's disk. Returns null for a node without a disk. */
export function roomOf(info: Record<string, string>): DiskRoom | null {
  if (info['disk_size_bytes'] === undefined) return null;
  const left = Number(info['disk_full_in_seconds']);
  return {
    sizeBytes: Number(info['disk_size_bytes']),
    freeBytes: Number(info['disk_free_bytes']),
    usedPercent: Number(info['disk_used_percent']),
    secondsLeft: left < 0 ? null : left,
  };
}

/** Describes the fullest disk, and also the disk that will be full first if that is another one. */
export function fullestDisks(nodes: readonly NodeStatus[]): string[] {
  const disks = nodes.flatMap(({ address, room }) => (room === null ? [] : [{ address, ...room }]));
  const [fullest] = disks.sort((a, b) => b.usedPercent - a.usedPercent);
  const [first] = disks.filter((x) => x.secondsLeft !== null).sort((a, b) => a.secondsLeft! - b.secondsLeft!);
  return [...new Set([fullest, first])].flatMap((disk) => (disk ? [`${disk.address}: ${roomWords(disk)}`] : []));
}

export function diskFindings(nodes: readonly NodeStatus[], level: Level): Problem[] {
  // A node that takes no writes is already reported as a problem.
  return nodes.flatMap(({ address, room, disk }) => (disk === '' ? roomFindings(address, room, level) : []));
}
