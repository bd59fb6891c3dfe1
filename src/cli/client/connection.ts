/**
 * The Redis client of the `gramme` tool. It sends commands in order over one socket, and parses replies with
 * `redis-parser`.
 *
 * That parser is not hardened against hostile input. This is acceptable because the operator chooses the server.
 */

import type * as net from 'node:net';
import { setImmediate } from 'node:timers/promises';
import RedisParser from 'redis-parser';
import { encode } from '../../connect/wire/values.ts';
import { type DialTarget, dial, inWords } from './dial.ts';

/** One argument of a command, or a list of any number of them. */
export type Words = string | readonly string[];

export type Reply = string | number | null | Error | Reply[];

export const isUnknownCommand = (error: unknown): boolean => /unknown command/i.test((error as Error).message);

/** Returns true for the errors of a server that can't serve at the moment. Some of them leave a write in doubt. */
export const isTemporary = (error: unknown): boolean =>
  /^(BUSY |LOADING|MASTERDOWN|TRYAGAIN|CLUSTERDOWN|NOREPLICAS|INDOUBT)/.test((error as Error).message);

/** Converts the buffers of a reply into strings with one character per byte. */
export function latin1(reply: Reply | Buffer): Reply {
  if (Buffer.isBuffer(reply)) return reply.latin1Slice();
  return Array.isArray(reply) ? reply.map(latin1) : reply;
}

/** The interval of the pings on an idle connection, in ms. A server's `timeout` is at least 1 s. */
const KEEP_ALIVE_MS = 400;

/** `dropIfFrozen` pings a server that has owed a reply for this many ms. */
const OVERDUE_MS = 3000;
/** A server counts as frozen if it does not answer that ping within this many ms. */
export const FROZEN_MS = 10_000;

/** `unlessSilent` gives up when a server owes a reply, and has neither sent nor taken a byte for this many ms. */
export const SILENT_MS = 60_000;
/** The state of the running `unlessSilent`, or null outside of it. */
let watch: { silence?: Error } | null = null;

/** Runs `work`. Once a server falls silent all commands fail, and this rejects even if `work` has ignored that. */
export function unlessSilent<T>(work: () => Promise<T>): Promise<T> {
  const own: typeof watch = (watch = {});
  return work().finally(() => {
    watch = null;
    if (own.silence !== undefined) throw own.silence;
  });
}

export class ToolConnection {
  /**
   * When any connection has last received a part of a reply, as a time of `performance.now`. Replies to `ask` do not
   * count, because they only show that a server is alive.
   */
  static workedAt = 0;
  /** The connections that are waiting for replies. */
  private static readonly busy = new Set<ToolConnection>();
  /** Since when this connection has been waiting without receiving anything. */
  private silentSince = 0;
  /** The number of waiting commands that `ask` and `keepAlive` have sent. */
  private probes = 0;
  private readonly socket: net.Socket;
  private readonly waiting: { resolve: (reply: Reply) => void; reject: (error: Error) => void }[] = [];

  private readonly bytes: boolean;
  /** The listener for messages after a subscription. A message may arrive between a command and its reply. */
  onMessage: ((message: Reply[]) => void) | null = null;
  /** Why the connection can't be used any more. */
  failure: Error | null = null;

  /** @param bytes true if strings hold one character per byte, in both directions */
  constructor(socket: net.Socket, bytes: boolean) {
    this.socket = socket;
    this.bytes = bytes;
    const parser = new RedisParser({
      returnBuffers: bytes,
      returnReply: (reply: Reply) => this.onReply(bytes ? latin1(reply) : reply),
      returnError: (error: Error) => this.waiting.shift()?.reject(error),
      returnFatalError: (error: Error) => this.socket.destroy(error),
    });
    socket.on('data', (data: Buffer) => {
      this.silentSince = performance.now();
      if (this.waiting.length > this.probes) ToolConnection.workedAt = this.silentSince;
      parser.execute(data);
      if (this.waiting.length === 0) ToolConnection.busy.delete(this);
    });
    const lose = (error: Error) => {
      this.failure ??= error;
      ToolConnection.busy.delete(this);
      for (const w of this.waiting.splice(0)) w.reject(this.failure);
    };
    socket.on('error', (error) => lose(new Error(inWords(error))));
    socket.on('close', () => lose(new Error('the server closed the connection')));
    if (watch !== null) socket.setTimeout(SILENT_MS).on('timeout', () => this.waiting.length > 0 && this.onTimeout());
  }

  private async onTimeout(): Promise<void> {
    const { bytesRead, remoteAddress, remotePort } = this.socket;
    // The tool itself may have been suspended, so it first reads what has arrived meanwhile.
    await setImmediate();
    if (watch === null || this.socket.bytesRead > bytesRead) return;
    watch.silence ??= new Error(`${remoteAddress}:${remotePort} has not responded for ${SILENT_MS / 1000} s`);
    for (const { socket } of ToolConnection.busy) socket.destroy(watch.silence);
  }

  private onReply(reply: Reply): void {
    const { onMessage } = this;
    if (onMessage !== null && Array.isArray(reply) && (reply[0] === 'message' || reply[0] === 'smessage'))
      onMessage(reply);
    else this.waiting.shift()?.resolve(reply);
  }

  /**
   * Connects to a server, and logs in.
   * @param login a password, or a user and a password
   * @param timeoutMs the timeout for connecting, and again for logging in; 0 for no limit
   * @param bytes true if strings hold one character per byte in both directions, as binary keys and values require
   */
  static async to(
    place: DialTarget,
    login: readonly string[] | undefined,
    timeoutMs: number,
    bytes = false,
  ): Promise<ToolConnection> {
    const connection = new ToolConnection(await dial(place, timeoutMs), bytes);
    try {
      const words = login?.map((word) => (bytes ? Buffer.from(word).latin1Slice() : word));
      if (words !== undefined)
        await (timeoutMs > 0 ? connection.ask(timeoutMs, 'AUTH', words) : connection.call('AUTH', words));
      return connection;
    } catch (error) {
      // An open connection would keep the process from ending.
      connection.close();
      throw error;
    }
  }

  /** Sends one command; rejects on an error reply. */
  call(...args: Words[]): Promise<Reply> {
    this.failure ??= watch?.silence ?? null;
    if (this.failure !== null) return Promise.reject(this.failure);
    return new Promise((resolve, reject) => {
      if (this.waiting.push({ resolve, reject }) === 1) {
        this.silentSince = performance.now();
        ToolConnection.busy.add(this);
      }
      const command = encode(args.flat(), this.bytes ? 'latin1' : 'utf8');
      // All commands of one tick are sent in one write.
      if (this.socket.writableCorked === 0) {
        this.socket.cork();
        process.nextTick(() => this.socket.uncork());
      }
      this.socket.write(command);
    });
  }

  /** Works like `call`, but rejects and closes the connection if no reply arrives in time. */
  async ask(timeoutMs: number, ...args: Words[]): Promise<Reply> {
    const timer = setTimeout(() => this.socket.destroy(new Error('no answer in time')), timeoutMs);
    this.probes++;
    try {
      return await this.call(...args);
    } finally {
      this.probes--;
      clearTimeout(timer);
    }
  }

  /** Pings the server whenever the connection is idle, so that the server's `timeout` does not close it. */
  keepAlive(): void {
    const ping = () => {
      // The reply to the last ping has come a little less than one interval ago, and must not count as work.
      const isIdle = this.waiting.length === 0 && performance.now() - this.silentSince >= KEEP_ALIVE_MS / 2;
      if (!isIdle || this.socket.writableEnded) return;
      this.probes++;
      const done = () => this.probes--;
      this.call('PING').then(done, done);
    };
    const timer = setInterval(ping, KEEP_ALIVE_MS).unref();
    this.socket.on('close', () => clearInterval(timer));
  }

  /** Closes the connection if it has been waiting for `ms` without receiving anything. */
  dropIfSilent(ms: number): void {
    if (this.waiting.length > 0 && performance.now() - this.silentSince > ms)
      this.socket.destroy(new Error('no answer in time'));
  }

  /**
   * Closes the connection if the server freezes while it owes a reply. A backup or a repair may take any time, so the
   * server is judged by a ping on a second connection. An error reply such as `NOAUTH` also shows that it runs.
   */
  dropIfFrozen(place: DialTarget, timeoutMs = FROZEN_MS): void {
    this.socket.setTimeout(OVERDUE_MS).on('timeout', async () => {
      if (this.waiting.length <= this.probes) return;
      const probe = await ToolConnection.to(place, undefined, timeoutMs).catch(() => null);
      await probe?.ask(timeoutMs, 'PING').catch(() => {});
      if (probe !== null && probe.socket.bytesRead > 0) this.socket.setTimeout(OVERDUE_MS);
      else this.socket.destroy(new Error(`${place.host}:${place.port} does not respond`));
      probe?.drop();
    });
  }

  static dropSilent(ms: number): void {
    for (const connection of ToolConnection.busy) connection.dropIfSilent(ms);
  }

  /** Closes the connection without waiting for the server, which may be stalled. */
  drop(): void {
    this.socket.destroy();
  }

  close(): void {
    this.socket.end();
    // A stalled server never closes its side, which must not keep the process from ending.
    if (this.waiting.length <= this.probes) this.socket.unref();
  }

  [Symbol.dispose](): void {
    this.close();
  }
}

export type Call = ToolConnection['call'];
