/**
 * The part of an inverted index that covers text. All `TEXT` fields share one set of posting lists, because a score
 * depends on how many docs have a word in any field. A second set lists the docs by the stems of their words.
 */
import { type Doc, GAP } from './doc.ts';
import { Postings } from './postings.ts';
import { isStemmed, type Schema } from './schema.ts';

/** As in Redis, a shorter word of a document is not stemmed. */
const MIN_STEMMED_BYTES = 4;

/** An estimate of what the totals of one hash slot take, in bytes. */
const SLOT_BYTES = 80;

/** The number of docs, and the sum of their lengths. */
export interface Totals {
  docs: number;
  length: number;
}

/** Returns the stem under which a document's word is indexed besides itself, or null if it has no other stem. */
export function indexedStem({ stemmer }: Schema, word: string): string | null {
  const stem = word.length < MIN_STEMMED_BYTES ? word : stemmer.stemOf(word);
  return stem === word ? null : stem;
}

export class TextIndex {
  readonly words = new Postings();
  readonly stems = new Postings();
  readonly totals: Totals = { docs: 0, length: 0 };
  /** The totals by hash slot, from which a node adds up those of its share of the keys. */
  private readonly totalsBySlot = new Map<number, Totals>();
  private readonly schema: Schema;

  constructor(schema: Schema) {
    this.schema = schema;
  }

  get totalsBytes(): number {
    return this.totalsBySlot.size * SLOT_BYTES;
  }

  add(doc: Doc): void {
    for (const field of this.schema.textFields) {
      const hasStems = isStemmed(field);
      doc.shareTerms(field, (word) => {
        if (word === GAP) return word;
        const stem = hasStems ? indexedStem(this.schema, word as string) : null;
        if (stem !== null) this.stems.add(stem, doc);
        return this.words.add(word, doc);
      });
    }
  }

  remove(doc: Doc): void {
    const [words, stems] = [new Set<string>(), new Set<string>()];
    for (const field of this.schema.textFields)
      for (const word of doc.terms(field) as string[]) {
        if (word === GAP) continue;
        const stem = isStemmed(field) ? indexedStem(this.schema, word) : null;
        if (stem !== null) stems.add(stem);
        words.add(word);
      }
    for (const word of words) this.words.remove(word);
    for (const stem of stems) this.stems.remove(stem);
  }

  /** Returns the totals of the docs in some hash slots. */
  totalsIn(hasSlot: (slot: number) => boolean): Totals {
    const sum = { docs: 0, length: 0 };
    for (const [slot, { docs, length }] of this.totalsBySlot) {
      if (!hasSlot(slot)) continue;
      sum.docs += docs;
      sum.length += length;
    }
    return sum;
  }

  /** Adds a doc to the totals, or subtracts it if `sign` is -1. */
  count({ slot, length }: Doc, sign: number): void {
    const ofSlot = this.totalsBySlot.getOrInsertComputed(slot, () => ({ docs: 0, length: 0 }));
    for (const totals of [this.totals, ofSlot]) {
      totals.docs += sign;
      totals.length += sign * length;
    }
    if (ofSlot.docs === 0) this.totalsBySlot.delete(slot);
  }
}
