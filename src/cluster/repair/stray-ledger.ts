/**
 * Tracks the partitions of which each member may hold *stray keys* (keys of which it is not a replica). When that
 * member is unreachable, `stray-census.ts` uses the ledgers of all other nodes in place of its response, so that
 * tombstones of unrelated partitions can still be collected.
 *
 * A member's account lists the partitions that it last reported itself, plus those of which a key has since been sent
 * between it and this node (`Peer.noteKey`). This is enough: any later copy came from some node, whose ledger lists it,
 * and a tombstone can cover the member's own write only if some node has received that write. So if no node's ledger
 * lists a partition, the member has no copy that its tombstones must suppress. This holds only while all other nodes
 * respond and no keys arrive from another site.
 *
 * The ledger is kept in memory. After a restart, or a change of the ring, the running non-members or the sites, a
 * member is assumed to hold anything until it reports again. A member without stray keys is not polled until it gets
 * some.
 */
import { SLOTS } from '../../ring/slots.ts';
import type { Peer } from '../bus/peers.ts';
import type { RepairDeps } from './deps.ts';

/** The interval between ledger updates, in ms. A key sent before one update is assumed to have arrived by the next. */
export const LEDGER_MS = 10_000;

interface Account {
  /** The partitions of which the member may hold stray keys, or null if it may hold keys of any partition. */
  partitions: Set<number> | null;
}

export class StrayLedger {
  private readonly deps: RepairDeps;
  private readonly askForStrays: (peer: Peer) => Promise<readonly number[]>;
  private readonly accounts = new Map<string, Account>();
  /** A fingerprint of the ring, the sites and the running non-members. All accounts are discarded when it changes. */
  private basis = '';

  constructor(deps: RepairDeps, askForStrays: (peer: Peer) => Promise<readonly number[]>) {
    this.deps = deps;
    this.askForStrays = askForStrays;
  }

  /** Returns those of `partitions` of which the member `id` may hold stray keys. */
  mayHold(id: string, partitions: readonly number[]): readonly number[] {
    this.checkBasis();
    const known = this.accounts.get(id)?.partitions ?? null;
    if (known === null) return partitions;
    const passed = this.passedPartitions(this.deps.peers.get(id));
    return partitions.filter((p) => known.has(p) || passed.has(p));
  }

  /**
   * Updates the accounts of all other members. Must be called at least `LEDGER_MS` after the previous call has ended.
   */
  async look(): Promise<void> {
    const { ring, peers } = this.deps;
    this.checkBasis();
    const others = ring.members.length > ring.n ? ring.members.filter((id) => id !== peers.self) : [];
    await Promise.all(others.map((id) => this.lookAt(peers.get(id))));
  }

  private checkBasis(): void {
    const { ring, membership, otherSites } = this.deps;
    const outsiders = membership.lastHeard.outsiders();
    const basis = [ring.epoch, otherSites().listHash, otherSites().mayExist, ...outsiders].join();
    if (basis !== this.basis) this.accounts.clear();
    this.basis = basis;
  }

  private async lookAt(peer: Peer): Promise<void> {
    const account = this.accounts.get(peer.id);
    if (account === undefined) this.accounts.set(peer.id, { partitions: null });
    else if (account.partitions?.size !== 0 && this.mayAsk(peer))
      account.partitions = await this.askForStrays(peer).then(
        (own) => new Set(own),
        () => account.partitions,
      );
    for (const p of this.passedPartitions(peer)) this.accounts.get(peer.id)?.partitions?.add(p);
    peer.passedSlots = peer.passedSlots?.fill(0) ?? new Uint8Array(SLOTS / 8);
  }

  /** Returns true if the peer is healthy and nothing is queued on its link, so that a request cannot overtake a key. */
  private mayAsk({ isHealthy, link }: Peer): boolean {
    return isHealthy && link!.pending() === 0;
  }

  /**
   * Returns the partitions that the peer does not serve, but of which it has exchanged a key with this node since the
   * last ledger update.
   */
  private passedPartitions({ id, passedSlots }: Peer): Set<number> {
    const { ring, store } = this.deps;
    const passed = new Set<number>();
    for (let i = 0; passedSlots !== null && i < passedSlots.length; i++)
      for (let bits = passedSlots[i], slot = 8 * i; bits !== 0; bits >>= 1, slot++)
        if (bits & 1) passed.add(store.keys.partitionOf(slot));
    for (const p of passed) if (ring.homes(p).includes(id)) passed.delete(p);
    return passed;
  }
}
