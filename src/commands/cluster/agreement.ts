/**
 * Decides for `DYNAMO EXPLAIN` whether the replicas of a key agree. Ordinary replicas agree if they have equal contexts
 * and equal contents. Two differences are normal between the voters of a key group, and do not count:
 *
 * - The coordinator's context may also cover the timestamps of undone writes, which never reached the log.
 * - A voter applies a committed write only with the coordinator's next message, so it always lags while the key is
 *   being written. A second reading then shows that it has caught up with the first reading.
 */
import { maxOf } from '../../base/lists.ts';
import type { Holding } from '../../cluster/admin-rpc.ts';

type Copy = Pick<Holding, 'context' | 'contextHash' | 'checksum'>;

/** The writes of one actor whose timestamps are above `from` and at most `to`. */
export interface Interval {
  actor: string;
  from: number;
  to: number;
}

/** Parses the text of a `Holding.context`. */
export function intervalsOf(context: string): Interval[] {
  const found = [...context.matchAll(/([0-9a-f]{16}):\((\d+),(\d+)\]/g)];
  return found.map(([, actor, from, to]) => ({ actor, from: Number(from), to: Number(to) }));
}

export function areEqual(copies: readonly Copy[]): boolean {
  return copies.every((copy) => copy.contextHash === copies[0].contextHash && copy.checksum === copies[0].checksum);
}

/** Returns the timestamp of the latest write that a copy has seen, or 0 if it has seen none. */
export function latestWriteOf(context: string): number {
  return intervalsOf(context).reduce((latest, { to }) => Math.max(latest, to), 0);
}

/**
 * Returns true if the voters have equal contents, or differ only by writes that began after the first reading.
 * @param first the first reading, which may be `copies` itself
 */
export function doVotersAgree(copies: readonly Copy[], first: readonly Copy[]): boolean {
  if (copies.every((copy) => copy.checksum === copies[0].checksum)) return true;
  const latest = copies.map(({ context }) => latestWriteOf(context));
  const required = maxOf(first.map(({ context }) => latestWriteOf(context)));
  // Voters that have applied the same writes must have the same contents.
  return copies.every(
    (copy, i) => latest[i] >= required && copy.checksum === copies[latest.indexOf(latest[i])].checksum,
  );
}
