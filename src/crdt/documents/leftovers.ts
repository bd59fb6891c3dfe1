/** What writes in a cluster leave in a document: weak containers, numbers that are sums, and items whose containers are gone. */
import { isNumber } from '../../json/numbers.ts';
import type { Entry } from '../core/entry.ts';
import { hasOnlyPlainEntries, listOf, shownOf } from '../core/item-counter.ts';
import type { Item, Items, ShownItem } from '../core/items.ts';
import { copyEntry } from '../state/state.ts';
import { Document } from './document.ts';
import { idIn, isWeak, MARK, PART, PREFIX_BYTES, ROOT, withoutWeakness } from './layout.ts';

/** What siblings show if a weak container stands beside a value; otherwise null. */
export function shownBesideWeak(head: Entry): ShownItem | null {
  if (head.field[PREFIX_BYTES] === PART) return null;
  const all = listOf(head);
  const others = all.filter(({ data }) => !isWeak(data));
  if (others.length === all.length || others.every(({ data }) => data === MARK)) return null;
  return shownOf(others.map(copyEntry).reduce((next, e) => Object.assign(e, { next })));
}

/** The numbers of documents that are being copied, by field. Only a walk from the root leads to an item's text. */
const copiedNumbers = new WeakMap<Items, { version: number; numbers: Map<string, string> }>();

/** A copy has no increments, so it gets their sum with the number in the text. Its root is set, so it is not weak. */
export function copiedValue({ field, data }: Item, items: Items): string | null {
  if (field === ROOT && isWeak(data)) return withoutWeakness(data);
  if (!isNumber(data) || hasOnlyPlainEntries(items.entry(field))) return null;
  let known = copiedNumbers.get(items);
  if (known?.version !== items.version) {
    const numbers = new Map<string, string>();
    new Document(items).eachWritten(({ field, text }) => isNumber(text) && numbers.set(field, text));
    known = { version: items.version, numbers };
    copiedNumbers.set(items, known);
  }
  return known.numbers.get(field) ?? data;
}

/**
 * The fields of *orphans*: items in containers that are not shown. A young one is none yet, since its container may
 * only be late.
 * @param isOld has everybody long had the write with this stamp, and all that is concurrent with it?
 */
export function orphansOf(document: Document, isOld: (stamp: number) => boolean): string[] {
  const shown = new Set([ROOT]);
  document.eachWritten(({ prefix }) => shown.add(prefix));
  const orphans: string[] = [];
  for (const head of document.items.all()) {
    const entries = listOf(head);
    if (entries.every(({ hlc }) => isOld(hlc))) {
      if (!shown.has(head.field.slice(0, PREFIX_BYTES))) orphans.push(head.field);
    }
    // a container that has lost against a sibling shows again if that alone is removed
    else if (entries.length > 1 && entries.some(({ data }) => idIn(data) !== '')) return [];
  }
  return orphans;
}
