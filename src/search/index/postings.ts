/**
 * The posting lists of one field, or of all text: the terms in order, each with the docs that contain the term.
 *
 * A posting list is append-only, and is replaced when half of its docs are dead. So a query can keep reading a list
 * while the index changes, and removing a doc needs no search.
 */
import sortedBtree from 'sorted-btree';
import { detached } from '../core/words.ts';
import type { Doc, Term } from './doc.ts';

/** Terms that are taken from the tree at once. It may change between two such steps. */
const STEP_TERMS = 64;
/** What a term takes beside its text, and what its list takes beside the docs, in bytes. */
const TERM_BYTES = 48;
const LIST_BYTES = 160;
/** A term with at least this many docs counts as frequent. */
const FREQUENT_DOCS = 8;

export class PostingList {
  docs: Doc[];
  /** Its docs share this copy. */
  readonly term: Term;
  private dead = 0;

  constructor(term: Term, docs: Doc[]) {
    this.term = term;
    this.docs = docs;
  }

  /** The number of its docs that are still in the index. */
  get size(): number {
    return this.docs.length - this.dead;
  }

  /** One of its docs has left the index. */
  countDead(): void {
    if (2 * ++this.dead < this.docs.length) return;
    this.docs = this.docs.filter((doc) => doc.id >= 0);
    this.dead = 0;
  }
}

const bytesOf = (term: Term) => TERM_BYTES + (typeof term === 'string' ? term.length : 0);
const docsOf = (found: Doc | PostingList) => (found instanceof PostingList ? found.docs : [found]);
export const compareTerms = (a: Term, b: Term) => (a < b ? -1 : a === b ? 0 : 1);

export class Postings {
  bytes = 0;
  /** Most ids and times belong to one doc, which needs no list. */
  private readonly tree = new sortedBtree.default<Term, Doc | PostingList>(undefined, compareTerms);
  /** Finds most words of a text several times faster than the tree. */
  private readonly frequent = new Map<Term, PostingList>();

  get size(): number {
    return this.tree.size;
  }

  /** Returns the copy of the term that the doc should keep. All terms of a doc are added before those of the next. */
  add(term: Term, doc: Doc): Term {
    const found = this.find(term);
    if (found instanceof PostingList) {
      if (found.docs[found.docs.length - 1] !== doc) found.docs.push(doc);
      if (found.docs.length === FREQUENT_DOCS) this.frequent.set(found.term, found);
      return found.term;
    }
    const own = typeof term === 'string' ? detached(term) : term;
    this.tree.set(own, found === undefined ? doc : new PostingList(own, found === doc ? [doc] : [found, doc]));
    this.bytes += found === undefined ? bytesOf(term) : LIST_BYTES;
    return own;
  }

  /** A doc with this term has left the index. */
  remove(term: Term): void {
    const found = this.find(term);
    if (found instanceof PostingList) {
      found.countDead();
      if (found.docs.length > 0) return;
      this.bytes -= LIST_BYTES;
      this.frequent.delete(term);
    }
    this.tree.delete(term);
    this.bytes -= bytesOf(term);
  }

  private find(term: Term): Doc | PostingList | undefined {
    return this.frequent.get(term) ?? this.tree.get(term);
  }

  countWith(term: Term): number {
    const found = this.find(term);
    return found instanceof PostingList ? found.size : Number(found !== undefined);
  }

  docsWith(term: Term): readonly Doc[] {
    const found = this.find(term);
    return found === undefined ? [] : docsOf(found);
  }

  /** From one term to another, with both. */
  *range(low: Term, high: Term): Generator<[Term, readonly Doc[]]> {
    for (let from: Term | undefined = low; from !== undefined && from <= high; ) {
      const pairs = this.tree.getRange(from, high, true, STEP_TERMS);
      for (const [term, found] of pairs) yield [term, docsOf(found)];
      if (pairs.length < STEP_TERMS) return;
      from = this.tree.nextHigherKey(pairs[pairs.length - 1][0]);
    }
  }
}
