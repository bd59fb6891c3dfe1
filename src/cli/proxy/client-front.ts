/**
 * One program's socket, as the front of its circuit. This file regulates the flow in both directions, and ends the two
 * in the right order. A client exists until both its socket and its circuit have closed.
 */
import type { Socket } from 'node:net';
import type { Circuit } from '../../connect/circuit/circuit.ts';
import { errorReply } from '../../connect/core/answers.ts';
import type { Front, MoveReason } from '../../connect/core/front.ts';
import type { Address } from '../../connect/wire/ports.ts';
import { NodeError } from '../../connect/wire/values.ts';

/** With more bytes of unread output, the circuit stops reading from its node. */
const PAUSE_BYTES = 1024 * 1024;
/** More bytes of unread output close a client that has never had the right to run a command. */
const MAX_STRANGER_OUTPUT_BYTES = 64 * 1024;
/**
 * After its last reply has left, a socket waits this many ms for the program's close. A reset could destroy that reply.
 */
const LINGER_MS = 1000;

export type Limit = 'output' | 'stranger' | 'memory';

/** What a client needs of the proxy. */
export interface Owner {
  readonly maxOutputBytes: number;
  /** The memory that a client takes without any buffer, in bytes. */
  readonly clientBytes: number;
  /** Called when the memory that a client holds has changed by this many bytes. */
  onGrowth(bytes: number): void;
  onUpstream(address: Address, reason: MoveReason | null): void;
  onDoubts(count: number): void;
  /** Called when a circuit has ended against the will of its program. */
  onFailure(error: Error): void;
  onWarning(error: Error): void;
  onLimit(client: Client, limit: Limit): void;
  onGone(client: Client): void;
}

export class Client implements Front {
  /** The bytes that the owner has been told of. */
  counted = 0;
  readonly peer: string;
  private wasAdmitted = false;
  /** True once the program has closed its side in order, so that its requests still run. */
  private hasHungUp = false;
  /** True while the circuit takes no further requests. */
  private isFull = false;
  private isCorked = false;
  /** How many of the socket and the circuit have not closed yet. */
  private openParts = 2;
  private readonly circuit: Circuit;
  private readonly socket: Socket;
  private readonly owner: Owner;

  constructor(socket: Socket, owner: Owner, circuitOf: (front: Front) => Circuit) {
    this.socket = socket;
    this.owner = owner;
    this.peer = socket.remoteAddress ?? 'the Unix socket';
    this.circuit = circuitOf(this);
    socket.on('data', (chunk: Buffer) => this.onRequests(chunk));
    socket.on('drain', () => this.regulate());
    socket.on('end', () => this.hangUp());
    socket.on('error', (error: NodeJS.ErrnoException) => {
      // A write fails with EPIPE if the program had closed in order, and with ECONNRESET otherwise.
      if (error.code === 'EPIPE') this.hangUp();
    });
    socket.on('close', () => {
      if (this.hasHungUp) this.regulate();
      else this.circuit.destroy();
      this.closePart();
    });
  }

  private get unreadBytes(): number {
    return this.socket.destroyed ? 0 : this.socket.writableLength;
  }

  /** Brings `counted` up to date, and returns by how much it has grown. */
  recount(): number {
    const before = this.counted;
    this.counted = (this.circuit.isClosed ? 0 : this.circuit.bytes + this.owner.clientBytes) + this.unreadBytes;
    return this.counted - before;
  }

  private onRequests(chunk: Buffer): void {
    if (!this.circuit.write(chunk)) {
      this.isFull = true;
      this.socket.pause();
      this.regulate();
    }
    this.owner.onGrowth(this.recount());
  }

  onDrain(): void {
    this.isFull = false;
    this.socket.resume();
    this.regulate();
  }

  /** A program that writes a whole pipeline before it reads would wait for ever if both directions were paused. */
  private regulate(): void {
    this.circuit.setPaused(this.unreadBytes > PAUSE_BYTES && !this.isFull);
  }

  onReplies(bytes: Buffer, hasMore: boolean): void {
    const { socket, circuit, owner } = this;
    if (!socket.writable) return;
    if (hasMore && !this.isCorked) socket.cork();
    socket.write(bytes);
    if (!hasMore && this.isCorked) socket.uncork();
    this.isCorked = hasMore;
    if (hasMore) return;
    // Only a command that has run can have a reply that is too long to hold.
    this.wasAdmitted ||= circuit.admission.isAdmitted || circuit.isTorn;
    const unread = socket.writableLength;
    if (unread > owner.maxOutputBytes) this.expel('output');
    else if (unread > MAX_STRANGER_OUTPUT_BYTES && !this.wasAdmitted) this.expel('stranger');
    else if (unread > PAUSE_BYTES) this.regulate();
    owner.onGrowth(this.recount());
  }

  onUpstream(address: Address, reason: MoveReason | null): void {
    this.owner.onUpstream(address, reason);
  }

  onDoubts(count: number): void {
    this.owner.onDoubts(count);
  }

  onWarning(error: Error): void {
    this.owner.onWarning(error);
  }

  onClose(error: Error | null): void {
    const { socket } = this;
    if (error !== null) this.owner.onFailure(error);
    if (socket.writable) {
      if (error instanceof NodeError && !this.circuit.isTorn) socket.write(errorReply(error.message));
      endSocket(socket);
    }
    this.closePart();
  }

  private hangUp(): void {
    this.hasHungUp = true;
    this.circuit.end();
  }

  /** Takes no further request, and closes after the replies that are due. */
  finish(): void {
    this.circuit.end();
  }

  /** Gives up the replies that are due. The program gets an error for each write that may have run. */
  abort(): void {
    this.circuit.destroy();
  }

  destroy(): void {
    this.socket.destroy();
    this.circuit.destroy();
  }

  /** Closes a client that has exceeded a limit, and frees its buffers. */
  expel(limit: Limit): void {
    this.owner.onLimit(this, limit);
    this.destroy();
  }

  private closePart(): void {
    if (--this.openParts === 0) this.owner.onGone(this);
  }
}

/** Closes a socket behind its output, and discards its input until then. */
function endSocket(socket: Socket): void {
  socket.resume().end(() => {
    if (socket.destroyed) return;
    const timer = setTimeout(() => socket.destroy(), LINGER_MS);
    socket.once('close', () => clearTimeout(timer));
  });
}
