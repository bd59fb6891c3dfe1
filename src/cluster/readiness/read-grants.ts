/**
 * The promises on which the lead's *read lease* rests (`read-lease.ts`). Each other member *grants* the lead this: for
 * `GRANT_MS` it makes no write and accepts none from a third node, unless the lead has first confirmed a *revocation*.
 * Such a write is called *foreign*. Whatever writes asks `admitsWrite` first, and waits if the answer is no.
 *
 * A grant carries a *serial*, which changes after each foreign write. The lead therefore knows whether it may have
 * missed a write between two grants.
 *
 * Invariant: a grant ends only by its time or by a confirmed revocation. A closed link proves nothing, because a
 * firewall can close it while the lead still answers reads.
 */

import { assert } from '../../base/assert.ts';
import type { Output } from '../../base/codec.ts';
import { breaks } from '../../base/planted-bugs.ts';
import type { Clock, Timers } from '../../ports/clock.ts';
import { ASK_READ_LEASE, READ_LEASE, READ_LEASE_REVOKED, REVOKE_READ_LEASE, sendMessage } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';

/**
 * The length of a grant in ms. It is the longest that a write waits for a lead that has failed. It outlasts the lead's
 * `READ_LEASE_MS` even if chrony slews the two nodes' clocks in opposite directions, each by its limit of a twelfth.
 */
export const GRANT_MS = 120;
/** A node grants nothing for this many ms after a foreign write, so that the lead need not vouch again and again. */
export const QUIET_MS = 1000;

interface Deps {
  clock: Clock;
  timers: Timers;
  messages: MessageHandlers;
  /** Returns the id of the lead, or null if the cluster has none or is not calm (`cluster/read-leases`). */
  calmLead(): string | null;
  /** Returns what the lead and this node must agree on. */
  terms(): string;
  /** Returns true if this node has a write that may still be undone, or is merging keys of another site. */
  hasOpenWrites(): boolean;
  /** Calls back when all writes that the peer has sent so far are applied. */
  whenTaken(peer: Peer, callback: () => void): void;
}

export class ReadGrants {
  /** `waits` counts the times that writes had to wait for the end of a grant. */
  readonly stats = { waits: 0 };
  /** The node that has got the latest grant, or null if there was a foreign write since. */
  private holder: Peer | null = null;
  /** When the latest grant ends, in monotonic ms, or null if it is known to have ended. */
  private until: number | null;
  private serial: number;
  private hasWritten = false;
  private quietUntil = Number.NEGATIVE_INFINITY;
  /** The number of admitted writes that have yet to be made. */
  private pendingWrites = 0;
  private ending: PromiseWithResolvers<void> | null = null;
  private readonly deps: Deps;

  /** @param hasPeers true if an earlier process of this node may have made a grant, which still binds this one */
  constructor(deps: Deps, hasPeers: boolean) {
    this.deps = deps;
    // No serial of an earlier process must come again.
    this.serial = Math.floor(deps.clock.now());
    this.until = hasPeers ? deps.clock.monotonic() + GRANT_MS : null;
    deps.messages.on(ASK_READ_LEASE, (peer, request) => this.onAsk(peer, request));
    deps.messages.on(READ_LEASE_REVOKED, (peer, serial) => {
      if (peer === this.holder && serial === this.serial) this.end();
    });
  }

  /** True if a grant is in force. It reads the clock only if that may be so. */
  get isBound(): boolean {
    if (this.until !== null && this.deps.clock.monotonic() >= this.until) this.end();
    return this.until !== null;
  }

  /** Returns true if this node may write now. Otherwise it revokes its grant, and the caller awaits `whenEnded`. */
  admitsWrite(): boolean {
    this.hasWritten = true;
    if (!this.isBound) {
      this.holder = null;
      return true;
    }
    if (this.ending === null) this.revoke();
    return breaks.writesBeforeRevocation;
  }

  /** Returns true if this node need not ask `admitsWrite` before it accepts this peer's writes. */
  acceptsFrom(peer: Peer): boolean {
    return this.holder === null ? !this.isBound : peer === this.holder;
  }

  /** Resolves when the grant for which `admitsWrite` has returned false has ended. */
  whenEnded(): Promise<void> {
    return this.ending?.promise ?? Promise.resolve();
  }

  /** Runs work that may write at any time until it settles. It begins at once if writes are admitted now. */
  async whileWriting<T>(work: () => Promise<T>): Promise<T> {
    this.pendingWrites++;
    try {
      if (!this.admitsWrite()) await this.whenEnded();
      return await work();
    } finally {
      this.pendingWrites--;
    }
  }

  private revoke(): void {
    const { clock, timers } = this.deps;
    const ending = (this.ending = Promise.withResolvers());
    this.stats.waits++;
    sendMessage(this.holder?.link ?? null, REVOKE_READ_LEASE, this.serial, 'prompt');
    // A timer may fire slightly early.
    const wait = () => {
      if (this.ending === ending && this.isBound) timers.after(Math.ceil(this.until! - clock.monotonic()), wait);
    };
    wait();
  }

  private end(): void {
    this.until = null;
    if (this.ending === null) return;
    this.ending.resolve();
    this.ending = this.holder = null;
  }

  private onAsk(peer: Peer, { terms, ticket }: Output<typeof ASK_READ_LEASE.payload>): void {
    // The lead may have dropped a write that it has sent. Its comparison must find that write here.
    this.deps.whenTaken(peer, () => {
      if (!this.mayGrant(peer, terms)) return;
      if (peer !== this.holder) this.serial++;
      this.holder = peer;
      this.until = this.deps.clock.monotonic() + GRANT_MS;
      sendMessage(peer.link, READ_LEASE, { serial: this.serial, ticket }, 'prompt');
    });
  }

  private mayGrant(peer: Peer, terms: string): boolean {
    const { deps } = this;
    const now = deps.clock.monotonic();
    if (this.hasWritten) [this.hasWritten, this.quietUntil] = [false, now + QUIET_MS];
    if (now < this.quietUntil || this.pendingWrites > 0 || (this.isBound && peer !== this.holder)) return false;
    assert(this.ending === null, 'a node grants nothing while a write waits for a revocation');
    return deps.calmLead() === peer.id && terms === deps.terms() && (peer === this.holder || !deps.hasOpenWrites());
  }
}
