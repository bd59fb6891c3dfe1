/**
 * Publishes `+switch-master` to this node's subscribers when a node stops or dies, as a Sentinel does after a failover.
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
import type { Drain } from '../clients/drain.ts';

export const SWITCH_MASTER = '+switch-master';
/** A death is confirmed when the failure detector has called the node down for this many ms. */
export const CONFIRM_MS = 500;
/** Commands stay held for this many ms after the message, so that clients can close their connections. */
const REACTION_MS = 250;
/** Matches the library names of the clients that finish their commands in flight before they switch. */
const SWITCHES_GENTLY = /^jedis/;

export class SwitchMaster {
  /**
   * The peers that have been healthy members and whose departure is not published yet. The value is the monotonic time
   * since which the peer has been down, or null.
   */
  private readonly watched = new Map<string, number | null>();
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly drain: Drain;

  constructor(server: Server, cluster: Cluster, drain: Drain) {
    this.server = server;
    this.cluster = cluster;
    this.drain = drain;
    cluster.stopping.announced.add(({ id }) => {
      if (cluster.ring.isMember(id)) this.watched.set(id, null);
      this.check(server.clock.monotonic());
    });
  }

  private get masterName(): string {
    return this.server.config.get('sentinel-master-name');
  }

  /** Publishes the stops that peers have announced, and the deaths that are confirmed. */
  check(now: number): void {
    const { cluster, watched } = this;
    const { peers, ring, stopping, deadLinks, readiness, self } = cluster;
    if (this.masterName === '') return;
    for (const id of ring.members) if (id !== self && peers.isHealthy(id) && !stopping.has(id)) watched.set(id, null);
    const maySpeak = reachesMajority(cluster) && !readiness.isStarting;
    const departed: string[] = [];
    for (const [id, downSince] of watched) {
      // A node that other nodes still reach is not dead.
      const isDown = maySpeak && peers.get(id).state === 'down' && deadLinks.relayTo(id) === undefined;
      watched.set(id, isDown ? (downSince ?? now) : null);
      if ((maySpeak && stopping.has(id)) || (isDown && now - (downSince ?? now) >= CONFIRM_MS)) departed.push(id);
    }
    for (const id of departed) watched.delete(id);
    if (departed.length > 0) void this.publish(departed);
  }

  /**
   * Tells the subscribers that these nodes have been succeeded, and resolves when held commands run again.
   * @param beforeMessage is called when no command is in flight that a client could abandon
   */
  async publish(departed: readonly string[], beforeMessage = () => {}): Promise<void> {
    const { server, cluster, drain } = this;
    const listeners = this.masterName === '' ? [] : server.channels.localAudience(SWITCH_MASTER);
    const holds = listeners.some(({ libName }) => !SWITCHES_GENTLY.test(libName));
    const release = holds ? await drain.hold() : null;
    beforeMessage();
    for (const id of this.masterName === '' ? [] : departed) {
      const successor = successorOf(cluster, id);
      if (successor === null) continue;
      server.log.info({ from: id.slice(0, 8), to: successor.slice(0, 8) }, 'Sentinel clients are told to switch');
      server.channels.tellLocally(SWITCH_MASTER, (client) => this.messageFor(client, id, successor));
    }
    if (release === null) return;
    await cluster.sleep(REACTION_MS);
    release();
  }

  /** Returns Sentinel's message. Its addresses depend on whether the client uses TLS. */
  private messageFor({ connection }: Client, from: string, to: string): string {
    const places = [from, to].map((id) => this.server.endpoints.of(id, connection));
    return [this.masterName, ...places.flatMap(({ host, port }) => [host, port])].join(' ');
  }
}
