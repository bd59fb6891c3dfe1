/**
 * Reads a node's posting lists without testing docs: to count the words of a query, and to list the tags of a field.
 */
import type { Work } from '../../base/time-slices.ts';
import { Meter } from '../core/meter.ts';
import type { Doc } from '../index/doc.ts';
import { type InvertedIndex, isIn } from '../index/inverted-index.ts';
import { type Field, isIndexed } from '../index/schema.ts';
import { LAST, LOOKUP_STEPS } from './conditions.ts';
import type { Query } from './query.ts';
import { COUNT_BYTES, type Counts } from './scoring.ts';

/** The steps for looking at one doc of a list. */
const DOC_STEPS = 4;

/** Returns the statistics that the scores of a query need, for the docs in the given hash slots. */
export function* countTerms(
  index: InvertedIndex,
  { words, allowance }: Query,
  hasSlot: (slot: number) => boolean,
): Work<Counts> {
  const meter = new Meter();
  const byTerm = new Map<string, number>();
  for (const [term, docs] of words.postings(index.text, meter)) {
    let count = 0;
    if (!byTerm.has(term))
      for (const doc of docs) {
        if (doc.removed === 0 && hasSlot(doc.slot)) count++;
        if (meter.isDueAfter(DOC_STEPS)) yield;
      }
    if (count > 0) {
      allowance.take(COUNT_BYTES);
      byTerm.set(term, count);
    }
    if (meter.isDueAfter(LOOKUP_STEPS)) yield;
  }
  const { docs, length } = index.text.totalsIn(hasSlot);
  return [docs, length, [...byTerm]];
}

/** Returns how many of the docs are wanted, and the last of these. */
export function* countWanted(
  docs: Iterable<Doc>,
  isWanted: (doc: Doc) => boolean,
): Work<{ count: number; last: Doc | null }> {
  const meter = new Meter();
  let count = 0;
  let last: Doc | null = null;
  for (const doc of docs) {
    if (isWanted(doc)) [count, last] = [count + 1, doc];
    if (meter.isDueAfter(LOOKUP_STEPS)) yield;
  }
  return { count, last };
}

/** Passes each tag that a wanted doc has to `use`. */
export function* listTags(
  index: InvertedIndex,
  field: Field,
  isWanted: (doc: Doc) => boolean,
  use: (tag: string) => void,
): Work<void> {
  if (!isIndexed(field)) return;
  const meter = new Meter();
  const snapshot = index.openSnapshot();
  try {
    for (const [tag, docs] of index.postingsOf(field).range('', LAST))
      for (const doc of docs) {
        if (meter.isDueAfter(LOOKUP_STEPS)) yield;
        if (!isIn(snapshot, doc) || !isWanted(doc)) continue;
        use(tag as string);
        break;
      }
  } finally {
    index.closeSnapshot(snapshot);
  }
}
