/** Where the time for background work goes, for `gramme status`. */
import { duration } from './waits.ts';

/** So many kinds of work are named for a node, if they have taken this long. */
const MOST_NAMED = 4;
const NAMED_FROM_MS = 250;

export interface Background {
  /** The share of the time that it may take now. */
  share: number;
  /** Since the start, by the kind of work. Empty for a node of 0.4.0. */
  workedMs: Record<string, number>;
  /** How much of its coordination the node has taken over. */
  takeoverPercent: number;
}

export function backgroundOf(info: Record<string, string>): Background {
  const worked = [...(info['background_worked_ms'] ?? '').matchAll(/(\w+)=(\d+)/g)];
  return {
    share: Number(info['background_share'] ?? 1),
    workedMs: Object.fromEntries(worked.map(([, name, ms]) => [name, Number(ms)])),
    takeoverPercent: Number(info['takeover_percent'] ?? 100),
  };
}

export function backgroundLines(address: string, { share, workedMs, takeoverPercent }: Background): string[] {
  const largest = Object.entries(workedMs)
    .filter(([, ms]) => ms >= NAMED_FROM_MS)
    .sort((a, b) => b[1] - a[1])
    .slice(0, MOST_NAMED)
    .map(([name, ms]) => `${name} ${duration(ms)}`);
  return [
    ...(largest.length > 0
      ? [`${address} may use ${Math.round(100 * share)} % of its time; so far ${largest.join(', ')}`]
      : []),
    ...(takeoverPercent < 100 ? [`${address} is a learner, and has taken over ${takeoverPercent} % of its keys`] : []),
  ];
}
