/**
 * Cluster-wide pub/sub: tracks the subscriptions on this node and on other nodes, and routes messages to them.
 *
 * A message of `PUBLISH` goes to all nodes of the site, which keep it for a while (`message-relay.ts`). Other messages,
 * and all messages for other sites, go only to the nodes with subscribers. Every node knows how many subscribers each
 * other node has for each channel and pattern, so `PUBLISH` knows their number. Its reply waits for the delivery
 * (`delivery-acks.ts`). A message is sent only after the publisher's earlier writes are committed, so a subscriber can
 * read a write that it is notified of.
 *
 * A subscription begins at once at its own node. Its confirmation waits until the other nodes know of it
 * (`count-exchange.ts`).
 *
 * All messages of a connection are sent from the node that it is connected to, wherever its commands have run
 * (`server/forwarding/sender.ts`), so they arrive in order. Messages of commands that wrote the same key are ordered at
 * the receiving node (`message-order.ts`).
 *
 * A message's *id* is the node that has published it, and its number there. A subscriber that moves to another node
 * listens at both for a moment, and recognizes the second copy of a message by that id (`CLIENT CAPA message-ids`). One
 * that has lost its node gets what it has missed (`resumption.ts`).
 */

import { ByteReader, ByteWriter } from '../../base/bytes.ts';
import { globMatch } from '../../base/glob.ts';
import { sumOf } from '../../base/lists.ts';
import { PUBLISHED } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Published } from '../../cluster/consensus/protocol.ts';
import type { Config } from '../../config/config.ts';
import type { Client } from '../../connection/client.ts';
import type { ConnectionMemory } from '../../connection/connection-memory.ts';
import type { OutputGate } from '../../connection/output-gate.ts';
import { isTooSlow } from '../../connection/output-limit.ts';
import { EVERYTHING, type Stamp } from '../../connection/stamp.ts';
import {
  CHANNEL,
  KINDS,
  type Kind,
  PATTERN,
  PROGRAM_WRITES,
  SHARD,
  Subscriptions,
} from '../../connection/subscriptions.ts';
import type { Log } from '../../ports/log.ts';
import { WINDOW_BYTES } from '../../sites/feed-sender.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import { Announcer } from './announcer.ts';
import type { Relayed } from './batch-reader.ts';
import { CountExchange } from './count-exchange.ts';
import { DELIVERY_MS, DeliveryAcks } from './delivery-acks.ts';
import { KeptMessages } from './kept-messages.ts';
import { idPush, Message, writeMessage } from './message-forms.ts';
import { MessageOrder, publisherName, THIS_NODE } from './message-order.ts';
import { MessageRelay } from './message-relay.ts';
import { ProgramWrites, type ProgramWritesDeps } from './program-writes.ts';
import { type Counts, RemoteSubscribers } from './remote-subscribers.ts';
import { type MessageName, Repeats, readName, writeName } from './repeats.ts';
import { type Coverage, Resumption } from './resumption.ts';
import { SESSION_COPY_MS, SecondCopies } from './second-copies.ts';

type ClusterView = Pick<
  Cluster,
  | 'messages'
  | 'status'
  | 'peers'
  | 'rpc'
  | 'ring'
  | 'self'
  | 'leases'
  | 'deadLinks'
  | 'startupGate'
  | 'sleep'
  | 'otherSites'
>;

/**
 * The begin and end markers around the messages of an announced command (`message-order.ts`). A marker is published
 * like a message: its channel is the command's name, and its text lists the ids of the nodes that expect it.
 */
export const BEGIN = 3;
export const END = 4;
export type Boundary = typeof BEGIN | typeof END;
/** In place of a connection's id, for what a node publishes itself. */
export const NO_CONNECTION = 0;

/** In place of a message's number, for a message that only this node delivers. */
const NO_NUMBER = 0;
/**
 * A process numbers its messages from its start time in ms, multiplied by this factor. No node publishes that many
 * messages in each ms, so the numbers rise across restarts.
 */
const NUMBERS_PER_MS = 1000;

/**
 * A message counts as this many bytes more when the links are flushed within a tick. A peer then delivers the first
 * short messages of a pipeline while this node publishes the rest.
 */
const MESSAGE_WEIGHT_BYTES = 128;

/** The memory that a subscription takes beside its name, in bytes. */
const SUBSCRIPTION_BYTES = 150;
const bytesOf = (name: string) => SUBSCRIPTION_BYTES + name.length;

/** The subscribers of one name. Most names have a single subscriber, for which a set would triple the memory. */
type Subscribers = Client | Set<Client>;
const countOf = (all?: Subscribers) => (all instanceof Set ? all.size : Number(all !== undefined));
const eachOf = (all?: Subscribers): Iterable<Client> => (all instanceof Set ? all : all === undefined ? [] : [all]);

const wordFor = (kind: Kind) => (kind === SHARD ? 'smessage' : 'message');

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
}
const THE_SERVER: Source = { connection: NO_CONNECTION, stamp: null };

/** A message or marker on its way to this node's subscribers. */
interface Arrival extends Omit<Relayed, 'name'> {
  /** Undefined for a message that is not kept. */
  readonly name: MessageName | null | undefined;
}

/** The beginnings of the channels whose messages are not kept: keyspace events, and the invalidations of caches. */
const [EVENTS, INVALIDATIONS] = ['__key', '__redis__:invalidate'];

export interface ChannelsDeps extends ProgramWritesDeps {
  cluster: ClusterView | null;
  sites: SiteLinks | null;
  nodeId: string;
  /** The wall-clock time at which the server started, in ms. */
  startedMs: number;
  config: Config;
  memory: ConnectionMemory;
  log: Log;
  now: () => number;
  monotonic: () => number;
  give: (client: Client, bytes: Buffer) => void;
  /** Holds the unsent output of the connection with this id, if it is still open. */
  hold: (connection: number, gate: OutputGate) => void;
  close: (client: Client) => void;
}

export class Channels {
  readonly resumption: Resumption;
  /** This and the next field are null on a node without peers. */
  readonly announcer: Announcer | null;
  private readonly deliveryAcks: DeliveryAcks | null;
  /** The waits of connections without a session, and of those with one. */
  private readonly secondCopies: readonly SecondCopies[];
  private readonly relay: MessageRelay;
  private readonly repeats: Repeats;
  /** The number of this node's clients that have a subscription. */
  clientCount = 0;
  /** The number of the latest message that this node has published. */
  private lastNumber: number;
  /** The connection with a session that has published last in this tick, and so waits for all peers already. */
  private lastOfSession = NO_CONNECTION;
  private readonly order = new MessageOrder();
  private readonly localSubscribers = KINDS.map(() => new Map<string, Subscribers>());
  /** The subscribers at `sentinel-port`. They hear no published message, and no other node knows of them. */
  private readonly sentinelListeners = new Set<Client>();
  private readonly remote: RemoteSubscribers;
  private readonly countExchange: CountExchange;
  private readonly programWrites: ProgramWrites;
  private readonly w = ByteWriter.scratch(1024);
  private readonly cluster: ClusterView | null;
  /** The linked nodes of other sites. */
  private readonly sitePeers = new Set<Peer>();
  private readonly deps: ChannelsDeps;

  constructor(deps: ChannelsDeps) {
    const { cluster, sites } = deps;
    this.deps = deps;
    this.cluster = cluster;
    this.lastNumber = Math.floor(deps.startedMs) * NUMBERS_PER_MS;
    this.remote = new RemoteSubscribers((kind, name) => this.localSubscribers[kind].has(name), deps.memory);
    this.programWrites = new ProgramWrites(this, deps);
    this.countExchange = new CountExchange({
      ...{ cluster, sites, sitePeers: this.sitePeers, remote: this.remote, timers: deps.timers },
      monotonic: deps.monotonic,
      namesHere: (kind) => this.localSubscribers[kind].keys(),
      countHere: (kind, name) => countOf(this.localSubscribers[kind].get(name)),
      onRemoteChange: () => this.programWrites.updateListening(),
    });
    this.announcer = cluster && new Announcer(cluster, this.order, () => this.commandTime);
    const kept = new KeptMessages(deps.memory.budget);
    const repeats = (this.repeats = new Repeats(deps.memory.budget));
    const relay = (this.relay = new MessageRelay({
      ...{ cluster, kept, repeats, self: deps.nodeId, firstNumber: this.lastNumber },
      monotonic: deps.monotonic,
      wake: deps.wake,
      hasSubscribers: () => this.clientCount > 0,
      hasRemoteSubscribers: () => this.remote.byPeer.values().some((counts) => counts.some(({ size }) => size > 0)),
      deliver: (message, at) => this.receive(CHANNEL, message, NO_CONNECTION, at),
      onGap: () => this.resumption.onGap(),
      onCopied: (number) => {
        for (const waits of this.secondCopies) waits.onCopied(number);
      },
    }));
    const { give, monotonic } = deps;
    this.resumption = new Resumption({ kept, relay, give, monotonic });
    const now = () => cluster!.peers.listeningTime(deps.monotonic());
    const { hold, wake } = deps;
    this.deliveryAcks =
      cluster && new DeliveryAcks({ messages: cluster.messages, order: this.order, relay, now, hold, wake });
    this.secondCopies = [DELIVERY_MS, SESSION_COPY_MS].map((ms) => new SecondCopies(ms, hold, now));
    if (cluster !== null) this.listenTo(cluster);
    if (sites !== null) this.listenToSites(sites);
  }

  // ------------------------------------------------------------------ subscribing

  /** Throws `-OOM` if the client may not subscribe to these names too. */
  mustFit(client: Client, kind: Kind, names: readonly string[]): void {
    this.countExchange.forgetAbsentPeers();
    let bytes = 0;
    for (const name of names) if (!client.subscriptions?.names[kind].has(name)) bytes += bytesOf(name);
    this.deps.memory.mustFit(client, bytes);
  }

  /**
   * Subscribes a client. Returns a gate that opens when all reachable nodes know of the subscription, or null if
   * there is nothing to wait for.
   */
  subscribe(client: Client, kind: Kind, name: string): OutputGate | null {
    if (client.subscriptions === null) this.clientCount++;
    client.subscriptions ??= new Subscriptions();
    const { names } = client.subscriptions;
    if (names[kind].has(name)) return null;
    names[kind].set(name, this.deps.monotonic());
    this.deps.memory.add(client, bytesOf(name));
    if (client.isSentinel) {
      this.sentinelListeners.add(client);
      return null;
    }
    const clients = this.localSubscribers[kind].get(name);
    if (clients === undefined) {
      this.localSubscribers[kind].set(name, client);
      this.remote.onChangeHere(kind, name);
    } else this.localSubscribers[kind].set(name, (clients instanceof Set ? clients : new Set([clients])).add(client));
    if (name === PROGRAM_WRITES) this.programWrites.updateListening();
    return this.countExchange.announce(kind, name);
  }

  unsubscribe(client: Client, kind: Kind, name: string): void {
    const { subscriptions } = client;
    if (!subscriptions?.names[kind].delete(name)) return;
    this.deps.memory.add(client, -bytesOf(name));
    if (subscriptions.isEmpty) {
      client.subscriptions = null;
      this.sentinelListeners.delete(client);
      this.resumption.forget(client);
      this.clientCount--;
    }
    if (client.isSentinel) return;
    const clients = this.localSubscribers[kind].get(name)!;
    if (clients instanceof Set && clients.size > 1) clients.delete(client);
    else {
      this.localSubscribers[kind].delete(name);
      this.remote.onChangeHere(kind, name);
    }
    this.countExchange.announce(kind, name);
  }

  /** Ends the sharded subscriptions of the channels that pass a test, and tells their clients. */
  endShardSubscriptions(isLost: (channel: string) => boolean): void {
    for (const [channel, clients] of this.localSubscribers[SHARD])
      for (const client of isLost(channel) && channel !== PROGRAM_WRITES ? [...eachOf(clients)] : []) {
        this.unsubscribe(client, SHARD, channel);
        const left = client.subscriptions?.names[SHARD].size ?? 0;
        this.deps.give(client, new Message(['sunsubscribe', channel], left).for(client));
      }
  }

  /** Removes all subscriptions of a client, for example when it disconnects. */
  unsubscribeAll(client: Client): void {
    for (const kind of KINDS)
      for (const name of client.subscriptions?.names[kind].keys() ?? []) this.unsubscribe(client, kind, name);
  }

  /**
   * Gives a subscriber the kept messages beyond its position at an earlier node.
   * @param reply is called before the first of them, and says whether the subscriber may have missed others
   */
  resume(client: Client, position: string, reply: (coverage: Coverage) => void): void {
    const { messages, coverage } = this.resumption.beyond(position);
    if (client.subscriptions === null || client.isSentinel) {
      reply('GAP');
      return;
    }
    const { names } = client.subscriptions;
    reply(this.hearsOnlyKept(client.subscriptions) ? coverage : 'GAP');
    // A message may also reach this node later, although it was published before the subscriber came here.
    for (const ofKind of names) for (const name of ofKind.keys()) ofKind.set(name, Number.NEGATIVE_INFINITY);
    for (const arrival of messages) {
      const { channel, message } = arrival;
      if (names[CHANNEL].has(channel)) this.give(client, CHANNEL, ['message', channel, message], arrival);
      for (const pattern of names[PATTERN].keys())
        if (globMatch(pattern, channel)) this.give(client, PATTERN, ['pmessage', pattern, channel, message], arrival);
    }
    if (client.wantsResume) this.resumption.follow(client);
  }

  /** Returns true if each message for these subscriptions is one that all nodes keep. */
  private hearsOnlyKept({ names }: Subscriptions): boolean {
    if (names[SHARD].size > 0 || names[CHANNEL].has(INVALIDATIONS) || this.cluster?.otherSites.mayExist) return false;
    if (this.deps.config.get('notify-keyspace-events') === '') return true;
    const mayBeEvents = (pattern: string) => {
      const literal = /^[^*?[\\]*/.exec(pattern)![0];
      return literal.startsWith(EVENTS) || EVENTS.startsWith(literal);
    };
    return !names[CHANNEL].keys().some((name) => name.startsWith(EVENTS)) && !names[PATTERN].keys().some(mayBeEvents);
  }

  // ------------------------------------------------------------------ publishing

  /** How many clients would receive a message. */
  audience(kind: Kind, channel: string): number {
    let n = this.clientCount === 0 ? 0 : this.countHere(kind, channel);
    if (this.remote.sums[kind].size === 0 && this.remote.sums[PATTERN].size === 0) return n;
    // A third node passes the kept messages on where only the link is down.
    for (const [peer, counts] of this.remote.byPeer)
      if (peer.link !== null || (kind === CHANNEL && this.cluster!.deadLinks.relayTo(peer.id) !== undefined))
        n += heardBy(counts, kind, channel);
    return n;
  }

  /** Adds to `ids` the nodes of this site that have subscribers for the channel. */
  addListeners(kind: Kind, channel: string, ids: Set<string>): void {
    if (this.cluster === null || this.cluster.status.isAlone) return;
    if (this.countHere(kind, channel) > 0) ids.add(this.cluster.self);
    for (const [peer, counts] of this.remote.byPeer)
      if (peer.link !== null && !this.sitePeers.has(peer) && heardBy(counts, kind, channel) > 0) ids.add(peer.id);
  }

  /** Publishes a message or marker of a command. */
  publish(kind: Kind | Boundary, channel: string, message: string, source: Source): void {
    if (kind === CHANNEL) this.broadcast(channel, message, source);
    else this.notify(kind, channel, message, source);
  }

  private broadcast(channel: string, message: string, source: Source): void {
    const { connection, stamp } = source;
    const { relay, cluster } = this;
    const session = stamp?.session ?? null;
    const name =
      source.name ??
      (session && { session: session.name, sequence: stamp!.sequence, index: stamp!.published++, isCopy: false });
    const isRepeat = name !== null && this.repeats.isRepeat(name);
    const number = this.nextNumber();
    const hasPeers = cluster !== null && !cluster.ring.isSole(cluster.self);
    if (hasPeers || this.resumption.isUsed) relay.append(number, connection, channel, message, name, isRepeat);
    else relay.pass(number);
    if (session?.coverage !== EVERYTHING || this.secondCopies[1].isAlone) relay.finalUpTo = number;
    const isForHere = !isRepeat && (this.clientCount > 0 || this.order.isHolding);
    const isForSites = this.sitePeers.size > 0;
    if (isForHere || isForSites) {
      const arrival = { origin: this.deps.nodeId, number, connection, channel, message, name };
      if (isForHere) this.receiveOwn(CHANNEL, arrival, source);
      if (isForSites) this.sendToSubscribers(CHANNEL, arrival);
    }
    if (!hasPeers || connection === NO_CONNECTION) return;
    if (session === null && this.audience(CHANNEL, channel) === 0) return;
    if (session === null || connection !== this.lastOfSession)
      this.awaitDelivery(channel, connection, session !== null);
    if (session?.coverage === EVERYTHING) this.secondCopies[1].expect(connection, number);
    else if (relay.peers().some(({ isHealthy }) => isHealthy)) this.secondCopies[0].expect(connection, number);
  }

  /** Holds a publisher's reply until the peers with subscribers, or for a session all peers, have its message. */
  private awaitDelivery(channel: string, connection: number, hasSession: boolean): void {
    if (hasSession) this.lastOfSession = connection;
    for (const peer of this.relay.peers()) {
      // A session's client may move to another node, and its next message must not overtake this one anywhere.
      const counts = this.remote.byPeer.get(peer);
      const isAwaited = hasSession || (counts !== undefined && heardBy(counts, CHANNEL, channel) > 0);
      this.deliveryAcks!.expect(peer, isAwaited ? connection : NO_CONNECTION);
    }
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
    if (!isMarker || message.includes(this.cluster!.self)) this.receiveOwn(kind, arrival, source);
    this.sendToSubscribers(kind, arrival);
  }

  private nextNumber(): number {
    return (this.lastNumber = Math.max(this.lastNumber, this.relay.own.latest) + 1);
  }

  private receiveOwn(kind: Kind | Boundary, arrival: Arrival, { connection, skipsOwn }: Source): void {
    this.receive(kind, arrival, skipsOwn ? connection : NO_CONNECTION);
    const isAwaited = this.order.isHolding && kind < BEGIN && connection !== NO_CONNECTION;
    if (isAwaited && this.order.holds(publisherName(THIS_NODE, connection)))
      this.deliveryAcks!.expect(null, connection);
  }

  /**
   * Sends a marker to the nodes that expect it, or a message to those with subscribers that do not get it in a batch.
   */
  private sendToSubscribers(kind: Kind | Boundary, { number, connection, channel, message, name }: Arrival): void {
    const isMarker = kind === BEGIN || kind === END;
    const acks = isMarker || connection === NO_CONNECTION ? null : this.deliveryAcks;
    let w: ByteWriter | null = null;
    for (const [peer, counts] of this.remote.byPeer) {
      // An unresponsive peer that still has a link is sent the message too, and receives it when it resumes.
      if (peer.link === null || (isMarker ? !message.includes(peer.id) : heardBy(counts, kind, channel) === 0))
        continue;
      const isOtherSite = this.sitePeers.has(peer);
      if (isOtherSite ? WINDOW_BYTES.isExceededBy(peer.link.pending()) : name !== undefined) continue;
      if (w === null) {
        if (name === undefined) this.relay.seal();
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
    if (w !== null) this.cluster!.peers.countAndFlush(w.pos + MESSAGE_WEIGHT_BYTES);
  }

  /** Publishes a message to the subscribers of this node only. */
  publishLocally(channel: string, message: string): void {
    const origin = this.deps.nodeId;
    this.receive(CHANNEL, { origin, number: NO_NUMBER, connection: NO_CONNECTION, channel, message, name: undefined });
  }

  /**
   * Delivers a message or marker to this node's subscribers, in order.
   * @param except the id of a connection that does not get the message
   * @param at when the message was published, if it comes late
   */
  private receive(
    kind: Kind | Boundary,
    arrival: Arrival,
    except = NO_CONNECTION,
    at = Number.POSITIVE_INFINITY,
  ): void {
    const { order } = this;
    if (kind !== BEGIN && kind !== END && !order.isHolding) {
      this.deliver(kind, arrival, except, at);
      return;
    }
    const { origin, connection, channel, message, name } = arrival;
    const publisher = publisherName(origin === this.deps.nodeId ? THIS_NODE : origin, connection);
    if (kind === BEGIN) order.begin(publisher, channel, this.commandTime);
    else if (kind === END) order.inTurn(publisher, 0, () => order.end(channel));
    else {
      const release = name === undefined ? null : this.resumption.holdBelow(arrival);
      order.inTurn(publisher, channel.length + message.length, () => {
        release?.();
        this.deliver(kind, arrival, except, at);
      });
    }
  }

  private get commandTime(): number {
    return this.cluster!.peers.commandTime(this.deps.monotonic());
  }

  /** Called every few ms in a cluster. */
  sweep(): void {
    this.order.sweep(this.commandTime);
    this.deliveryAcks!.sweep();
    for (const waits of this.secondCopies) waits.sweep();
    this.relay.sweep(this.deps.monotonic());
  }

  /** Called at the end of each tick in a cluster, before the links are flushed. */
  onTickOver(): void {
    this.relay.seal();
    this.lastOfSession = NO_CONNECTION;
    for (const waits of this.secondCopies) waits.onTickOver();
    this.deliveryAcks!.sendRequests();
  }

  cron(): void {
    const now = this.deps.monotonic();
    this.relay.expire(now);
    this.repeats.sweep(now);
    this.resumption.cron(now);
  }

  /** Returns the messages that a client's present subscriptions give it for one `PUBLISH`. */
  copiesFor(client: Client, kind: Kind, channel: string, message: string): Buffer[] {
    const names = client.subscriptions?.names;
    if (names === undefined) return [];
    const copies = names[kind].has(channel) ? [new Message([wordFor(kind), channel, message])] : [];
    if (kind === CHANNEL)
      for (const pattern of names[PATTERN].keys())
        if (globMatch(pattern, channel)) copies.push(new Message(['pmessage', pattern, channel, message]));
    return copies.map((copy) => copy.for(client));
  }

  private deliver(kind: Kind, arrival: Arrival, except: number, at: number): void {
    const { channel, message } = arrival;
    const clients = this.localSubscribers[kind].get(channel);
    if (clients !== undefined) this.give(clients, kind, [wordFor(kind), channel, message], arrival, except, at);
    if (kind === SHARD) return;
    for (const [pattern, clients] of this.localSubscribers[PATTERN]) {
      if (globMatch(pattern, channel))
        this.give(clients, PATTERN, ['pmessage', pattern, channel, message], arrival, except, at);
    }
  }

  /** Returns a channel's subscribers at `sentinel-port`, including those with a matching pattern. */
  sentinelAudience(channel: string): Client[] {
    return [...this.sentinelListeners].filter((x) => this.copiesFor(x, CHANNEL, channel, '').length > 0);
  }

  /** Gives a message of the server's own to the subscribers at `sentinel-port`. Each may get another text. */
  tellAtSentinelPort(channel: string, textFor: (client: Client) => string): void {
    for (const client of this.sentinelAudience(channel)) {
      const { names } = client.subscriptions!;
      const text = textFor(client);
      if (names[CHANNEL].has(channel)) this.give(client, CHANNEL, ['message', channel, text]);
      for (const pattern of names[PATTERN].keys())
        if (globMatch(pattern, channel)) this.give(client, PATTERN, ['pmessage', pattern, channel, text]);
    }
  }

  /** @param words the message, whose second word is the name of the subscription */
  private give(
    clients: Subscribers,
    kind: Kind,
    words: string[],
    arrival: Arrival | null = null,
    except = NO_CONNECTION,
    at = Number.POSITIVE_INFINITY,
  ): void {
    const message = new Message(words);
    let [id, keptId]: (Buffer | undefined)[] = [];
    const { close, config, give, log, now } = this.deps;
    for (const client of eachOf(clients)) {
      if (client.id === except || (kind === SHARD && words[1] === PROGRAM_WRITES && !client.isTool)) continue;
      if (
        client.subscriptions === null ||
        (at < Number.POSITIVE_INFINITY && at < client.subscriptions.names[kind].get(words[1])!)
      )
        continue;
      if (isTooSlow(client, config, now())) {
        const bytes = client.unsentBytes;
        log.warn({ client: client.id, bytes }, 'closing a subscriber that reached client-output-buffer-limit');
        close(client);
        continue;
      }
      if (client.wantsMessageIds && arrival !== null && arrival.number !== NO_NUMBER)
        give(
          client,
          client.wantsResume ? (keptId ??= idPush(arrival)) : (id ??= idPush({ ...arrival, name: undefined })),
        );
      if (client.wantsResume) this.resumption.onGiven(client);
      give(client, message.for(client));
    }
  }

  // ------------------------------------------------------------------ what there is

  private countHere(kind: Kind, channel: string): number {
    let n = countOf(this.localSubscribers[kind].get(channel));
    if (kind === CHANNEL)
      for (const [pattern, clients] of this.localSubscribers[PATTERN])
        if (globMatch(pattern, channel)) n += countOf(clients);
    return n;
  }

  /** Returns the names of a kind that have subscribers. */
  names(kind: Kind, asker: Client): string[] {
    const here = this.localSubscribers[kind];
    const there = this.countsOthers(asker) ? [...this.remote.sums[kind].names()] : [];
    return [...here.keys(), ...there.filter((name) => !here.has(name))];
  }

  nameCount(kind: Kind, asker: Client): number {
    return this.localSubscribers[kind].size + (this.countsOthers(asker) ? this.remote.onlyThere[kind] : 0);
  }

  /**
   * Returns the number of subscribers of each name. Those of a node without a link may have moved to other nodes, so
   * they count only for a name that has no others.
   */
  subscriberCounts(kind: Kind, names: readonly string[], asker: Client): number[] {
    const here = (name: string) => countOf(this.localSubscribers[kind].get(name));
    if (!this.countsOthers(asker)) return names.map(here);
    const unlinked = [...this.remote.byPeer].filter(([peer]) => peer.link === null);
    return names.map((name) => {
      const all = here(name) + this.remote.sums[kind].get(name);
      const reachable = all - sumOf(unlinked, ([, counts]) => counts[kind].get(name) ?? 0);
      return reachable > 0 ? reachable : all;
    });
  }

  /**
   * Returns true if the subscribers of other nodes count too, and brings their list up to date. With `cluster-enabled`
   * they count only for a client that has asked for that, because Redis Cluster clients query each node.
   */
  private countsOthers({ wantsWholeCluster }: Client): boolean {
    this.countExchange.forgetAbsentPeers();
    return wantsWholeCluster || !this.deps.config.bool('cluster-enabled');
  }

  // ------------------------------------------------------------------ other nodes

  private listenTo({ messages, rpc }: Pick<ClusterView, 'messages' | 'rpc'>): void {
    messages.onInPlace(PUBLISHED, (peer, buf, start, end) => this.onPublished(peer, new ByteReader(buf, start, end)));
    this.countExchange.listenTo(rpc);
  }

  /**
   * Exchanges messages with other sites as with members, except that nothing waits for them and their queue is bounded.
   */
  private listenToSites(sites: SiteLinks): void {
    this.listenTo(sites.bus);
    sites.linked.add(({ peer }) => {
      this.sitePeers.add(peer);
      this.onPeerBack(peer);
    });
    sites.bus.linkDown.add(({ peer }) => {
      this.sitePeers.delete(peer);
      this.remote.forget(peer);
    });
  }

  /** Handles a message that another node has published. */
  private onPublished(peer: Peer, r: ByteReader): void {
    const kind = r.u8() as Kind | Boundary;
    if (kind > END) return;
    const channel = r.str();
    const message = r.str();
    const connection = r.varint();
    const number = r.varint();
    // Only a message from another site has a name here.
    if (!r.done && this.repeats.isRepeat(readName(r)!)) return;
    this.receive(kind, { origin: peer.id, number, connection, channel, message, name: undefined });
  }

  /** Publishes a message that a command of a local connection produced while it ran on another node. */
  publishFrom({ kind, channel, message }: Published, source: Source): void {
    if (kind <= END) this.publish(kind as Kind | Boundary, channel, message, source);
  }

  /** Tells a peer of this node's messages and subscribers, because it has a new link or is reachable again. */
  onPeerBack(peer: Peer): void {
    if (!this.sitePeers.has(peer)) this.relay.onPeerBack(peer);
    this.countExchange.sendAll(peer);
  }
}

/** How many of a node's subscribers receive a message. */
function heardBy(counts: Counts, kind: Kind, channel: string): number {
  let n = counts[kind].get(channel) ?? 0;
  if (kind === CHANNEL) for (const [pattern, count] of counts[PATTERN]) if (globMatch(pattern, channel)) n += count;
  return n;
}
