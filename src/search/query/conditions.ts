/**
 * The conditions of a search query. Each condition can test a *doc* (the indexed form of a key), and can list candidate
 * docs from the index, which include all of its matches. Only the test decides whether a doc matches; the candidates
 * just save testing most docs.
 */
import { ReplyError } from '../../base/errors.ts';
import { METERS_PER_DEGREE, metersBetween } from '../core/distances.ts';
import { decoded, isWithinEdits } from '../core/words.ts';
import { type Doc, isGap, type Term } from '../index/doc.ts';
import type { InvertedIndex } from '../index/inverted-index.ts';
import type { Field } from '../index/schema.ts';

/** Most steps for testing one doc, which can't be interrupted. A step is about one comparison. */
const MAX_STEPS_AT_ONCE = 10_000_000;
const TOO_COSTLY = new ReplyError('ERR the query needs too much work for one document: use fewer terms');
/** The cost in steps of a lookup in the tree of terms, and of computing a geographic distance. */
const LOOKUP_STEPS = 16;
/** Most candidate lists that a query keeps while it looks for its most selective part. Then it uses the best so far. */
const MAX_KEPT_LISTS = 200_000;
/** Sorts behind every byte. */
const LAST = '\u0100';
const NO_DOCS: readonly Doc[] = [];

/** Counts the work since others last had a chance to run. */
export class Meter {
  steps = 0;
  keptLists = 0;

  spend(steps: number): void {
    this.steps += steps;
    if (this.steps > MAX_STEPS_AT_ONCE) throw TOO_COSTLY;
  }
}

export interface Condition {
  test(doc: Doc, meter: Meter): boolean;
  /** An empty list is a chance for a break. */
  candidates(index: InvertedIndex, meter: Meter): IterableIterator<readonly Doc[]>;
}

const amongAll = (test: Condition['test']): Condition => ({ test, candidates: (index) => [index.all.docs].values() });

export const EVERYTHING = amongAll(() => true);
export const not = (inner: Condition) => amongAll((doc, meter) => !inner.test(doc, meter));
export const lacks = (field: Field) => amongAll((doc) => !doc.has(field));

export function anyOf(parts: readonly Condition[]): Condition {
  if (parts.length === 1) return parts[0];
  return {
    test(doc, meter) {
      meter.spend(parts.length);
      return parts.some((part) => part.test(doc, meter));
    },
    *candidates(index, meter) {
      for (const part of parts) yield* part.candidates(index, meter);
    },
  };
}

export const NOTHING = anyOf([]);

export function allOf(parts: readonly Condition[]): Condition {
  if (parts.length === 1) return parts[0];
  return {
    test(doc, meter) {
      meter.spend(parts.length);
      return parts.every((part) => part.test(doc, meter));
    },
    /**
     * Yields the candidates of the most selective part. The part with the fewest so far advances until one part ends.
     */
    *candidates(index, meter) {
      const runs = parts.map((part) => ({ rest: part.candidates(index, meter), lists: [NO_DOCS], size: 0 }));
      for (;;) {
        meter.spend(runs.length);
        const least = runs.reduce((a, b) => (b.size < a.size ? b : a));
        const { done, value } = least.rest.next();
        if (done) return yield* least.lists;
        least.size += value.length || 1;
        if (value.length > 0) least.lists.push(value);
        if (value.length > 0 && ++meter.keptLists > MAX_KEPT_LISTS) {
          yield* least.lists;
          return yield* least.rest;
        }
        yield NO_DOCS;
      }
    },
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

/** Builds the condition that a doc has a matching term. All matching terms lie between `low` and `high`. */
function hasFitting<T extends Term>(
  field: Field,
  low: T,
  high: T,
  fits: (term: T, meter: Meter) => boolean,
): Condition {
  return {
    test: (doc, meter) => termsIn(doc, field, meter).some((term) => !isGap(field, term) && fits(term as T, meter)),
    *candidates(index, meter) {
      for (const [term, docs] of index.postingsOf(field).range(low, high)) {
        meter.spend(LOOKUP_STEPS);
        yield fits(term as T, meter) ? docs : NO_DOCS;
      }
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
  return hasFitting(field, low.value, high.value, fits);
}

/** `part*`, `*part` or `*part*`. */
export function hasPart(field: Field, part: string, anyBefore: boolean, anyAfter: boolean): Condition {
  const start = anyBefore ? '' : part;
  return hasFitting(field, start, start + LAST, (term, meter) => {
    meter.spend(anyBefore && anyAfter ? term.length : Math.min(term.length, part.length));
    return !anyBefore ? term.startsWith(part) : anyAfter ? term.includes(part) : term.endsWith(part);
  });
}

export function hasSimilar(field: Field, word: string, edits: number): Condition {
  const letters = decoded(word);
  return hasFitting<string>(field, '', LAST, (term, meter) => {
    meter.spend(term.length + 3 ** edits);
    return isWithinEdits(letters, decoded(term), edits);
  });
}

export function hasPhrase(field: Field, words: readonly string[]): Condition {
  return {
    test: (doc, meter) =>
      termsIn(doc, field, meter).some((term, at, terms) => {
        if (term !== words[0]) return false;
        meter.spend(words.length);
        return words.every((word, i) => terms[at + i] === word);
      }),
    candidates: allOf(words.map((word) => hasOneOf(field, [word]))).candidates,
  };
}

export function isNear(field: Field, lon: number, lat: number, meters: number): Condition {
  // a meter more, against rounding
  const degrees = (meters + 1) / METERS_PER_DEGREE;
  return {
    test: (doc, meter) =>
      doc.terms(field).some((term, i) => {
        meter.spend(LOOKUP_STEPS);
        return metersBetween(lon, lat, doc.longitudes(field)[i], term as number) <= meters;
      }),
    candidates: hasFitting(field, lat - degrees, lat + degrees, () => true).candidates,
  };
}
