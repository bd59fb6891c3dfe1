/** What writes in a cluster leave in a document: numbers that are sums, and items whose containers are gone. */
import { isNumber } from '../../json/numbers.ts';
import type { Entry } from '../core/entry.ts';
import { hasOnlyPlainEntries } from '../core/item-counter.ts';
import type { Item, Items } from '../core/items.ts';
import { Document } from './document.ts';
import { idIn, PREFIX_BYTES, ROOT } from './layout.ts';

/** The numbers of documents that are being copied, by field. Only a walk from the root leads to an item's text. */
const copiedNumbers = new WeakMap<Items, { version: number; numbers: Map<string, string> }>();

/** A copy has no increments, so it gets their sum with the number in the text. */
export function copiedNumber({ field, data }: Item, items: Items): string | null {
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
    const entries: Entry[] = [];
    for (let e: Entry | null = head; e !== null; e = e.next) entries.push(e);
    if (entries.every(({ hlc }) => isOld(hlc))) {
      if (!shown.has(head.field.slice(0, PREFIX_BYTES))) orphans.push(head.field);
    }
    // a container that has lost against a sibling shows again if that alone is removed
    else if (entries.length > 1 && entries.some(({ data }) => idIn(data) !== '')) return [];
  }
  return orphans;
}
