/** A command of the program, from its arrival until its reply has been passed on, and the transaction that it is in. */

import { decode, encode, type Words, wordAt } from '../wire/values.ts';
import type { Kind } from './command-kinds.ts';
import type { StreamStarts } from './stream-starts.ts';
import type { Sending } from './upstream-session.ts';

export class Request {
  /** The name in lower case, with that of its subcommand if that matters, as in `client|id`. */
  name: string;
  kind: Kind;
  /** The request is buf[start, end), and is always an array of strings. */
  readonly buf: Buffer;
  readonly start: number;
  readonly end: number;
  /** True if its reply passes without a look, and changes no state. */
  isPlain = false;
  /** The reply that the program gets in place of the node's, or null. */
  answer: Buffer | null = null;
  /** True if the request is not sent, and `answer` is passed on in its turn. */
  isLocal = false;
  /** True if the program gets no reply, because it has turned replies off or the request is the core's own. */
  isHidden = false;
  rewrite: ((reply: Buffer) => Buffer) | null = null;
  /** Gets the reply, which begins at buf[start], unless the request is plain. */
  onReply: ((buf: Buffer, start: number) => void) | null = null;
  /** The bytes of its chunk of input that its queue counts for this request. */
  chunkBytes = 0;
  /** True if it has waited for a node through an outage (`abandonment.ts`). */
  isDelayed = false;
  /** For a blocking `XREAD` that has begun to leave, where its streams have ended then. */
  starts: StreamStarts | null = null;
  /** The transaction that the request belongs to by its place in the stream. */
  placedIn: Transaction | null = null;
  /** The number of upstream connections that were lost while the request had no reply. */
  losses = 0;
  /** How the request has last left, and its number in that session. */
  sending: Sending | null = null;
  number = 0;
  /**
   * Set for a `PUBLISH` that may have run, and for the `EXEC` behind such commands: the token and the number under which it
   * has first left, and its index among the messages of its transaction. It is published again under that name.
   */
  firstName: readonly [token: string, number: string, index: string] | null = null;
  /** The number of its party's subscriptions up to its arrival. */
  turn = 0;
  /** For a blocking command, when it was first sent, or -1. */
  sentAt = -1;
  /** For a `WAIT`, the number of the program's writes before it. */
  writesBefore = 0;

  constructor(name: string, kind: Kind, buf: Buffer, start: number, end: number) {
    this.name = name;
    this.kind = kind;
    this.buf = buf;
    this.start = start;
    this.end = end;
  }

  /** Returns a request of the core's own. */
  static hidden(name: string, kind: Kind, words: Words): Request {
    const buf = encode(words);
    const request = new Request(name, kind, buf, 0, buf.length);
    request.isHidden = true;
    return request;
  }

  get bytes(): Buffer {
    return this.buf.subarray(this.start, this.end);
  }

  get words(): string[] {
    return decode(this.buf, this.start) as string[];
  }

  word(position: number): string {
    return wordAt(this.buf, this.start, this.end, position);
  }

  /**
   * The request's transaction. If the node has refused the `MULTI`, the commands behind it run at once, and have none.
   */
  get transaction(): Transaction | null {
    return this.placedIn?.phase === 'refused' ? null : this.placedIn;
  }

  answerLocally(answer: Buffer): void {
    this.answer = answer;
    this.isLocal = true;
    this.isPlain = false;
  }
}

export class Transaction {
  /**
   * - `unconfirmed`: the `MULTI` has no reply yet.
   * - `open`: a node has confirmed it, and every later upstream connection gets it again.
   * - `refused`: a node has refused it.
   * - `lost`: it can't be carried over to another upstream connection, so all its further commands fail.
   */
  phase: 'unconfirmed' | 'open' | 'refused' | 'lost' = 'unconfirmed';
  readonly multi: Request;
  /** Its `EXEC`, `DISCARD` or `RESET`, once that has arrived. */
  last: Request | null = null;
  hasWrites = false;
  /**
   * True if it changes the connection's settings, which its reply alone would not give to another upstream connection.
   */
  hasSettings = false;
  /** True if one of its commands was refused, so that its `EXEC` must fail at any node. */
  isDirty = false;
  /** The commands that a node has queued. Null if they are too large to keep. */
  queued: Request[] | null = [];
  queuedBytes = 0;
  /** The commands whose part of the reply to `EXEC` matters, by their position in that reply. */
  readonly noted = new Map<number, Request>();
  length = 0;

  constructor(multi: Request) {
    this.multi = multi;
  }
}
