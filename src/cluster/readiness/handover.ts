/**
 * Passes a partition from one healthy coordinator to another when a node joins, leaves, stops or returns.
 *
 * The new coordinator runs no write and grants no lease on the partition until the old coordinator has *released* it.
 * The old coordinator does so when it no longer coordinates the partition, the leases that it granted have ended, and
 * its writes are decided. During such a change, any other node acquires a lease before it writes to the partition.
 *
 * Two concurrent coordinators would lose no data, because the replicas reject the write of one of them. But a write
 * that some replicas accept and others reject may be in doubt, and then its client gets an error. The handover only
 * avoids these errors, so every wait for it is limited to `HANDOVER_MS`.
 */
import { assert } from '../../base/assert.ts';
import { type Clock, type Timers, until } from '../../ports/clock.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { Peer } from '../bus/peers.ts';
import type { Ring } from '../membership/ring-state.ts';

interface ClusterView {
  readonly ring: Ring;
  readonly routes: {
    readonly epoch: number;
    coordinates(partition: number): boolean;
    of(partition: number): { readonly coordinator: Peer | null };
  };
  readonly repair: { readonly syncState: { lose(partition: number): void } };
  readonly leases: { hasClaimOn(matches: (place: KeyPlace) => boolean): boolean };
  readonly replicator: { unfinishedQuorumBatches(): readonly { readonly n: number }[] };
  readonly takeover: { askToRelease(peer: Peer, partitions: readonly number[]): Promise<unknown> };
  flushWrites(): void;
}

interface Deps {
  store: Store;
  clock: Clock;
  timers: Timers;
}

/**
 * The longest wait for a release, in ms. A change of coordinators also counts as planned for this long after its
 * announcement.
 */
export const HANDOVER_MS = 1500;
/** The old coordinator checks this often whether it can release the partitions, in ms. */
const RELEASE_POLL_MS = 2;
/** The routes are checked for changed coordinators at least this often, in ms. */
const ROUTES_CHECK_MS = 100;

/** A pending request to a previous coordinator, with the callbacks of the writes that wait for the response. */
interface Release {
  readonly from: Peer;
  readonly partitions: number[];
  readonly waiting: (() => void)[];
}

export class Handover {
  /** Each partition's coordinator at the last check of the routes. Null stands for this node. */
  private readonly coordinators: (Peer | null)[];
  /** The pending release of each partition whose writes must wait. */
  private readonly awaited = new Map<number, Release>();
  private epoch = -1;
  private nextCheckAt = 0;
  private expectedUntil = 0;
  private isRingMoving = false;
  private readonly cluster: ClusterView;
  private readonly deps: Deps;

  constructor(cluster: ClusterView, deps: Deps) {
    this.cluster = cluster;
    this.deps = deps;
    this.coordinators = new Array(deps.store.keys.partitions).fill(null);
  }

  /** True if coordinators are changing by plan. Otherwise, nodes disagree about a coordinator only after a failure. */
  get isExpected(): boolean {
    return this.isRingMoving || this.deps.clock.monotonic() < this.expectedUntil;
  }

  /** Records that a planned change of coordinators is about to happen. */
  expect(): void {
    this.expectedUntil = this.deps.clock.monotonic() + HANDOVER_MS;
  }

  /** Returns true if writes to the partition must wait for its release. Every write calls this. */
  isAwaited(partition: number): boolean {
    if (this.coordinators[partition] !== null && this.cluster.routes.coordinates(partition)) this.checkRoutes();
    return this.awaited.size > 0 && this.awaited.has(partition);
  }

  /** Calls `resume` when the wait for the partition's release is over. `isAwaited` must be true for the partition. */
  whenReleased(partition: number, resume: () => void): void {
    const release = this.awaited.get(partition);
    assert(release !== undefined, 'a write waits only for a release that was requested');
    release.waiting.push(resume);
  }

  sweep(now: number): void {
    for (const release of this.awaited.values()) if (!release.from.isHealthy) this.endWait(release);
    if (now < this.nextCheckAt) return;
    this.nextCheckAt = now + ROUTES_CHECK_MS;
    this.checkRoutes();
  }

  /** Requests the release of each partition that has passed by plan from a healthy peer to this node. */
  private checkRoutes(): void {
    const { ring, routes, takeover } = this.cluster;
    if (this.epoch === routes.epoch || ring.layout === null) return;
    this.epoch = routes.epoch;
    if (this.isRingMoving) this.expect();
    this.isRingMoving = ring.movingPartitions().length > 0;
    const releases = new Map<Peer, Release>();
    for (const [partition, from] of this.coordinators.entries()) {
      this.coordinators[partition] = routes.of(partition).coordinator;
      if (!from?.isHealthy || !routes.coordinates(partition) || !this.isExpected) continue;
      const release = releases.get(from) ?? { from, partitions: [], waiting: [] };
      release.partitions.push(partition);
      releases.set(from, release);
      this.awaited.set(partition, release);
    }
    for (const release of releases.values()) {
      const end = () => this.endWait(release);
      takeover.askToRelease(release.from, release.partitions).then(end, end);
    }
  }

  private endWait(release: Release): void {
    for (const partition of release.partitions.splice(0)) {
      if (this.awaited.get(partition) === release) this.awaited.delete(partition);
      // Nodes that held leases from the old coordinator wrote to W replicas, which may not include this node.
      this.cluster.repair.syncState.lose(partition);
    }
    for (const resume of release.waiting.splice(0)) resume();
  }

  /**
   * Runs at the old coordinator. Resolves when this node has stopped coordinating the partitions and its leases and
   * writes have finished, or after `HANDOVER_MS`.
   */
  async release(partitions: readonly number[]): Promise<void> {
    const { cluster } = this;
    const { clock, store, timers } = this.deps;
    const end = clock.monotonic() + HANDOVER_MS;
    const givesUp = () => clock.monotonic() >= end;
    const waitWhile = (isBusy: () => boolean) =>
      until(timers, () => cluster.ring.layout === null || !isBusy(), { everyMs: RELEASE_POLL_MS, givesUp });
    const released = new Set(partitions);
    await waitWhile(() =>
      partitions.some((partition) => cluster.routes.coordinates(partition) || this.awaited.has(partition)),
    );
    this.checkRoutes();
    await waitWhile(() => cluster.leases.hasClaimOn(({ slot }) => released.has(store.keys.partitionOf(slot))));
    cluster.flushWrites();
    const lastBatch = cluster.replicator.unfinishedQuorumBatches().at(-1)?.n ?? 0;
    await waitWhile(() => cluster.replicator.unfinishedQuorumBatches().some(({ n }) => n <= lastBatch));
  }
}
