/**
 * The grantor's side of leases (`leases.ts`). A grantor locks keys that it coordinates for another node's transaction,
 * sends that node the state that it lacks, and unlocks the keys when the lease is returned or has ended.
 */
import { assert } from '../../base/assert.ts';
import { type ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { tunable } from '../../base/tunable.ts';
import { Context } from '../../causality/context.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { headWithoutUse, isOversized, OVERSIZED, withoutLeaves } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Keyspace } from '../../store/keyspace/keyspace.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { LEASE_GRANTED, PINNED, RECALL, sendMessage } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import { type Delta, deltaSince, isLong, wholeDelta } from '../replication/delta.ts';
import { Claim } from './lock-table.ts';
import {
  ANY_SIZE,
  allowForManyKeys,
  areTooLarge,
  DIFFERS,
  EQUAL,
  FLAG_BITS,
  GRANT_MS,
  GRANTED,
  type LeaseStats,
  type LeasesDeps,
  leaseTime,
  MISSED,
  OVERLOADED,
  PINNED_MS,
  PINS,
  REFUSED,
  readEncodings,
  sendTo,
  setEncodings,
  TOO_LARGE,
  waitForSync,
} from './protocol.ts';

/** The most leases that a node has granted or queued at one time. Further transactions must try again later. */
const MAX_GRANTS = tunable('granted-leases', 4096, 2);
/** How many keys of one lease a grantor reads from their replicas concurrently. */
const READS_AT_ONCE = tunable('lease-reads', 256, 1);

/** A lease as its grantor sees it, from the request until the lease ends. */
interface Grant {
  readonly peer: Peer;
  readonly number: number;
  readonly claim: Claim;
  /** The holder's causal context of each key, which shows what the holder lacks. */
  readonly holderContexts: Context[];
  readonly pins: boolean;
  readonly onlyIfSmall: boolean;
  readonly extraMs: number;
  /** When the lease expires, on the clock of `leaseTime`. It is infinite until the lease is granted. */
  until: number;
}

export class LeaseGrantor {
  private readonly grants = new Map<string, Grant>();
  private readonly w = ByteWriter.scratch(4096);
  private readonly deps: LeasesDeps;
  private readonly stats: LeaseStats;
  private readonly pendingDeliveries: ReadonlyMap<Peer, Promise<unknown>>;

  /** @param pendingDeliveries the deliveries that `Leases.keepKeysUntil` has recorded */
  constructor(deps: LeasesDeps, stats: LeaseStats, pendingDeliveries: ReadonlyMap<Peer, Promise<unknown>>) {
    this.deps = deps;
    this.stats = stats;
    this.pendingDeliveries = pendingDeliveries;
  }

  /** The number of leases that this node has granted or queued. */
  get size(): number {
    return this.grants.size;
  }

  /** The peers that hold a pinned lease from this node, and so may be writing its keys at this moment. */
  get leaseHolders(): Set<Peer> {
    return new Set(
      [...this.grants.values()].filter(({ claim }) => claim.isPinned && !claim.isShared).map(({ peer }) => peer),
    );
  }

  /** Returns true if another node's transaction holds or waits for a matching key. */
  hasClaimOn(isMeant: (place: KeyPlace) => boolean): boolean {
    return [...this.grants.values()].some(({ claim }) => claim.places.some(isMeant));
  }

  /** Handles ASK_LEASE: declines the request, or queues a claim for its keys in the lock table. */
  onLeaseRequest(peer: Peer, r: ByteReader): void {
    const { keys } = this.deps.store;
    const number = r.u53();
    const age = r.u53();
    const flags = r.u8();
    const isShared = r.u8() === 1;
    const pins = (flags & PINS) !== 0;
    const extraMs = 1000 * (flags >> FLAG_BITS);
    const places: KeyPlace[] = [];
    const holderContexts: Context[] = [];
    while (!r.done) {
      const db = keys.databases[r.u8()];
      if (db === undefined) throw new TruncatedError();
      places.push(this.deps.store.placeOf(db, r.str()));
      holderContexts.push(Context.decode(r));
    }
    const mayGrantAll = places.every((place) => this.deps.mayGrant(keys.partitionOf(place.slot)));
    if (!mayGrantAll) {
      this.refuse(peer, number);
      return;
    }
    // After a refusal the command would run without the lease. RECALL makes the holder try again.
    if (MAX_GRANTS.isReachedBy(this.grants.size)) {
      this.stats.refused++;
      this.sendRecall(peer, number, OVERLOADED);
      return;
    }
    const name = { age, by: peer.id, number, isShared };
    const granted = () => {
      this.prepareGrant(grant).catch(() => {
        if (!grant.claim.isOver) this.refuse(peer, number);
        this.endGrant(grant);
      });
    };
    const wounded = () => {
      this.stats.recalled++;
      this.recall(grant);
    };
    const claim = new Claim(name, places, granted, wounded);
    const terms = { pins, extraMs, onlyIfSmall: (flags & ANY_SIZE) === 0 };
    const grant: Grant = { peer, number, claim, holderContexts, ...terms, until: Number.POSITIVE_INFINITY };
    this.grants.set(grantId(peer, number), grant);
    allowForManyKeys(this.deps.store, grant);
    this.deps.locks.acquire(claim);
  }

  private refuse(peer: Peer, number: number): void {
    this.stats.refused++;
    this.send(peer, LEASE_GRANTED, number, REFUSED);
  }

  /**
   * Sends LEASE_GRANTED once the claim has locked its keys. It first waits for pending writes to the keys, and reads
   * the keys from their replicas if this node may have missed writes. The holder thus gets their latest committed
   * state.
   */
  private async prepareGrant(grant: Grant): Promise<void> {
    const { store, isInSync, read, whenDecided, flush } = this.deps;
    const { keys } = store;
    const { claim, peer } = grant;
    if (grant.onlyIfSmall && (await areTooLarge(store, this.keysToSend(grant)))) return this.recall(grant, TOO_LARGE);
    if (this.pendingDeliveries.size > 0) await Promise.all(this.pendingDeliveries.values());
    for (const place of claim.places) {
      const pendingWrites = whenDecided(place.slot);
      if (pendingWrites !== null) await pendingWrites;
      if (claim.isOver) return;
    }
    if (grant.extraMs > 0) await waitForSync(this.deps, claim.places, grant.extraMs);
    for (let at = 0; at < claim.places.length; at += READS_AT_ONCE.value) {
      const batch = claim.places.slice(at, at + READS_AT_ONCE.cap(claim.places.length - at));
      const unsure = batch.filter((place) => !isInSync(keys.partitionOf(place.slot)));
      if (unsure.length > 0) await Promise.all(unsure.map(read));
      if (claim.isOver) return;
    }
    const toLoad = () => claim.places.flatMap((place, i) => this.lackingFor(place, grant.holderContexts[i]));
    const cold = claim.places.filter(({ db, key, slot }) => !keys.isKnown(db, key, slot));
    if (cold.length > 0) await store.keyCache.load(cold.map(withoutLeaves));
    await this.sendLargeKeys(grant);
    for (let places = toLoad(); places.length > 0 && !claim.isOver; places = toLoad())
      await store.keyCache.load(places);
    if (claim.isOver) return;
    // Send this tick's writes first. The holder must not see a write in the grant before the write itself arrives.
    flush();
    const encodings = claim.places.map((place) => keys.encodingFlags(place));
    const lacking = claim.places.map((place, i) => missingStateOf(keys, place, grant.holderContexts[i]));
    const w = new ByteWriter(1024);
    w.u53(grant.number);
    w.u8(GRANTED);
    for (const delta of lacking) {
      if (delta === null) {
        w.u8(EQUAL);
      } else if (delta instanceof MissedEvents) {
        w.u8(MISSED);
        delta.encode(w);
      } else {
        w.u8(DIFFERS);
        await store.slicer.encode(w, delta);
      }
    }
    if (claim.isOver) return;
    for (const flags of encodings) w.u8(flags);
    for (const { slot } of claim.places) peer.noteKey(slot);
    assert(claim.isHeld, 'a lease is granted only while its keys are locked');
    this.stats.given++;
    claim.isPinned = grant.pins;
    grant.until = leaseTime(this.deps) + (grant.pins ? PINNED_MS : GRANT_MS) + grant.extraMs;
    sendTo(this.deps, peer, LEASE_GRANTED, w);
  }

  /** Returns the keys that are not in memory, or of which the holder has another version. */
  private keysToSend({ claim, holderContexts }: Grant): KeyPlace[] {
    const { keys } = this.deps.store;
    return claim.places.filter(
      (place, i) => !keys.isKnown(place.db, place.key, place.slot) || !hasContext(keys, place, holderContexts[i]),
    );
  }

  /** Returns what must be loaded of a key, if anything, to tell a holder with the context `seen` what it lacks. */
  private lackingFor({ db, key, slot }: KeyPlace, seen: Context): KeyPlace[] {
    const { keys } = this.deps.store;
    const place = { db, key, slot };
    if (!keys.isKnown(db, key, slot)) return [withoutLeaves(place)];
    const partial = keys.partialKeys.at(place);
    if (partial === null || deltaSince(partial, seen) !== null) return [];
    if (isOversized(keys, place)) throw new Error(OVERSIZED);
    return [place];
  }

  /**
   * Sends large keys ahead of the grant, if the key's recent events do not cover what the holder lacks. The holder may
   * time out meanwhile, but it already has the key when it tries again.
   */
  private async sendLargeKeys({ claim, holderContexts, peer }: Grant): Promise<void> {
    const { store, sendAll } = this.deps;
    const { keys } = store;
    for (const [i, place] of claim.places.entries()) {
      const seen = holderContexts[i];
      while (!keys.isKnown(place.db, place.key, place.slot)) await store.keyCache.load([withoutLeaves(place)]);
      if (hasContext(keys, place, seen)) continue;
      const stored = headWithoutUse(keys, place);
      if (!isLong(stored) || deltaSince(stored, seen) !== null) continue;
      const sentContext = stored!.context();
      if (claim.isOver) return;
      if (!(await sendAll(peer, place))) throw new Error('a large key could not be sent to the lease holder');
      holderContexts[i] = sentContext;
    }
  }

  /** Handles PIN: pins and extends the lease if it still holds its keys, and responds with PINNED either way. */
  onPin(peer: Peer, r: ByteReader): void {
    const number = r.u53();
    const grant = this.grants.get(grantId(peer, number));
    const isHeld = grant?.claim.isHeld && !grant.claim.isOver;
    if (isHeld) {
      allowForManyKeys(this.deps.store, grant);
      grant.claim.isPinned = true;
      grant.until = leaseTime(this.deps) + PINNED_MS + grant.extraMs;
    }
    this.send(peer, PINNED, number, isHeld ? GRANTED : REFUSED);
  }

  /**
   * Handles RETURN. The holder's writes were sent before this message, and are applied before the keys are unlocked.
   */
  onReturn(peer: Peer, r: ByteReader): void {
    const grant = this.grants.get(grantId(peer, r.u53()));
    const encodings = readEncodings(r);
    if (grant === undefined) {
      this.stats.late++;
      return;
    }
    this.deps.whenTaken(peer, () => {
      if (!grant.claim.isOver) setEncodings(this.deps.store, grant.claim.places, encodings);
      this.endGrant(grant);
    });
  }

  private endGrant(grant: Grant): void {
    const name = grantId(grant.peer, grant.number);
    if (this.grants.get(name) === grant) this.grants.delete(name);
    this.deps.locks.release(grant.claim);
  }

  /** Ends a lease that the holder has not returned, and sends the holder RECALL. */
  private recall(grant: Grant, reason?: number): void {
    this.endGrant(grant);
    this.sendRecall(grant.peer, grant.number, reason ?? null);
  }

  private sendRecall(peer: Peer, number: number, reason: number | null): void {
    if (sendMessage(peer.link, RECALL, { number, reason })) this.deps.wake();
  }

  /** Sends a message that has only the lease's number and a status byte. */
  private send(peer: Peer, kind: number, number: number, status: number): void {
    const { w } = this;
    w.reset();
    w.u53(number);
    w.u8(status);
    sendTo(this.deps, peer, kind, w);
  }

  /** Ends the leases granted to a peer whose link is lost. */
  onLinkDown(peer: Peer): void {
    for (const grant of [...this.grants.values()]) if (grant.peer === peer) this.endGrant(grant);
  }

  /**
   * Recalls the leases of a peer that is suspected to be down. Its pinned leases remain, because it may be writing to
   * their keys at this moment.
   */
  onPeerSuspected(peer: Peer): void {
    for (const grant of [...this.grants.values()]) if (grant.peer === peer && !grant.claim.isPinned) this.recall(grant);
  }

  /** Recalls the leases that have expired by `now`, on the clock of `leaseTime`. */
  sweep(now: number): void {
    for (const grant of [...this.grants.values()]) {
      if (now <= grant.until) continue;
      this.stats.expired++;
      this.recall(grant);
    }
  }
}

/** Returns true if this node's copy of a key has this context. A packed key stays packed. */
function hasContext(keys: Keyspace, place: KeyPlace, context: Context): boolean {
  const address = keys.packed.findKey(place.db.index, place.key);
  const hash = address !== NOT_PACKED ? keys.packed.contextHash(address) : headWithoutUse(keys, place)?.contextHash();
  return (hash ?? 0) === context.hash();
}

/** Returns what a lease holder with the given context lacks of a key, or null if both nodes have the same context. */
function missingStateOf(keys: Keyspace, place: KeyPlace, theirs: Context): Delta | null {
  if (hasContext(keys, place, theirs)) return null;
  const stored = headWithoutUse(keys, place);
  return deltaSince(stored, theirs) ?? wholeDelta(stored);
}

function grantId(peer: Peer, number: number): string {
  return `${peer.id}/${number}`;
}
