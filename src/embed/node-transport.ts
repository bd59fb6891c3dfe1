/**
 * The sockets of one of several nodes in this process: they are paused and closed together with the node, as if it had
 * a process of its own.
 */

import type { IoThreads } from '../platform/net/io-threads.ts';
import { TcpTransport } from '../platform/net/tcp.ts';
import { certificateFacts, clientTls } from '../platform/net/tls.ts';
import type { PausableTime } from '../ports/pausable-time.ts';
import {
  type Connection,
  type ConnectionHandler,
  type ConnectOptions,
  type Listener,
  type ListenOptions,
  NOBODY,
  type Transport,
} from '../ports/transport.ts';

class NodeConnection implements Connection {
  handler: ConnectionHandler = NOBODY;
  /** True unless the node itself has paused reading from this connection. */
  reads = true;
  readonly inner: Connection;
  readonly remote: string;
  readonly local: string;
  readonly fd: number;
  readonly commonName?: string;
  readonly isTls?: boolean;
  readonly ioThread?: number;

  constructor(inner: Connection) {
    this.inner = inner;
    this.remote = inner.remote;
    this.local = inner.local;
    this.fd = inner.fd;
    this.commonName = inner.commonName;
    this.isTls = inner.isTls;
    this.ioThread = inner.ioThread;
  }

  get heldBytes(): number | undefined {
    return this.inner.heldBytes;
  }

  write(buf: Buffer, start: number, end: number, isConstant?: boolean): boolean {
    return this.inner.write(buf, start, end, isConstant);
  }
  pending(): number {
    return this.inner.pending();
  }
  pause(): void {
    this.reads = false;
    this.inner.pause();
  }
  resume(): void {
    this.reads = true;
    this.inner.resume();
  }
  end(): void {
    this.inner.end();
  }
  halfClose(): void {
    this.inner.halfClose();
  }
  destroy(): void {
    this.inner.destroy();
  }
}

export class NodeTransport implements Transport {
  /** The port to dial in place of this one; null for none. */
  detour: (port: number) => Promise<number> | null = () => null;
  private base = new TcpTransport();
  readonly readTls = clientTls;
  readonly readCertificate = certificateFacts;
  private readonly time: PausableTime;
  private readonly connections = new Set<NodeConnection>();
  private readonly listeners = new Set<Listener>();

  constructor(time: PausableTime) {
    this.time = time;
  }

  /** Call it before the node listens. */
  useThreads(threads: IoThreads): void {
    this.base = new TcpTransport(threads);
  }

  async listen(options: ListenOptions, accept: (connection: Connection) => void): Promise<Listener> {
    const listener = await this.base.listen(options, (inner) => {
      const connection = this.adopt(inner);
      this.run(() => accept(connection));
    });
    this.listeners.add(listener);
    if (this.time.isDead) await listener.close();
    return listener;
  }

  awaitThreads(): Promise<unknown> | null {
    return this.base.awaitThreads()?.then(() => new Promise<void>((resolve) => this.run(resolve))) ?? null;
  }

  connect(options: ConnectOptions): Promise<Connection> {
    return new Promise((resolve, reject) => {
      if (this.time.isDead) return;
      const dialled = this.detour(options.port)?.then((port) => this.base.connect({ ...options, port }));
      (dialled ?? this.base.connect(options)).then(
        (inner) => {
          const connection = this.adopt(inner);
          this.run(() => resolve(connection));
        },
        (error) => this.run(() => reject(error)),
      );
    });
  }

  private adopt(inner: Connection): NodeConnection {
    const connection = new NodeConnection(inner);
    if (this.time.isDead) {
      inner.destroy();
      return connection;
    }
    this.connections.add(connection);
    if (this.time.isPaused) inner.pause();
    inner.handler = {
      onData: (buf, start, end) => connection.handler.onData(buf, start, end),
      onEnd: () => this.run(() => connection.handler.onEnd()),
      onDrain: () => this.run(() => connection.handler.onDrain()),
      onClose: () => {
        this.connections.delete(connection);
        this.run(() => connection.handler.onClose());
      },
    };
    return connection;
  }

  /** Runs it now, or when the node continues; never once it is dead. */
  private run(what: () => void): void {
    if (this.time.isPaused) this.time.endOfTick(what);
    else if (!this.time.isDead) what();
  }

  /** Stops reading. Incoming data and new connections stay with the system. */
  pause(): void {
    for (const { inner } of this.connections) inner.pause();
  }

  /** Reads again, after what the node's timers have held back: some of that may be about new connections. */
  resume(): void {
    this.time.endOfTick(() => {
      for (const { inner, reads } of this.connections) if (reads) inner.resume();
    });
  }

  /** As the system does for a process that has ended. */
  close(): void {
    for (const listener of this.listeners) void listener.close();
    for (const { inner } of this.connections) {
      inner.handler = NOBODY;
      inner.destroy();
    }
    this.connections.clear();
  }
}
