/**
 * Decides which thread owns a client's socket (`io-threads`). As in Redis, the I/O threads only move bytes and do TLS,
 * which is most of the work for a short command. The threads belong to the process, so embedded servers share them.
 */

import type { Log } from '../../ports/log.ts';
import { otherThreads } from '../os/system.ts';
import { IoWorker } from './io-worker.ts';

/** The main thread keeps this many connections, so that a few clients pay no further hop. */
export const MAIN_THREAD_CONNECTIONS = 16;
/** With fewer cores, a node starts no I/O thread unless it is told to. */
export const MIN_CORES = 4;
/** The main thread needs one core, and the disk and the garbage collector another. */
const OTHER_CORES = 2;
/** This many I/O threads keep a main thread busy. */
export const MAX_CHOSEN_THREADS = 5;
/** A node chooses at most one I/O thread for this many bytes of its memory, because each has a heap of its own. */
export const BYTES_PER_THREAD = 512 * 1024 * 1024;
/** With this environment variable, tests send every connection to an I/O thread. */
const FOR_TESTS = 'GRAMME_TEST_IO_THREADS';
const THREADS_FOR_TESTS = 2;

/** Returns the value of `io-threads` that suits a machine. Like that directive, it counts the main thread. */
export function chosenThreads(cores: number, memoryBytes: number): number {
  if (cores < MIN_CORES) return 1;
  return 1 + Math.floor(Math.min(MAX_CHOSEN_THREADS, cores - OTHER_CORES, memoryBytes / BYTES_PER_THREAD));
}

/** The running threads, by their number. */
export const ioWorkers = new Map<number, IoWorker>();

function finishAll(): void {
  for (const worker of ioWorkers.values()) worker.finish();
}

export class IoThreads {
  /** The number of this server's client sockets on the main thread. */
  mainLoad = 0;
  private readonly count: number;
  private readonly keptOnMain: number;
  private readonly log: Log;

  /** @param threads the value of `io-threads` */
  constructor(threads: number, log: Log) {
    const isTest = Boolean(process.env[FOR_TESTS]);
    this.count = Math.max(threads - 1, isTest ? THREADS_FOR_TESTS : 0);
    this.keptOnMain = isTest ? 0 : MAIN_THREAD_CONNECTIONS;
    this.log = log;
  }

  /** Returns the thread with the fewest sockets, and starts it if necessary. Returns null for the main thread. */
  choose(): IoWorker | null {
    if (this.count === 0 || this.mainLoad < this.keptOnMain) return null;
    const loadOf = (number: number) => ioWorkers.get(number)?.load ?? 0;
    let least = 1;
    for (let number = 2; number <= this.count; number++) if (loadOf(number) < loadOf(least)) least = number;
    try {
      return ioWorkers.getOrInsertComputed(least, (number) => this.start(number));
    } catch (error) {
      this.log.warn({ error: String(error) }, 'an I/O thread could not be started, so the main thread serves a client');
      return null;
    }
  }

  private start(number: number): IoWorker {
    const worker = new IoWorker(number, (error) => {
      ioWorkers.delete(number);
      otherThreads.delete(worker);
      if (ioWorkers.size === 0) process.off('exit', finishAll);
      if (error !== null)
        this.log.error({ thread: number, error }, 'an I/O thread has ended, and its clients are closed');
    });
    otherThreads.add(worker);
    if (ioWorkers.size === 0) process.on('exit', finishAll);
    return worker;
  }
}
