/**
 * Draws small values for a server's limits (`base/tunable`), so that a short run fills its queues, windows and tables.
 * All nodes of a process share these values.
 */
import { TUNABLES, type Tunable } from '../../base/tunable.ts';
import type { SeededRandom } from '../world/random.ts';

/** Values of limits, by name. */
export type Limits = Readonly<Record<string, number>>;

/** A drawn value is at most this many times the limit's least value. */
const SPREAD = 16;
/** The shares of all limits that a run may lower. With few, the usual paths are taken beside the rare ones. */
const SHARES = [0.1, 0.3, 0.6, 1];

/** Lowers a random subset of the limits. */
export function drawLimits(random: SeededRandom): Limits {
  const share = SHARES[random.int(SHARES.length)];
  const limits: Record<string, number> = {};
  for (const name of [...TUNABLES.keys()].sort()) {
    const { least, usual } = limitNamed(name);
    const value = Math.min(usual, Math.floor(least * SPREAD ** (random.next() ** 2)));
    if (random.next() < share) limits[name] = value;
  }
  return limits;
}

/** Runs `work` with these values, and then restores those of a real server. */
export async function withLimits<T>(limits: Limits, work: () => Promise<T>): Promise<T> {
  const changed = Object.keys(limits).map(limitNamed);
  for (const limit of changed) limit.value = limits[limit.name];
  try {
    return await work();
  } finally {
    for (const limit of changed) limit.value = limit.usual;
  }
}

function limitNamed(name: string): Tunable {
  const limit = TUNABLES.get(name);
  if (limit === undefined) throw new Error(`no limit has the name ${name}`);
  return limit;
}
