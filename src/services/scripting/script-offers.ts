/**
 * Tells each peer which loaded scripts and floors (`load-history.ts`) this node has, until the peer confirms them.
 *
 * An *offer* lists scripts by their SHA1 and load ids. The peer fetches the sources that it lacks before it responds
 * (`script-exchange.ts`), and has one offer at a time, so the size of an offer limits the bytes in flight.
 */
import { tunable } from '../../base/tunable.ts';
import type { Peer } from '../../cluster/bus/peers.ts';
import type { Rpc } from '../../cluster/bus/rpc.ts';
import { OFFER_SCRIPTS } from '../../cluster/bus/rpc-types.ts';
import type { LoadIds } from './load-history.ts';
import { bytesOf, type ScriptStore } from './script-store.ts';

/** An offer ends with the script at which the memory of its scripts reaches this many bytes. */
const OFFER_BYTES = tunable('script-offer-bytes', 256 * 1024, 1);
/** The time for a peer to fetch the scripts of an offer, in ms. */
const OFFER_MS = 5000;
/** The interval at which failed offers are repeated, in ms. */
const RETRY_MS = 250;

export interface Offer {
  readonly floors: LoadIds;
  readonly scripts: readonly { readonly sha: string; readonly loadIds: LoadIds }[];
  /** True if the sender has now offered all the scripts that it had when the link came up. */
  readonly isComplete: boolean;
}

/** What a peer has yet to be offered over its present link. */
interface Backlog {
  shas: Set<string>;
  /** The number of scripts at the front of `shas` that must go before an offer is complete. */
  owed: number;
  needsFloors: boolean;
  isSending: boolean;
  /** The offer that is in flight, or that has failed. */
  unconfirmed: Offer | null;
}

export class ScriptOffers {
  private readonly backlogs = new Map<Peer, Backlog>();
  private nextRetryAt = 0;
  private readonly cache: ScriptStore;
  private readonly rpc: Rpc;

  constructor(cache: ScriptStore, rpc: Rpc) {
    this.cache = cache;
    this.rpc = rpc;
  }

  onLinkUp(peer: Peer): void {
    const backlog: Backlog = { shas: new Set(), owed: 0, needsFloors: true, isSending: false, unconfirmed: null };
    this.backlogs.set(peer, backlog);
    this.startOver(peer, backlog);
  }

  onLinkDown(peer: Peer): void {
    this.backlogs.delete(peer);
  }

  /** Offers a script to all peers but the one from which it has come. */
  offer(sha: string, from: Peer | null = null): void {
    for (const [peer, backlog] of this.backlogs) {
      if (peer === from) continue;
      backlog.shas.add(sha);
      if (backlog.unconfirmed === null) void this.send(peer, backlog);
    }
  }

  /** Offers the floors to all peers, and the remaining scripts too, of which a peer may know only flushed load ids. */
  offerAll(): void {
    for (const [peer, backlog] of this.backlogs) this.startOver(peer, backlog);
  }

  sweep(now: number): void {
    if (now < this.nextRetryAt) return;
    this.nextRetryAt = now + RETRY_MS;
    for (const [peer, backlog] of this.backlogs)
      if (backlog.unconfirmed !== null && peer.mayAnswer) void this.send(peer, backlog);
  }

  private startOver(peer: Peer, backlog: Backlog): void {
    backlog.shas = new Set(this.cache.loadedShas());
    backlog.owed = backlog.shas.size;
    backlog.needsFloors = true;
    void this.send(peer, backlog);
  }

  private async send(peer: Peer, backlog: Backlog): Promise<void> {
    if (backlog.isSending) return;
    backlog.isSending = true;
    try {
      while (this.backlogs.get(peer) === backlog) {
        const offer = (backlog.unconfirmed ??= this.takeOffer(backlog));
        if (offer === null) return;
        await this.rpc.call(peer, OFFER_SCRIPTS, offer, OFFER_MS);
        backlog.unconfirmed = null;
      }
    } catch {
      // The offer stays unconfirmed, and `sweep` repeats it.
    } finally {
      backlog.isSending = false;
    }
  }

  /** Takes the next offer out of a backlog, or returns null if the backlog is empty. */
  private takeOffer(backlog: Backlog): Offer | null {
    const { cache } = this;
    if (!backlog.needsFloors && backlog.shas.size === 0) return null;
    const floors = backlog.needsFloors ? cache.history.floors : [];
    backlog.needsFloors = false;
    const scripts = [];
    let bytes = 0;
    for (const sha of backlog.shas) {
      backlog.shas.delete(sha);
      backlog.owed--;
      if (!cache.isLoaded(sha)) continue;
      const { source, loadIds } = cache.get(sha)!;
      scripts.push({ sha, loadIds });
      bytes += bytesOf(source);
      if (OFFER_BYTES.isReachedBy(bytes)) break;
    }
    return { floors, scripts, isComplete: backlog.owed <= 0 };
  }
}
