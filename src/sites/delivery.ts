/**
 * Implements the commands that wait for replication between sites. `DYNAMO SITES WAIT` waits until other sites have all
 * writes that this site has acknowledged so far. `DYNAMO SITES SYNC` waits for the opposite direction, by requesting
 * the same wait from each other site.
 *
 * A wait takes two rounds of RPCs to all reachable members. In the first round, each member waits until its records are
 * delivered and its dirty flags (partitions of which the other site may have missed writes) are cleared. A member
 * clears the flag of a partition that it does not coordinate by handing it to the coordinator. So in the second round,
 * each member waits for the flags that it was handed.
 *
 * The wait succeeds only if the responding members together coordinate all partitions, and none of them considers a
 * member healthy that was left out.
 */

import type { Output } from '../base/codec.ts';
import type { Rpc } from '../cluster/bus/rpc.ts';
import { until } from '../ports/clock.ts';
import type { SiteDeps } from './deps.ts';
import { ASK_CAUGHT_UP, ASK_DELIVERY, MEMBER_MS, SITE_TIMEOUT_MS } from './messages.ts';
import { hasPartition, type PartitionBits, type RemoteSite } from './remote-site.ts';
import type { SiteBus } from './site-bus.ts';

/** The interval at which a waiting node checks its condition, in ms. `RETRY_MS` is the pause between attempts. */
const POLL_MS = 5;
const RETRY_MS = 100;
/** The timeout of one attempt, in ms. It limits how long members keep waiting for a client that has disconnected. */
const ATTEMPT_MS = 60_000;

export interface DeliveryState {
  readonly sites: ReadonlyMap<string, RemoteSite>;
  /**
   * Returns the time up to which the site has all of this node's writes, in monotonic ms.
   * @param dirtyFlagsOnly true to consider only dirty flags, and to ignore records that are in flight
   */
  deliveredUpTo(site: RemoteSite, dirtyFlagsOnly: boolean): number;
  claims(): PartitionBits;
  /** Returns true if this site has never been linked. */
  isNew(): boolean;
}

/** The limits of a wait. It ends at `until`, in monotonic ms, or as soon as `isWanted` returns false. */
export interface WaitLimit {
  readonly until: number;
  readonly isWanted: () => boolean;
}

export class Delivery {
  private readonly deps: SiteDeps;
  private readonly state: DeliveryState;
  private readonly remoteRpc: Rpc;

  constructor(deps: SiteDeps, { rpc: remoteRpc, nodeOf }: SiteBus, state: DeliveryState) {
    this.deps = deps;
    this.state = state;
    this.remoteRpc = remoteRpc;
    deps.cluster.rpc.on(ASK_CAUGHT_UP, (_, question) => this.onCaughtUp(question));
    remoteRpc.on(ASK_DELIVERY, (peer, ms) => {
      const node = nodeOf(peer);
      const limit = { until: this.after(ms), isWanted: () => node.isLinked };
      return this.deliver(node.site!, limit);
    });
  }

  /**
   * Waits until `wanted` other sites have all writes that this site has acknowledged, or until `limit` is reached.
   * Resolves with the number of sites that have them.
   */
  awaitDelivered(wanted: number, limit: WaitLimit): Promise<number> {
    return this.count(
      () => wanted,
      limit,
      (site, own) => this.deliver(site, own),
    );
  }

  /**
   * Waits until this site has all writes that the other sites have acknowledged, or until `limit` is reached. Resolves
   * with the number of sites whose writes have all arrived.
   */
  awaitReceived(limit: WaitLimit): Promise<number> {
    // A new site knows no other site yet, so it waits for at least one.
    return this.count(
      () => (this.state.isNew() ? 1 : this.state.sites.size),
      limit,
      (site, own) =>
        this.repeat(own, async (ms) => {
          const node = site.coordinators.find((x) => x !== null);
          if (node === undefined) return false;
          return await this.remoteRpc.call(node.peer, ASK_DELIVERY, ms, SITE_TIMEOUT_MS);
        }),
    );
  }

  private async count(
    wanted: () => number,
    { until, isWanted }: WaitLimit,
    wait: (site: RemoteSite, limit: WaitLimit) => Promise<boolean>,
  ): Promise<number> {
    const done = new Set<RemoteSite>();
    // A site that is forgotten meanwhile no longer counts.
    const count = () => [...this.state.sites.values()].filter((site) => done.has(site)).length;
    let isOver = false;
    const begun = new Set<RemoteSite>();
    await this.poll({ until, isWanted }, () => {
      for (const site of this.state.sites.values()) {
        if (begun.has(site)) continue;
        begun.add(site);
        void wait(site, { until, isWanted: () => !isOver }).then((ok) => ok && done.add(site));
      }
      return count() >= wanted();
    });
    isOver = true;
    return count();
  }

  private deliver(site: RemoteSite, limit: WaitLimit): Promise<boolean> {
    const { ring, peers, rpc, self } = this.deps.cluster;
    return this.repeat(limit, async (ms) => {
      const asked = [...ring.owners].filter((id) => peers.isHealthy(id));
      const ask = async (id: string, dirtyFlagsOnly: boolean) => {
        if (id === self) return this.catchUp(site, dirtyFlagsOnly, asked, { ...limit, until: this.after(ms) });
        return await rpc.call(
          peers.get(id),
          ASK_CAUGHT_UP,
          { siteId: site.id, dirtyFlagsOnly, ms, asked },
          ms + MEMBER_MS,
        );
      };
      await Promise.all(asked.map((id) => ask(id, false)));
      const claims = await Promise.all(asked.map((id) => ask(id, true)));
      return site.coordinators.every((_, p) => claims.some((bits) => hasPartition(bits, p)));
    });
  }

  private onCaughtUp({ siteId, dirtyFlagsOnly, ms, asked }: Output<typeof ASK_CAUGHT_UP.question>): Promise<string> {
    const site = this.state.sites.get(siteId);
    if (site === undefined) throw new Error('this node does not know the site');
    return this.catchUp(site, dirtyFlagsOnly, asked, { until: this.after(ms), isWanted: () => true });
  }

  /**
   * Waits until the site has all of this node's writes so far. Resolves with the partitions that this node coordinates.
   */
  private async catchUp(
    site: RemoteSite,
    dirtyFlagsOnly: boolean,
    asked: readonly string[],
    limit: WaitLimit,
  ): Promise<PartitionBits> {
    const { cluster, clock } = this.deps;
    const { ring, peers } = cluster;
    const now = clock.monotonic();
    if ([...ring.owners].some((id) => peers.isHealthy(id) && !asked.includes(id)))
      throw new Error('the wait has left out a healthy member');
    const claims = this.state.claims();
    // If the site is unreachable, the wait fails at once. The requesting node then retries.
    const isWanted = () => limit.isWanted() && site.isReachable;
    if (!(await this.poll({ ...limit, isWanted }, () => this.state.deliveredUpTo(site, dirtyFlagsOnly) > now)))
      throw new Error('the other site has not received all writes of this node yet');
    if (this.state.claims() !== claims) throw new Error('the coordinators changed during the wait');
    return claims;
  }

  /** Repeats `attempt` until it succeeds or the limit is reached. Each attempt is passed its timeout, in ms. */
  private async repeat({ until, isWanted }: WaitLimit, attempt: (ms: number) => Promise<boolean>): Promise<boolean> {
    const { clock } = this.deps;
    while (isWanted() && clock.monotonic() < until) {
      if (await attempt(Math.ceil(Math.min(ATTEMPT_MS, until - clock.monotonic()))).catch(() => false)) return true;
      await this.deps.cluster.sleep(RETRY_MS);
    }
    return false;
  }

  private poll(limit: WaitLimit, isSo: () => boolean): Promise<boolean> {
    const { clock, timers } = this.deps;
    const givesUp = () => !limit.isWanted() || clock.monotonic() >= limit.until;
    return until(timers, isSo, { everyMs: POLL_MS, givesUp });
  }

  private after(ms: number): number {
    return this.deps.clock.monotonic() + Math.min(ms, ATTEMPT_MS);
  }
}
