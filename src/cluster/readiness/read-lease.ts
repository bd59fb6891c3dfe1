/**
 * Lets the lead answer reads from its own copy, without a confirmation by another replica
 * (docs/internals/REPLICATION.md#a-read-under-a-read-lease). The lead holds a *read lease* while it has a grant of
 * every other member (`read-grants.ts`). It asks for grants only while it serves reads, so an idle cluster sends
 * nothing.
 *
 * Invariant: the read lease covers a partition only if this node *vouches* for it. That is so once the partition has
 * been compared with all its replicas, after grants with the present serials. Whenever this node may have come to lack
 * a write, it begins a new *term*, in which no earlier grant or comparison counts.
 */
import type { Output } from '../../base/codec.ts';
import { minOf } from '../../base/lists.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { ASK_READ_LEASE, READ_LEASE, READ_LEASE_REVOKED, REVOKE_READ_LEASE, sendMessage } from '../bus/messages.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { MessageHandlers } from '../events/message-handlers.ts';
import type { Ring } from '../membership/ring-state.ts';

/** The lead relies on a grant for this many ms from when it has asked. The rest of `GRANT_MS` is for unequal clocks. */
export const READ_LEASE_MS = 100;
/** The lead asks again after this many ms, so that a grant may take the rest of the time to arrive. */
const RENEW_MS = 35;
/** The shortest time between the beginnings of two comparisons, in ms. */
const VOUCH_MS = 1000;

interface Deps {
  /** The machine's own clocks. The time on which the nodes have agreed follows the monotonic clock. */
  clock: { monotonic(): number; wallNow(): number };
  messages: MessageHandlers;
  peers: Peers;
  ring: Ring;
  partitions: number;
  /** Returns the id of the lead, or null if the cluster has none or is not calm (`cluster/read-leases`). */
  calmLead(): string | null;
  /** Returns what this node and a grantor must agree on. */
  terms(): string;
  /** Returns a number that grows whenever the routes change or a partition falls out of sync. */
  epoch(): number;
  /** Repairs partitions with a peer, and calls `onSame` for each of which this node then has all that the peer had. */
  compare(peer: Peer, isSkipped: (p: number) => boolean, onSame: (p: number) => void): Promise<void>;
}

/** A grant, with the times until which this node relies on it, on its monotonic clock and on its wall clock. */
interface Grant {
  readonly serial: number;
  readonly until: number;
  readonly wallUntil: number;
}

export class ReadLease {
  private term = 0;
  private termEpoch = -1;
  private readonly grants = new Map<Peer, Grant>();
  /** When the first of all members' grants ends. */
  private until = Number.NEGATIVE_INFINITY;
  private wallUntil = Number.NEGATIVE_INFINITY;
  /** 1 for each partition for which this node vouches. */
  private readonly vouched: Uint8Array;
  private readAt = Number.NEGATIVE_INFINITY;
  private askAt = Number.NEGATIVE_INFINITY;
  private vouchAt = Number.NEGATIVE_INFINITY;
  private isComparing = false;
  private readonly deps: Deps;

  constructor(deps: Deps) {
    this.deps = deps;
    this.vouched = new Uint8Array(deps.partitions);
    deps.messages.on(READ_LEASE, (peer, grant) => this.onGrant(peer, grant));
    deps.messages.on(REVOKE_READ_LEASE, (peer, serial) => {
      this.forget();
      sendMessage(peer.link, READ_LEASE_REVOKED, serial, 'prompt');
    });
  }

  /**
   * Returns true if the read lease is valid for a read that has just run, and renews it. A stopped process or a
   * suspended machine may have received that read much later than the last one, so both clocks are read each time.
   */
  isValid(): boolean {
    const { clock, ring } = this.deps;
    if (!ring.hasLead || ring.members.length > ring.n) return false;
    const now = clock.monotonic();
    if (this.termEpoch !== this.deps.epoch()) this.forget();
    // A rare read is not worth the messages.
    if (now >= this.askAt && now - this.readAt < READ_LEASE_MS) this.ask(now);
    this.readAt = now;
    return breaks.ignoresLeaseClock ? this.until > 0 : now < this.until && clock.wallNow() < this.wallUntil;
  }

  vouchesFor(partition: number): boolean {
    return this.vouched[partition] === 1;
  }

  /** Ends the read lease and begins a new term, because this node may lack a write that another node has. */
  forget(): void {
    this.term++;
    this.termEpoch = this.deps.epoch();
    this.until = Number.NEGATIVE_INFINITY;
    this.grants.clear();
    this.vouched.fill(0);
  }

  private ask(now: number): void {
    const { peers, ring, clock } = this.deps;
    this.askAt = now + RENEW_MS;
    if (this.deps.calmLead() !== peers.self) return;
    const ticket = { term: this.term, until: now + READ_LEASE_MS, wallUntil: clock.wallNow() + READ_LEASE_MS };
    const request = { terms: this.deps.terms(), ticket };
    for (const id of ring.members)
      if (id !== peers.self) sendMessage(peers.get(id).link, ASK_READ_LEASE, request, 'prompt');
  }

  private onGrant(peer: Peer, { serial, ticket }: Output<typeof READ_LEASE.payload>): void {
    const { term, until, wallUntil } = ticket;
    const { grants } = this;
    if (!this.isCurrent(term)) return;
    if ((grants.get(peer)?.serial ?? serial) !== serial) {
      this.forget();
      return;
    }
    grants.set(peer, { serial, until, wallUntil });
    if (grants.size < this.deps.ring.members.length - 1) return;
    this.until = minOf(grants.values().map((grant) => grant.until));
    this.wallUntil = minOf(grants.values().map((grant) => grant.wallUntil));
    if (!this.isComparing && this.vouched.includes(0) && this.deps.clock.monotonic() >= this.vouchAt) void this.vouch();
  }

  private isCurrent(term: number): boolean {
    return term === this.term && this.termEpoch === this.deps.epoch();
  }

  private async vouch(): Promise<void> {
    const { term, vouched, deps } = this;
    const peers = [...this.grants.keys()];
    const comparisons = new Uint8Array(vouched.length);
    const isSkipped = (p: number) => vouched[p] === 1 || !this.isCurrent(term);
    const onSame = (p: number) => {
      if (++comparisons[p] === peers.length && this.isCurrent(term)) vouched[p] = 1;
    };
    this.isComparing = true;
    this.vouchAt = deps.clock.monotonic() + VOUCH_MS;
    await Promise.allSettled(peers.map((peer) => deps.compare(peer, isSkipped, onSame)));
    this.isComparing = false;
  }
}
