/**
 * Chooses how a `KNN` query finds its candidates. The native library knows nothing of the query's filter, so there are
 * three ways:
 *
 * 1. If the filter leaves few docs, or there is no library, all docs of the filter are tested.
 * 2. If the field has an HNSW graph, the graph is asked for more and more neighbours until enough pass the filter.
 * 3. Otherwise, or if that would take too many neighbours, the library compares all vectors.
 *
 * Only the second way may miss a neighbour.
 */
import type { Work } from '../../base/time-slices.ts';
import type { Meter } from '../core/meter.ts';
import type { Doc } from '../index/doc.ts';
import type { InvertedIndex } from '../index/inverted-index.ts';
import { type Condition, KEPT_LIST_BYTES } from './conditions.ts';
import type { QueryPace } from './pace.ts';
import type { Knn } from './vector-conditions.ts';

/** JavaScript compares this share of the vectors in the time in which the library compares all. */
const FEW = 1 / 10;
/** A search of a graph examines at least this many neighbours. Redis's default of 10 misses too many. */
const MIN_BREADTH = 64;
const BREADTH_GROWTH = 4;
/** Asking a graph for more than this share of its vectors takes longer than comparing all. */
const MAX_BREADTH = 1 / 20;
/** The steps for taking one list of candidates. */
const LIST_STEPS = 16;
/** An estimate of what a search keeps for each row that a graph has found or lacks, in bytes. */
const ROW_BYTES = 24;

/** Collects the nearest docs that pass the filter. */
export interface Gatherer {
  /** Tests the docs of these lists, each doc only once. */
  visit(lists: Iterable<readonly Doc[]>): Work<void>;
  /** The number of docs that have passed. */
  readonly total: number;
  /** Returns the distance beyond which no doc is needed any more. */
  limit(): number;
}

/** Returns the lists of candidates if they have at most `most` docs together, and otherwise null. */
function* ifFew(lists: Iterable<readonly Doc[]>, most: number, meter: Meter): Work<(readonly Doc[])[] | null> {
  const kept: (readonly Doc[])[] = [];
  let size = 0;
  for (const docs of lists) {
    size += docs.length;
    if (size > most) return null;
    if (docs.length > 0) {
      meter.keep(KEPT_LIST_BYTES);
      kept.push(docs);
    }
    if (meter.isDueAfter(LIST_STEPS)) yield;
  }
  return kept;
}

/** Returns false if the graph cannot supply enough docs that pass the filter. */
async function searchGraph(
  knn: Knn,
  index: InvertedIndex,
  gatherer: Gatherer,
  pace: QueryPace,
  meter: Meter,
): Promise<boolean> {
  const { field, vector } = knn.query;
  const store = index.vectorsOf(field);
  const { graph } = store;
  if (graph === null || !store.hasUsableGraph) return false;
  meter.keep(graph.lag * ROW_BYTES);
  const missing = graph.missingRows();
  let breadth = Math.max(MIN_BREADTH, Math.ceil(knn.breadth), 2 * knn.count);
  for (; breadth <= store.size * MAX_BREADTH; breadth *= BREADTH_GROWTH) {
    meter.keep(breadth * ROW_BYTES);
    const found = await graph.search(vector, breadth);
    if (found === null) return false;
    // A graph tends to miss vectors near the far end of its result, so the nearer half must suffice.
    const nearer = { ...found, ids: found.ids.slice(0, breadth / 2) };
    await pace.run(gatherer.visit(store.near(nearer, vector, gatherer.limit)));
    if (gatherer.total < knn.count) continue;
    await pace.run(gatherer.visit([store.ownersOf(missing), store.others.docs]));
    await pace.run(gatherer.visit(index.replacedDocs()));
    return true;
  }
  return false;
}

export async function gatherNearest(
  knn: Knn,
  filter: Condition,
  index: InvertedIndex,
  gatherer: Gatherer,
  pace: QueryPace,
  meter: Meter,
): Promise<void> {
  const store = index.vectorsOf(knn.query.field);
  const candidates = filter.candidates(index, meter);
  const few = store.canNarrow(knn.query.vector)
    ? await pace.run(ifFew(candidates, store.size * FEW, meter))
    : candidates;
  if (few !== null) await pace.run(gatherer.visit(few));
  else if (!(await searchGraph(knn, index, gatherer, pace, meter)))
    await pace.run(gatherer.visit(knn.query.candidates(index, meter, gatherer.limit)));
}
