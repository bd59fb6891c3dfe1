/**
 * Handles the replication frames that a coordinator has sent and a replica has not acknowledged yet: their timeouts,
 * hedged reads, and hints. `replicator` builds the frames and counts the quorums.
 *
 * A late frame escalates in three steps:
 * 1. Its reads are hedged: another replica is asked to compare them.
 * 2. The timeout is reported to the failure detector, so that the peer becomes suspected.
 * 3. The frame is given up. No quorum waits for it any more, and its writes become hints
 *    (`cluster/repair/hinted-handoff`).
 *
 * The timeout restarts while the peer signals that it is busy, and is longer for an fsync that a command depends on.
 *
 * Invariant: each frame leaves `Peer.unacked` exactly once and in sequence order, either acknowledged or hinted.
 */

import { assert } from '../../base/assert.ts';
import { ByteReader, putU53 } from '../../base/bytes.ts';
import { JOURNAL_FLUSH_MS } from '../../base/limits.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { Pool, spoilBytes } from '../../base/pool.ts';
import { type Tunable, tunable } from '../../base/tunable.ts';
import type { Clock } from '../../ports/clock.ts';
import { SILENT_MS } from '../bus/failure-detector.ts';
import { MessageWriter, transferMs } from '../bus/fragments.ts';
import { OP_COMPARE, OP_HINT, OP_KIND, REPLICATE } from '../bus/messages.ts';
import type { Peer, Peers, UnackedFrame } from '../bus/peers.ts';
import type { QuorumBatch } from '../quorum/quorum-batch.ts';
import { dependsOnDisk } from '../quorum/write-quorum.ts';
import { skipRecord, skipToRecord } from './replicate-frame.ts';

/**
 * The limit on unacknowledged bytes for a peer that is not healthy. Further writes for the peer become hints. With
 * little memory, `Link.queueBytes` lowers this limit and the next.
 */
const MAX_UNACKED_BYTES = tunable('unacked-bytes', 32 * 1024 * 1024, 64);
/**
 * The limit on unacknowledged bytes for a healthy peer. It is higher than `MAX_UNACKED_BYTES` because the peer is
 * making progress, and because a single frame may exceed that limit. At the limit new writes wait. They must not become
 * hints, because a healthy peer serves reads and coordinates keys, and would do so with old state.
 */
const MAX_UNACKED_HEALTHY_BYTES = tunable('unacked-healthy-bytes', 512 * 1024 * 1024, 256);
/**
 * The timeout for a replica's fsync, in ms, if a command would fail without the fsync. It is long because a busy disk
 * can take seconds even though the network is fine. It is shorter than the timeout of a forwarded command.
 */
export const FSYNC_TIMEOUT_MS = 10_000;
/** The maximum number of frame buffers that are kept for reuse. */
const SPARE_WRITERS = tunable('replication-spare-buffers', 128, 1);
/** The initial size of a frame buffer. */
const WRITER_BYTES = 16 * 1024;
/** A frame buffer that has grown beyond this size does not stay with its writer. */
const MAX_SPARE_WRITER_BYTES = 8 * WRITER_BYTES;
/** The size of the sequence number that begins a frame. The quorum batch's number follows, and has the same size. */
const SEQ_BYTES = 7;
const SEQ_AT = 0;
/** The batch number of an empty frame. No quorum batch has it. */
const NO_BATCH = 0;

export interface UnackedFrameEvents {
  /** Requests a flush of the links, because a frame was queued outside of the usual end of a tick. */
  wake(): void;
  /** Returns another replica that can compare the key in place of `peer`, or null if there is none. */
  spareFor(peer: Peer, db: number, key: string): Peer | null;
  /**
   * Called when a write may not have reached the replica `owner`. The write's journal record is at `start` in `buf`.
   */
  onWriteMissed(owner: string, buf: Buffer, start: number): void;
}

/** Returns true if the peer is healthy, or has a link and a backlog of unacknowledged frames with room for more. */
export function canSend(peer: Peer): boolean {
  if (peer.isHealthy) return true;
  return peer.link !== null && !peer.link.isCongested && !isAtLimit(peer, MAX_UNACKED_BYTES);
}

function isAtLimit({ link, unackedBytes }: Peer, limit: Tunable): boolean {
  return limit.isReachedBy(unackedBytes) || unackedBytes >= link!.queueBytes;
}

/** Returns true if the peer is healthy, and has so many unacknowledged bytes that no new write may begin. */
export function isBacklogged(peer: Peer): boolean {
  return peer.isHealthy && isAtLimit(peer, MAX_UNACKED_HEALTHY_BYTES);
}

export class UnackedFrames {
  private readonly spareWriters = new Pool<MessageWriter>(SPARE_WRITERS, ({ w }) => spoilBytes(w.buf));
  private readonly peers: Peers;
  private readonly clock: Clock;
  private readonly events: UnackedFrameEvents;
  /** Returns the sealed quorum batch with this number, or null if that batch is done. */
  private readonly findBatch: (batchNumber: number) => QuorumBatch | null;

  constructor(
    peers: Peers,
    clock: Clock,
    events: UnackedFrameEvents,
    findBatch: (batchNumber: number) => QuorumBatch | null,
  ) {
    this.peers = peers;
    this.clock = clock;
    this.events = events;
    this.findBatch = findBatch;
  }

  /** Returns a message that holds the header of a new frame. Reuses the buffer of an earlier frame if possible. */
  begin(seq: number, batchNumber: number): MessageWriter {
    const message = this.spareWriters.take() ?? new MessageWriter(WRITER_BYTES);
    message.w.reset();
    message.w.u53(seq);
    message.w.u53(batchNumber);
    return message;
  }

  /**
   * Releases the peer's frames up to `seq`, which the peer has stored or refused. The writes of refused frames become
   * hints.
   * @returns The round-trip time in ms of the last released frame that neither node was allowed to delay, or null
   *   if there is none.
   */
  release(peer: Peer, seq: number, refused: boolean, now: number): number | null {
    const { unacked } = peer;
    let latency: number | null = null;
    let count = 0;
    while (count < unacked.length && unacked[count].seq <= seq) {
      const sent = unacked[count++];
      if (!sent.lingers && sent.isAwaited) latency = now - sent.at;
      if (refused) this.hintFrame(peer, sent.message);
      this.uncount(peer, sent.message);
      sent.message.w.clear(MAX_SPARE_WRITER_BYTES);
      if (sent.message.references.size === 0) this.spareWriters.recycle(sent.message);
    }
    if (count === unacked.length) unacked.length = 0;
    else if (count > 0) unacked.splice(0, count);
    return latency;
  }

  /**
   * Notes that the peer has applied no write of this frame, so that it is no copy of them and gets hints. The frame stays
   * until it is acknowledged, which confirms its reads.
   */
  onSkipped(peer: Peer, seq: number): void {
    const sent = peer.unacked[seq - (peer.unacked[0]?.seq ?? 0)];
    // A frame that was given up has its hints, and counts for nothing.
    if (sent === undefined) return;
    assert(sent.seq === seq, 'unacknowledged frames have consecutive numbers');
    this.hintFrame(peer, sent.message);
    const batch = this.findBatch(new ByteReader(sent.message.w.buf, SEQ_BYTES, sent.message.w.pos).u53());
    if (batch !== null) (batch.skippedBy ??= []).push(peer);
  }

  private uncount(peer: Peer, message: MessageWriter): void {
    peer.unackedBytes -= message.size;
    assert(peer.unackedBytes >= 0, 'a frame is acknowledged or given up only once');
  }

  /**
   * Stops waiting for the peer's frames up to `seq`. Their writes become hints, and their reads go to other replicas.
   */
  giveUp(peer: Peer, seq: number): void {
    const { unacked } = peer;
    let count = 0;
    while (count < unacked.length && unacked[count].seq <= seq) {
      const sent = unacked[count++];
      this.hedge(peer, sent);
      this.hintFrame(peer, sent.message);
      // The link may still be sending from the frame, so its buffer is not reused.
      this.uncount(peer, sent.message);
    }
    unacked.splice(0, count);
    if (seq > peer.failedUpTo) peer.failedUpTo = seq;
  }

  /** Runs the periodic check of all peers: hedges slow reads, reports timeouts, and gives up overdue frames. */
  sweep(now: number): void {
    const listened = breaks.givesUpAfterStall ? now : this.peers.listeningTime(now);
    for (const peer of this.peers.byId.values()) {
      const oldest = peer.unacked[0];
      if (oldest === undefined) continue;
      const hedgeMs = this.peers.detector.hedgeMs(peer.id);
      for (const sent of peer.unacked) if (now - sent.at > hedgeMs) this.hedge(peer, sent);
      if (waitedFor(peer, oldest, listened) <= this.peers.timeoutMs(peer) + transferMs(oldest.message.size)) continue;
      this.peers.onTimeout(peer, now, oldest.at);
      const overdue = this.lastOverdueFrame(peer, oldest, listened);
      // The peer may still apply the frames that are given up. Their writes are hinted in case it does not.
      if (overdue !== null) this.giveUp(peer, overdue.seq);
    }
  }

  /** Returns the last frame to give up for a peer whose `oldest` frame has timed out, or null to keep waiting. */
  private lastOverdueFrame(peer: Peer, oldest: UnackedFrame, listened: number): UnackedFrame | null {
    // A slow peer is only suspected at first, and its frames are given up later. Otherwise a slow link would leave
    // writes with a single copy.
    let allowedMs = Math.max(SILENT_MS, this.peers.timeoutMs(peer));
    if (waitedFor(peer, oldest, listened) <= allowedMs) return null;
    let overdue: UnackedFrame | null = null;
    for (const sent of peer.unacked) {
      assert(sent.seq > (overdue?.seq ?? 0), 'unacknowledged frames are in sequence order');
      const waitedMs = waitedFor(peer, sent, listened);
      // A large frame delays the frames behind it, so they get more time too.
      allowedMs += transferMs(sent.message.size);
      // Frames are given up in order, so a frame that waits for an fsync also keeps the frames behind it.
      if (waitedMs <= FSYNC_TIMEOUT_MS + transferMs(sent.message.size) && this.awaitsDisk(peer, sent)) break;
      if (sent === oldest || waitedMs > allowedMs) overdue = sent;
    }
    return overdue;
  }

  /** Returns true if the peer has accepted this frame and a command depends on the peer's fsync of it. */
  private awaitsDisk(peer: Peer, { message }: UnackedFrame): boolean {
    const batch = this.findBatch(new ByteReader(message.w.buf, SEQ_BYTES, message.w.pos).u53());
    return batch !== null && peer.mayAnswer && dependsOnDisk(batch, peer);
  }

  /**
   * Makes the peer store and acknowledge its unawaited frames at once. Acknowledgements are cumulative, so any awaited
   * frame does that: this tick's, or else an empty one.
   */
  hurry(peer: Peer): void {
    if (peer.link === null || peer.unacked.at(-1)?.isAwaited !== false) return;
    if (peer.frame !== null) peer.frameIsAwaited = true;
    else {
      const seq = peer.nextSeq++;
      this.sendNow(peer, seq, this.begin(seq, NO_BATCH));
    }
  }

  /** Hedges the reads in all of the peer's unacknowledged frames. */
  hedgeAll(peer: Peer): void {
    for (const sent of peer.unacked.slice()) this.hedge(peer, sent);
  }

  /** Hedges the reads in a late or lost frame, by sending its comparisons to other replicas. Does so once per frame. */
  private hedge(peer: Peer, sent: UnackedFrame): void {
    if (sent.hedged) return;
    sent.hedged = true;
    const { buf, pos } = sent.message.w;
    const r = new ByteReader(buf, SEQ_BYTES, pos);
    const batch = this.findBatch(r.u53());
    if (batch === null || batch.isDecided) return;
    const frames = new Map<Peer, MessageWriter>();
    while (!r.done) {
      const at = r.pos;
      const kind = r.u8();
      r.varint();
      if ((kind & OP_KIND) !== OP_COMPARE) {
        if (skipToRecord(kind, r) && !sent.message.references.has(r.pos)) skipRecord(r);
        continue;
      }
      const db = r.u8();
      const key = r.str();
      r.u53();
      const spare = this.events.spareFor(peer, db, key);
      if (spare === null || !canSend(spare)) continue;
      let message = frames.get(spare);
      if (message === undefined) {
        // `sendLate` sets the sequence number.
        message = this.begin(0, batch.n);
        frames.set(spare, message);
      }
      message.w.copy(buf, at, r.pos);
    }
    for (const [spare, message] of frames) this.sendLate(batch, spare, message);
  }

  /** Sends an additional frame, with hedged reads, for a batch that is already sealed. */
  private sendLate(batch: QuorumBatch, peer: Peer, message: MessageWriter): void {
    // Sequence numbers must follow the order on the link. If this tick has an open frame for the peer, that frame
    // leaves later, so it is renumbered.
    const openFrame = peer.frame;
    const seq = peer.nextSeq++;
    if (openFrame !== null) putU53(openFrame.w.buf, SEQ_AT, peer.nextSeq);
    putU53(message.w.buf, SEQ_AT, seq);
    batch.hedges ??= [];
    if (!batch.hedges.includes(peer)) batch.hedges.push(peer);
    const index = batch.peers.indexOf(peer);
    if (index < 0) {
      batch.peers.push(peer);
      batch.seqs.push(seq);
    } else batch.seqs[index] = seq;
    this.sendNow(peer, seq, message);
  }

  /** Sends an awaited frame without waiting for a tick's batch to be sealed. */
  private sendNow(peer: Peer, seq: number, message: MessageWriter): void {
    const at = this.clock.monotonic();
    const listened = this.peers.listeningTime(at);
    peer.unacked.push({ seq, message, at, listened, hedged: true, lingers: false, isAwaited: true });
    peer.unackedBytes += message.size;
    if (!peer.link!.send(REPLICATE, message.w.buf, 0, message.w.pos)) this.giveUp(peer, seq);
    else this.events.wake();
  }

  /** Stores a hint for each write in a frame that the peer has refused or not acknowledged. */
  private hintFrame(peer: Peer, message: MessageWriter): void {
    const { buf, pos } = message.w;
    const r = new ByteReader(buf, 2 * SEQ_BYTES, pos);
    while (!r.done) {
      const kind = r.u8();
      r.varint();
      const ownerAt = r.pos;
      if (!skipToRecord(kind, r)) continue;
      const owner = kind & OP_HINT ? new ByteReader(buf, ownerAt, pos).str() : peer.id;
      const shared = message.references.get(r.pos);
      this.events.onWriteMissed(owner, shared ?? buf, shared ? 0 : r.pos);
      if (shared === undefined) skipRecord(r);
    }
  }
}

/**
 * Returns how long a frame has waited, in ms. Time in which this node was stalled or the peer was busy is left out, and
 * so is the time for which the peer may put off an unawaited frame.
 */
function waitedFor(peer: Peer, sent: UnackedFrame, listened: number): number {
  const waitedMs = peer.waitedMs(breaks.givesUpAfterStall ? sent.at : sent.listened, listened);
  return sent.isAwaited ? waitedMs : waitedMs - JOURNAL_FLUSH_MS;
}
