/** A worker thread that holds HNSW graphs. It answers each order with one message, and ends at null. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { parentPort, workerData } from 'node:worker_threads';
import type { GraphOptions, Neighbours } from '../../ports/vectors.ts';
import { unlessExiting } from './exit-guard.ts';
import { METRIC_NAMES, neighboursOf, ONE_THREAD, requireUsearch, type Usearch } from './usearch.ts';

export type GraphOrder =
  | { is: 'open'; options: GraphOptions }
  | { is: 'change'; removed: readonly number[]; added: readonly number[]; vectors: Float32Array }
  | { is: 'search'; query: Float32Array; count: number }
  | { is: 'close' };

export type GraphAnswer = { result: Neighbours | undefined } | { error: string };

class Graph {
  private readonly index: InstanceType<Usearch['Index']>;
  /**
   * The package marks a removed key in its hash table, and never clears the marks. Once they fill the table, a removal
   * does nothing or never returns. A new vector therefore takes the key of a removed one, whose mark it overwrites.
   */
  private readonly freeKeys: number[] = [];
  private readonly idsByKey: number[] = [];
  private readonly keysById = new Map<number, number>();

  constructor({ dimensions, metric, links, buildBreadth }: GraphOptions) {
    this.index = new (requireUsearch().Index)({
      dimensions,
      metric: METRIC_NAMES[metric],
      quantization: 'f32',
      connectivity: links,
      expansion_add: buildBreadth,
      // The package examines at least as many neighbours as it is asked for, so each search chooses its own breadth.
      expansion_search: 1,
    });
  }

  change(removed: readonly number[], added: readonly number[], vectors: Float32Array): void {
    if (removed.length > 0) this.index.remove(BigUint64Array.from(removed, (id) => this.releaseKey(id)));
    const keys = BigUint64Array.from(added, (id) => this.takeKey(id));
    if (keys.length > 0) this.index.add(keys, vectors, ONE_THREAD);
  }

  search(query: Float32Array, count: number): Neighbours {
    const { ids: keys, distances } = neighboursOf(this.index.search(query, count, ONE_THREAD));
    return { ids: keys.map((key) => this.idsByKey[key]), distances };
  }

  private takeKey(id: number): bigint {
    const key = this.freeKeys.pop() ?? this.idsByKey.length;
    this.idsByKey[key] = id;
    this.keysById.set(id, key);
    return BigInt(key);
  }

  private releaseKey(id: number): bigint {
    const key = this.keysById.get(id)!;
    this.keysById.delete(id);
    this.freeKeys.push(key);
    return BigInt(key);
  }
}

const graphs = new Map<number, Graph>();
let collection: NodeJS.Immediate | undefined;

/** Collects this thread's garbage. Only that frees a closed graph, and V8 does not know how large a graph is. */
function collectGarbage(): void {
  setFlagsFromString('--expose-gc');
  runInNewContext('gc')();
}

function obey(id: number, order: GraphOrder): Neighbours | undefined {
  if (order.is === 'search') return graphs.get(id)!.search(order.query, order.count);
  if (order.is === 'open') graphs.set(id, new Graph(order.options));
  else if (order.is === 'change') graphs.get(id)!.change(order.removed, order.added, order.vectors);
  else {
    graphs.delete(id);
    clearImmediate(collection);
    collection = setImmediate(collectGarbage);
  }
  return undefined;
}

function answerTo(id: number, order: GraphOrder): GraphAnswer {
  try {
    return { result: obey(id, order) };
  } catch (error) {
    return { error: String(error) };
  }
}

parentPort!.on('message', (message: [graph: number, order: GraphOrder] | null) => {
  if (message === null) parentPort!.close();
  else unlessExiting(workerData, () => parentPort!.postMessage(answerTo(message[0], message[1])));
});
