/**
 * Carries out a switch of the elected master (`master-election.ts`): it decides when a member counts as lost, and
 * publishes `+sdown` and `+switch-master` to the subscribers at this node's `sentinel-port`, as a Sentinel does.
 *
 * Only a node that reaches a majority takes another for lost, because Jedis listens to every node and follows any
 * message.
 *
 * Some clients, such as go-redis, close all their connections when the message arrives, and send the commands that were
 * in flight again. So a master first holds back new commands and finishes the others. It runs the held commands a
 * moment after the message, but only on connections that are still open. No write then runs on an abandoned connection.
 */

import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import type { Server } from '../../services/context.ts';
import { hasMajority, reaches, standingOf } from '../../services/failover/standing.ts';
import type { Drain } from '../clients/drain.ts';

/**
 * A peer is lost when it has been unhealthy for this many ms, which is after about a second of silence. A peer that
 * refuses connections is lost after `GONE_MS`, which is enough for a probe through another node.
 */
const CONFIRM_MS = 500;
const GONE_MS = 100;
/** Commands stay held for this many ms after the message, so that clients can close their connections. */
const REACTION_MS = 250;

export class SwitchMaster {
  /** The members that nobody is known to reach, each with the monotonic time since which that is so. */
  private readonly missingSince = new Map<string, number>();
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly drain: Drain;

  constructor(server: Server, cluster: Cluster, drain: Drain) {
    this.server = server;
    this.cluster = cluster;
    this.drain = drain;
  }

  /** Notes which members are missing. */
  check(now: number): void {
    const { cluster, missingSince } = this;
    const { ring, readiness } = cluster;
    const mayJudge = hasMajority(standingOf(cluster, now)) && !readiness.isStarting;
    // A node that other nodes still reach is not dead. One that signals that it is busy stays healthy.
    const missing = mayJudge ? ring.members.filter((id) => !reaches(cluster, id)) : [];
    for (const id of missingSince.keys()) if (!missing.includes(id)) missingSince.delete(id);
    for (const id of missing) if (!missingSince.has(id)) missingSince.set(id, now);
  }

  isLost(id: string, now: number): boolean {
    const since = this.missingSince.get(id);
    return since !== undefined && now - since >= (this.cluster.peers.get(id).isGone ? GONE_MS : CONFIRM_MS);
  }

  /** Calls `change` while no command is in flight, and holds new commands back for a moment longer. */
  async whileClientsRest(change: () => void): Promise<void> {
    const release = await this.drain.hold();
    change();
    await this.cluster.sleep(REACTION_MS);
    release();
  }

  tell(from: string, to: string): void {
    const { log, channels } = this.server;
    log.info({ from: from.slice(0, 8), to: to.slice(0, 8) }, 'Sentinel clients are told to switch');
    // A Sentinel first reports that the former master is down, and some clients react to nothing else.
    channels.subscribers.tellAtSentinelPort('+sdown', (client) => `master ${this.messageFor(client, from)}`);
    channels.subscribers.tellAtSentinelPort('+switch-master', (client) => this.messageFor(client, from, to));
  }

  /** Returns Sentinel's message. Its addresses depend on whether the client uses TLS. */
  private messageFor({ connection }: Client, ...nodes: string[]): string {
    const places = nodes.map((id) => this.server.endpoints.of(id, connection));
    const name = this.server.config.get('sentinel-master-name');
    return [name, ...places.flatMap(({ host, port }) => [host, port])].join(' ');
  }
}
