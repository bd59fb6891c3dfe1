/**
 * Merges two clusters that were founded separately but belong together, for example because they have the same seeds
 * (see `cluster/bus/link-policy`). Each node of the younger cluster leaves it and joins the older cluster as a new
 * node, bringing its keys along.
 *
 * The merge must lose no data. The danger is the *flush floor*: the timestamp of a FLUSHALL or FLUSHDB, which deletes
 * every write at or below it, whichever node made the write. Three rules keep a floor away from the other side's keys:
 *
 * - A joining node first lifts (resets to zero) its own floors, and forgets which function libraries it has deleted.
 * - If the joining node's keys may be older than a floor of the cluster, the cluster lifts its floors too. This begins
 *   a new *era*. Nodes of different eras exchange no data, so no key reaches a node that would still delete it. A
 *   member that enters the new era first applies the lifted floors, in case it has missed a flush.
 * - While a node changes its cluster or its era, it has no links to other nodes.
 */

import { assert } from '../../base/assert.ts';
import { type Charter, newCharter } from '../../store/identity.ts';
import type { Link } from '../bus/link.ts';
import { compareClusters } from '../bus/link-policy.ts';
import { seedsText } from '../discovery/seeds.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that a merge uses. */
interface MembershipView {
  readonly ring: Ring;
  readonly isMember: boolean;
  forgetCluster(): Promise<void>;
}

/** The flush floor of a database in which no flush is in effect. */
const NO_FLOOR = 0;
/** The value of `Identity.since` for a node whose keys may be of any age. */
const ANY_AGE = 0;
/** The cluster id in the HELLO of a node that belongs to no cluster. */
const NO_CLUSTER = '';

export class ClusterMerge {
  /** True while this node changes its cluster or its era. The bus is suspended for that time. */
  isChanging = false;
  private readonly deps: MembershipDeps;
  private readonly membership: MembershipView;

  constructor(deps: MembershipDeps, membership: MembershipView) {
    this.deps = deps;
    this.membership = membership;
  }

  /** Makes sure that this node's past flushes and library deletions will delete nothing on other nodes. */
  async forgetPast(): Promise<void> {
    const { past, log } = this.deps;
    const [, floors] = await Promise.all([past.yieldFunctions(), past.liftFloors()]);
    if (floors.some((floor) => floor > NO_FLOOR))
      log.info({}, 'earlier flushes of this node will not delete keys on other nodes');
  }

  /** Returns true if the link leads to a member of an older cluster, into which this node's cluster must merge. */
  isOlder({ own, hello }: Link): boolean {
    if (hello.clusterId === NO_CLUSTER || own.clusterId === NO_CLUSTER) return false;
    if (hello.clusterId === own.clusterId) return false;
    if (hello.standing?.isMember !== true) return false;
    const isOlder = compareClusters(hello, own) < 0;
    return isOlder && this.deps.otherSites().mayMergeInto(hello.clusterId);
  }

  /** Leaves the current cluster and keeps the keys, so that this node can join the older cluster as a new node. */
  async leaveFor({ hello }: Link): Promise<void> {
    const { store, random, log } = this.deps;
    const { identity } = store;
    log.warn(
      { own: identity.clusterId, other: hello.clusterId, at: hello.bus },
      'the seeds lead to an older cluster: this node joins it, and brings its data',
    );
    const wasAlone = this.membership.ring.isSole(identity.nodeId);
    await this.change(async () => {
      // Keys that came from other nodes may be older than this node's own `since`.
      await store.changeIdentity({ since: wasAlone ? identity.since : ANY_AGE });
      await this.membership.forgetCluster();
      await this.forgetPast();
      await store.changeIdentity({ ...newCharter(random), origins: identity.origins });
    });
  }

  /**
   * Adopts a charter (the id, token key and era that all nodes of a cluster share), either of the cluster that this
   * node is joining or of a later era of its own cluster. Calls `onAdopted` before the bus resumes.
   */
  async adopt(charter: Charter, onAdopted: () => void): Promise<void> {
    const { store, past, seeds } = this.deps;
    const isJoining = this.membership.ring.layout === null;
    if (!isJoining) {
      assert(charter.clusterId === store.identity.clusterId, 'a node leaves its cluster before it joins another');
      assert(charter.era > store.identity.era, 'a node in a cluster moves only to a later era');
    }
    await this.change(async () => {
      if (isJoining) {
        await store.changeIdentity({ ...charter, seeds: seedsText(seeds.list) });
      } else {
        await past.liftFloors(charter.lifted);
        await store.changeIdentity(charter);
      }
      onAdopted();
    });
  }

  /**
   * Begins a new era if possible, so that a joining node can keep keys that are older than a flush floor. Returns the
   * reason why that node cannot join yet, which it logs before it tries again.
   */
  makeRoomFor(joinerId: string): string {
    const { log } = this.deps;
    const reason = 'this node has keys from before the last flush of the cluster';
    if (!this.membership.isMember) return `${reason}, and the contacted node is not a member: trying again`;
    // Flush floors cannot be lifted if other sites have them too, because those sites would send them back.
    if (this.deps.otherSites().mayExist)
      return `${reason}, which is linked with other sites: start it empty, and import its keys`;
    log.warn(
      { node: joinerId.slice(0, 8) },
      'a joining node has keys from before the last flush: lifting the flush floors to keep them',
    );
    this.change(() => this.beginNextEra()).catch((error) =>
      log.error(
        { error: String(error) },
        "the flush floors could not be lifted, so a node cannot join yet: check this node's disk",
      ),
    );
    return `${reason}, which is lifting its flush floors to keep them`;
  }

  /** Lifts the flush floors, and records them in the charter for the members that enter the new era later. */
  private async beginNextEra(): Promise<void> {
    const { store, past } = this.deps;
    const { era, lifted: liftedBefore } = store.identity;
    const liftedNow = await past.liftFloors();
    const lifted = liftedNow.map((floor, database) => Math.max(floor, liftedBefore[database] ?? NO_FLOOR));
    await store.changeIdentity({ era: era + 1, lifted });
  }

  /** Runs `work`, which changes this node's cluster or era, while all links to other nodes are closed. */
  private async change(work: () => Promise<void>): Promise<void> {
    assert(!this.isChanging, 'a node makes one change of its cluster or era at a time');
    const { bus } = this.deps;
    this.isChanging = true;
    bus.suspend();
    try {
      await work();
      assert([...bus.links()].length === 0, 'a node has no links while it changes its cluster or era');
    } finally {
      this.isChanging = false;
      bus.resume();
    }
  }
}
