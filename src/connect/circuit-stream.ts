/**
 * What ioredis takes for its socket. A circuit keeps the stream alive while it moves between nodes, so ioredis sees its
 * connection end only when no node answers.
 *
 * ioredis sends whatever has no reply again when its stream closes. So every way to close this stream leads through the
 * circuit, which first answers the writes that may have run.
 */
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';
import type { Circuit } from './circuit/circuit.ts';
import type { NodePorts, NodeSocket } from './node-ports.ts';

export class CircuitStream extends Duplex {
  /** True until the first upstream connection has opened. */
  connecting = true;
  /** True once the program has begun to close the connection. */
  isEnded = false;
  readonly circuit: Circuit;
  private cause: Error | undefined;
  private readonly ports: NodePorts;
  private readonly beforeWrite: () => void;

  constructor(circuit: Circuit, ports: NodePorts, beforeWrite: () => void) {
    super();
    this.circuit = circuit;
    this.ports = ports;
    this.beforeWrite = beforeWrite;
  }

  override _read(): void {}

  /** As with a socket, the callbacks of the last replies run before `close`. */
  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    setImmediate(done, error);
  }

  override write(data: string | Buffer): boolean {
    this.beforeWrite();
    this.circuit.write(typeof data === 'string' ? Buffer.from(data) : data);
    return true;
  }

  override end(): this {
    this.isEnded = true;
    Object.assign(this, { writable: false });
    // ioredis listens to a new stream only after the present step.
    setImmediate(() => this.circuit.end());
    return this;
  }

  override destroy(error?: Error): this {
    this.cause ??= error;
    this.circuit.destroy();
    return this;
  }

  /** Closes the stream behind the circuit's last reply. */
  onCircuitClose(error: Error | null): void {
    super.destroy(this.cause ?? error ?? undefined);
  }

  private get socket(): Socket | undefined {
    return (this.circuit.upstream?.socket as NodeSocket | undefined)?.socket;
  }

  get remoteAddress() {
    return this.socket?.remoteAddress;
  }

  get remotePort() {
    return this.socket?.remotePort;
  }

  get localAddress() {
    return this.socket?.localAddress;
  }

  get localPort() {
    return this.socket?.localPort;
  }

  ref(): this {
    this.ports.isReferenced = true;
    this.socket?.ref();
    return this;
  }

  unref(): this {
    this.ports.isReferenced = false;
    this.socket?.unref();
    return this;
  }

  /** These three methods do nothing, because `NodeSocket` sets up the socket of each upstream connection. */
  setNoDelay(): this {
    return this;
  }

  setKeepAlive(): this {
    return this;
  }

  setTimeout(): this {
    return this;
  }
}
