/**
 * A `Connection` over a socket of this thread, which bypasses Node's streams for speed.
 *
 * A socket created with `onread` reads into our own buffer and allocates nothing per read, which gives 50% more
 * unpipelined commands per second. Accepted sockets don't offer `onread`, so their handle is moved into a new socket.
 * This needs the semi-private `_handle`. A TLS socket is given the buffer after its handshake. If Node's internals are not
 * as expected, the ordinary `data` event is used.
 *
 * Writes go directly to the handle too. The stream's buffering helps only when the system does not accept all bytes at
 * once, which is rare. If Node's internals fail their trial (`direct-writes.ts`), writes use the stream.
 */

import * as net from 'node:net';
import { constants } from 'node:os';
import type * as tls from 'node:tls';
import { formatAddress } from '../../base/address.ts';
import { workBuffer } from '../../base/bytes.ts';
import { READ_BUFFER_BYTES } from '../../base/limits.ts';
import { type Connection, type ConnectionHandler, NOBODY } from '../../ports/transport.ts';
import { type Handle, handleOf, type StreamWrap, tryDirectWrites, type WriteRequest } from './direct-writes.ts';
import { WriteBacklog } from './write-backlog.ts';

/** One buffer for all sockets of a thread: its bytes are processed before the read callback returns. */
export const readBuffer = workBuffer(READ_BUFFER_BYTES);

/** The option that makes a socket read into the shared buffer. */
type OnRead = { buffer: Uint8Array; callback: (bytes: number, buf: Uint8Array) => boolean };

type WriteCallback = (error?: Error | null) => void;

/** Node's internals for direct writes, once their trial has passed. */
let streamWrap: StreamWrap | null = null;
let trial: Promise<unknown> | undefined;
export const whenSocketsAreTried = () => (trial ??= tryDirectWrites().then((wrap) => (streamWrap = wrap)));

const TLS_PIECE_BYTES = 64 * 1024;

export class SocketConnection implements Connection {
  handler: ConnectionHandler = NOBODY;
  remote = '';
  local = '';
  fd = -1;
  commonName: string | undefined = undefined;
  isTls = false;
  /** Is called whenever `pending` may have fallen. */
  onProgress: (() => void) | null = null;
  private readonly socket: net.Socket;
  /** Writes go here; null when they go to the socket's stream. */
  private handle: Handle | null = null;
  private request: WriteRequest | null = null;
  /** The output that waits until a TLS socket has written what it holds. */
  private readonly pieces: Buffer[] = [];
  /** The bytes of `pieces`, or those written to the handle that the system has not taken yet. */
  private queued = 0;
  /** True if output has been pending since the handler was last told of a drain. */
  private owesDrain = false;
  /**
   * True after `EPIPE`, which shows that the other end had closed in order. All that it has sent is then at this end,
   * perhaps unread. So further output is discarded, and the socket stays until it has been read to its end.
   */
  private hasBrokenPipe = false;
  private readonly backlog = new WriteBacklog((bytes) => this.send(bytes));

  /** @param make makes the socket. If that can't read into the shared buffer, `readData` must be called */
  constructor(make: (onread: OnRead) => net.Socket, keepAliveSeconds: number) {
    const socket = make({
      buffer: readBuffer,
      callback: (bytes: number, buf: Uint8Array): boolean => {
        this.handler.onData(buf as Buffer, 0, bytes);
        return true;
      },
    });
    this.socket = socket;
    socket.setNoDelay(true);
    if (keepAliveSeconds > 0) socket.setKeepAlive(true, keepAliveSeconds * 1000);
    socket.on('end', () => {
      this.handler.onEnd();
      if (this.hasBrokenPipe) socket.destroy();
    });
    const gone = () => {
      const { handler } = this;
      this.handler = NOBODY;
      handler.onClose();
    };
    // `close` is emitted a tick later. Until then a blocked client could still be given data, which would be lost.
    socket.on('error', () => {
      socket.destroy();
      gone();
    });
    socket.on('close', gone);
    // A stream destroys itself after a failed write, together with its unread input.
    const [write, writev] = [socket._write.bind(socket), socket._writev!.bind(socket)];
    const sparing = (done: WriteCallback) => (error?: NodeJS.ErrnoException | null) =>
      done(error?.code === 'EPIPE' && this.readsOnAfterBrokenPipe() ? null : error);
    socket._write = (chunk, encoding, done) => (this.hasBrokenPipe ? done() : write(chunk, encoding, sparing(done)));
    socket._writev = (chunks, done) => (this.hasBrokenPipe ? done() : writev(chunks, sparing(done)));
  }

  /** Notes a broken pipe, and returns true if the socket must stay because it may have unread input. */
  private readsOnAfterBrokenPipe(): boolean {
    this.hasBrokenPipe = true;
    return !this.socket.readableEnded;
  }

  whenClosed(callback: () => void): void {
    this.socket.once('close', callback);
  }

  readData(): void {
    this.socket.on('data', (chunk: Buffer) => this.handler.onData(chunk, 0, chunk.length));
  }

  /** Makes a TLS socket decrypt into the shared buffer, as `onread` does. It must also have `readData`. */
  readTlsDirectly(): void {
    const { socket } = this;
    const symbols = Object.getOwnPropertySymbols(socket);
    const [buffer, callback] = ['kBuffer', 'kBufferCb'].map((name) => symbols.find((s) => s.description === name));
    const handle = handleOf(socket);
    if (buffer === undefined || callback === undefined || handle?.useUserBuffer === undefined) return;
    const onRead = (bytes: number): boolean => {
      // TLS passes on all that it has received, even after a pause. The stream keeps those bytes, and their order.
      if (socket.isPaused() || socket.readableLength > 0) socket.push(Buffer.copyBytesFrom(readBuffer, 0, bytes));
      else if (!socket.destroyed) this.handler.onData(readBuffer, 0, bytes);
      return !socket.isPaused();
    };
    Object.assign(socket, { [buffer]: readBuffer, [callback]: onRead });
    handle.useUserBuffer(readBuffer);
  }

  /** From now on writes go to the socket's handle. */
  writeDirectly(): void {
    if (streamWrap !== null) this.handle = handleOf(this.socket);
  }

  /** True if the system has not taken all earlier output, so that a write copies a small part of a buffer. */
  get isBackedUp(): boolean {
    return this.owesDrain;
  }

  write(buf: Buffer, start: number, end: number): boolean {
    const { socket, backlog } = this;
    if (socket.destroyed || socket.writableEnded) return true;
    if (this.owesDrain) {
      if (WriteBacklog.isWorthCopying(buf, end - start)) {
        backlog.append(buf, start, end);
        return true;
      }
      backlog.flush();
    }
    // `subarray` allocates an object, so it is only called when needed.
    return this.send(start === 0 && end === buf.length ? buf : buf.subarray(start, end));
  }

  /** Passes bytes to the socket. Returns true if the system has taken them all. */
  private send(bytes: Buffer): boolean {
    const { socket, handle } = this;
    if (socket.destroyed || this.hasBrokenPipe) return true;
    if (handle === null) {
      this.toStream(bytes);
      if (socket.writableLength === 0 && this.pieces.length === 0) return true;
    } else {
      const { WriteWrap, streamBaseState, kLastWriteWasAsync } = streamWrap!;
      this.request ??= new WriteWrap();
      const status = handle.writeBuffer(this.request, bytes);
      if (status !== 0) {
        this.onWriteFailed(status);
        return true;
      }
      if (streamBaseState[kLastWriteWasAsync] === 0) return true;
      this.await(this.request, bytes);
      this.request = null;
    }
    this.owesDrain = true;
    return false;
  }

  private onWriteFailed(status: number): void {
    if (status !== -constants.errno.EPIPE || !this.readsOnAfterBrokenPipe()) this.socket.destroy();
  }

  /** Writes to the socket's stream. A TLS socket keeps a buffer as large as its largest write, so it gets pieces. */
  private toStream(bytes: Buffer): void {
    const { pieces, socket } = this;
    if (!this.isTls || (pieces.length === 0 && socket.writableLength + bytes.length <= TLS_PIECE_BYTES)) {
      socket.write(bytes, this.onWritten);
      return;
    }
    for (let at = 0; at < bytes.length; at += TLS_PIECE_BYTES) pieces.push(bytes.subarray(at, at + TLS_PIECE_BYTES));
    this.queued += bytes.length;
    this.writePieces(TLS_PIECE_BYTES);
  }

  /** Passes waiting pieces to the socket until it holds this many bytes. */
  private writePieces(most: number): void {
    const { pieces, socket } = this;
    while (pieces.length > 0 && socket.writableLength < most && !socket.destroyed) {
      this.queued -= pieces[0].length;
      socket.write(pieces.shift()!, this.onWritten);
    }
  }

  /** The system has not taken all bytes; the handle writes the rest when there is room. */
  private await(request: WriteRequest, bytes: Buffer): void {
    request.buffer = bytes;
    this.queued += bytes.length;
    request.oncomplete = (status) => {
      this.queued -= bytes.length;
      if (status < 0) this.onWriteFailed(status);
      this.onWritten();
    };
  }

  /** Continues with the backlog when the system has taken all earlier writes, and then reports the drain. */
  private readonly onWritten = (): void => {
    this.writePieces(TLS_PIECE_BYTES);
    if (this.owesDrain && this.pending() === this.backlog.bytes) this.backlog.flush();
    this.onProgress?.();
    if (!this.owesDrain || this.pending() > 0 || this.socket.destroyed) return;
    this.owesDrain = false;
    this.backlog.onDrain();
    this.handler.onDrain();
  };

  pending(): number {
    return this.socket.writableLength + this.queued + this.backlog.bytes;
  }

  pause(): void {
    this.socket.pause();
  }

  resume(): void {
    this.socket.resume();
  }

  end(): void {
    this.backlog.flush();
    this.writePieces(Infinity);
    if (!this.socket.destroyed) this.socket.end(() => this.socket.destroy());
  }

  halfClose(): void {
    this.backlog.flush();
    this.writePieces(Infinity);
    if (!this.socket.destroyed) this.socket.end();
  }

  destroy(): void {
    this.socket.destroy();
  }
}

export const hostOf = (address: string | undefined) => (address ?? '?').replace(/^::ffff:/, '');

export function endpoint(host: string | undefined, port: number | undefined): string {
  return formatAddress(hostOf(host), port ?? 0);
}

export function fdOf(socket: net.Socket): number {
  return handleOf(socket)?.fd ?? -1;
}

/** Moves the handle of an accepted socket into a new socket that reads into the shared buffer. */
export function acceptPlain(
  accepted: net.Socket,
  path: string | undefined,
  port: number,
  keepAlive: number,
): SocketConnection {
  const remote = path !== undefined ? `${path}:0` : endpoint(accepted.remoteAddress, accepted.remotePort);
  const local = path !== undefined ? `${path}:0` : endpoint(accepted.localAddress, port);
  const handle = handleOf(accepted);
  const connection = new SocketConnection(
    (onread) => {
      if (!handle) return accepted;
      (accepted as unknown as { _handle: unknown })._handle = null;
      // Without this a server that closes would wait for the accepted socket, which has no connection any more.
      accepted.destroy();
      return new net.Socket({ handle, allowHalfOpen: true, onread } as unknown as net.SocketConstructorOpts);
    },
    path === undefined ? keepAlive : 0,
  );
  connection.remote = remote;
  connection.local = local;
  connection.fd = handle?.fd ?? -1;
  if (handle) {
    connection.writeDirectly();
    connection.resume();
  } else connection.readData();
  return connection;
}

/** Takes an accepted socket that is read through its stream: one with TLS, or one whose first bytes are buffered. */
export function acceptStream(accepted: net.Socket, port: number, keepAlive: number): SocketConnection {
  const connection = new SocketConnection(() => accepted, keepAlive);
  connection.remote = endpoint(accepted.remoteAddress, accepted.remotePort);
  connection.local = endpoint(accepted.localAddress, port);
  connection.fd = fdOf(accepted);
  connection.readData();
  connection.resume();
  return connection;
}

export function acceptTls(accepted: tls.TLSSocket, port: number, keepAlive: number): SocketConnection {
  const connection = acceptStream(accepted, port, keepAlive);
  connection.isTls = true;
  connection.readTlsDirectly();
  const name: unknown = accepted.authorized ? accepted.getPeerCertificate()?.subject?.CN : undefined;
  // A certificate with several common names identifies no user.
  if (typeof name === 'string') connection.commonName = Buffer.from(name).latin1Slice();
  return connection;
}
