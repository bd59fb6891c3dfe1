/**
 * The conditions on the words of a query. A query may have many words, and a doc long texts, so `QueryWords` reads a
 * doc's text only once, and notes for each condition where it matches.
 *
 * A condition matches *terms*, each of which has statistics of its own. A term is a word, or a stem that stands for the
 * other forms of a word. As in Redis, a doc with the very word of the query scores for both the word and its stem.
 */
import type { Allowance } from '../../base/budget.ts';
import type { Meter } from '../core/meter.ts';
import type { Stemmer } from '../core/stemmers.ts';
import { decoded, isWithinEdits } from '../core/words.ts';
import { type Doc, GAP } from '../index/doc.ts';
import { type Field, isStemmed, type Schema } from '../index/schema.ts';
import { indexedStem, type TextIndex } from '../index/text-index.ts';
import { type Condition, LAST, LOOKUP_STEPS, type Pattern, postingsIn } from './conditions.ts';

/** As in Redis, this many positions lie between the texts of an array. One position lies between two fields. */
const ARRAY_GAP = 100;
/** A query remembers which conditions the words of documents match. Beyond this many bytes it starts afresh. */
const MAX_KNOWN_BYTES = 8 * 1024 * 1024;
/** Estimates in bytes: an entry of a map or set, a list of uses, each use, and each match in a doc. */
const ENTRY_BYTES = 48;
const LIST_BYTES = 176;
const USE_BYTES = 64;
const MATCH_BYTES = 36;
/** The steps for noting one match of a word, which takes far longer than a comparison. */
const MATCH_STEPS = 16;
/** Marks a term as a stem. No word has a capital letter. */
const STEM = 'S';

export const docsWithTerm = ({ words, stems }: TextIndex, term: string) =>
  term.startsWith(STEM) ? stems.countWith(term.slice(STEM.length)) : words.countWith(term);

/** The fields in which a word or pattern is sought. */
export interface TextFields {
  readonly all: ReadonlySet<Field>;
  /** True if one of the fields is stemmed. */
  readonly hasStems: boolean;
}

/** One word or pattern of a query. */
interface Matcher {
  readonly fields: ReadonlySet<Field>;
  /** Returns the terms through which a document's word matches, if any. */
  matches(word: string, stem: string | null, meter: Meter): readonly { term: string; needsStems: boolean }[];
  postings(index: TextIndex, meter: Meter): Iterable<[term: string, docs: readonly Doc[]]>;
}

/** Where a matcher has matched in the doc that was read last. The three lists have one entry for each match. */
class Occurrences {
  readonly matcher: Matcher;
  positions: number[] = [];
  terms: string[] = [];
  weights: number[] = [];

  constructor(matcher: Matcher) {
    this.matcher = matcher;
  }

  clear(): void {
    this.positions = [];
    this.terms = [];
    this.weights = [];
  }

  add(position: number, term: string, weight: number): void {
    this.positions.push(position);
    this.terms.push(term);
    this.weights.push(weight);
  }

  /** Returns the weighted frequency of each term. */
  frequencies(): Map<string, number> {
    const sums = new Map<string, number>();
    for (const [i, term] of this.terms.entries()) sums.set(term, (sums.get(term) ?? 0) + this.weights[i]);
    return sums;
  }
}

interface Use {
  readonly occurrences: Occurrences;
  readonly term: string;
  readonly needsStems: boolean;
}

const NO_MATCH: readonly never[] = [];

export function similarTo(word: string, edits: number): Pattern<string> {
  const letters = decoded(word);
  return {
    low: '',
    high: LAST,
    fits(term, meter) {
      meter.spend(term.length + 3 ** edits);
      return isWithinEdits(letters, decoded(term), edits);
    },
  };
}

export class QueryWords {
  private readonly schema: Schema;
  private readonly all: Occurrences[] = [];
  private readonly searchedFields = new Set<Field>();
  private readonly usesByWord = new Map<string, readonly Use[]>();
  private hasStems = false;
  private lastDoc: Doc | null = null;
  /** The matchers that have matched in `lastDoc`. The lists of all others are empty. */
  private readonly matched: Occurrences[] = [];
  private readonly allowance: Allowance;
  /** What `usesByWord` takes, and what the lists of `matched` take, in bytes. */
  private knownBytes = 0;
  private matchedBytes = 0;

  constructor(schema: Schema, allowance: Allowance) {
    this.allowance = allowance;
    this.schema = schema;
  }

  get isEmpty(): boolean {
    return this.all.length === 0;
  }

  /** Prepares fields for any number of calls of `word` and `pattern`. */
  searchIn(fields: readonly Field[]): TextFields {
    this.allowance.take(fields.length * ENTRY_BYTES);
    for (const field of fields) this.searchedFields.add(field);
    return { all: new Set(fields), hasStems: fields.some(isStemmed) };
  }

  /** Builds the condition that one of the fields has the word. With a stemmer, its other forms match too. */
  word(fields: TextFields, word: string, stemmer: Stemmer | null): Condition {
    const stem = stemmer !== null && fields.hasStems ? stemmer.stemOf(word) : null;
    this.hasStems ||= stem !== null;
    return this.conditionOf({
      fields: fields.all,
      matches(other, otherStem) {
        const asWord = other === word || other === stem ? [{ term: other, needsStems: other !== word }] : NO_MATCH;
        return stem !== null && otherStem === stem ? [...asWord, { term: STEM + stem, needsStems: true }] : asWord;
      },
      *postings({ words, stems }, meter) {
        meter.spend(LOOKUP_STEPS);
        yield [word, words.docsWith(word)];
        if (stem === null) return;
        if (stem !== word) yield [stem, words.docsWith(stem)];
        yield [STEM + stem, stems.docsWith(stem)];
      },
    });
  }

  /** Builds the condition that one of the fields has a word that fits the pattern. */
  pattern(fields: TextFields, pattern: Pattern<string>): Condition {
    return this.conditionOf({
      fields: fields.all,
      matches: (term, _, meter) => (pattern.fits(term, meter) ? [{ term, needsStems: false }] : NO_MATCH),
      postings: ({ words }, meter) => postingsIn(words, pattern, meter),
    });
  }

  /** Yields each term of the index that the query can match, with its docs. A term may come more than once. */
  *postings(index: TextIndex, meter: Meter): Generator<[term: string, docs: readonly Doc[]]> {
    for (const { matcher } of this.all) yield* matcher.postings(index, meter);
  }

  private conditionOf(matcher: Matcher): Condition {
    const occurrences = new Occurrences(matcher);
    this.all.push(occurrences);
    return {
      test: (doc, meter) => {
        if (doc !== this.lastDoc) this.read(doc, meter);
        return occurrences.positions.length > 0;
      },
      *candidates(index, meter) {
        for (const [, docs] of matcher.postings(index.text, meter)) yield docs;
      },
      score(doc, meter, scorer) {
        let score = 0;
        meter.spend(LOOKUP_STEPS + occurrences.terms.length);
        for (const [term, frequency] of occurrences.frequencies())
          score = scorer.ofUnion(score, scorer.ofTerm(doc, term, frequency));
        return score;
      },
      positions: () => occurrences.positions,
    };
  }

  /** Finds the occurrences of all matchers in a doc. */
  private read(doc: Doc, meter: Meter): void {
    this.forgetLastDoc();
    this.lastDoc = doc;
    let position = 0;
    for (const field of this.schema.textFields) {
      const words = doc.terms(field) as readonly string[];
      if (this.searchedFields.has(field)) {
        meter.spend(words.length);
        for (let i = 0; i < words.length; i++) {
          if (words[i] === GAP) position += ARRAY_GAP - 1;
          else
            for (const { occurrences, term, needsStems } of this.usesOf(words[i], meter)) {
              meter.spend(1);
              if (!occurrences.matcher.fields.has(field) || (needsStems && !isStemmed(field))) continue;
              meter.spend(MATCH_STEPS);
              if (occurrences.positions.length === 0) this.matched.push(occurrences);
              occurrences.add(position + i, term, field.weight);
              this.matchedBytes += MATCH_BYTES;
            }
        }
      }
      position += words.length + 1;
    }
    this.allowance.take(this.matchedBytes);
  }

  /** Frees the matches of the last doc, and the known words if they take too much memory. */
  private forgetLastDoc(): void {
    while (this.matched.length > 0) this.matched.pop()!.clear();
    this.allowance.giveBack(this.matchedBytes);
    this.matchedBytes = 0;
    if (this.knownBytes <= MAX_KNOWN_BYTES && !this.allowance.isScarce) return;
    this.usesByWord.clear();
    this.allowance.giveBack(this.knownBytes);
    this.knownBytes = 0;
  }

  private usesOf(word: string, meter: Meter): readonly Use[] {
    const known = this.usesByWord.get(word);
    if (known !== undefined) return known;
    const stem = this.hasStems ? indexedStem(this.schema, word) : null;
    const uses: Use[] = [];
    meter.spend(LOOKUP_STEPS + this.all.length);
    for (const occurrences of this.all)
      for (const { term, needsStems } of occurrences.matcher.matches(word, stem, meter))
        uses.push({ occurrences, term, needsStems });
    const bytes = ENTRY_BYTES + (uses.length === 0 ? 0 : LIST_BYTES + uses.length * USE_BYTES);
    this.knownBytes += bytes;
    this.allowance.take(bytes);
    this.usesByWord.set(word, uses.length === 0 ? NO_MATCH : uses);
    return uses;
  }
}
