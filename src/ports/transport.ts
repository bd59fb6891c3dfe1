/**
 * Byte streams, as their users see them: real sockets in `platform`, a seeded network in `sim`.
 *
 * Input is passed in place: `onData` gets a buffer that is only valid until it returns, so anything that is kept must
 * be copied. Output buffers must stay unchanged until `write` says that they were taken.
 */
export interface Connection {
  /** Address of the other end, as `host:port` or the socket's path. */
  readonly remote: string;
  readonly local: string;
  readonly fd: number;
  /** Of an accepted connection: the common name in its verified certificate, a character a byte. */
  readonly commonName?: string;
  /**
   * Writes a slice. Returns true if the system has taken all of it, so that the buffer may be reused; false if the
   * buffer is still needed and `pending` bytes wait.
   */
  write(buf: Buffer, start: number, end: number): boolean;
  /** Bytes written but not yet taken by the system. */
  pending(): number;
  pause(): void;
  resume(): void;
  /** Closes when everything pending has been sent. */
  end(): void;
  /** Closes now. */
  destroy(): void;
  handler: ConnectionHandler;
}

export interface ConnectionHandler {
  onData(buf: Buffer, start: number, end: number): void;
  /** The other end will send nothing more. */
  onEnd(): void;
  /** All pending output has been taken. */
  onDrain(): void;
  onClose(): void;
}

/** The handler of a connection that nobody has taken. */
export const NOBODY: ConnectionHandler = { onData() {}, onEnd() {}, onDrain() {}, onClose() {} };

/** Files and choices of TLS, as Redis's `tls-*` directives name them. */
export interface TlsOptions {
  certFile: string;
  keyFile: string;
  keyFilePass?: string;
  caFile?: string;
  caDir?: string;
  /** For a listener: must clients show a certificate that the CA has signed? */
  authClients?: 'yes' | 'no' | 'optional';
  /** e.g. `TLSv1.2 TLSv1.3` */
  protocols?: string;
  ciphers?: string;
  ciphersuites?: string;
  preferServerCiphers?: boolean;
}

export interface ListenOptions {
  tls?: TlsOptions;
  host?: string;
  port?: number;
  path?: string;
  /** Permission bits of a unix socket. */
  mode?: number;
  backlog?: number;
  keepAliveSeconds?: number;
  /**
   * How many more connections are accepted; without it, any number. With TLS, one that has yet to shake hands counts.
   */
  room?: () => number;
}

export interface Listener {
  readonly address: string;
  /**
   * With TLS: reads the files of other settings, and returns a function that uses them for new connections; open ones
   * stay. Throws CONFIG if the files are invalid.
   */
  renewTls?(tls: TlsOptions): () => void;
  close(): Promise<void>;
}

export interface ConnectOptions {
  host: string;
  port: number;
  /** Gives up after this long, in ms. */
  timeoutMs: number;
  keepAliveSeconds?: number;
  tls?: TlsOptions;
}

export interface Transport {
  /** Resolves once it listens. `accept` sets the connection's handler before it returns. */
  listen(options: ListenOptions, accept: (connection: Connection) => void): Promise<Listener>;
  /**
   * Resolves with an open connection; nothing is read from it before its handler is set, in the same tick. Rejects with
   * an IO error, or with CONFIG if an operator has to correct something first, such as a certificate.
   */
  connect(options: ConnectOptions): Promise<Connection>;
  /** All IP addresses that a name has now. Rejects if it has none. */
  lookup?(host: string): Promise<string[]>;
  /** Reads the files of the settings for outgoing connections. Throws CONFIG if they are invalid. */
  readTls?(tls: TlsOptions): void;
}
