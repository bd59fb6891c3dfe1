/**
 * What happens to a node's peers and routes, and who is told of it. The cluster knows its server only as listeners
 * here. They are called in the order in which they were added: the cluster's first, then the server's.
 */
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
  /** A peer's link is up, or it answers again: it may not have been told everything. */
  readonly peerBack = new Listeners<Peer>();
  /** A peer's link is gone, or nobody waits for the peer any longer. */
  readonly peerLost = new Listeners<Peer>();
  /** This node is a member, and a peer must be told again what only a member may say: floors, functions, settings. */
  readonly reminderDue = new Listeners<Peer>();
  /** Some partitions have another coordinator. */
  readonly routesChanged = new Listeners();
  /** This node has stood still again before it could serve, as on a machine that swaps. */
  readonly starved = new Listeners();
  /** Every few ms, with the monotonic time. */
  readonly sweep = new Listeners<number>();
}

/** The server's tick, at whose end frames and replies go out. */
export interface Tick {
  /** Something must be done at the end of this tick. */
  wake(): void;
  /** Sends what this tick has written so far. */
  flush(): void;
}
