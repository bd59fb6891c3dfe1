/**
 * Implements `ports/beacon` with a worker thread, which tells peers that a node is alive while its main thread is busy.
 * All nodes of a process share one thread, because a thread takes about 10 MB. The thread never keeps the process
 * alive. A node without links needs it too, because only the beacon can tell busy time from a freeze.
 */
import * as path from 'node:path';
import { Worker } from 'node:worker_threads';
import {
  type Beacon,
  type BeaconPlan,
  CELL_COUNT,
  COVERED_MS,
  IS_DOZING,
  IS_PAUSED,
  PULSED_AT,
} from '../../ports/beacon.ts';
import type { Log } from '../../ports/log.ts';
import { BEACON_THREAD, type BeaconOrder, beaconClock } from './beacon-thread.ts';

/** `.js` when compiled, `.ts` when Node.js runs the sources. */
const EXTENSION = path.extname(import.meta.filename);
/** The thread ends when no node has used it for this long, in ms. Tests start one cluster after another. */
const IDLE_THREAD_MS = 10_000;
/** The thread allocates little, so a small young generation saves memory. */
const YOUNG_GENERATION_MB = 1;

const users = new Set<ThreadBeacon>();
let thread: Worker | null = null;
let idleTimer: NodeJS.Timeout | undefined;
let lastId = 0;

function startThread(): Worker {
  const worker = new Worker(new URL(`../net/beacon-thread${EXTENSION}`, import.meta.url), {
    name: 'beacon',
    workerData: BEACON_THREAD,
    execArgv: [],
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_GENERATION_MB },
  });
  worker.unref();
  worker.on('error', (error) => {
    if (thread === worker) thread = null;
    for (const user of users) user.onFailure(error);
  });
  return worker;
}

export class ThreadBeacon implements Beacon {
  private readonly id = ++lastId;
  private readonly cells = new Int32Array(new SharedArrayBuffer(CELL_COUNT * Int32Array.BYTES_PER_ELEMENT));
  private readonly log: Log;
  private isStopped = false;

  constructor(log: Log) {
    this.log = log;
    this.pulse();
  }

  setPlan(plan: BeaconPlan): void {
    if (this.isStopped) return;
    users.add(this);
    clearTimeout(idleTimer);
    try {
      thread ??= startThread();
    } catch (error) {
      this.onFailure(error);
    }
    this.send(plan);
  }

  pulse(): void {
    Atomics.store(this.cells, PULSED_AT, beaconClock.monotonic());
  }

  setDozing(isDozing: boolean): void {
    this.pulse();
    Atomics.store(this.cells, IS_DOZING, isDozing ? 1 : 0);
  }

  takeCoveredMs(): number {
    return Atomics.exchange(this.cells, COVERED_MS, 0);
  }

  /** A node that shares its process with others is paused without the thread, so its beacon must be silenced. */
  setPaused(isPaused: boolean): void {
    Atomics.store(this.cells, IS_PAUSED, isPaused ? 1 : 0);
  }

  stop(): void {
    this.isStopped = true;
    if (!users.delete(this)) return;
    this.setPaused(true);
    this.send(null);
    if (users.size > 0) return;
    idleTimer = setTimeout(() => {
      void thread?.terminate();
      thread = null;
    }, IDLE_THREAD_MS).unref();
  }

  /** @internal The node keeps running without its beacon. */
  onFailure(error: unknown): void {
    this.log.warn(
      { error: String(error) },
      'the beacon thread has failed: peers will fail over when this node is busy for half a second',
    );
    this.stop();
  }

  private send(plan: BeaconPlan | null): void {
    thread?.postMessage({ id: this.id, cells: this.cells, plan } satisfies BeaconOrder);
  }
}
