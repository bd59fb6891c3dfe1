/**
 * Implements `gramme plan` and `gramme commit`, which change the cluster's members in two steps. Planning computes the
 * next layout (the assignment of partitions to members) for an operator to review, and committing publishes it. A plan
 * exists only on the node that made it, and is discarded when the layout changes.
 */

import { CATCHING_UP } from '../../background/task.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import { claiming } from '../../ring/claim.ts';
import type { Layout, Member } from '../../ring/layout.ts';
import { type Plan, plan as planMoves } from '../../ring/plan.ts';
import type { Facts, Gossip } from './gossip.ts';
import { departureOf } from './gossip.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that the planner uses. */
interface MembershipView {
  readonly ring: Ring;
  readonly gossip: Gossip;
  knownNodes(): { id: string; facts: Facts }[];
  memberOf(id: string): Member | null;
  holdsKeys(id: string): boolean;
  isGone(id: string): boolean;
  expel(id: string, by: string): void;
  advance(layout: Layout, n?: number): void;
}

export interface Planned {
  next: Layout;
  plan: Plan;
}

function isSameMember(a: Member, b: Member): boolean {
  return (Object.keys(a) as (keyof Member)[]).every((field) => a[field] === b[field]);
}

export class LayoutPlanner {
  private readonly deps: MembershipDeps;
  private readonly membership: MembershipView;
  /** The last result of `plan`. */
  private planned: Planned | null = null;

  constructor(deps: MembershipDeps, membership: MembershipView) {
    this.deps = deps;
    this.membership = membership;
    deps.store.scheduler.tasks.layout.backlog = () => 2 * CATCHING_UP;
  }

  /**
   * Plans a layout of all known nodes that are not leaving. Returns null if nothing would change or no node is left.
   * @param without The ids of nodes to remove, which may be down.
   */
  plan(without: readonly string[] = []): Planned | null {
    return atOnce(this.planning(without));
  }

  /** Does the same as `plan`, but in time slices, so that clients are served meanwhile. */
  planInSlices(without: readonly string[]): Promise<Planned | null> {
    return this.deps.store.scheduler.tasks.layout.runInSlices(this.planning(without));
  }

  private *planning(without: readonly string[]): Work<Planned | null> {
    // A new plan invalidates the previous one, even if planning fails or finds nothing to change.
    this.planned = null;
    const { layout, n } = this.membership.ring;
    const members = new Map<string, Member>();
    for (const m of layout?.members ?? []) members.set(m.id, m);
    for (const { id, facts } of this.membership.knownNodes()) {
      const m = this.membership.memberOf(id);
      if (m !== null && (members.has(id) || facts.bus !== '')) members.set(id, m);
    }
    for (const e of this.membership.gossip.entries())
      if (e.facts.leaving || departureOf(e) !== 'none') members.delete(e.id);
    for (const id of without) members.delete(id);
    if (members.size === 0) return null;
    const next = yield* claiming(layout, [...members.values()], {
      n,
      partitions: layout?.partitions ?? this.deps.store.keys.partitions,
    });
    if (layout !== this.membership.ring.layout) return yield* this.planning(without);
    const same =
      layout !== null &&
      !without.some((id) => this.membership.holdsKeys(id)) &&
      layout.members.length === next.members.length &&
      layout.members.every((m, i) => isSameMember(m, next.members[i]));
    this.planned = same ? null : { next, plan: planMoves(layout, next, n) };
    return this.planned;
  }

  /** The plan that awaits `commit`, or null if there is none or the layout has changed since it was made. */
  get pendingPlan(): Plan | null {
    return this.planned?.plan ?? null;
  }

  /**
   * Expels the nodes in `without` and publishes the planned layout. Returns the new layout's version, or null if there
   * is no valid plan.
   * @param by Who requested the commit, for the log.
   */
  commit(without: readonly string[], by = 'an operator'): number | null {
    const next = this.planned?.next;
    if (next === undefined || next.version !== (this.membership.ring.layout?.version ?? 0) + 1) return null;
    // A node may have been forgotten since the plan was made.
    if (next.members.some(({ id }) => this.membership.isGone(id))) return null;
    for (const id of without) this.membership.expel(id, by);
    this.membership.advance(next);
    return next.version;
  }

  /** True if the pending plan removes a member. Only a member may commit such a plan. */
  get plansRemoval(): boolean {
    const next = this.planned?.next;
    return next !== undefined && this.membership.ring.members.some((id) => !next.members.some((m) => m.id === id));
  }

  /** Discards the pending plan. Called when the layout changes, because the plan was based on the old layout. */
  discard(): void {
    this.planned = null;
  }
}
