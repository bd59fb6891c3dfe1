/** The parts of a query that compare vectors: `VECTOR_RANGE`, which is a condition, and `KNN`, which selects hits. */
import type { Vector } from '../../ports/vectors.ts';
import { vectorDistance } from '../core/distances.ts';
import type { Meter } from '../core/meter.ts';
import type { Doc } from '../index/doc.ts';
import type { InvertedIndex } from '../index/inverted-index.ts';
import type { Field } from '../index/schema.ts';
import type { Condition } from './conditions.ts';

/** The steps for one call of the native library. */
const BLOCK_STEPS = 2048;
/** An estimate of what a paused scan keeps of the library's answer, in bytes. */
const SCAN_BYTES = 16 * 1024;

/** One vector of a query, and the field whose vectors are compared with it. */
export class VectorQuery {
  readonly field: Field;
  readonly vector: Vector;
  /** A doc that is further away does not match. It is infinite for `KNN`. */
  readonly radius: number;
  /** The name under which a reply shows the distance, or null if it shows none. */
  name: string | null = null;
  private lastDoc: Doc | null = null;
  private lastDistance: number | null = null;

  constructor(field: Field, vector: Vector, radius: number) {
    this.field = field;
    this.vector = vector;
    // A distance has the field's precision. It must not miss a radius that it equals but for that rounding.
    this.radius = field.space!.type === 'FLOAT32' ? Math.max(radius, Math.fround(radius)) : radius;
  }

  /** Returns the distance of a doc, or null if it has no vector within the radius. */
  distanceOf(doc: Doc, meter: Meter): number | null {
    if (doc === this.lastDoc) return this.lastDistance;
    const vectors = doc.vectors(this.field);
    meter.spend(vectors?.length ?? 1);
    const distance = vectors === undefined ? Number.NaN : vectorDistance(this.field.space!, this.vector, vectors);
    this.lastDoc = doc;
    return (this.lastDistance = distance <= this.radius ? distance : null);
  }

  /** Yields the docs that may be within `limit()`, which may shrink meanwhile. */
  *candidates(index: InvertedIndex, meter: Meter, limit: () => number): Generator<readonly Doc[]> {
    const store = index.vectorsOf(this.field);
    if (!store.canNarrow(this.vector)) return yield index.all.docs;
    meter.keep(SCAN_BYTES);
    for (const docs of store.scan(this.vector, limit)) {
      meter.spend(BLOCK_STEPS);
      yield docs;
    }
    meter.keep(-SCAN_BYTES);
    yield* index.replacedDocs();
  }
}

export function isWithinRadius(query: VectorQuery): Condition {
  return {
    test: (doc, meter) => query.distanceOf(doc, meter) !== null,
    candidates: (index, meter) => query.candidates(index, meter, () => query.radius),
  };
}

export interface Knn {
  readonly query: VectorQuery;
  readonly count: number;
  /**
   * The number of neighbours that a search of an HNSW graph should examine (`EF_RUNTIME`). It is 0 for the default, and
   * infinite if the client asks for an exact search.
   */
  readonly breadth: number;
}
