/**
 * Decides when a key group's coordinator should hand the group to the node that the clients prefer, which is the lead or
 * its stand-in. That choice is damped already (`services/failover/preferred-node`), but each node makes its own.
 *
 * Two rules keep a group from going back and forth. It follows only to a node that comes earlier in the preference list.
 * And if it returns all the same, this node waits before the next handover, twice as long each time.
 */
import type { Ring } from '../membership/ring-state.ts';

/** The first and the longest wait after a handover, in ms. The wait is the first one again after twice the longest. */
export const FIRST_WAIT_MS = 10_000;
export const MAX_WAIT_MS = 320_000;

export class LeadFollowing {
  private handedOverAt = Number.NEGATIVE_INFINITY;
  private waitMs = FIRST_WAIT_MS;
  private readonly preferredNode: () => string | null;

  constructor(preferredNode: () => string | null) {
    this.preferredNode = preferredNode;
  }

  /** Returns the node that should coordinate in place of `self`, or null. */
  nodeToFollow(ring: Pick<Ring, 'preferenceList'>, self: string, now: number): string | null {
    const id = this.preferredNode();
    if (id === null || id === self || now - this.handedOverAt < this.waitMs) return null;
    const order = ring.preferenceList(0);
    return order.indexOf(id) < order.indexOf(self) ? id : null;
  }

  /** @param successor undefined if the handover was called off, which has paused the commands too */
  onHandover(successor: string | undefined, now: number): void {
    if (successor !== undefined && successor !== this.preferredNode()) return;
    const isRepeated = now - this.handedOverAt < 2 * MAX_WAIT_MS;
    this.waitMs = isRepeated ? Math.min(MAX_WAIT_MS, 2 * this.waitMs) : FIRST_WAIT_MS;
    this.handedOverAt = now;
  }
}
