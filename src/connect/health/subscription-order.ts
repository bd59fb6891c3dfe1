/**
 * Keeps a party's commands from overtaking its earlier subscriptions. Many programs send `SUBSCRIBE`, and then cause a
 * message on another connection without waiting for the confirmation. On one Redis they hear that message.
 *
 * `PUBLISH` waits for every earlier subscription. Any other write needs a further program to cause a message, which
 * takes longer than a subscription does. So it waits only for the subscriptions that a move has delayed.
 */
import type { Ports, Timer } from '../wire/ports.ts';

/** A write waits for at most this many ms. */
export const MAX_HOLD_MS = 2000;

interface Member {
  readonly ports: Ports;
  wake(): void;
}

export class SubscriptionOrder {
  /** The number of subscriptions so far. A request's *turn* is this number just after its arrival. */
  turn = 0;
  /** For each circuit with an unconfirmed subscription, the last turn that a move has delayed. */
  private readonly delayedUpTo = new Map<Member, number>();
  private readonly delayed = new Hold();
  private readonly unconfirmed = new Hold();

  /**
   * @param first the turn of the circuit's oldest subscription without a confirmation, or null
   * @param isMoving true if the circuit is about to leave its upstream connection, or has lost it
   */
  update(member: Member, first: number | null, isMoving: boolean): void {
    if (first === null && this.unconfirmed.awaited.size === 0) return;
    if (first === null) this.delayedUpTo.delete(member);
    else if (isMoving) this.delayedUpTo.set(member, this.turn);
    this.delayed.update(member, first !== null && first <= (this.delayedUpTo.get(member) ?? 0) ? first : null);
    this.unconfirmed.update(member, first);
  }

  /** Returns true if a write with this turn must wait. Its circuit is woken when that may have changed. */
  holds(member: Member, turn: number, isPublish: boolean): boolean {
    return this.delayed.holds(member, turn) || (isPublish && this.unconfirmed.holds(member, turn));
  }

  leave(member: Member): void {
    this.update(member, null, false);
    for (const hold of [this.delayed, this.unconfirmed]) hold.release(member);
  }
}

/** The writes that wait for one set of subscriptions. */
class Hold {
  /** The turn of each circuit's oldest subscription that is waited for. */
  readonly awaited = new Map<Member, number>();
  private readonly held = new Map<Member, Timer>();
  /** A wait for the subscriptions up to this turn has timed out, so nobody waits for them again. */
  private givenUp = 0;

  update(member: Member, first: number | null): void {
    const before = this.awaited.get(member);
    if (first === null) this.awaited.delete(member);
    else this.awaited.set(member, first);
    if (before !== undefined && before !== first) this.wakeAll();
  }

  holds(member: Member, turn: number): boolean {
    if (this.awaited.size === 0 && this.held.size === 0) return false;
    for (const [other, first] of this.awaited) {
      if (other === member || first > turn || first <= this.givenUp) continue;
      const giveUp = () => {
        this.givenUp = Math.max(this.givenUp, turn);
        this.wakeAll();
        this.held.delete(member);
      };
      if (!this.held.has(member)) this.held.set(member, member.ports.after(MAX_HOLD_MS, giveUp));
      return true;
    }
    this.release(member);
    return false;
  }

  release(member: Member): void {
    this.held.get(member)?.cancel();
    this.held.delete(member);
  }

  private wakeAll(): void {
    for (const member of this.held.keys()) member.wake();
  }
}
