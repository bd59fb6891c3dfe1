/**
 * Decides what becomes of the requests that had no reply when their upstream connection ended. A request is sent again
 * only if that can't run a write twice, and can't let a read see a write that came after it. A node's verdicts
 * (`resolution.ts`) say which requests have run. Without them every write may have.
 */
import { ERROR } from '../wire/values.ts';
import { IN_DOUBT, LOST_MULTI, NO_REPLY, NOT_QUEUED, NOT_REPEATED, OK, QUEUED } from './answers.ts';
import type { Request, Transaction } from './request.ts';
import { coversPops } from './upstream-session.ts';

/** A request is given up after this many lost upstream connections, because it may be the reason for which they end. */
const MAX_LOSSES = 5;

/** The reply of a request that has run, or why it has none. `SKIPPED` has changed nothing, but must not run again.
 * `REPUBLISH` may have published its messages, and must run again under its first name. */
export type Verdict = Buffer | 'AGAIN' | 'REPUBLISH' | 'SKIPPED' | 'DOUBT';

export interface Loss {
  readonly verdicts: ReadonlyMap<Request, Verdict> | null;
  /** True if the node has said that no request without a reply has run. */
  readonly isSettled: boolean;
  readonly resends: boolean;
  /** True if the program has closed, and so waits for no item any more. */
  readonly hasEnded: boolean;
  /** True if the program wants sessions, and the node had none to give because it lacked a majority. */
  readonly lackedSession: boolean;
}

function mayHaveWritten({ isLocal, kind, transaction, answer }: Request): boolean {
  if (isLocal) return false;
  if (transaction === null) return kind === 'write' || kind === 'shutdown' || kind === 'exec';
  // An `EXEC` with an answer was sent as `DISCARD`.
  return kind === 'exec' && transaction.hasWrites && answer === null;
}

/** Returns true if a verdict could change the fate of the request. */
export const mayHaveRun = (request: Request) =>
  mayHaveWritten(request) || (!request.isLocal && request.kind === 'blocking' && request.transaction === null);

/**
 * Returns true if the request is not sent again without a verdict. Where sessions are off or unknown, a blocking pop is,
 * as it would be by any library, because nearly all of them have only waited.
 */
function needsVerdict(request: Request, { hasEnded, lackedSession }: Loss): boolean {
  const { name, sending } = request;
  if (mayHaveWritten(request)) return true;
  if (!mayHaveRun(request) || name === 'xread' || hasEnded || sending === null) return false;
  return lackedSession || coversPops(sending.session);
}

/** Returns true if neither this request nor any before it may be sent again. */
function isBarrier(request: Request, loss: Loss): boolean {
  const { isSettled, resends, verdicts } = loss;
  if (request.isLocal) return false;
  // `SHUTDOWN` has run although it has no reply. Sent again, it would stop every node in turn.
  if (request.kind === 'shutdown' && request.transaction === null) return true;
  if (isSettled) return false;
  const isCounted = mayHaveWritten(request) || (request.kind === 'read' && request.transaction === null);
  const isGivenUp = isCounted && ++request.losses > MAX_LOSSES;
  return (needsVerdict(request, loss) && !verdicts?.has(request)) || isGivenUp || !resends;
}

/** Returns true if the request has left under another name, so that no answer may say that it has changed nothing. */
export const mayHavePublished = ({ firstName, kind, transaction }: Request) =>
  firstName !== null && (transaction === null || kind === 'exec');

/** Gives their first names to the messages of a `PUBLISH` or a transaction that has the verdict `REPUBLISH`. */
function nameMessages(last: Request, sent: readonly Request[]): void {
  const { transaction, sending, number } = last;
  const own =
    transaction === null ? [last] : [...transaction.queued!, ...sent.filter((one) => one.transaction === transaction)];
  for (const [index, request] of own
    .filter(({ name }) => name === 'publish')
    .concat(last)
    .entries()) {
    request.firstName ??= [sending!.session.token!, String(number), String(index)];
    // A node that refuses the copy says nothing about the original.
    request.rewrite = (reply) => (reply[0] === ERROR ? IN_DOUBT : reply);
    request.isPlain = false;
  }
}

/**
 * Returns the answer to a request that has changed nothing and is not repeated, or null if it is repeated all the same.
 */
function refusalOf(request: Request): Buffer | null {
  const { kind, transaction } = request;
  if (mayHavePublished(request)) return IN_DOUBT;
  if (transaction !== null && kind === 'exec') return request.answer ?? LOST_MULTI;
  if (transaction !== null)
    return kind === 'multi' || kind === 'discard' ? OK : (NOT_QUEUED.get(request.name) ?? QUEUED);
  // The keys of such a `WATCH` count as lost.
  if (kind === 'watch' || kind === 'unwatch') return OK;
  // Later requests rely on a setting.
  return kind === 'setting' || kind === 'subscribe' ? null : NOT_REPEATED;
}

/**
 * Returns the answer to a request, or null if it is sent again.
 * @param verdict that of the request, or of the end of its transaction
 * @param isBarred true if the request must not be sent again
 */
function answerTo(request: Request, verdict: Verdict | undefined, isBarred: boolean, loss: Loss): Buffer | null {
  const { kind, transaction } = request;
  if (kind === 'session') return NO_REPLY;
  const isEnd = transaction === null || request === transaction.last;
  if (verdict === 'AGAIN' || verdict === 'REPUBLISH') return isBarred ? refusalOf(request) : null;
  if (verdict === 'SKIPPED') return refusalOf(request);
  if (verdict instanceof Buffer && isEnd && kind !== 'watch') return transaction?.hasSettings ? IN_DOUBT : verdict;
  if (verdict instanceof Buffer) return refusalOf(request);
  const hasDoubt = verdict === 'DOUBT' && needsVerdict(transaction?.last ?? request, loss);
  if (!isBarred && !hasDoubt) return null;
  return mayHaveRun(request) ? IN_DOUBT : refusalOf(request);
}

/**
 * Gives their answers to the requests that are not sent again. Returns the number of those in doubt, and a transaction
 * that is now partly answered and so can't go on.
 */
export function settle(sent: readonly Request[], loss: Loss): { doubts: number; cut: Transaction | null } {
  for (const [request, verdict] of loss.verdicts ?? [])
    if (verdict === 'REPUBLISH' && request === (request.transaction?.last ?? request)) nameMessages(request, sent);
  const last = sent.map((request) => isBarrier(request, loss)).lastIndexOf(true);
  const answers = sent.map((request, i) => {
    const { transaction } = request;
    // A transaction that has not been sent to its end has not run.
    const verdict = loss.verdicts?.get(transaction === null ? request : (transaction.last ?? transaction.multi));
    const isOpen = transaction !== null && (transaction.last === null || !loss.verdicts?.has(transaction.last));
    if (request.isLocal) return null;
    if (request.starts?.mayRepeat(loss.isSettled) === false) return NOT_REPEATED;
    return answerTo(request, isOpen ? undefined : verdict, i <= last, loss);
  });
  // A `WATCH` that is sent again would cover reads that are not.
  const lastAnswered = answers.findLastIndex((answer) => answer !== null && answer !== NO_REPLY);
  for (const [i, request] of sent.entries()) {
    const answer = i < lastAnswered && request.kind === 'watch' ? (answers[i] ?? refusalOf(request)) : answers[i];
    if (answer !== null) request.answerLocally(answer);
    else if (!request.isLocal) request.answer = null;
  }
  const transaction = last < 0 ? null : sent[last].transaction;
  const doubts = answers.filter((answer) => answer === IN_DOUBT).length;
  return { doubts, cut: transaction?.last === sent[last] ? null : transaction };
}

/** Fails all commands of a transaction that have no answer yet, and those that are still to come. */
export function loseTransaction(transaction: Transaction, requests: readonly Request[]): void {
  transaction.phase = 'lost';
  for (const request of requests)
    if (request.placedIn === transaction && !request.isLocal)
      request.answerLocally(request.kind === 'discard' ? OK : mayHavePublished(request) ? IN_DOUBT : LOST_MULTI);
}

/**
 * Answers the requests of a circuit that has closed. Replies must keep their order, so each request gets an error up to
 * the last one that needs a reply. The requests behind that one have changed nothing, and stay unanswered, so that the
 * client sends them again.
 * @param resends false if the client would not send them again, in which case all requests are answered
 */
export function answerAtClose(requests: readonly Request[], resends: boolean): void {
  const last = resends
    ? requests.findLastIndex((request) => (request.isLocal ? request.kind !== 'quit' : mayHavePublished(request)))
    : requests.length - 1;
  for (const request of requests.slice(0, last + 1))
    if (!request.isLocal) request.answerLocally(mayHavePublished(request) ? IN_DOUBT : NOT_REPEATED);
}
