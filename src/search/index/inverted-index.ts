/**
 * One node's inverted index for one search index: the docs (indexed keys), by key and by term.
 *
 * A long query runs in time slices on a snapshot of the index (MVCC). A doc is immutable, and a replaced doc stays in
 * the posting lists until all queries that may see it have ended.
 */

import { sumOf } from '../../base/lists.ts';
import type { Work } from '../../base/time-slices.ts';
import type { Doc, Failure } from './doc.ts';
import { PostingList, Postings } from './postings.ts';
import type { Field, Schema } from './schema.ts';
import { TextIndex } from './text-index.ts';
import { type VectorDeps, VectorStore } from './vector-store.ts';

/** One map of a million keys would stop the node whenever it grows. */
const KEY_MAPS = 64;
/** Replaced docs are listed this many at a time. */
const LISTED_DOCS = 8;
/**
 * Estimates in bytes: a doc, each of its cells, each use of a term, and the header of a text, an array and a vector.
 */
const DOC_BYTES = 220;
const CELL_BYTES = 8;
const USE_BYTES = 20;
const TEXT_BYTES = 20;
const ARRAY_BYTES = 48;
const VECTOR_BYTES = 200;

export interface Snapshot {
  readonly version: number;
}

export const isIn = ({ version }: Snapshot, { added, removed }: Doc) =>
  added <= version && (removed === 0 || removed > version);

function bytesOf({ key, cells }: Doc): number {
  let bytes = DOC_BYTES + key.length + cells.length * CELL_BYTES;
  for (let i = 0; i < cells.length; i++) {
    const cell = cells[i];
    if (Array.isArray(cell)) bytes += ARRAY_BYTES + cell.length * USE_BYTES;
    else if (typeof cell === 'object') bytes += VECTOR_BYTES;
    else if (typeof cell === 'string' && i % 2 === 1) bytes += TEXT_BYTES + cell.length;
    else if (cell !== undefined) bytes += USE_BYTES;
  }
  return bytes;
}

export class InvertedIndex {
  readonly all = new PostingList('', []);
  readonly failed: Record<Failure, Set<Doc>> = {
    mistyped: new Set(),
    'too large': new Set(),
    undecided: new Set(),
    filtered: new Set(),
  };
  readonly text: TextIndex;
  /** The docs that have been replaced, but that a running query may still see, with the oldest first. */
  private readonly replaced = new Set<Doc>();
  /** All ids of docs are below this. */
  idLimit = 0;
  private docBytes = 0;
  private version = 0;
  private readonly schema: Schema;
  private readonly byKey: Map<string, Doc>[] = [];
  /** The postings of the fields with tags, numbers or places. */
  private readonly byField: { field: Field; postings: Postings }[] = [];
  private readonly vectorStores: VectorStore[] = [];
  private readonly allPostings: Postings[];
  private readonly byDue = new Postings();
  private readonly freeIds: number[] = [];
  /** The snapshots of the running queries, with the oldest first. */
  private readonly snapshots = new Set<Snapshot>();

  constructor(schema: Schema, deps: VectorDeps) {
    this.schema = schema;
    this.text = new TextIndex(schema);
    for (const field of schema.fields)
      if (field.type === 'VECTOR') this.vectorStores.push(new VectorStore(field, deps));
      else if (field.type !== 'TEXT') this.byField.push({ field, postings: new Postings() });
    this.allPostings = [...this.byField.map(({ postings }) => postings), this.byDue, this.text.words, this.text.stems];
  }

  get heapBytes(): number {
    let bytes = this.docBytes + this.text.totalsBytes;
    for (const postings of this.allPostings) bytes += postings.bytes;
    return bytes;
  }

  /** The memory of vectors and their graphs, which is outside of the heap. */
  get vectorBytes(): number {
    return sumOf(this.vectorStores, (store) => store.bytes);
  }

  /** The part of `vectorBytes` that the graphs take. */
  get graphBytes(): number {
    return sumOf(this.vectorStores, (store) => store.graphBytes);
  }

  get termCount(): number {
    return this.byField.reduce((sum, { postings }) => sum + postings.size, this.text.words.size);
  }

  postingsOf(field: Field): Postings {
    return this.byField.find((one) => one.field === field)!.postings;
  }

  vectorsOf(field: Field): VectorStore {
    return this.vectorStores.find((store) => store.field === field)!;
  }

  /** Sorts the terms that the first pass has collected, which makes ranges and prefixes faster to find. */
  *sortTerms(): Work<void> {
    for (const postings of this.allPostings) yield* postings.sort();
  }

  /** Releases what the garbage collector can't. The index must not be changed afterwards. */
  close(): void {
    for (const store of this.vectorStores) store.close();
  }

  get(key: string, slot: number): Doc | undefined {
    return this.byKey[slot % KEY_MAPS]?.get(key);
  }

  /** @param doc null if the key is no longer in the index */
  put(key: string, slot: number, doc: Doc | null): void {
    const docs = (this.byKey[slot % KEY_MAPS] ??= new Map());
    const old = docs.get(key);
    if (doc !== null && old?.equals(doc)) return;
    this.version++;
    if (doc === null) docs.delete(key);
    else {
      docs.set(key, doc);
      this.add(doc, old);
    }
    if (old === undefined) return;
    old.removed = this.version;
    if (old.failure !== null) this.failed[old.failure].delete(old);
    else this.text.count(old, -1);
    if (this.snapshots.size === 0) this.drop(old);
    else this.replaced.add(old);
  }

  /** The keys of which something has expired since they were indexed. */
  *dueKeys(now: number): Generator<string> {
    for (const [, docs] of this.byDue.range(0, now)) for (const doc of docs) if (doc.removed === 0) yield doc.key;
  }

  /** Yields the docs that have been replaced so far, but that a running query may still see. */
  *replacedDocs(): Generator<readonly Doc[]> {
    const { version } = this;
    const docs: Doc[] = [];
    for (const doc of this.replaced) {
      if (doc.removed > version) break;
      if (docs.push(doc) === LISTED_DOCS) yield docs.splice(0);
    }
    yield docs;
  }

  openSnapshot(): Snapshot {
    const snapshot = { version: this.version };
    this.snapshots.add(snapshot);
    return snapshot;
  }

  closeSnapshot(snapshot: Snapshot): void {
    this.snapshots.delete(snapshot);
  }

  /** Drops the replaced docs that no query sees any more, one in each step. */
  *sweep(): Generator<undefined, void> {
    for (const doc of this.replaced) {
      const [oldest] = this.snapshots;
      if (oldest !== undefined && oldest.version < doc.removed) return;
      this.replaced.delete(doc);
      this.drop(doc);
      yield;
    }
  }

  private add(doc: Doc, old: Doc | undefined): void {
    doc.id = this.freeIds.pop() ?? this.idLimit++;
    doc.added = this.version;
    if (doc.due !== 0) this.byDue.add(doc.due, doc);
    if (doc.failure !== null) this.failed[doc.failure].add(doc);
    else {
      this.all.docs.push(doc);
      this.text.add(doc);
      this.text.count(doc, 1);
      for (const { field, postings } of this.byField) doc.shareTerms(field, (term) => postings.add(term, doc));
      for (const store of this.vectorStores) store.add(doc, old);
      for (const field of this.schema.fields) doc.detachSortKey(field);
    }
    this.docBytes += bytesOf(doc);
  }

  private drop(doc: Doc): void {
    this.freeIds.push(doc.id);
    doc.id = -1;
    if (doc.due !== 0) this.byDue.remove(doc.due);
    if (doc.failure === null) {
      this.all.countDead();
      this.text.remove(doc);
      for (const { field, postings } of this.byField) {
        const terms = doc.terms(field);
        for (const term of terms.length > 1 ? new Set(terms) : terms) postings.remove(term);
      }
      for (const store of this.vectorStores) store.remove(doc);
    }
    this.docBytes -= bytesOf(doc);
    // Posting lists may refer to the doc for a while, and must not keep its content in memory.
    doc.cells.length = 0;
  }
}
