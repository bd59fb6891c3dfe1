/**
 * Stores the vectors of one field side by side in blocks, so that a native library can compare a query with a whole
 * block in one call. A doc refers to its *row* in a block.
 *
 * The library rounds differently than `vectorDistance`. It therefore only rules out the docs that are clearly too far
 * away, and a search has the same result with and without it.
 */
import type { Log } from '../../ports/log.ts';
import type { LoadVectorLibrary, Neighbours, Vector, VectorLibrary } from '../../ports/vectors.ts';
import { VECTOR_TYPES, type VectorSpace } from '../core/distances.ts';
import type { Doc } from './doc.ts';
import { GraphFeed } from './graph-feed.ts';
import { PostingList } from './postings.ts';
import type { Field } from './schema.ts';

/** Blocks grow with the store, within these limits. A row's id is its block's number times `MAX_ROWS`, plus its own. */
const MIN_ROWS = 16;
const MAX_ROWS = 1024;
const MAX_BLOCK_BYTES = 2 * 1024 * 1024;
/** A scan first asks for this many rows of a block, and for all rows only if these are all near enough. */
const FIRST_ROWS = 8;
/** The library's distances are right to within this fraction of their scale. */
const ROUNDING = 1e-3;
/** The library computes in single precision, so it can only handle vectors whose lengths are within these limits. */
const MIN_NORM = 1e-9;
const MAX_NORM = 1e9;
/** With fewer vectors, a scan is about as fast as a graph, and exact. */
const MIN_GRAPH_ROWS = 10_000;
/** A graph keeps the nodes of removed rows for reuse. It is built anew when the store has shrunk to this share. */
const MIN_GRAPH_FILL = 1 / 4;
/** A graph is used if it lacks at most this share of the rows. */
const MAX_LAG = 1 / 20;

export interface VectorDeps {
  readonly vectors: LoadVectorLibrary;
  readonly log: Log;
}

interface Block {
  readonly number: number;
  readonly values: Vector;
  /** The newest doc with the vector of each row that has been used; null for a free row. */
  readonly owners: (Doc | null)[];
  readonly freeRows: number[];
}

function normOf(vector: Vector): number {
  let square = 0;
  for (let i = 0; i < vector.length; i++) square += vector[i] * vector[i];
  return Math.sqrt(square);
}

const isUsual = (norm: number) => norm >= MIN_NORM && norm <= MAX_NORM;

export class VectorStore {
  /** The number of rows in use. */
  size = 0;
  /** The docs without a row, which every search must test. They have several vectors, or one of an unusual length. */
  readonly others = new PostingList('', []);
  /** The HNSW graph, or null if there is none. */
  graph: GraphFeed | null = null;
  readonly field: Field;
  private readonly space: VectorSpace;
  private readonly deps: VectorDeps;
  private readonly library: VectorLibrary | null;
  private readonly blocks: (Block | null)[] = [];
  private readonly byBuffer = new WeakMap<ArrayBufferLike, Block>();
  private readonly withRoom = new Set<Block>();
  private ownBytes = 0;
  private greatestNorm = 0;
  /** The most rows that the store has had since the graph was opened. */
  private graphRows = 0;

  constructor(field: Field, deps: VectorDeps) {
    this.field = field;
    this.space = field.space!;
    this.deps = deps;
    this.library = deps.vectors();
  }

  get bytes(): number {
    return this.ownBytes + this.graphBytes;
  }

  /** What the graph takes once it has caught up, in bytes. */
  get graphBytes(): number {
    return this.graph?.bytesWith(this.graphRows) ?? 0;
  }

  /** True if there is a graph, and testing the rows that it lacks takes less time than a scan. */
  get hasUsableGraph(): boolean {
    return this.graph !== null && this.graph.lag <= this.size * MAX_LAG;
  }

  /** Returns true if the library can rule out docs for this query. Only then may `scan` and `near` be called. */
  canNarrow(query: Vector): boolean {
    return this.library !== null && isUsual(normOf(query));
  }

  /** Takes in a doc's vector. If the doc replaces one with the same vector, it inherits the row and its graph node. */
  add(doc: Doc, old: Doc | undefined): void {
    const vector = doc.vectors(this.field);
    if (vector === undefined) return;
    const norm = normOf(vector);
    if (vector.length !== this.space.dimensions || !isUsual(norm)) {
      this.others.docs.push(doc);
      this.ownBytes += vector.byteLength;
      return;
    }
    this.greatestNorm = Math.max(this.greatestNorm, norm);
    const kept = old?.vectors(this.field);
    const isKept = kept?.length === vector.length && kept.every((x, i) => x === vector[i]);
    const id = isKept ? this.idOf(kept)! : this.allocate(vector);
    this.blocks[Math.floor(id / MAX_ROWS)]!.owners[id % MAX_ROWS] = doc;
    doc.setVectors(this.field, this.vectorAt(id));
    if (!isKept) this.addToGraph(id);
  }

  remove(doc: Doc): void {
    const vector = doc.vectors(this.field);
    if (vector === undefined) return;
    const id = this.idOf(vector);
    if (id === null) {
      this.others.countDead();
      this.ownBytes -= vector.byteLength;
    } else if (this.ownerOf(id) === doc) this.free(id);
  }

  close(): void {
    this.graph?.close();
    this.graph = null;
  }

  /**
   * Yields, for each block, the docs that may be within `limit()` of the query. The limit may shrink during the scan.
   * A doc whose row another doc has inherited is missing (see `InvertedIndex.replacedDocs`).
   */
  *scan(query: Vector, limit: () => number): Generator<readonly Doc[]> {
    const { dimensions, metric } = this.space;
    const reach = this.reachOf(query, limit);
    for (const block of this.blocks) {
      if (block === null) continue;
      const rows = block.owners.length;
      const vectors = block.values.subarray(0, rows * dimensions);
      const first = limit() === Infinity ? rows : Math.min(rows, FIRST_ROWS);
      let found = this.library!.nearest(vectors, query, metric, first);
      if (first < rows && found.distances[first - 1] <= reach())
        found = this.library!.nearest(vectors, query, metric, rows);
      // The owners are looked up at once, because the block may change while the search yields.
      const docs = found.ids.map((row) => block.owners[row]);
      let from = 0;
      for (; from < docs.length && found.distances[from] <= reach(); from += FIRST_ROWS)
        yield docs.slice(from, from + FIRST_ROWS).filter((doc) => doc !== null);
      if (from === 0) yield [];
    }
    yield this.others.docs;
  }

  /** Yields the docs of neighbours that the graph has found, as long as they may be within `limit()` of the query. */
  *near({ ids, distances }: Neighbours, query: Vector, limit: () => number): Generator<readonly Doc[]> {
    const reach = this.reachOf(query, limit);
    for (let i = 0; i < ids.length && distances[i] <= reach(); i++) yield this.ownersOf([ids[i]]);
  }

  ownersOf(ids: readonly number[]): Doc[] {
    return ids.map((id) => this.ownerOf(id)).filter((doc) => doc !== null);
  }

  /** Returns a function that gives the greatest distance that the library may report for a doc within the limit. */
  private reachOf(query: Vector, limit: () => number): () => number {
    const { metric } = this.space;
    const scale = metric === 'L2' ? MIN_NORM ** 2 : metric === 'COSINE' ? 1 : 1 + normOf(query) * this.greatestNorm;
    return () => limit() + ROUNDING * (scale + Math.abs(limit()));
  }

  private ownerOf(id: number): Doc | null {
    return this.blocks[Math.floor(id / MAX_ROWS)]?.owners[id % MAX_ROWS] ?? null;
  }

  private idOf(vector: Vector): number | null {
    const block = this.byBuffer.get(vector.buffer);
    return block === undefined ? null : block.number * MAX_ROWS + vector.byteOffset / vector.byteLength;
  }

  private vectorAt(id: number): Vector {
    const { dimensions } = this.space;
    const start = (id % MAX_ROWS) * dimensions;
    return this.blocks[Math.floor(id / MAX_ROWS)]!.values.subarray(start, start + dimensions);
  }

  private allocate(vector: Vector): number {
    const [block = this.addBlock(vector.byteLength)] = this.withRoom;
    const row = block.freeRows.pop() ?? block.owners.push(null) - 1;
    if (block.freeRows.length === 0 && block.owners.length * vector.length === block.values.length)
      this.withRoom.delete(block);
    block.values.set(vector, row * vector.length);
    this.size++;
    return block.number * MAX_ROWS + row;
  }

  private addBlock(rowBytes: number): Block {
    const rows = Math.min(Math.max(MIN_ROWS, this.size), MAX_ROWS, Math.floor(MAX_BLOCK_BYTES / rowBytes));
    const values = new VECTOR_TYPES[this.space.type](rows * this.space.dimensions);
    const number = this.blocks.includes(null) ? this.blocks.indexOf(null) : this.blocks.length;
    const block = { number, values, owners: [], freeRows: [] };
    this.blocks[number] = block;
    this.byBuffer.set(values.buffer, block);
    this.withRoom.add(block);
    this.ownBytes += values.byteLength;
    return block;
  }

  private free(id: number): void {
    const block = this.blocks[Math.floor(id / MAX_ROWS)]!;
    block.owners[id % MAX_ROWS] = null;
    if (block.freeRows.push(id % MAX_ROWS) < block.owners.length) this.withRoom.add(block);
    else {
      this.withRoom.delete(block);
      this.blocks[block.number] = null;
      this.ownBytes -= block.values.byteLength;
    }
    this.size--;
    if (this.graph === null) return;
    if (this.size >= Math.max(MIN_GRAPH_ROWS / 2, this.graphRows * MIN_GRAPH_FILL)) this.graph.remove(id);
    else {
      this.close();
      this.openGraphIfDue();
    }
  }

  private addToGraph(id: number): void {
    this.graphRows = Math.max(this.graphRows, this.size);
    if (this.graph === null) this.openGraphIfDue();
    else this.graph.add(id);
  }

  private openGraphIfDue(): void {
    if (this.space.algorithm !== 'HNSW' || this.library === null || this.size < MIN_GRAPH_ROWS) return;
    const graph = new GraphFeed(this.library, this.field, this.deps.log, (id) => this.vectorAt(id));
    this.graph = graph;
    this.graphRows = this.size;
    for (const block of this.blocks)
      block?.owners.forEach((doc, row) => {
        if (doc !== null) graph.add(block.number * MAX_ROWS + row);
      });
  }
}
