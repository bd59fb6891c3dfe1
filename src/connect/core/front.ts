/** The interface between a circuit and its *front*, which is `connect` or the proxy. */
import type { Login } from '../wire/login.ts';
import type { Address } from '../wire/ports.ts';
import type { Words } from '../wire/values.ts';

/**
 * Why a circuit has left its upstream connection.
 *
 * - `stopping`: the node has announced its stop.
 * - `unwell`: the node is cut off from its cluster, or can't write.
 * - `better`: the node is well, but the circuit belongs at another, such as the lead.
 * - `gone`: the node has fallen silent.
 * - `broken`: the upstream connection has closed without a notice.
 */
export type MoveReason = 'stopping' | 'unwell' | 'better' | 'gone' | 'broken';

/** No function of a front is called from within `Circuit.write`. */
export interface Front {
  /**
   * Passes bytes to the program. The front may keep them.
   * @param hasMore true if further bytes follow at once
   */
  onReplies(bytes: Buffer, hasMore: boolean): void;
  /**
   * Called once, behind the last reply. The requests that still have no reply have changed nothing or are blocking
   * pops, unless `Circuit.isTorn` is true.
   * @param error a `NodeError` if a node has refused the circuit, or null if the program has ended it
   */
  onClose(error: Error | null): void;
  /** Called when an upstream connection has opened. The reason is null for the first. */
  onUpstream?(address: Address, reason: MoveReason | null): void;
  /** Called when an open upstream connection has ended. */
  onLoss?(): void;
  /** Called with the number of a lost upstream connection's requests that have ended in doubt. */
  onDoubts?(count: number): void;
  /** Called when all that the program has cached under `CLIENT TRACKING` is invalid. */
  onInvalidate?(): void;
  /** Called when a subscriber that may have missed messages is subscribed again. */
  onGap?(): void;
  /** Called when a subscription or the tracking has been given up. */
  onWarning?(error: Error): void;
  /** Called when the program may write again, after `Circuit.write` has returned false. */
  onDrain?(): void;
  /** Returns the login of the program's options. A circuit that has used it follows its changes. */
  login?(): Login | null;
}

/**
 * Changes one request and its reply. Within a transaction, `rewrite` gets the request's part of the reply to `EXEC`.
 */
export interface Masked {
  /** The request that is sent in its place. */
  readonly words?: Words;
  /** Gets the whole reply, also if that is an error, and returns the one for the program. */
  readonly rewrite?: (reply: Buffer) => Buffer;
}

export interface CircuitOptions {
  /** For how many ms the circuit goes on trying while no node answers. It tries each host once in any case. */
  readonly patienceMs: number;
  /** The circuit leaves a node that has been silent for this many ms, unless an observer says that it is busy. */
  readonly silenceMs: number;
  /** False if no request is sent again unless the node has said goodbye. */
  readonly resends: boolean;
  /** False if the circuit opens no sessions, so that a write without a reply is always in doubt. */
  readonly sessions: boolean;
  /**
   * What becomes of a subscriber that may have missed messages: it is closed, subscribes again, or loses its channels.
   */
  readonly afterGap: 'close' | 'resubscribe' | 'forget';
  /** A longer request ends the circuit. */
  readonly maxRequestBytes: number;
  /**
   * With more bytes of unanswered requests, the program must wait. A longer reply flows through before it is whole, and
   * a larger transaction is not carried over to another upstream connection.
   */
  readonly maxPendingBytes: number;
  /** Set for a program that the front does not trust (`admission.ts`). */
  readonly guard?: 'local' | 'remote';
  /**
   * True if the sockets show a certificate of the front. An upstream connection then gives up the user that a node
   * grants for it.
   */
  readonly showsCertificate?: boolean;
  /** The texts and SHA1s of scripts that only read. */
  readonly readOnlyScripts?: ReadonlySet<string>;
  /** For the first word of a request in lower case, the function that may change it. */
  readonly masks?: ReadonlyMap<string, (words: Words) => Masked | null>;
}
