/**
 * The scoring functions that rank the hits of a text query, with the formulas of Redis's manual. A score depends on
 * statistics of the whole index. A node that holds only some of the keys is given those statistics with the query.
 */

import type { Allowance } from '../../base/budget.ts';
import { ReplyError } from '../../base/errors.ts';
import { notBuilt, shown } from '../core/arguments.ts';
import type { Meter } from '../core/meter.ts';
import { type Doc, GAP } from '../index/doc.ts';
import type { Schema } from '../index/schema.ts';
import type { TextIndex, Totals } from '../index/text-index.ts';
import type { Condition, Scorer } from './conditions.ts';
import { spreadOf } from './proximity.ts';
import { docsWithTerm } from './text-conditions.ts';

/** BM25's parameters: how soon the repetitions of a word stop counting, and how much a doc's length matters. */
const K1 = 1.2;
const B = 0.75;

/** An estimate of what the count of one term takes in a map and in a list, in bytes. */
export const COUNT_BYTES = 128;

export const DEFAULT_SCORER = 'BM25STD';
const SCORERS = [DEFAULT_SCORER, 'BM25', 'TFIDF', 'TFIDF.DOCNORM', 'DISMAX', 'DOCSCORE'] as const;
const ABSENT_SCORERS = ['BM25STD.NORM', 'BM25STD.TANH', 'HAMMING'];
export type ScorerName = (typeof SCORERS)[number];

export function scorerNamed(name: string): ScorerName {
  const scorer = SCORERS.find((one) => one === name);
  if (scorer !== undefined) return scorer;
  throw ABSENT_SCORERS.includes(name)
    ? notBuilt(`the scorer ${name}`)
    : new ReplyError(`No such scorer ${shown(name)}`);
}

export interface Statistics extends Readonly<Totals> {
  docsWith(term: string): number;
}

/** The statistics of some of the docs, in a form that nodes can send to each other. */
export type Counts = [docs: number, length: number, docsByTerm: [string, number][]];

export function addCounts(all: readonly Counts[]): Counts {
  const byTerm = new Map<string, number>();
  for (const [, , terms] of all) for (const [term, docs] of terms) byTerm.set(term, (byTerm.get(term) ?? 0) + docs);
  const sum = (i: 0 | 1) => all.reduce((n, counts) => n + counts[i], 0);
  return [sum(0), sum(1), [...byTerm]];
}

/** Returns the given statistics, or else those of this node's index. They stay fixed while the query runs. */
export function statisticsOf(index: TextIndex, given: Counts | undefined, allowance: Allowance): Statistics {
  const [docs, length, terms] = given ?? [index.totals.docs, index.totals.length, []];
  allowance.take(terms.length * COUNT_BYTES);
  const byTerm = new Map(terms);
  return {
    docs: Math.max(1, docs),
    length,
    docsWith(term) {
      if (!byTerm.has(term)) {
        allowance.take(COUNT_BYTES);
        byTerm.set(term, given === undefined ? docsWithTerm(index, term) : 0);
      }
      // A doc may have changed since the counting.
      return Math.max(1, Math.min(docs, byTerm.get(term)!));
    },
  };
}

/** Returns the weighted frequency of the doc's most frequent word. */
function highestFrequency({ textFields }: Schema, doc: Doc, meter: Meter): number {
  const frequencies = new Map<unknown, number>();
  let highest = 0;
  for (const field of textFields)
    for (const word of doc.terms(field)) {
      meter.spend(1);
      const frequency = word === GAP ? 0 : (frequencies.get(word) ?? 0) + field.weight;
      frequencies.set(word, frequency);
      highest = Math.max(highest, frequency);
    }
  return highest;
}

const sum = (a: number, b: number) => a + b;

function bm25({ docs, length, docsWith }: Statistics): Scorer {
  const averageLength = length / docs || 1;
  return {
    ofUnion: sum,
    ofTerm(doc, term, frequency) {
      const idf = Math.log(1 + (docs - docsWith(term) + 0.5) / (docsWith(term) + 0.5));
      return (idf * frequency * (K1 + 1)) / (frequency + K1 * (1 - B + (B * doc.length) / averageLength));
    },
  };
}

const tfidf = ({ docs, docsWith }: Statistics): Scorer => ({
  ofUnion: sum,
  ofTerm: (_, term, frequency) => frequency * Math.log2(1 + docs / docsWith(term)),
});

const DISMAX: Scorer = { ofUnion: Math.max, ofTerm: (_doc, _term, frequency) => frequency };

/** Returns the score of a doc that has just passed the test of the query's condition. */
export type Ranking = (doc: Doc, meter: Meter) => number;

export function rankingOf(name: ScorerName, condition: Condition, schema: Schema, statistics: Statistics): Ranking {
  if (name === 'DOCSCORE') return () => schema.score;
  const scorer = name === 'DISMAX' ? DISMAX : name.startsWith('BM25') ? bm25(statistics) : tfidf(statistics);
  return (doc, meter) => {
    const score = condition.score?.(doc, meter, scorer) ?? 0;
    if (score === 0 || name === 'DISMAX') return score;
    if (name.startsWith('BM25')) return score * schema.score;
    const norm = name === 'TFIDF' ? highestFrequency(schema, doc, meter) : doc.length;
    return (score * schema.score) / norm / spreadOf(condition, doc, meter);
  };
}
