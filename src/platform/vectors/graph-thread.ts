/** The worker thread that holds one HNSW graph. It answers each order with one message, and ends at null or an error. */
import { parentPort, workerData } from 'node:worker_threads';
import type { GraphOptions } from '../../ports/vectors.ts';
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
const keysOf = (ids: readonly number[]) => BigUint64Array.from(ids, BigInt);

parentPort!.on('message', (order: GraphOrder | null) => {
  if (order === null) return parentPort!.close();
  if ('query' in order)
    return parentPort!.postMessage(neighboursOf(graph.search(order.query, order.count, ONE_THREAD)));
  if (order.removed.length > 0) graph.remove(keysOf(order.removed));
  if (order.added.length > 0) graph.add(keysOf(order.added), order.vectors, ONE_THREAD);
  parentPort!.postMessage(undefined);
});
