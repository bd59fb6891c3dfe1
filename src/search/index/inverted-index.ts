/**
 * One node's inverted index for one search index: the docs (indexed keys), by key and by term.
 *
 * A long query runs in time slices on a snapshot of the index (MVCC). A doc is immutable, and a replaced doc stays in
 * the posting lists until all queries that may see it have ended.
 */

import { detached } from '../core/words.ts';
import type { Doc, Failure } from './doc.ts';
import { PostingList, Postings } from './postings.ts';
import type { Field, Schema } from './schema.ts';

/** One map of a million keys would stop the node whenever it grows. */
const KEY_MAPS = 64;
/** Estimates in bytes: a doc, each of its cells, each use of a term, and the header of a text, an array and a vector. */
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

export class InvertedIndex {
  readonly all = new PostingList('', []);
  readonly failed: Record<Failure, Set<Doc>> = { mistyped: new Set(), 'too large': new Set() };
  /** All ids of docs are below this. */
  idLimit = 0;
  /** Vectors are outside of the heap. */
  vectorBytes = 0;
  private docBytes = 0;
  private version = 0;
  private readonly schema: Schema;
  private readonly byKey: Map<string, Doc>[] = [];
  private readonly byField: Postings[];
  private readonly byDue = new Postings();
  private readonly freeIds: number[] = [];
  /** Both have the oldest first. */
  private readonly snapshots = new Set<Snapshot>();
  private readonly replaced = new Set<Doc>();

  constructor(schema: Schema) {
    this.schema = schema;
    this.byField = schema.fields.map(() => new Postings());
  }

  get heapBytes(): number {
    return this.byField.reduce((sum, { bytes }) => sum + bytes, this.docBytes + this.byDue.bytes);
  }

  get termCount(): number {
    return this.byField.reduce((sum, { size }) => sum + size, 0);
  }

  postingsOf(field: Field): Postings {
    return this.byField[field.number];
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
    if (old !== undefined) {
      docs.delete(key);
      old.removed = this.version;
      if (old.failure !== null) this.failed[old.failure].delete(old);
      if (this.snapshots.size === 0) this.drop(old);
      else this.replaced.add(old);
    }
    if (doc === null) return;
    docs.set(key, doc);
    this.add(doc);
  }

  /** The keys of which something has expired since they were indexed. */
  *dueKeys(now: number): Generator<string> {
    for (const [, docs] of this.byDue.range(0, now)) for (const doc of docs) if (doc.removed === 0) yield doc.key;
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

  private add(doc: Doc): void {
    doc.id = this.freeIds.pop() ?? this.idLimit++;
    doc.added = this.version;
    if (doc.failure === null) this.all.docs.push(doc);
    else this.failed[doc.failure].add(doc);
    if (doc.due !== 0) this.byDue.add(doc.due, doc);
    for (const field of this.schema.fields) {
      const terms = doc.terms(field).map((term) => this.postingsOf(field).add(term, doc));
      if (terms.length > 0) doc.setTerms(field, terms);
      const sortKey = doc.cells[2 * field.number + 1];
      if (typeof sortKey === 'string') doc.cells[2 * field.number + 1] = detached(sortKey);
    }
    this.account(doc, 1);
  }

  private drop(doc: Doc): void {
    this.freeIds.push(doc.id);
    doc.id = -1;
    if (doc.failure === null) this.all.countDead();
    if (doc.due !== 0) this.byDue.remove(doc.due);
    for (const field of this.schema.fields) {
      const terms = doc.terms(field);
      for (const term of terms.length > 1 ? new Set(terms) : terms) this.postingsOf(field).remove(term);
    }
    this.account(doc, -1);
    // lists may name it for a while
    doc.cells.length = 0;
  }

  private account({ key, cells }: Doc, sign: number): void {
    let bytes = DOC_BYTES + key.length + cells.length * CELL_BYTES;
    for (let i = 0; i < cells.length; i++) {
      const cell = cells[i];
      if (Array.isArray(cell)) bytes += ARRAY_BYTES + cell.length * USE_BYTES;
      else if (typeof cell === 'object') {
        bytes += VECTOR_BYTES;
        this.vectorBytes += sign * cell.byteLength;
      } else if (typeof cell === 'string' && i % 2 === 1) bytes += TEXT_BYTES + cell.length;
      else if (cell !== undefined) bytes += USE_BYTES;
    }
    this.docBytes += sign * bytes;
  }
}
