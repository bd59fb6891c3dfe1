/** Says when this node may remove a key on its own initiative, by its `RemovalRules`, its clock and its disk. */
import type { NodeTime } from '../../causality/node-time.ts';
import type { Journal } from '../journal/journal.ts';
import type { RemovalRules } from './removal-rules.ts';

/** The part of `Keyspace` on which removals depend. */
interface KeyspaceView {
  readonly scope: { readonly now: number };
  readonly time: NodeTime;
  readonly journal: Journal;
  readonly removalRules: RemovalRules;
  readonly keepsExpired: boolean;
}

export class Removals {
  private readonly keys: KeyspaceView;

  constructor(keys: KeyspaceView) {
    this.keys = keys;
  }

  /**
   * Returns the time up to which this slot's expiry times are final. A key that expired by then is announced to
   * listeners as expired. The time lags behind the clock if a write that extends a TTL may still be in flight.
   */
  expiredUpTo(slot: number): number {
    return this.passedUpTo(slot) - this.keys.removalRules.announceMs();
  }

  /** Returns the time that has certainly passed, and up to which the other sites' writes to the slot have arrived. */
  private passedUpTo(slot: number): number {
    const { removalRules, journal } = this.keys;
    const heard = journal.isShortOfSpace ? Number.POSITIVE_INFINITY : removalRules.sitesHeardUpTo(slot);
    return Math.min(this.keys.scope.now, this.keys.time.certainUpTo(), heard);
  }

  /**
   * Returns the latest expiry time at which a key of this slot may be removed now. Keys that expired later stay hidden,
   * because another member may have extended their TTL. A node that is short of disk space does not wait for the other
   * members.
   */
  removableUpTo(slot: number): number {
    const expired = this.passedUpTo(slot) - this.keys.removalRules.settleMs();
    return this.keys.journal.isShortOfSpace
      ? expired
      : Math.min(expired, this.keys.removalRules.membersHeardUpTo(slot));
  }

  /** Returns true if this node may now remove keys of the slot on its own initiative, by expiry or eviction. */
  mayRemove(slot: number): boolean {
    return !this.keys.keepsExpired && this.keys.journal.acceptsRemovals && this.keys.removalRules.mayRemove(slot);
  }
}
