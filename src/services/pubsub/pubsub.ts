/**
 * Builds the parts of Pub/Sub, and connects them to the cluster and to other sites (docs/internals/MESSAGES.md).
 *
 * A message leaves through the `outbox` of its publisher's node, and reaches the `subscribers` of each node through that
 * node's `inbox`. The `audience` counts the subscribers of all nodes. A subscriber that has lost its node gets what it
 * has missed from the `replay`.
 */
import { ByteReader } from '../../base/bytes.ts';
import type { Repeats } from '../../base/repeats.ts';
import { PUBLISHED } from '../../cluster/bus/messages.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { OutputGate } from '../../connection/output-gate.ts';
import { CHANNEL, PROGRAM_WRITES } from '../../connection/subscriptions.ts';
import type { SiteLinks } from '../../sites/site-links.ts';
import { Announcer } from './announcer.ts';
import { Audience } from './audience.ts';
import { CountExchange } from './count-exchange.ts';
import { DeliveryAcks } from './delivery-acks.ts';
import { Inbox } from './inbox.ts';
import { KeptMessages } from './kept-messages.ts';
import { newRepeats } from './message-names.ts';
import { MessageRelay } from './message-relay.ts';
import { Outbox } from './outbox.ts';
import { ProgramWrites, type ProgramWritesDeps } from './program-writes.ts';
import { RemoteSubscribers } from './remote-subscribers.ts';
import { Replay } from './replay.ts';
import { Resumption } from './resumption.ts';
import { SecondCopies } from './second-copies.ts';
import { NO_CONNECTION, Subscribers, type SubscribersDeps } from './subscribers.ts';
import { mayHearUnkept } from './unkept-channels.ts';

/**
 * A process numbers its messages from its start time in ms, multiplied by this factor. No node publishes that many
 * messages in each ms, so the numbers rise across restarts.
 */
const NUMBERS_PER_MS = 1000;

export interface ChannelsDeps extends ProgramWritesDeps, SubscribersDeps {
  cluster: Cluster | null;
  sites: SiteLinks | null;
  nodeId: string;
  /** The wall-clock time at which the server started, in ms. */
  startedMs: number;
  /** Holds the unsent output of the connection with this id, if it is still open. */
  hold: (connection: number, gate: OutputGate) => void;
  /** Closes the connection with this id without its unsent output, if it is still open. */
  abort: (connection: number) => void;
}

export class Channels {
  readonly subscribers: Subscribers;
  readonly audience: Audience;
  readonly outbox: Outbox;
  readonly resumption: Resumption;
  readonly replay: Replay;
  /** This and the next two fields are null on a node without a cluster. */
  readonly announcer: Announcer | null;
  readonly secondCopies: SecondCopies | null;
  private readonly deliveryAcks: DeliveryAcks | null;
  private readonly inbox: Inbox;
  private readonly relay: MessageRelay;
  private readonly repeats: Repeats;
  private readonly remote: RemoteSubscribers;
  private readonly countExchange: CountExchange;
  /** The linked nodes of other sites. */
  private readonly sitePeers = new Set<Peer>();
  private readonly deps: ChannelsDeps;

  constructor(deps: ChannelsDeps) {
    const { cluster, sites, nodeId, config, memory, timers, monotonic, wake, give, hold, abort } = deps;
    const { sitePeers } = this;
    this.deps = deps;
    const kept = new KeptMessages(memory.budget);
    const repeats = (this.repeats = newRepeats(memory.budget));
    const remote = (this.remote = new RemoteSubscribers((kind, name) => subscribers.byName[kind].has(name), memory));
    const relay: MessageRelay = (this.relay = new MessageRelay({
      ...{ cluster, kept, monotonic, wake, self: nodeId },
      isRepeat: (name, origin, number) => inbox.isRepeat(name, origin, number),
      firstNumber: Math.floor(deps.startedMs) * NUMBERS_PER_MS,
      hasSubscribers: () => subscribers.clientCount > 0,
      hasRemoteSubscribers: () => remote.byPeer.values().some((counts) => counts.some(({ size }) => size > 0)),
      deliver: (message, at) => inbox.receive(CHANNEL, message, NO_CONNECTION, at),
      onGap: () => resumption.onGap(),
      onCopied: (number) => this.secondCopies!.onCopied(number),
    }));
    const resumption = (this.resumption = new Resumption({ kept, relay, give }));
    const subscribers: Subscribers = (this.subscribers = new Subscribers(deps, resumption, {
      makeRoom: () => countExchange.forgetAbsentPeers(),
      onChange: (kind, name, isFirstOrLast) => {
        if (isFirstOrLast) remote.onChangeHere(kind, name);
        if (name === PROGRAM_WRITES) programWrites.updateListening();
        return countExchange.announce(kind, name);
      },
    }));
    const onRemoteChange = () => {
      outbox.forgetWaiting();
      programWrites.updateListening();
    };
    const exchangeDeps = { cluster, sites, sitePeers, remote, subscribers, timers, monotonic, onRemoteChange };
    const countExchange = (this.countExchange = new CountExchange(exchangeDeps));
    const audience = (this.audience = new Audience({ cluster, config, subscribers, remote, countExchange, sitePeers }));
    const commandTime = () => this.commandTime;
    const inbox: Inbox = (this.inbox = new Inbox({ nodeId, subscribers, resumption, repeats, commandTime }));
    const { order } = inbox;
    this.announcer = cluster && new Announcer(cluster, order, commandTime);
    const deliveryAcks = (this.deliveryAcks =
      cluster && new DeliveryAcks({ cluster, order, relay, monotonic, hold, wake }));
    const secondCopies = (this.secondCopies = cluster && new SecondCopies({ cluster, relay, monotonic, hold, abort }));
    const outbox = (this.outbox = new Outbox({
      ...{ cluster, nodeId, inbox, relay, resumption },
      ...{ audience, remote, sitePeers, deliveryAcks, secondCopies },
    }));
    const programWrites = new ProgramWrites({ audience, outbox }, deps);
    this.replay = new Replay({
      ...{ kept, relay, subscribers, resumption, timers, monotonic, budget: memory.budget },
      mayHearUnkept: (subscriptions) =>
        !!cluster?.otherSites.mayExist || mayHearUnkept(subscriptions, config.get('notify-keyspace-events') !== ''),
    });
    for (const bus of [cluster, sites?.bus])
      bus?.messages.onInPlace(PUBLISHED, (peer, buf, start, end) =>
        inbox.onPublished(peer, new ByteReader(buf, start, end)),
      );
    if (sites !== null) this.listenToSites(sites);
  }

  /**
   * Exchanges messages with other sites as with members, except that nothing waits for them and their queue is bounded.
   */
  private listenToSites(sites: SiteLinks): void {
    sites.linked.add(({ peer }) => {
      this.sitePeers.add(peer);
      this.countExchange.onLinkUp(peer);
    });
    sites.bus.linkDown.add(({ peer }) => {
      this.sitePeers.delete(peer);
      this.remote.forget(peer);
    });
  }

  /** Tells a peer of this site which messages and subscribers this node has. */
  onLinkUp(peer: Peer): void {
    this.relay.onLinkUp(peer);
    this.countExchange.onLinkUp(peer);
  }

  private get commandTime(): number {
    return this.deps.cluster!.peers.commandTime(this.deps.monotonic());
  }

  /** Called every few ms in a cluster. */
  sweep(): void {
    this.inbox.order.sweep(this.commandTime);
    this.deliveryAcks!.sweep();
    this.secondCopies!.sweep();
    const now = this.deps.monotonic();
    this.relay.sweep(now);
    this.countExchange.sweep(now);
    this.audience.sweep(now);
  }

  /** Called at the end of each tick in a cluster, before the links are flushed. */
  onTickOver(): void {
    this.relay.seal();
    this.outbox.forgetWaiting();
    this.secondCopies!.onTickOver();
    this.deliveryAcks!.sendRequests();
  }

  cron(): void {
    const now = this.deps.monotonic();
    this.relay.expire(now);
    this.repeats.sweep(now);
    this.resumption.cron(now);
    this.replay.cron(now);
  }
}
