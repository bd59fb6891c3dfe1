/**
 * Asks a node what has become of the requests that a lost upstream connection has left unanswered (`DYNAMO RESOLVE`).
 * The requests wait at the head of their queue until a later upstream connection has the verdicts, or until the circuit
 * gives up.
 */

import { splitArray } from '../wire/framer.ts';
import type { Ports } from '../wire/ports.ts';
import { BULK, bytesOf, encode, LF, type Value } from '../wire/values.ts';
import type { Request } from './request.ts';
import { isRefusal } from './restore.ts';
import { type Loss, mayHaveRun, type Verdict } from './unanswered.ts';
import type { Step, UpstreamConnection } from './upstream-connection.ts';
import type { Sending } from './upstream-session.ts';

/** The nodes get this many ms to find a majority and a coordinator. */
export const PATIENCE_MS = 8000;
/** More bytes of unanswered requests stay in doubt. */
export const MAX_RESOLVED_BYTES = 64 * 1024 * 1024;
const DISCARD = encode(['DISCARD']);
const CRLF = bytesOf('\r\n');

export class Resolution {
  /** All requests that were sent or passed over, in their order. */
  readonly sent: readonly Request[];
  /** The requests of the session. `answered` are the bytes of those before them in the transaction of the first. */
  private readonly asked: readonly Request[];
  private readonly answered: readonly Buffer[];
  private readonly sending: Sending;
  private readonly first: number;
  private readonly giveUpAt: number;
  private readonly ports: Ports;

  /** Returns null if no verdict is needed, or none can be had. */
  static of(sent: readonly Request[], ports: Ports): Resolution | null {
    const session = sent.find(mayHaveRun)?.sending?.session;
    if (!session?.token) return null;
    const asked = sent.filter(({ isLocal, sending }) => !isLocal && sending?.session === session);
    const { transaction, number } = asked[0];
    const isWhole = asked.every((request, i) => request.number === number + i);
    const bytes = asked.reduce((sum, { start, end }) => sum + end - start, 0);
    if (!isWhole || bytes > MAX_RESOLVED_BYTES || transaction?.queued === null) return null;
    const answered =
      transaction === null || transaction.multi === asked[0] ? [] : [transaction.multi, ...transaction.queued];
    return new Resolution(
      sent,
      asked,
      answered.map((request) => request.bytes),
      ports,
    );
  }

  private constructor(sent: readonly Request[], asked: readonly Request[], answered: readonly Buffer[], ports: Ports) {
    this.sent = sent;
    this.asked = asked;
    this.answered = answered;
    this.sending = asked[0].sending!;
    this.first = asked[0].number - answered.length;
    this.ports = ports;
    this.giveUpAt = ports.now() + PATIENCE_MS;
  }

  get isOverdue(): boolean {
    return this.ports.now() >= this.giveUpAt;
  }

  /**
   * Returns the steps that ask the node of a new upstream connection. If another node may do better, the upstream
   * connection is closed instead.
   * @param isOffered returns true if another node has sessions
   * @param decide gets the verdicts, or null if there will be none
   */
  stepsFor(
    upstream: UpstreamConnection,
    isOffered: () => boolean,
    decide: (verdicts: Loss['verdicts']) => void,
  ): Step[] {
    const accepts = (reply: Value, bytes: Buffer) => {
      if (isRefusal(reply, 'TRYAGAIN') && !this.isOverdue) return false;
      decide(Array.isArray(reply) ? this.read(bytes) : null);
      return true;
    };
    if (upstream.session.current.token !== null) return [{ bytes: this.command(), accepts }];
    if (isOffered() && !this.isOverdue) upstream.close(new Error('the node has no sessions'));
    else decide(null);
    return [];
  }

  /**
   * Returns the command. It must be made after the new upstream connection has its token, which tells its node when the
   * age was read.
   */
  private command(): Buffer {
    const { ports, sending, first, answered, asked } = this;
    const ageMs = Math.ceil(Math.max(ports.now() - sending.at, ports.wall() - sending.wallAt)) + 1;
    // An `EXEC` with an answer was sent as `DISCARD`.
    const requests = answered.concat(
      asked.map((request) => (request.kind === 'exec' && request.answer ? DISCARD : request.bytes)),
    );
    const words = ['DYNAMO', 'RESOLVE', sending.session.token!, String(first), String(ageMs)]
      .map(bytesOf)
      .concat(requests);
    return Buffer.concat(
      [bytesOf(`*${words.length}\r\n`)].concat(words.flatMap((word) => [bytesOf(`$${word.length}\r\n`), word, CRLF])),
    );
  }

  /** Returns the verdicts in a node's reply, or null if they do not fit. */
  private read(reply: Buffer): Map<Request, Verdict> | null {
    const elements = splitArray(reply)[1].slice(this.answered.length);
    if (elements.length !== this.asked.length) return null;
    const verdictOf = (element: Buffer): Verdict => {
      if (element[0] === BULK) return element.subarray(element.indexOf(LF) + 1, -2);
      const word = element.toString('latin1', 1, element.length - 2);
      return word === 'AGAIN' || word === 'REPUBLISH' || word === 'SKIPPED' ? word : 'DOUBT';
    };
    return new Map(this.asked.map((request, i) => [request, verdictOf(elements[i])]));
  }
}
