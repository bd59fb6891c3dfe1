/**
 * Decides which role `INFO` reports to StackExchange.Redis in Sentinel mode (`services/failover/stackexchange`).
 *
 * Such a multiplexer learns of all members from `CLUSTER NODES`, and may have several connections to one node. The
 * invariant is that only one of its connections is told `master`, at the elected master. A connection keeps its role
 * for life. To change the role, the node closes the connection, and the library reconnects and reads the role again.
 *
 * Naming the other members in `SENTINEL REPLICAS` is no alternative. The library would choose one of several masters by
 * itself, and its release 2.8.58 never goes back on that choice.
 */

import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import { traitsOf } from '../../connection/client-libraries.ts';
import type { Election, Roles, Server } from '../../services/context.ts';
import {
  hasOwnSubscriptions,
  isMultiplexerId,
  multiplexerIdAhead,
  usesMastersInTurn,
} from '../../services/failover/stackexchange.ts';
import { standingOf } from '../../services/failover/standing.ts';
import type { Drain } from '../clients/drain.ts';
import { COMPARE_MS, hostOf, type Multiplexer, SentinelMultiplexers } from './sentinel-multiplexers.ts';

/** The longest wait for the rest of a handshake and for this node's start, and the time between two checks, in ms. */
const HANDSHAKE_MS = 1500;
const POLL_MS = 5;
/** The library gets this many ms to read a role, before its connection for subscriptions becomes ready. */
const READ_ROLE_MS = 50;
/** A multiplexer gets this many ms to find its master, before this node closes a connection to make it look again. */
export const SEARCH_MS = 1000;
/** Subscriptions move to the master this many ms after a switch, and after their multiplexer has connected to it. */
const GATHER_MS = 1500;

interface Entry extends Multiplexer {
  /** The monotonic time since which the multiplexer may be without a master, or null. */
  searchesSince: number | null;
}

export class MultiplexerRoles implements Roles {
  private readonly multiplexers = new Map<string, Entry>();
  /** The multiplexer of each connection that has asked for its role, or null if the connection has given no id. */
  private readonly entries = new WeakMap<Client, Entry | null>();
  private readonly roles = new WeakMap<Client, 'master' | 'replica'>();
  /** The connections that were opened while this node knew no master. */
  private readonly unguided = new WeakSet<Client>();
  /** The separate connections that multiplexers open for their subscriptions in RESP2, each with the id. */
  private readonly subscribers = new Map<Client, string>();
  private readonly inSentinelMode: SentinelMultiplexers;
  /** The master that this node has named last, or null if the other members may have chosen another without it. */
  private master: string | null = null;
  private comparesAt = 0;
  /** The multiplexers whose subscriptions are to move to the master, each with the monotonic time for that. */
  private readonly gathersAt = new Map<string, number>();
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly election: Election;
  private readonly drain: Drain;

  constructor(server: Server, cluster: Cluster, election: Election, drain: Drain) {
    this.server = server;
    this.cluster = cluster;
    this.election = election;
    this.drain = drain;
    this.inSentinelMode = new SentinelMultiplexers(server, cluster, this.multiplexers);
    this.inSentinelMode.onArrival = (id) => {
      if (this.multiplexers.has(id)) this.gatherSoon(id);
    };
  }

  isReplicaFor(client: Client): boolean {
    return this.roles.get(client) === 'replica';
  }

  lacksRole(client: Client): boolean {
    return usesMastersInTurn(this.server.config, client) && !client.isSentinel && !this.entries.has(client);
  }

  async assign(client: Client): Promise<void> {
    this.entries.set(client, null);
    await this.waitUntil(client, () => !this.cluster.readiness.isStarting && multiplexerIdAhead(client) !== null);
    const id = multiplexerIdAhead(client);
    if (id === null) return;
    const entry = this.multiplexers.get(id) ?? this.add(id, hostOf(client));
    this.entries.set(client, entry);
    entry.connections.add(client);
    this.dropClosed(entry);
    const getsMap = this.server.config.bool('cluster-commands');
    await this.inSentinelMode.compare([entry], getsMap && this.election.master === this.cluster.self);
    this.followElection();
    const isMaster = this.master === this.cluster.self && this.mastersOf(entry).length === 0;
    this.roles.set(client, isMaster || !this.inSentinelMode.has(id) ? 'master' : 'replica');
    if (this.master === null) this.unguided.add(client);
    entry.searchesSince = null;
  }

  followsMaster(client: Client): boolean {
    return this.inSentinelMode.has(this.entries.get(client)?.id ?? '');
  }

  onEcho(client: Client, id: string): Promise<void> | null {
    if (!traitsOf(client).isMultiplexer || this.entries.has(client) || !isMultiplexerId(id)) return null;
    this.subscribers.set(client, id);
    if (!this.inSentinelMode.has(id) && !this.cluster.readiness.isStarting) return null;
    // Until the library has read this node's role, it takes the node for a master, and may subscribe here as well.
    const hasRole = () => [...(this.multiplexers.get(id)?.connections ?? [])].some((one) => this.roles.has(one));
    return this.waitUntil(client, hasRole).then(() => this.cluster.sleep(READ_ROLE_MS));
  }

  /** The server calls this every `CRON_MS`, with the monotonic time. */
  check(now: number): void {
    this.followElection();
    const outdated = this.straySubscribers(now);
    for (const entry of this.multiplexers.values()) {
      this.dropClosed(entry);
      if (entry.connections.size === 0) this.multiplexers.delete(entry.id);
      else if (this.inSentinelMode.has(entry.id)) for (const one of this.outdatedOf(entry, now)) outdated.push(one);
    }
    for (const client of this.subscribers.keys()) if (client.isClosed) this.subscribers.delete(client);
    const open = outdated.filter(({ state }) => state.presence === 'present');
    if (open.length > 0) void this.drain.closeAll(open);
    if (now >= this.comparesAt || this.inSentinelMode.hasNewListener()) {
      this.comparesAt = now + COMPARE_MS;
      void this.inSentinelMode.compare([...this.multiplexers.values()], false);
    }
    this.inSentinelMode.forgetOld(now);
  }

  /**
   * Returns the connections whose subscriptions are to move to the master now. A multiplexer without a master
   * subscribes at any replica, and sometimes at two. The subscriptions do not move at other times, because a
   * program may prefer a replica.
   */
  private straySubscribers(now: number): Client[] {
    const due = new Set([...this.gathersAt].filter(([, at]) => at <= now).map(([id]) => id));
    for (const id of due) this.gathersAt.delete(id);
    if (due.size === 0 || this.master === this.cluster.self) return [];
    const idOf = (client: Client) => this.entries.get(client)?.id ?? this.subscribers.get(client) ?? '';
    if (this.master === null) for (const id of due) this.gatherSoon(id);
    return [...this.server.clients.values()].filter((client) => due.has(idOf(client)) && hasOwnSubscriptions(client));
  }

  private gatherSoon(id: string): void {
    if (this.inSentinelMode.has(id)) this.gathersAt.set(id, this.server.clock.monotonic() + GATHER_MS);
  }

  /** Returns the connections of a multiplexer in Sentinel mode that are to be closed now. */
  private outdatedOf(entry: Entry, now: number): Client[] {
    const masters = this.mastersOf(entry);
    const replicas = [...entry.connections].filter((client) => this.isReplicaFor(client));
    const wanted = this.master === this.cluster.self ? 1 : 0;
    if (masters.length > wanted) return masters.slice(wanted);
    // A connection that is in its handshake is about to become the master.
    if (masters.length < wanted) return replicas.length < entry.connections.size ? [] : replicas.slice(-1);
    const doubtful = this.doubtfulOf(masters[0], replicas);
    entry.searchesSince = doubtful.length === 0 ? null : (entry.searchesSince ?? now);
    return now - (entry.searchesSince ?? now) >= SEARCH_MS ? doubtful : [];
  }

  /** Returns the connections whose end makes the multiplexer find its master, if it may have none. */
  private doubtfulOf(inUse: Client | undefined, replicas: Client[]): Client[] {
    // The multiplexer may listen only to this node's Sentinel port. It asks all Sentinels when a connection ends.
    if (inUse === undefined) return replicas.filter((c) => this.master === null || this.unguided.has(c));
    // A connection that has been silent since another arrived may have broken without this node's knowledge.
    return replicas.some(({ createdMs }) => createdMs > inUse.input.lastMs) ? [inUse] : [];
  }

  private mastersOf({ connections }: Entry): Client[] {
    return [...connections].filter((client) => !client.isClosed && this.roles.get(client) === 'master');
  }

  private followElection(): void {
    const mayBeOutvoted = () => standingOf(this.cluster, this.server.clock.monotonic()) === 'cut-off';
    const master = this.election.master ?? (mayBeOutvoted() ? null : this.master);
    if (master === this.master) return;
    this.master = master;
    this.comparesAt = 0;
    for (const id of [...this.multiplexers.keys(), ...this.subscribers.values()]) this.gatherSoon(id);
  }

  /** Resolves when the condition holds or the client has gone, and at the latest after `HANDSHAKE_MS`. */
  private async waitUntil(client: Client, condition: () => boolean): Promise<void> {
    for (let ms = 0; ms < HANDSHAKE_MS && !client.isClosed; ms += POLL_MS) {
      await this.cluster.sleep(POLL_MS);
      if (condition()) return;
    }
  }

  private add(id: string, host: string): Entry {
    const entry: Entry = { id, host, connections: new Set(), searchesSince: null };
    this.multiplexers.set(id, entry);
    return entry;
  }

  private dropClosed({ connections }: Entry): void {
    for (const client of connections) if (client.isClosed) connections.delete(client);
  }
}
