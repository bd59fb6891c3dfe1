/**
 * Work that a command needs done on a large collection before it can run. The command throws MISS for it, as for a key
 * on disk, and runs again when the result is there. If a source changes meanwhile, the work begins anew.
 */

import { COPY_AT_ONCE, COPY_PASSES } from '../../base/limits.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import { differingFields } from '../../crdt/btree/walker.ts';
import type { Items } from '../../crdt/core/items.ts';
import type { KeyPlace, Preparation } from './database.ts';
import type { Keyspace } from './keyspace.ts';

/** The client that waits for a command. */
export interface Waiter {
  /** The work for its present command, or its result. No other command may use it. */
  ahead: SlicedWork<unknown> | null;
}

export interface Task<T> {
  /** Null for a command that can't run twice. */
  waiter: Waiter | null;
  /** Roughly how many items the task visits. */
  most: number;
  /** The collections that it reads. */
  sources: readonly (Items | null)[];
  begin: () => Work<T>;
}

/** Returns the result of a task. For a long task it throws MISS until the result is ready. */
export function runSliced<T>(keys: Keyspace, place: KeyPlace, task: Task<T>): T {
  const { waiter, most, sources, begin } = task;
  if (waiter === null || most <= COPY_AT_ONCE) return atOnce(begin());
  const before = waiter.ahead as SlicedWork<T> | null;
  if (before?.isValidFor(sources)) return before.takeResult();
  const passes = (before?.passes ?? 0) + 1;
  if (passes > COPY_PASSES) return atOnce(begin());
  const ahead = new SlicedWork(sources, begin(), passes);
  waiter.ahead = ahead;
  return keys.scope.miss({ ...place, preparation: ahead });
}

export class SlicedWork<T> implements Preparation {
  /** How often the work has begun. */
  readonly passes: number;
  private readonly sources: readonly (Items | null)[];
  private readonly versions: readonly number[];
  /** Null when the work has ended, as it may hold much memory. */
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

  /** Does one more slice. Returns false when the work is finished or was given up. */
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

  /** Would the same command get the same result from these collections now? */
  isValidFor(all: readonly (Items | null)[]): boolean {
    return (
      this.result !== null &&
      this.isCurrent &&
      all.length === this.sources.length &&
      this.sources.every((items, i) => isSame(items, all[i]))
    );
  }

  /** Returns the result once, or throws the error in which the work ended. */
  takeResult(): T {
    const result = this.result!;
    this.result = null;
    if ('error' in result) throw result.error;
    return result.made;
  }

  get mayWait(): boolean {
    return this.sources.length === 0;
  }

  /** Bytes that the result adds to an event. */
  get eventBytes(): number {
    const result = this.result as { made?: { eventBytes?: number } | null } | null;
    return result?.made?.eventBytes ?? 0;
  }

  drop(): void {
    this.work = this.result = null;
  }
}

/** Small collections may be copies that were made for one look (`Keyspace.findToRead`). */
function isSame(a: Items | null, b: Items | null): boolean {
  if (a === b) return true;
  if (a === null || b === null || a.leaves.onlyLeaf === null || b.leaves.onlyLeaf === null) return false;
  return differingFields(a.leaves, b.leaves).length === 0;
}

function versionOf(items: Items | null): number {
  return items?.version ?? 0;
}
