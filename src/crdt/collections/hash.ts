/**
 * Hashes: an item for each field, with its value. A small hash shows its fields in the order in which they came, as
 * Redis does. `num` is the stamp of a field's first write while the hash is small, and 0 for later fields.
 */

import { namedField } from '../core/hashed-fields.ts';
import type { Item, Items } from '../core/items.ts';
import { HASH_ITEMS } from '../core/kinds.ts';

const kind = HASH_ITEMS;

export function hashField(name: string): string {
  return namedField(kind, name);
}

/** The items of a small hash in order of arrival. */
export function inOrderOfArrival(items: Items): Item[] {
  const list: Item[] = [];
  items.walk(0, 1, (item) => list.push(item));
  return list.length < 2 ? list : list.sort((a, b) => a.num - b.num);
}
