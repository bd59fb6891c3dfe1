/**
 * Computes the *route* of each partition from this node's point of view: which node coordinates the partition, which
 * replicas receive its writes and reads, and which fallback nodes replace unreachable ones (the sloppy quorum of the
 * Dynamo paper, section 4.6). A partition's *home replicas* are the first N nodes of its preference list.
 *
 * A route is derived from the ring and from this node's view of its peers. It is computed on first use and cached until
 * either changes, which starts a new *epoch*. Invariant: `Routes.of` never returns a route of an earlier epoch.
 *
 * Every command looks up a route, so routes should stay in the processor's cache. A route therefore does not name its
 * partition, and partitions with the same nodes share one object. Three healthy nodes need only three routes and one
 * replica set for writes.
 */
import { assert } from '../../base/assert.ts';
import { MAX_PARTITIONS } from '../../ring/layout.ts';
import type { Journal } from '../../store/journal/journal.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';
import { emptyReplicaSet, type Quota, type ReplicaSet } from '../quorum/quorum-batch.ts';
import { RANK_ORDER, type Readiness } from '../readiness/readiness.ts';

const NO_PEERS: readonly Peer[] = [];
/** The first character code used for nodes in the cache keys of routes. It is above ASCII, to avoid the separators. */
const FIRST_NODE_NAME = 128;

export interface RouteOptions {
  /** The quorums R and W: the number of replicas that a read consults, and that a write waits for. */
  r: number;
  w: number;
  /**
   * The minimum copies without which a write or a read fails. If a minimum is above 1, fallbacks do not count. Without
   * a partition, the result is high enough for every partition.
   */
  writeMin: (partition?: number) => number;
  readMin: (partition?: number) => number;
  /** The number of other replicas that must fsync a write before it is acknowledged (`durable-writes`). */
  durable: () => number;
  /**
   * Returns true if coordinators evict unused keys. A read at another replica is then compared with the coordinator
   * first, so that the coordinator sees the access.
   */
  evicts: () => boolean;
}

export interface RouteDeps {
  ring: Ring;
  peers: Peers;
  journal: Journal;
  self: string;
  options: RouteOptions;
  readiness: Pick<Readiness, 'rank' | 'isAvoided' | 'objections' | 'isRelayed' | 'avoidsNobody' | 'warmingPattern'>;
}

/** The coordinator and the replica sets of one or more partitions, as this node sees them in one epoch. */
export interface Route {
  epoch: number;
  /** The coordinating peer. Null if this node coordinates, or if `isUnreachable` is true. */
  coordinator: Peer | null;
  /** True if no node that could coordinate is reachable. */
  isUnreachable: boolean;
  /** True if this node is one of the home replicas. */
  isHome: boolean;
  /** True if there are at least two home replicas, so that a forwarded write can get a second copy. */
  isReplicated: boolean;
  /** True if there are, but fewer than two of them are healthy and accept writes. */
  lacksSecondCopy: boolean;
  /**
   * The other home replicas, if too few are healthy for a minimum of copies or for `durable-writes`. Otherwise null.
   */
  homesIfTooFew: readonly Peer[] | null;
  write: ReplicaSet;
  /** The replica set for conditional writes, which replicas may refuse. Equal to `write` if all nodes are healthy. */
  conditionalWrite: ReplicaSet;
  /** The replica set for writes of forwarded commands. These need a second copy even if W is 1. */
  forwardedWrite: ReplicaSet;
  read: ReplicaSet;
  /**
   * Null unless this is the route of a key group. `unservedSince` is the time since which the group has had no
   * coordinator (see `Group.commandTime`), or null while it has one.
   */
  keyGroup: { unservedSince: number | null } | null;
}

/**
 * Returns the route of a key group (`cluster/consensus`). Its replica sets are empty, since the group's log replicates.
 */
export function loggedRoute(coordinator: Peer | null, unservedSince: number | null): Route {
  const none = emptyReplicaSet();
  const replicaSets = { write: none, conditionalWrite: none, forwardedWrite: none, read: none };
  const facts = { isHome: false, isReplicated: false, lacksSecondCopy: false, homesIfTooFew: null };
  return {
    epoch: 0,
    coordinator,
    isUnreachable: unservedSince !== null,
    ...facts,
    ...replicaSets,
    keyGroup: { unservedSince },
  };
}

/** The replica set of a write while it is being assembled. The fields are those of `ReplicaSet` and `Quota`. */
interface WritePlan {
  targets: Peer[];
  hintFor: (string | null)[];
  absentOwners: string[];
  /** The targets that count towards W: home replicas and their fallbacks. */
  counted: Peer[];
  fallbackFor: (Peer | null)[];
  ownCopies: number;
}

/** Returns a quota among peers of which none is a fallback. */
function quotaOf(peers: readonly Peer[], need: number, durable: boolean): Quota {
  return { peers, need, fallbackFor: peers.map(() => null), durable };
}

export class Routes {
  private readonly ring: Ring;
  private readonly peers: Peers;
  private readonly journal: Journal;
  private readonly self: string;
  private readonly options: RouteOptions;
  private readonly readiness: RouteDeps['readiness'];
  private readonly routes = new Array<Route | null>(MAX_PARTITIONS).fill(null);
  private readonly replicaSets = new Map<string, ReplicaSet>();
  private setsEpoch = -1;
  /** A number for each replica set, used in the keys of `shared`. */
  private readonly setNumbers = new Map<ReplicaSet, number>();
  /** The distinct routes of this epoch, keyed by their contents. */
  private readonly shared = new Map<string, Route>();
  /** The routes of this epoch, keyed by the lists of nodes that they were computed from. */
  private readonly patterns = new Map<string, Route>();
  private readonly nodeNames = new Map<string, string>();
  private areAllHealthy = false;

  constructor(deps: RouteDeps) {
    this.ring = deps.ring;
    this.peers = deps.peers;
    this.journal = deps.journal;
    this.self = deps.self;
    this.options = deps.options;
    this.readiness = deps.readiness;
  }

  /** A counter that grows whenever the ring or this node's view of a peer changes. */
  get epoch(): number {
    return this.peers.epoch + this.ring.epoch;
  }

  writeMin(): number {
    return this.options.writeMin();
  }

  readMin(): number {
    return this.options.readMin();
  }

  /** Returns the current route of a partition. */
  of(partition: number): Route {
    const route = this.routes[partition];
    if (route !== null && route.epoch === this.epoch) return route;
    const fresh = this.makeRoute(partition);
    assert(fresh.epoch === this.epoch, 'a new route belongs to the current epoch');
    this.routes[partition] = fresh;
    return fresh;
  }

  /**
   * Returns the route of a partition, reusing the route of any partition with the same nodes in the same order. A new
   * epoch invalidates the routes of all partitions while clients wait, so computing each one would be too slow.
   */
  private makeRoute(partition: number): Route {
    this.startEpoch();
    const { ring } = this;
    const targetHomes = ring.isMoving(partition) ? this.nameOf(ring.targetHomes(partition)) : '';
    let name = `${this.nameOf(ring.homes(partition))}|${targetHomes}|`;
    if (!this.areAllHealthy) name += this.nameOf(ring.preferenceList(partition));
    name += this.readiness.warmingPattern(partition);
    const known = this.patterns.get(name);
    if (known !== undefined) return known;
    const route = this.computeRoute(partition);
    this.patterns.set(name, route);
    return route;
  }

  /** Returns a short cache key for a list of nodes, with one character per node in place of its long id. */
  private nameOf(ids: readonly string[]): string {
    const { nodeNames } = this;
    let name = '';
    for (const id of ids) {
      name += nodeNames.getOrInsertComputed(id, () => String.fromCharCode(FIRST_NODE_NAME + nodeNames.size));
    }
    return name;
  }

  /** Clears the cached routes and replica sets if the epoch has changed. */
  private startEpoch(): void {
    if (this.setsEpoch === this.epoch) return;
    this.setsEpoch = this.epoch;
    this.replicaSets.clear();
    this.setNumbers.clear();
    this.shared.clear();
    this.patterns.clear();
    this.nodeNames.clear();
    const { peers, self } = this;
    const ids = [...this.ring.members, ...[...peers.byId.keys()].filter((id) => this.ring.isOwner(id))];
    this.areAllHealthy =
      this.journal.failure === null &&
      this.readiness.avoidsNobody &&
      ids.every((id) => id === self || (peers.isHealthy(id) && peers.get(id).refusesUntil === 0));
  }

  private computeRoute(partition: number): Route {
    const { ring, peers, self } = this;
    const coordinatorId = this.chooseCoordinator(partition);
    const isUnreachable = coordinatorId === undefined;
    const coordinator = isUnreachable || coordinatorId === self ? null : peers.get(coordinatorId);
    const { r, w, writeMin, readMin } = this.options;
    const homes = ring.homes(partition);
    const isReplicated = Math.min(homes.length, ring.targetHomes(partition).length) > 1;
    const route: Route = {
      epoch: this.epoch,
      coordinator,
      isUnreachable,
      isHome: homes.includes(self),
      isReplicated,
      lacksSecondCopy: isReplicated && homes.filter((id) => peers.isHealthy(id) && !this.refusesWrites(id)).length < 2,
      homesIfTooFew: this.hasTooFewHealthy(partition) ? this.otherHomes(partition) : null,
      write: this.writeSet(partition, w, writeMin(partition), false),
      conditionalWrite: this.writeSet(partition, w, writeMin(partition), true),
      forwardedWrite: this.writeSet(partition, Math.max(2, w), writeMin(partition), true),
      read: this.readSet(partition, r, readMin(partition), this.options.evicts() ? coordinator : null),
      keyGroup: null,
    };
    const replicaSets = [route.write, route.conditionalWrite, route.forwardedWrite, route.read];
    const name = [
      coordinatorId ?? '',
      route.isHome,
      route.isReplicated,
      route.lacksSecondCopy,
      route.homesIfTooFew === null ? '' : homes.join(),
      replicaSets.map((replicas) => this.setNumbers.get(replicas)).join(),
    ].join('|');
    const known = this.shared.get(name);
    if (known !== undefined) return known;
    this.shared.set(name, route);
    return route;
  }

  /**
   * Returns the first healthy node of the preference list, or undefined if there is none. A node whose disk refuses
   * writes, or that is less ready than a healthy home replica, is chosen only if there is no other. A node whose
   * own links keep it from the replicas passes the partition's commands on to a peer.
   */
  private chooseCoordinator(partition: number): string | undefined {
    const { peers } = this;
    const list = this.ring.preferenceList(partition);
    const isFit = (id: string) => peers.isHealthy(id) && !this.refusesWrites(id) && !this.hasReadier(partition, id);
    const chosen = list.find(isFit) ?? list.find((id) => peers.isHealthy(id));
    if (chosen !== this.self || !this.isCutFromReplicas(partition)) return chosen;
    const others = list.filter((id) => id !== this.self && peers.isHealthy(id));
    return others.find((id) => !this.readiness.isAvoided(id)) ?? others[0] ?? chosen;
  }

  /** Returns true if this node reaches too few home replicas for two copies or a minimum, while other nodes reach more. */
  private isCutFromReplicas(partition: number): boolean {
    const { ring, peers, options, readiness } = this;
    const homes = ring.homes(partition);
    const needed = Math.min(homes.length, Math.max(2, options.writeMin(partition), options.readMin(partition)));
    return homes.filter((id) => peers.isHealthy(id)).length < needed && homes.some((id) => readiness.isRelayed(id));
  }

  private refusesWrites(id: string): boolean {
    return id === this.self ? this.journal.failure !== null : this.peers.get(id).refusesUntil > 0;
  }

  /** Returns true if too few home replicas are healthy for a minimum of copies or for `durable-writes`. */
  private hasTooFewHealthy(partition: number): boolean {
    const homes = this.ring.homes(partition);
    const min = Math.max(this.options.writeMin(partition), this.options.readMin(partition));
    if (min > 1 && homes.filter((id) => this.peers.isHealthy(id)).length < Math.min(homes.length, min)) return true;
    return this.healthyHomes(partition).length < this.durableCopies(partition);
  }

  /** Returns the node's rank as a number, which is lowest for a node that is ready. */
  private unreadiness(id: string, partition: number): number {
    const rank = this.readiness.rank(id, partition);
    return RANK_ORDER[rank] + (rank === 'avoid' ? this.readiness.objections(id, this.ring.homes(partition)) : 0);
  }

  /** Returns true if a healthy home replica is readier to coordinate the partition than the node `than`. */
  private hasReadier(partition: number, than: string): boolean {
    const own = this.unreadiness(than, partition);
    return this.ring.homes(partition).some((id) => this.peers.isHealthy(id) && this.unreadiness(id, partition) < own);
  }

  coordinates(partition: number): boolean {
    const route = this.of(partition);
    return !route.isUnreachable && route.coordinator === null;
  }

  /**
   * Returns the replica set for a write to the partition.
   * @param usual The write quorum W.
   * @param min The number of copies below which the write fails.
   * @param conditional True if replicas may refuse the write.
   * @param mayUseFallbacks True if fallback nodes may count in place of unhealthy home replicas.
   */
  writeSet(
    partition: number,
    usual: number,
    min: number,
    conditional: boolean,
    mayUseFallbacks = min === 1,
  ): ReplicaSet {
    const w = Math.max(usual, min);
    const homes = this.ring.homes(partition);
    const gaining = this.ring.gainingHomes(partition);
    const syncing = this.durableHomes(partition);
    const onlyResponsive = conditional && this.hasEnoughResponsive(homes, syncing, w);
    const plan = this.planReplicas(homes, gaining, onlyResponsive);
    if (mayUseFallbacks && !onlyResponsive) this.addFallbacks(plan, partition);

    const { targets, hintFor, absentOwners, counted, fallbackFor, ownCopies } = plan;
    const need = Math.max(0, Math.min(w, homes.length) - ownCopies);
    const quotas: Quota[] = [{ peers: counted, need, fallbackFor, durable: false }];
    if (this.ring.isMoving(partition)) quotas.push(this.targetHomesQuota(partition, w));
    // Only a replica that is sent the write can count, but the number that is needed stays the same.
    const durable = syncing.filter((peer) => targets.includes(peer));
    if (syncing.length > 0) quotas.push(quotaOf(durable, this.durableCopies(partition), true));
    return this.intern({
      targets,
      spares: [],
      hintFor,
      quotas,
      ownCopies,
      durable,
      // The flag matters only with fallbacks. Leaving it false otherwise lets plain and conditional writes share a set.
      conditional: conditional && fallbackFor.some((owner) => owner !== null),
      isForReads: false,
      min: Math.min(min, homes.length),
      absentOwners,
      quorumBatch: 0,
    });
  }

  /**
   * Returns true if the node is neither suspected nor the other end of a dead link (`cluster/readiness/dead-links`).
   */
  private isResponsive(id: string): boolean {
    const { peers, self, readiness } = this;
    return id === self || (peers.isHealthy(id) && !(readiness.isAvoided(self) && readiness.isAvoided(id)));
  }

  /**
   * Returns true if the responsive home replicas alone can meet the quorum `w`, and include all that must fsync. A
   * conditional write then skips the other nodes, because a refused write can be erased only if every node that was
   * sent it responds.
   */
  private hasEnoughResponsive(homes: readonly string[], syncing: readonly Peer[], w: number): boolean {
    const responsive = homes.filter((id) => this.isResponsive(id)).length;
    return responsive >= Math.max(2, Math.min(w, homes.length)) && syncing.every(({ id }) => this.isResponsive(id));
  }

  /** Begins a write plan with the home replicas and the nodes that are gaining the partition. */
  private planReplicas(homes: readonly string[], gaining: readonly string[], onlyResponsive: boolean): WritePlan {
    const ownCopies = homes.includes(this.self) ? 1 : 0;
    const plan: WritePlan = { targets: [], hintFor: [], absentOwners: [], counted: [], fallbackFor: [], ownCopies };
    for (const id of this.inOrder([...homes, ...gaining])) {
      const peer = this.peers.get(id);
      if (peer.link === null || peer.state === 'down' || (onlyResponsive && !this.isResponsive(id))) {
        plan.absentOwners.push(id);
        continue;
      }
      plan.targets.push(peer);
      plan.hintFor.push(null);
      if (!homes.includes(id)) continue;
      plan.counted.push(peer);
      plan.fallbackFor.push(null);
    }
    return plan;
  }

  /**
   * Adds a fallback for each unhealthy home replica: the next healthy node of the preference list. This node is the
   * first fallback if it coordinates without being a home replica.
   */
  private addFallbacks(plan: WritePlan, partition: number): void {
    const { ring, peers, self } = this;
    const homes = ring.homes(partition);
    const used = new Set<string>([...homes, ...ring.gainingHomes(partition), self]);
    for (const owner of homes) {
      if (owner === self || peers.get(owner).isHealthy) continue;
      if (plan.ownCopies === 0) {
        plan.ownCopies = 1;
        if (!plan.absentOwners.includes(owner)) plan.absentOwners.push(owner);
        continue;
      }
      const fallback = ring.preferenceList(partition).find((id) => !used.has(id) && peers.isHealthy(id));
      if (fallback === undefined) continue;
      used.add(fallback);
      const peer = peers.get(fallback);
      plan.targets.push(peer);
      plan.hintFor.push(owner);
      plan.counted.push(peer);
      plan.fallbackFor.push(peers.get(owner));
    }
  }

  /** Returns the quota that a write to a moving partition must also meet among the partition's future home replicas. */
  private targetHomesQuota(partition: number, w: number): Quota {
    const { ring, peers, self } = this;
    const targetHomes = ring.targetHomes(partition);
    const others = targetHomes.filter((id) => id !== self).map((id) => peers.get(id));
    const ownCopies = targetHomes.includes(self) ? 1 : 0;
    return quotaOf(others, Math.max(0, Math.min(w, targetHomes.length) - ownCopies), false);
  }

  /** Returns the ids without this node's, in cyclic order starting after this node. This spreads the load evenly. */
  private inOrder(ids: readonly string[]): string[] {
    const { self } = this;
    return [...ids.filter((id) => id > self).sort(), ...ids.filter((id) => id < self).sort()];
  }

  private otherHomes(partition: number): Peer[] {
    return this.inOrder(this.ring.homes(partition)).map((id) => this.peers.get(id));
  }

  /** Returns the other healthy home replicas, the readiest first. Equally ready ones keep the order of `inOrder`. */
  private healthyHomes(partition: number): Peer[] {
    const healthy = this.otherHomes(partition).filter((peer) => peer.isHealthy);
    return healthy.sort((a, b) => this.unreadiness(a.id, partition) - this.unreadiness(b.id, partition));
  }

  /** Returns how many other replicas must fsync a write: `durable-writes`, or all of them if there are fewer. */
  private durableCopies(partition: number): number {
    return Math.min(this.options.durable(), this.ring.homes(partition).filter((id) => id !== this.self).length);
  }

  /**
   * Returns the replicas that must fsync a write. Normally these are the last choices for comparing reads, so that an
   * fsync delays the fewest commands. If too few replicas are in good health, all other home replicas are returned.
   */
  private durableHomes(partition: number): readonly Peer[] {
    const need = this.durableCopies(partition);
    if (need === 0) return NO_PEERS;
    const fit = this.healthyHomes(partition).filter(
      (peer) => peer.refusesUntil === 0 && !this.readiness.isAvoided(peer.id),
    );
    return fit.length >= need ? fit.slice(-need) : this.otherHomes(partition);
  }

  /**
   * Returns the replica set for a read: the peers that compare it, and the spares to which it can be hedged.
   * @param first A peer to prefer over all others, or null.
   */
  private readSet(partition: number, r: number, min: number, first: Peer | null): ReplicaSet {
    const { ring, self } = this;
    const homes = ring.homes(partition);
    const healthy = this.healthyHomes(partition);
    // A minimum above 1 can fail the read, so suspected replicas are tried too. The suspicion may be wrong.
    const suspected = min > 1 ? this.otherHomes(partition).filter((peer) => !peer.isHealthy) : [];
    const all = [...healthy, ...suspected];
    const candidates = first !== null && all.includes(first) ? [first, ...all.filter((peer) => peer !== first)] : all;
    const copies = homes.includes(self) ? 1 : 0;
    const need = Math.max(0, Math.min(Math.max(r, min), homes.length) - copies);
    const targets = candidates.slice(0, need);
    return this.intern({
      targets,
      spares: candidates.slice(need),
      hintFor: targets.map(() => null),
      quotas: [quotaOf(targets, need, false)],
      ownCopies: min > 1 ? copies : 1,
      durable: NO_PEERS,
      conditional: false,
      isForReads: true,
      min: Math.min(min, homes.length),
      absentOwners: [],
      quorumBatch: 0,
    });
  }

  /** Returns the shared instance of an equal replica set, so that a quorum batch has few distinct sets to count. */
  private intern(replicas: ReplicaSet): ReplicaSet {
    this.startEpoch();
    const ids = (list: readonly Peer[]) => list.map((peer) => peer.id).join();
    const name = [
      ids(replicas.targets),
      ids(replicas.spares),
      replicas.hintFor.join(),
      replicas.quotas.map((quota) => `${ids(quota.peers)}/${quota.need}`).join(';'),
      replicas.ownCopies,
      replicas.conditional
        ? replicas.quotas.map((quota) => quota.fallbackFor.map((peer) => peer?.id ?? '').join()).join(';')
        : '',
      replicas.min,
      replicas.isForReads,
      replicas.absentOwners.join(),
      ids(replicas.durable),
    ].join('|');
    const known = this.replicaSets.get(name);
    if (known !== undefined) return known;
    assert(replicas.hintFor.length === replicas.targets.length, 'each target of a replica set has an entry in hintFor');
    assert(new Set(replicas.targets).size === replicas.targets.length, 'no peer is a target of a replica set twice');
    this.replicaSets.set(name, replicas);
    this.setNumbers.set(replicas, this.setNumbers.size);
    return replicas;
  }
}

/**
 * Returns true if full disks keep a write from the copies without which it fails: its minimum, its durable quota, or the
 * second copy of a forwarded write.
 */
export function lacksRoom({ targets, quotas, min, ownCopies }: ReplicaSet, isForwarded: boolean): boolean {
  let withRoom = 0;
  for (let i = 0; i < targets.length; i++) if (!targets[i].isFull) withRoom++;
  if (withRoom === targets.length) return false;
  if (isForwarded && withRoom === 0) return true;
  return (min > 1 && countWithRoom(quotas[0].peers) + ownCopies < min) || quotas.some(lacksDurableRoom);
}

const countWithRoom = (peers: readonly Peer[]) => peers.filter((peer) => !peer.isFull && peer.mayAnswer).length;
const lacksDurableRoom = ({ peers, need, durable }: Quota) => durable && countWithRoom(peers) < need;

/** Returns true if too few home replicas can still respond to meet the replica set's minimum or its durable quota. */
export function lacksHomes({ homesIfTooFew, isHome }: Route, { min, quotas }: ReplicaSet): boolean {
  if (homesIfTooFew === null) return false;
  const others = homesIfTooFew.filter((peer) => peer.mayAnswer).length;
  return (min > 1 && others + (isHome ? 1 : 0) < min) || quotas.some(({ durable, need }) => durable && others < need);
}
