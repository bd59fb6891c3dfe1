/**
 * Keeps a party's writes from overtaking the subscriptions that a move has delayed. Many programs send `SUBSCRIBE`, and
 * then cause a message on another connection without waiting for the confirmation. On one Redis they hear that message.
 */
import type { Ports, Timer } from '../wire/ports.ts';

/** The writes wait for at most this many ms for one circuit. */
export const MAX_HOLD_MS = 2000;

interface Member {
  wake(): void;
}

export class LateSubscribers {
  /** The circuits with a delayed subscription. The timer is null once it has run out. */
  private readonly late = new Map<Member, Timer | null>();
  private awaited = 0;
  private readonly held = new Set<Member>();

  /**
   * @param isMoving true if the circuit is about to leave its link, or has no open one
   * @param isSubscribing true if it has a subscription without a confirmation
   */
  update(member: Member, isMoving: boolean, isSubscribing: boolean, ports: Ports): void {
    if (isSubscribing && isMoving && !this.late.has(member)) {
      this.awaited++;
      this.late.set(
        member,
        ports.after(MAX_HOLD_MS, () => this.stopAwaiting(member)),
      );
    } else if (!isSubscribing && this.late.size > 0) {
      this.stopAwaiting(member);
      this.late.delete(member);
    }
  }

  private stopAwaiting(member: Member): void {
    const timer = this.late.get(member);
    if (!timer) return;
    timer.cancel();
    this.late.set(member, null);
    if (--this.awaited > 0) return;
    for (const other of this.held) other.wake();
    this.held.clear();
  }

  /** Returns true if the circuit's next write must wait. The circuit is woken when it may go on. */
  holds(member: Member): boolean {
    if (this.awaited === 0 || this.late.has(member)) return false;
    this.held.add(member);
    return true;
  }
}
