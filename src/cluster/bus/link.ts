/**
 * The interface through which the rest of the cluster uses the authenticated connection to one other node. A link loses
 * nothing while it is up. It delivers messages in order, except that a large message may be overtaken (`send`).
 */
import type { Hello } from './handshake.ts';

/** The longest time in ms for which a non-urgent message is held back, so that it can share a socket write. */
export const LINGER_MS = 2;

/**
 * How soon a message is written. Any message leaves with the next write to its link. A `prompt` message causes that
 * write at the end of the tick, and a `lingering` one after `LINGER_MS`. A `riding` message sets no timer, and waits at
 * most until the next periodic check (`hurry`).
 */
export type Haste = 'prompt' | 'lingering' | 'riding';

export interface Link {
  readonly nodeId: string;
  /** The protocol version that the two nodes agreed on in the handshake. */
  readonly version: number;
  /** The identity and addresses that the peer sent in the handshake. */
  readonly hello: Hello;
  /** The identity and addresses that this node sent in the handshake. */
  readonly own: Hello;
  /** The address of this node's end of the connection. */
  readonly local: string;
  /** The address that was dialled; for an accepted link, the one that the peer announces. */
  readonly address: string;
  /** True if a message other than routine upkeep (`isWork`) was sent since `watch-list` last cleared this flag. */
  hasCarriedWork: boolean;
  /** True if the link gets no heartbeats at the moment (`watch-list`), so its silence does not indicate a failure. */
  isResting: boolean;
  /** The memory that this node has for each queue of data for the peer, in bytes (`BusOptions.queueBytes`). */
  readonly queueBytes: number;
  /** True while the link's queue is full, so that the node should begin no new work. One large message is exempt. */
  readonly isCongested: boolean;
  /**
   * Queues one message, which is copied before this method returns and is sent at the end of the tick. A large message
   * is sent in parts, and messages of other lanes (`laneOf`) may overtake it. They may also overtake a message that has
   * to wait because the link is congested.
   *
   * Returns false if the link is down. A link that can't queue a message at all also returns false, and then closes. A
   * caller may therefore ignore the result: both nodes learn of every lost message as the loss of their link.
   * @param haste the default is `prompt`
   * @param later the number of the message's bytes that the very next calls add. If it is given, even as 0, only the
   *   first part of a large piece is copied, and the other bytes must stay unchanged until the peer has them
   */
  send(kind: number, buf: Buffer, start: number, end: number, haste?: Haste, later?: number): boolean;
  /**
   * Writes the queued messages to the socket now, if any of them is prompt. While the peer is slow to read, the write
   * is put off until the socket has drained.
   */
  flush(): void;
  /** Flushes the link as if all queued messages were prompt. */
  hurry(): void;
  /** Returns the number of bytes that are queued on the link or that the operating system has not accepted yet. */
  pending(): number;
  /** Returns the number of bytes that wait in the lane of this kind, behind a large message or for a congested link. */
  bytesInLane(kind: number): number;
  /** Returns true if some, but not all, parts of a large message of this kind have arrived from the peer. */
  isReceiving(kind: number): boolean;
  /** Closes the link at once. The listener's `onDown` is called before this method returns. */
  destroy(): void;
}
