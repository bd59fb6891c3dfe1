/**
 * Moves clients to another node when this node stops or is cut off. The rules are in `services/failover/referral` and
 * `master-election`. This file carries them out in the right order.
 */
import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import { until } from '../../ports/clock.ts';
import type { Server } from '../../services/context.ts';
import { PreferredNode } from '../../services/failover/preferred-node.ts';
import type { Referral } from '../../services/failover/referral.ts';
import { successorOf } from '../../services/failover/standing.ts';
import type { Drain } from '../clients/drain.ts';
import { MasterElection } from './master-election.ts';
import { MultiplexerRoles } from './multiplexer-roles.ts';
import { ShardSubscriptions } from './shard-subscriptions.ts';
import { SwitchMaster } from './switch-master.ts';

/** A stopping node serves for this many ms after it has sent its clients away. */
export const SERVE_MS = 1000;
/** The node serves for up to this many further ms while a client that moves by itself is still there. */
export const EXTRA_SERVE_MS = 4000;
const POLL_MS = 50;

/** Returns true if the client will leave by itself. A blocked client stays until the node closes its connection. */
const isAboutToMove = (client: Client) => client.wantsGoodbye && !client.suspension.isBlocked;

export class Failover {
  /** Null on a node without `sentinel-port`. */
  readonly election: MasterElection | null;
  readonly preferredNode: PreferredNode;
  readonly roles: MultiplexerRoles | null;
  private readonly shardSubscriptions = new ShardSubscriptions();
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly referral: Referral;
  private readonly drain: Drain;

  constructor(server: Server, cluster: Cluster, referral: Referral, drain: Drain) {
    this.server = server;
    this.cluster = cluster;
    this.referral = referral;
    this.drain = drain;
    this.preferredNode = new PreferredNode(cluster);
    cluster.preferredNode = this.preferredNode;
    const hasPort = server.config.num('sentinel-port') > 0;
    this.election = hasPort ? new MasterElection(server, cluster, new SwitchMaster(server, cluster, drain)) : null;
    this.roles = this.election && new MultiplexerRoles(server, cluster, this.election, drain);
  }

  /** The server calls this every `CRON_MS`, with the monotonic time. */
  cron(now: number): void {
    this.preferredNode.update(now);
    this.election?.check(now);
    this.roles?.check(now);
    this.shardSubscriptions.check(this.server, this.cluster);
    if (this.referral.update(now)) this.onCutOff();
  }

  /**
   * Begins a clean stop: hands this node's keys over, sends its clients away, and serves them while they leave.
   * Resolves with true if clients were sent to another node.
   * @param hasClients returns true if any client needs time to leave
   */
  async leave(hasClients: () => boolean): Promise<boolean> {
    const { cluster, referral, server } = this;
    const handOver = async () => {
      if (!server.keys.groups.isEmpty) await cluster.groups.handOver();
      await cluster.takeover.handOver();
    };
    await Promise.all([cluster.stopping.announce(), handOver()]);
    const resigned = this.election?.resign();
    const sendsAway = hasClients() && successorOf(cluster, cluster.self) !== null;
    if (sendsAway) referral.beginStop();
    await resigned;
    if (!sendsAway) return false;
    await cluster.sleep(SERVE_MS);
    const end = server.clock.monotonic() + EXTRA_SERVE_MS;
    const haveMoved = () => ![...server.clients.values()].some(isAboutToMove);
    await until(server.timers, haveMoved, { everyMs: POLL_MS, givesUp: () => server.clock.monotonic() >= end });
    return true;
  }

  private onCutOff(): void {
    const { server } = this;
    server.log.warn(
      {},
      'this node has lost its peers and refuses all writes, so it sends its clients away. Check the network and the peers',
    );
    void this.drain.sendAway([...server.clients.values()].filter((client) => !this.belongsHere(client)));
  }

  /**
   * Returns true if the client has chosen this very node, as the `gramme` tool has. The same holds for a client that
   * listens to this node as a Sentinel: Jedis would connect again, and follow this node's guess even to a dead node.
   */
  private belongsHere(client: Client): boolean {
    return client.isSentinel || client.isMonitor || client.isTool;
  }
}
