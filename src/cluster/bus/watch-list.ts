/**
 * Chooses which peers get heartbeats. If all peers did, an idle node's traffic would grow with the size of its cluster.
 * A node therefore *watches*, that is, sends heartbeats to, only these peers:
 *
 * - Its *neighbours*, the two nearest healthy peers on each side in the order of node ids. In a cluster of up to five
 *   nodes, every peer is a neighbour.
 * - Peers to which it has recently sent work, or from which it awaits an RPC response.
 * - Peers that are not healthy.
 *
 * The other peers *rest*: they are assumed to be up, because their own neighbours watch them. A node that loses a
 * neighbour broadcasts a *roll call*, upon which every node sends one heartbeat to each of its peers. All nodes thus
 * notice a failure soon, and each still relies only on its own observations. Resting peers are also probed one at a
 * time in rotation, which detects a dead link that nothing else uses.
 */
import type { Link } from './link.ts';

const NEIGHBOURS_EACH_SIDE = 2;
/** The size of the largest cluster in which every node is a neighbour of every other node. */
export const SMALL_CLUSTER_NODES = 2 * NEIGHBOURS_EACH_SIDE + 1;
/**
 * How long a peer gets heartbeats after it was sent work, in ms. This is longer than an ordinary lease on keys lasts,
 * and longer than the gaps between the messages about a blocked client.
 */
export const WATCH_MS = 6000;
/** The interval at which one of the resting peers, which get no regular heartbeats, is probed, in ms. */
export const TURN_MS = 500;
/** The minimum time between two roll calls (heartbeats to all peers) at one node, in ms. */
const ROLL_CALL_MS = 1000;

/** The part of `Peer` that the watch list uses. */
interface Watchable {
  readonly id: string;
  readonly link: Link | null;
  readonly isHealthy: boolean;
  readonly lastPing: number;
  watchedUntil: number;
}

export class WatchList<Peer extends Watchable> {
  /** The peers that currently get heartbeats. */
  readonly watched = new Set<Peer>();
  neighbours: ReadonlySet<Peer> = new Set();
  private readonly self: string;
  private readonly peers: ReadonlyMap<string, Peer>;
  private readonly onRest: (peer: Peer, now: number) => void;
  private epoch = -1;
  private nextTurn = 0;
  private nextRollCall = 0;
  private isRollCallDue = false;

  constructor(self: string, peers: ReadonlyMap<string, Peer>, onRest: (peer: Peer, now: number) => void) {
    this.onRest = onRest;
    this.self = self;
    this.peers = peers;
  }

  /** Schedules one heartbeat to every resting peer, no sooner than `ROLL_CALL_MS` after the previous roll call. */
  callRoll(): void {
    this.isRollCallDue = true;
  }

  /** Adds the peer to the watched set, so that it gets heartbeats at least until the monotonic time `until`. */
  watch(peer: Peer, until: number): void {
    peer.watchedUntil = Math.max(peer.watchedUntil, until);
    this.watched.add(peer);
  }

  /**
   * Decides which peers get heartbeats until the next call. To keep the call cheap, resting peers are re-examined only
   * when the epoch has changed, in a roll call, and every `TURN_MS`.
   * @param epoch a counter that changes whenever the health of any peer changes
   * @param awaited the ids of the peers that have an unanswered heartbeat
   */
  update(now: number, epoch: number, awaited: { has(id: string): boolean }): void {
    const hasChanged = epoch !== this.epoch;
    const isTurn = now >= this.nextTurn;
    const asksAll = this.isRollCallDue && now >= this.nextRollCall;
    this.epoch = epoch;
    if (hasChanged) this.findNeighbours();
    if (isTurn) this.nextTurn = now + TURN_MS;
    if (asksAll) {
      this.isRollCallDue = false;
      this.nextRollCall = now + ROLL_CALL_MS;
    }
    let next: Peer | null = null;
    for (const peer of hasChanged || isTurn || asksAll ? this.peers.values() : this.watched) {
      const { link } = peer;
      if (link?.hasCarriedWork) {
        link.hasCarriedWork = false;
        this.watch(peer, now + WATCH_MS);
      }
      const isNeeded = asksAll || now < peer.watchedUntil || awaited.has(peer.id) || this.neighbours.has(peer);
      const rests = !isNeeded && peer.isHealthy;
      this.setResting(peer, rests);
      if (!rests) continue;
      this.onRest(peer, now);
      if (next === null || peer.lastPing < next.lastPing) next = peer;
    }
    if (isTurn && next !== null) this.setResting(next, false);
  }

  private setResting(peer: Peer, rests: boolean): void {
    if (peer.link !== null) peer.link.isResting = rests;
    if (rests) this.watched.delete(peer);
    else this.watched.add(peer);
  }

  private findNeighbours(): void {
    const healthy = [...this.peers.values()].filter((x) => x.isHealthy).sort((a, b) => (a.id < b.id ? -1 : 1));
    const around = [...healthy.filter((x) => x.id > this.self), ...healthy.filter((x) => x.id < this.self)];
    this.neighbours = new Set([...around.slice(0, NEIGHBOURS_EACH_SIDE), ...around.slice(-NEIGHBOURS_EACH_SIDE)]);
  }
}
