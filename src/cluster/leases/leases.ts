/**
 * Leases on keys, which isolate a command whose keys have several coordinators (called a *transaction* here). The node
 * that runs the command is the *lease holder*. It acquires a lease from each other coordinator, the
 * *grantor*. Every node plays both roles, and this file joins them (`holder.ts`, `grantor.ts`).
 * `server/routing/multi-key-leases.ts` runs the commands.
 *
 *     lease holder                                    grantor
 *     ASK_LEASE  number, age, keys, contexts    ->    locks the keys (`lock-table.ts`)
 *                                               <-    LEASE_GRANTED  the state that the holder lacks
 *     PIN        number                         ->    older transactions can no longer take the keys away
 *                                               <-    PINNED
 *     REPLICATE  the command's writes           ->    applies them like any other writes
 *     RETURN     number                         ->    unlocks the keys
 *                                               <-    RECALL  number, if the grantor ends the lease itself
 *
 * With a single grantor the lease can be pinned as it is granted, which saves a round trip. A lease normally ends with
 * RETURN. It also ends when it expires or the link is lost. Until it is pinned, it also ends when an older transaction
 * wants the keys or the holder is suspected to be down.
 *
 * Leases provide only isolation. Atomicity comes from conditional writes: a grantor that has changed a key since the
 * grant rejects the holder's writes. A lost lease is therefore never an error and needs no repair. A lease may be
 * unavailable, because the peer is suspected or does not coordinate the key. The key is then read from R replicas, and
 * the command runs atomically but without isolation.
 *
 * A grantor that has too many leases responds to ASK_LEASE with RECALL. The holder then returns all its leases and
 * tries again. It must not wait for room with the leases that it has, because the lock table could not see that wait,
 * and two transactions could deadlock.
 */
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Peer } from '../bus/peers.ts';
import { LeaseGrantor } from './grantor.ts';
import { LeaseHolder } from './holder.ts';
import { type LeaseStats, type LeasesDeps, leaseTime } from './protocol.ts';

export class Leases {
  readonly stats: LeaseStats = { given: 0, refused: 0, recalled: 0, expired: 0, late: 0, taken: 0 };
  readonly grantor: LeaseGrantor;
  readonly holder: LeaseHolder;
  /** For each peer, the latest delivery that must finish before keys pass to another node (`keepKeysUntil`). */
  private readonly pendingDeliveries = new Map<Peer, Promise<unknown>>();
  private readonly deps: LeasesDeps;

  constructor(deps: LeasesDeps) {
    this.deps = deps;
    this.grantor = new LeaseGrantor(deps, this.stats, this.pendingDeliveries);
    this.holder = new LeaseHolder(deps, this.stats, this.pendingDeliveries);
  }

  /** The number of leases that this node has granted or queued, plus the number of its own transactions in flight. */
  get outstanding(): number {
    return this.grantor.size + this.holder.size;
  }

  /** Returns true if a local or remote transaction holds or waits for a matching key that this node coordinates. */
  hasClaimOn(isMeant: (place: KeyPlace) => boolean): boolean {
    return this.grantor.hasClaimOn(isMeant) || this.holder.hasClaimOn(isMeant);
  }

  /**
   * Delays new grants, and the return of leases whose keys were written, until a delivery to the peer has finished.
   * Pub/Sub uses this so that its notice of a write arrives before another node can write the same key.
   */
  keepKeysUntil(peer: Peer, arrived: Promise<unknown>): void {
    this.pendingDeliveries.set(peer, arrived);
    void arrived.then(() => {
      if (this.pendingDeliveries.get(peer) === arrived) this.pendingDeliveries.delete(peer);
    });
  }

  /** Ends the leases granted to a peer whose link is lost, and aborts the attempts that still wait on that peer. */
  onLinkDown(peer: Peer): void {
    this.grantor.onLinkDown(peer);
    this.holder.dropGrantor(peer);
  }

  /** Stops waiting for a peer that is suspected to be down. */
  onPeerSuspected(peer: Peer): void {
    this.grantor.onPeerSuspected(peer);
    this.holder.dropGrantor(peer);
  }

  /** Recalls expired leases, and aborts the attempts that have timed out. It is called every few ms. */
  sweep(): void {
    if (this.outstanding === 0) return;
    const now = leaseTime(this.deps);
    this.grantor.sweep(now);
    this.holder.sweep(now);
  }
}
