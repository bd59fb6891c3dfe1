/**
 * A listening socket. The main thread accepts each connection, and then admits it itself, or hands it to an I/O thread
 * before anything has been read from it.
 */
import * as fs from 'node:fs';
import * as net from 'node:net';
import { GrammeError } from '../../base/errors.ts';
import type { Connection, Listener, ListenOptions, TlsOptions } from '../../ports/transport.ts';
import { Entrance, type OnAdmitted, type Place } from './entrance.ts';
import { type IoThreads, ioWorkers } from './io-threads.ts';
import type { SharedListener } from './io-worker.ts';
import { endpoint, hostOf } from './socket-connection.ts';
import { type ServerTls, serverTls } from './tls.ts';

let lastNumber = 0;

export class TcpListener implements Listener, SharedListener {
  readonly number = ++lastNumber;
  readonly place: Place;
  tls: ServerTls | null = null;
  private readonly options: ListenOptions;
  private readonly accept: (connection: Connection) => void;
  private readonly threads: IoThreads | null;
  private readonly entrance: Entrance;
  private readonly server = net.createServer({ pauseOnConnect: true, allowHalfOpen: true, noDelay: true });
  /** The sockets that are accepted and not admitted yet, on any thread. Each takes one of the process's open files. */
  private arriving = 0;

  /** Throws `CONFIG` when the files for TLS can't be used. */
  constructor(options: ListenOptions, accept: (connection: Connection) => void, threads: IoThreads | null) {
    this.options = options;
    this.accept = accept;
    // Node.js can't pass a Unix socket to another thread.
    this.threads = options.isForClients && options.path === undefined ? threads : null;
    this.place = { path: options.path, port: 0, keepAliveSeconds: options.keepAliveSeconds ?? 0 };
    this.entrance = new Entrance(this.place, (host, why) => this.onTlsFailure(host, why));
    this.renewTls(options.tls ?? null)();
    this.server.on('connection', (socket) => this.onConnection(socket));
  }

  get address(): string {
    return this.place.path ?? endpoint(this.options.host ?? '*', this.place.port);
  }

  open(): Promise<void> {
    const { server } = this;
    const { path, host, port, mode, backlog } = this.options;
    if (path !== undefined && fs.existsSync(path) && fs.statSync(path).isSocket()) fs.rmSync(path);
    return new Promise((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) => {
        const code = error.code === 'EADDRINUSE' ? 'BUSY' : 'IO';
        reject(new GrammeError(code, `can't listen on ${path ?? `${host ?? '*'}:${port}`}: ${error.message}`));
      });
      const at = path !== undefined ? { path } : { host, port, ipv6Only: host?.includes(':') ?? false };
      server.listen({ ...at, backlog }, () => {
        if (path === undefined) this.place.port = (server.address() as net.AddressInfo).port;
        else if (mode) fs.chmodSync(path, mode);
        resolve();
      });
    });
  }

  private onConnection(socket: net.Socket): void {
    const { options, threads } = this;
    // The client has closed the connection already, and its address is unknown now.
    if (socket.destroyed) return;
    const hasRoom = this.arriving < (options.room?.() ?? Number.POSITIVE_INFINITY);
    if (!hasRoom) {
      this.turnAway(socket);
      return;
    }
    this.arriving++;
    const onAdmitted: OnAdmitted = (connection) => {
      this.arriving--;
      if (connection !== null) this.accept(connection);
    };
    const worker = threads?.choose() ?? null;
    if (worker !== null) worker.admit(this, socket, onAdmitted);
    else if (threads === null) this.entrance.admit(socket, onAdmitted);
    else {
      threads.mainLoad++;
      this.entrance.admit(socket, (connection) => {
        if (connection === null) threads.mainLoad--;
        else connection.whenClosed(() => threads.mainLoad--);
        onAdmitted(connection);
      });
    }
  }

  private turnAway(socket: net.Socket): void {
    const host = hostOf(socket.remoteAddress);
    const refuse: OnAdmitted = (connection) => this.options.onNoRoom?.(host, connection);
    if (this.tls === null) this.entrance.admit(socket, refuse);
    else {
      // No error can be sent before the handshake, so the connection is just closed, as in Redis.
      socket.destroy();
      refuse(null);
    }
  }

  onTlsFailure(host: string, why: string): void {
    this.options.onTlsFailure?.(host, this.place.port, why);
  }

  renewTls(options: TlsOptions | null): () => void {
    const tls = options && serverTls(options);
    const applyHere = this.entrance.prepareTls(tls);
    return () => {
      this.tls = tls;
      applyHere();
      for (const worker of ioWorkers.values()) worker.renew(this);
    };
  }

  /** Only stops listening. Connections are closed by their owners. */
  async close(): Promise<void> {
    this.server.close();
    for (const worker of ioWorkers.values()) worker.forget(this);
  }
}
