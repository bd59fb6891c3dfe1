/**
 * Implements `cluster-redirects`, which replies with MOVED for slots that a change of the ring has moved away from this
 * node. Redis Cluster clients refresh their slot map only after an error. Without a redirect they would never discover
 * a node that has joined, nor stop using a node that has left.
 *
 * A node also redirects while it sends its clients away (`services/failover/referral`). A stopping node redirects all
 * commands, and a cut-off node redirects the writes that it would refuse.
 *
 * A redirect is only advice, because any node can serve any key. So in case of doubt the command is served. The failure
 * of a single peer never causes a redirect, because nodes can disagree about who is healthy and would send a client
 * back and forth.
 */
import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import type { Argv } from '../../resp/argv.ts';
import { MAX_PARTITIONS } from '../../ring/layout.ts';
import { slotOf } from '../../ring/slots.ts';
import type { Server } from '../../services/context.ts';
import { preferredHost } from '../../services/keyspace/endpoints.ts';
import { isMasterOf, masterBeyondCut } from '../../services/keyspace/slot-map.ts';

export class Redirects {
  isOn = false;
  /** Holds 1 for each partition for which this node has been the first home replica at some time since it started. */
  private readonly hasHad = new Uint8Array(MAX_PARTITIONS);
  private ringEpoch = -1;
  private readonly server: Server;
  private readonly cluster: Cluster;

  constructor(server: Server, cluster: Cluster) {
    this.server = server;
    this.cluster = cluster;
    server.config.follow('cluster-redirects', () => (this.isOn = server.config.bool('cluster-redirects')));
    this.noteRing();
    cluster.events.routesChanged.add(() => this.noteRing());
  }

  private noteRing(): void {
    const { ring, self } = this.cluster;
    if (ring.epoch === this.ringEpoch) return;
    this.ringEpoch = ring.epoch;
    for (let p = 0; p < ring.partitions; p++) if (ring.homes(p)[0] === self) this.hasHad[p] = 1;
  }

  /** Returns the MOVED error for a command whose first key is argument `i`, or null if this node serves the command. */
  errorFor(client: Client, argv: Argv, i: number, isWrite: boolean): string | null {
    const { ring, routes, self } = this.cluster;
    const { keys, allKeys, referral } = this.server;
    if (ring.layout === null) return null;
    if (referral!.reason !== null) return this.referralFor(client, slotOf(argv.str(i)), isWrite);
    const slot = argv.slot(i, keys.groups);
    const p = keys.partitionOf(slot);
    const isMember = ring.isMember(self);
    // A member redirects only for partitions that it once had, and not during a move. The other node may learn of the
    // end of the move first, and would redirect the client back here.
    if ((isMember && this.hasHad[p] === 0) || ring.isMoving(p)) return null;
    const homes = ring.homes(p);
    if (routes.of(p).coordinator?.id !== homes[0] || !this.canFollow(client)) return null;
    // Clients compute slots without knowing about key groups, so keys of a group are never redirected.
    if (keys.isLogged(slot) || slot !== slotOf(argv.str(i))) return null;
    // A READONLY client may read from any home replica, and the slot map lists this node as such a replica.
    if (client.readsReplicas && !isWrite && homes.includes(self)) return null;
    if (allKeys.scanOwners !== null && isMasterOf(this.cluster, slot)) return null;
    if (this.cluster.stopping.has(homes[0])) return null;
    return this.moved(client, slot, homes[0]);
  }

  /**
   * Returns the MOVED error with which this node sends a client away, or null if it serves the command.
   * @param slot the slot that the client has computed, which ignores key groups
   */
  private referralFor(client: Client, slot: number, isWrite: boolean): string | null {
    const { cluster, server } = this;
    const p = server.keys.partitionOf(slot);
    const isCutOff = server.referral!.reason === 'cut-off';
    if (!this.canFollow(client) || (isCutOff && !isWrite)) return null;
    const master = isCutOff ? masterBeyondCut(cluster, p) : cluster.routes.of(p).coordinator?.id;
    return master === undefined || cluster.stopping.has(master) ? null : this.moved(client, slot, master);
  }

  private moved(client: Client, slot: number, master: string): string {
    const { config, endpoints } = this.server;
    const place = endpoints.of(master, client.connection);
    return `MOVED ${slot} ${preferredHost(config.get('cluster-preferred-endpoint-type'), place) ?? ''}:${place.port}`;
  }

  /**
   * Returns true if the client could follow a redirect, because its command does not depend on connection state such as
   * SELECT or WATCH. In a transaction, only the first command can be redirected.
   */
  private canFollow(client: Client): boolean {
    if (client.db !== 0 || client.isMuted || client.watched !== null) return false;
    return (client.transaction?.commands.length ?? 0) === 0 && !client.isTool && !client.wantsWholeCluster;
  }
}
