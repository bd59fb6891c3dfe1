/** Takes the messages that arrive for this node's subscribers, from any source, and delivers each in its turn. */

import type { ByteReader } from '../../base/bytes.ts';
import type { MessageName, Repeats } from '../../base/repeats.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Kind } from '../../connection/subscriptions.ts';
import { DELIVERY_MS } from './delivery-acks.ts';
import { readName } from './message-names.ts';
import { MessageOrder, publisherName, THIS_NODE } from './message-order.ts';
import type { Resumption } from './resumption.ts';
import { type Arrival, NO_CONNECTION, type Subscribers } from './subscribers.ts';

/**
 * The begin and end markers around the messages of an announced command (`message-order.ts`). A marker is published
 * like a message: its channel is the command's name, and its text lists the ids of the nodes that expect it.
 */
export const BEGIN = 3;
export const END = 4;
export type Boundary = typeof BEGIN | typeof END;

/** A message that has waited here for this many ms may have been confirmed without this node. */
const MAY_BE_CONFIRMED_MS = DELIVERY_MS / 2;

interface Deps {
  readonly nodeId: string;
  readonly subscribers: Subscribers;
  readonly resumption: Resumption;
  readonly repeats: Repeats;
  /** Returns the time on the clock of `Peers.commandTime`, in ms. */
  commandTime(): number;
}

export class Inbox {
  readonly order = new MessageOrder();
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
  }

  /** True if a message that arrives now may have any effect. */
  get isWanted(): boolean {
    return this.deps.subscribers.clientCount > 0 || this.order.isHolding;
  }

  /**
   * Notes the name of a message that is about to arrive. Returns true if this node has had that message before.
   *
   * A copy, and the first message of a session, may come from a publisher that has moved. Its earlier messages may still
   * wait here under its former connection, and the order of a publisher counts more than that of the writes.
   */
  isRepeat(name: MessageName, origin: string, number: number): boolean {
    const { repeats, commandTime } = this.deps;
    if (this.order.isHolding && (name.isCopy || !repeats.knows(name.session)))
      this.order.giveUp(name.isCopy ? Number.POSITIVE_INFINITY : commandTime() - MAY_BE_CONFIRMED_MS);
    return repeats.isRepeat(name, origin, number);
  }

  /**
   * Delivers a message or marker to this node's subscribers, in order.
   * @param except the id of a connection that does not get the message
   * @param at when the message was published, if it comes late
   */
  receive(kind: Kind | Boundary, arrival: Arrival, except = NO_CONNECTION, at = Number.POSITIVE_INFINITY): void {
    const { order } = this;
    if (kind !== BEGIN && kind !== END && !order.isHolding) {
      this.deps.subscribers.deliver(kind, arrival, except, at);
      return;
    }
    const { origin, connection, channel, message, name } = arrival;
    const publisher = publisherName(origin === this.deps.nodeId ? THIS_NODE : origin, connection);
    if (kind === BEGIN) order.begin(publisher, channel, this.deps.commandTime());
    else if (kind === END) order.inTurn(publisher, 0, () => order.end(channel));
    else {
      const release = name === undefined ? null : this.deps.resumption.holdBelow(arrival);
      order.inTurn(publisher, channel.length + message.length, () => {
        release?.();
        this.deps.subscribers.deliver(kind, arrival, except, at);
      });
    }
  }

  /** Handles PUBLISHED, which carries a marker or a message that is not kept. */
  onPublished(peer: Peer, r: ByteReader): void {
    const kind = r.u8() as Kind | Boundary;
    if (kind > END) return;
    const channel = r.str();
    const message = r.str();
    const connection = r.varint();
    const number = r.varint();
    // Only a message from another site has a name here.
    if (!r.done && this.isRepeat(readName(r)!, peer.id, number)) return;
    this.receive(kind, { origin: peer.id, number, connection, channel, message, name: undefined });
  }
}
