/**
 * Keeps one promise about error codes: an error that clients repeat by themselves means that nothing was changed.
 *
 * go-redis, for example, sends a command again after any error with one of the codes in `REPEATED`, because Redis gives
 * them only before a write has run. Wherever such an error ends a command that has already changed something, the
 * client must get another code, or the write would count twice.
 *
 * An error's class says whether clients repeat it, and whether it is Gramme's own. Its code is read only where the
 * error exists as text, such as in a reply of another node.
 */
import { IN_DOUBT, OwnError, ReplyError, RetryableError } from './errors.ts';

/** Matches the start of an error that clients repeat, with or without the `-` of RESP. */
const REPEATED = /^(-?)(?:NOREPLICAS|TRYAGAIN|CLUSTERDOWN|LOADING|READONLY|MASTERDOWN|MOVED) /;

/** Returns true if a client may send a command again by itself after this error. */
export function isRepeated(error: string): boolean {
  return REPEATED.test(error);
}

/** Matches the other codes that Redis never gives in the middle of a script or transaction. */
const OWN_CODES = /^(?:OOM|MISCONF|IOERR|DATALOSS|CROSSSLOT|BADCONTEXT|TOOMANYSIBLINGS) /;

/** Returns an error of the class that the code calls for. The message has no leading `-`. */
export function errorFromText(message: string): ReplyError {
  if (isRepeated(message)) return new RetryableError(message);
  return OWN_CODES.test(message) ? new OwnError(message) : new ReplyError(message);
}

/**
 * Returns true if a command has failed for a reason of Gramme's own. Programs rely on Redis to finish a script or
 * transaction that has begun to write, so such an error undoes all of it.
 */
export function isOwnError(error: unknown): error is ReplyError {
  return error instanceof OwnError;
}

/**
 * Returns the error for a call that has failed in a script or transaction whose other writes are kept. The old code is
 * left out of the text, because some clients search the whole text for it.
 */
export function besideWrites(error: string): string {
  const [start, dash] = REPEATED.exec(error) ?? [];
  if (start === undefined) return error;
  const reason = error.slice(start.length);
  const message = `ERR the script or transaction may have written, but one of its commands failed: ${reason}`;
  return dash + message;
}

/** Returns the error for a command that runs in steps, of which some may have taken effect before this error. */
export function afterSomeSteps(error: string): string {
  const code = error.startsWith('NOREPLICAS') ? IN_DOUBT : 'ERR';
  return error.replace(REPEATED, `${code} `).replace('; nothing was changed', '');
}

/**
 * Returns an error as a client gets it. Sidekiq and Redisson repeat a command if `NOREPLICAS` stands anywhere in its
 * error, so the code of a write in doubt must not contain that word.
 */
export function forClients(error: string): string {
  return error.replaceAll(IN_DOUBT, 'INDOUBT');
}
