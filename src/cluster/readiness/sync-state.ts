/**
 * Tracks the partitions with which this node is *in sync*, which means that it knows that it has missed no acknowledged
 * write. A coordinator that is not in sync reads a key from R replicas before it runs any command on the key, even a
 * plain write.
 *
 * A partition falls out of sync when one of its replicas becomes unreachable or reachable again, when this node stalls,
 * when the layout changes, or when new home replicas take over. It is in sync again once this node has compared it with
 * enough other home replicas to form a read quorum. One RPC to each peer compares all partitions. Clients wait for the
 * result, so this work is never throttled.
 *
 * During a network partition, too few home replicas may be reachable, and a quorum read would ask fallback nodes
 * instead. This node then fetches the fallbacks' data once and is *provisionally* in sync. That is enough to run
 * commands, but not to remove keys. The provisional state ends whenever the reachability of a node changes.
 */

import { assert } from '../../base/assert.ts';
import { pushAt } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import type { Store } from '../../store/store.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';

interface Deps {
  store: Store;
  peers: Peers;
  ring: Ring;
  trees: { isReady(partition: number): boolean };
  /** The size of the read quorum. */
  r: number;
  coordinates(partition: number): boolean;
  /** Returns true if the node is avoided as a coordinator, for example because it has missed many writes. */
  isLagging(id: string): boolean;
  /** Returns true if the link to the node is dead, but a third node reaches both ends. */
  hasRelay(id: string): boolean;
}

/** Compares Merkle trees with a peer (`cluster/repair/merkle-exchange`). */
interface Exchanges {
  compareRoots(peer: Peer, partitions: number[]): Promise<{ has(partition: number): boolean }>;
  exchange(peer: Peer, partition: number): Promise<unknown>;
}

const OUT_OF_SYNC = 0;
const IN_SYNC = 1;
/** At most this many partitions are fetched from fallback nodes at the same time. */
const MAX_CONCURRENT_FETCHES = tunable('sync-fetches', 32, 1);

/** Fetches all the data that a peer has of a partition, and rejects if any of it is missing. */
type FetchPartition = (peer: Peer, partition: number) => Promise<void>;

export class SyncState {
  /** `IN_SYNC` or `OUT_OF_SYNC` for each partition. */
  private readonly states: Uint8Array;
  private readonly provisional = new Set<number>();
  /** For each partition, the other home replicas with which it was compared since it last fell out of sync. */
  private readonly comparedWith: Set<string>[] = [];
  /** Grows whenever a partition falls out of sync. */
  epoch = 0;
  /** For each partition, the epoch in which it last fell out of sync. Comparisons from earlier epochs do not count. */
  private readonly lostAt: Float64Array;
  /**
   * The sum of `epoch` and the epochs of the peers and the ring when this node last found all partitions that it
   * coordinates in sync. They stay in sync until that sum changes, so an idle node need not look at each one again.
   */
  private allInSyncAt = -1;
  private readonly deps: Deps;
  private readonly exchanges: Exchanges;

  constructor(deps: Deps, exchanges: Exchanges) {
    this.deps = deps;
    this.exchanges = exchanges;
    const { partitions } = deps.store.keys;
    this.lostAt = new Float64Array(partitions);
    this.states = new Uint8Array(partitions);
    for (let partition = 0; partition < partitions; partition++) this.comparedWith.push(new Set());
  }

  /** Returns true if the partition is in sync, even if only provisionally. Every command calls this. */
  isInSync(partition: number): boolean {
    return this.states[partition] === IN_SYNC;
  }

  /** Returns true if the partition is in sync, and not only provisionally. */
  isFullyInSync(partition: number): boolean {
    return this.isInSync(partition) && !this.provisional.has(partition);
  }

  loseProvisional(): void {
    this.allInSyncAt = -1;
    for (const partition of this.provisional) {
      assert(this.isInSync(partition), 'a provisional partition counts as in sync');
      this.states[partition] = OUT_OF_SYNC;
    }
    this.provisional.clear();
  }

  /** Marks one partition, or all partitions, as out of sync, because this node may have missed writes. */
  lose(partition?: number): void {
    this.epoch++;
    if (partition === undefined) {
      this.provisional.clear();
      this.lostAt.fill(this.epoch);
      this.states.fill(OUT_OF_SYNC);
      for (const comparedWith of this.comparedWith) comparedWith.clear();
    } else {
      this.lostAt[partition] = this.epoch;
      this.provisional.delete(partition);
      this.states[partition] = OUT_OF_SYNC;
      this.comparedWith[partition].clear();
    }
  }

  /**
   * Marks the partitions that this node shares with the peer as out of sync, because they may have had another
   * coordinator while the peer was unreachable. If the peer's process was down, it coordinated nothing, so a partition
   * that was compared with enough other replicas stays in sync.
   */
  onPeerChange(peer: Peer): void {
    this.loseProvisional();
    for (let partition = 0; partition < this.deps.ring.partitions; partition++) {
      if (!this.deps.ring.homes(partition).includes(peer.id)) continue;
      const comparedWith = this.comparedWith[partition];
      const hasOnlyRestarted = peer.isHealthy && peer.hasRestarted;
      const hasEnoughWithoutPeer = !comparedWith.has(peer.id) && comparedWith.size >= this.comparisonsNeeded(partition);
      if (hasOnlyRestarted && hasEnoughWithoutPeer) continue;
      this.states[partition] = OUT_OF_SYNC;
      this.comparedWith[partition].clear();
    }
    this.lostAt.fill(++this.epoch);
  }

  /** Records a comparison that began in `epoch`. With null for `peer`, it only checks whether enough are recorded. */
  private recordComparison(partition: number, peer: string | null, epoch: number): void {
    if (epoch < this.lostAt[partition] || this.isInSync(partition)) return;
    const comparedWith = this.comparedWith[partition];
    if (peer !== null && this.deps.ring.homes(partition).includes(peer)) comparedWith.add(peer);
    if (comparedWith.size >= this.comparisonsNeeded(partition)) this.states[partition] = IN_SYNC;
  }

  /** Returns the number of other home replicas with which the partition must be compared. */
  private comparisonsNeeded(partition: number): number {
    const homes = this.deps.ring.homes(partition);
    return Math.min(this.deps.r, homes.length) - (homes.includes(this.deps.peers.self) ? 1 : 0);
  }

  /**
   * Returns the peers with which to compare the partition. A lagging peer differs everywhere, and exchanging all that
   * data would keep clients waiting, so such a peer is included only if the others are too few.
   */
  private candidates(partition: number): Peer[] {
    const comparedWith = this.comparedWith[partition];
    const healthy = this.deps.ring
      .homes(partition)
      .map((id) => this.deps.peers.byId.get(id))
      .filter((peer) => peer?.isHealthy && !comparedWith.has(peer.id)) as Peer[];
    const upToDate = healthy.filter((peer) => !this.deps.isLagging(peer.id));
    return comparedWith.size + upToDate.length >= this.comparisonsNeeded(partition) ? upToDate : healthy;
  }

  /** Returns the out-of-sync partitions of which this node is a home replica and the coordinator. */
  private outOfSyncPartitions(): number[] {
    const { peers, ring } = this.deps;
    const list: number[] = [];
    const epochs = this.epoch + peers.epoch + ring.epoch;
    if (epochs === this.allInSyncAt) return list;
    for (let partition = 0; partition < ring.partitions; partition++) {
      if (this.isInSync(partition) || !ring.homes(partition).includes(peers.self)) continue;
      if (this.deps.coordinates(partition)) list.push(partition);
    }
    if (list.length === 0) this.allInSyncAt = epochs;
    return list;
  }

  /** Compares the out-of-sync partitions that this node coordinates with other home replicas. */
  async gain(fetch: FetchPartition): Promise<void> {
    const outOfSync = this.outOfSyncPartitions();
    if (outOfSync.length === 0) return;
    const epoch = this.epoch;
    const byPeer = new Map<Peer, number[]>();
    for (const partition of outOfSync) {
      this.recordComparison(partition, null, epoch);
      if (this.isInSync(partition) || !this.deps.trees.isReady(partition)) continue;
      for (const peer of this.candidates(partition)) pushAt(byPeer, peer, partition);
    }
    await Promise.all([...byPeer].map(([peer, list]) => this.catchUp(peer, list, epoch, fetch)));
  }

  /**
   * Fetches partitions from fallback nodes where too few home replicas are reachable, and marks them as provisionally
   * in sync.
   */
  async gainProvisional(fetch: FetchPartition): Promise<void> {
    const { epoch } = this;
    const gain = async (partition: number) => {
      const fallbacks = this.fallbacksOf(partition);
      if (fallbacks.length === 0 || epoch !== this.epoch) return;
      await Promise.all(fallbacks.map((peer) => fetch(peer, partition)));
      if (this.fallbacksOf(partition).length === 0 || epoch !== this.epoch) return;
      this.states[partition] = IN_SYNC;
      this.provisional.add(partition);
    };
    const outOfSync = this.outOfSyncPartitions().filter((partition) => this.fallbacksOf(partition).length > 0);
    while (outOfSync.length > 0)
      await Promise.all(outOfSync.splice(0, MAX_CONCURRENT_FETCHES.cap(outOfSync.length)).map(gain));
  }

  /**
   * Returns the fallback nodes that a quorum read would ask in place of home replicas. Returns none while a home
   * replica can still be compared with, or may still be writing to the fallbacks because it is only suspected or other
   * nodes reach it.
   */
  private fallbacksOf(partition: number): Peer[] {
    const { peers, ring } = this.deps;
    const comparedWith = this.comparedWith[partition];
    const isBeyondReach = ({ id, isSilent, state }: Peer) => (isSilent || state === 'down') && !this.deps.hasRelay(id);
    const homes = ring.homes(partition);
    const lacking = homes.filter((id) => id !== peers.self && !comparedWith.has(id));
    if (this.isInSync(partition) || ring.isMoving(partition) || !this.deps.trees.isReady(partition)) return [];
    if (!lacking.every((id) => isBeyondReach(peers.get(id)))) return [];
    const others = ring.preferenceList(partition).filter((id) => !homes.includes(id) && peers.isHealthy(id));
    return others.slice(0, this.comparisonsNeeded(partition) - comparedWith.size).map((id) => peers.get(id));
  }

  private async catchUp(peer: Peer, list: number[], epoch: number, fetch: FetchPartition): Promise<void> {
    try {
      const differing = await this.exchanges.compareRoots(peer, list);
      for (const partition of list) if (!differing.has(partition)) this.recordComparison(partition, peer.id, epoch);
      for (const partition of list) {
        if (!differing.has(partition) || this.isInSync(partition) || epoch < this.lostAt[partition]) continue;
        // After a failed repair this node may still lack keys. With a full disk it can't fetch them, and it coordinates
        // only if all disks are full. It must then be able to remove expired keys, and replicas still check its writes.
        const repair = async () => {
          const isRepaired = await this.exchanges.exchange(peer, partition);
          if (!isRepaired && this.deps.store.journal.failure === null) await fetch(peer, partition);
          this.recordComparison(partition, peer.id, epoch);
        };
        // A partition that can't be repaired must not keep the others out of sync.
        if (peer.isHealthy) await repair().catch(() => {});
      }
    } catch {
      // The next call of `gain` tries again.
    }
  }
}
