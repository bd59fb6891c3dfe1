/**
 * What the client core needs from the outside world. `connect/node-ports` has the real sockets and timers, and
 * `sim/world/circuit-ports` the simulated ones.
 */

export interface Address {
  readonly host: string;
  readonly port: number;
}

export interface Timer {
  cancel(): void;
}

/** None of these functions is called from within a method of the socket. */
export interface SocketHandler {
  onOpen(): void;
  /** The handler may keep the chunk. */
  onData(chunk: Buffer): void;
  /** Called once, however the socket has ended, and also if it has never opened. */
  onClose(error: Error | null): void;
}

export interface Socket {
  /** Writes the pieces together. The socket may keep them, but not the list. */
  write(pieces: readonly Buffer[]): void;
  pause(): void;
  resume(): void;
  /** Closes this side, and reads on until the other side has closed too. */
  end(): void;
  destroy(): void;
}

export interface Ports {
  /** Returns the monotonic time, in ms. */
  now(): number;
  /** Returns the time of the wall clock, in ms. Unlike the monotonic clock, it goes on while the machine sleeps. */
  wall(): number;
  /** Returns a number from 0 to below 1. */
  random(): number;
  /** Runs the function after the present call has returned, and before any I/O. */
  soon(run: () => void): void;
  /** Runs the function after the sockets have been read. */
  afterReading(run: () => void): void;
  after(ms: number, run: () => void): Timer;
  /** Runs periodic work that keeps no process alive. Each run follows the reading of what has arrived. */
  every(ms: number, run: () => void): Timer;
  /** @param purpose the socket of a probe keeps no process alive */
  dial(address: Address, handler: SocketHandler, purpose: 'upstream' | 'probe'): Socket;
}
