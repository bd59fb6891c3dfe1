/**
 * Validates an encoded event before it is applied in place to a large collection (`store/in-place/in-place-events`).
 * Changes in the collection's B-tree leaves cannot be rolled back, so the whole event is read and checked before the
 * first change. The result is a list of *steps*, each of which removes or writes one item.
 */
import { compareBytes } from '../../base/bytes.ts';
import { BULK_ITEMS } from '../../base/limits.ts';
import { hasDot, type ItemOffsets } from './bulk-items.ts';
import type { EventCursor } from './event.ts';
import type { Items } from './items.ts';

/**
 * The offsets of the removals and additions (the steps) in an encoded event. Each step consists of a length-prefixed
 * field, followed by a dot for a removal or a payload for an addition.
 */
export class ItemSteps {
  count = 0;
  /** The offset at which each step begins, or `NO_STEP`. The arrays below are indexed by step as well. */
  readonly starts: number[] = [];
  readonly fieldStarts: number[] = [];
  readonly fieldEnds: number[] = [];
  readonly isAddition: boolean[] = [];
  /** The offset at which each addition's payload ends. The value is meaningless for a removal. */
  readonly ends: number[] = [];

  /**
   * Reads the steps of the event, which the cursor has opened in `buf`. Returns true if the event can be applied in
   * place. For that, each removed item must exist with the named dot and without siblings, each added item must be new
   * or replace a removed item, and at least one item must remain.
   */
  read(items: Items, buf: Buffer, event: EventCursor): boolean {
    if (event.hasCovers) return false;
    const kind = items.kind.charCodeAt(0);
    const removals = event.readRemovalCount();
    // A large removal is faster on the bulk path, which works leaf by leaf.
    if (BULK_ITEMS.isReachedBy(removals) && !event.hasAdditions) return false;
    for (this.count = 0; this.count < removals;) {
      const { fieldAt, fieldEnd, dotAt } = this.addStep(event.readRemoval(), false);
      const found = buf[fieldAt] === kind ? items.leaves.find(buf, fieldAt, fieldEnd) : null;
      if (found === null || !hasDot(found, buf, dotAt)) return false;
    }
    const additions = event.readAdditionCount();
    const { fieldStarts, fieldEnds } = this;
    // An event lists replaced items in the same order among its removals and its additions.
    let replaced = 0;
    for (let n = 0; n < additions; n++) {
      const added = this.addStep(event.readAddition(), true);
      const { fieldAt, fieldEnd } = added;
      if (buf[fieldAt] !== kind || added.isOnlyRecordsIn(buf)) return false;
      if (items.leaves.find(buf, fieldAt, fieldEnd) === null) continue;
      for (; replaced < removals; replaced++)
        if (compareBytes(buf, fieldStarts[replaced], fieldEnds[replaced], buf, fieldAt, fieldEnd) === 0) break;
      if (replaced === removals) return false;
      // The addition overwrites the item, so the separate removal is skipped.
      this.starts[replaced++] = NO_STEP;
    }
    return event.isDone && items.size + additions > removals;
  }

  private addStep(item: ItemOffsets, isAddition: boolean): ItemOffsets {
    const i = this.count++;
    this.starts[i] = item.start;
    this.fieldStarts[i] = item.fieldAt;
    this.fieldEnds[i] = item.fieldEnd;
    this.isAddition[i] = isAddition;
    this.ends[i] = item.end;
    return item;
  }
}

/** The value in `ItemSteps.starts` for a removal that is skipped because an addition overwrites the same item. */
export const NO_STEP = -1;
