/**
 * Tracks the other nodes of the cluster. For each peer it keeps the current link, the state of replication to that
 * peer, and this node's own view of the peer's health. It also sends and answers the heartbeats.
 *
 * A `Peer` object exists from the moment this node first learns of the node, and outlives its links. `Peers.epoch`
 * increases whenever a link or a peer's health changes, so anything that was computed from the set of healthy peers is
 * stale once the epoch differs.
 */

import type { Output } from '../../base/codec.ts';
import { tunable } from '../../base/tunable.ts';
import { BEACON_MS, type Beacon } from '../../ports/beacon.ts';
import { type BasicPorts, DOZE_MS, type Timer } from '../../ports/clock.ts';
import { FailureDetector, MEAN_GAIN, type PeerState, type StateChange } from './failure-detector.ts';
import type { MessageWriter } from './fragments.ts';
import { BUS_VERSION } from './handshake.ts';
import type { Link } from './link.ts';
import { PING, PONG, ROLL_CALL, sendMessage } from './messages.ts';
import { type Stall, SWEEP_MS, WaitingClocks } from './waiting-clocks.ts';
import { SMALL_CLUSTER_NODES, WatchList } from './watch-list.ts';

/** Once this many bytes are queued for other nodes, they are sent without waiting for the end of the tick. */
export const PUSH_BYTES = tunable('push-bytes', 32 * 1024, 32);

/** A replication frame that was sent to a peer and is not acknowledged yet. */
export interface UnackedFrame {
  seq: number;
  message: MessageWriter;
  at: number;
  /** When the frame was sent, in ms on the listening clock, which does not count this node's own stalls. */
  listened: number;
  /** True if the frame's key comparisons need no hedged request, usually because a second peer has been sent them. */
  hedged: boolean;
  /** True if the link was allowed to delay the frame. Its acknowledgement is then not used as a latency sample. */
  lingers: boolean;
  /** False if the peer may delay its fsync and its acknowledgement, which is then no latency sample either. */
  isAwaited: boolean;
}

export class Peer {
  readonly id: string;
  link: Link | null = null;
  /** True if the peer's present or last link has an older version of the protocol than this node's newest. */
  isOlder = false;
  state: PeerState = 'down';
  /**
   * True if the peer has been silent for so long that no request waits for it any more. The peer is still sent every
   * message until it is declared down.
   */
  isSilent = false;
  /** The REPLICATE frame that is being built for the peer in this tick (one turn of the event loop), or null. */
  frame: MessageWriter | null = null;
  /** True if the peer must have this tick's frame on disk before acknowledging it. */
  frameNeedsSync = false;
  /** True if this tick's frame may be delayed briefly, to share a socket write (`cluster/quorum/partners`). */
  frameLingers = false;
  /** True if this tick's frame carries the reply to a command that the peer has forwarded. */
  frameAnswers = false;
  /** True if the peer must store and acknowledge this tick's frame at once (`cluster/quorum/partners`). */
  frameIsAwaited = false;
  /**
   * True if the peer compares a read of this tick, or has forwarded one of its writes. Under `appendfsync always`, the
   * replies to such commands wait until the peer has fsynced all that it has applied.
   */
  holdsReplies = false;
  /** The monotonic time in ms until which the peer's frames are awaited because of `holdsReplies`. */
  partnerUntil = Number.NEGATIVE_INFINITY;
  /** When the last awaited frame was sent to the peer, in monotonic ms. */
  awaitedFrameAt = Number.NEGATIVE_INFINITY;
  /** The moving average of the time until the peer has an awaited frame on disk, in ms. It is 0 while unknown. */
  saveMs = 0;
  /** When the last frame that could not be delayed was sent to the peer, in monotonic ms. */
  promptFrameAt = Number.NEGATIVE_INFINITY;
  nextSeq = 1;
  /** The sequence number up to which the peer has acknowledged receiving the replication frames. */
  ackedUpTo = 0;
  /** The sequence number up to which the peer has stored the frames, on disk where that is required. */
  storedUpTo = 0;
  /** The sequence number up to which this node has given up on acknowledgements, and has stored hints instead. */
  failedUpTo = 0;
  /** The sequence number of the latest acknowledgement in which the peer refused a write. */
  refusedUpTo = 0;
  unacked: UnackedFrame[] = [];
  unackedBytes = 0;
  /**
   * A reading of the peer's monotonic clock from a heartbeat response, in ms. It is -1 until the first response on a
   * new link or after a stall of this node.
   */
  clock = -1;
  /** When the reading in `clock` arrived, in ms on this node's monotonic clock. */
  clockHeardAt = 0;
  /**
   * True if the peer's port has refused a connection. Its process has then ended, and will not run anything that was
   * sent to it.
   */
  isGone = false;
  /**
   * True if the peer's process was down until the current link came up, and the peer has been healthy since. Such a
   * peer cannot have coordinated any write while it was unreachable.
   */
  hasRestarted = false;
  lastPing = 0;
  /** The monotonic time in ms until which this node depends on the peer, and therefore sends it heartbeats. */
  watchedUntil = 0;
  /**
   * A bitmap of the slots in which a key was sent to the peer or received from it (`noteKey`). It is null unless
   * `cluster/repair/stray-ledger` is tracking the peer.
   */
  passedSlots: Uint8Array | null = null;
  /** When `onSignOfLife` last recorded a message from the peer, in monotonic ms. */
  heardAt = 0;
  /**
   * The monotonic time in ms until which other nodes coordinate writes in place of the peer, because the peer's disk
   * refuses writes. It is 0 while the peer accepts writes.
   */
  refusesUntil = 0;
  /** True if the peer has said that its disk is full or fails. A peer that is only far behind refuses writes too. */
  isFull = false;
  /**
   * True if the peer has just signalled that it is busy (`busy-signals`), or if this node is behind with reading the
   * peer's messages.
   */
  isBusy = false;
  /**
   * The earliest time from which timeouts for this peer count, on the listening clock. Each busy signal moves the time
   * forward, so that requests to a busy peer do not time out.
   */
  excusedUntil = Number.NEGATIVE_INFINITY;
  /** When the peer's latest busy period began, in monotonic ms. */
  busySince = 0;
  /** When the peer was last reported as busy, in monotonic ms. */
  busySignalAt = Number.NEGATIVE_INFINITY;

  constructor(id: string) {
    this.id = id;
  }

  /** True if the peer has a link, is not suspected and has answered a heartbeat, so requests may rely on it. */
  get isHealthy(): boolean {
    return this.link !== null && this.state === 'alive' && this.clock >= 0;
  }

  /**
   * True if the peer may still acknowledge what it was sent. This includes a suspected peer that has not been silent
   * for long, because the suspicion may be wrong.
   */
  get mayAnswer(): boolean {
    return this.link !== null && !this.isSilent;
  }

  /**
   * Returns how long a request to this peer has waited, in ms, counted from `sentAt` or from the peer's last busy
   * signal, whichever is later.
   * @param sentAt when the request was sent, on the listening clock
   * @param listened the current time on the listening clock
   */
  waitedMs(sentAt: number, listened: number): number {
    return listened - Math.max(sentAt, this.excusedUntil);
  }

  /**
   * Records that data of a key in this slot was sent to the peer or received from it. Callers must do so whenever the
   * peer might not be a home replica of the key, so that copies outside the home replicas can be tracked.
   */
  noteKey(slot: number): void {
    if (this.passedSlots !== null) this.passedSlots[slot >> 3] |= 1 << (slot & 7);
  }

  /** Records that the peer has had an awaited frame on disk this many ms after it was sent. */
  noteSave(ms: number): void {
    this.saveMs += this.saveMs === 0 ? ms : MEAN_GAIN * (ms - this.saveMs);
  }

  /** Returns a lower bound for the peer's monotonic clock at the moment when this node's clock shows `now`. */
  clockAt(now: number): number {
    return this.clock + (now - this.clockHeardAt);
  }
}

export interface PeersListener {
  /** Called when a peer's link, or this node's view of the peer's health, has changed. */
  onChange(peer: Peer, wasHealthy: boolean): void;
  /** Called when this node notices that it has stalled. */
  onStall(stall: Stall): void;
  /** Called every `SWEEP_MS`, or every `DOZE_MS` while the node is idle, with the monotonic time. */
  onSweep(now: number): void;
}

export class Peers {
  /** True while this node's disk takes no new data. The response to each heartbeat then has one more byte. */
  isSelfFull = false;
  readonly self: string;
  readonly detector = new FailureDetector();
  readonly byId = new Map<string, Peer>();
  readonly watchList: WatchList<Peer>;
  readonly clocks: WaitingClocks;
  epoch = 0;
  private listener: PeersListener | null = null;
  private readonly deps: Omit<BasicPorts, 'random'>;
  private readonly timer: Timer;
  /** The number of bytes that were queued on links since `countAndFlush` last flushed them. */
  private unsentBytes = 0;
  private readonly busyPeers = new Set<Peer>();

  constructor(deps: Omit<BasicPorts, 'random'> & { self: string; beacon: Beacon }) {
    this.self = deps.self;
    this.deps = deps;
    this.watchList = new WatchList(deps.self, this.byId, (peer, now) => this.detector.onRest(peer.id, now));
    this.clocks = new WaitingClocks(deps.beacon, deps.clock.monotonic());
    this.timer = deps.timers.every(SWEEP_MS, () => this.sweep());
  }

  /** Sets the listener. Earlier events are not reported. */
  start(listener: PeersListener): void {
    this.listener = listener;
  }

  stop(): void {
    this.timer.cancel();
  }

  get(id: string): Peer {
    let peer = this.byId.get(id);
    if (peer === undefined) {
      peer = new Peer(id);
      this.byId.set(id, peer);
    }
    return peer;
  }

  /** Sends the messages that are queued for the peers, with one socket write for each peer. */
  flush(): void {
    for (const peer of this.byId.values()) peer.link?.flush();
  }

  /**
   * Counts bytes that were queued on links, and flushes all links whenever `PUSH_BYTES` have accumulated. The other
   * nodes can then work while this node continues a long tick. Otherwise all commands of a tick would move from node to
   * node as one batch, and only one node would work at a time.
   */
  countAndFlush(bytes: number): void {
    this.unsentBytes += bytes;
    if (!PUSH_BYTES.isReachedBy(this.unsentBytes)) return;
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
    peer.isOlder = link.version < BUS_VERSION;
    peer.clock = -1;
    peer.hasRestarted = peer.isGone;
    peer.isGone = false;
    const now = this.deps.clock.monotonic();
    this.detector.add(peer.id, now);
    this.detector.onSignOfLife(peer.id, now);
    peer.state = this.detector.state(peer.id);
    peer.isSilent = false;
    peer.excusedUntil = Number.NEGATIVE_INFINITY;
    this.epoch++;
    this.listener?.onChange(peer, was);
    this.ping(peer, now);
  }

  /**
   * Treats every linked peer as unhealthy until it answers a new heartbeat. It is called after this node has stalled,
   * when what it knows about its peers may be out of date.
   */
  doubtAll(): void {
    const now = this.deps.clock.monotonic();
    for (const peer of this.byId.values()) {
      if (peer.link === null || peer.clock < 0) continue;
      const was = peer.isHealthy;
      peer.clock = -1;
      peer.hasRestarted = false;
      this.epoch++;
      this.ping(peer, now);
      if (was) this.listener?.onChange(peer, true);
    }
  }

  /** Records that the peer's disk refuses writes, so that other nodes coordinate writes for the next `REFUSAL_MS`. */
  onWritesRefused(peer: Peer): void {
    const known = peer.refusesUntil > 0;
    peer.refusesUntil = this.deps.clock.monotonic() + REFUSAL_MS;
    if (known) return;
    this.epoch++;
    this.deps.log.warn(
      { peer: peer.id.slice(0, 8) },
      "a peer's disk refuses writes, is far behind or has lost data, so other nodes coordinate writes in its place. Check that peer's log and disk",
    );
  }

  /** Records that the peer takes no new data, because its disk is full or fails. */
  onFull(peer: Peer): void {
    peer.isFull = true;
    this.onWritesRefused(peer);
  }

  private ping(peer: Peer, now: number): boolean {
    peer.lastPing = now;
    return sendMessage(peer.link, PING, now);
  }

  detach(link: Link): void {
    const peer = this.byId.get(link.nodeId);
    if (peer === undefined || peer.link !== link) return;
    const was = peer.isHealthy;
    peer.link = null;
    this.detector.onDisconnect(peer.id, this.deps.clock.monotonic());
    peer.state = this.detector.state(peer.id);
    this.epoch++;
    if (was) this.announceRollCall(peer);
    this.listener?.onChange(peer, was);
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
      this.deps.log.info({ peer: peer.id.slice(0, 8), from: c.from, to: c.to }, 'the opinion of a peer has changed');
      this.listener?.onChange(peer, was);
    }
  }

  onAnswer(peer: Peer, now: number, latencyMs: number | null): void {
    // A response that was delayed because the peer was busy is not a sample of its usual latency.
    const isUsual = latencyMs !== null && now - latencyMs > peer.busySignalAt;
    const changes = this.detector.onAnswer(peer.id, now, isUsual ? latencyMs : null);
    if (changes.length > 0) this.applyChanges(changes);
  }

  /**
   * Records that a message has arrived from the peer, without taking a latency sample. Many messages arrive in one
   * tick, so those within `HEARD_MS` of the last recorded message are skipped.
   */
  onSignOfLife(peer: Peer, now: number): void {
    if (now - peer.heardAt < HEARD_MS && peer.state === 'alive') return;
    peer.heardAt = now;
    this.onAnswer(peer, now, null);
  }

  onTimeout(peer: Peer, now: number, sentAt: number): void {
    if (this.listeningTime(now) - peer.excusedUntil <= this.timeoutMs(peer)) return;
    const wasHealthy = peer.isHealthy;
    this.applyChanges(this.detector.onTimeout(peer.id, now, Math.max(sentAt, peer.busySignalAt)));
    if (wasHealthy && !peer.isHealthy) this.announceRollCall(peer);
  }

  /**
   * Asks all nodes to send a heartbeat to each of their peers, if the lost peer was a neighbour (`watch-list`). In a
   * large cluster most nodes send the lost peer no regular heartbeats, and would be slow to notice its failure.
   */
  private announceRollCall(lost: Peer): void {
    if (this.byId.size < SMALL_CLUSTER_NODES || !this.watchList.neighbours.has(lost)) return;
    this.watchList.callRoll();
    for (const { link } of this.byId.values()) sendMessage(link, ROLL_CALL, null);
  }

  timeoutMs(peer: Peer): number {
    return this.detector.timeoutMs(peer.id);
  }

  /** Returns the mean round-trip time to the peer in ms, or 0 while it is unknown. */
  latencyMs(peer: Peer): number {
    return this.detector.latencyMs(peer.id) ?? 0;
  }

  /** Returns the time in ms on the listening clock, which stops while this node's event loop is stalled. */
  listeningTime(now: number): number {
    return this.clocks.listening(now);
  }

  /** Returns the time in ms on the command clock, which stops while this node is stalled or a peer is busy. */
  commandTime(now: number): number {
    return this.clocks.commandTime(now);
  }

  // ------------------------------------------------------------------ busy peers

  /**
   * Handles a peer's signal that it is busy, by restarting the timeouts for that peer. The signal is ignored if this
   * node has already stopped waiting for the peer (`isSilent`); only a real response then makes it healthy again.
   */
  onBusy(link: Link): void {
    const peer = this.byId.get(link.nodeId);
    if (peer?.link !== link || peer.isSilent) return;
    this.onBacklog(link);
    this.onAnswer(peer, peer.busySignalAt, null);
  }

  /**
   * Marks the peer as busy and restarts its timeouts. It is called while this node is behind with reading the peer's
   * messages, because the responses that this node waits for may be among the unread ones.
   */
  onBacklog(link: Link): void {
    const peer = this.byId.get(link.nodeId);
    if (peer?.link !== link) return;
    const now = this.deps.clock.monotonic();
    if (!peer.isBusy) peer.busySince = now;
    peer.isBusy = true;
    peer.busySignalAt = now;
    peer.excusedUntil = Math.max(peer.excusedUntil, this.listeningTime(now));
    this.busyPeers.add(peer);
    this.clocks.noteBusy(now - BUSY_SIGNAL_MS, now);
  }

  /**
   * Returns the length in ms of the longest current busy period among the peers, or 0 if no peer is busy. Writes that a
   * peer made during its busy period may not have arrived here yet.
   */
  longestBusyMs(now: number): number {
    let longest = 0;
    for (const peer of this.busyPeers) longest = Math.max(longest, now - peer.busySince);
    return longest;
  }

  /**
   * Clears the busy flag of peers that have stopped signalling. Returns true if the timeouts of commands should pause
   * for a peer that is still busy. They do not pause while a linked peer is suspected or down, because a busy peer must
   * not delay the handling of a failure.
   */
  private sweepBusyPeers(now: number): boolean {
    for (const peer of this.busyPeers) {
      peer.isBusy = peer.link !== null && this.listeningTime(now) - peer.excusedUntil <= BUSY_SIGNAL_MS;
      if (!peer.isBusy) this.busyPeers.delete(peer);
    }
    if (this.busyPeers.size === 0) return false;
    for (const { link, state } of this.watchList.watched) if (link !== null && state !== 'alive') return false;
    return true;
  }

  // ------------------------------------------------------------------ heartbeats

  /** The unanswered heartbeats: when each was sent, on the listening clock, by peer id. */
  private readonly pings = new Map<string, number>();

  /** Keeps sending heartbeats to the peer at least until the monotonic time `until`. */
  watch(peer: Peer, until: number): void {
    this.watchList.watch(peer, until);
  }

  private *watchedIds(): Iterable<string> {
    for (const { id } of this.watchList.watched) yield id;
  }

  private sweep(): void {
    const now = this.deps.clock.monotonic();
    // An idle node's heartbeats are answered long before its next check. Otherwise their timeouts must be checked
    // often.
    if (this.pings.size > 0 || this.busyPeers.size > 0) this.deps.timers.stir?.();
    const sleepMs = this.deps.timers.isDozing ? DOZE_MS - SWEEP_MS : 0;
    const stall = this.clocks.sweep(now, this.sweepBusyPeers(now), sleepMs);
    this.applyChanges(this.detector.tick(now, this.watchedIds()));
    if (stall !== null) this.listener?.onStall(stall);
    for (const [id, at] of this.pings) {
      const peer = this.byId.get(id);
      if (peer === undefined || peer.link === null) this.pings.delete(id);
      else if (peer.waitedMs(at, this.listeningTime(now)) > this.timeoutMs(peer)) {
        this.pings.delete(id);
        this.onTimeout(peer, now, now - (this.listeningTime(now) - at));
      }
    }
    this.watchList.update(now, this.epoch, this.pings);
    // A heartbeat that falls due while the node dozes is sent ahead of time.
    for (const id of this.detector.dueProbes(now, this.watchedIds(), sleepMs)) {
      const peer = this.byId.get(id);
      if (peer === undefined || peer.link === null || this.pings.has(id)) continue;
      if (this.ping(peer, now)) this.pings.set(id, this.listeningTime(now));
    }
    for (const peer of this.watchList.watched) {
      peer.isSilent = this.detector.isSilent(peer.id, now);
      if (peer.state === 'suspect') this.deps.timers.stir?.();
      if (peer.link?.isResting === false && now - peer.lastPing > CLOCK_MS) this.ping(peer, now);
      if (peer.refusesUntil === 0 || now < peer.refusesUntil) continue;
      peer.refusesUntil = 0;
      peer.isFull = false;
      this.epoch++;
    }
    this.listener?.onSweep(now);
    for (const { link } of this.byId.values()) link?.hurry();
  }

  /** Answers a heartbeat. */
  onPing(link: Link, sent: number): void {
    sendMessage(link, PONG, { sent, clock: this.deps.clock.monotonic(), isFull: this.isSelfFull || null });
  }

  /** Handles the response to a heartbeat. */
  onPong(link: Link, { sent, clock: theirs, isFull }: Output<typeof PONG.payload>): void {
    const peer = this.byId.get(link.nodeId);
    this.pings.delete(link.nodeId);
    const now = this.deps.clock.monotonic();
    if (peer === undefined || peer.link !== link) return;
    if (isFull) this.onFull(peer);
    else peer.isFull = false;
    const first = peer.clock < 0;
    if (first || theirs > peer.clockAt(now)) {
      peer.clock = theirs;
      peer.clockHeardAt = now;
    }
    this.onAnswer(peer, now, now - sent);
    if (first) {
      this.epoch++;
      this.listener?.onChange(peer, false);
    }
  }

  /**
   * Declares a node without a link down after it has refused a connection: its machine is up, but its process is not.
   */
  onConnectionRefused(id: string): void {
    const peer = this.byId.get(id);
    if (peer === undefined || peer.link !== null) return;
    this.applyChanges(this.detector.onConnectionRefused(id, this.deps.clock.monotonic()));
    if (peer.isGone) return;
    peer.isGone = true;
    this.listener?.onChange(peer, false);
  }
}

/** How long a peer counts as busy after a signal, in ms. It is also the longest delay before its first signal. */
const BUSY_SIGNAL_MS = 2 * BEACON_MS;
/** Messages from a peer that arrive within this many ms are reported to the failure detector only once. */
const HEARD_MS = 5;

/** After a peer's disk has refused writes, this node waits this many ms before it routes writes there again. */
const REFUSAL_MS = 2000;

/** How often a peer that gets heartbeats is sent one even while other traffic flows, to read its clock, in ms. */
const CLOCK_MS = 500;
