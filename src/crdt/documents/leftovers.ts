/**
 * Handles the state that concurrent writes leave in a JSON document, when the document is read, copied or cleaned up:
 *
 * - *weak* containers, which were created only because no value existed, and lose against any other value;
 * - *twins*, which are concurrently created containers that are read as one (see `twins.ts`);
 * - increments of a number, which are stored apart from the number;
 * - *orphans*, which are writes inside a container that has been deleted or replaced.
 */
import { isNumber } from '../../json/numbers.ts';
import type { Entry } from '../core/entry.ts';
import { hasOnlyPlainEntries, listOf, shownOf } from '../core/item-counter.ts';
import type { Item, Items, ShownItem } from '../core/items.ts';
import { copyEntry } from '../state/state.ts';
import { Document } from './document.ts';
import {
  DELETION_MARKER,
  idIn,
  isWeak,
  PART,
  PREFIX_BYTES,
  plainData,
  ROOT,
  sharedId,
  withoutWeakness,
} from './layout.ts';
import type { Value } from './value.ts';

/**
 * Resolves siblings that mix weak containers (created only because nothing existed) with other values, by ignoring the
 * weak ones. Returns null if the siblings are no such mix, so that the default rule applies.
 */
export function shownBesideWeak(head: Entry): ShownItem | null {
  if (head.field[PREFIX_BYTES] === PART) return null;
  const all = listOf(head);
  const others = all.filter(({ data }) => !isWeak(data));
  if (others.length === all.length || others.every(({ data }) => data === DELETION_MARKER)) return null;
  return shownOf(others.map(copyEntry).reduce((next, e) => Object.assign(e, { next })));
}

/**
 * Caches, for each document that is being copied, its written numbers and merged containers by field. The cache is
 * needed because a value can only be found from its field by walking the document from the root.
 */
const copiedValues = new WeakMap<Items, { version: number; document: Document; values: Map<string, Value> }>();

function writtenValue(items: Items, field: string): { document: Document; value: Value | undefined } {
  let known = copiedValues.get(items);
  if (known?.version !== items.version) {
    const document = new Document(items);
    const values = new Map<string, Value>();
    document.eachWritten((value) => (isNumber(value.text) || value.twins.length > 0) && values.set(value.field, value));
    known = { version: items.version, document, values };
    copiedValues.set(items, known);
  }
  return { document: known.document, value: known.values.get(field) };
}

/**
 * Returns the data that an item must have in a copy of its document; null if the data can be copied as it is. A copy
 * has neither increments nor siblings, so an incremented number becomes its total, and concurrently created containers
 * become one merged text. The copy's root is written unconditionally, so it loses its weak flag.
 */
export function copiedValue({ field, data }: Item, items: Items): string | null {
  if (isNumber(data)) return hasOnlyPlainEntries(items.entry(field)) ? null : (numberAt(items, field) ?? data);
  if (field[PREFIX_BYTES] !== PART && idIn(data) !== '' && items.entry(field)!.next !== null) {
    const { document, value } = writtenValue(items, field);
    if (value !== undefined && value.twins.length > 0) {
      const text = document.print(value);
      return plainData(sharedId(value.prefix, text), text);
    }
  }
  return field === ROOT && isWeak(data) ? withoutWeakness(data) : null;
}

function numberAt(items: Items, field: string): string | undefined {
  const text = writtenValue(items, field).value?.text;
  return text !== undefined && isNumber(text) ? text : undefined;
}

/**
 * Returns the fields of *orphans*: items whose container is no longer visible in the document. A recent item is never
 * an orphan, because the write that created its container may still be in flight.
 * @param isOld returns true if all nodes have long had the write with this timestamp, and all concurrent writes
 */
export function orphansOf(document: Document, isOld: (timestamp: number) => boolean): string[] {
  const shown = new Set([ROOT]);
  document.eachWritten((value) => {
    for (const { prefix } of [value, ...value.twins]) shown.add(prefix);
  });
  const orphans: string[] = [];
  for (const head of document.items.all()) {
    const entries = listOf(head);
    if (entries.every(({ hlc }) => isOld(hlc))) {
      if (!shown.has(head.field.slice(0, PREFIX_BYTES))) orphans.push(head.field);
    }
    // A container hidden by a sibling reappears if only that sibling is removed, so report no orphans yet.
    else if (entries.length > 1 && entries.some(({ data }) => idIn(data) !== '')) return [];
  }
  return orphans;
}
