/**
 * The other nodes, each with its link and this node's opinion of it.
 *
 * A peer exists from the moment it is first heard of; its link comes and goes. `epoch` counts changes of links and
 * opinions: anything derived from who is healthy is stale when it has changed.
 */

import { type ByteReader, ByteWriter } from '../../base/bytes.ts';
import type { Clock, Timer, Timers } from '../../ports/clock.ts';
import type { Log } from '../../ports/log.ts';
import { FailureDetector, type PeerState, type StateChange } from './failure-detector.ts';
import type { Link } from './link.ts';
import { PING, PONG, ROLL_CALL } from './messages.ts';
import { SMALL_CLUSTER_NODES, WatchList } from './watch-list.ts';

/** How often timeouts are checked, in ms, while anything is outstanding. */
export const SWEEP_MS = 20;

/** Bytes for other nodes above which they are sent before the tick is over. */
export const PUSH_BYTES = 32 * 1024;

/** A frame that was sent and is not acknowledged yet. */
export interface UnackedFrame {
  seq: number;
  w: ByteWriter;
  at: number;
  /** When it was sent, on the listening clock (`Peers.listeningTime`). */
  listened: number;
  /** Another peer has been asked to compare the keys in it. */
  hedged: boolean;
  /** It may have left later than `at`, so its answer says nothing of the peer's latency. */
  lingers: boolean;
}

export class Peer {
  readonly id: string;
  link: Link | null = null;
  state: PeerState = 'down';
  /** It has been silent for so long that nobody waits for it. It is still sent everything, until it is down. */
  isSilent = false;
  /** The replication frame of this tick, and where its operations begin. */
  frame: ByteWriter | null = null;
  /** The frame must be on disk before it is acknowledged. */
  frameNeedsSync = false;
  /** The frame need not leave with this tick; and when the last one had to (`cluster/quorum/lingering`). */
  frameLingers = false;
  promptFrameAt = Number.NEGATIVE_INFINITY;
  nextSeq = 1;
  /** It has taken the frames up to this one; and has them on disk, as far as it must. */
  ackedUpTo = 0;
  storedUpTo = 0;
  /** Frames up to this one will not be acknowledged any more: their keys are hinted. */
  failedUpTo = 0;
  /** It has refused a write in this frame or an earlier one. */
  refusedUpTo = 0;
  unacked: UnackedFrame[] = [];
  unackedBytes = 0;
  /** Its monotonic clock, as last told on this link, and when that arrived; -1 before. */
  clock = -1;
  clockHeardAt = 0;
  /** Its process is known to be gone, so nothing that was sent to it will still be done. */
  isGone = false;
  /**
   * Its process was gone until this link came up, and it has been healthy since: it has coordinated nothing while it
   * was away.
   */
  hasRestarted = false;
  lastPing = 0;
  /** Until then, in monotonic ms, this node depends on it. */
  watchedUntil = 0;
  /** A bit for each slot of `noteKey`; null while nobody wants to know (`cluster/repair/stray-ledger`). */
  passedSlots: Uint8Array | null = null;
  /** When its last sign of life was recorded. */
  heardAt = 0;
  /** Its disk refuses writes: until then, in monotonic ms, others are asked to coordinate them. */
  refusesUntil = 0;

  constructor(id: string) {
    this.id = id;
  }

  /** Requests may be sent to it and waited for. */
  get isHealthy(): boolean {
    return this.link !== null && this.state === 'alive' && this.clock >= 0;
  }

  /** It may still acknowledge what it was sent: a suspicion alone may be wrong. */
  get mayAnswer(): boolean {
    return this.link !== null && !this.isSilent;
  }

  /** Something of a key is sent to it, or taken from it. This must be said wherever it may be no home of the key. */
  noteKey(slot: number): void {
    if (this.passedSlots !== null) this.passedSlots[slot >> 3] |= 1 << (slot & 7);
  }

  /** The least that its monotonic clock can show when ours shows `now`. */
  clockAt(now: number): number {
    return this.clock + (now - this.clockHeardAt);
  }
}

export class Peers {
  readonly self: string;
  readonly detector = new FailureDetector();
  readonly byId = new Map<string, Peer>();
  readonly watchList: WatchList;
  epoch = 0;
  /** Called when a peer's link or this node's opinion of it has changed. */
  onChange: (peer: Peer, was: boolean) => void = () => {};
  /** Called when this node notices that it has stalled. */
  onStall: (ms: number) => void = () => {};
  /** Called each SWEEP_MS. */
  onSweep: (now: number) => void = () => {};
  private readonly clock: Clock;
  private readonly log: Log;
  private readonly w = new ByteWriter(64);
  private lastSweep = 0;
  private listeningTimeAtSweep = 0;
  private timer: Timer | null = null;
  /** Bytes that links have been given and not yet told to send. */
  private unsentBytes = 0;
  /** Until then, on the listening clock, answers may take `MAX_BUSY_MS` longer. */
  private busyUntil = 0;

  constructor(deps: { self: string; clock: Clock; timers: Timers; log: Log }) {
    this.self = deps.self;
    this.clock = deps.clock;
    this.log = deps.log;
    this.watchList = new WatchList(deps.self, this.byId, (peer, now) => this.detector.onRest(peer.id, now));
    this.lastSweep = deps.clock.monotonic();
    this.timer = deps.timers.every(SWEEP_MS, () => this.sweep());
  }

  stop(): void {
    this.timer?.cancel();
    this.timer = null;
  }

  get(id: string): Peer {
    let peer = this.byId.get(id);
    if (peer === undefined) {
      peer = new Peer(id);
      this.byId.set(id, peer);
    }
    return peer;
  }

  /** Sends everything that the tick has for the peers, in one write each. */
  flush(): void {
    for (const peer of this.byId.values()) peer.link?.flush();
  }

  /**
   * Counts bytes that links have been given. In the middle of a long tick it sends them, so that the other nodes work
   * while this one continues. Otherwise a tick's commands would travel as one herd, and only one node would be busy at
   * a time.
   */
  countAndFlush(bytes: number): void {
    this.unsentBytes += bytes;
    if (this.unsentBytes < PUSH_BYTES) return;
    this.unsentBytes = 0;
    this.flush();
  }

  isHealthy(id: string): boolean {
    return id === this.self || (this.byId.get(id)?.isHealthy ?? false);
  }

  attach(link: Link): void {
    const peer = this.get(link.nodeId);
    const was = peer.isHealthy;
    peer.link = link;
    link.onWork = () => this.watch(peer, 0);
    peer.clock = -1;
    peer.hasRestarted = peer.isGone;
    peer.isGone = false;
    const now = this.clock.monotonic();
    this.detector.add(peer.id, now);
    this.detector.onSignOfLife(peer.id, now);
    peer.state = this.detector.state(peer.id);
    peer.isSilent = false;
    this.epoch++;
    this.onChange(peer, was);
    this.ping(peer, now);
  }

  /** After a stall of this node: no peer counts as healthy before a new sign of life. */
  doubtAll(): void {
    const now = this.clock.monotonic();
    for (const peer of this.byId.values()) {
      if (peer.link === null || peer.clock < 0) continue;
      const was = peer.isHealthy;
      peer.clock = -1;
      peer.hasRestarted = false;
      this.epoch++;
      this.ping(peer, now);
      if (was) this.onChange(peer, true);
    }
  }

  /** The peer has said that it can't take writes. */
  onWritesRefused(peer: Peer): void {
    const known = peer.refusesUntil > 0;
    peer.refusesUntil = this.clock.monotonic() + REFUSAL_MS;
    if (known) return;
    this.epoch++;
    this.log.warn({ peer: peer.id.slice(0, 8) }, 'a peer takes no writes; others coordinate them');
  }

  private ping(peer: Peer, now: number): boolean {
    this.w.reset();
    this.w.f64(now);
    peer.lastPing = now;
    return peer.link?.send(PING, this.w.buf, 0, this.w.pos) ?? false;
  }

  detach(link: Link): void {
    const peer = this.byId.get(link.nodeId);
    if (peer === undefined || peer.link !== link) return;
    const was = peer.isHealthy;
    peer.link = null;
    this.detector.onDisconnect(peer.id, this.clock.monotonic());
    peer.state = this.detector.state(peer.id);
    this.epoch++;
    if (was) this.announceRollCall(peer);
    this.onChange(peer, was);
  }

  private applyChanges(changes: StateChange[]): void {
    for (const c of changes) {
      const peer = this.byId.get(c.peer);
      if (peer === undefined) continue;
      const was = peer.isHealthy;
      peer.state = c.to;
      if (c.to === 'alive') peer.isSilent = false;
      else peer.hasRestarted = false;
      this.epoch++;
      this.log.info({ peer: peer.id.slice(0, 8), from: c.from, to: c.to }, 'the opinion of a peer has changed');
      this.onChange(peer, was);
    }
  }

  onAnswer(peer: Peer, now: number, latencyMs: number | null): void {
    const changes = this.detector.onAnswer(peer.id, now, latencyMs);
    if (changes.length > 0) this.applyChanges(changes);
  }

  /** Records a sign of life that says nothing about latency. Many arrive in a tick, and one counts. */
  onSignOfLife(peer: Peer, now: number): void {
    if (now - peer.heardAt < HEARD_MS && peer.state === 'alive') return;
    peer.heardAt = now;
    this.onAnswer(peer, now, null);
  }

  onTimeout(peer: Peer, now: number, sentAt: number): void {
    const wasHealthy = peer.isHealthy;
    this.applyChanges(this.detector.onTimeout(peer.id, now, sentAt));
    if (wasHealthy && !peer.isHealthy) this.announceRollCall(peer);
  }

  /** Nodes at which the lost peer rests would not miss it. */
  private announceRollCall(lost: Peer): void {
    if (this.byId.size < SMALL_CLUSTER_NODES || !this.watchList.neighbours.has(lost)) return;
    this.watchList.callRoll();
    for (const { link } of this.byId.values()) link?.send(ROLL_CALL, this.w.buf, 0, 0);
  }

  /** A large command will keep the nodes busy for up to so many ms. Their silence is no failure meanwhile. */
  expectBusy(ms: number): void {
    this.busyUntil = Math.max(this.busyUntil, this.listeningTimeAtSweep + Math.min(ms, MAX_BUSY_MS));
  }

  get expectsBusy(): boolean {
    return this.listeningTimeAtSweep < this.busyUntil;
  }

  timeoutMs(peer: Peer): number {
    return this.detector.timeoutMs(peer.id) + (this.expectsBusy ? MAX_BUSY_MS : 0);
  }

  /** Duration of a round trip, in ms; 0 while it is unknown. */
  latencyMs(peer: Peer): number {
    return this.detector.latencyMs(peer.id) ?? 0;
  }

  /**
   * A clock in ms that stands still while this process does. Waits for answers are measured by it: after a stall the
   * answers of that time are still unread, and nobody is late.
   */
  listeningTime(now: number): number {
    return this.listeningTimeAtSweep + Math.min(now - this.lastSweep, MAX_LISTENED_MS);
  }

  // ------------------------------------------------------------------ heartbeats

  private readonly pings = new Map<string, number>();

  /** This node depends on the peer until then. */
  watch(peer: Peer, until: number): void {
    this.watchList.watch(peer, until);
  }

  private *watchedIds(): Iterable<string> {
    for (const { id } of this.watchList.watched) yield id;
  }

  private sweep(): void {
    const now = this.clock.monotonic();
    const gap = now - this.lastSweep;
    this.listeningTimeAtSweep = this.listeningTime(now);
    this.lastSweep = now;
    this.applyChanges(this.detector.tick(now, this.watchedIds()));
    if (gap > STALL_NOTICE_MS) this.onStall(gap);
    for (const [id, at] of this.pings) {
      const peer = this.byId.get(id);
      if (peer === undefined || peer.link === null) this.pings.delete(id);
      else if (this.listeningTime(now) - at > this.timeoutMs(peer)) {
        this.pings.delete(id);
        this.onTimeout(peer, now, now - (this.listeningTime(now) - at));
      }
    }
    this.watchList.update(now, this.epoch, this.pings);
    for (const id of this.detector.dueProbes(now, this.watchedIds())) {
      const peer = this.byId.get(id);
      if (peer === undefined || peer.link === null || this.pings.has(id)) continue;
      if (this.ping(peer, now)) this.pings.set(id, this.listeningTime(now));
    }
    for (const peer of this.watchList.watched) {
      peer.isSilent = this.detector.isSilent(peer.id, now);
      if (peer.link?.isResting === false && now - peer.lastPing > CLOCK_MS) this.ping(peer, now);
      if (peer.refusesUntil === 0 || now < peer.refusesUntil) continue;
      peer.refusesUntil = 0;
      this.epoch++;
    }
    this.onSweep(now);
  }

  /** Takes a frame; returns true if it was a heartbeat. */
  onFrame(link: Link, kind: number, r: ByteReader): boolean {
    if (kind === PING) {
      this.w.reset();
      this.w.f64(r.f64());
      this.w.f64(this.clock.monotonic());
      link.send(PONG, this.w.buf, 0, this.w.pos);
      return true;
    }
    if (kind !== PONG) return false;
    const peer = this.byId.get(link.nodeId);
    this.pings.delete(link.nodeId);
    const now = this.clock.monotonic();
    if (peer === undefined || peer.link !== link) return true;
    const sent = r.f64();
    const theirs = r.f64();
    const first = peer.clock < 0;
    if (first || theirs > peer.clockAt(now)) {
      peer.clock = theirs;
      peer.clockHeardAt = now;
    }
    this.onAnswer(peer, now, now - sent);
    if (first) {
      this.epoch++;
      this.onChange(peer, false);
    }
    return true;
  }

  /** A connection to the node was refused: its machine is there, its process is not. */
  onConnectionRefused(id: string): void {
    const peer = this.byId.get(id);
    if (peer === undefined || peer.link !== null) return;
    this.applyChanges(this.detector.onConnectionRefused(id, this.clock.monotonic()));
    if (peer.isGone) return;
    peer.isGone = true;
    this.onChange(peer, false);
  }
}

/** Longest time between two sweeps in which this node can have listened, in ms; anything beyond is a stall. */
const MAX_LISTENED_MS = 3 * SWEEP_MS;

/** Longest silence that is put down to a large command, in ms: less than that after which a link is given up. */
const MAX_BUSY_MS = 8000;
/** Signs of life that are closer together than this count as one, in ms. */
const HEARD_MS = 5;

/** A peer that refuses writes is asked again after this long, in ms. */
const REFUSAL_MS = 2000;

/** How often a watched peer is asked for its clock, in ms. */
const CLOCK_MS = 500;

/** A gap this long between two sweeps is a stall, in ms: others may have taken over meanwhile. */
const STALL_NOTICE_MS = 400;
