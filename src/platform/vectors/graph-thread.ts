/** The worker thread that holds one HNSW graph. It answers each order with one message, and ends at null or an error. */
import { parentPort, workerData } from 'node:worker_threads';
import type { GraphOptions, Neighbours } from '../../ports/vectors.ts';
import { METRIC_NAMES, neighboursOf, ONE_THREAD, requireUsearch } from './usearch.ts';

export type GraphOrder =
  | { removed: readonly number[]; added: readonly number[]; vectors: Float32Array }
  | { query: Float32Array; count: number };

const { dimensions, metric, links, buildBreadth } = workerData as GraphOptions;
const graph = new (requireUsearch().Index)({
  dimensions,
  metric: METRIC_NAMES[metric],
  quantization: 'f32',
  connectivity: links,
  expansion_add: buildBreadth,
  // The package examines at least as many neighbours as it is asked for, so each search chooses its own breadth.
  expansion_search: 1,
});

/**
 * The package marks a removed key in its hash table, and never clears the marks. Once they fill the table, a removal
 * does nothing or never returns. A new vector therefore takes the key of a removed one, whose mark it overwrites.
 */
const freeKeys: number[] = [];
const idsByKey: number[] = [];
const keysById = new Map<number, number>();

function takeKey(id: number): bigint {
  const key = freeKeys.pop() ?? idsByKey.length;
  idsByKey[key] = id;
  keysById.set(id, key);
  return BigInt(key);
}

function releaseKey(id: number): bigint {
  const key = keysById.get(id)!;
  keysById.delete(id);
  freeKeys.push(key);
  return BigInt(key);
}

function search(query: Float32Array, count: number): Neighbours {
  const { ids: keys, distances } = neighboursOf(graph.search(query, count, ONE_THREAD));
  return { ids: keys.map((key) => idsByKey[key]), distances };
}

parentPort!.on('message', (order: GraphOrder | null) => {
  if (order === null) return parentPort!.close();
  if ('query' in order) return parentPort!.postMessage(search(order.query, order.count));
  if (order.removed.length > 0) graph.remove(BigUint64Array.from(order.removed, releaseKey));
  if (order.added.length > 0) graph.add(BigUint64Array.from(order.added, takeKey), order.vectors, ONE_THREAD);
  parentPort!.postMessage(undefined);
});
