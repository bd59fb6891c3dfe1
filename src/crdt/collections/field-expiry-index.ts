/**
 * Orders the deadlines of a hash's fields (`crdt/collections/field-expiry`) by time. A watcher that counts the expired
 * ones learns of every change.
 */
import type { Item, Items, Leaving } from '../core/items.ts';
import { ByScore } from './zset.ts';

export interface Watcher {
  changeTime(before: Item | null, after: Item | null): void;
  /** Many items were removed at once. */
  forget(): void;
}

export class FieldExpiryIndex extends ByScore {
  watcher: Watcher | null = null;

  override change(before: Item | null, after: Item | null): void {
    super.change(before, after);
    this.watcher?.changeTime(before, after);
  }

  override leaving(most: number): Leaving {
    const leaving = super.leaving(most);
    const forget = () => this.watcher?.forget();
    return {
      add: leaving.add,
      *rest() {
        const leave = yield* leaving.rest();
        return () => {
          leave();
          forget();
        };
      },
    };
  }
}

export function byTime(deadlines: Items): FieldExpiryIndex {
  return deadlines.indexed(() => new FieldExpiryIndex());
}
