/** A change of members in two steps: a plan that an operator can look at, and its commit. */

import { CATCHING_UP } from '../../background/task.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import { claiming } from '../../ring/claim.ts';
import type { Layout, Member } from '../../ring/layout.ts';
import { type Plan, plan as planMoves } from '../../ring/plan.ts';
import { effectiveMark } from './gossip.ts';
import type { Membership, MembershipDeps, MembershipOptions } from './membership.ts';

export interface Planned {
  next: Layout;
  plan: Plan;
}

export class LayoutPlanner {
  private readonly deps: MembershipDeps;
  private readonly options: MembershipOptions;
  private readonly membership: Membership;
  /** The last result of `plan`. */
  private planned: Planned | null = null;

  constructor(deps: MembershipDeps, options: MembershipOptions, membership: Membership) {
    this.deps = deps;
    this.options = options;
    this.membership = membership;
    deps.store.scheduler.tasks.layout.backlog = () => 2 * CATCHING_UP;
  }

  /**
   * The layout that would follow: all known nodes that don't want to leave.
   * @param without ids of nodes to remove, including dead ones
   */
  plan(without: readonly string[] = []): Planned | null {
    return atOnce(this.planning(without));
  }

  /** The same while clients go on. */
  planInSlices(without: readonly string[]): Promise<Planned | null> {
    return this.deps.store.scheduler.tasks.layout.runInSlices(this.planning(without));
  }

  private *planning(without: readonly string[]): Work<Planned | null> {
    // whatever comes of this, an earlier plan can no longer be committed
    this.planned = null;
    const { layout } = this.membership.ring;
    const members = new Map<string, Member>();
    for (const m of layout?.members ?? []) members.set(m.id, m);
    for (const { id, facts } of this.membership.knownNodes()) {
      const m = this.membership.memberOf(id);
      if (m !== null && (members.has(id) || facts.bus !== '')) members.set(id, m);
    }
    for (const e of this.membership.gossip.entries())
      if (e.facts.leaving || effectiveMark(e) !== 'none' || without.includes(e.id)) members.delete(e.id);
    for (const id of without) members.delete(id);
    if (members.size === 0) return null;
    const next = yield* claiming(layout, [...members.values()], {
      n: this.options.n,
      partitions: layout?.partitions ?? this.deps.store.keys.partitions,
    });
    if (layout !== this.membership.ring.layout) return yield* this.planning(without);
    const same =
      layout !== null &&
      layout.members.length === next.members.length &&
      layout.members.every((m, i) => JSON.stringify(m) === JSON.stringify(next.members[i]));
    this.planned = same ? null : { next, plan: planMoves(layout, next, this.options.n) };
    return this.planned;
  }

  /** This node's plan that waits for `commit`; null if there is none, or if the layout has changed since. */
  get pendingPlan(): Plan | null {
    return this.planned?.plan ?? null;
  }

  /**
   * Changes to the last plan. Returns the new version, or null if nothing is planned.
   * @param by who asks for it
   */
  commit(without: readonly string[], by = 'an operator'): number | null {
    const next = this.planned?.next;
    if (next === undefined || next.version !== (this.membership.ring.layout?.version ?? 0) + 1) return null;
    for (const id of without) this.membership.expel(id, by);
    this.membership.advance(next);
    return next.version;
  }

  /** Would the last plan take anybody out? Only a member may commit that. */
  get plansRemoval(): boolean {
    const next = this.planned?.next;
    return next !== undefined && this.membership.ring.members.some((id) => !next.members.some((m) => m.id === id));
  }

  /** The layout has changed, so the plan can no longer be committed. */
  discard(): void {
    this.planned = null;
  }
}
