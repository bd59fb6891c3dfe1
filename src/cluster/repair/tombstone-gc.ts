/**
 * Garbage collection of tombstones. A tombstone is removed only when no node holds anything that could resurrect the
 * deleted key. The coordinator of each partition establishes this in a round of three steps:
 *
 * 1. It sends the list of old tombstones to the partition's replicas. Each replica must confirm that it has exactly the
 *    same tombstone, and no hint, old unacknowledged frame, state in flight or log entry that could resurrect the key.
 *    From then on no replica can send out an old copy. Other sites must confirm too (`sites/site-tombstones`).
 * 2. It finds all other nodes that hold keys of the partition (`stray-census.ts`), among the members and the former
 *    members that are still running, or that stopped with keys. Each must confirm that it has no copy of the key.
 * 3. The replicas delete the tombstones. A replica that misses this step spreads its tombstone again by anti-entropy,
 *    and a later round removes it.
 *
 * Each key is decided separately, so writes to other keys do not delay the collection. A node whose memory is full
 * unloads tombstones first, so every step loads the tombstones that it needs.
 */

import type { Task } from '../../background/task.ts';
import { assert } from '../../base/assert.ts';
import type { Codec, Output } from '../../base/codec.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { hlcOfMs } from '../../causality/clock.ts';
import { withHeads } from '../../store/disk/batch-loads.ts';
import type { Store } from '../../store/store.ts';
import { type Tombstone, Tombstones } from '../../store/tombstones.ts';
import { ASK_TOMBSTONES, DROP_TOMBSTONES, type RpcType } from '../bus/rpc-types.ts';
import { SMALL_CLUSTER_NODES } from '../bus/watch-list.ts';
import type { SyncState } from '../readiness/sync-state.ts';
import type { RepairStats } from './deps.ts';
import { CALL_MS, REAP_AGE_MS, type RepairDeps } from './deps.ts';
import { expectSameLayout, StrayCensus } from './stray-census.ts';

/** The part of `AntiEntropy` that the collection of tombstones uses. */
interface RepairView {
  readonly syncState: SyncState;
  readonly stats: RepairStats;
}

/** A full scan for tombstones divides the partitions into this many slices. */
export const REAP_PARTS = 64;
/**
 * Collection gets the scheduler's highest urgency when a node seems to have this many old tombstones, judging by the
 * partition that was scanned last. They take some 100 MB of memory.
 */
const URGENT_TOMBSTONES = 262_144;
/** The maximum number of partitions with tombstones that one call of `collectNext` handles. */
const REAP_ASKS = tunable('tombstone-round-partitions', 32, 1);
/** The maximum number of tombstones in one request. */
const ROUND_KEYS = tunable('tombstone-request-keys', 2048, 1);
/** Once a round has this many candidate tombstones, it finishes collecting them before it scans for more. */
const CENSUS_KEYS = tunable('tombstone-round-keys', 8192, 1);

/**
 * Returns how many slices of the partitions one round covers. A round's census of stray keys queries every node, so a
 * larger cluster runs fewer and larger rounds, which keeps each node's request rate constant.
 */
export function partsAtOnce(members: number): number {
  return Math.min(REAP_PARTS, Math.ceil(members / SMALL_CLUSTER_NODES));
}

/** The search of a partition for tombstones, and the number that it has found so far. */
interface Search {
  readonly p: number;
  readonly lists: ReturnType<Tombstones['find']>;
  found: number;
}

interface PartitionList {
  readonly p: number;
  readonly list: readonly Tombstone[];
}

/**
 * A partition's tombstones that all replicas have confirmed, with the ring epoch and the hash of the site list at that
 * time. The confirmation is invalid if either changes.
 */
interface Candidates extends PartitionList {
  readonly epoch: number;
  readonly listHash: number;
}

type Question = typeof ASK_TOMBSTONES.question;

export class TombstoneGc {
  readonly census: StrayCensus;
  private cursor = 0;
  private readonly deps: RepairDeps;
  /** The number of old tombstones in the partition that was scanned last. It sets this task's scheduling priority. */
  private lastFound = 0;
  private readonly task: Task;
  private readonly repair: RepairView;
  private readonly tombstones: Tombstones;

  constructor(deps: RepairDeps, repair: RepairView) {
    this.deps = deps;
    this.task = deps.store.scheduler.tasks.tombstones;
    this.task.backlog = () => Math.min(1, (this.lastFound * this.deps.store.keys.partitions) / URGENT_TOMBSTONES);
    this.repair = repair;
    this.census = new StrayCensus(deps);
    this.tombstones = new Tombstones(deps.store);
    deps.rpc.on(ASK_TOMBSTONES, (_, question) => this.vouchFor(question.p, this.tombstonesOf(question)));
    deps.rpc.on(DROP_TOMBSTONES, (_, question) => this.drop(this.tombstonesOf(question)));
  }

  /** Collects the tombstones of the next `parts` slices of the partitions. */
  async collectNext(parts: number): Promise<void> {
    const q = this.deps.ring.partitions;
    const horizon = hlcOfMs(this.deps.clock.now() - REAP_AGE_MS);
    const end = this.cursor + Math.min(q, Math.ceil(q / REAP_PARTS) * parts);
    let asks = 0;
    const nextSearch = (): Search | undefined => {
      while (this.cursor < end && !REAP_ASKS.isReachedBy(asks)) {
        const p = this.cursor++ % q;
        if (this.leads(p) && this.attendance(p) !== null)
          return { p, lists: this.tombstones.find(p, horizon), found: 0 };
      }
      return undefined;
    };
    for (let search = nextSearch(); search !== undefined; search ??= nextSearch())
      await this.task.runPiece(async () => {
        const round: PartitionList[] = [];
        for (let keys = 0; search !== undefined && !CENSUS_KEYS.isReachedBy(keys);) {
          const { done, value: found } = await search.lists.next();
          for (let at = 0; at < found.length; at += ROUND_KEYS.value)
            round.push({ p: search.p, list: found.slice(at, at + ROUND_KEYS.cap(found.length - at)) });
          keys += found.length;
          this.lastFound = search.found += found.length;
          if (done && search.found > 0) asks++;
          if (done) search = nextSearch();
        }
        // The rest of a partition is not searched while its tombstones have to stay.
        if (!(await this.runRound(round)).includes(search?.p ?? -1) && search?.found) search = undefined;
      });
  }

  /**
   * Runs the three steps for all lists at once, so that they share round trips and fsyncs. Returns the partitions of
   * which the replicas have confirmed any tombstones.
   */
  private async runRound(round: readonly PartitionList[]): Promise<number[]> {
    const skip = (error: unknown) => {
      this.deps.log.debug({ error: String(error) }, 'some tombstones stay until a later round');
      return null;
    };
    const answers = await Promise.all(round.map(({ p, list }) => this.begin(p, list).catch(skip)));
    const confirmed = answers.filter((x) => x !== null);
    const partitions = confirmed.map((x) => x.p);
    if (partitions.length === 0) return [];
    const holders = await this.strayHolders(partitions);
    await Promise.all(confirmed.map((x) => this.finish(x, holders.get(x.p)).catch(skip)));
    return partitions;
  }

  private leads(p: number): boolean {
    return this.repair.syncState.isFullyInSync(p) && this.deps.coordinates(p) && this.deps.otherSites().leads(p);
  }

  /**
   * Returns the healthy nodes among the members and the `outsiders`, and the id of the one unreachable member or
   * ''. Returns null if the stray ledgers (`stray-ledger.ts`) cannot cover for the missing nodes: if several are
   * unreachable, if the unreachable node is a non-member or a replica of the partition, or if other sites may exist.
   */
  private attendance(p: number): { present: string[]; absent: string } | null {
    const all = [...this.deps.ring.members, ...this.deps.membership.lastHeard.outsiders()];
    const present = all.filter((id) => this.deps.peers.isHealthy(id));
    const absent = all.find((id) => !this.deps.peers.isHealthy(id)) ?? '';
    if (absent === '') return { present, absent };
    if (present.length + 1 < all.length || this.deps.otherSites().mayExist) return null;
    return this.deps.ring.isMember(absent) && !this.deps.ring.homes(p).includes(absent) ? { present, absent } : null;
  }

  /** Asks the replicas and other sites to confirm the tombstones. Returns those that all confirm, or null if none. */
  private async begin(p: number, all: readonly Tombstone[]): Promise<Candidates | null> {
    if (!this.leads(p) || this.attendance(p) === null || this.deps.hasWork(p)) return null;
    const sites = this.deps.otherSites();
    const [{ epoch }, { listHash }] = [this.deps.ring, sites];
    const homes = this.deps.ring.homes(p);
    assert(homes.length > 0, 'some replica is asked before a tombstone is collected');
    const here = await this.askAll(homes, p, all);
    const elsewhere = await sites.askTombstones(p, all);
    const list = all.filter((_, i) => here[i] && elsewhere[i]);
    return list.length === 0 ? null : { p, list, epoch, listHash };
  }

  /**
   * Checks the candidates with the nodes that hold stray keys, and deletes the tombstones that no node needs.
   * @param holders undefined if it is not known which nodes hold stray keys of the partition
   */
  private async finish({ p, list, epoch, listHash }: Candidates, holders: string[] | undefined): Promise<void> {
    if (holders === undefined) return;
    const sites = this.deps.otherSites();
    const promised = await this.askAll(holders, p, list);
    await this.deps.outdatedFiles().saveNow();
    const confirmed = list.filter((_, i) => promised[i]);
    for await (const batch of withHeads(this.deps.store, confirmed)) {
      if (epoch !== this.deps.ring.epoch || listHash !== sites.listHash || !this.leads(p)) return;
      const free = batch.filter((x) => this.tombstones.hashOf(x) === x.hash);
      if (free.length === 0) continue;
      sites.dropTombstones(p, free);
      await this.dropAtHomes(p, free);
    }
  }

  /** Returns, for each partition, the nodes that may hold stray keys of it. See `StrayCensus.take` for omissions. */
  private async strayHolders(partitions: readonly number[]): Promise<Map<number, string[]>> {
    const attendance = this.attendance(partitions[0]);
    if (attendance === null) return new Map();
    return this.census.take(attendance.present, attendance.absent, [...new Set(partitions)]);
  }

  /** Returns, for each tombstone, true if nothing in this cluster could resurrect its key. */
  async askMembers(p: number, list: readonly Tombstone[]): Promise<boolean[]> {
    if (this.attendance(p) === null) return list.map(() => false);
    const { epoch } = this.deps.ring;
    const atHomes = await this.askAll(this.deps.ring.homes(p), p, list);
    const holders = (await this.strayHolders([p])).get(p);
    if (holders === undefined) return list.map(() => false);
    const elsewhere = await this.askAll(holders, p, list);
    return list.map((_, i) => epoch === this.deps.ring.epoch && atHomes[i] && elsewhere[i]);
  }

  /** Returns, for each tombstone, true if all nodes in `ids` confirm that they could not resurrect its key. */
  private async askAll(ids: readonly string[], p: number, list: readonly Tombstone[]): Promise<boolean[]> {
    const ask = (id: string) => this.ask(id, ASK_TOMBSTONES, p, list);
    const { self } = this.deps.peers;
    // This node's demand then reaches the others before the question, and they save it before they respond.
    const own = ids.includes(self) ? await this.vouchFor(p, list) : null;
    const answers = await Promise.all(ids.map((id) => (id === self ? own! : ask(id))));
    return list.map((_, i) => answers.every((answer) => answer[i]));
  }

  /**
   * Deletes the tombstones here and sends the deletion to the other replicas in the same synchronous step, so that the
   * next write to such a key finds all replicas in the same state.
   */
  async dropAtHomes(p: number, list: readonly Tombstone[]): Promise<void> {
    const others = this.deps.ring.homes(p).filter((id) => id !== this.deps.peers.self);
    const told = others.map((id) => this.ask(id, DROP_TOMBSTONES, p, list));
    await Promise.allSettled([this.drop(list), ...told]);
  }

  private ask<A extends Codec>(id: string, type: RpcType<Question, A>, p: number, tombstones: readonly Tombstone[]) {
    const { rpc, peers, ring } = this.deps;
    return rpc.call(peers.get(id), type, { p, layout: ring.name, tombstones }, CALL_MS);
  }

  /** Returns, for each tombstone, true if nothing on this node could resurrect its key, even after a crash. */
  private async vouchFor(p: number, list: readonly Tombstone[]): Promise<boolean[]> {
    const isInLog = await this.deps.groups().mayBringBack(list);
    const free: boolean[] = [];
    for await (const batch of withHeads(this.deps.store, list)) {
      if (this.deps.hasWork(p)) return list.map(() => false);
      const isHome = this.deps.ring.homes(p).includes(this.deps.peers.self);
      for (const x of batch)
        free.push(breaks.reapsDespiteCopies || this.tombstones.hashOf(x) === (isHome ? x.hash : 0));
    }
    await this.deps.store.syncJournal();
    if (free.includes(true)) this.deps.outdatedFiles().raiseWatermark(REAP_AGE_MS);
    await this.deps.outdatedFiles().saveNow();
    return free.map((isFree, i) => isFree && !isInLog[i]);
  }

  /** Deletes the tombstones that are in memory at once, and the others as soon as they are loaded. */
  private async drop(list: readonly Tombstone[]): Promise<void> {
    const { epoch } = this.deps.ring;
    const onDisk = list.filter((x) => this.tombstones.hashOf(x) === -1);
    this.dropFromMemory(list);
    for await (const batch of withHeads(this.deps.store, onDisk)) {
      if (epoch !== this.deps.ring.epoch) return;
      this.dropFromMemory(batch);
    }
  }

  private dropFromMemory(list: readonly Tombstone[]): void {
    for (const x of list) if (this.tombstones.drop(x)) this.repair.stats.reaped++;
  }

  /** Returns the tombstones of a request. Throws if the sender uses another layout. */
  private tombstonesOf({ p, layout, tombstones }: Output<Question>): Tombstone[] {
    expectSameLayout(layout, this.deps);
    if (p >= this.deps.store.keys.partitions) throw new Error('there is no such partition');
    return placeTombstones(tombstones, this.deps.store);
  }
}

/** Finds the places of the tombstones that a peer has named. */
export function placeTombstones(named: Output<Question>['tombstones'], store: Store): Tombstone[] {
  return named.map(({ db, key, hash }) => ({ ...store.placeOf(store.keys.databases[db], key), hash }));
}
