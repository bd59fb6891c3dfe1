/**
 * Which peers get heartbeats. If all did, an idle node's traffic would grow with its cluster. So a node watches:
 *
 * - its *neighbours*, the next healthy peers on both sides in the order of ids. Up to five nodes that is everybody;
 * - peers that it has sent any work lately, or has a question open with;
 * - peers that are not healthy.
 *
 * The others *rest*: they are taken to be there, since their own neighbours watch them. A node that loses a
 * neighbour announces a *roll call*, in which every node asks each of its peers once. So all soon miss whoever has gone,
 * and each still goes by its own opinion. Resting peers are also asked in turn, which finds an unused link that is dead.
 */
import type { Peer } from './peers.ts';

/** Neighbours on each side. */
const NEIGHBOURS_EACH_SIDE = 2;
/** Most nodes of a cluster in which all are neighbours. */
export const SMALL_CLUSTER_NODES = 2 * NEIGHBOURS_EACH_SIDE + 1;
/** A peer is watched for this long after it was sent work, in ms: longer than a lend, or than a waiter is silent. */
export const WATCH_MS = 6000;
/** The next resting peer has its turn after this long, in ms. */
export const TURN_MS = 500;
/** Shortest time between two roll calls at one node, in ms. */
const ROLL_CALL_MS = 1000;

export class WatchList {
  /** The peers that do not rest. */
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

  /** All resting peers are asked, as soon as the last roll call is long enough ago. */
  callRoll(): void {
    this.isRollCallDue = true;
  }

  /** The peer is looked at in the next update, and does not rest before this time. */
  watch(peer: Peer, until: number): void {
    peer.watchedUntil = Math.max(peer.watchedUntil, until);
    this.watched.add(peer);
  }

  /**
   * Decides which peers rest until the next call. Those that do are seldom looked at.
   * @param epoch changes when a peer's health does
   * @param awaited peers whose heartbeats are not answered yet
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
