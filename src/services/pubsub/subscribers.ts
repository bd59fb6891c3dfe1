/**
 * Keeps the subscriptions of this node's clients, and puts messages into their output.
 *
 * A subscription begins at once at its own node. Its confirmation waits until the other nodes know of it
 * (`count-exchange.ts`).
 */
import { globMatch } from '../../base/glob.ts';
import type { MessageName } from '../../base/repeats.ts';
import type { Config } from '../../config/config.ts';
import type { Client } from '../../connection/client.ts';
import type { ConnectionMemory } from '../../connection/connection-memory.ts';
import type { OutputGate } from '../../connection/output-gate.ts';
import { isTooSlow } from '../../connection/output-limit.ts';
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
import type { Relayed } from './batch-reader.ts';
import { idPush, Message } from './message-forms.ts';
import type { Resumption } from './resumption.ts';

/** In place of a connection's id, for what a node publishes itself. */
export const NO_CONNECTION = 0;
/** In place of a message's number, for a message that only this node delivers. */
export const NO_NUMBER = 0;

/** A message or marker on its way to this node's subscribers. */
export interface Arrival extends Omit<Relayed, 'name'> {
  /** Undefined for a message that is not kept. */
  readonly name: MessageName | null | undefined;
}

/** The memory that a subscription takes beside its name, in bytes. */
const SUBSCRIPTION_BYTES = 150;
const bytesOf = (name: string) => SUBSCRIPTION_BYTES + name.length;

/** The subscribers of one name. Most names have a single subscriber, for which a set would triple the memory. */
type OfName = Client | Set<Client>;
const countOf = (all?: OfName) => (all instanceof Set ? all.size : Number(all !== undefined));
const eachOf = (all?: OfName): Iterable<Client> => (all instanceof Set ? all : all === undefined ? [] : [all]);

const wordFor = (kind: Kind) => (kind === SHARD ? 'smessage' : 'message');

export interface SubscribersDeps {
  config: Config;
  memory: ConnectionMemory;
  log: Log;
  now: () => number;
  monotonic: () => number;
  give: (client: Client, bytes: Buffer) => void;
  close: (client: Client) => void;
}

interface Listener {
  /** Called before the memory of new subscriptions is checked, so that it can free some. */
  makeRoom(): void;
  /**
   * Called when the number of a name's subscribers has changed. Returns a gate that opens when the other nodes know it.
   * @param isFirstOrLast true if the name has got its first subscriber here, or has lost its last
   */
  onChange(kind: Kind, name: string, isFirstOrLast: boolean): OutputGate | null;
}

export class Subscribers {
  /** The number of this node's clients that have a subscription. */
  clientCount = 0;
  /** The clients that get their kept messages from a replay for now (`replay.ts`). */
  readonly replaying = new Set<Client>();
  readonly byName = KINDS.map(() => new Map<string, OfName>());
  /** The subscribers at `sentinel-port`. They hear no published message, and no other node knows of them. */
  private readonly sentinelListeners = new Set<Client>();
  private readonly deps: SubscribersDeps;
  private readonly resumption: Resumption;
  private readonly listener: Listener;

  constructor(deps: SubscribersDeps, resumption: Resumption, listener: Listener) {
    this.deps = deps;
    this.resumption = resumption;
    this.listener = listener;
  }

  /** Throws `-OOM` if the client may not subscribe to these names too. */
  mustFit(client: Client, kind: Kind, names: readonly string[]): void {
    this.listener.makeRoom();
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
    const clients = this.byName[kind].get(name);
    this.byName[kind].set(
      name,
      clients === undefined ? client : (clients instanceof Set ? clients : new Set([clients])).add(client),
    );
    return this.listener.onChange(kind, name, clients === undefined);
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
    const clients = this.byName[kind].get(name)!;
    const isLast = countOf(clients) === 1;
    if (isLast) this.byName[kind].delete(name);
    else (clients as Set<Client>).delete(client);
    this.listener.onChange(kind, name, isLast);
  }

  /** Ends the sharded subscriptions of the channels that pass a test, and tells their clients. */
  endShardSubscriptions(isLost: (channel: string) => boolean): void {
    for (const [channel, clients] of this.byName[SHARD])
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

  /** Returns the number of subscribers of exactly this name. */
  countOf(kind: Kind, name: string): number {
    return countOf(this.byName[kind].get(name));
  }

  /** Returns the number of subscriptions that hear a channel. */
  countHearing(kind: Kind, channel: string): number {
    let n = countOf(this.byName[kind].get(channel));
    if (kind === CHANNEL)
      for (const [pattern, clients] of this.byName[PATTERN]) if (globMatch(pattern, channel)) n += countOf(clients);
    return n;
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

  /**
   * @param except the id of a connection that does not get the message
   * @param at when the message was published, if it comes late. Otherwise infinite.
   */
  deliver(kind: Kind, arrival: Arrival, except: number, at: number): void {
    const { channel, message } = arrival;
    const clients = this.byName[kind].get(channel);
    if (clients !== undefined) this.give(clients, kind, [wordFor(kind), channel, message], arrival, except, at);
    if (kind === SHARD) return;
    for (const [pattern, clients] of this.byName[PATTERN]) {
      if (globMatch(pattern, channel))
        this.give(clients, PATTERN, ['pmessage', pattern, channel, message], arrival, except, at);
    }
  }

  /** Gives a subscriber a kept message that it has missed, through one of its subscriptions. */
  replay(client: Client, kind: Kind, name: string, arrival: Arrival): void {
    const { channel, message } = arrival;
    this.replaying.delete(client);
    this.give(
      client,
      kind,
      kind === PATTERN ? ['pmessage', name, channel, message] : ['message', name, message],
      arrival,
    );
    this.replaying.add(client);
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
    clients: OfName,
    kind: Kind,
    words: string[],
    arrival: Arrival | null = null,
    except = NO_CONNECTION,
    at = Number.POSITIVE_INFINITY,
  ): void {
    const message = new Message(words);
    let [id, keptId]: (Buffer | undefined)[] = [];
    const { close, config, give, log, now } = this.deps;
    const skipsSome = this.replaying.size > 0 && arrival?.name !== undefined;
    for (const client of eachOf(clients)) {
      if (skipsSome && this.replaying.has(client)) continue;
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
}
