/**
 * The main thread's end of a connection whose socket an I/O thread owns. It keeps the promises of `ports/transport`,
 * although the thread learns of each call a moment later:
 *
 * - Input that arrives after `pause` is held here, with the end of the input behind it. The thread reads only a limited
 *   way ahead (`READ_FAR`), which bounds what is held.
 * - `pending` counts the output that is still on its way to the thread. Whoever finds output pending gets an `onDrain`,
 *   and other writes cost no event.
 */
import { setImmediate } from 'node:timers';
import { copyBytes } from '../../base/bytes.ts';
import { type Connection, type ConnectionHandler, NOBODY } from '../../ports/transport.ts';
import * as io from './io-protocol.ts';
import { NO_BYTES } from './io-ring.ts';
import { readBuffer } from './socket-connection.ts';

/** What a connection needs of its thread. */
export interface Carrier {
  /** The number of the thread, from 1 on. */
  readonly number: number;
  readonly taken: Int32Array;
  order(kind: number, id: number): void;
  /** Copies the bytes. */
  write(id: number, buf: Buffer, start: number, end: number, isConstant: boolean): void;
}

export class ThreadConnection implements Connection {
  handler: ConnectionHandler = NOBODY;
  readonly remote: string;
  readonly local: string;
  readonly fd: number;
  readonly commonName: string | undefined;
  readonly isTls: boolean | undefined;
  readonly ioThread: number;
  heldBytes = 0;
  private readonly thread: Carrier;
  private readonly id: number;
  /** The bytes ever written, modulo 2^32. */
  private written = 0;
  private isWatched = false;
  private isPaused = false;
  /** True once the socket is closed or is being destroyed. Its number may then belong to another socket. */
  private isGone = false;
  /** The events that wait for `resume`, oldest first. */
  private held: { kind: number; bytes: Buffer }[] = [];

  constructor(thread: Carrier, id: number, facts: io.ConnectionFacts) {
    this.thread = thread;
    this.id = id;
    this.ioThread = thread.number;
    this.remote = facts.remote;
    this.local = facts.local;
    this.fd = facts.fd;
    this.commonName = facts.commonName;
    this.isTls = facts.isTls;
  }

  private order(kind: number): void {
    if (!this.isGone) this.thread.order(kind, this.id);
  }

  write(buf: Buffer, start: number, end: number, isConstant = false): boolean {
    if (this.isGone) return true;
    this.written = (this.written + end - start) | 0;
    this.thread.write(this.id, buf, start, end, isConstant);
    return true;
  }

  pending(): number {
    const bytes = this.isGone ? 0 : (this.written - Atomics.load(this.thread.taken, this.id)) >>> 0;
    if (bytes > 0) this.watch();
    return bytes;
  }

  private watch(): void {
    if (!this.isWatched) this.order(io.WATCH);
    this.isWatched = true;
  }

  pause(): void {
    if (!this.isPaused && this.held.length === 0) this.order(io.PAUSE);
    this.isPaused = true;
  }

  resume(): void {
    if (!this.isPaused) return;
    this.isPaused = false;
    if (this.held.length === 0) this.order(io.RESUME);
    else setImmediate(() => this.deliverHeld());
  }

  end(): void {
    this.order(io.END);
  }

  halfClose(): void {
    this.order(io.HALF_CLOSE);
  }

  destroy(): void {
    const isCloseHeld = this.held.at(-1)?.kind === io.CLOSED;
    this.order(io.DESTROY);
    this.dropInput();
    if (isCloseHeld) setImmediate(() => this.deliver(io.CLOSED, NO_BYTES, 0, 0));
  }

  private dropInput(): void {
    this.isGone = true;
    this.held = [];
    this.heldBytes = 0;
  }

  onEvent(kind: number, buf: Buffer, start: number, end: number): void {
    if (kind === io.CLOSED) this.onClosed();
    else if (this.isGone) return;
    else if (kind === io.DRAINED) {
      this.isWatched = false;
      this.handler.onDrain();
    } else if (this.isPaused || this.held.length > 0) {
      this.held.push({ kind, bytes: Buffer.copyBytesFrom(buf, start, end - start) });
      this.heldBytes += end - start;
    } else this.deliver(kind, buf, start, end);
  }

  /** A client that has closed in order still has its input read. After a reset, a socket loses its unread input too. */
  private onClosed(): void {
    if (this.held.at(-1)?.kind === io.ENDED) {
      this.isGone = true;
      this.held.push({ kind: io.CLOSED, bytes: NO_BYTES });
      if (this.isWatched) this.handler.onDrain();
    } else {
      this.dropInput();
      this.deliver(io.CLOSED, NO_BYTES, 0, 0);
    }
  }

  private deliverHeld(): void {
    while (!this.isPaused && this.held.length > 0) {
      const [{ kind, bytes }] = this.held;
      // The thread has been paused for as long as anything was held.
      if (this.held.length === 1) this.order(io.RESUME);
      this.held.shift();
      this.heldBytes -= bytes.length;
      this.deliver(kind, bytes, 0, bytes.length);
    }
  }

  private deliver(kind: number, buf: Buffer, start: number, end: number): void {
    const { handler } = this;
    // The server's parser is fastest on the buffer that it always gets.
    if (kind === io.DATA) handler.onData(readBuffer, 0, copyBytes(readBuffer, 0, buf, start, end));
    else if (kind === io.READ_FAR) this.order(io.READ_ON);
    else if (kind === io.ENDED) handler.onEnd();
    else {
      this.handler = NOBODY;
      handler.onClose();
    }
  }
}
