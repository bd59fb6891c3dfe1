/**
 * An upstream connection's side of its *session*, in which the circuit and the node both count the requests. After a
 * loss, another node can tell what has become of each (`resolution.ts`). A session belongs to one login, and to what
 * its node covered then.
 */
import { NodeError, type Value } from '../wire/values.ts';

export const OPEN_SESSION = ['DYNAMO', 'SESSION'];

/** A time on the monotonic clock and on the wall clock, in ms. */
export interface Moment {
  readonly at: number;
  readonly wallAt: number;
}

/** Where a request stands in its session. It has had no effect before the moment, which is usually when it has left. */
export interface Sending extends Moment {
  /** The token, which is null until the node has given it, or if the node has refused. */
  readonly session: { token: string | null };
}

/** Returns true if the nodes can tell whether any blocking pop of this session has taken something. The token says that. */
export const coversPops = ({ token }: Sending['session']) => token?.split('.')[3] === '2';

export class UpstreamSession {
  /** The session that the next request belongs to. */
  current: Sending['session'] = { token: null };
  /** The number of requests that have been sent in it. */
  count = 0;
  /** True until the node has answered the request for a session. A write must wait, or nobody could ask for it. */
  isOpening = false;
  /**
   * What the node offered when it was last asked. It is null if that was not known, and undefined before a new login.
   */
  private offered: number | null | undefined;
  /** True if the node has had no session to give, which may change without a probe noticing. */
  private wasRefused = false;

  /** Returns true if a session should be asked for before the next request. */
  isDue(offered: number | null): boolean {
    if (this.isOpening || offered === this.offered || (offered === null && this.offered !== undefined)) return false;
    // The first report only confirms what the node has already granted.
    const isKnown = offered === 0 || (this.offered === null && this.current.token !== null);
    if (isKnown) this.offered = offered;
    return !isKnown;
  }

  /** Lets the next offer count as new if the last request was refused. Called after each round of probes. */
  onProbed(): void {
    if (this.wasRefused && !this.isOpening && this.offered !== undefined) this.offered = 0;
    this.wasRefused = false;
  }

  /** Notes that the request for a session leaves. */
  begin(offered: number | null): void {
    [this.current, this.count, this.isOpening, this.offered] = [{ token: null }, 0, true, offered];
  }

  onReply(reply: Value): void {
    this.isOpening = false;
    if (typeof reply === 'string') this.current.token = reply;
    this.wasRefused = reply instanceof NodeError && reply.message.startsWith('NOSESSION');
  }

  /** Notes that a command leaves which may change the user. The later requests are not covered by the present token. */
  onLogin(): void {
    this.offered = undefined;
  }
}
