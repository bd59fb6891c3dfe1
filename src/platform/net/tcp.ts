/** Implements `ports/transport` with `node:net` and `node:tls`. */

import * as dns from 'node:dns/promises';
import * as net from 'node:net';
import { clearTimeout, setImmediate, setTimeout } from 'node:timers';
import * as tls from 'node:tls';
import { GrammeError } from '../../base/errors.ts';
import type {
  CertificateFacts,
  Connection,
  ConnectOptions,
  Listener,
  ListenOptions,
  TlsOptions,
  Transport,
} from '../../ports/transport.ts';
import { connectToAny, handshakeOf, type OneAddress } from './any-address.ts';
import { type IoThreads, ioWorkers } from './io-threads.ts';
import { endpoint, fdOf, SocketConnection, whenSocketsAreTried } from './socket-connection.ts';
import { TcpListener } from './tcp-listener.ts';
import { certificateFacts, clientTls } from './tls.ts';

const BAD_CERTIFICATE = 'its certificate is not accepted here: compare tls-cert-file there with tls-ca-cert-file here';
const NO_TLS = 'it does not answer in TLS: look at its tls-cluster and tls-replication, and at the port';
const CLOSED_EARLY = 'it closed the connection before TLS was set up; perhaps that port does not speak TLS';

/**
 * Explains a failed connection attempt. The code is `CONFIG` if the failure lasts until an operator corrects it.
 * @param socket the socket, if TCP has connected
 */
function whyNotConnected(error: NodeJS.ErrnoException, socket?: net.Socket): [why: string, code: 'IO' | 'CONFIG'] {
  const { code = '', message } = error;
  // The certificates are unreadable, or the port is invalid.
  if (error instanceof GrammeError || code === 'ERR_SOCKET_BAD_PORT') return [message, 'CONFIG'];
  // `authorizationError` is set when the other end's certificate was checked and rejected.
  if ((socket as Partial<tls.TLSSocket>)?.authorizationError) return [`${BAD_CERTIFICATE} (${message})`, 'CONFIG'];
  if (/wrong version number|packet length too long/.test(message)) return [NO_TLS, 'CONFIG'];
  if (socket !== undefined && code === 'ECONNRESET') return [CLOSED_EARLY, 'IO'];
  return [message || code || 'failed', /^(EPROTO|ERR_SSL)/.test(code) ? 'CONFIG' : 'IO'];
}

export class TcpTransport implements Transport {
  private readonly threads: IoThreads | null;

  /** @param threads takes the sockets of clients. Without it, all sockets stay on the calling thread. */
  constructor(threads: IoThreads | null = null) {
    this.threads = threads;
  }

  readTls(options: TlsOptions): void {
    clientTls(options);
  }

  readCertificate(options: TlsOptions): CertificateFacts {
    return certificateFacts(options);
  }

  awaitThreads(): Promise<unknown> | null {
    return ioWorkers.size === 0 ? null : Promise.all(ioWorkers.values().map((worker) => worker.barrier()));
  }

  async lookup(host: string): Promise<string[]> {
    return (await dns.lookup(host, { all: true })).map((found) => found.address);
  }

  async connect(options: ConnectOptions): Promise<Connection> {
    await whenSocketsAreTried();
    const { host, port, timeoutMs } = options;
    const refusal = (why: string, code: 'IO' | 'CONFIG') =>
      new GrammeError(code, `can't connect to ${endpoint(host, port)}: ${why}`);
    const connections = new Map<net.Socket, SocketConnection>();
    const open = (at: OneAddress) => {
      let socket!: net.Socket;
      const secure = options.tls === undefined ? null : clientTls(options.tls);
      const connection = new SocketConnection((onread) => {
        const plain = { host, port, allowHalfOpen: true, ...at };
        socket = secure === null ? net.connect({ ...plain, onread }) : tls.connect({ ...plain, ...secure });
        return socket;
      }, options.keepAliveSeconds ?? 0);
      connections.set(socket, connection);
      return socket;
    };
    const late = new AbortController();
    const timer = setTimeout(() => late.abort(new Error(`no answer within ${timeoutMs} ms`)), timeoutMs);
    let socket: net.Socket | undefined;
    try {
      socket = await connectToAny(host, open, late.signal);
      if (options.tls !== undefined) await handshakeOf(socket, late.signal);
    } catch (error) {
      throw refusal(...whyNotConnected(error as Error, socket));
    } finally {
      clearTimeout(timer);
    }
    const connection = connections.get(socket)!;
    connection.remote = endpoint(socket.remoteAddress, socket.remotePort);
    connection.local = endpoint(socket.localAddress, socket.localPort);
    connection.fd = fdOf(socket);
    connection.isTls = options.tls !== undefined;
    // Bytes that are already decrypted must wait until the caller has set the handler.
    if (options.tls === undefined) connection.writeDirectly();
    else
      setImmediate(() => {
        connection.readData();
        connection.readTlsDirectly();
      });
    return connection;
  }

  async listen(options: ListenOptions, accept: (connection: Connection) => void): Promise<Listener> {
    await whenSocketsAreTried();
    const listener = new TcpListener(options, accept, this.threads);
    await listener.open();
    return listener;
  }
}
