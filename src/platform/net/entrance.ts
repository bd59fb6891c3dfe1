/**
 * Turns a listener's accepted sockets into connections, after their TLS handshake if they have one. Each thread that
 * gets sockets of a listener has an entrance of its own. It does not listen itself, so certificates can be replaced
 * for new connections without closing the port.
 *
 * A handshake begins only when the connection's first bytes have arrived. They tell TLS from plain text, which a port
 * may accept too, and they tell a failed handshake from a probe that only checks whether the port is open.
 */

import type * as net from 'node:net';
import * as tls from 'node:tls';
import { beginsWithTls, TLS_PREFIX_BYTES } from '../../base/bus-hello.ts';
import type { Connection } from '../../ports/transport.ts';
import { acceptPlain, acceptStream, acceptTls, hostOf, type SocketConnection } from './socket-connection.ts';
import { type ServerTls, TLS_HANDSHAKE_MS } from './tls.ts';

const nameOf = (socket: net.Socket) => `${socket.remoteAddress} ${socket.remotePort} ${socket.localAddress}`;

/** Where a listener listens, and how its sockets are set up. */
export interface Place {
  readonly path: string | undefined;
  port: number;
  readonly keepAliveSeconds: number;
}

/** Is called once for each socket, with null if the socket has closed before it became a connection. */
export type OnAdmitted<C = Connection> = (connection: C | null) => void;

const UNKNOWN_AUTHORITY = 'no authority in tls-ca-cert-file has signed its certificate';
/** The reasons for failed handshakes, by the codes of OpenSSL and Node.js. Other codes are shown as they are. */
const REASONS: Record<string, string> = {
  CERT_HAS_EXPIRED: 'its certificate has expired',
  CERT_NOT_YET_VALID: 'its certificate is not valid yet',
  INVALID_PURPOSE: 'its certificate does not allow its use by a client (extendedKeyUsage)',
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNKNOWN_AUTHORITY,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNKNOWN_AUTHORITY,
  DEPTH_ZERO_SELF_SIGNED_CERT: UNKNOWN_AUTHORITY,
  SELF_SIGNED_CERT_IN_CHAIN: UNKNOWN_AUTHORITY,
  CERT_SIGNATURE_FAILURE: UNKNOWN_AUTHORITY,
  ERR_SSL_PEER_DID_NOT_RETURN_A_CERTIFICATE: 'it has presented no certificate',
  ERR_SSL_TLSV1_ALERT_UNKNOWN_CA: "it does not trust the authority of this node's certificate",
  ERR_SSL_UNSUPPORTED_PROTOCOL: 'it speaks no version that tls-protocols allows',
  ERR_SSL_NO_SHARED_CIPHER: 'it has no cipher that tls-ciphers and tls-ciphersuites allow',
  ERR_TLS_HANDSHAKE_TIMEOUT: 'the handshake took too long',
  ECONNRESET: "it closed the connection; perhaps it does not accept this node's certificate",
};
const NOT_TLS = 'it does not speak TLS';

/** Returns why a handshake has failed. The reason contains nothing that the other end has sent. */
function reasonOf(socket: tls.TLSSocket, error?: NodeJS.ErrnoException): string {
  // Node.js reports a rejected certificate as a closed connection, and keeps the real cause in the socket.
  const code = String(socket.authorizationError ?? error?.code);
  return REASONS[code] ?? code.replace('ERR_SSL_', '').replaceAll('_', ' ').toLowerCase();
}

export class Entrance {
  /** The settings for new connections, or null if the port does not speak TLS at present. */
  private settings: { server: tls.Server; allowsPlain: boolean } | null = null;
  /** The sockets that are in their handshake, by their addresses. */
  private readonly handshakes = new Map<string, OnAdmitted<SocketConnection>>();
  private readonly place: Place;
  private readonly onTlsFailure: (host: string, why: string) => void;

  constructor(place: Place, onTlsFailure: (host: string, why: string) => void) {
    this.place = place;
    this.onTlsFailure = onTlsFailure;
  }

  /** Returns a function that applies new TLS settings. */
  prepareTls(settings: ServerTls | null): () => void {
    const next = settings && { server: this.makeServer(settings.options), allowsPlain: settings.allowsPlain };
    return () => {
      this.settings = next;
    };
  }

  private makeServer(options: tls.TlsOptions): tls.Server {
    const server = tls.createServer(options);
    const isOptional = options.requestCert && !options.rejectUnauthorized;
    server.on('secureConnection', (socket: tls.TLSSocket) => {
      const onAdmitted = this.handshakes.get(nameOf(socket));
      socket.allowHalfOpen = true;
      if (socket.destroyed || onAdmitted === undefined) socket.destroy();
      // With optional authentication a client may present no certificate, but not an invalid one.
      else if (isOptional && !socket.authorized && Object.keys(socket.getPeerCertificate()).length > 0)
        this.refuse(socket, reasonOf(socket));
      else onAdmitted(acceptTls(socket, this.place.port, this.place.keepAliveSeconds));
    });
    server.on('tlsClientError', (error, socket: tls.TLSSocket) => {
      // A closed TLS socket has no address any more, but the TCP socket below it has remembered the address.
      const { _parent } = socket as { _parent?: net.Socket };
      this.onTlsFailure(hostOf((_parent ?? socket).remoteAddress), reasonOf(socket, error));
      socket.destroy();
    });
    return server;
  }

  /** Takes an accepted socket of which nothing has been read. */
  admit(socket: net.Socket, onAdmitted: OnAdmitted<SocketConnection>): void {
    const { path, port, keepAliveSeconds } = this.place;
    if (this.settings === null) onAdmitted(acceptPlain(socket, path, port, keepAliveSeconds));
    else this.awaitFirstBytes(socket, onAdmitted);
  }

  private awaitFirstBytes(socket: net.Socket, onAdmitted: OnAdmitted<SocketConnection>): void {
    const name = nameOf(socket);
    // A client that closes its side during the handshake is not waited for.
    socket.allowHalfOpen = false;
    const deadline = setTimeout(() => socket.destroy(), TLS_HANDSHAKE_MS).unref();
    const onClose = () => settle(null);
    const settle: OnAdmitted<SocketConnection> = (connection) => {
      clearTimeout(deadline);
      socket.off('close', onClose);
      if (this.handshakes.get(name) === settle) this.handshakes.delete(name);
      onAdmitted(connection);
    };
    this.handshakes.set(name, settle);
    socket.on('error', () => socket.destroy()).once('close', onClose);
    let first = Buffer.alloc(0);
    const onData = (chunk: Buffer) => {
      first = Buffer.concat([first, chunk]);
      if (first.length < TLS_PREFIX_BYTES) return;
      clearTimeout(deadline);
      socket.pause().off('data', onData).unshift(first);
      const { settings, place } = this;
      if (settings !== null && beginsWithTls(first, 0, first.length)) settings.server.emit('connection', socket);
      else if (settings?.allowsPlain === false) this.refuse(socket, NOT_TLS);
      else {
        socket.allowHalfOpen = true;
        settle(acceptStream(socket, place.port, place.keepAliveSeconds));
      }
    };
    socket.on('data', onData).resume();
  }

  private refuse(socket: net.Socket, why: string): void {
    this.onTlsFailure(hostOf(socket.remoteAddress), why);
    socket.destroy();
  }
}
