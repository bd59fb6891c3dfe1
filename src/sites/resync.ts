/**
 * Anti-entropy between sites. A partition has a *dirty flag* while another site may have missed writes to it. The
 * partition's coordinators in the two sites then compare their Merkle trees and send each other the keys that differ.
 *
 * The dirty flag is set when:
 * - a record was dropped instead of being sent (`feed-sender.ts`);
 * - the partition's coordinator changes in either site;
 * - a member of this site becomes reachable or unreachable;
 * - a third site is forgotten;
 * - the coordinator receives a write of its own site late, for example by repair.
 *
 * A node that does not coordinate a dirty partition hands the flag to the coordinator. The coordinator clears the flag
 * only after a comparison in which no step has failed.
 *
 * All partitions are also compared once a minute. This lets writes bypass a broken link by way of a third site.
 */
import { assert } from '../base/assert.ts';
import { pushAt } from '../base/lists.ts';
import { breaks } from '../base/planted-bugs.ts';
import { tunable } from '../base/tunable.ts';
import type { Peer } from '../cluster/bus/peers.ts';
import type { MerkleExchange } from '../cluster/repair/merkle-exchange.ts';
import type { SiteDeps } from './deps.ts';
import { MEMBER_MS, TELL_OUT_OF_STEP } from './messages.ts';
import { hasPartition, type PartitionBits, type RemoteNode, type RemoteSite } from './remote-site.ts';

export const ROUND_MS = 60_000;
/** The most partitions whose keys are exchanged concurrently with one remote node. */
const AT_ONCE = tunable('site-resync-partitions', 128, 1);
/** The pause after a successful comparison, in ms. `RETRY_MS` is the pause after a failed one. */
const REST_MS = 100;
const RETRY_MS = 1000;

export class Resync {
  /** The partitions that this node coordinates. `reach` is the number of members that this node can reach. */
  claims: PartitionBits = '';
  reach = 0;
  private epoch = -1;
  /** For each remote node: the earliest time of the next comparison, and of the next comparison of all partitions. */
  private readonly turns = new WeakMap<RemoteNode, { next: number; nextRound: number }>();
  private readonly handingOver = new Set<RemoteSite>();
  private readonly deps: SiteDeps;
  private readonly sites: ReadonlyMap<string, RemoteSite>;
  private readonly exchange: MerkleExchange;

  constructor(deps: SiteDeps, sites: ReadonlyMap<string, RemoteSite>, exchange: MerkleExchange) {
    this.deps = deps;
    this.sites = sites;
    this.exchange = exchange;
    deps.cluster.rpc.on(TELL_OUT_OF_STEP, (_, { siteId, partitions }) => this.onDirtyFlags(siteId, partitions));
  }

  get isCurrent(): boolean {
    return this.deps.cluster.routes.epoch === this.epoch;
  }

  coordinates(p: number): boolean {
    return hasPartition(this.claims, p);
  }

  /**
   * Returns the partitions that this node coordinates, and recomputes them if the routes have changed. A change sets
   * the dirty flags of all these partitions, because a member that has failed or returned may have had unsent records.
   */
  updateClaims(): PartitionBits {
    const { routes, ring, peers } = this.deps.cluster;
    if (this.isCurrent) return this.claims;
    this.epoch = routes.epoch;
    const bits = Buffer.alloc(Math.ceil(ring.partitions / 8));
    for (let p = 0; p < ring.partitions; p++)
      if (routes.coordinates(p) && routes.of(p).isHome) bits[p >> 3] |= 1 << (p & 7);
    this.claims = bits.latin1Slice();
    this.reach = ring.members.filter((id) => peers.isHealthy(id)).length;
    for (const site of this.sites.values()) this.markOwnDirty(site);
    return this.claims;
  }

  markOwnDirty(site: RemoteSite): void {
    for (let p = 0; p < site.coordinators.length; p++) if (this.coordinates(p)) site.markDirty(p);
  }

  /**
   * Sets the partition's dirty flag after a write of this site has reached its coordinator outside of normal
   * replication, for example by repair. It is possible that no node has sent that write to the other sites.
   */
  onLateWrite(p: number): void {
    if (this.coordinates(p)) for (const site of this.sites.values()) site.markDirty(p);
  }

  sweep(now: number): void {
    for (const site of this.sites.values()) {
      if (!this.handingOver.has(site)) void this.handOver(site);
      for (const node of site.nodes) {
        const turn = this.turns.getOrInsertComputed(node, () => ({ next: 0, nextRound: now + ROUND_MS }));
        if (now < turn.next) continue;
        const isRound = now >= turn.nextRound;
        if (isRound) turn.nextRound = now + ROUND_MS;
        turn.next = Number.POSITIVE_INFINITY;
        void this.compare(site, node, isRound).then((ok) => {
          assert(turn.next === Number.POSITIVE_INFINITY, 'one comparison with a remote node runs at a time');
          turn.next = this.deps.clock.monotonic() + (ok ? REST_MS : RETRY_MS);
        });
      }
    }
  }

  private async handOver(site: RemoteSite): Promise<void> {
    const { routes, rpc } = this.deps.cluster;
    const lists = new Map<Peer, number[]>();
    for (let p = 0; p < site.coordinators.length; p++) {
      const peer = site.isDirty(p) ? routes.of(p).coordinator : null;
      if (peer === null) continue;
      pushAt(lists, peer, p);
      site.beginRepair(p);
    }
    if (lists.size === 0) return;
    this.handingOver.add(site);
    const tell = async ([peer, list]: [Peer, number[]]) => {
      if (!breaks.losesDirtyFlags)
        await rpc.call(peer, TELL_OUT_OF_STEP, { siteId: site.id, partitions: list }, MEMBER_MS);
      for (const p of list) if (!this.coordinates(p)) site.endRepair(p);
    };
    await Promise.allSettled([...lists].map(tell));
    this.deps.timers.after(REST_MS, () => this.handingOver.delete(site));
  }

  private onDirtyFlags(siteId: string, partitions: readonly number[]): void {
    const site = this.sites.get(siteId);
    if (site === undefined) throw new Error('this node does not know the site');
    for (const p of partitions) site.markDirty(p);
  }

  /**
   * Returns true if this node may compare the partition with another site. The node must first be in sync with its own
   * site, unless too few home replicas are reachable for a read quorum.
   */
  private isUpToDate(p: number): boolean {
    const { readiness, readGrants, ring, peers, options, trees } = this.deps.cluster;
    if (!trees.isReady(p) || !readGrants.admitsWrite()) return false;
    if (readiness.isFullyInSync(p)) return true;
    const homes = ring.homes(p);
    return homes.filter((id) => peers.isHealthy(id)).length < Math.min(options.r, homes.length);
  }

  /**
   * Compares the dirty partitions that both this node and `node` coordinate. With `isRound` it compares the clean ones
   * too. Resolves with false if any step has failed.
   */
  private async compare(site: RemoteSite, node: RemoteNode, isRound: boolean): Promise<boolean> {
    const isDue = (p: number) => site.coordinators[p] === node && this.coordinates(p) && this.isUpToDate(p);
    const list: number[] = [];
    for (let p = 0; p < site.coordinators.length; p++) if ((isRound || site.isDirty(p)) && isDue(p)) list.push(p);
    if (list.length === 0) return true;
    // Both nodes run this comparison. They start at opposite ends of the list, so each finds half of the work done.
    if (node.nodeId < this.deps.cluster.self) list.reverse();
    const succeed = (p: number) => {
      if (isDue(p)) site.endRepair(p);
    };
    for (const p of list) site.beginRepair(p);
    const differ = await this.exchange.compareRoots(node.peer, list).catch(() => null);
    if (differ === null) return false;
    for (const p of list) if (!differ.has(p)) succeed(p);
    const queue = list.filter((p) => differ.has(p));
    let ok = true;
    const work = async () => {
      for (let p = queue.pop(); p !== undefined; p = queue.pop()) {
        if (!isDue(p)) continue;
        site.beginRepair(p);
        const isEqual = await this.exchange.exchange(node.peer, p).catch(() => false);
        // A key that the peer has fetched by itself may be only in its memory. It reports roots once that is stored.
        if (isEqual && (await this.exchange.compareRoots(node.peer, [p]).catch(() => false))) succeed(p);
        else ok = false;
      }
    };
    await Promise.all(Array.from({ length: AT_ONCE.cap(queue.length) }, work));
    return ok;
  }
}
