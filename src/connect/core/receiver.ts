/**
 * Reads what a node sends, notes what each reply confirms, and passes it on. A reply is passed on only when it is
 * whole, because half a reply could not be taken back. The exception is a plain reply that is too long to hold.
 */
import { INCOMPLETE, INVALID, splitArray } from '../wire/framer.ts';
import {
  ARRAY,
  decode,
  ERROR,
  fieldOf,
  firstWord,
  NodeError,
  PUSH,
  SIMPLE,
  type Value,
  wordAt,
} from '../wire/values.ts';
import { type Label, NO_LABEL } from './heard.ts';
import type { Request, Transaction } from './request.ts';
import { bytesKeptBy } from './request-queue.ts';
import type { Sender } from './sender.ts';
import type { CircuitState } from './state.ts';
import type { UpstreamConnection } from './upstream-connection.ts';

/** The errors with which a node turns a new connection away, before it has read anything. */
const TURNED_AWAY = /^(ERR max number of clients|DENIED )/;
const MESSAGES = new Set(['message', 'pmessage', 'smessage']);
/** The pushes that are meant for the core. */
const NOTICES = new Set(['goodbye', 'id', 'position', 'gap', 'waiting']);
const EMPTY_LINE = Buffer.from('\n');
/** The factor by which a node's clock may run faster than this process's. */
const DRIFT = 1.01;
const CONFIRMATION = /^([ps]?)(un)?subscribe$/;

/**
 * How far a `SUBSCRIBE` or the like has got: the confirmations that it needs, that this upstream connection has given,
 * and that passed.
 */
interface Progress {
  readonly request: Request;
  readonly wanted: number;
  heard: number;
  passed: number;
}

export class Receiver {
  /** True once the program has got its reply to `QUIT`, or the error that ends its connection. */
  hasQuit = false;
  private progress: Progress | null = null;
  private readonly state: CircuitState;
  private readonly sender: Sender;

  constructor(state: CircuitState, sender: Sender) {
    this.state = state;
    this.sender = sender;
  }

  read(upstream: UpstreamConnection, chunk: Buffer): void {
    const { output, queue } = this.state;
    const { parts } = upstream;
    for (let at = 0, end = 0; at < chunk.length && upstream.phase !== 'closed' && !this.hasQuit; at = end) {
      end = upstream.framer.scan(chunk, at);
      if (end === INVALID) upstream.close(new Error('the server does not speak RESP'));
      if (end === INCOMPLETE) this.keepPart(upstream, chunk.subarray(at));
      if (end < 0) return;
      const isSplit = upstream.firstByte !== 0;
      if (this.isPlain(upstream, isSplit ? upstream.firstByte : chunk[at])) {
        if (isSplit) output.passTorn(parts.take());
        output.pass(chunk, at, end);
        if (isSplit) output.endReply();
        queue.shift();
      } else if (!isSplit) this.onValue(upstream, chunk, at, end);
      else {
        const whole = parts.join(chunk.subarray(at, end));
        this.onValue(upstream, whole, 0, whole.length);
      }
      upstream.firstByte = 0;
      if (queue.first?.isLocal) this.answerLocals();
    }
  }

  /** Returns true for the usual reply, which passes without a look at more than its first byte. */
  private isPlain(upstream: UpstreamConnection, type: number): boolean {
    const { queue, settings, tracking, admission, output } = this.state;
    if (output.isTorn) return upstream === this.state.upstream;
    if (type === PUSH || !queue.awaited?.isPlain || !upstream.hasAnswered || upstream !== this.state.upstream)
      return false;
    const hearsArrays = settings.isMonitor || (settings.subscribed > 0 && settings.protocol === 2);
    return !hearsArrays && tracking.caching === null && admission.isAdmitted;
  }

  private keepPart(upstream: UpstreamConnection, part: Buffer): void {
    const { output, options } = this.state;
    upstream.firstByte ||= part[0];
    upstream.parts.add(part);
    const isTooLong = output.isTorn || upstream.parts.bytes > options.maxPendingBytes;
    if (isTooLong && this.isPlain(upstream, upstream.firstByte)) output.passTorn(upstream.parts.take());
  }

  private onValue(upstream: UpstreamConnection, buf: Buffer, start: number, end: number): void {
    const { settings, queue, output } = this.state;
    const type = buf[start];
    const request = upstream === this.state.upstream ? queue.awaited : undefined;
    // In RESP2, messages and confirmations are arrays, and come only to a connection that gets no other arrays.
    const isListener = settings.subscribed > 0 || (request?.kind === 'subscribe' && request.transaction === null);
    const isPush = type === PUSH || (type === ARRAY && settings.protocol === 2 && isListener);
    const word = isPush ? firstWord(buf, start, end) : '';
    const isMonitored = settings.isMonitor && type === SIMPLE && buf[start + 1] >= 48 && buf[start + 1] <= 57;
    if (type === PUSH && NOTICES.has(word)) this.onNotice(upstream, decode(buf, start) as string[]);
    else if (MESSAGES.has(word)) this.onMessage(upstream, buf, start, end);
    else if (isMonitored || (type === PUSH && !CONFIRMATION.test(word))) output.pass(buf, start, end);
    else if (upstream !== this.state.upstream && upstream.blocker !== null && upstream.blocker === queue.first) {
      // A subscriber's old upstream connection has answered its blocked command.
      queue.markSent();
      this.complete(upstream.blocker, buf, start, end);
    } else if (upstream === this.state.upstream && !this.isTurnedAway(upstream, buf, start)) {
      upstream.noteAnswer();
      if (upstream.hasSteps) upstream.onStepReply(buf.subarray(start, end));
      else if (CONFIRMATION.test(word)) this.onConfirmation(request, word, buf, start, end);
      else if (request !== undefined) this.complete(request, buf, start, end);
      else
        upstream.close(
          type === ERROR ? (decode(buf, start) as Error) : new Error('the node has replied to no command'),
        );
    }
  }

  private isTurnedAway(upstream: UpstreamConnection, buf: Buffer, start: number): boolean {
    const error = upstream.hasAnswered || buf[start] !== ERROR ? null : (decode(buf, start) as NodeError);
    if (error === null || !TURNED_AWAY.test(error.message)) return false;
    upstream.isSettled = true;
    upstream.close(error);
    return true;
  }

  private onNotice(upstream: UpstreamConnection, [word, first, second]: string[]): void {
    const { state } = this;
    if (word === 'goodbye') upstream.isSettled = true;
    else if (word === 'id') upstream.label = { id: first, name: second };
    else if (word === 'waiting') this.onWaiting(upstream, Number(first) / DRIFT);
    else if (upstream.resumption === 'asked') return;
    else if (word === 'gap') state.onGap(null);
    else if (state.overlap?.old && upstream === state.upstream) upstream.position = first;
    else state.heard.onPosition(first, state.ports);
  }

  /** Notes that the blocked command had taken nothing this many ms after the node was last sent anything. */
  private onWaiting(upstream: UpstreamConnection, ms: number): void {
    const { ports } = this.state;
    const { blocker } = upstream;
    if (!blocker?.sending || upstream.phase !== 'open') return;
    const { at, wallAt } = upstream.remindedAt ?? blocker.sending;
    blocker.sending = { session: blocker.sending.session, at: at + ms, wallAt: wallAt + ms };
    upstream.remindedAt = { at: ports.now(), wallAt: ports.wall() };
    upstream.socket.write([EMPTY_LINE]);
  }

  private onMessage(upstream: UpstreamConnection, buf: Buffer, start: number, end: number): void {
    const { overlap, heard, ports } = this.state;
    const { label } = upstream;
    upstream.label = NO_LABEL;
    const isKept = heard.isKept(label);
    if (isKept && upstream.resumption === 'asked') return;
    // The old upstream connection of an overlap repeats nothing, so its messages pass even if they have come out of
    // order.
    if (!isKept && heard.isLate(label, ports) && upstream !== overlap?.old) return;
    if (overlap?.passes(upstream, label, buf.subarray(start, end)) ?? true) this.passMessage(label, buf, start, end);
  }

  /** Passes a message on, unless the subscriber has heard it. */
  passMessage(label: Label, buf: Buffer, start = 0, end = buf.length): void {
    const { heard, output } = this.state;
    const patternOf = () => (wordAt(buf, start, end, 0) === 'pmessage' ? `*${wordAt(buf, start, end, 1)}` : '');
    if (!heard.isKept(label) || !heard.isRepeat(label, patternOf())) output.pass(buf, start, end);
  }

  /** A request that is sent again gets all its confirmations again, and the program gets only those that it lacks. */
  private onConfirmation(request: Request | undefined, word: string, buf: Buffer, start: number, end: number): void {
    const { settings, output, queue } = this.state;
    const [, prefix, un] = CONFIRMATION.exec(word)!;
    const [command, name] = [`${prefix}subscribe`, (decode(buf, start) as Value[])[1]];
    if (typeof name === 'string') settings.setSubscribed(command, name, un === undefined);
    // A node ends a sharded subscription by itself when it loses the slot.
    if (request?.name !== word) {
      output.pass(buf, start, end);
      return;
    }
    if (this.progress?.request !== request)
      this.progress = { request, wanted: request.words.length - 1, heard: 0, passed: 0 };
    const { progress } = this;
    if (++progress.heard > progress.passed || progress.wanted === 0) {
      progress.passed++;
      output.pass(buf, start, end);
    }
    if (progress.wanted === 0 ? settings.subscriptions[command].size > 0 : progress.heard < progress.wanted) return;
    this.progress = null;
    this.noteAdmission(request, buf, start);
    queue.shift();
  }

  onLoss(): void {
    this.state.heard.onUpstreamEnd(this.state.ports.now());
    if (this.progress !== null) this.progress.heard = 0;
  }

  /** Passes on the answers of the local requests whose turn has come. */
  answerLocals(): void {
    const { queue } = this.state;
    for (let request = queue.first; request?.isLocal && !this.hasQuit; request = queue.first) {
      const { upstream } = this.state;
      if (queue.sentCount === 0) {
        if (upstream?.phase === 'open') this.sender.noteSent(upstream, request);
        queue.markSent();
      }
      this.complete(request, request.answer!, 0, request.answer!.length);
    }
  }

  private complete(request: Request, buf: Buffer, start: number, end: number): void {
    const { queue, output, upstream, tracking } = this.state;
    const { transaction, rewrite } = request;
    const isError = buf[start] === ERROR;
    let reply = request.answer;
    if (transaction === null) this.noteReply(request, buf, start);
    else if (request === transaction.last) {
      const rewritten = this.noteEnd(transaction, buf.subarray(start, end));
      reply ??= rewritten;
    } else this.noteQueued(request, transaction, isError);
    if (rewrite !== null && reply === null && (transaction === null || isError))
      reply = rewrite(buf.subarray(start, end));
    if (transaction === null || request === transaction.last)
      tracking.caching = request.name === 'client|caching' && !isError ? request.words : null;
    this.noteAdmission(request, buf, start);
    request.onReply?.(buf, start);
    if (!request.isHidden && reply !== null) output.pass(reply);
    else if (!request.isHidden) output.pass(buf, start, end);
    if (upstream?.blocker === request) upstream.blocker = null;
    this.hasQuit = request.kind === 'quit';
    queue.shift();
  }

  private noteAdmission(request: Request, buf: Buffer, start: number): void {
    const { admission, settings } = this.state;
    if (!admission.isAdmitted) admission.onReply(request, buf, start, settings.login);
  }

  private noteReply(request: Request, buf: Buffer, start: number): void {
    const { settings, confirmations, upstream } = this.state;
    const { kind, name } = request;
    if (name === 'greeting') return;
    if (name === 'session') {
      if (!request.isLocal) upstream?.session.onReply(decode(buf, start));
    } else if (buf[start] === ERROR) return;
    else if (kind === 'watch') settings.watch = request.isLocal || settings.watch === 'lost' ? 'lost' : 'active';
    else if (kind === 'unwatch') settings.watch = 'none';
    else if (kind === 'wait') confirmations.onReply(request, decode(buf, start));
    else if (isNoted(request)) this.noteSetting(request, decode(buf, start));
  }

  /** Notes a request for which `isNoted` holds, and which a node has accepted. */
  private noteSetting(request: Request, reply: Value): void {
    const { settings, tracking, backend, upstream } = this.state;
    const { name } = request;
    const id = name === 'client|id' ? reply : name === 'hello' ? fieldOf(reply, 'id') : null;
    if (typeof id === 'number') tracking.noteId(name, id, upstream);
    if (name === 'script|load') settings.noteScript(String(reply));
    if (name === 'script|flush') backend.scripts.clear();
    if (name === 'client|tracking' || name === 'reset') tracking.note(name === 'reset' ? null : request.words);
    if (request.kind !== 'setting' || name === 'client|tracking') return;
    settings.note(request);
    const { login } = settings;
    if (login === null || (name !== 'auth' && name !== 'hello')) return;
    backend.health.offerLogin(login);
  }

  private noteQueued(request: Request, transaction: Transaction, isError: boolean): void {
    const { settings, options } = this.state;
    if (request === transaction.multi) {
      if (transaction.phase === 'unconfirmed') transaction.phase = isError ? 'refused' : 'open';
      if (!isError) settings.transaction = transaction;
    } else if (isError) transaction.isDirty ||= request.name !== 'multi' && request.name !== 'watch';
    else {
      if (isNoted(request) || request.rewrite !== null) transaction.noted.set(transaction.length, request);
      transaction.length++;
      transaction.queuedBytes += bytesKeptBy(request, transaction.queued?.at(-1));
      if (transaction.queuedBytes > options.maxPendingBytes) transaction.queued = null;
      transaction.queued?.push(request);
    }
  }

  /** Notes the reply to `EXEC` or `DISCARD`. Returns the reply for the program if that differs, and otherwise null. */
  private noteEnd({ noted }: Transaction, reply: Buffer): Buffer | null {
    const { settings } = this.state;
    settings.transaction = null;
    settings.watch = 'none';
    if (noted.size === 0 || reply[0] !== ARRAY) return null;
    const [header, elements] = splitArray(reply);
    for (const [i, request] of noted) {
      if (i >= elements.length) break;
      const value = isNoted(request) ? decode(elements[i]) : null;
      if (isNoted(request) && !(value instanceof NodeError)) this.noteSetting(request, value);
      elements[i] = request.rewrite?.(elements[i]) ?? elements[i];
    }
    return Buffer.concat([header].concat(elements));
  }
}

/** Returns true if the request changes what a later upstream connection must be given. */
function isNoted({ kind, name }: Request): boolean {
  return kind === 'setting' || name === 'client|id' || name === 'script|load' || name === 'script|flush';
}
