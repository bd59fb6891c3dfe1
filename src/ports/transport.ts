/**
 * The interface for network connections. `platform` implements it with real sockets, and `sim` with a deterministic
 * simulated network.
 *
 * Data is not copied. The buffer that `onData` receives is valid only until `onData` returns, so a handler must copy
 * what it keeps. A buffer that is passed to `write` must stay unchanged until the operating system has accepted it.
 */
export interface Connection {
  /** Address of the other end, as `host:port` or the socket's path. */
  readonly remote: string;
  readonly local: string;
  readonly fd: number;
  /** For an accepted TLS connection, the common name in the peer's verified certificate, as a latin1 string. */
  readonly commonName?: string;
  readonly isTls?: boolean;
  /** The number of the I/O thread that owns the socket, if the main thread does not. */
  readonly ioThread?: number;
  /** The bytes that an I/O thread has read ahead, and that wait for `resume`. */
  readonly heldBytes?: number;
  /**
   * Writes buf[start, end). Returns true if the bytes were sent or copied, so that the buffer may be reused. Returns
   * false if the connection still refers to the buffer, which must then stay unchanged.
   * @param isConstant true if `buf` never changes again, so that one copy can serve all connections that get it
   */
  write(buf: Buffer, start: number, end: number, isConstant?: boolean): boolean;
  /** Returns the number of written bytes that the operating system has not accepted yet. */
  pending(): number;
  pause(): void;
  resume(): void;
  /** Closes when everything pending has been sent. */
  end(): void;
  /** Tells the other end that nothing more is sent, after what is pending. Reading goes on. */
  halfClose(): void;
  /** Closes the connection at once, and discards pending output. */
  destroy(): void;
  handler: ConnectionHandler;
}

export interface ConnectionHandler {
  onData(buf: Buffer, start: number, end: number): void;
  /** Called when the other end has finished sending. */
  onEnd(): void;
  /** Called when the operating system has accepted all pending output. */
  onDrain(): void;
  onClose(): void;
}

/** A handler that ignores all events, for a connection that has no owner. */
export const NOBODY: ConnectionHandler = { onData() {}, onEnd() {}, onDrain() {}, onClose() {} };

/** The TLS settings, which correspond to Redis's `tls-*` directives. */
export interface TlsOptions {
  certFile: string;
  keyFile: string;
  keyFilePass?: string;
  caFile?: string;
  caDir?: string;
  /** For a listener, whether clients must present a certificate that the CA has signed. */
  authClients?: 'yes' | 'no' | 'optional';
  /** The allowed protocol versions, such as `TLSv1.2 TLSv1.3`. */
  protocols?: string;
  ciphers?: string;
  ciphersuites?: string;
  preferServerCiphers?: boolean;
  /** True if connections without TLS are allowed too. A listener then tells the two apart by their first bytes. */
  allowsPlain?: boolean;
}

/** What the files of TLS settings contain. */
export interface CertificateFacts {
  /** When the first of the certificates in `certFile` expires, in ms since 1970. */
  expiresAt: number;
  /** The name of the authority that has signed the certificate, on one line. */
  issuer: string;
  /** A hash of the certificates, the authorities, the protocols and the ciphers. */
  digest: string;
}

export interface ListenOptions {
  tls?: TlsOptions;
  host?: string;
  port?: number;
  path?: string;
  /** Permission bits of a unix socket. */
  mode?: number;
  backlog?: number;
  /** True if the connections are those of clients, whose sockets I/O threads may own. */
  isForClients?: boolean;
  keepAliveSeconds?: number;
  /**
   * Returns how many more connections may be accepted. There is no limit if this function is absent. Connections that
   * are still in their TLS handshake, or on their way to an I/O thread, count against the limit.
   */
  room?: () => number;
  /** Called for a connection that finds no room, and must end it. One with TLS is closed already, and so is null. */
  onNoRoom?: (host: string, connection: Connection | null) => void;
  /** Called when a TLS handshake fails, with the host of the other end and the port of the listener. */
  onTlsFailure?: (host: string, port: number, why: string) => void;
}

export interface Listener {
  readonly address: string;
  /**
   * Loads the files of new TLS settings, and returns a function that applies them to future connections. Open
   * connections are not affected. Throws CONFIG if the files are invalid.
   * @param tls null to turn TLS off
   */
  renewTls?(tls: TlsOptions | null): () => void;
  close(): Promise<void>;
}

export interface ConnectOptions {
  host: string;
  port: number;
  /** The timeout for establishing the connection, in ms. */
  timeoutMs: number;
  keepAliveSeconds?: number;
  tls?: TlsOptions;
}

export interface Transport {
  /** Starts listening, and resolves when the socket is bound. `accept` must set each new connection's handler. */
  listen(options: ListenOptions, accept: (connection: Connection) => void): Promise<Listener>;
  /**
   * Resolves with an open connection. The caller must set its handler in the same tick, and nothing is read before
   * that. Rejects with an IO error, or with CONFIG if an operator has to correct something first, such as a
   * certificate.
   */
  connect(options: ConnectOptions): Promise<Connection>;
  /**
   * Resolves when handlers have got the connections and the input that other threads could have read by now. Returns null
   * if no other thread reads, so that one turn of the event loop does the same.
   */
  awaitThreads?(): Promise<unknown> | null;
  /** Resolves a host name to all of its current IP addresses. Rejects if it has none. */
  lookup?(host: string): Promise<string[]>;
  /** Loads the TLS files for outgoing connections. Throws CONFIG if they are invalid. */
  readTls?(tls: TlsOptions): void;
  /** Reads the certificate files. Throws CONFIG if they are invalid. */
  readCertificate?(tls: TlsOptions): CertificateFacts;
}
