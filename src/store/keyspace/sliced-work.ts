/**
 * Runs the expensive part of a command on a large collection in time slices, so that it does not block the event loop.
 *
 * The command throws MISS, as it would for a key on disk, and runs again when the result is ready. The work is
 * optimistic: if a source collection changes meanwhile, the work restarts. After COPY_PASSES attempts it runs in one
 * piece, so the command always finishes.
 */

import { COPY_AT_ONCE, COPY_PASSES } from '../../base/limits.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import { differingFields } from '../../crdt/btree/walker.ts';
import type { Items } from '../../crdt/core/items.ts';
import type { KeyPlace, Preparation } from './database.ts';
import type { Keyspace } from './keyspace.ts';

/** A client whose command may be suspended while its work runs in slices. */
export interface Waiter {
  /** The sliced work of the client's current command, running or finished. No other command may use the result. */
  ahead: SlicedWork<unknown> | null;
}

export interface Task<T> {
  /** The client to suspend. Null if the command cannot be run again, in which case the work is done in one piece. */
  waiter: Waiter | null;
  /** The approximate number of items that the task visits. */
  most: number;
  /** The collections that the task reads. The work restarts if any of them changes. */
  sources: readonly (Items | null)[];
  begin: () => Work<T>;
}

/**
 * Returns the result of a task. A short task runs at once. A long task is started in slices and throws MISS, and the
 * result is returned when the command runs again.
 */
export function runSliced<T>(keys: Keyspace, place: KeyPlace, task: Task<T>): T {
  const { waiter, most, sources, begin } = task;
  if (waiter === null || !COPY_AT_ONCE.isExceededBy(most)) return atOnce(begin());
  const before = waiter.ahead as SlicedWork<T> | null;
  if (before?.isValidFor(sources)) return before.takeResult();
  const passes = (before?.passes ?? 0) + 1;
  if (COPY_PASSES.isExceededBy(passes)) return atOnce(begin());
  const ahead = new SlicedWork(sources, begin(), passes);
  waiter.ahead = ahead;
  return keys.scope.miss({ ...place, preparation: ahead });
}

export class SlicedWork<T> implements Preparation {
  /** The number of times that the work has been started for this command, including this attempt. */
  readonly passes: number;
  private readonly sources: readonly (Items | null)[];
  private readonly versions: readonly number[];
  /** The running work. It is set to null when it ends, because it may hold much memory. */
  private work: Work<T> | null;
  private result: { made: T } | { error: unknown } | null = null;

  constructor(sources: readonly (Items | null)[], work: Work<T>, passes: number) {
    this.sources = sources;
    this.versions = sources.map(versionOf);
    this.work = work;
    this.passes = passes;
  }

  private get isCurrent(): boolean {
    return this.sources.every((items, i) => versionOf(items) === this.versions[i]);
  }

  /** Runs one more slice. Returns false if the work has ended, or must be abandoned because a source has changed. */
  step(): boolean {
    if (this.work === null || !this.isCurrent) return false;
    try {
      const step = this.work.next();
      if (!step.done) return true;
      this.result = { made: step.value };
    } catch (error) {
      this.result = { error };
    }
    this.work = null;
    return false;
  }

  /** Returns true if the result is ready and was computed from the collections `all`, which have not changed since. */
  isValidFor(all: readonly (Items | null)[]): boolean {
    return (
      this.result !== null &&
      this.isCurrent &&
      all.length === this.sources.length &&
      this.sources.every((items, i) => isSame(items, all[i]))
    );
  }

  /** Returns the result, or throws the error with which the work failed. May be called only once. */
  takeResult(): T {
    const result = this.result!;
    this.result = null;
    if ('error' in result) throw result.error;
    return result.made;
  }

  get mayWait(): boolean {
    return this.sources.length === 0;
  }

  /** The number of bytes that writing the result will add to the journal. */
  get eventBytes(): number {
    const result = this.result as { made?: { eventBytes?: number } | null } | null;
    return result?.made?.eventBytes ?? 0;
  }

  drop(): void {
    this.work = this.result = null;
  }
}

/**
 * Returns true if `a` and `b` are the same collection. Small collections are compared by content, because each lookup
 * of a packed collection returns a new copy (`Keyspace.findToRead`).
 */
function isSame(a: Items | null, b: Items | null): boolean {
  if (a === b) return true;
  if (a === null || b === null || a.leaves.onlyLeaf === null || b.leaves.onlyLeaf === null) return false;
  return differingFields(a.leaves, b.leaves).length === 0;
}

function versionOf(items: Items | null): number {
  return items?.version ?? 0;
}
