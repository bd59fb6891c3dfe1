/**
 * Finds out which multiplexers of StackExchange.Redis (`services/failover/stackexchange`) are in Sentinel mode. Their
 * handshake is the same as in plain mode, where any node must be a master. So the nodes combine what they see.
 *
 * A multiplexer counts as in Sentinel mode if its host listens at some Sentinel port as that library does, and if it
 * connects to the elected master or has several connections for commands. A plain multiplexer on such a host may
 * count too. It still works, because it then learns of all members, which its host can reach.
 *
 * All nodes remember the result, because a node needs it most when it is cut off and can ask nobody.
 */

import { hostAndPort } from '../../base/address.ts';
import type { Output } from '../../base/codec.ts';
import { ASK_MULTIPLEXERS } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Client } from '../../connection/client.ts';
import { CHANNEL } from '../../connection/subscriptions.ts';
import type { Server } from '../../services/context.ts';

/** A node compares its multiplexers with its peers every so many ms. */
export const COMPARE_MS = 20_000;
/** A multiplexer that no node has mentioned for this many ms is forgotten. */
export const FORGET_MS = 3 * COMPARE_MS;
/** Beyond this many multiplexers, the one that has gone unmentioned for longest is forgotten. */
const MAX_REMEMBERED = 50_000;
const ASK_MS = 500;
/** The library subscribes to this channel at one Sentinel. It does not tell a Sentinel its name. */
const NEW_SENTINEL = '+sentinel';

/** The flags in which a node tells what it sees of a multiplexer. */
const IN_SENTINEL_MODE = 1;
const HOST_LISTENS = 2;
const CONNECTED = 4;
const ARRIVES_AT_MASTER = 8;

/** A multiplexer that is connected to this node. */
export interface Multiplexer {
  readonly id: string;
  readonly host: string;
  /** Its connections for commands, from the oldest to the newest. */
  readonly connections: Set<Client>;
}

export const hostOf = (client: Client): string => hostAndPort(client.connection.remote).host;

export class SentinelMultiplexers {
  /** Is called when a multiplexer connects to a peer that is the elected master. */
  onArrival: (id: string) => void = () => {};
  /** The ids of the multiplexers in Sentinel mode, in the order of their last mention, with its monotonic time. */
  private readonly mentionedAt = new Map<string, number>();
  private knownHosts = new Set<string>();
  private readonly server: Server;
  private readonly cluster: Cluster;
  private readonly local: ReadonlyMap<string, Multiplexer>;

  constructor(server: Server, cluster: Cluster, local: ReadonlyMap<string, Multiplexer>) {
    this.server = server;
    this.cluster = cluster;
    this.local = local;
    cluster.rpc.on(ASK_MULTIPLEXERS, (_, multiplexers) => this.respond(multiplexers));
  }

  has(id: string): boolean {
    return this.mentionedAt.has(id);
  }

  /**
   * Asks the peers about these multiplexers, and tells them which are in Sentinel mode.
   * @param isArrival true if they are in their handshake with the elected master, which can tell them of all members
   */
  async compare(multiplexers: readonly Multiplexer[], isArrival: boolean): Promise<void> {
    if (multiplexers.length === 0) return;
    for (const { id } of multiplexers) if (this.has(id)) this.remember(id);
    const flags = await this.askPeers(multiplexers, isArrival);
    const hosts = this.listeningHosts();
    const found = multiplexers.filter(({ id, host, connections }, i) => {
      const listens = hosts.has(host) || (flags[i] & HOST_LISTENS) !== 0;
      const hasSeveral = connections.size > 1 || (flags[i] & CONNECTED) !== 0;
      return !this.has(id) && ((flags[i] & IN_SENTINEL_MODE) !== 0 || (listens && (isArrival || hasSeveral)));
    });
    for (const { id } of found) this.remember(id);
    if (found.length > 0) await this.askPeers(found, isArrival);
  }

  /** Returns true if a host has begun to listen here since the last call, so that `compare` may find more. */
  hasNewListener(): boolean {
    if ([...this.local.keys()].every((id) => this.has(id))) return false;
    const known = this.knownHosts;
    this.knownHosts = this.listeningHosts();
    return [...this.knownHosts].some((host) => !known.has(host));
  }

  forgetOld(now: number): void {
    for (const [id, at] of this.mentionedAt) {
      if (now - at < FORGET_MS && this.mentionedAt.size <= MAX_REMEMBERED) return;
      this.mentionedAt.delete(id);
    }
  }

  private remember(id: string): void {
    this.mentionedAt.delete(id);
    this.mentionedAt.set(id, this.server.clock.monotonic());
  }

  private listeningHosts(): Set<string> {
    const audience = this.server.channels.subscribers.sentinelAudience(NEW_SENTINEL);
    return new Set(audience.filter((client) => client.subscriptions!.names[CHANNEL].has(NEW_SENTINEL)).map(hostOf));
  }

  /** Resolves with the union of the peers' flags for each multiplexer. A peer that does not respond adds none. */
  private async askPeers(multiplexers: readonly Multiplexer[], isArrival: boolean): Promise<Uint8Array> {
    const { peers, rpc } = this.cluster;
    const flags = new Uint8Array(multiplexers.length);
    const question = multiplexers.map(({ id, host }) => ({
      id,
      host,
      flags: (this.has(id) ? IN_SENTINEL_MODE : 0) | (isArrival ? ARRIVES_AT_MASTER : 0),
    }));
    const add = (theirs: number[]) => {
      for (let i = 0; i < flags.length; i++) flags[i] |= theirs[i];
    };
    const healthy = [...peers.byId.values()].filter((peer) => peer.isHealthy);
    await Promise.allSettled(healthy.map((peer) => rpc.call(peer, ASK_MULTIPLEXERS, question, ASK_MS).then(add)));
    return flags;
  }

  private respond(multiplexers: Output<typeof ASK_MULTIPLEXERS.question>): number[] {
    const hosts = this.listeningHosts();
    return multiplexers.map(({ id, host, flags }) => {
      if (flags & IN_SENTINEL_MODE) this.remember(id);
      if (flags & ARRIVES_AT_MASTER) this.onArrival(id);
      const isConnected = [...(this.local.get(id)?.connections ?? [])].some((client) => !client.isClosed);
      return (
        (this.has(id) ? IN_SENTINEL_MODE : 0) | (hosts.has(host) ? HOST_LISTENS : 0) | (isConnected ? CONNECTED : 0)
      );
    });
  }
}
