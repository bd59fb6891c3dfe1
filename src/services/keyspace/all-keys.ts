/**
 * Implements the commands that read the whole keyspace: SCAN, KEYS, RANDOMKEY, DBSIZE and DYNAMO SIBLINGS.
 *
 * A single node scans its own store. In a cluster these commands are scatter-gather: the client's node assigns each
 * partition to its coordinator, or to another home replica if the coordinator does not respond. Because one node makes
 * the whole assignment, no key is left out when nodes disagree about coordinators. If no node can serve a partition,
 * the command fails. Each step requests keys from all nodes at once, and advances the cursor only as far as every node
 * has scanned. A cursor is a position on the ring, so it is valid on every node.
 *
 * Redis Cluster clients send these commands to every node and combine the replies. For them (`cluster-enabled`) a node
 * scans only its *portion* of the partitions, in the same way. `scan-owners.ts` assigns the portions.
 */

import { hostAndPort } from '../../base/address.ts';
import { emptyBitmap, hasBit, setBit } from '../../base/bitmaps.ts';
import type { Output } from '../../base/codec.ts';
import {
  KEYS_INCOMPLETE,
  KEYS_MOVING,
  NO_HOMES_TO_READ,
  NO_HOMES_TO_WRITE,
  PARTS_CHANGED,
  WAITING_TO_JOIN,
} from '../../base/errors.ts';
import { minOf } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import { CallError } from '../../cluster/bus/rpc.ts';
import { ASK_COUNT, ASK_COUNT_OF, ASK_SCAN_OF, ASK_SIBLINGS_OF } from '../../cluster/bus/rpc-types.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { lacksHomes } from '../../cluster/replication/routes.ts';
import type { Config } from '../../config/config.ts';
import type { Client } from '../../connection/client.ts';
import { NONE } from '../../crdt/core/kinds.ts';
import type { Clock } from '../../ports/clock.ts';
import { POSITIONS, positionOf, slotOfPosition } from '../../ring/position.ts';
import { type Database, NO_LEAVES } from '../../store/keyspace/database.ts';
import { randomKey, type ScanStep, type Sought, type TypedStep } from '../../store/scan.ts';
import type { Store } from '../../store/store.ts';
import { OpenCursors } from './open-cursors.ts';
import { askLeaseHolders } from './peer-barrier.ts';
import { type Division, ScanOwners } from './scan-owners.ts';

/** The RPC for each kind of scan. */
const QUESTIONS: Record<Sought, typeof ASK_SCAN_OF> = { live: ASK_SCAN_OF, siblings: ASK_SIBLINGS_OF };

const COUNT_MS = 5000;
/** The timeout for a node to scan its partitions before another node is tried, in ms. It grows with each attempt. */
const SCAN_MS = 1000;
const SCAN_TRIES = 6;
/** The pause before a retry when no node can serve some partition, in ms. */
const SCAN_REST_MS = 250;
/** If counts by partition are unavailable, a database with fewer keys than this is counted by scanning it. */
const FEW_KEYS = tunable('count-by-scan-keys', 10_000, 1);
export const PAGE_KEYS = tunable('all-keys-page-keys', 4096, 1);

/** The partitions that this node walks for a client that asks every node. */
export interface Portion {
  has(partition: number): boolean;
  /** The agreed division of the partitions; null if the portion is simply what this node coordinates. */
  division: Division | null;
}

/** The parameters of one step of a scan. */
interface Walk {
  db: Database;
  cursor: number;
  count: number;
  sought: Sought;
}

interface Found {
  key: string;
  type: number;
  pos: number;
}

/** What one node has found, up to a position on the ring. */
interface Part {
  found: Found[];
  upTo: number;
}

/** A set of partitions, as a bitmap. */
type Partitions = Buffer;

/** Merges the results of all nodes in ring order, up to the position that every node has reached. */
function together(parts: readonly Part[]): TypedStep {
  const upTo = minOf(parts.map((p) => p.upTo));
  const seen = new Map<string, Found>();
  for (const part of parts) for (const f of part.found) if (f.pos < upTo) seen.set(f.key, f);
  const list = [...seen.values()].sort((a, b) => a.pos - b.pos);
  return { keys: list.map((f) => f.key), types: list.map((f) => f.type), cursor: upTo >= POSITIONS ? 0 : upTo };
}

/** Returns those of the home replicas that have been up longest. A replica that has just returned may lack writes. */
function longestThere(homes: string[], division: Division | null): string[] {
  if (division === null || division.isCalm) return homes;
  const first = minOf(homes.map(division.missed));
  return homes.filter((id) => division.missed(id) === first);
}

export class AllKeys {
  private readonly store: Store;
  private readonly cluster: Cluster | null;
  /** Assigns the portions for Redis Cluster clients; null unless `cluster-enabled` is set in a cluster. */
  readonly scanOwners: ScanOwners | null;
  readonly openCursors = new OpenCursors();
  /** The cursor and portion of each client's latest SCAN. */
  private readonly scans = new WeakMap<Client, { cursor: number; portion: Portion }>();

  constructor(store: Store, config: Config, clock: Clock, cluster: Cluster | null) {
    this.store = store;
    this.cluster = cluster;
    this.scanOwners = cluster !== null && config.bool('cluster-enabled') ? new ScanOwners(cluster, clock) : null;
    if (cluster !== null) this.answerPeers(cluster);
  }

  private answerPeers(cluster: Cluster): void {
    cluster.rpc.on(ASK_SCAN_OF, (_, question) => this.answerScan(question, 'live'));
    cluster.rpc.on(ASK_SIBLINGS_OF, (_, question) => this.answerScan(question, 'siblings'));
    cluster.rpc.on(ASK_COUNT, async (_, index) => {
      const db = this.store.keys.databases[index];
      return db === undefined ? 0 : await this.held(db);
    });
    cluster.rpc.on(ASK_COUNT_OF, async (_, { asked, db }) => {
      this.expectServed(asked);
      return await this.countHere(this.store.keys.databases[db], (p) => hasBit(asked, p));
    });
  }

  get isAlone(): boolean {
    return this.cluster === null || this.cluster.status.isAlone || this.cluster.ring.layout === null;
  }

  /** True if this node has not joined a cluster yet, so clients have to wait. */
  get isWaiting(): boolean {
    return this.cluster !== null && this.cluster.ring.layout === null;
  }

  /** Throws an error reply if this node has not joined a cluster yet. */
  mustHaveJoined(): void {
    if (this.isWaiting) throw WAITING_TO_JOIN;
  }

  /**
   * Throws like `mustHaveJoined`, and also while some keys are between two slots.
   * @param since the list of groups with which the caller has begun, and which must still be in effect
   */
  mustHaveAllKeys(since = this.store.keys.groups): void {
    this.mustHaveJoined();
    if (this.store.keys.frozen !== null || this.store.keys.groups !== since) throw KEYS_MOVING;
  }

  /** Returns true if the client is expected to query every node and combine the replies, as in Redis Cluster. */
  addsUp(client: Client): boolean {
    return this.scanOwners !== null && !this.isAlone && !client.isTool && !client.wantsWholeCluster;
  }

  private get coordinated(): Portion {
    return { has: (p) => this.cluster!.routes.coordinates(p), division: null };
  }

  /** Resolves with the partitions that this node scans for a Redis Cluster client. */
  async portion(client: Client): Promise<Portion> {
    const division = await this.scanOwners!.agreed(hostAndPort(client.connection.remote).host);
    return division === null ? this.coordinated : { has: division.has, division };
  }

  // ------------------------------------------------------------------ walking

  /**
   * Live keys from `cursor` on, about `count` of them. Returned at once if everything is in memory.
   * @param portion null for all partitions
   */
  step(db: Database, cursor: number, count: number, portion: Portion | null = null): ScanStep | Promise<ScanStep> {
    if (!this.isAlone) return this.typed(db, cursor, count, portion);
    return this.withoutMove(() => this.store.scanner.step(db, cursor, count));
  }

  /** Runs a step of a walk for a client. The step fails if keys are moving, or have moved before it has ended. */
  private withoutMove<T>(step: () => T | Promise<T>): T | Promise<T> {
    const { groups } = this.store.keys;
    this.mustHaveAllKeys();
    const result = step();
    return result instanceof Promise ? result.finally(() => this.mustHaveAllKeys(groups)) : result;
  }

  /**
   * Runs one step of a Redis Cluster client's SCAN. It fails if the portions have changed since the scan began, because
   * the client's scans at the other nodes would then no longer complement this scan.
   * @param widen adds partitions to the portion
   */
  async scan(
    client: Client,
    db: Database,
    cursor: number,
    count: number,
    widen: (portion: Portion) => Portion,
  ): Promise<TypedStep> {
    const { groups } = this.store.keys;
    const last = this.scans.get(client);
    const portion = cursor !== 0 && last?.cursor === cursor ? last.portion : await this.portion(client);
    if (portion.division !== null && portion.division.name !== this.scanOwners!.name && cursor !== 0)
      throw PARTS_CHANGED;
    this.mustHaveAllKeys(groups);
    const step = await this.typed(db, cursor, count, widen(portion));
    this.scans.set(client, { cursor: step.cursor, portion });
    return step;
  }

  /** Works like `step`, and also finds the types that the scanner leaves open. */
  async typed(db: Database, cursor: number, count: number, portion: Portion | null = null): Promise<TypedStep> {
    return this.withoutMove(() => this.gather({ db, cursor, count, sought: 'live' }, portion));
  }

  /** Returns those of the next `count` keys that have siblings. It always covers all partitions. */
  withSiblings(db: Database, cursor: number, count: number): ScanStep | Promise<ScanStep> {
    return this.withoutMove<ScanStep>(() =>
      this.isAlone
        ? this.store.scanner.step(db, cursor, count, undefined, 'siblings')
        : this.gather({ db, cursor, count, sought: 'siblings' }, null),
    );
  }

  /** Throws if `write-min-nodes` refuses a write to one of the partitions, and so also a flush. */
  mustHaveHomesToWrite(): void {
    if (this.isAlone) return;
    const { ring, routes } = this.cluster!;
    for (let p = 0; p < ring.partitions; p++) if (lacksHomes(routes.of(p), routes.of(p).write)) throw NO_HOMES_TO_WRITE;
  }

  /** Throws if `read-min-nodes` refuses a read of one of the partitions, because its keys may be outdated here. */
  private mustHaveHomes(portion: Portion | null): void {
    const { ring, routes } = this.cluster!;
    for (let p = 0; p < ring.partitions; p++) {
      const route = routes.of(p);
      if (lacksHomes(route, route.read) && (portion?.has(p) ?? true)) throw NO_HOMES_TO_READ;
    }
  }

  /** Runs one step on each node that is assigned partitions, and merges the results. */
  private async gather(walk: Walk, portion: Portion | null): Promise<TypedStep> {
    if (this.isAlone) return together([await this.local(walk)]);
    this.mustHaveHomes(portion);
    if (portion?.division === null) return together([await this.local(walk, portion.has)]);
    const parts = await this.askShares(walk.cursor, portion, (peer, asked, timeoutMs) =>
      peer === null ? this.local(walk, (p) => hasBit(asked, p)) : this.ask(peer, walk, asked, timeoutMs),
    );
    return together(parts);
  }

  /**
   * Assigns the partitions from the cursor on, and calls `ask` for each assigned node; a null peer means this node. If
   * a peer fails, it assigns the partitions again and retries.
   */
  private async askShares<T>(
    cursor: number,
    portion: Portion | null,
    ask: (peer: Peer | null, asked: Partitions, timeoutMs: number) => Promise<T>,
  ): Promise<T[]> {
    const late = new Set<Peer>();
    for (let tries = 1; tries <= SCAN_TRIES; tries++) {
      const shares = this.share(cursor, late, portion);
      if (shares === null) {
        if (late.size === 0) await this.cluster!.sleep(SCAN_REST_MS);
        late.clear();
        continue;
      }
      const answers: T[] = [];
      const askOne = async ([peer, asked]: [Peer | null, Partitions]) => {
        try {
          answers.push(await ask(peer, asked, tries * SCAN_MS));
        } catch (error) {
          if (peer === null) throw error;
          late.add(peer);
        }
      };
      await Promise.all([...shares].map(askOne));
      if (answers.length === shares.size) return answers;
    }
    throw KEYS_INCOMPLETE;
  }

  /** Returns true if this node is a home replica of the partition and is fit to serve its keys. */
  private mayAnswer(p: number): boolean {
    const { ring, readiness, self, status } = this.cluster!;
    if (this.store.loss.refusal !== null) return false;
    return !readiness.isStarting && !status.isExpelled && ring.homes(p).includes(self);
  }

  /**
   * Assigns each partition from the cursor on to a node; the key null means this node. Returns null if no node is
   * available for some partition.
   */
  private share(cursor: number, late: ReadonlySet<Peer>, portion: Portion | null): Map<Peer | null, Partitions> | null {
    const { ring, routes, peers, readiness, self } = this.cluster!;
    const can = (p: number, id: string) => {
      if (id === self) return this.mayAnswer(p);
      const peer = peers.get(id);
      return peer.isHealthy && !late.has(peer);
    };
    const shares = new Map<Peer | null, Partitions>();
    const first = cursor < POSITIONS ? this.store.keys.partitionOf(slotOfPosition(cursor)) : ring.partitions;
    for (let p = first; p < ring.partitions; p++) {
      if (portion !== null && !portion.has(p)) continue;
      const { coordinator, isUnreachable } = routes.of(p);
      const homes = ring.homes(p);
      const lead = coordinator?.id ?? self;
      const able = longestThere(
        homes.filter((id) => can(p, id)),
        portion?.division ?? null,
      );
      const id = !isUnreachable && able.includes(lead) ? lead : (able.find((x) => !readiness.isAvoided(x)) ?? able[0]);
      if (id === undefined) return null;
      const who = id === self ? null : peers.get(id);
      const asked = shares.getOrInsertComputed(who, () => emptyBitmap(ring.partitions));
      setBit(asked, p);
    }
    return shares;
  }

  /** Scans this node's keys in the wanted partitions, or in all partitions if `wanted` is omitted. */
  private async local({ db, cursor, count, sought }: Walk, wanted?: (partition: number) => boolean): Promise<Part> {
    const { keys, scanner, keyCache } = this.store;
    const first = keys.partitionOf(slotOfPosition(cursor));
    if (this.cluster !== null) await this.hearWriters(this.cluster, (p) => p >= first && (wanted?.(p) ?? true));
    const step = await scanner.step(db, cursor, count, wanted, sought);
    const found = step.keys.map((key, i) => ({
      key,
      type: step.types[i],
      pos: positionOf(keys.groups.slotOf(key), key),
    }));
    const untyped = found.filter(({ type }) => type === NONE);
    const places = untyped.map(({ key, pos }) => ({ db, key, slot: slotOfPosition(pos), leaves: NO_LEAVES }));
    let next = 0;
    await keyCache.loadEach(places, false, ({ key, slot }) => {
      untyped[next++].type = keys.shard(db, slot).peek(key)?.type ?? NONE;
    });
    return { found, upTo: step.cursor === 0 ? POSITIONS : step.cursor };
  }

  /**
   * Waits until the acknowledged writes of lease holders and of key groups have arrived at this node. A lease holder
   * replies to its client once W nodes have the write, and this node need not be among them. Links deliver in order, so
   * the write has arrived when the lease holder has responded to an RPC.
   */
  private hearWriters(cluster: Cluster, wanted: (partition: number) => boolean): Promise<unknown> {
    return Promise.allSettled([...askLeaseHolders(cluster), cluster.groups.whenCurrent(wanted)]);
  }

  private async ask(
    peer: Peer,
    { db, cursor, count, sought }: Walk,
    asked: Partitions,
    timeoutMs: number,
  ): Promise<Part> {
    const { rpc } = this.cluster!;
    const { found, upTo } = await rpc.call(peer, QUESTIONS[sought], { asked, db, cursor, count }, timeoutMs);
    const { groups } = this.store.keys;
    const placed = found.map(({ key, type }) => ({ key, type, pos: positionOf(groups.slotOf(key), key) }));
    return { found: placed, upTo: upTo ?? POSITIONS };
  }

  /** Throws if this node cannot serve one of the partitions in a peer's request. */
  private expectServed(asked: Partitions): void {
    for (let p = 0; p < this.cluster!.ring.partitions; p++)
      if (hasBit(asked, p) && !this.mayAnswer(p))
        throw new CallError('this node cannot serve one of the requested partitions', true);
  }

  private async answerScan({ asked, db, cursor, count }: Output<typeof ASK_SCAN_OF.question>, sought: Sought) {
    this.expectServed(asked);
    const walk: Walk = { db: this.store.keys.databases[db], cursor, count, sought };
    const { found, upTo } = await this.local(walk, (p) => hasBit(asked, p));
    return { found, upTo: upTo < POSITIONS ? upTo : null };
  }

  /** All live keys, a page at a time. */
  async *all(db: Database, portion: Portion | null = null): AsyncIterableIterator<string[]> {
    let cursor = 0;
    do {
      const step = await this.step(db, cursor, PAGE_KEYS.value, portion);
      yield step.keys;
      cursor = step.cursor;
    } while (PAGE_KEYS.countIf(cursor !== 0));
  }

  /**
   * Returns the portion for RANDOMKEY. Clients do not combine its replies, so a node uses the partitions that it
   * coordinates, even if its portion for SCAN is empty.
   */
  randomPortion(client: Client): Portion | null {
    return this.addsUp(client) ? this.coordinated : null;
  }

  /** A live key near a random position, or null if there is none. */
  async random(db: Database, fraction: number, client: Client): Promise<string | null> {
    this.mustHaveAllKeys();
    if (this.isAlone && db.keys === 0) return null;
    const portion = this.randomPortion(client);
    return randomKey((cursor) => this.step(db, cursor, 1, portion), fraction);
  }

  // ------------------------------------------------------------------ counting

  /** Counts the database's keys on this node, without expired keys that their coordinators have not removed yet. */
  private held(db: Database): number | Promise<number> {
    return db.expires === 0 ? db.keys : this.store.expiry.countOverdue(db).then((n) => Math.max(0, db.keys - n));
  }

  /** Counts the keys synchronously, for a script or transaction. Returns null if that needs other nodes or the disk. */
  countAtOnce(db: Database): number | null {
    return this.isAlone && (db.expires === 0 || !this.cluster?.otherSites.mayExist) ? db.keys : null;
  }

  /** Keys of the database; for a client that adds up, this node's part of them. */
  count(db: Database, client: Client): number | Promise<number> {
    this.mustHaveAllKeys();
    // With other sites, even a single node removes expired keys late, so the count must leave them out.
    if (this.isAlone) return this.cluster?.otherSites.mayExist ? this.held(db) : db.keys;
    if (this.addsUp(client)) return this.countPortion(db, client);
    return this.countShares(db, null).then((count) => count ?? this.estimate(db));
  }

  /** Counts this node's keys in the wanted partitions. Resolves with null if counts by partition are not ready yet. */
  private async countHere(db: Database, wanted: (partition: number) => boolean): Promise<number | null> {
    await this.hearWriters(this.cluster!, wanted);
    if (!db.isCountedByPartition) return null;
    const overdue = db.expires === 0 ? 0 : await this.store.expiry.countOverdue(db, wanted);
    return Math.max(0, db.keysByPartition.reduce((sum, n, p) => sum + (wanted(p) ? n : 0), 0) - overdue);
  }

  /** Sums the counts of the assigned nodes. Resolves with null if a node has not counted by partition yet. */
  private async countShares(db: Database, portion: Portion | null): Promise<number | null> {
    this.mustHaveHomes(portion);
    if (portion?.division === null) return this.countHere(db, portion.has);
    const counts = await this.askShares(0, portion, (peer, asked, timeoutMs) => {
      if (peer === null) return this.countHere(db, (p) => hasBit(asked, p));
      return this.cluster!.rpc.call(peer, ASK_COUNT_OF, { asked, db }, timeoutMs);
    });
    return counts.reduce((sum, n) => (sum === null || n === null ? null : sum + n), 0);
  }

  private get holdsAll(): boolean {
    const { ring, self } = this.cluster!;
    for (let p = 0; p < ring.partitions; p++) if (!ring.homes(p).includes(self)) return false;
    return true;
  }

  /**
   * Estimates the number of keys; the result is exact if this node holds every key. Otherwise it is the sum over all
   * reachable nodes, divided by the average number of reachable replicas of a key. Unreachable nodes, hints and moving
   * partitions make that inexact.
   */
  private estimate(db: Database): number | Promise<number> {
    if (this.holdsAll) return this.held(db);
    const cluster = this.cluster!;
    const { ring, peers } = cluster;
    const asked = [...peers.byId.values()].filter((peer) => peer.isHealthy && ring.isMember(peer.id));
    const answering = new Set([cluster.self, ...asked.map((peer) => peer.id)]);
    let copies = 0;
    for (let p = 0; p < ring.partitions; p++) copies += ring.homes(p).filter((id) => answering.has(id)).length;
    const counts = asked.map((peer) =>
      cluster.rpc.call(peer, ASK_COUNT, db, COUNT_MS).catch(() => {
        throw KEYS_INCOMPLETE;
      }),
    );
    return Promise.all([this.held(db), ...counts]).then((all) =>
      Math.round((all.reduce((a, b) => a + b, 0) * ring.partitions) / Math.max(1, copies)),
    );
  }

  private async countPortion(db: Database, client: Client): Promise<number> {
    const portion = await this.portion(client);
    const count = await this.countShares(db, portion);
    if (count !== null) return count;
    if (!FEW_KEYS.isReachedBy(db.keys)) return this.walked(db, portion);
    const share = db.shards.filter((_, p) => portion.has(p)).length / db.shards.length;
    return Math.round(share * (await this.estimate(db)));
  }

  private async walked(db: Database, portion: Portion): Promise<number> {
    let n = 0;
    for await (const page of this.all(db, portion)) n += page.length;
    return n;
  }
}
