/**
 * Changes N, the number of replicas of each key, while the cluster serves.
 *
 * A node does not follow its own `cluster-n`. It would then serve partitions that it has never fetched, or drop copies
 * that other nodes still read. N belongs to the ring (`ring-state.ts`), and `cluster-n` is a request. Once all members
 * request the same value, one of them publishes a layout with that N, and the partitions move as after any new layout.
 */

import { claiming } from '../../ring/claim.ts';
import type { Layout } from '../../ring/layout.ts';
import type { Peer } from '../bus/peers.ts';
import { ASK_REPLICA_COUNT } from '../bus/rpc-types.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that a change of N uses. */
interface MembershipView {
  readonly ring: Ring;
  readonly isMember: boolean;
  readonly self: string;
  advance(layout: Layout, n?: number): void;
}

/** The timeout of a request to a peer, in ms. */
const ASK_MS = 2000;

export class ReplicaCount {
  private readonly deps: MembershipDeps;
  /** Returns this node's value of `cluster-n`. */
  private readonly requested: () => number;
  private readonly membership: MembershipView;
  private isChecking = false;
  private isStopped = false;
  /** The reason to wait that was logged last, so that each is logged once. */
  private loggedWait = '';

  constructor(deps: MembershipDeps, requested: () => number, membership: MembershipView) {
    this.deps = deps;
    this.requested = requested;
    this.membership = membership;
    deps.rpc.on(ASK_REPLICA_COUNT, () => ({ requested: this.requested(), used: membership.ring.n }));
  }

  /** Tries to change N if `cluster-n` differs from it. Runs once per gossip round. */
  check(): void {
    const n = this.requested();
    if (n === this.membership.ring.n) this.loggedWait = '';
    else if (this.membership.isMember && !this.isChecking) {
      this.isChecking = true;
      this.changeTo(n)
        .catch((error) => this.logWait(n, String(error)))
        .finally(() => {
          this.isChecking = false;
        });
    }
  }

  stop(): void {
    this.isStopped = true;
  }

  private async changeTo(n: number): Promise<void> {
    const { membership, deps } = this;
    const layout = membership.ring.layout!;
    if (!(await this.mayPublish(n))) return;
    const next = await deps.store.scheduler.tasks.layout.runInSlices(claiming(layout, layout.members, { n }));
    if (this.isStopped || membership.ring.layout !== layout || !membership.isMember || this.requested() !== n) return;
    deps.log.info(
      { version: next.version, from: membership.ring.n, to: n },
      'all members have a new cluster-n: publishing a layout with that number of replicas',
    );
    membership.advance(next, n);
  }

  /**
   * Returns true if all members request `n`, and this node has the lowest id among those that still use another N. The
   * members are asked in the order of their ids, so most nodes learn from their first request that it is not their
   * turn.
   */
  private async mayPublish(n: number): Promise<boolean> {
    const { ring, self } = this.membership;
    for (const id of ring.members.filter((member) => member !== self)) {
      const theirs = await this.ask(this.deps.peers.get(id));
      const node = `node ${id.slice(0, 8)}`;
      if (theirs === null) return this.logWait(n, `${node} does not answer`);
      if (theirs.requested !== n) return this.logWait(n, `${node} has cluster-n ${theirs.requested}`);
      if (id < self && theirs.used !== n) return false;
    }
    return true;
  }

  /** Returns a peer's `cluster-n` and the N that it uses, or null if the peer does not answer. */
  private async ask(peer: Peer): Promise<{ requested: number; used: number } | null> {
    try {
      return await this.deps.rpc.call(peer, ASK_REPLICA_COUNT, null, ASK_MS);
    } catch {
      return null;
    }
  }

  private logWait(n: number, why: string): false {
    if (why !== this.loggedWait && !this.isStopped)
      this.deps.log.warn(
        { 'cluster-n': n, replicas: this.membership.ring.n, why },
        'cluster-n has no effect yet: the cluster keeps its number of replicas until all members are up with the same value',
      );
    this.loggedWait = why;
    return false;
  }
}
