/** Gives the errors of `connect` their `code`, which programs match. */
import { LOST_LINK } from './core/answers.ts';

/** The command may have run. */
export const IN_DOUBT = 'INDOUBT';
/** A lost connection has failed the command, which has changed nothing. */
export const ABORTED = 'ABORTED';

/** Matches the replies to a write that may have run. */
const DOUBTFUL = /^(INDOUBT |ERR the script or transaction may have written)/;
const FIRST_WORD = /^[A-Z][A-Z\d_]*(?= |$)/;

/** ioredis gives this text to a command whose connection has ended. */
const CLOSED = 'Connection is closed.';

export type Coded = Error & { code?: string };

export function codeOf({ message }: Error): string | undefined {
  return DOUBTFUL.test(message) ? IN_DOUBT : FIRST_WORD.exec(message)?.[0];
}

/** Returns true if a failure of a node has caused the error. */
export const isOfFailure = (code: unknown) => code === IN_DOUBT || code === ABORTED;

/** Returns the error that the program gets for one of ioredis. */
export function withCode(error: Coded): Coded {
  if (error.name !== 'ReplyError' || error.code !== undefined) return error;
  // Libraries know a lost connection by the text of ioredis. With another text, BullMQ would fail a job that is done.
  return Object.assign(error.message === LOST_LINK ? new Error(CLOSED) : error, { code: codeOf(error) });
}

export function doubtsError(count: number): Coded {
  const text = `${IN_DOUBT} the connection was lost before ${count} of its writes had a reply; they may have run`;
  return Object.assign(new Error(text), { code: IN_DOUBT });
}
