/**
 * Implements both ends of the FETCH request, with which a node pulls the part of a key that it lacks from a peer, and
 * merges the result. Quorum reads (`read-coordinator`), anti-entropy and the undoing of refused writes all use it. A
 * response contains only committed state (`committed-state`).
 *
 *     FETCH    u53 id, u8 db, string key, u53 hash of the requester's context (0 for none), u8 flags; with SEEN, that
 *              context. Without SEEN the response has the whole state
 *     FETCHED  u53 id, u8 flags, u8 status; with DIFFERS a state, and with MISSED the events
 */
import { type ByteReader, ByteWriter } from '../../base/bytes.ts';
import { NO_HOMES_TO_READ } from '../../base/errors.ts';
import { tunable } from '../../base/tunable.ts';
import { Context } from '../../causality/context.ts';
import { LARGE_BYTES, MissedEvents } from '../../crdt/core/recent-events.ts';
import { decodeState } from '../../crdt/state/encoding.ts';
import type { Clock } from '../../ports/clock.ts';
import { headOf, loadKey, withoutLeaves } from '../../store/disk/batch-loads.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import { TAIL_KEPT_BYTES } from '../bus/frames.ts';
import { FETCH, FETCHED } from '../bus/messages.ts';
import type { Peer, Peers } from '../bus/peers.ts';
import type { Difference } from '../quorum/read-quorum.ts';
import { whenDecided } from './committed-state.ts';
import { applyAhead, bytesOf, type Delta, deltaSince, emptyDelta, isLong, loadForMerge } from './delta.ts';
import type { StateTransfer } from './state-transfer.ts';
import type { UncommittedWrites } from './uncommitted.ts';

const EQUAL = 0;
const DIFFERS = 1;
export const FAILED = 2;
/** The response status for a delta that consists of the events that the requester has missed. */
const MISSED = 3;
/**
 * The response status for a large key that must be sent whole. The key travels separately (`state-transfer`), and a
 * second response follows once it has arrived.
 */
export const COMING = 4;
/** The request flag that says that the requester needs the state to undo a write. */
const SETTLING = 2;
/** The request flag that says that the requester's causal context follows. */
const SEEN = 4;
/** The response flag that says that the responder is no replica of the key (see `KeyFetcher.isCarried`). */
const CARRIED = 2;
/** The timeout for a request to a suspected peer, in ms. */
const SUSPECT_MS = 40;
/** The timeout for a key that was announced as COMING, in ms. By then its sender has given up the transfer. */
const COMING_MS = 15_000;
/** The maximum number of timed-out requests that are remembered, so that late responses can still be merged. */
const MAX_LATE = tunable('late-fetches', 1024, 1);
/** Beyond this many bytes in responses that are being made, as on a congested link, all but small keys are COMING. */
const ANSWER_BYTES = tunable('fetch-answer-bytes', 4 * 1024 * 1024, 64);
const NOTHING_SEEN = new Context();

interface FetchOptions {
  settling?: boolean;
  /** True if the whole state is requested, regardless of the local copy. */
  isWhole?: boolean;
  timeoutMs?: number;
  onAnswer: (status: number, theirs: Delta | null, isCarried: boolean) => void;
  onTimeout: () => void;
  onHedge: () => void;
}

interface PendingFetch extends FetchOptions {
  peer: Peer;
  place: KeyPlace;
  at: number;
  /** The time at which the request times out. At `hedgeAt` it is hedged. Both are in `Peers.listeningTime`. */
  until: number;
  hedgeAt: number;
  /** The timeout in ms, which restarts while the peer is busy. Null if a client has set its own timeout. */
  usualMs: number | null;
  isHedged: boolean;
  /** True if the peer has responded with COMING, and the whole key is in flight. */
  isComing: boolean;
}

/** The part of `Peers` that provides timeouts and records response times. */
export type PeerTiming = Pick<Peers, 'listeningTime' | 'timeoutMs' | 'onAnswer' | 'onTimeout'> & {
  readonly detector: Pick<Peers['detector'], 'hedgeMs'>;
};

interface Deps {
  store: Store;
  peers: PeerTiming;
  clock: Clock;
  stateTransfer: StateTransfer;
  uncommitted: UncommittedWrites;
  isCarried?: (place: KeyPlace) => boolean;
  /** Returns true if this node has yet to fetch the key's partition again (`Membership.regained`). */
  isRegained?: (place: KeyPlace) => boolean;
  /** Called before each request, whose response may bring a copy of a key. */
  beforeFetch?: () => void;
  /** Called with each key that a fetched state has changed. */
  onNewerState?: (place: KeyPlace) => void;
}

export class KeyFetcher {
  /**
   * Returns true if this node is neither a home replica nor a fallback for the key. It may then hold a single record
   * that came with a multi-key command, which does not count as a copy.
   */
  readonly isCarried: (place: KeyPlace) => boolean;
  readonly stats = { hedged: 0 };
  private readonly pendingFetches = new Map<number, PendingFetch>();
  /** The requests that have timed out, by id. Their responses may still arrive. */
  private readonly abandonedFetches = new Map<number, PendingFetch>();
  private lastId = 0;
  /** The size of the states that have been copied for responses, and are not sent yet. */
  private answerBytes = 0;
  private readonly w = new ByteWriter(4096);
  private readonly deps: Deps;
  private readonly store: Store;
  private readonly keys: WritableKeyspace;
  private readonly peers: PeerTiming;

  constructor(deps: Deps) {
    this.deps = deps;
    this.isCarried = deps.isCarried ?? (() => false);
    this.store = deps.store;
    this.keys = deps.store.keys;
    this.peers = deps.peers;
  }

  get outstanding(): number {
    return this.pendingFetches.size;
  }

  /** Merges a peer's delta into the local copy, and returns how the two copies differed. */
  merge(place: KeyPlace, theirs: Delta): Difference {
    const { db, key, slot } = place;
    const { remoteEvents } = this.keys;
    let hash: number;
    let hasNewerState: boolean;
    if (theirs instanceof MissedEvents) {
      remoteEvents.catchUp(db, key, slot, theirs);
      ({ hash, hasNewerState } = theirs);
    } else {
      hasNewerState = remoteEvents.joinState(db, key, slot, theirs, true);
      hash = theirs.context.hash();
    }
    if (hasNewerState) this.deps.onNewerState?.(place);
    const now = this.keys.shard(db, slot).get(key);
    return { hasNewerState, isBehind: (now?.contextHash() ?? 0) !== hash };
  }

  /**
   * Fetches what a peer has of a key and this node lacks. Resolves with null if both copies are equal, and rejects if
   * the peer fails or times out.
   * @param how.settling True if the state is needed for an undo. A peer that has an undo pending in the same slot then
   *   fails the request, because the two nodes would wait for each other.
   * @param how.isWhole True to fetch the peer's whole state, regardless of the local copy.
   */
  async fetchDelta(
    peer: Peer,
    place: KeyPlace,
    how: { settling?: boolean; isWhole?: boolean } = {},
  ): Promise<Delta | null> {
    if (!how.isWhole) await loadKey(this.store, how.settling ? place : withoutLeaves(place));
    return new Promise((resolve, reject) => {
      this.fetch(peer, place, {
        ...how,
        onAnswer: (status, theirs) => {
          if (status === FAILED) reject(NO_HOMES_TO_READ);
          else if (status !== COMING) resolve(theirs);
        },
        onTimeout: () => reject(NO_HOMES_TO_READ),
        onHedge: () => {},
      });
    });
  }

  /** Sends a FETCH request. The callbacks are always called asynchronously, never within this call. */
  fetch(peer: Peer, place: KeyPlace, on: FetchOptions): void {
    this.deps.beforeFetch?.();
    const id = ++this.lastId;
    const { w, keys } = this;
    const { db, key, slot } = place;
    // Send the local context only if the key is in memory. Missed events can only be applied on top of that state.
    const isHere = !on.isWhole && keys.isKnown(db, key, slot);
    const o = isHere ? headOf(keys, place) : null;
    w.reset();
    w.u53(id);
    w.u8(db.index);
    w.str(key);
    w.u53(o?.contextHash() ?? 0);
    w.u8((on.settling ? SETTLING : 0) | (isHere ? SEEN : 0));
    if (isHere) (o?.context() ?? NOTHING_SEEN).encode(w);
    // A silent peer still gets the request until it is down, but the fetch fails at once. A response shows that the
    // peer is alive, so that later requests wait for it again.
    const { link, isSilent } = peer;
    if (link === null || (isSilent && peer.state === 'down') || !link.send(FETCH, w.buf, 0, w.pos) || isSilent) {
      // The callback is deferred so that it does not run inside the caller.
      queueMicrotask(on.onTimeout);
      return;
    }
    const at = this.deps.clock.monotonic();
    const listened = this.peers.listeningTime(at);
    const hedgeAt = listened + this.peers.detector.hedgeMs(peer.id);
    // A suspected peer is queried because the suspicion may be wrong, but it gets only a short timeout.
    const usual = peer.isHealthy ? this.peers.timeoutMs(peer) : SUSPECT_MS;
    const until = listened + (on.timeoutMs ? Math.min(on.timeoutMs, usual) : usual);
    const usualMs = on.timeoutMs ? null : usual;
    this.pendingFetches.set(id, { peer, place, at, until, hedgeAt, usualMs, isHedged: false, isComing: false, ...on });
  }

  /** Responds to a peer's FETCH request. */
  async onFetch(peer: Peer, r: ByteReader): Promise<void> {
    const id = r.u53();
    const db = this.keys.databases[r.u8()];
    const key = r.str();
    const hash = r.u53();
    const requestFlags = r.u8();
    const seen = requestFlags & SEEN ? Context.decode(r) : null;
    const place = this.store.placeOf(db, key);
    let theirs: Delta | null | typeof COMING = null;
    let failed = false;
    let bytes = 0;
    try {
      if (this.store.loss.refusal !== null || this.deps.isRegained?.(place))
        throw new Error('this node may lack data, so its copy cannot be trusted');
      if (this.keys.lock.has(key)) throw new Error('the key is moving to another slot');
      if (requestFlags & SETTLING && this.deps.uncommitted.isSettling(place.slot))
        throw new Error('this node is also undoing a write in the same slot');
      theirs = await whenDecided<Delta | null | typeof COMING>(this.store, this.deps.uncommitted, place, (o) => {
        if ((o?.contextHash() ?? 0) === hash) return null;
        const missed = deltaSince(o, seen);
        if (missed !== null) return missed;
        const isCrowded = peer.link?.isCongested || ANSWER_BYTES.isExceededBy(this.answerBytes);
        if (seen !== null && (isLong(o) || (isCrowded && bytesOf(o) >= LARGE_BYTES))) return COMING;
        this.answerBytes += bytesOf(o) - bytes;
        bytes = bytesOf(o);
        return undefined;
      });
    } catch {
      failed = true;
    }
    const w = new ByteWriter(256);
    const flags = this.isCarried(place) ? CARRIED : 0;
    w.u53(id);
    w.u8(flags);
    if (theirs === COMING) {
      w.u8(COMING);
      peer.link?.send(FETCHED, w.buf, 0, w.pos);
      failed = !(await this.deps.stateTransfer.sendToAll([peer], place, false));
      theirs = this.keys.isKnown(db, key, place.slot) ? emptyDelta(headOf(this.keys, place)) : null;
      w.reset();
      w.u53(id);
      w.u8(flags);
    }
    w.u8(failed ? FAILED : theirs === null ? EQUAL : theirs instanceof MissedEvents ? MISSED : DIFFERS);
    if (theirs instanceof MissedEvents) theirs.encode(w);
    else if (theirs !== null) await this.store.slicer.encode(w, theirs);
    this.answerBytes -= bytes;
    if (theirs !== null) peer.noteKey(place.slot);
    peer.link?.send(FETCHED, w.buf, 0, w.pos, 'prompt', 0);
  }

  onFetched(peer: Peer, r: ByteReader): void {
    const id = r.u53();
    const now = this.deps.clock.monotonic();
    const request = this.pendingFetches.get(id) ?? this.abandonedFetches.get(id);
    const isLate = !this.pendingFetches.has(id);
    this.peers.onAnswer(peer, now, request === undefined || isLate || request.isComing ? null : now - request.at);
    if (request === undefined || request.peer !== peer) return;
    const isCarried = (r.u8() & CARRIED) !== 0;
    const status = r.u8();
    if (status === COMING) {
      request.isComing = true;
      request.until = this.peers.listeningTime(now) + Math.max(COMING_MS, this.peers.timeoutMs(peer));
      if (!isLate) request.onAnswer(COMING, null, isCarried);
      return;
    }
    this.pendingFetches.delete(id);
    this.abandonedFetches.delete(id);
    const take = (theirs: Delta | null) => {
      if (!isLate) request.onAnswer(status, theirs, isCarried);
      // Merge a late response too. Otherwise the next request would fetch the same data and more, and be later still.
      else if (theirs !== null) this.merge(request.place, theirs);
    };
    const { db, key, slot } = request.place;
    if (status === DIFFERS || status === MISSED) peer.noteKey(slot);
    const isShort = r.end - r.pos <= TAIL_KEPT_BYTES;
    if (status !== DIFFERS && status !== MISSED) take(null);
    else if (isShort && this.keys.isResident(db, key, slot))
      take(status === MISSED ? MissedEvents.decode(r) : decodeState(r));
    else
      this.readAhead(request, status, r)
        .then(take)
        .catch(isLate ? () => {} : request.onTimeout);
  }

  /** Decodes a large response in slices, so that other work can run in between. */
  private async readAhead({ place, isWhole }: PendingFetch, status: number, r: ByteReader): Promise<Delta> {
    const { slicer } = this.store;
    if (status === MISSED) {
      const missed = MissedEvents.decode(r);
      await applyAhead(this.store, place, missed);
      return missed;
    }
    await slicer.readAhead(r.buf, r.pos);
    const state = decodeState(r);
    if (!isWhole) await loadForMerge(this.store, place, state.context);
    return state;
  }

  /** Fails all pending requests to a peer whose link has closed. */
  onLinkDown(peer: Peer): void {
    for (const [id, request] of [...this.abandonedFetches]) if (request.peer === peer) this.abandonedFetches.delete(id);
    for (const [id, request] of [...this.pendingFetches]) {
      if (request.peer !== peer) continue;
      this.pendingFetches.delete(id);
      request.onTimeout();
    }
  }

  sweep(now: number): void {
    const listened = this.peers.listeningTime(now);
    for (const [id, request] of [...this.pendingFetches]) {
      if (!request.isHedged && listened >= request.hedgeAt) {
        request.isHedged = true;
        this.stats.hedged++;
        request.onHedge();
      }
      if (request.usualMs !== null)
        request.until = Math.max(request.until, request.peer.excusedUntil + request.usualMs);
      // Keep waiting past the timeout while a large response is still arriving from a healthy peer.
      const mayCome = request.isComing
        ? request.peer.isHealthy && listened <= request.until
        : listened <= request.until;
      if (mayCome || (request.peer.isHealthy && request.peer.link!.isReceiving(FETCHED))) continue;
      this.pendingFetches.delete(id);
      this.abandonedFetches.set(id, request);
      if (MAX_LATE.isExceededBy(this.abandonedFetches.size))
        this.abandonedFetches.delete(this.abandonedFetches.keys().next().value!);
      if (!request.isComing && now - request.at > this.peers.timeoutMs(request.peer))
        this.peers.onTimeout(request.peer, now, request.at);
      request.onTimeout();
    }
  }
}
