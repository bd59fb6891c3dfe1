/**
 * The events that the cluster emits about links, peers, routes and time. They let the cluster notify the server without
 * depending on it. Listeners are called in the order in which they were added, so the cluster's own listeners run
 * before the server's.
 */
import type { ReplyError } from '../../base/errors.ts';
import type { Peer } from '../bus/peers.ts';

export class Listeners<T = void> {
  private readonly listeners: ((value: T) => void)[] = [];

  add(...listeners: ((value: T) => void)[]): void {
    this.listeners.push(...listeners);
  }

  emit(value: T): void {
    for (const listener of this.listeners) listener(value);
  }
}

export class ClusterEvents {
  readonly linkUp = new Listeners<Peer>();
  readonly linkDown = new Listeners<Peer>();
  /** Emitted when a peer's link is up or the peer responds again. The peer may have missed messages. */
  readonly peerBack = new Listeners<Peer>();
  /** Emitted when a peer's link is down, or the peer is no longer healthy and should not be waited for. */
  readonly peerLost = new Listeners<Peer>();
  /**
   * Emitted when a peer must be sent again what it accepts only from a member, such as flush floors, function libraries
   * and settings. It is emitted only while this node is a member.
   */
  readonly reminderDue = new Listeners<Peer>();
  /** Emitted when partitions may have another coordinator, or when waiting commands may be able to run. */
  readonly routesChanged = new Listeners();
  /** Emitted when this node can't expect to serve soon, with the error for the commands that wait for it. */
  readonly refusing = new Listeners<ReplyError>();
  /** Emitted every few ms for periodic checks, with the monotonic time. */
  readonly sweep = new Listeners<number>();
}

/** The server's tick, which is one turn of the event loop. Frames and replies are sent at its end. */
export interface Tick {
  /** True if the work at the end of this tick is scheduled or running, and has yet to flush the bus. */
  readonly willFlush: boolean;
  /** Schedules the work at the end of this tick, because something is waiting to be sent. */
  wake(): void;
  /** Sends the writes of the current tick now. */
  flush(): void;
}
