/**
 * Decides which node lists which keys for Redis Cluster clients (`cluster-enabled`).
 *
 * Such a client sends SCAN, KEYS and DBSIZE to each master in its slot map, and combines the replies. Redis corrects a
 * stale map with MOVED. Here every node serves every key, so a client may never refresh its map: it does not learn of a
 * node that was down when it fetched the map, and ioredis forgets a node whose connection has closed. The keys are
 * therefore divided only among the *listers*: the members that have been running, and in every map, since the first map
 * was given to a client. If no such member is left, the member whose last absence is the oldest lists all keys. Other
 * members list nothing.
 *
 * The nodes send each other the maps that they have given out. Each time value merges by minimum or by maximum, so all
 * nodes arrive at the same listers whatever the order of messages. They also compare their results before replying.
 *
 * A client's map may still lack a lister, if the client was idle while all masters that it knows restarted. So the last
 * map given to each client machine is kept too, and such a client gets an error that makes it fetch a new map.
 */

import type { Output } from '../../base/codec.ts';
import { OLD_MAP, PARTS_UNSETTLED } from '../../base/errors.ts';
import { MAX_MAPPED_HOSTS } from '../../base/limits.ts';
import { maxOf, minOf } from '../../base/lists.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { CallError } from '../../cluster/bus/rpc.ts';
import { ASK_LISTERS } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import type { Clock } from '../../ports/clock.ts';

/** The timeout for a peer to report its listers, in ms. Nodes compare up to `TRIES` times, `REST_MS` apart. */
const ASK_MS = 1000;
const TRIES = 12;
const REST_MS = 250;
const NEVER = Number.MAX_SAFE_INTEGER;
/** A kept map names a master by this many digits of its id. */
const ID_DIGITS = 8;

/** The last map that a client machine was given. */
interface GivenMap {
  at: number;
  masters: readonly string[];
}

/** This node's part in the division of the keys among the listers. */
export interface Division {
  /** Equal on nodes that divide the keys alike. */
  name: string;
  has(partition: number): boolean;
  /** True if all members are up, and every key is on its home replicas and nowhere else. */
  isCalm: boolean;
  /** Returns when a node was last absent, or 0 for never. Unless `isCalm`, a recently absent node may lack keys. */
  missed(id: string): number;
}

const short = (id: string) => id.slice(0, ID_DIGITS);

type GivenMaps = NonNullable<Output<typeof ASK_LISTERS.question>>;

export class ScanOwners {
  private readonly cluster: Cluster;
  private readonly clock: Clock;
  /** When any node first gave out a map. All times are ms since 1970. */
  private firstMapAt = NEVER;
  /** For each node id: when the node last started, or was last left out of a map. */
  private readonly missedAt = new Map<string, number>();
  /** The last map given to each client machine, by the machine's address. */
  private readonly maps = new Map<string, GivenMap>();

  constructor(cluster: Cluster, clock: Clock) {
    this.cluster = cluster;
    this.clock = clock;
    this.missedAt.set(cluster.self, Math.floor(clock.now()));
    cluster.rpc.on(ASK_LISTERS, (_, given) => {
      if (given !== null) this.merge(given);
      return { name: this.name, isCalm: this.isCalm };
    });
  }

  // ------------------------------------------------------------------ the maps that were given

  /** Records that a client on the machine `host` is given a slot map with these masters, and informs the peers. */
  give(host: string, masters: readonly string[]): void {
    const { membership, ring, peers } = this.cluster;
    const now = Math.floor(this.clock.now());
    const names = masters.map(short).sort();
    const missed = [...ring.members, ...membership.knownNodes().map((k) => k.id)].filter((id) => !masters.includes(id));
    const isNewer = missed.length > 0 || this.maps.get(host)?.masters.join() !== names.join();
    if (!isNewer) return;
    // The new map's time exceeds the recorded absences and the host's previous map, even if clocks are skewed.
    const at = Math.max(now, (this.maps.get(host)?.at ?? 0) + 1, maxOf([...this.missedAt.values()].map((t) => t + 1)));
    this.firstMapAt = Math.min(this.firstMapAt, at);
    for (const id of missed) this.missedAt.set(id, at);
    this.keep(host, { at, masters: names });
    for (const peer of peers.byId.values()) this.tell(peer, [host]);
  }

  /** Sends all recorded maps to a peer that has a new link or is reachable again. */
  met(peer: Peer): void {
    this.tell(peer, [...this.maps.keys()]);
  }

  private keep(host: string, map: GivenMap): void {
    this.maps.delete(host);
    this.maps.set(host, map);
    if (this.maps.size > MAX_MAPPED_HOSTS) this.maps.delete(this.maps.keys().next().value!);
  }

  private tell(peer: Peer, hosts: readonly string[]): void {
    // A failure is ignored, because the maps are sent again when the peer is next reachable.
    this.cluster.rpc.call(peer, ASK_LISTERS, this.givenTo(hosts), ASK_MS).catch(() => {});
  }

  private givenTo(hosts: readonly string[]): GivenMaps {
    const maps = hosts.map((host) => {
      const { at, masters } = this.maps.get(host)!;
      return { host, at, masters: masters.join() };
    });
    return { firstMapAt: this.firstMapAt, missedAt: [...this.missedAt], maps };
  }

  private merge({ firstMapAt, missedAt, maps }: GivenMaps): void {
    this.firstMapAt = Math.min(this.firstMapAt, firstMapAt);
    for (const [id, at] of missedAt) this.missedAt.set(id, Math.max(this.missedAt.get(id) ?? 0, at));
    for (const { host, at, masters } of maps)
      if (at > (this.maps.get(host)?.at ?? 0)) this.keep(host, { at, masters: masters.split(',') });
  }

  // ------------------------------------------------------------------ who lists

  private get healthy(): string[] {
    const { ring, peers } = this.cluster;
    return ring.members.filter((id) => peers.isHealthy(id));
  }

  private missed(id: string): number {
    const at = this.missedAt.get(id) ?? 0;
    return at < this.firstMapAt ? 0 : at;
  }

  /** The listers in this node's view. */
  private get ids(): string[] {
    const { healthy } = this;
    const missed = healthy.map((id) => this.missed(id));
    const first = minOf(missed);
    return healthy.filter((_, i) => missed[i] === first);
  }

  /** Everything that the division depends on, in this node's view. */
  get name(): string {
    const { ring } = this.cluster;
    return `${ring.name.hash} ${ring.hasLead} ${this.ids.map(short).join()}`;
  }

  private get isCalm(): boolean {
    const { ring, hints, repair } = this.cluster;
    const isWhole = this.healthy.length === ring.members.length && ring.movingPartitions().length === 0;
    return isWhole && hints.count === 0 && repair.strayPartitions === 0;
  }

  /**
   * Resolves with the division that all healthy members agree on. Resolves with null if a member runs without
   * `cluster-enabled`, as during a rolling restart that turns it on. Each node then lists what it coordinates.
   * @param host the machine of the requesting client
   */
  async agreed(host: string): Promise<Division | null> {
    const { cluster } = this;
    const { rpc, peers, self } = cluster;
    for (let tries = 0; tries < TRIES; tries++) {
      if (tries > 0) await cluster.sleep(REST_MS);
      if (cluster.readiness.isStarting) continue;
      const others = this.healthy.filter((id) => id !== self).map((id) => peers.get(id));
      // After a disagreement, the request also carries this node's state, so that the peers converge.
      const given = tries > 0 ? this.givenTo([]) : null;
      const answers = await Promise.allSettled(others.map((peer) => rpc.call(peer, ASK_LISTERS, given, ASK_MS)));
      if (answers.some((a) => a.status === 'rejected' && a.reason instanceof CallError && a.reason.isUnknown))
        return null;
      const views = answers.map((a) => (a.status === 'rejected' ? null : a.value));
      const { name } = this;
      if (views.every((view) => view?.name === name))
        return this.divide(host, this.isCalm && views.every((view) => view?.isCalm));
    }
    throw PARTS_UNSETTLED;
  }

  private divide(host: string, isCalm: boolean): Division {
    const { ring, self } = this.cluster;
    const { ids, name } = this;
    const masters = this.maps.get(host)?.masters;
    if (masters?.includes(short(self)) && !ids.every((id) => masters.includes(short(id)))) throw OLD_MAP;
    // In a healthy cluster the first home replica coordinates, so each node lists the slots that the map gives it.
    const listerOf = (p: number) => ring.targetHomes(p).find((id) => ids.includes(id)) ?? ids[p % ids.length];
    const own = Array.from({ length: ring.partitions }, (_, p) => listerOf(p) === self);
    return {
      name,
      has: (p) => own[p],
      isCalm,
      missed: (id) => this.missed(id),
    };
  }
}
