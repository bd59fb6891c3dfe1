/**
 * Turns the bytes of a program into requests. It finds each request's kind and transaction, and performs `CLIENT REPLY`
 * and `QUIT` itself, because a command without a reply could not be followed.
 */

import { splitInline } from '../../base/inline.ts';
import { Framer, INCOMPLETE, INVALID, Parts } from '../wire/framer.ts';
import { ARRAY, BULK, encode, firstWord, LF } from '../wire/values.ts';
import { errorReply, LOST_MULTI, NO_REPLY, NOT_IN_MULTI, OK, OWN_SESSIONS } from './answers.ts';
import { kindOf, spellingOf, timeoutAt } from './command-kinds.ts';
import type { CircuitOptions } from './front.ts';
import { Request, Transaction } from './request.ts';
import type { RequestQueue } from './request-queue.ts';
import type { Scripts } from './scripts.ts';

/** The longest inline command, in bytes, as in Redis. */
const MAX_INLINE_BYTES = 64 * 1024;
/** The longest request of those whose words the core must read, such as `SUBSCRIBE` and `BLPOP`, in bytes. */
export const MAX_DECODED_BYTES = 16 * 1024 * 1024;

export class RequestReader {
  /** True once nothing further of the program is read. */
  isEnded = false;
  /** The transaction that the next request is in. */
  transaction: Transaction | null = null;
  private replyMode: 'on' | 'off' | 'skip' = 'on';
  private readonly framer = new Framer('requests');
  private readonly parts = new Parts();
  private readonly queue: RequestQueue;
  private readonly scripts: Scripts;
  private readonly options: CircuitOptions;
  private readonly admission: { readonly isAdmitted: boolean };

  constructor(queue: RequestQueue, scripts: Scripts, options: CircuitOptions, admission = { isAdmitted: true }) {
    this.admission = admission;
    this.queue = queue;
    this.scripts = scripts;
    this.options = options;
  }

  /** The bytes of the request that has begun to arrive. */
  get partialBytes(): number {
    return this.parts.bytes;
  }

  read(chunk: Buffer): void {
    const { framer, parts, options } = this;
    for (let at = 0, end = 0; at < chunk.length && !this.isEnded; at = end) {
      end = framer.scan(chunk, at);
      const bytes = parts.bytes + (end < 0 ? chunk.length + framer.missingBytes : end) - at;
      if (end === INVALID) this.refuse(framer.error);
      else if (bytes > options.maxRequestBytes) this.refuse('the request is too large');
      else if (end === INCOMPLETE) {
        if (framer.isInLine && bytes > MAX_INLINE_BYTES) this.refuse('too big inline request');
        else parts.add(chunk.subarray(at));
        return;
      } else if (parts.bytes === 0) this.accept(chunk, at, end);
      else this.accept(parts.join(chunk.subarray(at, end)), 0, bytes);
    }
  }

  /** Gives the program a protocol error behind the replies that are due, and then ends the circuit. */
  refuse(why: string): void {
    this.endWith(errorReply(`ERR Protocol error: ${why}`));
  }

  private endWith(answer: Buffer): void {
    const request = new Request('quit', 'quit', NO_REPLY, 0, 0);
    request.answerLocally(answer);
    this.queue.push(request);
    this.end();
  }

  end(): void {
    this.isEnded = true;
    this.parts.take();
  }

  private accept(buf: Buffer, start: number, end: number): void {
    if (buf[start] !== ARRAY) {
      const words = end - start > MAX_INLINE_BYTES ? undefined : splitInline(buf.toString('latin1', start, end));
      if (!words) this.refuse(words === null ? 'unbalanced quotes in request' : 'too big inline request');
      else if (words.length > 0) this.acceptWhole(encode(words));
    } else if (hasWords(buf, start, end)) {
      const request = this.requestOf(buf, start, end);
      if (end - start > MAX_DECODED_BYTES && this.isDecoded(request)) this.refuse('the request is too large');
      else this.admit(this.masked(request));
    }
  }

  private isDecoded({ name, kind }: Request): boolean {
    return (
      (kind !== 'read' && kind !== 'write') || name.startsWith('xread') || !!this.options.masks?.has(name.split('|')[0])
    );
  }

  private acceptWhole(buf: Buffer): void {
    this.accept(buf, 0, buf.length);
  }

  private requestOf(buf: Buffer, start: number, end: number): Request {
    const { name, kind, needs } = spellingOf(firstWord(buf, start, end));
    const request = new Request(name, kind, buf, start, end);
    if (needs === 'script') this.noteScript(request);
    else if (needs === 'options') {
      if (end - start <= MAX_DECODED_BYTES && timeoutAt(name, request.words) > 0) request.kind = 'blocking';
    } else if (needs === 'subcommand') {
      request.name = `${name}|${request.word(1).toLowerCase()}`;
      request.kind = kindOf(request.name);
      if (request.name === 'script|load') this.keepScript(request, request.word(2));
    }
    request.isPlain =
      needs !== 'subcommand' && request.onReply === null && (request.kind === 'read' || request.kind === 'write');
    return request;
  }

  private noteScript(request: Request): void {
    const { readOnlyScripts } = this.options;
    const script = request.word(1);
    if (!request.name.startsWith('evalsha')) this.keepScript(request, script);
    else if (this.admission.isAdmitted) this.scripts.noteUse(script);
    if (readOnlyScripts?.has(script)) request.kind = 'read';
  }

  /**
   * Keeps a script for later upstream connections. The memory for scripts is shared, so a program without a login gets
   * none of it.
   */
  private keepScript(request: Request, text: string): void {
    const keep = () => this.admission.isAdmitted && this.scripts.keep(text);
    if (this.admission.isAdmitted) keep();
    else request.onReply = keep;
  }

  private masked(request: Request): Request {
    const { masks } = this.options;
    if (masks === undefined) return request;
    const masked = masks.get(request.isPlain ? request.name : request.name.split('|')[0])?.(request.words);
    if (!masked) return request;
    const buf = masked.words && encode(masked.words);
    const sent = buf ? this.requestOf(buf, 0, buf.length) : request;
    sent.rewrite = masked.rewrite ?? null;
    sent.isPlain = false;
    return sent;
  }

  private admit(request: Request): void {
    if (request.isPlain && this.transaction === null && this.replyMode === 'on') {
      this.queue.push(request);
      return;
    }
    const { kind, name } = request;
    request.isPlain = false;
    // A node closes a connection that speaks HTTP. Hiding that would run the body of a request from a web page.
    if (kind === 'http' || kind === 'quit') {
      this.endWith(kind === 'quit' && this.replyMode === 'on' ? OK : NO_REPLY);
      return;
    }
    if (this.transaction?.phase === 'refused') this.transaction = null;
    if (this.transaction !== null || kind === 'multi') this.placeInTransaction(request);
    else if (kind === 'reply' && !this.setReplyMode(request)) return;
    // The program does not see the core's own requests, so it would count wrongly, and would end the core's session.
    if (isOfSessions(name) && !request.isLocal) request.answerLocally(OWN_SESSIONS);
    if (name === 'reset') this.replyMode = 'on';
    // The confirmations of a subscription are push messages, which `CLIENT REPLY` does not turn off.
    request.isHidden = this.replyMode !== 'on' && kind !== 'subscribe';
    if (this.replyMode === 'skip') this.replyMode = 'on';
    this.queue.push(request);
  }

  /** Performs `CLIENT REPLY`. Returns true if the request needs a reply. */
  private setReplyMode(request: Request): boolean {
    const [, , mode = '', ...more] = request.words.map((word) => word.toLowerCase());
    if (more.length > 0 || (mode !== 'on' && mode !== 'off' && mode !== 'skip')) {
      // The node words the error.
      request.kind = 'read';
      return true;
    }
    if (mode !== 'skip' || this.replyMode !== 'off') this.replyMode = mode;
    request.answerLocally(OK);
    return mode === 'on';
  }

  private placeInTransaction(request: Request): void {
    const isNested = this.transaction !== null;
    const transaction = (this.transaction ??= new Transaction(request));
    // A node refuses these within a transaction, which goes on.
    if (isNested && (request.kind === 'multi' || request.kind === 'watch')) request.kind = 'read';
    const { kind, name } = request;
    if (kind === 'exec' || kind === 'discard' || name === 'reset') {
      transaction.last = request;
      this.transaction = null;
    }
    if (name === 'reset') return;
    request.placedIn = transaction;
    if (transaction.phase === 'lost') request.answerLocally(kind === 'discard' ? OK : LOST_MULTI);
    else if (kind === 'subscribe' || kind === 'reply' || name === 'monitor' || isOfSessions(name)) {
      request.answerLocally(NOT_IN_MULTI);
      transaction.isDirty = true;
    } else transaction.hasWrites ||= kind === 'write' || kind === 'blocking' || kind === 'shutdown';
  }
}

const isOfSessions = (name: string) => name === 'dynamo|session' || name === 'dynamo|resolve';

/** Returns false for an empty array, which Redis ignores. */
function hasWords(buf: Buffer, start: number, end: number): boolean {
  let at = start;
  while (buf[at++] !== LF);
  return at < end && buf[at] === BULK;
}
