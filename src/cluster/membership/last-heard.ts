/**
 * Tracks each node's last sign of life, whether it came directly or as a newer heartbeat through gossip. This lets a
 * node know that a peer is alive even when it cannot reach that peer itself.
 */

import { isNewer } from './expulsion.ts';
import type { Facts } from './gossip.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that this record uses. */
interface MembershipView {
  readonly self: string;
  readonly startedAt: number;
  readonly ring: Ring;
  knownNodes(): { id: string; facts: Facts }[];
  hasExpelled(id: string): boolean;
  holdsKeys(id: string): boolean;
}

/** A node that is not a member counts as running for this many ms after gossip last brought a heartbeat of it. */
const OUTSIDER_MS = 10_000;

export class LastHeard {
  private readonly deps: MembershipDeps;
  private readonly membership: MembershipView;
  /** For each node of this cluster: its latest gossiped facts, and when they arrived, in monotonic ms. */
  private readonly news = new Map<string, { pulse: Facts; at: number }>();

  constructor(deps: MembershipDeps, membership: MembershipView) {
    this.deps = deps;
    this.membership = membership;
  }

  noteNews(): void {
    const now = this.deps.clock.monotonic();
    for (const { id, facts } of this.membership.knownNodes()) {
      if (id === this.membership.self || facts.layoutVersion === 0) continue;
      const before = this.news.get(id);
      if (before === undefined || isNewer(facts, before.pulse)) this.news.set(id, { pulse: facts, at: now });
    }
  }

  /** Returns the time since a node's last sign of life, direct or gossiped, in ms. A healthy peer has 0. */
  silentMs(id: string): number {
    const { clock, peers } = this.deps;
    if (peers.isHealthy(id)) return 0;
    this.noteNews();
    return (
      clock.monotonic() -
      Math.max(this.membership.startedAt, this.news.get(id)?.at ?? 0, peers.detector.heardAt(id) ?? 0)
    );
  }

  /**
   * Returns the ids of nodes that are not members but are still running, as a link or recent gossip shows. Such a node
   * may have left the layout and still hold keys that it has not handed off. A stopped node is included only if it had
   * such keys. Expelled nodes are omitted.
   */
  outsiders(): string[] {
    const now = this.deps.clock.monotonic();
    const isUp = (id: string, at: number) => now - at < OUTSIDER_MS || this.deps.peers.isHealthy(id);
    const outside = [...this.news].filter(
      ([id]) => !this.membership.ring.isMember(id) && !this.membership.hasExpelled(id),
    );
    return outside.filter(([id, { at }]) => isUp(id, at) || this.membership.holdsKeys(id)).map(([id]) => id);
  }

  clear(): void {
    this.news.clear();
  }
}
