/**
 * The conditions of a search query. Each condition can test a *doc* (the indexed form of a key), and can list candidate
 * docs from the index, which include all of its matches. Only the test decides whether a doc matches; the candidates
 * just save testing most docs.
 *
 * This file has the logical operators, and the conditions on tags, numbers and places. Those on text and on vectors are
 * in `text-conditions.ts` and `vector-conditions.ts`.
 */
import { METERS_PER_DEGREE, metersBetween } from '../core/distances.ts';
import type { Meter } from '../core/meter.ts';
import { occurrences } from '../core/substrings.ts';
import type { Doc, Term } from '../index/doc.ts';
import type { InvertedIndex } from '../index/inverted-index.ts';
import type { Postings } from '../index/postings.ts';
import type { Field } from '../index/schema.ts';

/** The cost in steps of a lookup in the tree of terms, and of computing a geographic distance. */
export const LOOKUP_STEPS = 16;
/** Most candidate lists that a query keeps while it looks for its most selective part. Then it uses the best so far. */
const MAX_KEPT_LISTS = 200_000;
/** Estimates in bytes: a list of candidates that is kept, and a paused walk over the candidates of a condition. */
export const KEPT_LIST_BYTES = 72;
const WALK_BYTES = 4096;
/** Sorts behind every byte. */
export const LAST = '\u0100';
const NO_DOCS: readonly Doc[] = [];

/** A scoring function, applied to the statistics of one index. */
export interface Scorer {
  /** Returns the score of a word or stem that occurs in the doc with this weighted frequency. */
  ofTerm(doc: Doc, term: string, frequency: number): number;
  /** Combines the scores of two alternatives that both match. */
  ofUnion(a: number, b: number): number;
}

export interface Proximity {
  /** The most other words between the first and the last word of a match. It may be infinite. */
  readonly slop: number;
  readonly isInOrder: boolean;
}

export interface Condition {
  test(doc: Doc, meter: Meter): boolean;
  /** Yields lists of candidates. An empty list is a chance for a break. */
  candidates(index: InvertedIndex, meter: Meter): IterableIterator<readonly Doc[]>;
  /** Returns the score of a doc that has passed the test. A condition without this method scores 0. */
  score?(doc: Doc, meter: Meter, scorer: Scorer): number;
  /** Returns the ascending positions of the matching words in a doc that has passed the test. */
  positions?(doc: Doc, meter: Meter): readonly number[];
  /** The operands, if this is a union, an intersection or an optional part. */
  readonly parts?: readonly Condition[];
  /** Returns the same sequence of words with another proximity. Other conditions lack this method. */
  withProximity?(changes: Partial<Proximity>): Condition;
}

const amongAll = (test: Condition['test']): Condition => ({ test, candidates: (index) => [index.all.docs].values() });

export const EVERYTHING = amongAll(() => true);
export const not = (inner: Condition) => amongAll((doc, meter) => !inner.test(doc, meter));
export const lacks = (field: Field) => amongAll((doc) => !doc.has(field));

/** Returns the positions of the parts that match the doc and have any, with one list for each part. */
export function positionsOfEach(parts: readonly Condition[], doc: Doc, meter: Meter): (readonly number[])[] {
  const lists = parts.map((part) => (part.positions && part.test(doc, meter) ? part.positions(doc, meter) : []));
  for (const list of lists) meter.spend(1 + list.length);
  return lists.filter((list) => list.length > 0);
}

/** Returns the ascending positions that are in any of some ascending lists, each position once. */
function unionOf(lists: readonly (readonly number[])[]): readonly number[] {
  const half = lists.length >> 1;
  const [a = [], b = []] = lists.length <= 2 ? lists : [unionOf(lists.slice(0, half)), unionOf(lists.slice(half))];
  const union: number[] = [];
  for (let i = 0, k = 0, last = -1; i < a.length || k < b.length;) {
    const position = k === b.length || (i < a.length && a[i] <= b[k]) ? a[i++] : b[k++];
    if (position !== last) union.push((last = position));
  }
  return union;
}

const mergedPositions = (parts: readonly Condition[]) => (doc: Doc, meter: Meter) =>
  unionOf(positionsOfEach(parts, doc, meter));

/** Builds a condition that every doc passes, and that only raises the score of those that match `inner`. */
export function optional(inner: Condition): Condition {
  return {
    ...EVERYTHING,
    parts: [inner],
    score: (doc, meter, scorer) => (inner.score && inner.test(doc, meter) ? inner.score(doc, meter, scorer) : 0),
    positions: mergedPositions([inner]),
  };
}

export function weighted(inner: Condition, weight: number): Condition {
  const { score, withProximity } = inner;
  if (score === undefined) return inner;
  return {
    ...inner,
    // Huge weights can make a score infinite, and 0 times that is not a number.
    score: (doc, meter, scorer) => weight * score(doc, meter, scorer) || 0,
    withProximity: withProximity && ((changes) => weighted(withProximity(changes), weight)),
  };
}

export function anyOf(parts: readonly Condition[]): Condition {
  if (parts.length === 1) return parts[0];
  return {
    parts,
    test(doc, meter) {
      meter.spend(parts.length);
      return parts.some((part) => part.test(doc, meter));
    },
    *candidates(index, meter) {
      for (const part of parts) yield* part.candidates(index, meter);
    },
    score(doc, meter, scorer) {
      let score = 0;
      for (const part of parts)
        if (part.score && part.test(doc, meter)) score = scorer.ofUnion(score, part.score(doc, meter, scorer));
      return score;
    },
    positions: mergedPositions(parts),
  };
}

export const NOTHING = anyOf([]);

export function allOf(parts: readonly Condition[]): Condition {
  if (parts.length === 1) return parts[0];
  return {
    parts,
    test(doc, meter) {
      meter.spend(parts.length);
      return parts.every((part) => part.test(doc, meter));
    },
    /**
     * Yields the candidates of the most selective part. The part with the fewest so far advances until one part ends.
     */
    *candidates(index, meter) {
      meter.keep(parts.length * WALK_BYTES);
      const runs = parts.map((part) => ({ rest: part.candidates(index, meter), lists: [NO_DOCS], size: 0 }));
      for (;;) {
        meter.spend(runs.length);
        const least = runs.reduce((a, b) => (b.size < a.size ? b : a));
        const { done, value } = least.rest.next();
        if (done) return yield* least.lists;
        least.size += value.length || 1;
        if (value.length > 0) {
          meter.keep(KEPT_LIST_BYTES);
          least.lists.push(value);
          if (++meter.keptLists > MAX_KEPT_LISTS) {
            yield* least.lists;
            return yield* least.rest;
          }
        }
        yield NO_DOCS;
      }
    },
    score: (doc, meter, scorer) => parts.reduce((sum, part) => sum + (part.score?.(doc, meter, scorer) ?? 0), 0),
    positions: mergedPositions(parts),
  };
}

function termsIn(doc: Doc, field: Field, meter: Meter): readonly Term[] {
  const terms = doc.terms(field);
  meter.spend(1 + terms.length);
  return terms;
}

export function hasOneOf(field: Field, terms: readonly Term[]): Condition {
  const wanted = new Set(terms);
  return {
    test: (doc, meter) => termsIn(doc, field, meter).some((term) => wanted.has(term)),
    *candidates(index, meter) {
      for (const term of wanted) {
        meter.spend(LOOKUP_STEPS);
        yield index.postingsOf(field).docsWith(term);
      }
    },
  };
}

/** A set of terms, all of which lie between `low` and `high`. */
export interface Pattern<T extends Term> {
  readonly low: T;
  readonly high: T;
  fits(term: T, meter: Meter): boolean;
}

/** Yields the terms between a pattern's limits with their docs. A term that does not fit comes with no docs. */
export function* postingsIn<T extends Term>(
  postings: Postings,
  { low, high, fits }: Pattern<T>,
  meter: Meter,
): Generator<[T, readonly Doc[]]> {
  for (const [term, docs] of postings.range(low, high)) {
    meter.spend(LOOKUP_STEPS);
    yield [term as T, fits(term as T, meter) ? docs : NO_DOCS];
  }
}

export function hasFitting<T extends Term>(field: Field, pattern: Pattern<T>): Condition {
  return {
    test: (doc, meter) => termsIn(doc, field, meter).some((term) => pattern.fits(term as T, meter)),
    *candidates(index, meter) {
      for (const [, docs] of postingsIn(index.postingsOf(field), pattern, meter)) yield docs;
    },
  };
}

export interface Bound {
  readonly value: number;
  readonly isOpen: boolean;
}

export function inRange(field: Field, low: Bound, high: Bound): Condition {
  const fits = (n: number) =>
    (low.isOpen ? n > low.value : n >= low.value) && (high.isOpen ? n < high.value : n <= high.value);
  return hasFitting(field, { low: low.value, high: high.value, fits });
}

/** Returns the pattern of `part*`, `*part` or `*part*`. */
export function containing(part: string, anyBefore: boolean, anyAfter: boolean): Pattern<string> {
  const low = anyBefore ? '' : part;
  return {
    low,
    high: low + LAST,
    fits(term, meter) {
      meter.spend(anyBefore && anyAfter ? term.length : Math.min(term.length, part.length));
      return !anyBefore ? term.startsWith(part) : anyAfter ? occurrences(term, part, 1) > 0 : term.endsWith(part);
    },
  };
}

export function isNear(field: Field, lon: number, lat: number, meters: number): Condition {
  // One meter is added against rounding.
  const degrees = (meters + 1) / METERS_PER_DEGREE;
  return {
    test: (doc, meter) =>
      doc.terms(field).some((term, i) => {
        meter.spend(LOOKUP_STEPS);
        return metersBetween(lon, lat, doc.longitudes(field)[i], term as number) <= meters;
      }),
    candidates: hasFitting(field, { low: lat - degrees, high: lat + degrees, fits: () => true }).candidates,
  };
}
