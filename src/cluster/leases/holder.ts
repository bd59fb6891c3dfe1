/**
 * The lease holder's side of leases (`leases.ts`). The holder acquires the keys of a transaction from its own lock
 * table and from their grantors, merges the state that they send, pins the leases, and returns them after the
 * command.
 */

import { assert } from '../../base/assert.ts';
import { type ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Output } from '../../base/codec.ts';
import { hlcOfMs } from '../../causality/clock.ts';
import { Context } from '../../causality/context.ts';
import { MissedEvents } from '../../crdt/core/recent-events.ts';
import { decodeState } from '../../crdt/state/encoding.ts';
import { contextOf, headWithoutUse, isOversized, withoutLeaves } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import { PART_BYTES } from '../bus/fragments.ts';
import { ASK_LEASE, PIN, type RECALL, RETURN } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';
import { applyAhead, type Delta, isLong, loadForMerge } from '../replication/delta.ts';
import { type AcquireCallbacks, type LeasePlan, LeaseRequest } from './lease-request.ts';
import { Claim } from './lock-table.ts';
import {
  ANY_SIZE,
  ASK_MS,
  allowForManyKeys,
  areTooLarge,
  COMMIT_MS,
  DIFFERS,
  EQUAL,
  FLAG_BITS,
  type LeaseStats,
  type LeasesDeps,
  leaseTime,
  MISSED,
  OVERLOADED,
  PINS,
  REFUSED,
  readEncodings,
  sendTo,
  setEncodings,
  TOO_LARGE,
  waitForSync,
} from './protocol.ts';

const NOTHING_SEEN = new Context();

export class LeaseHolder {
  private readonly transactions = new Map<number, LeaseRequest>();
  private lastRequestNumber = 0;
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

  /** The number of this node's transactions in flight. */
  get size(): number {
    return this.transactions.size;
  }

  /** Returns true if a transaction at this node holds or waits for a matching key that this node coordinates. */
  hasClaimOn(isMeant: (place: KeyPlace) => boolean): boolean {
    return [...this.transactions.values()].some(({ plan }) => plan.own.some(isMeant));
  }

  /** Starts acquiring all keys of a transaction in parallel. The outcome is reported later, through a callback. */
  acquireKeys(plan: LeasePlan, callbacks: AcquireCallbacks): void {
    assert(plan.grantedKeys.size > 0 || plan.own.length > 0, 'a command acquires leases only if it can lock a key');
    const age = plan.age || hlcOfMs(this.deps.clock.now());
    const request = new LeaseRequest(++this.lastRequestNumber, plan, age, callbacks, leaseTime(this.deps) + ASK_MS);
    this.transactions.set(request.number, request);
    allowForManyKeys(this.deps.store, request);
    const { keys, keyCache } = this.deps.store;
    const all = [...plan.own, ...[...plan.grantedKeys.values()].flat()];
    const begin = () => {
      if (request.isOver) return;
      // A full cache would unload the keys while the grantors respond, and the command would start over for ever.
      request.allowUnloading = keyCache.pin(all.filter(({ db, key, slot }) => keys.shard(db, slot).has(key)));
      this.askGrantors(request);
    };
    // Load keys from disk first. The request needs their contexts, and a later load would keep the other keys locked.
    if (all.every(({ db, key, slot }) => keys.isResident(db, key, slot))) queueMicrotask(begin);
    else this.load(request, all).then(begin, (error) => this.fail(request, error));
  }

  /** Loads keys whole, except for oversized collections. The command itself loads the leaves that it needs of those. */
  private async load(request: LeaseRequest, places: readonly KeyPlace[]): Promise<void> {
    const { plan } = request;
    const { keys, keyCache } = this.deps.store;
    const isCold = ({ db, key, slot }: KeyPlace) => !keys.isKnown(db, key, slot);
    request.isTooLarge = plan.onlyIfSmall === true && (await areTooLarge(this.deps.store, places.filter(isCold)));
    if (request.isTooLarge) return this.putBack(request);
    const check = plan.checkLoad?.(places.map(withoutLeaves));
    if (check) await check;
    const cold = places.filter(isCold);
    if (cold.length > 0) await keyCache.loadForUse(cold.map(withoutLeaves), true);
    // A command such as EXISTS or DEL looks at no element of a collection.
    if (plan.onlyIfSmall) return;
    const partial = places.filter((place) => keys.partialKeys.at(place) !== null && !isOversized(keys, place));
    if (partial.length > 0) await keyCache.loadForUse(partial, true);
  }

  /** Returns true if a transaction at this node holds or has requested a lease on the key. */
  holdsLease(place: KeyPlace): boolean {
    for (const request of this.transactions.values()) if (!request.isOver && request.asksFor(place)) return true;
    return false;
  }

  private askGrantors(request: LeaseRequest): void {
    const { own, grantedKeys } = request.plan;
    this.deps.beforeRequest();
    if (own.length > 0) {
      const granted = () => this.advance(request);
      const name = { age: request.age, by: this.deps.self, number: request.number, isShared: request.plan.isShared };
      request.claim = new Claim(name, own, granted, () => this.putBack(request));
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
    w.u8((pins ? PINS : 0) | (request.plan.onlyIfSmall ? 0 : ANY_SIZE) | (extraSeconds << FLAG_BITS));
    w.u8(request.plan.isShared ? 1 : 0);
    for (const place of places) {
      const { db, key, slot } = place;
      w.u8(db.index);
      w.str(key);
      const context = keys.isKnown(db, key, slot) ? contextOf(keys, place) : null;
      (context ?? NOTHING_SEEN).encode(w);
    }
    return sendTo(this.deps, peer, ASK_LEASE, w);
  }

  /** Starts the time within which the transaction must run its command. It is called when a pin is requested. */
  private beginPinning(request: LeaseRequest): void {
    allowForManyKeys(this.deps.store, request);
    request.until = leaseTime(this.deps) + COMMIT_MS + request.extraMs / 2;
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
  onRecall(peer: Peer, { number, reason }: Output<typeof RECALL.payload>): void {
    const request = this.transactions.get(number);
    if (request === undefined || !request.grantors.has(peer) || request.isOver) return;
    request.isOverloaded = reason === OVERLOADED;
    request.isTooLarge = reason === TOO_LARGE;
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
        const theirs = deltas![i];
        if (theirs === null) continue;
        if (theirs instanceof MissedEvents) await applyAhead(store, places[i], theirs);
        else await loadForMerge(store, places[i], theirs.context);
        const isBorrowed = store.keyCache.eviction.isOn && this.hashOf(places[i]) === 0;
        // A key's replicas announce its changes. That this node gets a copy of it is no change for a client's cache.
        if (this.deps.isReplica(store.keys.partitionOf(places[i].slot))) merge(places[i], theirs);
        else store.keys.listener.muteChanges(() => merge(places[i], theirs));
        // A large collection stays for a while, so that the next script on it needs only its latest events.
        if (isBorrowed && (request.plan.onlyIfSmall || !isLong(headWithoutUse(store.keys, places[i]))))
          request.borrowed.push([places[i], this.hashOf(places[i])]);
      }
      setEncodings(this.deps.store, places, encodings);
    }
    if (request.extraMs > 0) await waitForSync(this.deps, request.plan.own, request.extraMs);
    if (request.isOver) return;
    const places = request.plan.toRead(request.unleased);
    if (places.length > 0) await request.plan.read(places);
  }

  /** Returns the hash of the context of this node's copy, 0 if it has none, or -1 if only the disk can tell. */
  private hashOf(place: KeyPlace): number {
    const { keys } = this.deps.store;
    return keys.isKnown(place.db, place.key, place.slot) ? (contextOf(keys, place)?.hash() ?? 0) : -1;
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
      sendTo(this.deps, grantor.peer, PIN, w);
    }
    if (request.grantors.size === 0) this.beginPinning(request);
    this.advance(request);
  }

  /** Returns true if the transaction is ready and still within its time limit, which ends before its leases expire. */
  mayRun(request: LeaseRequest): boolean {
    return request.isReady && !request.isOver && leaseTime(this.deps) <= request.until;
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
      sendTo(this.deps, peer, RETURN, w);
    }
    if (request.claim !== null) this.deps.locks.release(request.claim);
    // A cache would otherwise evict its own keys to make room for the copies of keys that clients have only read.
    for (const [place, hash] of request.borrowed.splice(0)) this.deps.dropCopy(place, hash);
  }

  /**
   * Returns the leases of a transaction that has written, after the deliveries of `Leases.keepKeysUntil` have finished.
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

  /** Aborts the attempts that still wait for this grantor. */
  dropGrantor(peer: Peer): void {
    for (const request of [...this.transactions.values()])
      if (request.grantors.has(peer) && !request.isReady) this.putBack(request);
  }

  /** Aborts the attempts that have timed out by `now`, on the clock of `leaseTime`. */
  sweep(now: number): void {
    for (const request of [...this.transactions.values()])
      if (!request.isReady && now > request.until) this.putBack(request);
  }
}

/** Reads what LEASE_GRANTED carries for one key, in the given form. Returns null if this node lacks nothing. */
function readDelta(form: number, r: ByteReader): Delta | null {
  if (form === EQUAL) return null;
  return form === MISSED ? MissedEvents.decode(r) : decodeState(r);
}
