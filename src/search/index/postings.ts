/**
 * The posting lists of one field, or of all text: the terms in order, each with the docs that contain the term.
 *
 * A posting list is append-only, and is replaced when half of its docs are dead. So a query can keep reading a list
 * while the index changes, and removing a doc needs no search.
 */
import sortedBtree from 'sorted-btree';
import type { Work } from '../../base/time-slices.ts';
import { detached } from '../core/words.ts';
import type { Doc, Term } from './doc.ts';

/** Terms that are taken from the tree at once. It may change between two such steps. */
const STEP_TERMS = 64;
/** What a term takes beside its text, and what its list takes beside the docs, in bytes. */
const TERM_BYTES = 48;
const LIST_BYTES = 160;
/** A term with at least this many docs counts as frequent. */
const FREQUENT_DOCS = 8;
/** Unsorted terms are spread over several maps of a limited size, because a large map stops the node when it grows. */
const NEW_TERM_MAPS = 16;
const MAX_NEW_TERMS = 200_000;
/** This many terms go straight to the tree, because the maps would take more memory than the terms. */
const FEW_TERMS = 256;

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
const docsOf = (found: Entry) => (found instanceof PostingList ? found.docs : [found]);
export const compareTerms = (a: Term, b: Term) => (a < b ? -1 : a === b ? 0 : 1);

/** A term's docs. Most ids and times belong to one doc, which needs no list. */
type Entry = Doc | PostingList;

const mapOf = (term: Term) =>
  (typeof term === 'number' ? term : term.charCodeAt(term.length - 1)) & (NEW_TERM_MAPS - 1);

export class Postings {
  bytes = 0;
  size = 0;
  private readonly tree = new sortedBtree.default<Term, Entry>(undefined, compareTerms);
  /** Finds most words of a text several times faster than the tree. */
  private readonly frequent = new Map<Term, PostingList>();
  /**
   * The terms that are not in the tree yet. While an index is built, it collects its terms in hash tables, which is
   * much faster. `sort` then moves them to the tree, while queries already run.
   */
  private unsorted: Map<Term, Entry>[] | null = [];

  /** Returns the copy of the term that the doc should keep. All terms of a doc are added before those of the next. */
  add(term: Term, doc: Doc): Term {
    const found = this.find(term);
    if (found instanceof PostingList) {
      if (found.docs[found.docs.length - 1] !== doc) found.docs.push(doc);
      if (found.docs.length === FREQUENT_DOCS) this.frequent.set(found.term, found);
      return found.term;
    }
    const own = typeof term === 'string' ? detached(term) : term;
    const entry = found === undefined ? doc : new PostingList(own, found === doc ? [doc] : [found, doc]);
    if (this.unsorted !== null && this.size >= FEW_TERMS) this.unsorted[mapOf(own)] ??= new Map();
    const map = this.unsorted?.[mapOf(own)];
    if (map !== undefined && (found === undefined ? map.size < MAX_NEW_TERMS : map.has(own))) map.set(own, entry);
    else this.tree.set(own, entry);
    if (found === undefined) this.size++;
    this.bytes += found === undefined ? bytesOf(term) : LIST_BYTES;
    return own;
  }

  /** Notes that a doc with this term has left the index. */
  remove(term: Term): void {
    const found = this.find(term);
    if (found instanceof PostingList) {
      found.countDead();
      if (found.docs.length > 0) return;
      this.bytes -= LIST_BYTES;
      this.frequent.delete(term);
    }
    if (!this.unsorted?.[mapOf(term)]?.delete(term)) this.tree.delete(term);
    this.size--;
    this.bytes -= bytesOf(term);
  }

  /** Moves all terms to the tree, where new terms go from then on. */
  *sort(): Work<void> {
    for (let map: Map<Term, Entry> | undefined; (map = this.unsorted?.find((one) => one?.size > 0));)
      for (const [term, entry] of map) {
        this.tree.set(term, entry);
        map.delete(term);
        yield;
      }
    this.unsorted = null;
  }

  private find(term: Term): Entry | undefined {
    return this.frequent.get(term) ?? this.unsorted?.[mapOf(term)]?.get(term) ?? this.tree.get(term);
  }

  countWith(term: Term): number {
    const found = this.find(term);
    return found instanceof PostingList ? found.size : Number(found !== undefined);
  }

  docsWith(term: Term): readonly Doc[] {
    const found = this.find(term);
    return found === undefined ? [] : docsOf(found);
  }

  /**
   * Yields the terms from `low` to `high`, both included, with their docs. Until `sort` has ended, a term may come
   * twice, and terms outside of the range come with no docs, as a chance for a break.
   */
  *range(low: Term, high: Term): Generator<[Term, readonly Doc[]]> {
    // The tree comes last, so that a term that `sort` moves meanwhile is not missed.
    for (const map of this.unsorted ?? []) {
      let passed = 0;
      for (const term of map?.keys() ?? [])
        if (term >= low && term <= high) yield [term, docsOf(map.get(term)!)];
        else if (++passed % STEP_TERMS === 0) yield [term, []];
    }
    for (let from: Term | undefined = low; from !== undefined && from <= high;) {
      const pairs = this.tree.getRange(from, high, true, STEP_TERMS);
      for (const [term, found] of pairs) yield [term, docsOf(found)];
      if (pairs.length < STEP_TERMS) return;
      from = this.tree.nextHigherKey(pairs[pairs.length - 1][0]);
    }
  }
}
