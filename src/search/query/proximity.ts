/**
 * Tests how close together the words of a query stand in a doc, for phrases, `SLOP` and `INORDER`. The *slop* of a
 * match is the number of other words between its first word and its last.
 */
import { maxOf, minOf } from '../../base/lists.ts';
import type { Meter } from '../core/meter.ts';
import type { Doc } from '../index/doc.ts';
import { allOf, type Condition, type Proximity, positionsOfEach } from './conditions.ts';

export const ANYWHERE: Proximity = { slop: Infinity, isInOrder: false };
export const PHRASE: Proximity = { slop: 0, isInOrder: true };

/** Returns the slop that a client means. As in Redis, a negative number sets no limit. */
export const slopOf = (given: number) => (given < 0 ? Infinity : given);

type Lists = readonly (readonly number[])[];

/** Returns true if one position of each list can be chosen so that they ascend, and span at most `span` positions. */
function fitInOrder(lists: Lists, span: number, meter: Meter): boolean {
  const next = lists.map(() => 0);
  for (const first of lists[0]) {
    let last = first;
    for (let i = 1; i < lists.length && last - first < span; i++) {
      meter.spend(1);
      while (lists[i][next[i]] <= last) next[i]++;
      if (next[i] === lists[i].length) return false;
      last = lists[i][next[i]];
    }
    if (last - first < span) return true;
  }
  return false;
}

/** Returns the fewest consecutive positions that include a position of each list. */
function leastSpan(lists: Lists, meter: Meter): number {
  const next = lists.map(() => 0);
  for (let least = Infinity; ;) {
    meter.spend(lists.length);
    const positions = lists.map((list, i) => list[next[i]]);
    const first = minOf(positions);
    least = Math.min(least, maxOf(positions) - first + 1);
    const i = positions.indexOf(first);
    if (++next[i] === lists[i].length) return least;
  }
}

/** Builds the intersection of `parts`, whose words must stand as close together as `proximity` says. */
export function together(parts: readonly Condition[], proximity: Proximity): Condition {
  if (parts.length === 1) return parts[0];
  const { slop, isInOrder } = proximity;
  const all: Condition = { ...allOf(parts), withProximity: (changes) => together(parts, { ...proximity, ...changes }) };
  if (slop === Infinity && !isInOrder) return all;
  return {
    ...all,
    test(doc, meter) {
      if (!all.test(doc, meter)) return false;
      const lists = positionsOfEach(parts, doc, meter);
      const span = lists.length + slop;
      return lists.length < 2 || (isInOrder ? fitInOrder(lists, span, meter) : leastSpan(lists, meter) <= span);
    },
  };
}

/** Returns the positions of each word through which a doc matches, in the order of the query. */
function positionsOfWords(condition: Condition, doc: Doc, meter: Meter): Lists {
  if (condition.parts === undefined) return positionsOfEach([condition], doc, meter);
  return condition.test(doc, meter) ? condition.parts.flatMap((part) => positionsOfWords(part, doc, meter)) : [];
}

/** Returns the root of the sum of the squared distances between consecutive words of a query, and at least 1. */
export function spreadOf(condition: Condition, doc: Doc, meter: Meter): number {
  const lists = positionsOfWords(condition, doc, meter);
  let sum = 0;
  for (let i = 1; i < lists.length; i++) sum += (leastSpan([lists[i - 1], lists[i]], meter) - 1) ** 2;
  return Math.max(1, Math.sqrt(sum));
}
