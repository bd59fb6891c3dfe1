/**
 * Decides what becomes of the requests that had no reply when their link ended. A request is sent again only if that
 * can't run a write twice, and can't let a read see a write that came after it.
 */
import { IN_DOUBT, LOST_MULTI, NOT_REPEATED, OK, QUEUED } from './answers.ts';
import type { Request, Transaction } from './request.ts';

/** A read is given up after this many lost links, because its reply may be the reason for which nodes close them. */
const MAX_LOSSES = 5;

export interface Loss {
  /** True if the node has said that no request without a reply has run. */
  readonly isSettled: boolean;
  readonly resends: boolean;
}

function mayHaveWritten({ isLocal, kind, transaction, answer }: Request): boolean {
  if (isLocal) return false;
  if (transaction === null) return kind === 'write' || kind === 'shutdown' || kind === 'exec';
  // An `EXEC` with an answer was sent as `DISCARD`.
  return kind === 'exec' && transaction.hasWrites && answer === null;
}

/** Returns true if neither this request nor any before it may be sent again. */
function isBarrier(request: Request, { isSettled, resends }: Loss): boolean {
  if (request.isLocal) return false;
  // `SHUTDOWN` has run although it has no reply. Sent again, it would stop every node in turn.
  if (request.kind === 'shutdown' && request.transaction === null) return true;
  if (isSettled) return false;
  const isGivenUp = request.kind === 'read' && request.transaction === null && ++request.losses > MAX_LOSSES;
  return mayHaveWritten(request) || isGivenUp || !resends;
}

/** Returns the answer to a request at or before a barrier, or null if it is sent again all the same. */
function answerTo(request: Request): Buffer | null {
  const { kind, transaction } = request;
  if (mayHaveWritten(request) || (kind === 'blocking' && transaction === null)) return IN_DOUBT;
  if (transaction !== null && kind === 'exec') return request.answer ?? LOST_MULTI;
  if (transaction !== null) return kind === 'multi' || kind === 'discard' ? OK : QUEUED;
  // The keys of such a `WATCH` count as lost.
  if (kind === 'watch' || kind === 'unwatch') return OK;
  // Later requests rely on a setting.
  return kind === 'setting' || kind === 'subscribe' ? null : NOT_REPEATED;
}

/**
 * Gives their answers to the requests that are not sent again. Returns the number of those in doubt, and a transaction
 * that is now partly answered and so can't go on.
 */
export function settle(sent: readonly Request[], loss: Loss): { doubts: number; cut: Transaction | null } {
  const last = sent.map((request) => isBarrier(request, loss)).lastIndexOf(true);
  let doubts = 0;
  for (const [i, request] of sent.entries()) {
    if (request.isLocal) continue;
    const answer = i <= last ? answerTo(request) : null;
    if (answer === null) request.answer = null;
    else request.answerLocally(answer);
    if (answer === IN_DOUBT) doubts++;
  }
  const transaction = last < 0 ? null : sent[last].transaction;
  return { doubts, cut: transaction?.last === sent[last] ? null : transaction };
}

/** Fails all commands of a transaction that have no answer yet, and those that are still to come. */
export function loseTransaction(transaction: Transaction, requests: readonly Request[]): void {
  transaction.phase = 'lost';
  for (const request of requests)
    if (request.placedIn === transaction && !request.isLocal)
      request.answerLocally(request.kind === 'discard' ? OK : LOST_MULTI);
}

/**
 * Answers the requests of a circuit that has closed, as far as a later one has an answer, because replies can't be
 * skipped. The others have changed nothing, so a client may send them again, unless `resends` is false.
 */
export function answerAtClose(requests: readonly Request[], resends: boolean): void {
  const last = resends
    ? requests.findLastIndex(({ isLocal, kind }) => isLocal && kind !== 'quit')
    : requests.length - 1;
  for (const request of requests.slice(0, last + 1)) if (!request.isLocal) request.answerLocally(NOT_REPEATED);
}
