/**
 * Implements `ports/vectors` with `usearch`. Each graph has a worker thread of its own, so that building it does not
 * block clients, and so that its memory is freed as soon as it is closed.
 */
import * as path from 'node:path';
import { fileURLToPath } from 'node:url';
import { Worker } from 'node:worker_threads';
import type { Log } from '../../ports/log.ts';
import type { GraphOptions, LoadVectorLibrary, Neighbours, VectorGraph, VectorLibrary } from '../../ports/vectors.ts';
import type { GraphOrder } from './graph-thread.ts';
import { METRIC_NAMES, neighboursOf, ONE_THREAD, requireUsearch } from './usearch.ts';

/** `.js` when compiled, `.ts` when a loader runs the sources. */
const EXTENSION = path.extname(fileURLToPath(import.meta.url));

class ThreadGraph implements VectorGraph {
  private readonly thread: Worker;
  /** The calls that wait for the thread, with the oldest first. */
  private readonly calls: { resolve(answer: never): void; reject(error: Error): void }[] = [];
  private failure: Error | null = null;

  constructor(options: GraphOptions) {
    this.thread = new Worker(new URL(`../vectors/graph-thread${EXTENSION}`, import.meta.url), {
      name: 'vector graph',
      workerData: options,
      // Compiled code needs none of the process's loaders, and these are slow to start.
      execArgv: EXTENSION === '.js' ? [] : undefined,
    });
    this.thread.on('message', (answer) => this.calls.shift()?.resolve(answer as never));
    this.thread.on('error', (error) => this.fail(error));
    this.thread.on('exit', () => this.fail(new Error('the thread of the graph has ended')));
  }

  change(removed: readonly number[], added: readonly number[], vectors: Float32Array): Promise<void> {
    return this.call({ removed, added, vectors });
  }

  search(query: Float32Array, count: number): Promise<Neighbours> {
    return this.call({ query, count });
  }

  close(): void {
    this.fail(new Error('the graph is closed'));
    // The thread ends itself, so that it is not stopped in the middle of a native call.
    this.thread.postMessage(null);
  }

  private call<T>(order: GraphOrder): Promise<T> {
    if (this.failure !== null) return Promise.reject(this.failure);
    this.thread.postMessage(order);
    return new Promise((resolve, reject) => this.calls.push({ resolve, reject }));
  }

  private fail(error: Error): void {
    this.failure ??= error;
    for (const { reject } of this.calls.splice(0)) reject(error);
  }
}

function load(log: Log): VectorLibrary | null {
  try {
    const { exactSearch } = requireUsearch();
    return {
      nearest: (vectors, query, metric, count) =>
        neighboursOf(exactSearch(vectors, query, query.length, count, METRIC_NAMES[metric], ONE_THREAD)),
      openGraph: (options) => new ThreadGraph(options),
    };
  } catch (error) {
    log.warn(
      { error: String(error).split('\n')[0] },
      'the optional package usearch cannot be loaded, so searches of vectors are exact and slower. Install it for speed',
    );
    return null;
  }
}

export function vectorLibraryLoader(log: Log): LoadVectorLibrary {
  let library: VectorLibrary | null | undefined;
  return () => (library === undefined ? (library = load(log)) : library);
}
