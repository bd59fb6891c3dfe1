/** The errors with which `connect` ends a command that a lost connection has affected. Programs match their `code`. */

/** The command may have run. */
export const IN_DOUBT = 'INDOUBT';
/** The command has changed nothing. */
export const ABORTED = 'ABORTED';

/** Matches the server's replies to a write that may have run, under either value of `in-doubt-code`. */
const DOUBTFUL_REPLY = /^((NOREPLICAS_)?INDOUBT |ERR the script or transaction may have written)/;

/** ioredis gives this text to a command whose connection has ended. */
export const CLOSED = 'Connection is closed.';

/** Libraries know a lost connection by the text of ioredis. With another text, BullMQ would fail a job that is done. */
export function inDoubt(): Error {
  return Object.assign(new Error(CLOSED), { code: IN_DOUBT });
}

export function aborted(why: string): Error {
  return Object.assign(new Error(`${ABORTED} ${why}`), { code: ABORTED });
}

/** Gives an error reply the code `INDOUBT` if its command may have run, and returns true in that case. */
export function markIfInDoubt(reply: Error): boolean {
  if (!DOUBTFUL_REPLY.test(reply.message)) return false;
  Object.assign(reply, { code: IN_DOUBT });
  return true;
}

/** Returns true if the server has sent this error, as opposed to a timeout or a lost connection. */
export function isReply(error: unknown): error is Error {
  return error instanceof Error && error.name === 'ReplyError';
}
