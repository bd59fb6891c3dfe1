/**
 * Implements `ports/transport` on the simulated network.
 *
 * A host is a node of the network, and a process on it listens on ports. Bytes arrive in other pieces than they were
 * sent in, and the buffer that `onData` gets is overwritten as soon as `onData` returns. This exposes code that keeps a
 * slice of the buffer or relies on message boundaries. Bytes that the other process has not read yet count against a
 * send buffer, as with TCP's window.
 */
import { assert } from '../../base/assert.ts';
import { copyBytes } from '../../base/bytes.ts';
import { GrammeError } from '../../base/errors.ts';
import { tunable } from '../../base/tunable.ts';
import type { Timers } from '../../ports/clock.ts';
import type { PausableTime } from '../../ports/pausable-time.ts';
import {
  type Connection,
  type ConnectionHandler,
  type ConnectOptions,
  type Listener,
  type ListenOptions,
  NOBODY,
  type Transport,
} from '../../ports/transport.ts';
import type { Session, SimNetwork } from './network.ts';
import type { SeededRandom } from './random.ts';

/** Bytes that the systems of both ends hold together; more are `pending`. */
export const SOCKET_BUFFER_BYTES = tunable('socket-buffer-bytes', 256 * 1024, 256);
/** What the bytes of a buffer become once `onData` has returned. */
const SPOILT = 0xdb;
/** The buffer that `onData` gets has this many spoilt bytes before the data, and as many behind it. */
const MARGIN_BYTES = 8;
/** `Buffer.fill` spends more time on its arguments than on a short buffer. */
const { fill } = Uint8Array.prototype;

const DATA = 0;
const FIN = 1;
const FIN_FRAME = Buffer.from([FIN]);

class SimConnection implements Connection {
  handler: ConnectionHandler = NOBODY;
  readonly remote: string;
  readonly local: string;
  readonly fd = -1;
  private readonly transport: SimSockets;
  private readonly session: Session;
  /** Written and not yet taken by the other process. */
  private untaken = 0;
  private full = false;
  /** The bytes that a real socket would still have to read from their writer's buffer, each with its copy. */
  private readonly lent: [bytes: Buffer, copy: Buffer][] = [];
  private paused = false;
  private inbox: Buffer[] = [];
  private ended = false;
  private closesWhenSent = false;
  private closed = false;
  /** True if the other end is gone, and this one stays until it has been read up to the FIN. */
  private hasBrokenPipe = false;

  constructor(transport: SimSockets, session: Session, local: string, remote: string) {
    this.transport = transport;
    this.session = session;
    this.local = local;
    this.remote = remote;
    session.handler = {
      onMessage: (bytes) => transport.deliver(() => this.message(bytes)),
      onBreak: () => transport.deliver(() => this.gone()),
    };
    session.onTaken = (bytes) => this.taken(bytes);
  }

  // ------------------------------------------------------------------ out

  write(buf: Buffer, start: number, end: number): boolean {
    if (this.closed || this.ended || this.closesWhenSent || this.transport.time.isDead) return true;
    const frame = Buffer.allocUnsafe(end - start + 1);
    frame[0] = DATA;
    copyBytes(frame, 1, buf, start, end);
    this.untaken += end - start;
    this.session.send(frame);
    if (!SOCKET_BUFFER_BYTES.isExceededBy(this.untaken)) return true;
    this.lent.push([buf.subarray(start, end), frame.subarray(1)]);
    this.full = true;
    return false;
  }

  pending(): number {
    return Math.max(0, this.untaken - SOCKET_BUFFER_BYTES.value);
  }

  private taken(bytes: number): void {
    this.untaken -= bytes;
    if (!this.full || this.untaken > SOCKET_BUFFER_BYTES.value) return;
    for (const [bytes, copy] of this.lent.splice(0))
      assert(this.closed || bytes.equals(copy), 'a buffer stays unchanged until the socket has taken it');
    this.full = false;
    // The process is notified when it next runs.
    this.transport.time.endOfTick(() => {
      if (this.closesWhenSent) this.end();
      else if (!this.closed && !this.full) this.handler.onDrain();
    });
  }

  end(): void {
    if (this.closed || this.transport.time.isDead) return;
    this.closesWhenSent = true;
    if (this.pending() > 0) return;
    this.halfClose();
    this.destroy();
  }

  halfClose(): void {
    if (this.closed || this.ended) return;
    this.ended = true;
    this.session.send(FIN_FRAME);
  }

  destroy(): void {
    if (this.closed || this.transport.time.isDead) return;
    this.session.close();
    this.closed = true;
    this.inbox = [];
    const { handler } = this;
    this.handler = NOBODY;
    this.transport.forget(this);
    this.transport.time.endOfTick(() => handler.onClose());
  }

  // ------------------------------------------------------------------ in

  pause(): void {
    this.paused = true;
  }

  resume(): void {
    if (!this.paused) return;
    this.paused = false;
    if (this.inbox.length > 0) this.transport.time.endOfTick(() => this.empty());
  }

  private message(frame: Buffer): void {
    if (this.closed) return;
    if (this.paused || this.inbox.length > 0) {
      this.inbox.push(frame);
      return;
    }
    this.hand(frame);
  }

  /** What came in during a pause is read in one go, as far as it goes. */
  private empty(): void {
    while (this.inbox.length > 0 && !this.paused && !this.closed) {
      let frame = this.inbox.shift()!;
      while (frame[0] === DATA && this.inbox.length > 0 && this.inbox[0][0] === DATA) {
        frame = Buffer.concat([frame, this.inbox.shift()!.subarray(1)]);
      }
      this.hand(frame);
    }
  }

  private hand(frame: Buffer): void {
    if (frame[0] === FIN) {
      this.handler.onEnd();
      if (this.hasBrokenPipe) this.gone();
      return;
    }
    const length = frame.length - 1;
    const { random, splitShare } = this.transport;
    const split = length > 1 && random.next() < splitShare ? 1 + random.int(length - 1) : length;
    this.read(frame, 0, split);
    if (split < length) {
      if (this.closed) return;
      if (this.paused) {
        this.inbox.unshift(Buffer.concat([Buffer.from([DATA]), frame.subarray(1 + split)]));
        this.session.take(split);
        return;
      }
      this.read(frame, split, length);
    }
    this.session.take(length);
  }

  /** Gives the handler a part of a frame's data in the middle of a larger buffer, as a shared read buffer would. */
  private read(frame: Buffer, from: number, to: number): void {
    const buf = Buffer.allocUnsafe(to - from + 2 * MARGIN_BYTES);
    fill.call(buf, SPOILT);
    this.handler.onData(buf, MARGIN_BYTES, copyBytes(buf, MARGIN_BYTES, frame, 1 + from, 1 + to));
    fill.call(buf, SPOILT);
  }

  /** The session broke, or the other end has closed it. What that end has sent before a FIN can still be read. */
  private gone(): void {
    if (this.closed) return;
    if (this.inbox.at(-1)?.[0] === FIN) {
      this.hasBrokenPipe = this.ended = true;
      this.taken(this.untaken);
      return;
    }
    this.closed = true;
    this.inbox = [];
    const { handler } = this;
    this.handler = NOBODY;
    this.transport.forget(this);
    handler.onClose();
  }
}

/** Closes a connection as a program's `close` does: it sends a FIN, and answers whatever still arrives with a reset. */
export function closeWithFin(connection: Connection): void {
  const reset = () => connection.destroy();
  connection.handler = { ...NOBODY, onData: reset, onEnd: reset };
  connection.halfClose();
  connection.resume();
}

/** Returns a function that closes a client's connections with a FIN and with a reset in turns. The seed says which is first. */
export function hangUpInTurns(seed: number): (connection: Connection) => void {
  let turn = seed;
  return (connection) => {
    connection.handler = NOBODY;
    if (++turn % 2 === 0) closeWithFin(connection);
    else connection.destroy();
  };
}

/** The connections of one thread. */
export class SimSockets {
  readonly time: PausableTime;
  readonly random: SeededRandom;
  readonly host: string;
  /** The share of messages that arrive in two pieces. */
  splitShare = 0.1;
  protected readonly network: SimNetwork;
  protected nextPort = 30_000;
  private readonly connections = new Set<SimConnection>();
  private isBlocked = false;
  /** What has arrived while the thread was blocked, oldest first. */
  private readonly unread: (() => void)[] = [];

  constructor(network: SimNetwork, host: string, time: PausableTime, random: SeededRandom) {
    this.network = network;
    this.host = host;
    this.time = time;
    this.random = random;
  }

  /** Open connections: for checks that nothing leaks. */
  get open(): number {
    return this.connections.size;
  }

  /** The thread reads nothing until `unblock`. The system still accepts connections and takes their data. */
  block(): void {
    this.isBlocked = true;
  }

  unblock(): void {
    if (!this.isBlocked) return;
    this.isBlocked = false;
    // One at a time, each with what its promises lead to, as the process would read its sockets.
    const readNext = () => {
      if (this.isBlocked || this.unread.length === 0) return;
      this.time.after(0, readNext);
      this.unread.shift()!();
    };
    this.time.after(0, readNext);
  }

  /** Unblocks the thread, and lets it read all that has arrived before any of its timers runs. */
  readAll(world: Timers): void {
    this.isBlocked = false;
    for (const event of this.unread.splice(0)) world.after(0, () => this.deliver(event));
  }

  /** @internal */
  deliver(event: () => void): void {
    if (this.isBlocked || this.unread.length > 0) this.unread.push(event);
    else this.time.guard(event);
  }

  /** @internal */
  forget(connection: SimConnection): void {
    this.connections.delete(connection);
  }

  protected adopt(session: Session, local: string, remote: string): SimConnection {
    const connection = new SimConnection(this, session, local, remote);
    this.connections.add(connection);
    return connection;
  }

  connect(options: ConnectOptions): Promise<Connection> {
    const { host, port, timeoutMs } = options;
    return new Promise((resolve, reject) => {
      if (this.time.isDead) return;
      let settled = false;
      const fail = (why: string) => {
        if (settled) return;
        settled = true;
        timer.cancel();
        this.deliver(() => reject(new GrammeError('IO', `can't connect to ${host}:${port}: ${why}`)));
      };
      const timer = this.time.after(timeoutMs, () => fail('timed out'));
      const opened = (session: Session | null, refused: boolean) =>
        this.time.guard(() => {
          if (settled) session?.close();
          else if (session === null) fail(refused ? 'connection refused' : 'connection reset');
          else {
            settled = true;
            timer.cancel();
            const connection = this.adopt(session, `${this.host}:${this.nextPort++}`, `${host}:${port}`);
            this.deliver(() => resolve(connection));
          }
        });
      this.network.connect(this.host, host, opened, port);
    });
  }
}

/** One process's sockets. */
export class SimTransport extends SimSockets implements Transport {
  /** How long it takes to open the next port. */
  delayMs = () => 0;
  private readonly listening = new Map<number, (connection: Connection) => void>();

  /** Puts the host on the network: whatever an earlier process on it had is gone. */
  constructor(network: SimNetwork, host: string, time: PausableTime, random: SeededRandom) {
    super(network, host, time, random);
    network.add(host, {
      accepts: (port) => this.listening.has(port),
      onSession: (session, port) => {
        const accept = this.listening.get(port);
        if (accept === undefined) session.close();
        else if (!time.isDead) {
          const connection = this.adopt(session, `${this.host}:${port}`, `${session.remote}:${this.nextPort++}`);
          this.deliver(() => accept(connection));
        }
      },
    });
  }

  listen(options: ListenOptions, accept: (connection: Connection) => void): Promise<Listener> {
    const { time } = this;
    return new Promise((resolve, reject) => {
      time.after(this.delayMs(), () => {
        const port = options.port ?? 0;
        if (options.path !== undefined || port === 0) {
          reject(new GrammeError('IO', `the simulated transport listens on fixed ports alone`));
        } else if (this.listening.has(port)) {
          reject(new GrammeError('BUSY', `can't listen on ${this.host}:${port}: address in use`));
        } else {
          this.listening.set(port, accept);
          resolve({
            address: `${options.host ?? this.host}:${port}`,
            close: async () => void this.listening.delete(port),
          });
        }
      });
    });
  }

  lookup(host: string): Promise<string[]> {
    return new Promise((resolve, reject) => {
      this.time.after(1, () => {
        const found = this.network.names.get(host);
        if (found === undefined) reject(new GrammeError('IO', `no such name: ${host}`));
        else resolve([...found]);
      });
    });
  }
}
