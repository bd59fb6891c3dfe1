/**
 * Holds a publisher's reply until the nodes of this site have put its messages into their subscribers' output. As on a
 * single Redis, nothing that a program does after the reply can then overtake a message. This file has both the
 * requesting and the acknowledging side.
 *
 * At the end of a tick, each node that was sent messages gets one request, which travels behind these messages and
 * lists the connections that have published. The node acknowledges the request when it has delivered what these
 * connections have sent so far. Only output waits for that, behind an `OutputGate`, so a pipeline keeps running.
 *
 * A node that misses `DELIVERY_MS` is *overdue*, and no reply waits for it until it has caught up. Perhaps only its link
 * is down, so the other peers are asked to pass this node's messages on to it (`message-relay.ts`). The replies wait
 * until these peers have done so. A publisher that moves to one of them then can't overtake its own messages.
 */

import type { Link } from '../../cluster/bus/link.ts';
import { ASK_DELIVERED, DELIVERED, sendMessage } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { OutputGate } from '../../connection/output-gate.ts';
import { type MessageOrder, publisherName, THIS_NODE } from './message-order.ts';
import type { MessageRelay } from './message-relay.ts';
import { NO_CONNECTION } from './subscribers.ts';

/** The longest time for which a reply waits for the delivery of its messages, in ms. */
export const DELIVERY_MS = 250;

interface Request {
  readonly id: number;
  /** When the first of the request's messages was sent, on the listening clock. */
  readonly at: number;
  readonly connections: Set<number>;
  readonly gate: OutputGate;
  /** The number of this node's last kept message before the request, once that has been sent. */
  upTo: number;
}

/** The requests to one node. They end with the link that carries them, which is null for this node. */
interface Destination {
  readonly link: Link | null;
  /** The request that the end of this tick sends, or null. */
  unsent: Request | null;
  /** The requests that have been sent and are not acknowledged, by id, oldest first. */
  readonly unacked: Map<number, Request>;
  isOverdue: boolean;
}

export interface DeliveryAcksDeps {
  cluster: Pick<Cluster, 'messages' | 'peers' | 'ring' | 'routes'>;
  order: Pick<MessageOrder, 'inTurn'>;
  relay: Pick<MessageRelay, 'own' | 'peers' | 'onCopied' | 'whenCaughtUp' | 'askToPassOn'>;
  monotonic: () => number;
  /** Holds the unsent output of the connection with this id. */
  hold: (connection: number, gate: OutputGate) => void;
  /** Schedules the server's end-of-tick work, which calls `sendRequests`. */
  wake: () => void;
}

export class DeliveryAcks {
  /** The key null stands for this node. */
  private readonly destinations = new Map<Peer | null, Destination>();
  private hasUnsent = false;
  private lastId = 0;
  /** The epoch of the routes for which the peers know whom to pass messages on to, or -1. */
  private toldEpoch = -1;
  private isSkipping = false;
  private readonly deps: DeliveryAcksDeps;

  constructor(deps: DeliveryAcksDeps) {
    this.deps = deps;
    deps.cluster.messages.on(ASK_DELIVERED, (peer, { id, connections }, link) =>
      this.onRequest(peer, link, id, connections),
    );
    deps.cluster.messages.on(DELIVERED, (peer, id) => this.onAck(peer, id));
  }

  /**
   * Holds a connection's output until a node has delivered the messages that the connection has published so far.
   * @param peer null for this node, where a message can wait for those of earlier writes
   */
  expect(peer: Peer | null, connection: number): void {
    const request = this.requestTo(peer);
    if (request === null || request.connections.has(connection)) return;
    request.connections.add(connection);
    this.deps.hold(connection, request.gate);
  }

  /** Returns the request that the end of this tick sends to a node, or null if nothing waits for that node. */
  private requestTo(peer: Peer | null): Request | null {
    if (peer !== null && !acknowledges(peer)) return null;
    const to = this.destinationOf(peer);
    if (to.isOverdue) return null;
    if (to.unsent === null) {
      to.unsent = { id: ++this.lastId, at: this.now(), connections: new Set(), gate: new OutputGate(), upTo: 0 };
      this.hasUnsent = true;
      this.deps.wake();
    }
    return to.unsent;
  }

  /** Returns the time in ms on the listening clock, which does not count this node's own stalls. */
  private now(): number {
    return this.deps.cluster.peers.listeningTime(this.deps.monotonic());
  }

  private destinationOf(peer: Peer | null): Destination {
    const link = peer?.link ?? null;
    const known = this.destinations.get(peer);
    if (known?.link === link) return known;
    const to: Destination = { link, unsent: null, unacked: new Map(), isOverdue: false };
    this.destinations.set(peer, to);
    if (known !== undefined) this.stopWaitingFor([known]);
    return to;
  }

  /** Sends the requests of this tick. */
  sendRequests(): void {
    if (!this.hasUnsent) return;
    this.hasUnsent = false;
    this.tellSkipped();
    for (const to of this.destinations.values()) {
      if (to.unsent === null) continue;
      const { id, connections } = to.unsent;
      to.unsent.upTo = this.deps.relay.own.latest;
      to.unacked.set(id, to.unsent);
      to.unsent = null;
      if (to.link === null) this.whenDelivered(THIS_NODE, [...connections], () => this.onAck(null, id));
      else sendMessage(to.link, ASK_DELIVERED, { id, connections });
    }
  }

  private onRequest(peer: Peer, link: Link, id: number, connections: number[]): void {
    this.deps.relay.whenCaughtUp(peer, () =>
      this.whenDelivered(peer.id, connections, () => sendMessage(link, DELIVERED, id)),
    );
  }

  private whenDelivered(node: string, connections: readonly number[], then: () => void): void {
    let missing = connections.length;
    const onOne = () => {
      if (--missing === 0) then();
    };
    for (const connection of connections) this.deps.order.inTurn(publisherName(node, connection), 0, onOne);
  }

  private onAck(peer: Peer | null, id: number): void {
    const to = this.destinations.get(peer);
    if (to === undefined) return;
    const request = to.unacked.get(id);
    request?.gate.open();
    if (request !== undefined && peer !== null) this.deps.relay.onCopied(request.upTo);
    to.unacked.delete(id);
    if (to.unacked.size > 0 || !to.isOverdue) return;
    to.isOverdue = false;
    this.toldEpoch = -1;
  }

  /** Ends the waits for nodes that are overdue, suspected or without their link. It is called every few ms. */
  sweep(): void {
    const failed: Destination[] = [];
    for (const [peer, to] of this.destinations) {
      if (peer !== null && peer.link !== to.link) {
        this.destinations.delete(peer);
        failed.push(to);
      } else if (to.unacked.size > 0 && !to.isOverdue) {
        const [oldest] = to.unacked.values();
        to.isOverdue = this.now() - oldest.at >= DELIVERY_MS || (peer !== null && !acknowledges(peer));
        if (to.isOverdue) failed.push(to);
      }
    }
    if (failed.length > 0) this.stopWaitingFor(failed);
    if (this.isSkipping) this.tellSkipped();
  }

  /** Lets the replies that wait for these nodes wait for a further request to the other peers instead. */
  private stopWaitingFor(failed: readonly Destination[]): void {
    this.toldEpoch = -1;
    const gates = failed
      .flatMap(({ unsent, unacked }) => [unsent ?? [], ...unacked.values()].flat())
      .map(({ gate }) => gate);
    if (gates.length === 0) return;
    const requests = this.deps.relay.peers().flatMap((peer) => this.requestTo(peer) ?? []);
    let missing = requests.length + 1;
    const onOne = () => {
      if (--missing === 0) for (const gate of gates) gate.open();
    };
    for (const { connections, gate } of requests) {
      connections.add(NO_CONNECTION);
      gate.whenOpen(onOne);
    }
    onOne();
  }

  /** Names to the peers the members that may run, but for which no reply waits. */
  private tellSkipped(): void {
    const { ring, peers, routes } = this.deps.cluster;
    if (this.toldEpoch === routes.epoch) return;
    this.toldEpoch = routes.epoch;
    const isSkipped = (peer: Peer) => !peer.isGone && (!acknowledges(peer) || !!this.destinations.get(peer)?.isOverdue);
    const skipped = ring.members.filter((id) => id !== peers.self && isSkipped(peers.get(id)));
    this.isSkipping = skipped.length > 0;
    this.deps.relay.askToPassOn(skipped);
  }
}

/** Returns true if a peer can be expected to acknowledge a request. */
function acknowledges({ link, state }: Peer): boolean {
  return link !== null && state === 'alive';
}
