/**
 * Publishes `+switch-master` and `+sdown` to this node's subscribers, as a Sentinel does in a failover. Subscribers at
 * `sentinel-port` hear only of the elected master (`master-election.ts`). At the port for data each node names itself,
 * so subscribers there hear of every node that stops or dies.
 *
 * Each node decides for itself, and all name the same successor (`services/failover/standing`). Only a node that
 * reaches a majority speaks of other nodes, because Jedis listens to every node and follows any message. A node that
 * returns causes no message.
 *
 * Some clients, such as go-redis, close all their connections when the message arrives, and send the commands that were
 * in flight again. So the node first holds back new commands and finishes the others. It runs the held commands a
 * moment after the message, but only on connections that are still open. No write then runs on an abandoned connection.
 */

import type { Cluster } from '../../cluster/cluster.ts';
import type { Server } from '../../services/context.ts';
import { reachesMajority, successorOf } from '../../services/failover/standing.ts';
import type { Client } from '../../session/client.ts';
import { traitsOf } from '../../session/client-libraries.ts';
import type { Drain } from '../clients/drain.ts';

export const SWITCH_MASTER = '+switch-master';
/**
 * A peer is lost when it has been unhealthy for this many ms, which is after about a second of silence. A peer that
 * refuses connections is lost after `GONE_MS`, which is enough for a probe through another node.
 */
export const CONFIRM_MS = 500;
const GONE_MS = 100;
/** Commands stay held for this many ms after the message, so that clients can close their connections. */
const REACTION_MS = 250;

export class SwitchMaster {
  /** The peers that have been healthy members, and whose departure is not published yet. */
  private readonly watched = new Set<string>();
  /** The members that nobody is known to reach, each with the monotonic time since which that is so. */
  private readonly missingSince = new Map<string, number>();
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly drain: Drain;

  constructor(server: Server, cluster: Cluster, drain: Drain) {
    this.server = server;
    this.cluster = cluster;
    this.drain = drain;
    cluster.stopping.announced.add(({ id }) => {
      if (cluster.ring.isMember(id)) this.watched.add(id);
      this.check(server.clock.monotonic());
    });
  }

  private get masterName(): string {
    return this.server.config.get('sentinel-master-name');
  }

  /** Publishes the stops that peers have announced, and the deaths that are confirmed. */
  check(now: number): void {
    const { cluster, watched, missingSince } = this;
    const { peers, ring, stopping, deadLinks, readiness, self } = cluster;
    if (this.masterName === '') return;
    const maySpeak = reachesMajority(cluster) && !readiness.isStarting;
    for (const id of new Set([...ring.members, ...watched])) {
      if (id === self) continue;
      if (peers.isHealthy(id) && !stopping.has(id)) watched.add(id);
      // A node that other nodes still reach is not dead. One that signals that it is busy stays healthy.
      const isMissing = maySpeak && !peers.isHealthy(id) && deadLinks.relayTo(id) === undefined;
      if (!isMissing) missingSince.delete(id);
      else if (!missingSince.has(id)) missingSince.set(id, now);
    }
    const departed = [...watched].filter((id) => (maySpeak && stopping.has(id)) || this.isLost(id, now));
    for (const id of departed) watched.delete(id);
    if (departed.length > 0) void this.publish(departed);
  }

  isLost(id: string, now: number): boolean {
    const since = this.missingSince.get(id);
    return since !== undefined && now - since >= (this.cluster.peers.get(id).isGone ? GONE_MS : CONFIRM_MS);
  }

  /**
   * Tells the subscribers at the port for data that these nodes have been succeeded, and resolves when held commands
   * run again.
   * @param beforeMessage is called when no command is in flight that a client could abandon
   */
  async publish(departed: readonly string[], beforeMessage = () => {}): Promise<void> {
    const listeners = this.masterName === '' ? [] : this.server.channels.localAudience(SWITCH_MASTER, false);
    const tellAll = () => {
      beforeMessage();
      for (const id of this.masterName === '' ? [] : departed) {
        const successor = successorOf(this.cluster, id);
        if (successor !== null) this.tell(id, successor, false);
      }
    };
    if (listeners.some((client) => !traitsOf(client).switchesGently)) await this.whileClientsRest(tellAll);
    else tellAll();
  }

  /** Calls `change` while no command is in flight, and holds new commands back for a moment longer. */
  async whileClientsRest(change: () => void): Promise<void> {
    const release = await this.drain.hold();
    change();
    await this.cluster.sleep(REACTION_MS);
    release();
  }

  tell(from: string, to: string, atSentinelPort: boolean): void {
    const { log, channels } = this.server;
    const port = atSentinelPort ? 'sentinel-port' : 'port';
    log.info({ from: from.slice(0, 8), to: to.slice(0, 8), at: port }, 'Sentinel clients are told to switch');
    // A Sentinel first reports that the former master is down, and some clients react to nothing else.
    if (atSentinelPort) channels.tellLocally('+sdown', true, (client) => `master ${this.messageFor(client, from)}`);
    channels.tellLocally(SWITCH_MASTER, atSentinelPort, (client) => this.messageFor(client, from, to));
  }

  /** Returns Sentinel's message. Its addresses depend on whether the client uses TLS. */
  private messageFor({ connection }: Client, ...nodes: string[]): string {
    const places = nodes.map((id) => this.server.endpoints.of(id, connection));
    return [this.masterName, ...places.flatMap(({ host, port }) => [host, port])].join(' ');
  }
}
