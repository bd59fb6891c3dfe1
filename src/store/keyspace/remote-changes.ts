/**
 * Remembers which slots the writes of other nodes have changed lately. A coordinator learns from it whether a command
 * that it has run may have missed such a write.
 */
import { tunable } from '../../base/tunable.ts';
import { SLOTS, STRETCHES, stretchOf } from '../../ring/slots.ts';

/** The slots of this many recent changes from other nodes are remembered. That covers a few ms at peak load. */
export const RECENT_REMOTE_CHANGES = tunable('recent-remote-changes', 4096, 2);

export class RemoteChanges {
  /** The number of changes that other nodes' writes have made here. It also serves as their sequence number. */
  count = 0;
  /**
   * The sequence number of the latest remote change in each stretch (a range of 16 neighbouring slots).
   * `slots` is a ring buffer with the exact slots of the most recent changes.
   */
  private readonly changeAt = new Float64Array(STRETCHES);
  private readonly slots = new Uint16Array(RECENT_REMOTE_CHANGES.usual);
  /** The sequence number of each slot's latest change that did not follow from what this node had (`noteMerge`). */
  private readonly mergeAt = new Float64Array(SLOTS);
  /** Called with the key's slot just before a write from another node changes a key. */
  onChange: ((slot: number) => void) | null = null;

  /**
   * Records that another node's write changes a key in `slot`. Call it before making the change, because the change's
   * listeners check whether it came from another node.
   */
  note(slot: number): void {
    const n = ++this.count;
    this.changeAt[stretchOf(slot)] = n;
    this.slots[n % RECENT_REMOTE_CHANGES.usual] = slot;
    if (this.onChange !== null) this.onChange(slot);
  }

  /**
   * Returns true if another node's write changed a key in `slot` after `since` and up to `until`, which are both values
   * of `count`. For older changes only the range of slots is known, so false positives are possible.
   */
  had(slot: number, since: number, until = this.count): boolean {
    const oldest = this.count - RECENT_REMOTE_CHANGES.value;
    let n = Math.min(until, this.changeAt[stretchOf(slot)]);
    for (; n > since && n > oldest; n--) if (this.slots[n % RECENT_REMOTE_CHANGES.usual] === slot) return true;
    return RECENT_REMOTE_CHANGES.countIf(n > since);
  }

  /** Records that the latest remote change was a repair, or a write that was made on another state than this node's. */
  noteMerge(slot: number): void {
    this.mergeAt[slot] = this.count;
  }

  /** Returns true if such a change has been made in `slot` after `since`, which is a value of `count`. */
  hadMerge(slot: number, since: number): boolean {
    return this.mergeAt[slot] > since;
  }
}
