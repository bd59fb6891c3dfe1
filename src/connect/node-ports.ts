/** The real sockets and timers of the client core, for `connect` and for the proxy. */
import { AsyncResource } from 'node:async_hooks';
import net from 'node:net';
import { setImmediate as immediate } from 'node:timers';
import tls from 'node:tls';
import { lookup } from './lookup.ts';
import type { Address, Ports, Socket, SocketHandler, Timer } from './wire/ports.ts';

/** These are read for each new socket, so a change applies to all later ones. */
export interface DialOptions {
  /** Without it the sockets speak no TLS. */
  readonly tls?: tls.ConnectionOptions | undefined;
  readonly family?: number | undefined;
  /** In ms; 0 turns the timeout off. */
  readonly connectTimeout?: number | undefined;
  /** The delay of TCP's keep-alive, in ms. Without a number there is none. */
  readonly keepAlive?: number | undefined;
}

/** A failure that no further attempt mends, because one side does not accept the other's certificate. */
const certificateErrors = new WeakSet<Error>();
export const isCertificateError = (error: Error | null) => error !== null && certificateErrors.has(error);

/** The asynchronous context of the module. In that of a request, the probes would fill the request's trace for ever. */
const detached = new AsyncResource('GrammeHealth');

export class NodeSocket implements Socket {
  readonly socket: net.Socket;

  constructor(address: Address, options: DialOptions, handler: SocketHandler) {
    const where = { ...address, family: options.family, lookup };
    const secure = options.tls;
    const socket = (this.socket = open(where, secure));
    let failure: Error | null = null;
    let hasOpened = false;
    const timedOut = () => Object.assign(new Error('connect ETIMEDOUT'), { code: 'ETIMEDOUT', syscall: 'connect' });
    // After a stall of this process, the timer fires before Node.js reports a connection that has succeeded meanwhile.
    // So the timeout waits for one more turn of the event loop.
    const giveUp = () => setImmediate(() => timer !== undefined && socket.destroy(timedOut()));
    let timer = options.connectTimeout ? setTimeout(giveUp, options.connectTimeout).unref() : undefined;
    const stopTimer = () => {
      clearTimeout(timer);
      timer = undefined;
    };
    socket.once(secure ? 'secureConnect' : 'connect', () => {
      hasOpened = true;
      stopTimer();
      socket.setNoDelay(true);
      if (typeof options.keepAlive === 'number') socket.setKeepAlive(true, options.keepAlive);
      handler.onOpen();
    });
    socket.on('data', (chunk: Buffer) => handler.onData(chunk));
    socket.on('error', (error: NodeJS.ErrnoException) => {
      failure ??= error;
      // With `rejectUnauthorized: false`, a socket works in spite of its `authorizationError`.
      const isRejected = (socket as tls.TLSSocket).authorizationError && !hasOpened;
      if (isRejected || (/^ERR_SSL_/.test(error.code ?? '') && socket.bytesRead === 0)) certificateErrors.add(error);
    });
    socket.once('close', () => {
      stopTimer();
      handler.onClose(failure);
    });
  }

  write(pieces: readonly Buffer[]): void {
    const { socket } = this;
    if (!socket.writable) return;
    if (pieces.length > 1) socket.cork();
    for (const piece of pieces) socket.write(piece);
    if (pieces.length > 1) socket.uncork();
  }

  pause(): void {
    this.socket.pause();
  }

  resume(): void {
    this.socket.resume();
  }

  end(): void {
    this.socket.end();
  }

  destroy(): void {
    this.socket.destroy();
  }
}

/** Returns a socket that fails by itself if the options are unusable, as with a bad key. */
function open(where: net.TcpNetConnectOpts, secure: tls.ConnectionOptions | undefined): net.Socket {
  try {
    if (!secure) return net.connect(where);
    // Node.js sends no server name by itself, and an address must not be sent as one.
    const host = secure.host ?? where.host!;
    return tls.connect({ ...where, ...secure, servername: secure.servername ?? (net.isIP(host) ? undefined : host) });
  } catch (error) {
    certificateErrors.add(error as Error);
    return new net.Socket().destroy(error as Error);
  }
}

export class NodePorts implements Ports {
  /** False if the upstream connections keep no process alive. */
  isReferenced = true;
  private readonly options: DialOptions;

  constructor(options: DialOptions) {
    this.options = options;
  }

  now(): number {
    return performance.now();
  }

  wall(): number {
    return Date.now();
  }

  random(): number {
    return Math.random();
  }

  soon(run: () => void): void {
    process.nextTick(run);
  }

  afterReading(run: () => void): void {
    // The first may run before the event loop has polled again.
    immediate(() => immediate(run));
  }

  after(ms: number, run: () => void): Timer {
    const timer = setTimeout(run, ms);
    return { cancel: () => clearTimeout(timer) };
  }

  every(ms: number, run: () => void): Timer {
    let isOn = true;
    // After a stall of this process, the answers that have arrived are read before the silence is counted.
    const tick = () => setImmediate(() => isOn && run());
    const timer = detached.runInAsyncScope(() => setInterval(tick, ms).unref());
    const cancel = () => {
      isOn = false;
      clearInterval(timer);
    };
    return { cancel };
  }

  dial(address: Address, handler: SocketHandler, purpose: 'upstream' | 'probe'): NodeSocket {
    const make = () => new NodeSocket(address, this.options, handler);
    const made = purpose === 'probe' ? detached.runInAsyncScope(make) : make();
    if (purpose === 'probe' || !this.isReferenced) made.socket.unref();
    return made;
  }
}
