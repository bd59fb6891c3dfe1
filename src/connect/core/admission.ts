/**
 * Guards against programs that have not logged in. A node sees only the proxy, so its own guards do not apply.
 *
 * - A program may make its circuit hold only `MAX_STRANGER_BYTES` until a node has let it run a command.
 * - A program on another machine must log in first, and never as a default user without a password, as the protected
 *   mode of a node would demand.
 */

import type { Login } from '../wire/login.ts';
import { decode, ERROR, type Words } from '../wire/values.ts';
import { errorReply } from './answers.ts';
import type { CircuitOptions } from './front.ts';
import { Request } from './request.ts';
import { isRefusal, step } from './restore.ts';
import type { Step } from './upstream-connection.ts';

export const MAX_STRANGER_BYTES = 64 * 1024;

const NO_LOGIN = errorReply('NOAUTH Authentication required.');
const DENIED = errorReply(
  'DENIED The proxy serves a client on another machine only after a login, and the default user of the nodes has no password',
);

/** Returns the position of the user's name in a `HELLO`, or -1 if it does not log in. */
export function userAtInHello(words: Words): number {
  for (let at = 2; at < words.length; at += 2) if (words[at].toLowerCase() === 'auth') return at + 1;
  return -1;
}

/** Returns the user as whom a request logs in, or null if it is no login. */
function userOf(request: Request): string | null {
  if (request.name !== 'auth' && request.name !== 'hello') return null;
  const { words } = request;
  if (request.name === 'auth') return words.length > 2 ? words[1] : 'default';
  return words[userAtInHello(words)] ?? null;
}

export const isLogin = (request: Request) => userOf(request) !== null;

export class Admission {
  /** True once the program is known to have the right to run commands. */
  isAdmitted: boolean;
  /** True if the last command of the program was refused for want of a login. */
  isRefused = false;
  /** True if the node runs commands without a login, so that any password of the default user would do. */
  private isNodeOpen = false;
  /** The last `RESET` that has left, until it has its reply. */
  private reset: Request | null = null;
  private readonly guard: CircuitOptions['guard'];

  constructor(guard: CircuitOptions['guard']) {
    this.guard = guard;
    this.isAdmitted = guard === undefined;
  }

  /** Returns the hidden commands that a new upstream connection needs before any login. */
  steps(): Step[] {
    const note: Step['accepts'] = (reply) => {
      this.isNodeOpen = !isRefusal(reply, 'NOAUTH');
      return true;
    };
    return this.guard === 'remote' ? [step(['PING'], note)] : [];
  }

  /** Returns the answer to a request that must not reach a node, or null. */
  refusalOf(request: Request): Buffer | null {
    if (this.guard !== 'remote') return null;
    const user = userOf(request);
    if (user !== null) return user === 'default' && this.isNodeOpen ? DENIED : null;
    return this.isAdmitted ? null : this.isNodeOpen ? DENIED : NO_LOGIN;
  }

  /** Returns a hidden request whose reply shows whether the program may run commands. */
  question(): Request {
    return Request.hidden('ping', 'read', ['PING']);
  }

  /** Notes that a `RESET` leaves, which ends the login. */
  onReset(request: Request): void {
    if (this.guard === undefined) return;
    this.isAdmitted = false;
    this.reset = request;
  }

  /** @param login the circuit's login after this reply */
  onReply(request: Request, buf: Buffer, start: number, login: Login | null): void {
    const error = buf[start] === ERROR ? decode(buf, start) : null;
    // The replies before that of `RESET` still belong to the old login.
    if (this.reset !== null) this.reset = request === this.reset ? null : this.reset;
    else if (this.guard === 'remote') this.isAdmitted = login !== null;
    else this.isAdmitted ||= !request.isLocal && (error === null || isRefusal(error, 'NOPERM'));
    this.isRefused = !this.isAdmitted && (isRefusal(error, 'NOAUTH') || isRefusal(error, 'DENIED'));
  }
}
