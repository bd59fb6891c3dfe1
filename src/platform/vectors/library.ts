/**
 * Implements `ports/vectors` with `usearch`. Graphs live in worker threads, so that building them does not block
 * clients. A thread takes more memory than a small graph, so the graphs share a few threads.
 */
import { availableParallelism } from 'node:os';
import * as path from 'node:path';
import { Worker } from 'node:worker_threads';
import type { Log } from '../../ports/log.ts';
import type { GraphOptions, LoadVectorLibrary, Neighbours, VectorGraph, VectorLibrary } from '../../ports/vectors.ts';
import { systemHost } from '../os/system.ts';
import { newExitGuard, prepareExit } from './exit-guard.ts';
import type { GraphAnswer, GraphOrder } from './graph-thread.ts';
import { METRIC_NAMES, neighboursOf, ONE_THREAD, requireUsearch, warningAbout } from './usearch.ts';

/** `.js` when compiled, `.ts` when Node.js runs the sources. */
const EXTENSION = path.extname(import.meta.filename);
const MB = 1024 * 1024;
/** An estimate of what a thread takes without its graphs, in bytes. */
const THREAD_BYTES = 14 * MB;
/** A server has at most one thread for this much of its memory, in bytes, and at most one for each core. */
const MEMORY_PER_THREAD_BYTES = 1024 * MB;

/** The exit guards of all threads in this process that have not ended. */
const guards = new Set<Int32Array>();
const prepareAll = () => guards.forEach(prepareExit);

/** A worker thread, which ends when its last graph is closed. */
class GraphThread {
  /** The number of its open graphs. */
  graphs = 0;
  /** Why the thread takes no more orders, or null while it does. */
  failure: Error | null = null;
  private readonly worker: Worker;
  /** The calls that wait for the thread, with the oldest first. */
  private readonly calls: ((answer: GraphAnswer) => void)[] = [];
  private lastId = 0;

  constructor() {
    const guard = newExitGuard();
    this.worker = new Worker(new URL(`../vectors/graph-thread${EXTENSION}`, import.meta.url), {
      name: 'vector graphs',
      workerData: guard,
      execArgv: [],
    });
    this.worker.on('message', (answer) => this.calls.shift()?.(answer));
    if (guards.add(guard).size === 1) process.on('exit', prepareAll);
    this.worker.on('exit', () => {
      guards.delete(guard);
      if (guards.size === 0) process.off('exit', prepareAll);
      this.fail(new Error('the thread of the graph has ended'));
    });
    this.worker.on('error', (error: Error) => this.fail(error));
  }

  /** Returns the id of a new graph. */
  addGraph(): number {
    this.graphs++;
    return ++this.lastId;
  }

  removeGraph(id: number): void {
    if (--this.graphs > 0) this.send(id, { is: 'close' }, () => {});
    else {
      this.fail(new Error('the thread has no graphs'));
      // The thread ends itself, so that it is not stopped in the middle of a native call.
      this.worker.postMessage(null);
    }
  }

  send(id: number, order: GraphOrder, onAnswer: (answer: GraphAnswer) => void): void {
    if (this.failure !== null) onAnswer({ error: String(this.failure) });
    else {
      this.worker.postMessage([id, order]);
      this.calls.push(onAnswer);
    }
  }

  private fail(error: Error): void {
    this.failure ??= error;
    for (const onAnswer of this.calls.splice(0)) onAnswer({ error: String(error) });
  }
}

class ThreadGraph implements VectorGraph {
  private readonly thread: GraphThread;
  private readonly id: number;
  /** The functions that reject the calls that wait for the thread. */
  private readonly waiting = new Set<(error: Error) => void>();
  private failure: Error | null = null;
  private isClosed = false;

  constructor(thread: GraphThread, options: GraphOptions) {
    this.thread = thread;
    this.id = thread.addGraph();
    // The next call reports a failure.
    this.call({ is: 'open', options }).catch(() => {});
  }

  change(removed: readonly number[], added: readonly number[], vectors: Float32Array): Promise<void> {
    return this.call({ is: 'change', removed, added, vectors });
  }

  search(query: Float32Array, count: number): Promise<Neighbours> {
    return this.call({ is: 'search', query, count });
  }

  close(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.fail(new Error('the graph is closed'));
    this.thread.removeGraph(this.id);
  }

  private call<T>(order: GraphOrder): Promise<T> {
    if (this.failure !== null) return Promise.reject(this.failure);
    return new Promise((resolve, reject) => {
      this.waiting.add(reject);
      this.thread.send(this.id, order, (answer) => {
        if ('error' in answer) this.fail(new Error(answer.error));
        else resolve(answer.result as T);
        this.waiting.delete(reject);
      });
    });
  }

  private fail(error: Error): void {
    this.failure ??= error;
    for (const reject of this.waiting) reject(error);
    this.waiting.clear();
  }
}

const usualThreads = () =>
  Math.max(1, Math.min(availableParallelism(), Math.floor(systemHost.totalMemoryBytes() / MEMORY_PER_THREAD_BYTES)));

function load(log: Log, mostThreads: number): VectorLibrary | null {
  try {
    const { exactSearch } = requireUsearch();
    let threads: GraphThread[] = [];
    const running = () => (threads = threads.filter(({ failure }) => failure === null));
    // Each graph gets a thread of its own while there may be more threads, and then the one with the fewest graphs.
    const chooseThread = () => {
      if (running().length < mostThreads) threads.push(new GraphThread());
      return threads.reduce((a, b) => (b.graphs < a.graphs ? b : a));
    };
    return {
      nearest: (vectors, query, metric, count) =>
        neighboursOf(exactSearch(vectors, query, query.length, count, METRIC_NAMES[metric], ONE_THREAD)),
      openGraph: (options) => new ThreadGraph(chooseThread(), options),
      threadBytes: () => running().length * THREAD_BYTES,
    };
  } catch (error) {
    log.warn({ error: String(error).split('\n')[0] }, warningAbout(error));
    return null;
  }
}

export function vectorLibraryLoader(log: Log, mostThreads = usualThreads()): LoadVectorLibrary {
  let library: VectorLibrary | null | undefined;
  return () => (library === undefined ? (library = load(log, mostThreads)) : library);
}
