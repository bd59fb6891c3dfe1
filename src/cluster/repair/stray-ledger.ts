/**
 * Of which partitions each member may have strays, as far as this node is concerned: for the day when that member is
 * away, and can't be asked (`stray-census`).
 *
 * These are the partitions that it has last named itself, and those of which a key has passed between the two since
 * (`Peer.noteKey`). A copy that it has got later came from some node. One that it has made itself is covered by no
 * tombstone, unless some node has taken it. So if it is in no other node's ledger, a member has no copy that a tombstone
 * is needed for. That holds only while all other nodes answer, and no key comes from another site.
 *
 * The ledger is in memory. After a start, and when the ring, the nodes outside of it or the sites change, a member may
 * have anything until it has answered again. One that has no strays and gets none is asked no more.
 */
import { SLOTS } from '../../ring/slots.ts';
import type { Peer } from '../bus/peers.ts';
import type { RepairDeps } from './deps.ts';

/** Time between two looks, in ms. A member is asked about keys that had passed by the look before: they have arrived. */
export const LEDGER_MS = 10_000;

interface Account {
  /** Null for all. */
  partitions: Set<number> | null;
}

export class StrayLedger {
  private readonly deps: RepairDeps;
  private readonly askForStrays: (peer: Peer) => Promise<readonly number[]>;
  private readonly accounts = new Map<string, Account>();
  /** The ring, the sites and the outsiders under which the accounts hold. */
  private basis = '';

  constructor(deps: RepairDeps, askForStrays: (peer: Peer) => Promise<readonly number[]>) {
    this.deps = deps;
    this.askForStrays = askForStrays;
  }

  /** Those of these partitions of which the member may have strays. */
  mayHold(id: string, partitions: readonly number[]): readonly number[] {
    this.checkBasis();
    const known = this.accounts.get(id)?.partitions ?? null;
    if (known === null) return partitions;
    const passed = this.passedPartitions(this.deps.peers.get(id));
    return partitions.filter((p) => known.has(p) || passed.has(p));
  }

  /** To be called LEDGER_MS after the last call has ended, or later. */
  async look(): Promise<void> {
    const { ring, peers } = this.deps;
    this.checkBasis();
    const others = ring.members.length > ring.n ? ring.members.filter((id) => id !== peers.self) : [];
    await Promise.all(others.map((id) => this.lookAt(peers.get(id))));
  }

  private checkBasis(): void {
    const { ring, outsiders, otherSites } = this.deps;
    const basis = [ring.epoch, otherSites().listHash, otherSites().mayExist, ...outsiders()].join();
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

  /** The question must overtake nothing. */
  private mayAsk({ isHealthy, link }: Peer): boolean {
    return isHealthy && link!.pending() === 0;
  }

  /** Partitions of which the peer is no home, and a key has passed since the last look. */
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
