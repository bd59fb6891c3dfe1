/**
 * Expiry of hash fields (`HEXPIRE`). A *deadline* is a field's expiry time.
 *
 * A deadline is a CRDT entry separate from the field's value, so one side of a network partition can write the value
 * while the other sets the deadline. Writing a field removes the deadlines that the writer has seen. As for keys, a
 * deadline that a command explicitly set wins over one that a command merely kept (`crdt/state/key-deadline`). A
 * deadline whose field does not exist has no effect, and is removed when it passes.
 *
 * Until expired fields are removed, each node hides them according to its own clock. A hash without field deadlines
 * needs none of the structures in this file.
 */

import { MAX_TIMED_MS } from '../../base/limits.ts';
import { bisect } from '../../base/lists.ts';
import type { Work } from '../../base/time-slices.ts';
import { type Index, type Item, Items, type ShownItem } from '../core/items.ts';
import { FIELD_DEADLINE, HASH, HASH_ITEMS } from '../core/kinds.ts';
import type { KeyState } from '../state/state.ts';
import { byTime, type DeadlineWatcher } from './field-expiry-index.ts';

/** Returns the field of the entry that stores the expiry time of the given hash field. */
export function deadlineField(field: string): string {
  return FIELD_DEADLINE + field.slice(HASH_ITEMS.length);
}

/** Returns the hash field that an expiry entry belongs to. This is the inverse of `deadlineField`. */
export function fieldOfDeadline(timed: string): string {
  return HASH_ITEMS + timed.slice(FIELD_DEADLINE.length);
}

/** The expiry time that stores an explicit "never expires". It is later than any time that a client can set. */
export const NEVER_DUE = MAX_TIMED_MS + 1;

/** Converts a stored expiry time to the usual form, in which 0 means that the field never expires. */
export function orNone(deadline: number): number {
  return deadline === NEVER_DUE ? 0 : deadline;
}

/** Returns the expiry time of a hash field, or 0 if it has none. */
export function deadlineOfField(deadlines: Items | null, field: string): number {
  return orNone(deadlines?.get(deadlineField(field))?.num ?? 0);
}

/** Returns the earliest expiry time among a hash's fields. `deadlines` must not be empty. */
export function firstDue(deadlines: Items): number {
  return byTime(deadlines).at(0)!.num;
}

/** Visits the fields that expire at or before `until`, earliest first, until `visit` returns false. */
export function eachDue(deadlines: Items, until: number, visit: (field: string) => unknown): void {
  const order = byTime(deadlines);
  order.walk(0, order.countBelow(until, true), ({ field }) => visit(fieldOfDeadline(field)));
}

/** Returns true if the hash field has expired by `now`. */
export function isDue(deadlines: Items, field: string, now: number): boolean {
  const deadline = deadlines.get(deadlineField(field));
  return deadline !== null && deadline.num <= now;
}

/**
 * Returns the time at which a hash's last field expires, and the key with it; 0 for never. Expiry entries of deleted
 * fields can make the result too early, in which case it is computed again at that time.
 */
export function lastDue(state: KeyState, now: number): number {
  const { deadlines } = state;
  const items = state.itemsOf(HASH);
  if (deadlines === null || items === null || deadlines.size < items.size) return 0;
  const order = byTime(deadlines);
  const last = order.at(order.size - 1)!.num;
  return last > now || unexpiredItems(items, deadlines, now) === null ? orNone(last) : 0;
}

/** Returns a collection's items as clients see them, without expired hash fields; null if no item is visible. */
export function itemsShown(state: KeyState, type: number, now: number): Items | null {
  const items = state.itemsOf(type);
  if (items === null || type !== HASH) return items;
  const { deadlines } = state;
  return deadlines === null || firstDue(deadlines) > now ? items : unexpiredItems(items, deadlines, now);
}

function unexpiredItems(items: Items, deadlines: Items, now: number): Items | null {
  const hidden = items.indexOf(() => new ExpiredFieldCount(items, deadlines));
  hidden.count(deadlines, now);
  return hidden.size === items.size ? null : new UnexpiredItems(items, deadlines, hidden, now);
}

/**
 * Counts the fields of a hash that have expired but are not yet removed. The count is maintained incrementally, because
 * a hundred thousand fields may expire at once and recounting them for each command would be slow.
 */
class ExpiredFieldCount implements Index, DeadlineWatcher {
  size = 0;
  private until = Number.NEGATIVE_INFINITY;
  private readonly fields: Items;
  private deadlines: Items;

  constructor(fields: Items, deadlines: Items) {
    this.fields = fields;
    this.deadlines = deadlines;
    byTime(deadlines).watcher = this;
  }

  /** Does nothing, because `count` finds the existing expired fields when it is first called. */
  fill(): void {}

  forget(): void {
    this.size = 0;
    this.until = Number.NEGATIVE_INFINITY;
  }

  count(deadlines: Items, now: number): void {
    if (deadlines !== this.deadlines || now < this.until) this.forget();
    const order = byTime(deadlines);
    this.deadlines = deadlines;
    order.watcher = this;
    order.walk(order.countBelow(this.until, true), order.countBelow(now, true), ({ field }) => {
      if (this.fields.entry(fieldOfDeadline(field)) !== null) this.size++;
    });
    this.until = now;
  }

  /** Adjusts the count when a hash field whose expiry time has passed is added or removed. */
  change(before: Item | null, after: Item | null): void {
    if (before !== null && after !== null) return;
    const { field } = (before ?? after)!;
    if (isDue(this.deadlines, field, this.until)) this.size += after === null ? -1 : 1;
  }

  changeTime(before: Item | null, after: Item | null): void {
    const was = before !== null && before.num <= this.until;
    const is = after !== null && after.num <= this.until;
    if (was !== is && this.fields.entry(fieldOfDeadline((before ?? after)!.field)) !== null) this.size += is ? 1 : -1;
  }
}

/** If at most this many fields have expired, a walk puts them in a set first, and skips the expiry lookup per item. */
const FEW_HIDDEN = 1000;

/** A read-only view of a hash's items that hides the expired fields. */
class UnexpiredItems extends Items {
  private readonly allItems: Items;
  private readonly deadlines: Items;
  private readonly now: number;
  private readonly hidden: number;
  /** The sorted ranks of the expired fields; null until an item is first read by rank. */
  private ranks: number[] | null = null;

  constructor(whole: Items, deadlines: Items, hidden: ExpiredFieldCount, now: number) {
    super(whole.kind);
    this.allItems = whole;
    this.deadlines = deadlines;
    this.hidden = hidden.size;
    this.now = now;
  }

  override get size(): number {
    return this.allItems.size - this.hidden;
  }

  override get sources(): readonly Items[] {
    return [this.allItems, this.deadlines];
  }

  override get(field: string): ShownItem | null {
    return isDue(this.deadlines, field, this.now) ? null : this.allItems.get(field);
  }

  /** Returns a field's rank among all items, including expired ones, because `walk` expects such a rank. */
  override rank(field: string): number {
    return this.allItems.rank(field);
  }

  override walk(rank: number, step: 1 | -1, visit: (item: ShownItem) => unknown): void {
    const order = byTime(this.deadlines);
    const due = order.countBelow(this.now, true);
    const names = new Set<string>();
    if (due <= FEW_HIDDEN) order.walk(0, due, ({ field }) => names.add(fieldOfDeadline(field)));
    const isHidden = (field: string) => (due <= FEW_HIDDEN ? names.has(field) : isDue(this.deadlines, field, this.now));
    this.allItems.walk(rank, step, (item) => isHidden(item.field) || visit(item));
  }

  /** Visits, in time slices, the items that are unexpired at the time of this call, even if they expire meanwhile. */
  override each(visit: (item: ShownItem) => void): Work<void> {
    const names = new Set<string>();
    eachDue(this.deadlines, this.now, (field) => names.add(field));
    return this.allItems.each((item) => names.has(item.field) || visit(item));
  }

  /** Returns the item at a rank that counts only unexpired items; null if the rank is out of range. */
  override at(rank: number): ShownItem | null {
    if (rank < 0) return null;
    this.ranks ??= this.ranksOfHidden();
    const { ranks } = this;
    const skipped = bisect(0, ranks.length, (i) => ranks[i] - i <= rank);
    return this.allItems.at(rank + skipped);
  }

  override fieldAt(rank: number): string | null {
    return this.at(rank)?.field ?? null;
  }

  private ranksOfHidden(): number[] {
    const ranks: number[] = [];
    eachDue(this.deadlines, this.now, (field) => {
      if (this.allItems.entry(field) !== null) ranks.push(this.allItems.rank(field));
    });
    return ranks.sort((a, b) => a - b);
  }
}
