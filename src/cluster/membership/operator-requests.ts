/**
 * Carries out what an operator asks of the membership at this node: to leave, or to meet or forget another node. It
 * also checks whether this node reaches enough members to change the layout. `layout-planner.ts` makes new layouts.
 */
import { MET } from '../bus/link-policy.ts';
import type { Peers } from '../bus/peers.ts';
import type { AddressBook } from '../discovery/address-book.ts';
import type { Gossip } from './gossip.ts';
import type { MembershipStorage } from './membership-storage.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that the requests use. */
interface MembershipView {
  readonly gossip: Gossip;
  readonly ring: Ring;
  readonly addressBook: AddressBook;
  readonly storage: MembershipStorage;
  announce(facts: { leaving: boolean }): void;
  hasExpelled(id: string): boolean;
}

export class OperatorRequests {
  private readonly peers: Peers;
  private readonly membership: MembershipView;

  constructor(peers: Peers, membership: MembershipView) {
    this.peers = peers;
    this.membership = membership;
  }

  /**
   * Announces that this node wants to leave, so that the next planned layout omits it. A peer which has asked this
   * node to leave has the news before it gets the response.
   */
  leave(): void {
    this.membership.announce({ leaving: true });
  }

  /** Contacts the node at this bus address. */
  meet(address: string): void {
    this.membership.addressBook.add(address, MET);
  }

  /** Marks a non-member as having left, so that this node and, through gossip, all others stop dialing it. */
  forget(id: string): void {
    const { gossip, addressBook, storage } = this.membership;
    gossip.depart(id, 'left');
    addressBook.note(id, '');
    addressBook.dial();
    storage.save();
  }

  /**
   * Returns true unless this node reaches a majority of the members. The others may have moved partitions meanwhile,
   * and a layout from this node would give those back to replicas that have deleted their copies. Half is enough in a
   * cluster of fewer than N members, where the next node takes no partition from anybody.
   * @param lost The ids of nodes that an operator removes. A removal needs more than half of the members, unless it
   *   names all unreachable ones, which is how the last survivors go on.
   */
  lacksMajority(lost: readonly string[] = []): boolean {
    if (lost.length > 0) return this.missedByMinority().some((id) => !lost.includes(id));
    const { reached, away } = this.attendance();
    const { ring } = this.membership;
    return ring.members.length < ring.n ? away.length > reached.length : away.length >= reached.length;
  }

  /** Returns the ids of the unreachable members, or none if this node reaches more than half of the members. */
  missedByMinority(): string[] {
    const { reached, away } = this.attendance();
    return away.length >= reached.length ? away : [];
  }

  private attendance(): { reached: string[]; away: string[] } {
    const { members } = this.membership.ring;
    const reached = members.filter((id) => this.peers.isHealthy(id));
    return { reached, away: members.filter((id) => !reached.includes(id) && !this.membership.hasExpelled(id)) };
  }
}
