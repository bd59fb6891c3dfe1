/**
 * Redis hashes, stored as one CRDT item per hash field. Like Redis, a small hash returns its fields in insertion order.
 * For this, an item's `num` holds the timestamp of the field's first write. Fields that are added once the hash is
 * large have 0 there.
 */

import { namedField } from '../core/hashed-fields.ts';
import type { Item, Items } from '../core/items.ts';
import { HASH_ITEMS } from '../core/kinds.ts';

export function hashField(name: string): string {
  return namedField(HASH_ITEMS, name);
}

/** Returns the items of a small hash in insertion order. */
export function inOrderOfArrival(items: Items): Item[] {
  const list: Item[] = [];
  items.walk(0, 1, (item) => list.push(item));
  return list.length < 2 ? list : list.sort((a, b) => a.num - b.num);
}
