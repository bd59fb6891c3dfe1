/**
 * Counts the subscribers of the whole cluster, for the reply of `PUBLISH` and for `PUBSUB`.
 *
 * The subscribers of a node that this node does not hear may have moved, and would then count twice. So they count only
 * for a name that has no others. A program that waits for an answer from each subscriber thus never waits in vain for
 * one that has moved, and one that acts on a count of 0 does not overlook a subscriber that has stayed.
 *
 * The subscribers of a lost node count nowhere until they have moved, and those of a node that returns count twice until it
 * notices that they have left. So `PUBSUB NUMSUB` waits for a moment after both.
 */
import { sumOf } from '../../base/lists.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Config } from '../../config/config.ts';
import type { Client } from '../../connection/client.ts';
import { CHANNEL, type Kind, MOVING, PATTERN } from '../../connection/subscriptions.ts';
import { type CountExchange, MOVING_MS } from './count-exchange.ts';
import { heardBy, type RemoteSubscribers } from './remote-subscribers.ts';
import type { Subscribers } from './subscribers.ts';

/** A node that returns gets this many ms to notice that its subscribers have left. */
const RETURNING_MS = 300;

interface Deps {
  readonly cluster: Pick<Cluster, 'self' | 'status' | 'deadLinks'> | null;
  readonly config: Config;
  readonly subscribers: Subscribers;
  readonly remote: RemoteSubscribers;
  readonly countExchange: CountExchange;
  /** The linked nodes of other sites. */
  readonly sitePeers: ReadonlySet<Peer>;
}

export class Audience {
  /** For the peers whose counts are not current, or have not been a moment ago: since when, and until when. */
  private readonly absences = new Map<Peer, { since: number; until: number }>();
  private now = 0;
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
  }

  /** Called every few ms in a cluster. */
  sweep(now: number): void {
    const { remote, countExchange } = this.deps;
    this.now = now;
    for (const peer of remote.byPeer.keys())
      if (!countExchange.isCurrent(peer)) this.absences.getOrInsert(peer, { since: now, until: now }).until = now;
    for (const [peer, { until }] of this.absences) if (now - until >= RETURNING_MS) this.absences.delete(peer);
  }

  /** Returns true if the subscribers of a peer whose counts are not current may be moving. */
  private isJustLost(peer: Peer): boolean {
    return this.now - (this.absences.get(peer)?.since ?? this.now) < MOVING_MS;
  }

  /** Returns how many clients would receive a message. */
  of(kind: Kind, channel: string): number {
    const { subscribers, remote, cluster, countExchange } = this.deps;
    let certain = subscribers.clientCount === 0 ? 0 : subscribers.countHearing(kind, channel);
    if (remote.sums[kind].size === 0 && remote.sums[PATTERN].size === 0) return certain;
    let uncertain = 0;
    for (const [peer, counts] of remote.byPeer) {
      // Only kept messages reach a subscriber without a link: through a third node, or when the subscriber has moved.
      const isReached = peer.link !== null || kind === CHANNEL;
      if (countExchange.isCurrent(peer)) certain += isReached ? heardBy(counts, kind, channel) : 0;
      else if (isReached && (peer.link !== null || this.isJustLost(peer) || cluster!.deadLinks.relayTo(peer.id)))
        uncertain += heardBy(counts, kind, channel);
    }
    return certain || uncertain;
  }

  /** Adds to `ids` the nodes of this site that have subscribers for the channel. */
  addNodes(kind: Kind, channel: string, ids: Set<string>): void {
    const { cluster, subscribers, remote, sitePeers } = this.deps;
    if (cluster === null || cluster.status.isAlone) return;
    if (subscribers.countHearing(kind, channel) > 0) ids.add(cluster.self);
    for (const [peer, counts] of remote.byPeer)
      if (peer.link !== null && !sitePeers.has(peer) && heardBy(counts, kind, channel) > 0) ids.add(peer.id);
  }

  /** Returns the names of a kind that have subscribers. */
  names(kind: Kind, asker: Client): string[] {
    const here = this.deps.subscribers.byName[kind];
    const there = this.countsOthers(asker) ? [...this.deps.remote.sums[kind].names()] : [];
    return [...here.keys(), ...there.filter((name) => !here.has(name))];
  }

  nameCount(kind: Kind, asker: Client): number {
    const { subscribers, remote } = this.deps;
    return subscribers.byName[kind].size + (this.countsOthers(asker) ? remote.onlyThere[kind] : 0);
  }

  /** Returns the number of subscribers of each name. */
  counts(kind: Kind, names: readonly string[], asker: Client): number[] {
    const { subscribers, remote } = this.deps;
    if (!this.countsOthers(asker)) return names.map((name) => subscribers.countOf(kind, name));
    const unheard = [...remote.byPeer].filter(([peer]) => !this.deps.countExchange.isCurrent(peer));
    return names.map((name) => {
      const all = subscribers.countOf(kind, name) + remote.sums[kind].get(name);
      return all - sumOf(unheard, ([, counts]) => counts[kind].get(name) ?? 0) || all;
    });
  }

  /** Returns true if a subscriber of these names may count at two nodes or at none at the moment, because it moves. */
  isAnyMoving(kind: Kind, names: readonly string[], asker: Client): boolean {
    const { subscribers, remote, countExchange } = this.deps;
    const isThere = remote.byPeer.entries().some(([peer, counts]) => {
      const isCurrent = countExchange.isCurrent(peer);
      if (isCurrent && counts[CHANNEL].has(MOVING)) return true;
      return (isCurrent ? this.absences.has(peer) : this.isJustLost(peer)) && names.some((x) => counts[kind].has(x));
    });
    return subscribers.countOf(CHANNEL, MOVING) > 0 || (isThere && this.countsOthers(asker));
  }

  /**
   * Returns true if the subscribers of other nodes count too, and brings their list up to date. With `cluster-enabled`
   * they count only for a client that has asked for that, because Redis Cluster clients query each node.
   */
  private countsOthers({ wantsWholeCluster }: Client): boolean {
    this.deps.countExchange.forgetAbsentPeers();
    return wantsWholeCluster || !this.deps.config.bool('cluster-enabled');
  }
}
