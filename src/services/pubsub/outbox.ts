/**
 * Publishes the messages of this node's clients and of the node itself, and holds each publisher's reply.
 *
 * A message of `PUBLISH` goes to all nodes of the site, which keep it for a while (`message-relay.ts`). Other messages,
 * and all messages for other sites, go only to the nodes with subscribers. A message is sent only after the publisher's
 * earlier writes are committed, so a subscriber can read a write that it is notified of.
 *
 * All messages of a connection are sent from the node that it is connected to, wherever its commands have run
 * (`server/forwarding/sender.ts`), so they arrive in order. A message's *id* is that node, and its number there.
 */
import { ByteWriter } from '../../base/bytes.ts';
import type { MessageName } from '../../base/repeats.ts';
import { PUBLISHED } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Published } from '../../cluster/consensus/protocol.ts';
import type { ReplyPlaceholder } from '../../connection/client.ts';
import { EVERYTHING, type Stamp } from '../../connection/stamp.ts';
import { CHANNEL, type Kind } from '../../connection/subscriptions.ts';
import { WINDOW_BYTES } from '../../sites/feed-sender.ts';
import type { Audience } from './audience.ts';
import type { DeliveryAcks } from './delivery-acks.ts';
import { BEGIN, type Boundary, END, type Inbox } from './inbox.ts';
import { writeMessage } from './message-forms.ts';
import { writeName } from './message-names.ts';
import { publisherName, THIS_NODE } from './message-order.ts';
import type { MessageRelay } from './message-relay.ts';
import { heardBy, type RemoteSubscribers } from './remote-subscribers.ts';
import type { Resumption } from './resumption.ts';
import type { SecondCopies } from './second-copies.ts';
import { type Arrival, NO_CONNECTION, NO_NUMBER } from './subscribers.ts';

/**
 * A message counts as this many bytes more when the links are flushed within a tick. A peer then delivers the first
 * short messages of a pipeline while this node publishes the rest.
 */
const MESSAGE_WEIGHT_BYTES = 128;

/** Who publishes a message. */
export interface Source {
  /** The id of the connection at this node. */
  readonly connection: number;
  /** The stamp of the command, if its connection has a session. */
  readonly stamp: Stamp | null;
  /** The name under which the message was first published, if it is published again. */
  readonly name?: MessageName | undefined;
  /** True if the connection has got its own copies already (`copiesFor`). */
  readonly skipsOwn?: boolean;
  /** The command's reply, if that can still be replaced by an error. */
  reply?: ReplyPlaceholder | null;
}
const THE_SERVER: Source = { connection: NO_CONNECTION, stamp: null };

interface Deps {
  readonly cluster: Pick<Cluster, 'self' | 'ring' | 'peers'> | null;
  readonly nodeId: string;
  readonly inbox: Inbox;
  readonly relay: MessageRelay;
  readonly resumption: Resumption;
  readonly audience: Audience;
  readonly remote: RemoteSubscribers;
  /** The linked nodes of other sites. */
  readonly sitePeers: ReadonlySet<Peer>;
  /** These two are null on a node without a cluster. */
  readonly deliveryAcks: DeliveryAcks | null;
  readonly secondCopies: SecondCopies | null;
}

export class Outbox {
  /** The number of the latest message that this node has published. */
  private lastNumber = 0;
  /**
   * The connection that has last begun to wait for a delivery in this tick, and its channel, which is null if it waits
   * for all peers. A pipeline thus looks at the peers only once.
   */
  private waitingConnection = NO_CONNECTION;
  private waitingChannel: string | null = null;
  private readonly w = ByteWriter.scratch(1024);
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
  }

  /** Publishes a message or marker of a command. */
  publish(kind: Kind | Boundary, channel: string, message: string, source: Source): void {
    if (kind === CHANNEL) this.broadcast(channel, message, source);
    else this.notify(kind, channel, message, source);
  }

  /** Publishes a message that a command of a local connection produced while it ran on another node. */
  publishFrom({ kind, channel, message }: Published, source: Source): void {
    if (kind <= END) this.publish(kind as Kind | Boundary, channel, message, source);
  }

  private broadcast(channel: string, message: string, source: Source): void {
    const { connection, stamp } = source;
    const { relay, cluster, nodeId, secondCopies } = this.deps;
    const session = stamp?.session ?? null;
    if (session?.hasUnseenFailure) return;
    const name =
      source.name ??
      (session && { session: session.name, sequence: stamp!.sequence, index: stamp!.published++, isCopy: false });
    const number = this.nextNumber();
    const isRepeat = name !== null && this.deps.inbox.isRepeat(name, nodeId, number);
    const hasPeers = cluster !== null && !cluster.ring.isSole(cluster.self);
    if (hasPeers || this.deps.resumption.isUsed) relay.append(number, connection, channel, message, name, isRepeat);
    else relay.pass(number);
    const isForHere = !isRepeat && this.deps.inbox.isWanted;
    const isForSites = this.deps.sitePeers.size > 0;
    if (isForHere || isForSites) {
      const arrival = { origin: nodeId, number, connection, channel, message, name };
      if (isForHere) this.receiveOwn(CHANNEL, arrival, source);
      if (isForSites) this.sendToSubscribers(CHANNEL, arrival);
    }
    const hasReply = hasPeers && connection !== NO_CONNECTION;
    if (hasReply && (session !== null || secondCopies!.isRequired || this.deps.audience.of(CHANNEL, channel) > 0)) {
      this.awaitDelivery(connection, session === null ? channel : null);
      secondCopies!.expect(number, connection, session?.coverage === EVERYTHING, source.reply ?? null);
    } else relay.confirmedUpTo = number;
  }

  /**
   * Holds a publisher's reply until the peers with subscribers have its message.
   * @param channel null for a session, which waits for all peers. Its client may move to another node, and its next
   *   message must not overtake this one anywhere.
   */
  private awaitDelivery(connection: number, channel: string | null): void {
    if (connection === this.waitingConnection && channel === this.waitingChannel) return;
    [this.waitingConnection, this.waitingChannel] = [connection, channel];
    const { relay, remote, deliveryAcks } = this.deps;
    for (const peer of relay.peers()) {
      const counts = remote.byPeer.get(peer);
      const isAwaited = channel === null || (counts !== undefined && heardBy(counts, CHANNEL, channel) > 0);
      deliveryAcks!.expect(peer, isAwaited ? connection : NO_CONNECTION);
    }
  }

  /** Lets the next message look at the peers again. Called at the end of a tick, and when their subscribers change. */
  forgetWaiting(): void {
    this.waitingConnection = NO_CONNECTION;
  }

  /** Publishes a marker, or a message that is not kept. */
  notify(kind: Kind | Boundary, channel: string, message: string, source = THE_SERVER): void {
    const isMarker = kind === BEGIN || kind === END;
    const number = isMarker ? NO_NUMBER : this.nextNumber();
    const arrival = {
      origin: this.deps.nodeId,
      number,
      connection: source.connection,
      channel,
      message,
      name: undefined,
    };
    if (!isMarker || message.includes(this.deps.cluster!.self)) this.receiveOwn(kind, arrival, source);
    this.sendToSubscribers(kind, arrival);
  }

  private nextNumber(): number {
    return (this.lastNumber = Math.max(this.lastNumber, this.deps.relay.own.latest) + 1);
  }

  private receiveOwn(kind: Kind | Boundary, arrival: Arrival, { connection, skipsOwn }: Source): void {
    this.deps.inbox.receive(kind, arrival, skipsOwn ? connection : NO_CONNECTION);
    const isAwaited = this.deps.inbox.order.isHolding && kind < BEGIN && connection !== NO_CONNECTION;
    if (isAwaited && this.deps.inbox.order.holds(publisherName(THIS_NODE, connection)))
      this.deps.deliveryAcks!.expect(null, connection);
  }

  /**
   * Sends a marker to the nodes that expect it, or a message to those with subscribers that do not get it in a batch.
   */
  private sendToSubscribers(kind: Kind | Boundary, { number, connection, channel, message, name }: Arrival): void {
    const isMarker = kind === BEGIN || kind === END;
    const acks = isMarker || connection === NO_CONNECTION ? null : this.deps.deliveryAcks;
    let w: ByteWriter | null = null;
    for (const [peer, counts] of this.deps.remote.byPeer) {
      // An unresponsive peer that still has a link is sent the message too, and receives it when it resumes.
      if (peer.link === null || (isMarker ? !message.includes(peer.id) : heardBy(counts, kind, channel) === 0))
        continue;
      const isOtherSite = this.deps.sitePeers.has(peer);
      if (isOtherSite ? WINDOW_BYTES.isExceededBy(peer.link.pending()) : name !== undefined) continue;
      if (w === null) {
        if (name === undefined) this.deps.relay.seal();
        w = this.w;
        w.reset();
        writeMessage(w, kind, channel, isMarker ? '' : message);
        w.varint(connection);
        w.varint(number);
        if (name) writeName(w, name);
      }
      peer.link.send(PUBLISHED, w.buf, 0, w.pos);
      if (!isOtherSite) acks?.expect(peer, connection);
    }
    if (w !== null) this.deps.cluster!.peers.countAndFlush(w.pos + MESSAGE_WEIGHT_BYTES);
  }

  /** Publishes a message to the subscribers of this node only. */
  publishLocally(channel: string, message: string): void {
    const origin = this.deps.nodeId;
    this.deps.inbox.receive(CHANNEL, {
      origin,
      number: NO_NUMBER,
      connection: NO_CONNECTION,
      channel,
      message,
      name: undefined,
    });
  }
}
