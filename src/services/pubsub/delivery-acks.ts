/**
 * Holds a publisher's reply until the nodes of this site have put its messages into their subscribers' output. As on a
 * single Redis, nothing that a program does after the reply can then overtake a message. This file has both the
 * requesting and the acknowledging side.
 *
 * At the end of a tick, each node that was sent messages gets one request, which travels behind these messages and
 * lists the connections that have published. The node acknowledges the request when it has delivered what these
 * connections have sent so far. Only output waits for that, behind an `OutputGate`, so a pipeline keeps running.
 *
 * A node that misses `DELIVERY_MS` is *overdue*, and no reply waits for it until it has caught up.
 */
import type { Link } from '../../cluster/bus/link.ts';
import { ASK_DELIVERED, DELIVERED, sendMessage } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { MessageHandlers } from '../../cluster/events/message-handlers.ts';
import { OutputGate } from '../../connection/output-gate.ts';
import { type MessageOrder, publisherName, THIS_NODE } from './message-order.ts';
import type { MessageRelay } from './message-relay.ts';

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
  messages: Pick<MessageHandlers, 'on'>;
  order: Pick<MessageOrder, 'inTurn'>;
  relay: Pick<MessageRelay, 'own' | 'onCopied' | 'whenCaughtUp'>;
  /** Returns the time in ms on the listening clock, which does not count this node's own stalls. */
  now: () => number;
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
  private readonly deps: DeliveryAcksDeps;

  constructor(deps: DeliveryAcksDeps) {
    this.deps = deps;
    deps.messages.on(ASK_DELIVERED, (peer, { id, connections }, link) => this.onRequest(peer, link, id, connections));
    deps.messages.on(DELIVERED, (peer, id) => this.onAck(peer, id));
  }

  /**
   * Holds a connection's output until a node has delivered the messages that the connection has published so far.
   * @param peer null for this node, where a message can wait for those of earlier writes
   */
  expect(peer: Peer | null, connection: number): void {
    if (peer !== null && !acknowledges(peer)) return;
    const to = this.destinationOf(peer);
    if (to.isOverdue) return;
    if (to.unsent === null) {
      to.unsent = { id: ++this.lastId, at: this.deps.now(), connections: new Set(), gate: new OutputGate(), upTo: 0 };
      this.hasUnsent = true;
      this.deps.wake();
    }
    const { connections, gate } = to.unsent;
    if (connections.has(connection)) return;
    connections.add(connection);
    this.deps.hold(connection, gate);
  }

  private destinationOf(peer: Peer | null): Destination {
    const link = peer?.link ?? null;
    const known = this.destinations.get(peer);
    if (known?.link === link) return known;
    if (known !== undefined) openGates(known);
    const to: Destination = { link, unsent: null, unacked: new Map(), isOverdue: false };
    this.destinations.set(peer, to);
    return to;
  }

  /** Sends the requests of this tick. */
  sendRequests(): void {
    if (!this.hasUnsent) return;
    this.hasUnsent = false;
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
    if (to.unacked.size === 0) to.isOverdue = false;
  }

  /** Ends the waits for nodes that are overdue, suspected or without their link. It is called every few ms. */
  sweep(): void {
    for (const [peer, to] of this.destinations) {
      if (peer !== null && peer.link !== to.link) {
        openGates(to);
        this.destinations.delete(peer);
      } else if (to.unacked.size > 0 && !to.isOverdue) {
        const [oldest] = to.unacked.values();
        to.isOverdue = this.deps.now() - oldest.at >= DELIVERY_MS || (peer !== null && !acknowledges(peer));
        if (to.isOverdue) openGates(to);
      }
    }
  }
}

/** Returns true if a peer can be expected to acknowledge a request. */
function acknowledges({ link, state }: Peer): boolean {
  return link !== null && state === 'alive';
}

function openGates({ unsent, unacked }: Destination): void {
  unsent?.gate.open();
  for (const { gate } of unacked.values()) gate.open();
}
