/**
 * Transfers partitions to this node when a new layout makes it one of their replicas (Dynamo paper, 4.9). The node
 * confirms a partition only when it has on disk everything that N - W + 1 of the current replicas hold, which includes
 * every acknowledged write. Replicas that have left the cluster for good are not waited for. When N is lowered, a
 * replica that stays confirms the partition in the same way, and counts as one of the current replicas.
 *
 * A transfer (a `Move`) proceeds in rounds. Each round compares the partition's Merkle root with the current replicas,
 * and confirms the partition if enough of them match. Otherwise the first round fetches the keys in bulk from one
 * replica, and later rounds find the remainder by Merkle exchanges. All transfers are compared and confirmed in
 * batches, so that partitions share the round trip, the fsync and the change of the ring.
 */

import { CATCHING_UP, type Task } from '../../background/task.ts';
import type { ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Output } from '../../base/codec.ts';
import { type Tunable, tunable } from '../../base/tunable.ts';
import { compareLayouts, type LayoutName } from '../../ring/layout.ts';
import { positionOf } from '../../ring/position.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { CONFIRM, sendMessage } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import { ASK_TRANSFER } from '../bus/rpc-types.ts';
import { fewestWithAll } from '../membership/ring-state.ts';
import type { SyncState } from '../readiness/sync-state.ts';
import type { RepairDeps, RepairStats } from './deps.ts';
import type { MerkleExchange } from './merkle-exchange.ts';

/** The part of `AntiEntropy` that a transfer uses. */
interface RepairView {
  readonly exchanges: MerkleExchange;
  readonly stats: RepairStats;
  readonly syncState: SyncState;
}

/** The maximum number of partitions that are fetched concurrently. */
const MAX_FETCHES = tunable('transfer-fetches', 16, 1);
/** The lower limit on concurrent fetches that applies while background work is throttled in favor of clients. */
const FEW_FETCHES = tunable('transfer-throttled-fetches', 4, 1);
const TRANSFER_MS = 600_000;
/** The maximum number of keys that a transfer sends in one batch. */
const TRANSFER_KEYS = tunable('transfer-batch-keys', 4096, 1);
/** An interrupted transfer is retried after this many ms. */
const RETRY_MS = 500;
/** While fetches are running, finished transfers are confirmed in batches at least this many ms apart. */
const GATHER_MS = 1000;

/** The progress of one partition's transfer to this node, under one layout. */
interface Move {
  readonly p: number;
  /** The ids of the current replicas whose data of this partition this node is known to have in full. */
  readonly agreedSources: Set<string>;
  /** True once the bulk fetch from one replica has finished. Merkle exchanges find whatever is still missing. */
  isFetched: boolean;
  /** True while the partition is queued for fetching or is being fetched. */
  isQueued: boolean;
  /** The earliest time at which an interrupted transfer is retried, in monotonic ms. */
  retryAt: number;
}

export class PartitionTransfer {
  private moves = new Map<number, Move>();
  /**
   * The layout under which `moves` began. A new layout resets them, because the replicas to compare with may differ.
   */
  private layout: LayoutName = { version: 0, hash: 0 };
  private queue: Move[] = [];
  private workers = 0;
  private confirmedAt = 0;
  private readonly deps: RepairDeps;
  private readonly task: Task;
  private readonly repair: RepairView;

  constructor(deps: RepairDeps, repair: RepairView) {
    this.deps = deps;
    this.repair = repair;
    this.task = deps.store.scheduler.tasks.transfers;
    this.task.backlog = () => CATCHING_UP;
    deps.rpc.on(ASK_TRANSFER, (peer, r) => this.onAskTransfer(peer, r));
  }

  /** Runs one round for all incoming partitions: compares their roots, then confirms or fetches each of them. */
  async step(): Promise<void> {
    const moves = this.unconfirmedMoves();
    const now = this.deps.clock.monotonic();
    const idle = moves.filter((m) => !m.isQueued && m.retryAt <= now && !this.isWhole(m));
    if (idle.length > 0) {
      await this.compare(idle);
      for (const m of idle) {
        if (this.isCurrent(m) && !this.isWhole(m)) {
          m.isQueued = true;
          this.queue.push(m);
        }
      }
    }
    while (this.workers < this.fetches.cap(this.queue.length)) this.runWorker();
    await this.confirmWhole(moves);
  }

  /** Updates `moves` from the ring, and returns the incoming transfers that this node has not confirmed yet. */
  private unconfirmedMoves(): Move[] {
    const { self } = this.deps.peers;
    if (compareLayouts(this.layout, this.deps.ring.name) !== 0) {
      this.layout = this.deps.ring.name;
      this.moves = new Map();
      this.queue = [];
    }
    const wanted = new Map<number, Move>();
    const { ring, trees } = this.deps;
    for (const p of ring.movingPartitions()) {
      if (!ring.confirmingHomes(p).includes(self) || ring.hasConfirmed(p, self) || !trees.isReady(p)) continue;
      wanted.set(
        p,
        this.moves.get(p) ?? { p, agreedSources: new Set(), isFetched: false, isQueued: false, retryAt: 0 },
      );
    }
    this.moves = wanted;
    return [...wanted.values()];
  }

  private isCurrent(m: Move): boolean {
    const { ring, peers } = this.deps;
    if (compareLayouts(this.layout, ring.name) !== 0) return false;
    return this.moves.get(m.p) === m && ring.confirmingHomes(m.p).includes(peers.self);
  }

  private isWhole(m: Move): boolean {
    const { ring, peers } = this.deps;
    const agreed = ring.homes(m.p).filter((id) => id === peers.self || m.agreedSources.has(id)).length;
    return agreed >= this.sourcesNeeded(m.p);
  }

  /**
   * Compares the partitions' Merkle roots with their healthy replicas, and records which replicas match. A partition
   * that is empty everywhere matches at once and needs no fetch.
   */
  private async compare(moves: readonly Move[]): Promise<void> {
    const ask = async (peer: Peer): Promise<void> => {
      const list = moves.filter((m) => !m.agreedSources.has(peer.id) && this.deps.ring.homes(m.p).includes(peer.id));
      if (list.length === 0) return;
      const differ = await this.repair.exchanges.compareRoots(
        peer,
        list.map((m) => m.p),
      );
      for (const m of list) if (!differ.has(m.p)) m.agreedSources.add(peer.id);
    };
    const peers = [...this.deps.peers.byId.values()].filter((x) => x.isHealthy);
    await Promise.all(peers.map((peer) => ask(peer).catch((error) => this.onInterrupted(null, error))));
  }

  private async confirmWhole(moves: readonly Move[]): Promise<void> {
    const now = this.deps.clock.monotonic();
    if (this.workers > 0 && now - this.confirmedAt < GATHER_MS) return;
    const whole = moves.filter((m) => this.isCurrent(m) && this.isWhole(m));
    if (whole.length === 0) return;
    this.confirmedAt = now;
    await this.deps.store.syncJournal();
    const list = whole.filter((m) => this.isCurrent(m) && this.isWhole(m)).map((m) => m.p);
    if (list.length === 0) return;
    this.repair.stats.transferred += list.length;
    this.confirm(list);
  }

  /**
   * Returns the number of current replicas whose data this node needs: N - W + 1, since a write may have missed the
   * others. The number is capped at the replicas that remain in the cluster; writes that only departed nodes had are
   * lost.
   */
  private sourcesNeeded(p: number): number {
    const homes = this.deps.ring.homes(p);
    const left = homes.filter((id) => !this.deps.membership.isGone(id));
    return Math.min(fewestWithAll(homes.length, this.deps.w), left.length);
  }

  private get fetches(): Tunable {
    return this.deps.store.scheduler.share === 1 ? MAX_FETCHES : FEW_FETCHES;
  }

  /**
   * Starts a worker that fetches queued partitions until the queue is empty. It takes the most recently queued first,
   * so that transfers in progress finish before new ones begin.
   */
  private runWorker(): void {
    this.workers++;
    const run = async (): Promise<void> => {
      while (this.workers <= this.fetches.value) {
        const m = this.queue.pop();
        if (m === undefined) return;
        try {
          await this.fetch(m);
        } catch (error) {
          m.retryAt = this.deps.clock.monotonic() + RETRY_MS;
          this.onInterrupted(m.p, error);
        }
        m.isQueued = false;
      }
    };
    void run().finally(() => this.workers--);
  }

  private onInterrupted(partition: number | null, error: unknown): void {
    this.deps.log.debug(
      { partition, error: String(error) },
      'a partition transfer was interrupted and will be retried',
    );
  }

  /**
   * Fetches what this node lacks of a partition. The first call fetches in bulk from one replica, and later calls run
   * Merkle exchanges with the replicas that still differ.
   */
  private async fetch(m: Move): Promise<void> {
    // The ring may have changed while this transfer was queued.
    if (!this.isCurrent(m)) return;
    const { p } = m;
    const sources = this.deps.ring
      .homes(p)
      .map((id) => this.deps.peers.byId.get(id))
      .filter((x): x is Peer => x?.isHealthy ?? false);
    if (!m.isFetched) {
      // Fetch from a replica that does not match yet. A replica that matches has nothing that this node lacks.
      const peer = sources.find((x) => !m.agreedSources.has(x.id));
      if (peer === undefined) return;
      await this.fetchAll(peer, p);
      m.isFetched = true;
      return;
    }
    for (const peer of sources) {
      if (m.agreedSources.has(peer.id) || !this.isCurrent(m) || this.isWhole(m)) continue;
      // An exchange repairs both sides, and does not say which side still lacks keys. A bulk fetch succeeds only if
      // this node has everything, also when the peer can't accept repairs because its disk is full.
      if (!(await this.repair.exchanges.exchange(peer, p))) await this.fetchAll(peer, p);
      m.agreedSources.add(peer.id);
    }
  }

  /**
   * Sends a partition's Merkle bucket sums to a peer, and waits until the peer has sent all keys of differing buckets.
   */
  async fetchAll(peer: Peer, p: number): Promise<void> {
    await this.deps.trees.refreshAll();
    const sums = (w: ByteWriter) => {
      w.varint(p);
      this.deps.trees.tree(p).writeSums(w);
    };
    await this.deps.rpc.call(peer, ASK_TRANSFER, sums, TRANSFER_MS);
  }

  private confirm(list: number[]): void {
    const message = { layout: this.deps.ring.name, partitions: list };
    for (const peer of this.deps.peers.byId.values()) sendMessage(peer.link, CONFIRM, message);
    this.recordConfirmations(list, this.deps.peers.self);
  }

  private recordConfirmations(list: number[], id: string): void {
    let settled = false;
    for (const p of list) {
      if (!this.deps.ring.confirm(p, id)) continue;
      settled = true;
      this.repair.syncState.lose(p);
    }
    if (settled) this.deps.membership.onServingChange();
  }

  onConfirm(peer: Peer, { layout, partitions }: Output<typeof CONFIRM.payload>): void {
    if (compareLayouts(layout, this.deps.ring.name) === 0) this.recordConfirmations(partitions, peer.id);
  }

  /** Sends this node's confirmations again for partitions that are still moving, in case a peer has missed them. */
  repeatConfirmations(): void {
    const list = this.deps.ring.movingPartitions().filter((p) => this.deps.ring.hasConfirmed(p, this.deps.peers.self));
    if (list.length > 0) this.confirm(list);
  }

  /**
   * Handles a transfer request: sends the keys of all Merkle buckets that differ at the peer, and responds when the
   * peer has accepted all of them.
   */
  private async onAskTransfer(peer: Peer, r: ByteReader): Promise<number> {
    const p = r.varint();
    await this.deps.trees.refreshAll();
    const tree = this.deps.trees.tree(p);
    const differ = this.deps.trees.isReady(p) ? tree.differingBuckets(r) : null;
    const { task } = this;
    const send = (place: KeyPlace) =>
      new Promise<boolean>((done) => this.deps.stateTransfer.send(peer, place, { task, done }));
    const sendAll = async (places: KeyPlace[]): Promise<void> => {
      const oks = await Promise.all(places.map(send));
      if (!oks.every((ok) => ok)) throw new Error('the transfer was interrupted');
    };
    let sent = 0;
    for (const db of this.deps.store.keys.databases) {
      // Send the keys bucket by bucket, so that a retry after an interruption can skip the completed buckets.
      const buckets: KeyPlace[][] = [];
      for (const key of await this.deps.trees.keysOf(db, p)) {
        if (task.mustYield()) await task.turn();
        const place = this.deps.store.placeOf(db, key);
        const bucket = tree.bucketOf(positionOf(place.slot, key));
        if (differ === null || differ[bucket] === 1) (buckets[bucket] ??= []).push(place);
      }
      const all = buckets.flat();
      for (let i = 0; i < all.length;) {
        const some = all.slice(i, i + task.pieceOf(TRANSFER_KEYS.cap(all.length - i)));
        i += some.length;
        await sendAll(some);
      }
      sent += all.length;
    }
    return sent;
  }
}
