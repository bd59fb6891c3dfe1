/**
 * Keeps an HNSW graph up to date with the rows of a `VectorStore`. Adding a vector to a graph takes about a
 * millisecond, so the graph lags behind the store. A search therefore also tests the rows that the graph does not have
 * yet.
 */
import type { Log } from '../../ports/log.ts';
import type { Neighbours, Vector, VectorGraph, VectorLibrary } from '../../ports/vectors.ts';
import type { Field } from './schema.ts';

/** The graph gets this many changes at a time. A search may have to wait for one such batch. */
const BATCH_ADDITIONS = 8;
const BATCH_REMOVALS = 1024;
/** Redis's defaults for the options of a graph. */
export const GRAPH_DEFAULTS = { M: 16, EF_CONSTRUCTION: 200 };
/** Values beyond these limits are taken as the limit. */
const [MIN_LINKS, MAX_LINKS] = [4, 128];
const [MIN_BUILD_BREADTH, MAX_BUILD_BREADTH] = [16, 1024];
/** Estimates of what a row takes in the graph beside its numbers, in bytes: for each link, and once. */
const LINK_BYTES = 9;
const NODE_BYTES = 80;

const within = (n: number, least: number, most: number) => Math.min(most, Math.max(least, Math.floor(n)));

export class GraphFeed {
  private readonly rowBytes: number;
  /** The graph, or null after it has failed or been closed. */
  private graph: VectorGraph | null = null;
  private readonly field: Field;
  private readonly log: Log;
  private readonly vectorAt: (id: number) => Vector;
  private readonly waiting = new Set<number>();
  /** The position in `waiting`. A new iterator for each batch would pass over all deleted entries again. */
  private readonly next = this.waiting.values();
  private readonly removed: number[] = [];
  /** The rows of the batch that the graph is working on, or null if it is idle. */
  private sent: number[] | null = null;

  constructor(library: VectorLibrary, field: Field, log: Log, vectorAt: GraphFeed['vectorAt']) {
    const { dimensions, metric, tuning } = field.space!;
    const links = within(tuning.get('M') ?? GRAPH_DEFAULTS.M, MIN_LINKS, MAX_LINKS);
    const breadth = tuning.get('EF_CONSTRUCTION') ?? GRAPH_DEFAULTS.EF_CONSTRUCTION;
    const buildBreadth = within(breadth, MIN_BUILD_BREADTH, MAX_BUILD_BREADTH);
    this.rowBytes = dimensions * Float32Array.BYTES_PER_ELEMENT + links * LINK_BYTES + NODE_BYTES;
    this.field = field;
    this.log = log;
    this.vectorAt = vectorAt;
    // The caller is in the middle of indexing a doc, and must go on if the graph's thread cannot be started.
    try {
      this.graph = library.openGraph({ dimensions, metric, links, buildBreadth });
    } catch (error) {
      this.warn(error);
    }
  }

  /** The number of rows that the graph does not have yet. It is infinite if the graph has failed. */
  get lag(): number {
    return this.graph === null ? Infinity : this.waiting.size + (this.sent?.length ?? 0);
  }

  /** Estimates what the graph takes with this many rows, in bytes. */
  bytesWith(rows: number): number {
    return this.graph === null ? 0 : rows * this.rowBytes;
  }

  missingRows(): number[] {
    return [...this.waiting, ...(this.sent ?? [])];
  }

  add(id: number): void {
    if (this.graph === null) return;
    this.waiting.add(id);
    if (this.sent === null) void this.feed();
  }

  remove(id: number): void {
    if (this.graph === null || this.waiting.delete(id)) return;
    this.removed.push(id);
    if (this.sent === null) void this.feed();
  }

  /** Resolves with the rows that are probably the nearest, or with null if the graph has failed. */
  async search(query: Vector, count: number): Promise<Neighbours | null> {
    try {
      return (await this.graph?.search(new Float32Array(query), count)) ?? null;
    } catch (error) {
      this.onFailure(error);
      return null;
    }
  }

  close(): void {
    this.graph?.close();
    this.graph = null;
    this.waiting.clear();
  }

  private async feed(): Promise<void> {
    const { dimensions } = this.field.space!;
    try {
      while (this.graph !== null && this.waiting.size + this.removed.length > 0) {
        const removed = this.removed.splice(-BATCH_REMOVALS);
        // A row may have been used again, so additions wait until all removals have been sent.
        const added = this.removed.length > 0 ? [] : this.takeBatch();
        const vectors = new Float32Array(added.length * dimensions);
        for (const [i, id] of added.entries()) vectors.set(this.vectorAt(id), i * dimensions);
        this.sent = added;
        await this.graph.change(removed, added, vectors);
      }
    } catch (error) {
      this.onFailure(error);
    }
    this.sent = null;
  }

  private takeBatch(): number[] {
    const ids: number[] = [];
    while (ids.length < BATCH_ADDITIONS && this.waiting.size > 0) {
      // The iterator never ends, because it is advanced only while a row lies ahead of it.
      const id = this.next.next().value!;
      this.waiting.delete(id);
      ids.push(id);
    }
    return ids;
  }

  private onFailure(error: unknown): void {
    if (this.graph === null) return;
    this.warn(error);
    this.close();
  }

  private warn(error: unknown): void {
    this.log.warn(
      { field: this.field.name, error: String(error) },
      'the HNSW graph of a vector field has failed, so its searches are exact and slower. Restart the node to rebuild it',
    );
  }
}
