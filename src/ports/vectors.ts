/**
 * A native library that finds the nearest vectors much faster than JavaScript can. The library is optional. Its results
 * only choose the candidates of a search, whose distances the search then computes itself.
 */

export type Vector = Float32Array | Float64Array;
/** As in Redis, `L2` is the square of the Euclidean distance, and the other two are 1 minus the similarity. */
export type Metric = 'L2' | 'IP' | 'COSINE';

/** Vectors by their ids, with the nearest first. The distances have single precision. */
export interface Neighbours {
  readonly ids: readonly number[];
  readonly distances: Float32Array;
}

export interface GraphOptions {
  readonly dimensions: number;
  readonly metric: Metric;
  /** The number of links of each vector (`M`). */
  readonly links: number;
  /** The number of neighbours that are examined for each new vector (`EF_CONSTRUCTION`). */
  readonly buildBreadth: number;
}

/** An HNSW graph. It works beside the main thread, and handles calls in their order. After a failure it is useless. */
export interface VectorGraph {
  /** Removes vectors, and then adds others, which follow one another in `vectors`. The graph takes that array over. */
  change(removed: readonly number[], added: readonly number[], vectors: Float32Array): Promise<void>;
  /** Resolves with up to `count` vectors that are probably the nearest. A higher count misses fewer of them. */
  search(query: Float32Array, count: number): Promise<Neighbours>;
  /** Frees the graph's memory. Calls that are still waiting are rejected. */
  close(): void;
}

export interface VectorLibrary {
  /**
   * Compares the query with all `vectors`, and returns the nearest. An id is a position in `vectors`.
   * @param vectors at least `count` vectors of the query's type and length, from the start of their buffer
   */
  nearest(vectors: Vector, query: Vector, metric: Metric, count: number): Neighbours;
  openGraph(options: GraphOptions): VectorGraph;
  /** Estimates what the threads of the open graphs take beside the graphs themselves, in bytes. */
  threadBytes(): number;
}

/** Loads the library at the first call. Returns null if it is not installed or does not run on this machine. */
export type LoadVectorLibrary = () => VectorLibrary | null;
