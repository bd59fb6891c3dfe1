/** Decides when low disk space needs an operator's attention. `conf/prometheus-rules.yaml` uses the same thresholds. */
import { humanBytes } from '../commands/admin/info.ts';
import type { DiskRoom } from '../commands/admin/vitals.ts';
import { duration, type Problem } from './health.ts';

/** A disk causes a warning if WARN_PERCENT of it is used, or if it will be full within WARN_SECONDS. */
const WARN_PERCENT = 80;
const WARN_SECONDS = 6 * 3600;
/**
 * A disk above WARN_PERCENT is a problem if it will be full within this many seconds. The first condition keeps an
 * import into an empty disk from counting as a problem.
 */
const URGENT_SECONDS = 3600;
/** Regardless of the trend, a disk is a problem if URGENT_PERCENT is used and less than URGENT_BYTES is free. */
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
export function roomFindings(node: string, room: DiskRoom | null, level: Level): Problem[] {
  if (!room || levelOf(room) !== level) return [];
  const how = level === 'problem' ? 'is about to be full' : 'is getting full';
  return [{ what: `${node} has a disk that ${how}: ${roomWords(room)}`, advice: ADVICE }];
}
