/**
 * Expels members that have been unreachable for longer than `tombstone-grace`. This file feeds the rules in
 * `expulsion.ts` with the health of each member, saves the downtime counters so that they survive a restart, and
 * carries out the verdict by publishing a layout (the assignment of partitions to members) without the expelled member.
 */

import { claim } from '../../ring/claim.ts';
import type { Layout } from '../../ring/layout.ts';
import { Expulsion, judgeAbsences, type Sighting, seesMajority } from './expulsion.ts';
import type { Gossip } from './gossip.ts';
import type { LastHeard } from './last-heard.ts';
import type { MembershipDeps, MembershipOptions } from './membership-deps.ts';
import type { MembershipStorage } from './membership-storage.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that the watch uses. */
interface MembershipView {
  readonly ring: Ring;
  readonly gossip: Gossip;
  readonly isExpelled: boolean;
  readonly self: string;
  readonly lastHeard: LastHeard;
  readonly storage: MembershipStorage;
  hasExpelled(id: string): boolean;
  advance(layout: Layout, n?: number): void;
  expel(id: string, by: string): void;
  holdsKeys(id: string): boolean;
}

/** The interval at which the members' downtime counters are saved, in ms. */
const ABSENCES_MS = 60_000;
/** If the layout still contains an expelled node after this many ms, a layout without that node replaces it. */
const EXPELLED_MS = 3000;

type AbsenceOptions = Pick<MembershipOptions, 'w' | 'tombstoneGrace'>;

export class AbsenceWatch {
  private readonly deps: MembershipDeps;
  private readonly options: AbsenceOptions;
  private readonly membership: MembershipView;
  readonly expulsion = new Expulsion();
  private savedAt = 0;
  /** The ids of overdue members that cannot be expelled and have been logged as such, so that each is logged once. */
  private readonly loggedAsKept = new Set<string>();
  /** The hash of a layout that contains an expelled node, and when this node noticed that, in monotonic ms. */
  private staleLayout: { hash: number; at: number } | null = null;

  constructor(deps: MembershipDeps, options: AbsenceOptions, membership: MembershipView) {
    this.deps = deps;
    this.options = options;
    this.membership = membership;
  }

  /** Expels an overdue member, and removes expelled nodes from the layout. Runs once per gossip round. */
  check(): void {
    this.lookForExpelled();
    this.lookForAbsent();
  }

  private sightings(): Sighting[] {
    const { peers } = this.deps;
    return this.membership.ring.members.map((id) => ({
      id,
      isHealthy: peers.isHealthy(id),
      heardAt: peers.detector.heardAt(id),
      pulse: this.membership.gossip.entry(id)?.facts ?? null,
    }));
  }

  /**
   * Replaces a layout that still contains an expelled node. This happens when two layouts are created concurrently and
   * the one that expels the node loses. No peer communicates with an expelled node, so its partitions would otherwise
   * wait for it forever.
   */
  private lookForExpelled(): void {
    const { layout, name } = this.membership.ring;
    const now = this.deps.clock.monotonic();
    if (layout?.members.some((m) => this.membership.hasExpelled(m.id)) !== true) this.staleLayout = null;
    else if (this.staleLayout?.hash !== name.hash) this.staleLayout = { hash: name.hash, at: now };
    if (
      layout === null ||
      this.staleLayout === null ||
      now - this.staleLayout.at < EXPELLED_MS ||
      this.membership.isExpelled
    )
      return;
    const members = this.sightings().filter((m) => !this.membership.hasExpelled(m.id));
    const first = members.find((m) => m.isHealthy);
    if (first?.id !== this.membership.self || !seesMajority(members)) return;
    const staying = layout.members.filter((m) => !this.membership.hasExpelled(m.id));
    const next = claim(layout, staying, { n: this.membership.ring.n });
    this.deps.log.info(
      { version: next.version },
      'the layout contains expelled nodes: publishing a new layout without them',
    );
    this.membership.advance(next);
  }

  private lookForAbsent(): void {
    const { expulsion, deps } = this;
    const { ring, self } = this.membership;
    const { layout } = ring;
    if (layout === null || this.membership.isExpelled || !ring.isMember(self)) return;
    const members = this.sightings();
    const now = deps.clock.monotonic();
    expulsion.countAbsences(now, members);
    if (expulsion.size > 0 && now - this.savedAt >= ABSENCES_MS) {
      this.savedAt = now;
      this.saveAbsences();
    }
    if (seesMajority(members)) this.expelDeadLeavers();
    const verdict = judgeAbsences({
      self,
      members,
      awayMs: (id) => expulsion.awayMs(id),
      graceMs: this.options.tombstoneGrace(),
      n: ring.n,
      w: this.options.w,
      partitions: ring.partitions,
      homes: (p) => ring.homes(p),
      gaining: (p) => ring.confirmingHomes(p),
    });
    for (const id of this.loggedAsKept) if (expulsion.awayMs(id) === 0) this.loggedAsKept.delete(id);
    if (verdict === null) return;
    if ('keep' in verdict) {
      if (this.loggedAsKept.has(verdict.keep)) return;
      this.loggedAsKept.add(verdict.keep);
      deps.log.warn(
        { node: verdict.keep.slice(0, 8), why: verdict.why },
        'a member has been unreachable for longer than tombstone-grace, and is kept, so tombstones pile up. ' +
          'Start the member again, or replace it (docs/MEMBERS.md)',
      );
      return;
    }
    const staying = layout.members.filter((m) => m.id !== verdict.expel);
    const next = claim(layout, staying, { n: ring.n });
    deps.log.warn(
      {
        node: verdict.expel.slice(0, 8),
        seconds: Math.round(expulsion.awayMs(verdict.expel) / 1000),
        version: next.version,
      },
      'a member has been away for longer than tombstone-grace: it is expelled, and what it alone holds is set aside',
    );
    this.membership.expel(verdict.expel, 'tombstone-grace');
    this.membership.advance(next);
  }

  /** Expels overdue nodes that stopped before they had handed over their keys, since they hold back tombstones too. */
  private expelDeadLeavers(): void {
    const { lastHeard, ring } = this.membership;
    const graceMs = this.options.tombstoneGrace();
    for (const id of lastHeard.outsiders())
      if (graceMs > 0 && this.membership.holdsKeys(id) && !ring.isOwner(id) && lastHeard.silentMs(id) >= graceMs)
        this.membership.expel(id, 'tombstone-grace');
  }

  private saveAbsences(): void {
    const bytes = this.expulsion.bytes();
    this.membership.storage.queue("the members' downtime counters", () =>
      this.deps.store.engine.setMeta('absences', bytes),
    );
  }
}
