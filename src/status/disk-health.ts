/** When the room on a disk needs a person. `conf/prometheus-rules.yaml` has the same limits. */
import { humanBytes } from '../commands/admin/info.ts';
import type { DiskRoom } from '../commands/admin/vitals.ts';
import { duration } from './health.ts';

/** A warning: so much is used, or it is full within so many seconds. */
const WARN_PERCENT = 80;
const WARN_SECONDS = 6 * 3600;
/** A problem: beyond WARN_PERCENT it is full within so many seconds. An import alone into an empty disk is none. */
const URGENT_SECONDS = 3600;
/** A problem too, whatever the trend: so much is used, and less than so many bytes are free. */
const URGENT_PERCENT = 95;
const URGENT_BYTES = 1024 ** 3;

const ADVICE = 'enlarge the disk, remove other files, or delete keys. On a full disk the node takes no writes';

export type Level = 'problem' | 'warning';

export function roomWords({ usedPercent, freeBytes, sizeBytes, secondsLeft }: DiskRoom): string {
  const trend = secondsLeft === null ? '' : `, full in ${duration(secondsLeft)} at this rate`;
  return `${Math.floor(usedPercent)} % used, ${humanBytes(freeBytes)} of ${humanBytes(sizeBytes)} free${trend}`;
}

function levelOf({ usedPercent, freeBytes, secondsLeft }: DiskRoom): Level | null {
  const left = secondsLeft ?? Number.POSITIVE_INFINITY;
  if (usedPercent >= URGENT_PERCENT && freeBytes < URGENT_BYTES) return 'problem';
  if (usedPercent >= WARN_PERCENT) return left < URGENT_SECONDS ? 'problem' : 'warning';
  return left < WARN_SECONDS ? 'warning' : null;
}

/** @param node what the sentence calls it */
export function roomFindings(node: string, room: DiskRoom | null, level: Level): { what: string; advice: string }[] {
  if (!room || levelOf(room) !== level) return [];
  const how = level === 'problem' ? 'is about to be full' : 'is getting full';
  return [{ what: `${node} has a disk that ${how}: ${roomWords(room)}`, advice: ADVICE }];
}
