/**
 * Leases on keys, which isolate a command whose keys have several coordinators (called a *transaction* here). The node
 * that runs the command is the *lease holder*. It acquires an exclusive lease from each other coordinator, the
 * *grantor*. This file has both sides of the protocol; `server/routing/multi-key-leases.ts` runs the commands.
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
 * unavailable, because the peer is suspected, does not coordinate the key, or has granted too many. The key is then
 * read from R replicas, and the command runs atomically but without isolation.
 */
import { assert } from '../../base/assert.ts';
import { type ByteReader, ByteWriter, TruncatedError } from '../../base/bytes.ts';
import { tunable } from '../../base/tunable.ts';
import { hlcOfMs } from '../../causality/clock.ts';
import { Context } from '../../causality/context.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { decodeState } from '../../crdt/state/encoding.ts';
import type { Clock } from '../../ports/clock.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { StoredKey } from '../../store/memory/stored-key.ts';
import type { Store } from '../../store/store.ts';
import { PART_BYTES } from '../bus/fragments.ts';
import { ASK_LEASE, LEASE_GRANTED, PIN, PINNED, RECALL, RETURN } from '../bus/messages.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import { applyAhead, type Delta, deltaSince, isLong, wholeDelta } from '../replication/delta.ts';
import { type AcquireCallbacks, type LeasePlan, LeaseRequest } from './lease-request.ts';
import { LeasedPrefixes } from './leased-prefixes.ts';
import { Claim, type LockTable } from './lock-table.ts';

/** How long a lease lasts until it is pinned, in ms on the grantor's clock. It should cover two round trips. */
export const GRANT_MS = 1000;
/**
 * How long a pinned lease lasts, in ms. It is longer than a healthy holder needs. A stalled holder blocks the keys for
 * this long.
 */
export const PINNED_MS = 3000;
/**
 * The holder must run its command within this time of requesting the pin, in ms, or else start over. The limit is well
 * below `PINNED_MS`, so that the writes arrive before the leases expire.
 */
export const COMMIT_MS = 1500;
/** How long a transaction waits for its leases to be granted, in ms. */
export const ASK_MS = 1000;
/**
 * The most leases that a node has granted or queued at one time. It refuses further requests, whose commands then run
 * without isolation, so the simulator can't lower this limit.
 */
export const MAX_GRANTS = 4096;
/** How many keys of one lease a grantor reads from their replicas concurrently. */
const READS_AT_ONCE = tunable('lease-reads', 256, 1);

/** A flag of ASK_LEASE: the lease is pinned as soon as it is granted. */
const PINS = 1;
/** A flag of ASK_LEASE: the request carries the holder's context of each key. This flag is always set. */
const HAS_CONTEXTS = 2;
/** The number of flag bits in ASK_LEASE. The higher bits of the byte hold `LeaseRequest.extraMs`, in seconds. */
const FLAG_BITS = 2;
/** The status byte of LEASE_GRANTED and PINNED. */
const GRANTED = 0;
const REFUSED = 1;
/** What LEASE_GRANTED carries for a key: nothing, the key's whole state, or the events that the holder has missed. */
const EQUAL = 0;
const DIFFERS = 1;
const MISSED = 2;

/** A lease as its grantor sees it, from the request until the lease ends. */
interface Grant {
  readonly peer: Peer;
  readonly number: number;
  readonly claim: Claim;
  /** The holder's causal context of each key, which shows what the holder lacks. */
  readonly holderContexts: Context[];
  readonly pins: boolean;
  readonly extraMs: number;
  /** When the lease expires, on the clock of `Leases.now`. It is infinite until the lease is granted. */
  until: number;
}

export interface LeasesDeps {
  store: Store;
  self: string;
  peers: Pick<Peers, 'commandTime'>;
  clock: Clock;
  locks: LockTable;
  /** Returns true if this node may grant leases in the partition: it serves, and coordinates it as a home replica. */
  mayGrant(partition: number): boolean;
  /** Returns true if this node knows that it has missed no write to the partition. */
  isInSync(partition: number): boolean;
  /** Reads a key from R replicas. */
  read(place: KeyPlace): Promise<unknown>;
  /** Resolves when all writes so far to the slot's keys are committed or undone. Returns null if none is pending. */
  whenDecided(slot: number): Promise<void> | null;
  /** Sends this tick's writes to the replicas now, so that they arrive before the next message. */
  flush(): void;
  /** Sends the whole state of a large key to a lease holder. Resolves with true when the state has arrived. */
  sendAll(peer: Peer, place: KeyPlace): Promise<boolean>;
  /** Merges a grantor's state of a key into this node's store. */
  merge(place: KeyPlace, theirs: Delta): void;
  /** Calls back when all writes received from the peer so far have been applied. */
  whenTaken(peer: Peer, tell: () => void): void;
  /** Schedules the end of the tick, at which queued messages are sent. */
  wake(): void;
}

export class Leases {
  /**
   * Counters of leases. As grantor: `given`, `refused`, `recalled` for an older transaction, `expired`, and `late` for
   * a RETURN of a lease that had already ended. As holder: `taken`.
   */
  readonly stats = { given: 0, refused: 0, recalled: 0, expired: 0, late: 0, taken: 0 };
  readonly prefixes: LeasedPrefixes;
  private readonly grants = new Map<string, Grant>();
  private readonly transactions = new Map<number, LeaseRequest>();
  /** For each peer, the latest delivery that must finish before keys pass to another node (`keepKeysUntil`). */
  private readonly pendingDeliveries = new Map<Peer, Promise<unknown>>();
  private lastRequestNumber = 0;
  private readonly w = new ByteWriter(4096);
  private readonly deps: LeasesDeps;

  constructor(deps: LeasesDeps) {
    this.deps = deps;
    this.prefixes = new LeasedPrefixes(deps.clock);
  }

  /** The number of leases that this node has granted or queued, plus the number of its own transactions in flight. */
  get outstanding(): number {
    return this.grants.size + this.transactions.size;
  }

  /** The peers that hold a pinned lease from this node, and so may be writing its keys at this moment. */
  get leaseHolders(): Set<Peer> {
    return new Set([...this.grants.values()].filter(({ claim }) => claim.isPinned).map(({ peer }) => peer));
  }

  /** Returns true if a local or remote transaction holds or waits for a matching key that this node coordinates. */
  hasClaimOn(isMeant: (place: KeyPlace) => boolean): boolean {
    return (
      [...this.grants.values()].some(({ claim }) => claim.places.some(isMeant)) ||
      [...this.transactions.values()].some(({ plan }) => plan.own.some(isMeant))
    );
  }

  /**
   * The time for lease timeouts, in ms. This clock stops while this node is stalled or a peer reports that it is busy.
   */
  private get now(): number {
    return this.deps.peers.commandTime(this.deps.clock.monotonic());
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

  /** Suspends unloading for the next step of a transaction with many keys, which needs all of them in memory. */
  private allowForManyKeys({ extraMs }: Grant | LeaseRequest): void {
    if (extraMs > 0) this.deps.store.keyCache.unloader.keepAll(extraMs);
  }

  // ------------------------------------------------------------------ the grantor

  /** Handles ASK_LEASE: refuses the request, or queues a claim for its keys in the lock table. */
  onLeaseRequest(peer: Peer, r: ByteReader): void {
    const { keys } = this.deps.store;
    const number = r.u53();
    const age = r.u53();
    const flags = r.u8();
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
    if (!mayGrantAll || this.grants.size >= MAX_GRANTS) {
      this.refuse(peer, number);
      return;
    }
    const name = { age, by: peer.id, number };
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
    const grant: Grant = {
      peer,
      number,
      claim,
      holderContexts,
      pins,
      extraMs,
      until: Number.POSITIVE_INFINITY,
    };
    this.grants.set(grantId(peer, number), grant);
    this.allowForManyKeys(grant);
    this.deps.locks.acquire(claim);
  }

  private refuse(peer: Peer, number: number): void {
    this.stats.refused++;
    const { w } = this;
    w.reset();
    w.u53(number);
    w.u8(REFUSED);
    this.send(peer, LEASE_GRANTED);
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
    if (this.pendingDeliveries.size > 0) await Promise.all(this.pendingDeliveries.values());
    for (const place of claim.places) {
      const pendingWrites = whenDecided(place.slot);
      if (pendingWrites !== null) await pendingWrites;
      if (claim.isOver) return;
    }
    for (let at = 0; at < claim.places.length; at += READS_AT_ONCE.value) {
      const batch = claim.places.slice(at, at + READS_AT_ONCE.cap(claim.places.length - at));
      const unsure = batch.filter((place) => !isInSync(keys.partitionOf(place.slot)));
      if (unsure.length > 0) await Promise.all(unsure.map(read));
      if (claim.isOver) return;
    }
    const isOnDisk = ({ db, key, slot }: KeyPlace) => !keys.isResident(db, key, slot);
    if (claim.places.some(isOnDisk)) await store.keyCache.load([...claim.places]);
    await this.sendLargeKeys(grant);
    while (claim.places.some(isOnDisk)) await store.keyCache.load([...claim.places]);
    if (claim.isOver) return;
    // Send this tick's writes first. The holder must not see a write in the grant before the write itself arrives.
    flush();
    const encodings = claim.places.map((place) => keys.encodingFlags(place));
    const lacking = claim.places.map(({ db, key, slot }, i) =>
      missingStateOf(keys.objectOf(db, key, slot), grant.holderContexts[i]),
    );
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
    grant.until = this.now + (grant.pins ? PINNED_MS : GRANT_MS) + grant.extraMs;
    this.send(peer, LEASE_GRANTED, w);
  }

  /**
   * Sends large keys ahead of the grant, if the key's recent events do not cover what the holder lacks. The holder may
   * time out meanwhile, but it already has the key when it tries again.
   */
  private async sendLargeKeys({ claim, holderContexts, peer }: Grant): Promise<void> {
    const { store, sendAll } = this.deps;
    const { keys } = store;
    for (const [i, place] of claim.places.entries()) {
      const { db, key, slot } = place;
      const seen = holderContexts[i];
      while (!keys.isResident(db, key, slot)) await store.keyCache.load([place]);
      const stored = keys.objectOf(db, key, slot);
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
      this.allowForManyKeys(grant);
      grant.claim.isPinned = true;
      grant.until = this.now + PINNED_MS + grant.extraMs;
    }
    const { w } = this;
    w.reset();
    w.u53(number);
    w.u8(isHeld ? GRANTED : REFUSED);
    this.send(peer, PINNED);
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
      if (!grant.claim.isOver) this.setEncodings(grant.claim.places, encodings);
      this.endGrant(grant);
    });
  }

  private setEncodings(places: readonly KeyPlace[], encodings: readonly number[]): void {
    for (const [i, flags] of encodings.entries())
      if (i < places.length) this.deps.store.keys.setEncodingFlags(places[i], flags);
  }

  private endGrant(grant: Grant): void {
    const name = grantId(grant.peer, grant.number);
    if (this.grants.get(name) === grant) this.grants.delete(name);
    this.deps.locks.release(grant.claim);
  }

  /** Ends a lease that the holder has not returned, and sends the holder RECALL. */
  private recall(grant: Grant): void {
    this.endGrant(grant);
    const { w } = this;
    w.reset();
    w.u53(grant.number);
    this.send(grant.peer, RECALL);
  }

  // ------------------------------------------------------------------ the lease holder

  /** Starts acquiring all keys of a transaction in parallel. The outcome is reported later, through a callback. */
  acquireKeys(plan: LeasePlan, callbacks: AcquireCallbacks): void {
    assert(plan.grantedKeys.size > 0 || plan.own.length > 0, 'a command acquires leases only if it can lock a key');
    const age = plan.age || hlcOfMs(this.deps.clock.now());
    const request = new LeaseRequest(++this.lastRequestNumber, plan, age, callbacks, this.now + ASK_MS);
    this.transactions.set(request.number, request);
    this.allowForManyKeys(request);
    const { keys, keyCache } = this.deps.store;
    const all = [...plan.own, ...[...plan.grantedKeys.values()].flat()];
    const begin = () => {
      if (request.isOver) return;
      // A full cache would unload the keys while the grantors respond, and the command would start over for ever.
      request.allowUnloading = keyCache.pin(all);
      this.askGrantors(request);
    };
    // Load keys from disk first. The request needs their contexts, and a later load would keep the other keys locked.
    const missing = all.filter((place) => !keys.isResident(place.db, place.key, place.slot));
    if (missing.length === 0) queueMicrotask(begin);
    else keyCache.loadForUse(missing, true).then(begin, (error) => this.fail(request, error));
  }

  /** Returns true if a transaction at this node holds or has requested a lease on the key. */
  holdsLease(place: KeyPlace): boolean {
    for (const request of this.transactions.values()) if (!request.isOver && request.asksFor(place)) return true;
    return false;
  }

  private askGrantors(request: LeaseRequest): void {
    const { own, grantedKeys } = request.plan;
    if (own.length > 0) {
      const granted = () => this.advance(request);
      request.claim = new Claim({ age: request.age, by: this.deps.self, number: request.number }, own, granted, () =>
        this.putBack(request),
      );
      this.deps.locks.acquire(request.claim);
      if (request.isOver) return;
    }
    // A pinned claim must not wait for anything, so pin at once only if this one lease is all that is missing.
    const holdsOwnKeys = request.claim === null || request.claim.isHeld;
    const pinsAtOnce = grantedKeys.size === 1 && holdsOwnKeys && request.plan.toRead([]).length === 0;
    for (const [peer, places] of grantedKeys) {
      if (this.sendLeaseRequest(request, peer, places, pinsAtOnce)) {
        request.grantors.set(peer, { peer, places, deltas: null, encodings: [], isPinned: pinsAtOnce });
      } else {
        for (const place of places) request.unleased.push(place);
      }
    }
    if (pinsAtOnce) this.beginPinning(request);
    request.isAsked = true;
    this.advance(request);
  }

  /** Sends ASK_LEASE for one grantor's keys. Returns false if the message could not be sent. */
  private sendLeaseRequest(request: LeaseRequest, peer: Peer, places: readonly KeyPlace[], pins: boolean): boolean {
    const { w } = this;
    const { keys } = this.deps.store;
    const extraSeconds = request.extraMs / 1000;
    w.reset();
    w.u53(request.number);
    w.u53(request.age);
    w.u8((pins ? PINS : 0) | HAS_CONTEXTS | (extraSeconds << FLAG_BITS));
    for (const { db, key, slot } of places) {
      w.u8(db.index);
      w.str(key);
      const stored = keys.isResident(db, key, slot) ? keys.objectOf(db, key, slot) : null;
      const context = stored?.context() ?? new Context();
      context.encode(w);
    }
    return this.send(peer, ASK_LEASE);
  }

  /** Starts the time within which the transaction must run its command. It is called when a pin is requested. */
  private beginPinning(request: LeaseRequest): void {
    this.allowForManyKeys(request);
    request.until = this.now + COMMIT_MS + request.extraMs / 2;
  }

  /** Handles LEASE_GRANTED, which either refuses the lease or carries the state of the keys that this node lacks. */
  async onGranted(peer: Peer, r: ByteReader): Promise<void> {
    const request = this.transactions.get(r.u53());
    const grantor = request?.grantors.get(peer);
    if (request === undefined || grantor === undefined || request.isOver) return;
    if (r.u8() === REFUSED) {
      request.grantors.delete(peer);
      for (const place of grantor.places) request.unleased.push(place);
      if (request.plan.needsAllGrants) this.putBack(request);
    } else {
      const lacking: (Delta | null)[] = [];
      for (let i = 0; i < grantor.places.length; i++) {
        const form = r.u8();
        if (form === DIFFERS && r.end - r.pos > PART_BYTES) await this.deps.store.slicer.readAhead(r.buf, r.pos);
        lacking.push(readDelta(form, r));
      }
      this.stats.taken++;
      grantor.deltas = lacking;
      grantor.encodings = readEncodings(r);
    }
    this.advance(request);
  }

  /** Handles PINNED. If the grantor has already ended the lease, the attempt is aborted. */
  onPinned(peer: Peer, r: ByteReader): void {
    const request = this.transactions.get(r.u53());
    const grantor = request?.grantors.get(peer);
    if (request === undefined || grantor === undefined || request.isOver) return;
    if (r.u8() === REFUSED) {
      this.putBack(request);
      return;
    }
    grantor.isPinned = true;
    this.advance(request);
  }

  /**
   * Handles RECALL, which aborts the attempt unless the transaction is ready. A ready transaction continues without
   * this grantor, which is safe because its writes are conditional.
   */
  onRecall(peer: Peer, r: ByteReader): void {
    const request = this.transactions.get(r.u53());
    if (request === undefined || !request.grantors.has(peer) || request.isOver) return;
    if (request.isReady) request.grantors.delete(peer);
    else this.putBack(request);
  }

  /**
   * Moves a transaction on once all responses to its current step have arrived. The steps are: acquire the keys, merge
   * their state, pin the leases, and report that the command can run.
   */
  private advance(request: LeaseRequest): void {
    if (!request.isAsked || request.isOver || request.isReady || request.isReading) return;
    if (request.claim !== null && !request.claim.isHeld) return;
    for (const { deltas } of request.grantors.values()) if (deltas === null) return;
    if (request.isPinning) this.reportIfPinned(request);
    else this.mergeAndPin(request);
  }

  private mergeAndPin(request: LeaseRequest): void {
    request.isReading = true;
    this.mergeGranted(request).then(
      () => {
        request.isReading = false;
        if (!request.isOver) this.pin(request);
      },
      (error) => this.fail(request, error),
    );
  }

  /** Tells the caller that the command can run, if every grantor has pinned its lease. */
  private reportIfPinned(request: LeaseRequest): void {
    for (const { isPinned } of request.grantors.values()) if (!isPinned) return;
    assert(request.claim?.isHeld !== false, 'a transaction is ready only while it also holds its local keys');
    request.isReady = true;
    if (request.claim !== null) request.claim.isPinned = true;
    request.callbacks.onReady(request);
  }

  /** Merges the state that the grantors have sent, and reads the keys that still need it from their replicas. */
  private async mergeGranted(request: LeaseRequest): Promise<void> {
    const { store, merge } = this.deps;
    for (const { places, deltas, encodings } of request.grantors.values()) {
      for (let i = 0; i < places.length; i++) {
        const { db, key, slot } = places[i];
        const theirs = deltas![i];
        if (theirs === null) continue;
        if (theirs instanceof MissedEvents) await applyAhead(store, places[i], theirs);
        while (!store.keys.isResident(db, key, slot)) await store.keyCache.load([places[i]]);
        merge(places[i], theirs);
      }
      this.setEncodings(places, encodings);
    }
    const places = request.plan.toRead(request.unleased);
    if (places.length > 0) await request.plan.read(places);
  }

  private pin(request: LeaseRequest): void {
    assert(!request.isPinning && !request.isOver, 'leases are pinned once, and not after they have been returned');
    request.isPinning = true;
    const { w } = this;
    for (const grantor of request.grantors.values()) {
      if (grantor.isPinned) continue;
      this.beginPinning(request);
      w.reset();
      w.u53(request.number);
      this.send(grantor.peer, PIN);
    }
    if (request.grantors.size === 0) this.beginPinning(request);
    this.advance(request);
  }

  /** Returns true if the transaction is ready and still within its time limit, which ends before its leases expire. */
  mayRun(request: LeaseRequest): boolean {
    return request.isReady && !request.isOver && this.now <= request.until;
  }

  /** Returns a transaction's leases and unlocks its local keys, after its command has finished or been aborted. */
  giveBack(request: LeaseRequest): void {
    request.isOver = true;
    this.transactions.delete(request.number);
    request.allowUnloading?.();
    request.allowUnloading = null;
    const { w } = this;
    for (const { peer, places } of request.grantors.values()) {
      w.reset();
      w.u53(request.number);
      // Until the grantor's state has been merged, this node's encoding flags may be stale, so they are not sent.
      if (request.isReady) for (const place of places) w.u8(this.deps.store.keys.encodingFlags(place));
      this.send(peer, RETURN);
    }
    if (request.claim !== null) this.deps.locks.release(request.claim);
  }

  /**
   * Returns the leases of a transaction that has written, after the deliveries given to `keepKeysUntil` have finished.
   */
  giveBackWritten(request: LeaseRequest): void {
    if (this.pendingDeliveries.size === 0) this.giveBack(request);
    else void Promise.all(this.pendingDeliveries.values()).then(() => this.giveBack(request));
  }

  /** Aborts an attempt whose command has not run, and tells the caller that it may try again. */
  private putBack(request: LeaseRequest): void {
    if (request.isOver) return;
    this.giveBack(request);
    queueMicrotask(() => request.callbacks.onPutBack(request));
  }

  private fail(request: LeaseRequest, error: unknown): void {
    if (request.isOver) return;
    this.giveBack(request);
    request.callbacks.onError(error);
  }

  // ------------------------------------------------------------------ failures

  /** Ends the leases granted to a peer whose link is lost, and aborts the attempts that still wait on that peer. */
  onLinkDown(peer: Peer): void {
    for (const grant of [...this.grants.values()]) if (grant.peer === peer) this.endGrant(grant);
    this.dropGrantor(peer);
  }

  /**
   * Stops waiting for a peer that is suspected to be down. Its pinned leases remain, because it may be writing to their
   * keys at this moment.
   */
  onPeerSuspected(peer: Peer): void {
    for (const grant of [...this.grants.values()]) if (grant.peer === peer && !grant.claim.isPinned) this.recall(grant);
    this.dropGrantor(peer);
  }

  private dropGrantor(peer: Peer): void {
    for (const request of [...this.transactions.values()])
      if (request.grantors.has(peer) && !request.isReady) this.putBack(request);
  }

  /** Recalls expired leases, and aborts the attempts that have timed out. It is called every few ms. */
  sweep(): void {
    if (this.outstanding === 0) return;
    const { now } = this;
    for (const grant of [...this.grants.values()]) {
      if (now <= grant.until) continue;
      this.stats.expired++;
      this.recall(grant);
    }
    for (const request of [...this.transactions.values()])
      if (!request.isReady && now > request.until) this.putBack(request);
  }

  private send(peer: Peer, kind: number, w = this.w): boolean {
    const sent = peer.link?.send(kind, w.buf, 0, w.pos) ?? false;
    if (sent) this.deps.wake();
    return sent;
  }
}

/** Returns what a lease holder with the given context lacks of a key, or null if both nodes have the same context. */
function missingStateOf(stored: StoredKey | null, theirs: Context): Delta | null {
  if ((stored?.contextHash() ?? 0) === theirs.hash()) return null;
  return deltaSince(stored, theirs) ?? wholeDelta(stored);
}

/** Reads the keys' flags for OBJECT ENCODING from the end of a message. The list is empty if the peer sent none. */
function readEncodings(r: ByteReader): number[] {
  const encodings: number[] = [];
  while (!r.done) encodings.push(r.u8());
  return encodings;
}

/** Reads what LEASE_GRANTED carries for one key, in the given form. Returns null if this node lacks nothing. */
function readDelta(form: number, r: ByteReader): Delta | null {
  if (form === EQUAL) return null;
  return form === MISSED ? MissedEvents.decode(r) : decodeState(r);
}

function grantId(peer: Peer, number: number): string {
  return `${peer.id}/${number}`;
}
