/**
 * Orders the deadlines of a hash's fields (`crdt/collections/field-expiry`) by time. A watcher that counts the expired
 * ones learns of every change.
 */
import type { IndexRemoval, Item, Items } from '../core/items.ts';
import { ScoreOrder } from './zset.ts';

export interface DeadlineWatcher {
  changeTime(before: Item | null, after: Item | null): void;
  /** Many items were removed at once. */
  forget(): void;
}

export class FieldExpiryIndex extends ScoreOrder {
  watcher: DeadlineWatcher | null = null;

  override change(before: Item | null, after: Item | null): void {
    super.change(before, after);
    this.watcher?.changeTime(before, after);
  }

  override beginRemoval(most: number): IndexRemoval {
    const leaving = super.beginRemoval(most);
    const forget = () => this.watcher?.forget();
    return {
      add: leaving.add,
      *prepare() {
        const leave = yield* leaving.prepare();
        return () => {
          leave();
          forget();
        };
      },
    };
  }
}

export function byTime(deadlines: Items): FieldExpiryIndex {
  return deadlines.indexOf(() => new FieldExpiryIndex());
}
