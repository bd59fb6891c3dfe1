/**
 * Decides when the names of the seeds are resolved again. A node resolves them often while a seed or a member is out of
 * reach, because its address may have changed, and seldom otherwise.
 */

import type { AddressBook } from '../discovery/address-book.ts';
import { LOOKUP_CALM_MS, LOOKUP_MS } from '../discovery/seeds.ts';
import type { MembershipDeps } from './membership-deps.ts';
import type { Ring } from './ring-state.ts';

/** The part of `Membership` that the lookup uses. */
interface MembershipView {
  readonly ring: Ring;
  readonly addressBook: AddressBook;
}

export class SeedLookup {
  /** When the seeds' names were last resolved, in monotonic ms. */
  private lookedUpAt = Number.NEGATIVE_INFINITY;
  /** When the links to the seeds were last checked, in monotonic ms, and the value of `Peers.epoch` at that time. */
  private seedsChecked = { at: 0, epoch: -1 };
  private readonly deps: MembershipDeps;
  private readonly membership: MembershipView;

  constructor(deps: MembershipDeps, membership: MembershipView) {
    this.deps = deps;
    this.membership = membership;
  }

  /** Resolves the names if that is due, and then dials the addresses that were found. */
  step(): void {
    const { clock, seeds } = this.deps;
    const { ring, addressBook } = this.membership;
    const now = clock.monotonic();
    const { epoch } = this.deps.peers;
    const isUnchanged = epoch === this.seedsChecked.epoch && now - this.seedsChecked.at < LOOKUP_MS;
    if (isUnchanged || now - this.lookedUpAt < LOOKUP_MS) return;
    this.seedsChecked = { at: now, epoch };
    const isCalm =
      seeds.list.every((seed) => addressBook.reachOf(seed).isComplete) &&
      ring.members.length > 1 &&
      ring.members.every((id) => this.deps.peers.isHealthy(id));
    if (isCalm && now - this.lookedUpAt < LOOKUP_CALM_MS) return;
    this.lookedUpAt = now;
    seeds.lookUp(() => addressBook.dial());
  }
}
