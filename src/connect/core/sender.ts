/**
 * Writes a circuit's requests to its upstream connection, and follows what they do to the state of that upstream
 * connection.
 */

import { decode, encode, withFirstWords } from '../wire/values.ts';
import { isLogin } from './admission.ts';
import { EXEC_ABORT, IN_DOUBT, LOST_WRITES, nullReply } from './answers.ts';
import { type Kind, timeoutAt } from './command-kinds.ts';
import type { Move } from './move.ts';
import { Request, type Transaction } from './request.ts';
import { GREETING } from './restore.ts';
import type { CircuitState } from './state.ts';
import { StreamStarts } from './stream-starts.ts';
import type { UpstreamConnection } from './upstream-connection.ts';
import { OPEN_SESSION, type Sending } from './upstream-session.ts';

const DISCARD = encode(['DISCARD']);
const BEFORE_GREETING = new Set(['auth', 'hello', 'reset', 'quit']);
/** `RESET` may not undo what these commands do to a connection. */
const LASTING = new Set(['dynamo|allkeys', 'client|capa', 'script|debug']);
/** These kinds leave while a session is being opened. A transaction must begin and end in one session. */
const NEEDS_NO_SESSION = new Set<Kind>(['read', 'setting', 'subscribe']);

/** Notes that a command leaves which may change the user. The greeting and the session must then be repeated. */
function onLogin(upstream: UpstreamConnection): void {
  upstream.isGreeted = false;
  upstream.session.onLogin();
}

export class Sender {
  /** True once the program has sent a script's text, which shows that its user may do so. */
  private usesEval = false;
  private readonly state: CircuitState;

  constructor(state: CircuitState) {
    this.state = state;
  }

  /**
   * Sends what may be sent now, and returns true if that is anything. Neighbours within one chunk leave as one piece.
   */
  send(upstream: UpstreamConnection, move: Move | null): boolean {
    const { queue, ports } = this.state;
    const { session } = upstream;
    const pieces: Buffer[] = [];
    let buf: Buffer | null = null;
    let from = 0;
    let to = 0;
    let sending = null as Sending | null;
    while (queue.next !== undefined && this.maySend(upstream, queue.next, move)) {
      this.prepare(upstream, queue.next);
      const request = queue.next;
      const other = this.noteSent(upstream, request);
      queue.markSent();
      if (request.isLocal) continue;
      if (sending?.session !== session.current)
        sending = { session: session.current, at: ports.now(), wallAt: ports.wall() };
      request.sending = request.kind === 'session' ? null : sending;
      request.number = request.kind === 'session' ? 0 : ++session.count;
      if (other === null && request.buf === buf && request.start === to) {
        to = request.end;
        continue;
      }
      if (buf !== null) pieces.push(buf.subarray(from, to));
      buf = other ?? request.buf;
      from = other === null ? request.start : 0;
      to = other === null ? request.end : other.length;
    }
    if (buf === null) return false;
    pieces.push(to - from === buf.length ? buf : buf.subarray(from, to));
    upstream.socket.write(pieces);
    return true;
  }

  private maySend(upstream: UpstreamConnection, request: Request, move: Move | null): boolean {
    const { tracking, admission, queue, party, ports } = this.state;
    if (upstream.blocker !== null || move?.holdsRequests || (tracking.isDue && tracking.mayResume)) return false;
    if (request.isLocal) return true;
    const { kind, name, turn } = request;
    const isWrite = kind === 'write' || kind === 'exec';
    if (isWrite && party.order.holds(this.state, turn, name === 'publish' || name === 'spublish')) return false;
    if (kind === 'blocking' && request.placedIn === null && party.gaps.holds(this.state, ports)) return false;
    if (upstream.session.isOpening && !NEEDS_NO_SESSION.has(kind)) return false;
    if (!admission.isAdmitted || kind === 'setting') {
      const refusal = admission.refusalOf(request);
      // A login may be under way.
      if (refusal !== null && queue.sentCount > 0) return false;
      if (refusal !== null) request.answerLocally(refusal);
    }
    // If the node refused `MULTI`, the commands behind it would run at once, and only an `EXEC` shows them as in doubt.
    const { placedIn } = request;
    return placedIn?.phase !== 'unconfirmed' || request === placedIn.multi || placedIn.last?.kind === 'exec';
  }

  /** Puts the core's own requests before this one: the greeting, that for a session, and those for `StreamStarts`. */
  private prepare(upstream: UpstreamConnection, request: Request): void {
    const { queue, options, settings } = this.state;
    const isInTransaction = request.placedIn !== null && request !== request.placedIn.multi;
    if (request.name === 'xread' && request.kind === 'blocking' && !isInTransaction)
      this.lookUpStarts(upstream, request);
    if (request.isLocal || isInTransaction || upstream.isCaching || BEFORE_GREETING.has(request.name)) return;
    // In RESP2 a subscriber can neither open a session nor write.
    const isListener = settings.protocol === 2 && settings.subscribed > 0;
    if (options.sessions && request.kind !== 'session' && !isListener && upstream.session.isDue(upstream.host.sessions))
      queue.pushNext(Request.hidden('session', 'session', OPEN_SESSION));
    if (upstream.isGreeted) return;
    upstream.isGreeted = true;
    if (upstream.host.maySayGoodbye) queue.pushNext(Request.hidden('greeting', 'setting', GREETING));
  }

  private lookUpStarts(upstream: UpstreamConnection, request: Request): void {
    if (request.starts !== null || request.isLocal) return;
    // `CLIENT CACHING` applies to the very next command, so no other may come between.
    request.starts = new StreamStarts(request.words, !upstream.isCaching);
    for (const { words, onReply } of request.starts.lookups) {
      const lookup = Request.hidden('xrevrange', 'read', words);
      lookup.onReply = (buf, start) => onReply(decode(buf, start));
      this.state.queue.pushNext(lookup);
    }
  }

  /** Follows a request as it leaves, or as it is passed over. Returns the bytes to send in its place, or null. */
  noteSent(upstream: UpstreamConnection, request: Request): Buffer | null {
    const { confirmations, tracking, admission } = this.state;
    const { kind, name, transaction } = request;
    this.usesEval ||= name === 'eval' || name === 'eval_ro';
    upstream.isSpoiled ||= !request.isPlain && LASTING.has(name);
    if (transaction !== null) return this.noteInTransaction(upstream, request, transaction);
    upstream.isCaching = name === 'client|caching';
    if (kind === 'watch') upstream.watch = request.isLocal || upstream.watch === 'lost' ? 'lost' : 'active';
    else if (kind === 'unwatch' || name === 'reset') upstream.watch = 'none';
    if (request.isLocal) return null;
    if (kind === 'write') confirmations.noteWrite();
    if (kind === 'read' || kind === 'write') return this.rewritten(upstream, request);
    if (kind === 'blocking') return this.noteBlocking(upstream, request);
    if (kind === 'wait' && !confirmations.admitWait(request)) request.answerLocally(LOST_WRITES);
    if (kind === 'session') upstream.session.begin(upstream.host.sessions);
    if (name === 'reset' || isLogin(request)) onLogin(upstream);
    if (name === 'reset') admission.onReset(request);
    return name === 'client|tracking' ? tracking.translate(request.words) : null;
  }

  /**
   * Returns the bytes to send in place of a request, or null. A message that may have been published goes under its first
   * name, and a script that the upstream connection may lack has its text in place of the SHA1.
   */
  rewritten(upstream: UpstreamConnection, request: Request): Buffer | null {
    if (request.firstName !== null)
      return encode(['DYNAMO', 'REPUBLISH'].concat(request.firstName, request.words.slice(1)));
    if (upstream.loaded === null || !this.usesEval || !request.name.startsWith('evalsha')) return null;
    const sha = request.word(1);
    const text = upstream.loaded.has(sha) ? undefined : this.state.backend.scripts.textOf(sha);
    if (text === undefined) return null;
    // A queued script is loaded only if its transaction runs.
    if (request.transaction === null) upstream.loaded.add(sha);
    return withFirstWords(request.bytes, [request.name.replace('sha', ''), text]);
  }

  private noteInTransaction(upstream: UpstreamConnection, request: Request, transaction: Transaction): Buffer | null {
    const { confirmations, settings } = this.state;
    transaction.hasSettings ||= request.kind === 'setting';
    if (request.kind === 'setting') onLogin(upstream);
    if (request !== transaction.last) return request.isLocal ? null : this.rewritten(upstream, request);
    const { watch } = upstream;
    upstream.watch = 'none';
    upstream.isCaching = false;
    if (request.kind === 'discard' || request.isLocal) return null;
    if (watch === 'lost' || transaction.isDirty) {
      const refusal = transaction.isDirty ? EXEC_ABORT : nullReply(settings.protocol);
      request.answer = request.firstName === null ? refusal : IN_DOUBT;
      return DISCARD;
    }
    if (transaction.hasWrites) confirmations.noteWrite();
    return null;
  }

  /**
   * Returns the command with the time that it has left and the ids that it has begun with, if it has been sent before.
   */
  private noteBlocking(upstream: UpstreamConnection, request: Request): Buffer | null {
    const { confirmations, ports } = this.state;
    const { name, sentAt } = request;
    upstream.blocker = request;
    upstream.remindedAt = null;
    if (name !== 'xread') {
      confirmations.noteWrite();
      this.state.party.gaps.poppers.add(this.state);
    }
    if (sentAt < 0) {
      request.sentAt = ports.now();
      return request.starts?.hasIds ? encode(request.starts.fixed(request.words)) : null;
    }
    const words = request.starts?.fixed(request.words) ?? request.words;
    const at = timeoutAt(name, words);
    const unitMs = name.startsWith('xread') ? 1 : 1000;
    const ms = Number(words[at]) * unitMs;
    if (!(ms > 0 && ms < Number.MAX_SAFE_INTEGER)) return encode(words);
    return encode(words.with(at, String(Math.max(1, Math.ceil(ms - (ports.now() - sentAt))) / unitMs)));
  }
}
