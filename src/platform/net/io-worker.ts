/**
 * The main thread's handle on one I/O thread: it hands sockets over, sends orders, and passes the thread's events to
 * their connections. `io-protocol.ts` has the events, and `io-thread.ts` the other end.
 *
 * The main thread blocks while the ring of its orders is full. That costs it no more than writing the bytes itself, and
 * keeps a fast publisher from piling up output for subscribers that read in time.
 */

import type * as net from 'node:net';
import * as path from 'node:path';
import { setTimeout } from 'node:timers';
import { MessageChannel, type Transferable, Worker } from 'node:worker_threads';
import { putU32 } from '../../base/bytes.ts';
import { exposeCollector } from '../os/heap.ts';
import { mainThread } from '../os/system.ts';
import type { OnAdmitted, Place } from './entrance.ts';
import * as io from './io-protocol.ts';
import { MAX_EVENT_BYTES, NO_BYTES, newRingMemory, RingReader, RingWriter } from './io-ring.ts';
import { type Carrier, ThreadConnection } from './thread-connection.ts';
import type { ServerTls } from './tls.ts';
import { WriteBacklog } from './write-backlog.ts';

/** `.js` when compiled, `.ts` when Node.js runs the sources. */
const EXTENSION = path.extname(import.meta.filename);
/** The main thread stops waiting for a thread that has taken no order for this many ms, because it may have died. */
const STUCK_MS = 1000;
const RETRY_MS = 10;
const NUMBER = Buffer.alloc(Uint32Array.BYTES_PER_ELEMENT);

/** A listener whose sockets may go to I/O threads. */
export interface SharedListener {
  readonly number: number;
  readonly place: Place;
  readonly tls: ServerTls | null;
  onTlsFailure(host: string, why: string): void;
}

export class IoWorker implements Carrier {
  readonly number: number;
  readonly taken = new Int32Array(new SharedArrayBuffer(io.MAX_SOCKETS * Int32Array.BYTES_PER_ELEMENT));
  /** The number of the thread's sockets. */
  load = 0;
  private readonly usedKib = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT));
  private readonly parcels = new MessageChannel();
  private readonly orders: RingWriter;
  private readonly events: RingReader;
  readonly worker: Worker;
  /** By the number of a socket: its connection, or the function that awaits it. */
  private readonly connections: (ThreadConnection | null)[] = [];
  private readonly arrivals = new Map<number, OnAdmitted>();
  private readonly freeIds: number[] = [];
  private readonly listeners = new Map<number, SharedListener>();
  /**
   * The long constant buffers that were written since the last flush. Those that were written twice have a copy at the
   * thread.
   */
  private readonly written = new Set<Buffer>();
  private readonly shared = new Map<Buffer, { start: number; end: number; index: number }>();
  private readonly barriers: (() => void)[] = [];
  private sharedCount = 0;
  private isFlushDue = false;
  private isStuck = false;
  private hasEnded = false;
  private readonly onEnd: (error: string | null) => void;

  /**
   * @param onEnd is called once, before the thread's connections are closed. Its error is null if the thread was idle.
   */
  constructor(number: number, onEnd: (error: string | null) => void) {
    this.number = number;
    this.onEnd = onEnd;
    const [orders, events, parcels] = [newRingMemory(), newRingMemory(), this.parcels.port2];
    this.orders = new RingWriter(orders);
    exposeCollector();
    this.worker = new Worker(new URL(`../net/io-thread${EXTENSION}`, import.meta.url), {
      name: `io-${number}`,
      workerData: { orders, events, parcels, taken: this.taken, usedKib: this.usedKib } satisfies io.IoThreadData,
      transferList: [parcels],
      execArgv: [],
    });
    this.events = new RingReader(events, this.onEvent);
    let error = 'it has exited';
    this.worker.on('error', (cause) => (error = String((cause as Error).stack ?? cause)));
    this.worker.on('exit', () => {
      this.end(error);
      this.closeAll();
    });
    this.worker.unref();
  }

  private end(error: string | null): void {
    if (this.hasEnded) return;
    this.hasEnded = true;
    this.onEnd(error);
    for (const pass of this.barriers.splice(0)) pass();
  }

  /** Ends the thread when its last server has stopped, so that an embedded server leaves nothing behind. */
  private endIfUnused(): void {
    if (this.load > 0 || this.listeners.size > 0) return;
    this.end(null);
    void this.worker.terminate();
  }

  /** The memory of the thread's objects and buffers, in bytes. */
  get usedBytes(): number {
    return Atomics.load(this.usedKib, 0) * 1024;
  }

  // ------------------------------------------------------------------ sockets and listeners

  /** Takes an accepted socket of which nothing has been read, as `Entrance.admit` does. */
  admit(listener: SharedListener, socket: net.Socket, onAdmitted: OnAdmitted): void {
    if (!this.listeners.has(listener.number)) {
      this.listeners.set(listener.number, listener);
      this.renew(listener);
    }
    const id = this.freeIds.at(-1) ?? this.connections.length;
    try {
      this.post(id, { kind: 'socket', listener: listener.number, socket }, socket as unknown as Transferable);
    } catch {
      // Passing a socket takes a second file descriptor for a moment, and the process may have none left.
      socket.destroy();
      onAdmitted(null);
      return;
    }
    this.freeIds.pop();
    this.connections[id] = null;
    this.arrivals.set(id, onAdmitted);
    // Like a socket of the main thread, this one keeps the process alive.
    if (this.load++ === 0) this.worker.ref();
  }

  /** Gives the thread the present TLS settings of a listener that it knows. */
  renew({ number, place, tls }: SharedListener): void {
    if (this.listeners.has(number)) this.post(0, { kind: 'listener', listener: number, place, tls });
  }

  forget({ number }: SharedListener): void {
    if (this.listeners.delete(number)) this.post(0, { kind: 'closed listener', listener: number });
    this.endIfUnused();
  }

  private readonly onEvent = (kind: number, id: number, buf: Buffer, start: number, end: number): void => {
    if (kind === io.CLOSED) this.onClosed(id);
    else if (kind === io.BARRIER) this.barriers.shift()?.();
    else if (kind === io.OPENED) {
      const connection = new ThreadConnection(this, id, JSON.parse(buf.toString('utf8', start, end)));
      this.connections[id] = connection;
      this.settle(id, connection);
    } else if (kind === io.TLS_FAILED) {
      const [host, why] = JSON.parse(buf.toString('utf8', start, end));
      this.listeners.get(id)?.onTlsFailure(host, why);
    } else this.connections[id]!.onEvent(kind, buf, start, end);
  };

  private settle(id: number, connection: ThreadConnection | null): void {
    const onAdmitted = this.arrivals.get(id)!;
    this.arrivals.delete(id);
    onAdmitted(connection);
  }

  private onClosed(id: number): void {
    const connection = this.connections[id];
    this.connections[id] = null;
    this.freeIds.push(id);
    if (--this.load === 0) this.worker.unref();
    if (connection === null) this.settle(id, null);
    else connection.onEvent(io.CLOSED, NO_BYTES, 0, 0);
    this.endIfUnused();
  }

  private closeAll(): void {
    this.events.readPublished();
    this.events.stop();
    this.parcels.port1.close();
    for (const [id, connection] of this.connections.entries())
      if (connection !== null || this.arrivals.has(id)) this.onClosed(id);
  }

  // ------------------------------------------------------------------ orders

  order(kind: number, id: number, buf = NO_BYTES, start = 0, end = buf.length): void {
    if (this.hasEnded) return;
    this.orders.add(kind, id, buf, start, end);
    if (this.orders.isFull) this.publish();
    if (!this.isFlushDue) void Promise.resolve().then(this.flush);
    this.isFlushDue = true;
  }

  /**
   * Resolves when the thread has carried out the orders so far, and its events from one poll after that are handled.
   */
  barrier(): Promise<void> {
    this.order(io.BARRIER, 0);
    return new Promise((pass) => this.barriers.push(pass));
  }

  private orderWith(kind: number, id: number, number: number): void {
    putU32(NUMBER, 0, number);
    this.order(kind, id, NUMBER);
  }

  private post(id: number, parcel: io.Parcel, ...transferred: Transferable[]): void {
    this.parcels.port1.postMessage(parcel, transferred);
    this.order(io.PARCEL, id);
  }

  write(id: number, buf: Buffer, start: number, end: number, isConstant: boolean): void {
    if (isConstant && !WriteBacklog.isWorthCopying(buf, end - start)) {
      if (this.written.has(buf)) {
        this.writeShared(id, buf, start, end);
        return;
      }
      this.written.add(buf);
    }
    if (end - start > MAX_EVENT_BYTES) this.orderWith(io.LONG_WRITE, id, end - start);
    for (; end - start > MAX_EVENT_BYTES; start += MAX_EVENT_BYTES) {
      this.order(io.DATA, id, buf, start, start + MAX_EVENT_BYTES);
      this.orders.publish();
    }
    this.order(io.DATA, id, buf, start, end);
  }

  /**
   * Writes a long constant buffer that many clients get, such as a published message. The thread keeps one copy for
   * all.
   */
  private writeShared(id: number, buf: Buffer, start: number, end: number): void {
    let copy = this.shared.get(buf);
    if (copy?.start !== start || copy.end !== end) {
      copy = { start, end, index: this.sharedCount++ };
      this.shared.set(buf, copy);
      const { buffer: bytes } = new Uint8Array(buf.subarray(start, end));
      this.post(0, { kind: 'shared', bytes }, bytes);
    }
    this.orderWith(io.WRITE_SHARED, id, copy.index);
  }

  private readonly flush = (): void => {
    if (this.sharedCount > 0) {
      this.order(io.FORGET_SHARED, 0);
      this.shared.clear();
      this.sharedCount = 0;
    }
    if (this.written.size > 0) this.written.clear();
    this.isFlushDue = false;
    this.publish();
    if (this.orders.isFull && !this.hasEnded) setTimeout(this.flush, RETRY_MS).unref();
  };

  /** Publishes all orders, and waits for room if necessary. */
  private publish(): void {
    const { orders } = this;
    for (orders.publish(); orders.isFull && !this.isStuck; orders.publish()) {
      const began = performance.now();
      this.isStuck = !orders.awaitReader(STUCK_MS);
      mainThread.blockedMs += performance.now() - began;
    }
    this.isStuck &&= orders.isFull;
  }

  /** Blocks until the thread has carried out all orders, so that the last replies leave before the process ends. */
  finish(): void {
    const { orders } = this;
    do orders.publish();
    while (!orders.isDrained && orders.awaitReader(STUCK_MS));
  }
}
