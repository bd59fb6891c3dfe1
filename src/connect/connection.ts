/**
 * A program's connection, which outlives its sockets. It holds the commands that can't be sent now, and moves to
 * another node when its own is no longer good.
 *
 *     down ──handshake──> restoring ──settings confirmed──> open ──socket closes──> down
 *
 * An open connection that is to move first lets the program finish what needs this socket, such as a transaction. Then
 * it holds new commands, takes the outstanding replies and closes, so that no command is in doubt. Only a node that is
 * gone is left at once (`unanswered.ts`).
 */
import { connect as connectPlain, type Socket } from 'node:net';
import { connect as connectSecure } from 'node:tls';
import type { Command, Redis } from 'ioredis';
import { kindOf, nameOf } from './command-kinds.ts';
import { CLOSED, IN_DOUBT, markIfInDoubt } from './errors.ts';
import { type Host, isCertificateError } from './host.ts';
import type { HostWatch, Watcher } from './host-watch.ts';
import {
  copyBuffers,
  type DrivenRedis,
  type Driver,
  hangUp,
  isSettled,
  onFailure,
  onSuccess,
  ownCommand,
  type PipelineWriter,
  positionInPipeline,
  startTimeouts,
} from './ioredis-internals.ts';
import { Session } from './session.ts';
import type { Line } from './settings.ts';
import { type Member, Tracking } from './tracking.ts';
import { settleUnanswered } from './unanswered.ts';
import { SILENT_MS } from './verdicts.ts';

/**
 * While an `EXEC` must follow a `WATCH`, or a `WAIT` a write, a move lets all commands pass for `FINISH_MS`, since a
 * stopping node serves for 1 s. After that it lets only those pass that lead to the end, if they come within `THINK_MS`.
 */
const FINISH_MS = 500;
const THINK_MS = 100;
const LEADS_TO_END = /^(multi|wait|unwatch)$/;
/** A connection to a node that is unwell waits this many ms for its replies. */
const UNWELL_MS = 1500;
/** After its last reply, a connection reads this many ms at most until the node has closed its end. */
const LINGER_MS = 250;
const POLL_MS = 2;
const NOT_WRITABLE = "Stream isn't writeable and enableOfflineQueue options is false";

interface Move {
  /** `better` means that the node is well, but the connection belongs at another. */
  readonly reason: 'stopping' | 'unwell' | 'better';
  readonly since: number;
  readonly timer: NodeJS.Timeout;
  /** When the connection was last seen to wait for a reply. */
  busyAt: number;
}

export class Connection implements Driver, Watcher, Member {
  readonly session: Session;
  readonly tracking: Tracking;
  host: Host | null = null;
  private state: 'down' | 'restoring' | 'open' = 'down';
  private socket: Socket | null = null;
  private bytesRead = 0;
  /** When the socket was opened, or has last received anything. */
  private heardAt = 0;
  /** The commands that wait for a socket, in their order. */
  private held: Command[] = [];
  /** The last pipeline that has begun, and whether it is being sent. A program's pipeline is sent or held whole. */
  private pipeline: PipelineWriter | undefined;
  private sendsPipeline = false;
  /** The commands of `ask`, which are never sent again. */
  private readonly ownCommands = new WeakSet<Command>();
  private move: Move | null = null;
  /** True if the client has lost its socket and connects to a good host at once. Commands then wait in any case. */
  private isFailingOver = false;
  /** The number of sockets since the connection was last open. */
  private attempts = 0;
  /** The connection of the client that this one duplicates, until this one has been open. */
  private parent: Connection | null;
  private readonly redis: DrivenRedis;
  private readonly watch: HostWatch<Connection>;

  constructor(redis: DrivenRedis, watch: HostWatch<Connection>, parent: Connection | null) {
    this.redis = redis;
    this.watch = watch;
    this.parent = parent;
    this.session = new Session(redis.options);
    this.tracking = new Tracking(this, watch.watchers);
  }

  get isOpen(): boolean {
    return this.state === 'open' && this.socket!.writable;
  }

  get face(): Redis {
    return this.redis.face;
  }

  reportError(error: Error): void {
    this.redis.reportError(error);
  }

  // ------------------------------------------------------------------ commands

  send(command: Command, pipeline: PipelineWriter | undefined): void {
    const goesOn = pipeline !== undefined && pipeline === this.pipeline;
    const isAlone = !goesOn || positionInPipeline(command) === undefined;
    const isSent =
      (goesOn ? this.sendsPipeline : this.isOpen && this.passesMove(command, pipeline)) &&
      (!isAlone || (this.held.length === 0 && !this.waitsBehindPop(command)));
    this.pipeline = pipeline;
    if (!goesOn) this.sendsPipeline = isSent;
    if (!isSent) this.hold(command);
    // A pipeline that has begun reaches the socket only when it has been given something for each of its commands.
    if (!(isSent && this.write(command, pipeline)) && this.sendsPipeline) pipeline?.write('');
  }

  /** Returns false if the session has refused the command. */
  private write(command: Command, pipeline?: PipelineWriter): boolean {
    if (!this.session.admit(command)) return false;
    if (this.session.lastBlocking === command) {
      const goOn = () =>
        queueMicrotask(() => this.held.length > 0 && this.isOpen && !this.restsForMove && this.release());
      onSuccess(command, goOn);
      onFailure(command, goOn);
    }
    this.redis.writeCommand(command, pipeline);
    return true;
  }

  /**
   * Returns true if a write, or a pipeline that may have one, must wait for a blocking command. The node would not run
   * it earlier, and it would be in doubt for all that time.
   */
  private waitsBehindPop(command: Command): boolean {
    if (!this.session.isBlocked || this.session.open !== null) return false;
    const position = positionInPipeline(command);
    return position === undefined ? /^(write|multi)$/.test(kindOf(command)) : position === 0;
  }

  private hold(command: Command): void {
    const { options } = this.face;
    const isDown = this.state === 'down' && !this.isFailingOver;
    if (this.state === 'down' && this.held.length === 0 && nameOf(command) === 'quit') {
      this.face.disconnect();
      command.resolve(Buffer.from('OK'));
    } else if (isDown && !options.enableOfflineQueue) {
      this.session.noteUnsent(command, false);
      command.reject(new Error(NOT_WRITABLE));
    } else {
      startTimeouts(command, options, isDown && kindOf(command) === 'blocking');
      copyBuffers(command);
      this.held.push(command);
      // A `WAIT` belongs on the socket of its writes, so the commands before it go there too.
      if (this.move !== null && this.isOpen && this.mayFinish && kindOf(command) === 'wait') this.release();
    }
  }

  /** Sends the held commands, except those whose timeout has passed and on which no later command depends. */
  private release(): void {
    const { session, socket } = this;
    const held = this.held.splice(0);
    socket!.cork();
    for (const [i, command] of held.entries()) {
      if (this.waitsBehindPop(command)) {
        this.held = held.slice(i).concat(this.held);
        break;
      }
      const isDropped = isSettled(command) && session.open === null && !/^(setting|watch)$/.test(kindOf(command));
      if (isDropped) session.noteUnsent(command, i + 1 < held.length);
      else this.write(command);
    }
    socket!.uncork();
  }

  onGiveUp(error: Error): void {
    const held = this.held.splice(0);
    for (const [i, command] of held.entries()) {
      this.session.noteUnsent(command, i + 1 < held.length);
      command.reject(error);
    }
  }

  onErrorReply(error: Error): boolean {
    if (!markIfInDoubt(error)) return false;
    process.nextTick(() => this.reportError(error));
    return true;
  }

  ask([name, ...args]: Line): Promise<unknown> {
    const command = ownCommand(name, args);
    this.ownCommands.add(command);
    this.redis.writeCommand(command);
    return command.promise;
  }

  // ------------------------------------------------------------------ a new socket

  async dial(): Promise<Socket> {
    const { watch, redis } = this;
    const { options } = this.face;
    watch.join(this);
    await watch.survey(() => redis.isClosedByProgram);
    if (redis.isClosedByProgram) throw new Error(CLOSED);
    const host = watch.choose(this.tracking.receiver?.host ?? this.parent?.host ?? null, this.attempts++);
    const address = { ...host.address, family: options.family };
    const socket = options.tls ? connectSecure({ ...address, ...options.tls }) : connectPlain(address);
    Object.assign(options, host.address);
    [this.host, this.socket, this.bytesRead, this.heardAt] = [host, socket, 0, performance.now()];
    return socket.on('error', (error) => {
      // No further attempt would help, so the commands get the cause in place of a late and general error.
      if (isCertificateError(socket, error) && watch.hosts.every((x) => x === host || x.hasBadCertificate))
        this.onGiveUp(error);
    });
  }

  /** Restores the program's settings. Its commands wait until that has succeeded, or they might use another database. */
  onReady(): void {
    const { session, socket } = this;
    const { settings } = session;
    this.state = 'restoring';
    if (!this.face.options.autoResubscribe) settings.forgetSubscriptions();
    socket!.cork();
    const logsIn = this.held.length > 0 && nameOf(this.held[0]) === 'auth';
    const steps = settings.plainLines(logsIn).map((line) => this.ask(line));
    if (session.clientId !== null) steps.push(this.ask(['client', 'id']).then((id) => (session.clientId = Number(id))));
    for (const line of settings.subscribeLines()) steps.push(this.resubscribe(line));
    socket!.uncork();
    const giveUp = (error: Error) => {
      if (this.socket !== socket) return;
      this.onGiveUp(error);
      this.reportError(error);
      this.face.disconnect(true);
    };
    if (steps.length === 0) this.open();
    else Promise.all(steps).then(() => this.socket === socket && this.open(), giveUp);
  }

  /** A subscription to which the user has lost the right is given up. Any other failure may be one of this node. */
  private resubscribe(line: Line): Promise<unknown> {
    return this.ask(line).catch((error: Error) => {
      if (!error.message.startsWith('NOPERM')) throw error;
      this.session.settings.forgetSubscription(line);
      this.reportError(error);
    });
  }

  private open(): void {
    this.state = 'open';
    this.isFailingOver = false;
    this.attempts = 0;
    this.parent = null;
    for (const member of this.watch.watchers) member.tracking.resume();
    if (this.isOpen) this.release();
  }

  // ------------------------------------------------------------------ the end of a socket

  onClose(unanswered: Command[]): boolean {
    const { watch, host, redis, session } = this;
    if (this.state === 'open') for (const member of watch.watchers) member.tracking.onClose(this);
    // Until its probe has answered again, the host may be dead.
    if (host !== null && this.move === null && !redis.isClosedByProgram) host.isServing = false;
    if (host !== null && this.state !== 'open' && !redis.isClosedByProgram) watch.shun(host);
    const isStop = this.move?.reason === 'stopping';
    this.cancelMove();
    const wasConnected = this.state !== 'down' || this.isFailingOver;
    this.state = 'down';
    this.host = this.socket = null;

    const resends = this.face.options.autoResendUnfulfilledCommands !== false;
    for (const command of unanswered) if (this.ownCommands.has(command)) command.reject(new Error('the socket closed'));
    const programs = unanswered.filter((command) => !this.ownCommands.has(command));
    const { again, doubts } = settleUnanswered(programs, session, { resends, isStop });
    if (doubts > 0 && !redis.isClosedByProgram) {
      const error = new Error(
        `${IN_DOUBT} the connection was lost before ${doubts} of its writes had a reply; they may have run`,
      );
      process.nextTick(() => this.reportError(Object.assign(error, { code: IN_DOUBT })));
    }
    this.held = again.concat(this.held);

    const failsOver = this.attempts < watch.hosts.length && watch.hosts.some((other) => watch.isGood(other));
    this.isFailingOver = failsOver && wasConnected;
    return failsOver;
  }

  onEnd(): void {
    this.isFailingOver = false;
    this.attempts = 0;
    this.watch.leave(this);
  }

  // ------------------------------------------------------------------ moving

  hasHeard(): boolean {
    const before = this.bytesRead;
    this.bytesRead = this.socket?.bytesRead ?? 0;
    if (this.bytesRead > before) this.heardAt = performance.now();
    return this.bytesRead > before;
  }

  review(): void {
    const { watch, host, socket } = this;
    if (host === null || socket === null) return;
    const verdict = watch.verdictOn(host);
    // Before it is open, a socket has none of the program's commands.
    const isStuck = this.state !== 'open' && host.silentMs >= SILENT_MS && watch.hosts.some((x) => watch.isGood(x));
    if (verdict === 'gone' || isStuck || this.heardAt < host.socketsLostAt) socket.destroy();
    if (socket.destroyed || !this.isOpen) return;
    this.tracking.resume();
    const receiverHost = this.tracking.receiver?.isOpen ? this.tracking.receiver.host : null;
    const target = receiverHost ?? (this.isPinned ? undefined : watch.preferred);
    const isElsewhere = target !== undefined && target !== host && (target === receiverHost || target.id !== host.id);
    if (verdict === 'stopping' || verdict === 'unwell') this.beginMove(verdict);
    else if (isElsewhere && host.silentMs === 0) this.beginMove('better');
    else if (this.move !== null && this.move.reason !== 'stopping') {
      this.cancelMove();
      this.release();
    }
  }

  /** True if a move would cost the program something, so that the connection stays while its node is well. */
  private get isPinned(): boolean {
    const { session } = this;
    const { settings } = session;
    const isListening = settings.isSubscribed || settings.tracking.length > 0 || this.face.options.monitor === true;
    return isListening || session.isBlocked || session.watch === 'active';
  }

  private get mayFinish(): boolean {
    return performance.now() - this.move!.since < FINISH_MS;
  }

  /** True if the program is in the middle of something that a new socket could not finish. */
  private get isUnfinished(): boolean {
    const { session } = this;
    return session.watch === 'active' || session.isCaching || session.confirmations.expectsWait;
  }

  /** True if the connection is to move, and holds new commands for that. */
  private get restsForMove(): boolean {
    const { move, session } = this;
    if (move === null || session.open !== null) return false;
    if (move.reason === 'better' && this.tracking.receiver === null && this.isPinned) return false;
    return !(this.isUnfinished && this.mayFinish);
  }

  private passesMove(command: Command, pipeline: PipelineWriter | undefined): boolean {
    if (!this.restsForMove) return true;
    const kind = kindOf(command);
    return this.isUnfinished && (LEADS_TO_END.test(kind) || (kind === 'read' && pipeline === undefined));
  }

  private beginMove(reason: Move['reason']): void {
    if (this.move?.reason === reason || this.move?.reason === 'stopping') return;
    this.cancelMove();
    this.move = { reason, since: performance.now(), busyAt: 0, timer: setInterval(() => this.advanceMove(), POLL_MS) };
  }

  private advanceMove(): void {
    const move = this.move!;
    const now = performance.now();
    if (this.redis.unansweredCount > 0) move.busyAt = now;
    const mayGoOn = this.isUnfinished && this.held.length === 0 && now - move.busyAt < THINK_MS;
    const isAtRest = this.restsForMove && this.redis.unansweredCount === 0 && !mayGoOn;
    // Only the node can end a blocked command without losing an item. But a node that is unwell may never do so.
    const isOverdue = move.reason === 'unwell' && now - move.since >= (this.session.isBlocked ? 0 : UNWELL_MS);
    if (isOverdue || isAtRest) {
      clearInterval(move.timer);
      hangUp(this.socket!, isOverdue ? UNWELL_MS : LINGER_MS);
    } else if (!this.restsForMove && this.held.length > 0 && this.isOpen) this.release();
  }

  private cancelMove(): void {
    clearInterval(this.move?.timer);
    this.move = null;
  }
}
