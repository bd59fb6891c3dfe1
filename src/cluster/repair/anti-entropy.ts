/**
 * Schedules anti-entropy (Dynamo paper, 4.7 and 4.9) and the other background work that makes replicas converge:
 *
 * - *Rounds* compare the Merkle roots of all partitions that this node shares with a peer, and repair those that differ
 *   (`merkle-exchange.ts`). A round runs periodically with a random peer, and promptly with a peer that has recovered.
 * - *Sync checks* (`cluster/readiness/sync-state`) prove that a coordinator has missed no write to a partition, so that
 *   it can skip the quorum read before a command.
 * - *Transfers* (`partition-transfer.ts`) fetch the partitions of which this node is becoming a replica, or which a
 *   competing layout has given back to it.
 * - *Stray handoff* (`stray-handoff.ts`) delivers keys that this node holds without being one of their replicas.
 * - *Tombstone collection* (`tombstone-gc.ts`) removes tombstones that are no longer needed.
 *
 * Each job gets its time from the background scheduler separately, so a throttled job delays no other. Sync checks
 * bypass the scheduler, because clients wait for them.
 */
import type { Task } from '../../background/task.ts';
import { tunable } from '../../base/tunable.ts';
import { sleep, type Timer } from '../../ports/clock.ts';
import type { Peer } from '../bus/peers.ts';
import { SyncState } from '../readiness/sync-state.ts';
import { type RepairDeps, RepairStats } from './deps.ts';
import { MerkleExchange } from './merkle-exchange.ts';
import { PartitionTransfer } from './partition-transfer.ts';
import { StrayHandoff } from './stray-handoff.ts';
import { LEDGER_MS } from './stray-ledger.ts';
import { partsAtOnce, REAP_PARTS, TombstoneGc } from './tombstone-gc.ts';

/** The average interval between anti-entropy rounds with a random peer, in ms. */
export const ROUND_MS = 10_000;
/** The interval at which this node checks whether any repair job is due, in ms. */
const STEP_MS = 200;
/** The pause before an interrupted fetch of regained partitions is repeated, in ms. */
const REFETCH_MS = 1000;
/** The maximum number of partitions that one round repairs concurrently. */
const MAX_COMPARISONS = tunable('anti-entropy-sessions', 4, 1);
const STRAY_MS = 1000;
/**
 * While a busy node defers updating its Merkle trees, the interval between rounds is multiplied by this factor. A round
 * would force both nodes to hash all recently written keys. The partition of an active key group is compared as rarely.
 */
export const BUSY_ROUNDS = 30;
/** The interval at which this node confirms its finished transfers again while their partitions still move, in ms. */
const CONFIRM_MS = 2000;
/** All partitions are searched for tombstones within this time, in ms. */
export const REAP_MS = 30_000;
/** Later rounds of collection make up for a delay of at most this many ms. */
const REAP_LAG_MS = 2000;

/** Runs one unit of a round's work, either under the background scheduler or at once. */
type Piece = <T>(work: () => Promise<T>) => Promise<T>;

export class AntiEntropy {
  private timer: Timer | null = null;
  private nextRound = 0;
  private nextConfirm = 0;
  /** When the last periodic round began, in monotonic ms. */
  private lastRound = 0;
  /** For each peer, since when the periodic rounds may have left out active key groups, in monotonic ms. */
  private readonly skippingSince = new WeakMap<Peer, number>();
  private nextStray = 0;
  private nextLedger = 0;
  private nextReap = 0;
  /** The names of the repair jobs that are currently running. */
  private readonly runningTasks = new Set<string>();
  /** The ids of peers that have become healthy again, and with which a round should run as soon as possible. */
  private readonly urgentPeers = new Set<string>();
  private readonly deps: RepairDeps;
  private readonly task: Task;
  readonly stats = new RepairStats();
  readonly exchanges: MerkleExchange;
  readonly syncState: SyncState;
  readonly transfers: PartitionTransfer;
  readonly strays: StrayHandoff;
  readonly tombstoneGc: TombstoneGc;
  /** The last reason for which `fetchRegained` has failed, so that it is logged only once. */
  private refetchFailure = '';

  constructor(deps: RepairDeps) {
    this.deps = deps;
    this.task = deps.store.scheduler.tasks.repair;
    // A node that lacks data must not be a source for repair. A new replica would otherwise take its incomplete
    // partition for a complete one. A peer with another layout may even ask for a partition that was handed off.
    // Only a key group also gathers its keys from nodes that are no replicas.
    const holds = (p: number) =>
      deps.ring.isHomeOrGaining(p, deps.peers.self) || deps.groups().all.some(({ partition }) => partition === p);
    const isWithheld = (p: number) =>
      deps.store.loss.refusal !== null || deps.membership.regained.size > 0 || !holds(p);
    this.exchanges = new MerkleExchange({ ...deps, isWithheld }, this.stats);
    this.syncState = new SyncState(deps, this.exchanges);
    this.transfers = new PartitionTransfer(deps, this);
    this.strays = new StrayHandoff(deps, this.stats);
    this.tombstoneGc = new TombstoneGc(deps, this);
  }

  start(): void {
    this.timer = this.deps.timers.every(STEP_MS, () => this.step());
  }

  stop(): void {
    this.timer?.cancel();
  }

  // ------------------------------------------------------------------ calls from other components

  /**
   * Handles a change in a peer's health. Another node may have coordinated the partitions shared with that peer, so
   * their sync state is checked again. A peer that is healthy again also gets an early anti-entropy round.
   */
  onPeerChange(peer: Peer): void {
    this.syncState.onPeerChange(peer);
    if (peer.isHealthy) this.urgentPeers.add(peer.id);
  }

  /** The number of partitions of which this node holds keys without being one of their replicas. */
  get strayPartitions(): number {
    // A node that has left counts as holding some until its peers know otherwise, so that nobody stops it too early.
    return Math.max(this.strays.count, Number(this.deps.hasAnnouncedKeys()));
  }

  /** The number of those partitions whose replicas may lack some of these keys. */
  get owedPartitions(): number {
    return this.strays.holdsOnlyLeasedCopies ? 0 : this.strayPartitions;
  }

  /** Synchronizes one partition with a peer immediately. Resolves with true if no difference is left unrepaired. */
  async compareWith(peer: Peer, p: number): Promise<boolean> {
    if (!this.deps.trees.isReady(p)) return false;
    return (await this.exchanges.compareRoots(peer, [p])).size === 0 || this.exchanges.exchange(peer, p);
  }

  /**
   * Fetches the partitions in `Membership.regained`. Each needs one of its former replicas, unless all have gone for
   * good. The others are skipped if they are down, and hand their keys off later.
   */
  fetchRegained(): void {
    const { membership, peers, store, timers, log } = this.deps;
    this.runOnce('regained', async () => {
      const list = [...membership.regained];
      try {
        for (const [p, ids] of list) {
          const healthy = ids.filter((id) => peers.isHealthy(id));
          if (healthy.length === 0 && !ids.every((id) => membership.isGone(id)))
            throw new Error(`start one of the nodes ${ids.join(', ')}, or remove them all from the cluster`);
          for (const id of healthy) await this.transfers.fetchAll(peers.get(id), p);
        }
      } catch (error) {
        const why = (error as Error).message;
        if (why !== this.refetchFailure) log.warn({ why }, 'this node cannot fetch its partitions again yet');
        this.refetchFailure = why;
        return sleep(timers, REFETCH_MS);
      }
      await store.syncJournal().catch(() => {});
      for (const [p, ids] of list) if (membership.regained.get(p) === ids) membership.regained.delete(p);
      membership.onServingChange();
    });
  }

  // ------------------------------------------------------------------ steps

  private step(): void {
    if (this.deps.ring.layout === null) return;
    const now = this.deps.clock.monotonic();
    const fetch = (peer: Peer, p: number) => this.transfers.fetchAll(peer, p);
    this.runOnce('sync', () => this.syncState.gain(fetch));
    this.runOnce('fallbacks', () => this.syncState.gainProvisional(fetch));
    if (now >= this.nextConfirm) {
      this.nextConfirm = now + CONFIRM_MS;
      this.transfers.repeatConfirmations();
    }
    this.runOnce('transfers', () => this.transfers.step());
    this.runOnce('rounds', () => this.runDueRounds(now));
    this.strays.announceIfHolding();
    if (now >= this.nextStray || this.deps.listChanges.isHandingOver)
      // A round may be waiting for the member that a step spares, so another round begins beside it.
      this.runOnce(this.deps.listChanges.spared === undefined ? 'strays' : 'strays of a step', () => {
        this.nextStray = now + STRAY_MS;
        return this.strays.handAllOver().then(() => this.strays.announceIfEmpty());
      });
    if (now >= this.nextLedger)
      this.runOnce('ledger', async () => {
        await this.tombstoneGc.census.ledger.look();
        this.nextLedger = this.deps.clock.monotonic() + LEDGER_MS;
      });
    if (now >= this.nextReap)
      this.runOnce('reaping', () => {
        const parts = partsAtOnce(this.deps.ring.members.length);
        this.nextReap = Math.max(this.nextReap, now - REAP_LAG_MS) + (REAP_MS * parts) / REAP_PARTS;
        return this.tombstoneGc.collectNext(parts);
      });
  }

  /** Starts the job `name` unless it is already running. A failure is only logged, since a later step retries. */
  private runOnce(name: string, task: () => Promise<void>): void {
    if (this.runningTasks.has(name)) return;
    this.runningTasks.add(name);
    task()
      .catch((error) =>
        this.deps.log.debug({ task: name, error: String(error) }, 'a repair job was interrupted and will be retried'),
      )
      .finally(() => this.runningTasks.delete(name));
  }

  private async runDueRounds(now: number): Promise<void> {
    const { isLagging, peers, ring } = this.deps;
    for (const id of [...this.urgentPeers]) {
      // While either node is lagging, wait for hinted handoff, which is cheaper. The round then finds the remainder.
      if (isLagging(id) || isLagging(peers.self)) continue;
      this.urgentPeers.delete(id);
      const peer = peers.byId.get(id);
      if (!peer?.isHealthy) continue;
      // Repeat the round if it fails, or if some Merkle trees were not built yet and could not be compared.
      const whole = this.deps.trees.areAllReady;
      const done = await this.runRound(peer).then(
        () => true,
        () => false,
      );
      if (!done || !whole) this.urgentPeers.add(id);
    }
    if (now < this.nextRound) return;
    this.nextRound = now + ROUND_MS * (0.5 + this.deps.random.next());
    if (this.deps.trees.isPuttingOff && now - this.lastRound < ROUND_MS * BUSY_ROUNDS) return;
    this.lastRound = now;
    const partners = new Set<string>();
    for (let p = 0; p < ring.partitions; p++)
      if (ring.homes(p).includes(peers.self)) for (const id of ring.homes(p)) partners.add(id);
    const well = [...peers.byId.values()].filter((x) => x.isHealthy && partners.has(x.id));
    if (well.length > 0) await this.runPeriodicRound(well[Math.floor(this.deps.random.next() * well.length)], now);
  }

  /**
   * Runs a round without the partitions of active key groups. Their voters always differ by the latest entries, so a
   * round would exchange keys that the log is about to deliver. Such a partition also has ordinary keys, and is
   * therefore not left out for ever.
   */
  private runPeriodicRound(peer: Peer, now: number): Promise<void> {
    const maySkip = now - this.skippingSince.getOrInsert(peer, now) < ROUND_MS * BUSY_ROUNDS;
    if (!maySkip) this.skippingSince.set(peer, now);
    return this.runRound(peer, undefined, (p) => maySkip && this.deps.groups().isDelivering(p, peer));
  }

  private sharesPartition(peer: Peer, p: number): boolean {
    const homes = this.deps.ring.homes(p);
    return homes.includes(this.deps.peers.self) && homes.includes(peer.id) && this.deps.trees.isReady(p);
  }

  /**
   * Runs one anti-entropy round with a peer, over all partitions of which both nodes are replicas.
   * @param piece Runs each unit of the round's work. The default runs it under the background scheduler.
   * @param onSame Is called for each partition of which this node has all that the peer had when the round began.
   */
  async runRound(
    peer: Peer,
    piece: Piece = (work) => this.task.runPiece(work),
    isSkipped = (_p: number) => false,
    onSame = (_p: number) => {},
  ): Promise<void> {
    this.stats.rounds++;
    const shared: number[] = [];
    for (let p = 0; p < this.deps.ring.partitions; p++)
      if (this.sharesPartition(peer, p) && !isSkipped(p)) shared.push(p);
    if (shared.length === 0) return;
    const compare = async (list: number[]) => {
      const differing = await piece(() => this.exchanges.compareRoots(peer, list));
      for (const p of list) if (!differing.has(p)) onSame(p);
      return differing;
    };
    let differ = await compare(shared);
    if (differ.size === 0) return;
    // Writes in flight make roots differ briefly, so compare again after a pause before repairing.
    await sleep(this.deps.timers, 50);
    const again = shared.filter((p) => differ.has(p));
    differ = await compare(again);
    const queue = [...differ];
    const worker = async (): Promise<void> => {
      for (let p = queue.pop(); p !== undefined; p = queue.pop()) {
        // The ring may have changed while this partition waited for the scheduler.
        await piece(async () => {
          if (this.sharesPartition(peer, p) && !isSkipped(p) && (await this.exchanges.exchange(peer, p))) onSame(p);
        });
      }
    };
    await Promise.all(Array.from({ length: MAX_COMPARISONS.cap(queue.length) }, worker));
  }

  /**
   * Implements `DYNAMO REPAIR`: repairs the partition `only`, or all if it is null, with every healthy peer. Resolves
   * with the number of differences found. The work bypasses the background scheduler, because an operator is waiting.
   */
  async repairAll(only: number | null): Promise<number> {
    const before = this.stats.differences;
    for (const peer of this.deps.peers.byId.values()) {
      if (!peer.isHealthy) continue;
      if (only === null) await this.runRound(peer, (work) => work());
      else if (this.deps.ring.homes(only).includes(peer.id)) await this.exchanges.exchange(peer, only);
    }
    return this.stats.differences - before;
  }
}
