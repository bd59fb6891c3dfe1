/**
 * The only file that touches what ioredis keeps private. `ioredis-internals.test.ts` fails when those parts change.
 *
 * ioredis has its own queues for commands without a connection or a reply, and sends all of them again after a
 * reconnection. This subclass keeps those queues empty, and passes each event to a `Driver` instead. ioredis is left
 * with the protocol, the handshake, the delays between attempts and the limit on them.
 */
import type { Socket } from 'node:net';
import { Command, Redis, type RedisOptions } from 'ioredis';
import { CLOSED } from './errors.ts';

/** Collects the commands of a pipeline, and writes them to the socket when it has been given all of them. */
export interface PipelineWriter {
  write(bytes: string): void;
}

export interface Driver {
  /** Takes a command of the program. */
  send(command: Command, pipeline: PipelineWriter | undefined): void;
  /** Resolves with a new socket. It may reject only if the program has closed the client. */
  dial(): Promise<Socket>;
  /** Called when the handshake is complete. */
  onReady(): void;
  /** Called with the commands that have no reply, in their order. Returns true to connect again without a delay. */
  onClose(unanswered: Command[]): boolean;
  /** Called when ioredis gives up the commands that wait for a connection. */
  onGiveUp(error: Error): void;
  /** Called when the client makes no further attempts to connect. */
  onEnd(): void;
  /** Called with an error reply. Returns true if `reconnectOnError` must not send the command again. */
  onErrorReply(error: Error): boolean;
}

interface QueueItem {
  command: Command;
}

interface Internals {
  status: string;
  options: RedisOptions;
  stream: Socket | undefined;
  connector: { connect(): Promise<Socket>; disconnect(): void; check(): boolean; firstError?: Error };
  condition: { handshake: boolean; protocol: number } | undefined;
  prevCondition: unknown;
  commandQueue: { length: number; shift(): QueueItem | undefined };
  manuallyClosing: boolean;
  retryAttempts: number;
  _runningAutoPipelines: Set<string>;
  connect(): Promise<void>;
  disconnect(reconnect?: boolean): void;
  sendCommand(command: Command, pipeline?: PipelineWriter): unknown;
  setStatus(status: string, detail?: unknown): void;
  flushQueue(error: Error, which?: { offlineQueue?: boolean }): void;
  handleReconnection(error: Error, item: QueueItem): void;
  silentEmit(event: string, detail: unknown): void;
  _readyCheck(callback: unknown): void;
}

const ignore = () => {};

export class DrivenRedis extends (Redis as unknown as new (options: RedisOptions) => Internals) {
  private driver: Driver | undefined;
  /** True while ioredis sends the commands of its handshake. A program's commands may have the same names. */
  private isShakingHands = false;
  /** The protocol of the last handshake. ioredis shakes hands again with RESP2 if the server lacks RESP3. */
  private protocol = 0;
  /** True from a close after which the driver connects again at once, until ioredis has handled that close. */
  private isFailingOver = false;
  /** True if the last close since the client was ready has been followed by an attempt without a delay. */
  private hasFailedOver = false;
  /** True if the next or the present pipeline was made by `enableAutoPipelining`. */
  private startsAutomatic = false;
  private isAutomatic = false;

  constructor(options: RedisOptions) {
    super({ ...options, lazyConnect: true });
    this.options.lazyConnect = options.lazyConnect ?? false;
    const running = this._runningAutoPipelines;
    running.add = (key) => {
      this.startsAutomatic = true;
      return Set.prototype.add.call(running, key);
    };
  }

  /** Connects, unless `lazyConnect` is set. It must be called before anything else. */
  protected drive(driver: Driver): void {
    this.driver = driver;
    let socket: Socket | undefined;
    const connect = async () => {
      socket = undefined;
      socket = await driver.dial();
      if (this.manuallyClosing) socket.destroy();
      return socket.once('error', (error) => (this.connector.firstError = error));
    };
    const disconnect = () => socket && hangUp(socket, this.options.disconnectTimeout ?? 0);
    this.connector = { connect, disconnect, check: () => true };
    if (!this.options.lazyConnect) this.connect().catch(ignore);
  }

  // ------------------------------------------------------------------ what the driver uses

  /** The client with its public type. */
  get face(): Redis {
    return this as unknown as Redis;
  }

  /** The number of commands that were sent and have no reply yet. */
  get unansweredCount(): number {
    return this.commandQueue.length;
  }

  /** True if the program has called `disconnect`, or has sent `QUIT`. */
  get isClosedByProgram(): boolean {
    return this.manuallyClosing;
  }

  writeCommand(command: Command, pipeline?: PipelineWriter): void {
    super.sendCommand(command, pipeline);
  }

  /** Emits `error`. Without a listener the error is printed, as ioredis does. */
  reportError(error: Error): void {
    this.silentEmit('error', error);
  }

  // ------------------------------------------------------------------ what ioredis calls

  /** ioredis would reject as soon as the first host has failed. */
  override connect(callback?: (error: Error | null) => void): Promise<void> {
    const connected = super
      .connect()
      .catch((error) => (this.hasFailedOver ? this.whenReady(error) : Promise.reject(error)));
    if (callback) connected.then(() => callback(null), callback);
    return connected;
  }

  private whenReady(error: Error): Promise<void> {
    const events = ['ready', 'close', 'end'];
    return new Promise((resolve, reject) => {
      const check = () => {
        if (this.hasFailedOver) return;
        for (const event of events) this.face.off(event, check);
        if (this.status === 'ready') resolve();
        else reject(error);
      };
      for (const event of events) this.face.on(event, check);
    });
  }

  override sendCommand(command: Command, pipeline?: PipelineWriter): unknown {
    if (this.status !== 'ready') {
      if (this.condition?.handshake && this.condition.protocol !== this.protocol) this.beginHandshake();
      if (this.isShakingHands || this.status === 'end') return super.sendCommand(command, pipeline);
      if (this.status === 'wait') this.connect().catch(ignore);
    }
    if (pipeline !== undefined) {
      if (command.pipelineIndex === 0) [this.isAutomatic, this.startsAutomatic] = [this.startsAutomatic, false];
      // The program knows nothing of an automatic pipeline, so each of its commands stands alone.
      if (this.isAutomatic) command.pipelineIndex = undefined;
    }
    this.driver!.send(command, pipeline);
    return command.promise;
  }

  /** Lets the commands of the present synchronous step pass. The listeners of `connect` run after that step. */
  private beginHandshake(): void {
    this.protocol = this.condition!.protocol;
    this.isShakingHands = true;
    process.nextTick(() => (this.isShakingHands = false));
  }

  override _readyCheck(callback: unknown): void {
    // ioredis repeats the check for a server that is loading, even if the connection has ended meanwhile.
    if (this.status !== 'connect') return;
    this.isShakingHands = true;
    super._readyCheck(callback);
    this.isShakingHands = false;
  }

  override setStatus(status: string, detail?: unknown): void {
    if (status === 'connect') this.beginHandshake();
    if (status === 'ready' || status === 'close' || status === 'end') this.hasFailedOver = false;
    super.setStatus(status, detail);
    if (status === 'ready') {
      // The driver restores the database and the subscriptions.
      this.prevCondition = null;
      this.isShakingHands = false;
      this.driver!.onReady();
    } else if (status === 'close') this.onClose();
    else if (status === 'end') {
      this.manuallyClosing = false;
      this.driver!.onEnd();
    }
  }

  private onClose(): void {
    const unanswered: Command[] = [];
    while (this.commandQueue.length > 0) unanswered.push(this.commandQueue.shift()!.command);
    // ioredis abandons the commands of a handshake that was cut short.
    if (!this.driver!.onClose(this.condition?.handshake ? [] : unanswered) || this.manuallyClosing) return;
    // ioredis asks for the delay next. This attempt does not count, and `maxRetriesPerRequest` must not fail anything.
    const { options } = this;
    const { retryStrategy } = options;
    this.isFailingOver = this.hasFailedOver = true;
    process.nextTick(() => (this.isFailingOver = false));
    options.retryStrategy = () => {
      options.retryStrategy = retryStrategy;
      this.retryAttempts--;
      return 0;
    };
  }

  override flushQueue(error: Error, which?: { offlineQueue?: boolean }): void {
    if (this.isFailingOver) return;
    super.flushQueue(error, which);
    if (which?.offlineQueue !== false) this.driver!.onGiveUp(error);
  }

  override handleReconnection(error: Error, item: QueueItem): void {
    if (this.driver!.onErrorReply(error)) rejectQuietly(item.command, error);
    else super.handleReconnection(error, item);
  }

  /** Between two attempts to connect, ioredis would neither end nor fail the commands that wait. */
  override disconnect(reconnect = false): void {
    if (this.status === 'end') return;
    super.disconnect(reconnect);
    if (reconnect || this.status !== 'reconnecting') return;
    this.isFailingOver = false;
    this.setStatus('end');
    this.flushQueue(new Error(CLOSED));
  }
}

/** Ends a connection, and reads what the server still sends for at most `timeoutMs`. */
export function hangUp(socket: Socket, timeoutMs: number): void {
  if (socket.destroyed) return;
  const timer = setTimeout(() => socket.destroy(), socket.connecting ? 0 : timeoutMs);
  socket.once('close', () => clearTimeout(timer)).end();
}

/** Calls `listener` with the raw reply when the command succeeds, before the program learns of it. */
export function onSuccess(command: Command, listener: (reply: unknown) => void): void {
  const { resolve } = command;
  command.resolve = (reply) => {
    listener(reply);
    resolve(reply);
  };
}

export function onFailure(command: Command, listener: (error: Error) => void): void {
  const { reject } = command;
  command.reject = (error) => {
    listener(error);
    reject(error);
  };
}

/** Turns a command into a `DISCARD` that resolves with null. */
export function replaceByDiscard(command: Command): void {
  const { resolve } = command;
  command.name = 'discard';
  command.resolve = () => resolve(null);
}

/** Returns a command that settles the original. ioredis counts the replies to a `SUBSCRIBE` by the command's object. */
export function copyOf(original: Command): Command {
  const copy = new Command(original.name, original.args);
  copy.promise.catch(ignore);
  onSuccess(copy, original.resolve);
  onFailure(copy, original.reject);
  return copy;
}

/** Returns a command of the client's own. `commandTimeout` does not apply to it, because the probes notice a dead node. */
export function ownCommand(name: string, args: Command['args']): Command {
  return Object.assign(new Command(name, args), { setTimeout: ignore });
}

/** Rejects a command, but without ending the process if the program has not awaited it. */
export function rejectQuietly(command: Command, error: Error): void {
  command.promise.catch(ignore);
  command.reject(error);
}

/** Copies the command's buffers. ioredis reads them only when it sends, and the program may change them before that. */
export function copyBuffers(command: Command): void {
  command.args = command.args.map((arg) => (Buffer.isBuffer(arg) ? Buffer.from(arg) : arg));
}

/** Starts the timeouts that the options set for a command that waits for a connection. */
export function startTimeouts(command: Command, { commandTimeout, blockingTimeout }: RedisOptions, blocks: boolean) {
  if (typeof commandTimeout === 'number') command.setTimeout(commandTimeout);
  if (blocks && blockingTimeout) command.setBlockingTimeout(blockingTimeout);
}

/** Returns true if the program already has the command's result, which may be a timeout. */
export const isSettled = (command: Command): boolean => command.isSettled;

/** Returns the command's position in a pipeline of the program, or undefined if the command stands alone. */
export const positionInPipeline = (command: Command): number | undefined => command.pipelineIndex;
