/**
 * Sends a replica's acknowledgements of REPLICATE frames (`receiver.ts`). The frames of one peer are applied in order,
 * so one sequence number acknowledges all frames so far. It is sent at the end of the tick.
 *
 * A frame that must reach the disk is acknowledged twice: as *taken* once it is applied in memory, and as *stored* once
 * it is on disk. A single acknowledgement after the fsync could deadlock. Every node also coordinates, and its journal
 * may hold a batch back until replicas have accepted the writes in it (`JournalGate.whenDecided`). Two nodes could then
 * each wait for the other's fsync.
 *
 * An *unawaited* frame starts no fsync (`quorum/partners`). It is acknowledged as stored when the journal's timer, or
 * anything else that needs the disk, has stored its batch.
 *
 * An ACK has a u53 sequence number, a u8 status, and a varint count of the operations that differed or were refused.
 * Each of these has its u53 quorum batch, varint number, u8 result, u8 db and string key, and then the state or context
 * that its result announces (`bus/messages`). With the flag `ACK_SKIPS`, a list stands between the status and that count:
 * a varint count, and the u53 sequence number of each frame whose writes the disk could not take.
 */
import { assert } from '../../base/assert.ts';
import { ByteWriter } from '../../base/bytes.ts';
import type { Log } from '../../ports/log.ts';
import type { Store } from '../../store/store.ts';
import { ACK, ACK_REFUSED, ACK_SKIPS, ACK_STORED, ACK_TAKEN } from '../bus/messages.ts';
import type { Peer } from '../bus/peers.ts';

/** The offset of the status byte in an ACK, after the sequence number. */
const ACK_STATUS_AT = 7;

/** The contents of the next ACK to one peer, and the earlier ACKs that wait for an fsync. */
export class PendingAck {
  peer: Peer;
  /** The sequence number of the last frame that was processed. */
  seq = 0;
  /** True if a frame since the last ACK was not applied or not stored, for example because the disk has failed. */
  refused = false;
  /** The sequence numbers of the frames since the last ACK of which no write was applied (`full-replica.ts`). */
  readonly skipped: number[] = [];
  /** The number of differences and refusals to report. `w` holds the encoded reports. */
  reportCount = 0;
  w = new ByteWriter(256);
  /** True if a frame covered by the next ACK has requested an fsync (`durable-writes`). */
  needsSync = false;
  /** True if a reply may wait for the next ACK, which otherwise travels with a later message. */
  isAwaited = false;
  /** True while `syncThenAck` is running for this peer. */
  isSyncing = false;
  /** The encoded acknowledgements that wait for an fsync, oldest first. */
  unsynced: Buffer[] = [];
  /** True if this entry is in `dueAcks`. */
  isListed = false;
  /** True if the link on which the frames arrived has closed. */
  isClosed = false;

  constructor(peer: Peer) {
    this.peer = peer;
  }

  /** True if the coordinator needs the next ACK at once. */
  get isUrgent(): boolean {
    return this.isAwaited || this.needsSync || this.refused || this.reportCount > 0 || this.skipped.length > 0;
  }
}

export class AckSender {
  private readonly store: Store;
  private readonly log: Log;
  private dueAcks: PendingAck[] = [];
  /** The frames that are acknowledged as stored once their journal batch is on disk, oldest first. */
  private acksAwaitingJournal: { batch: number; pending: PendingAck; seq: number }[] = [];
  private readonly ackWriter = ByteWriter.scratch(256);

  constructor(store: Store, log: Log) {
    this.store = store;
    this.log = log;
  }

  /** Schedules the acknowledgement of the peer's frames up to `seq` for the end of this tick. */
  schedule(pending: PendingAck, seq: number, isAwaited: boolean): void {
    pending.seq = seq;
    pending.isAwaited ||= isAwaited;
    if (pending.isListed) return;
    pending.isListed = true;
    this.dueAcks.push(pending);
  }

  /** Discards the pending acknowledgement of a peer whose link has closed. */
  discard(pending: PendingAck): void {
    pending.isClosed = true;
    this.dueAcks = this.dueAcks.filter((other) => other !== pending);
  }

  /** Queues one ACK for each peer whose frames were applied in this tick. */
  onTickEnd(): void {
    if (this.dueAcks.length === 0) return;
    const { journal } = this.store;
    const { dueAcks } = this;
    const mayWait = journal.mayWaitForTimer && !dueAcks.some(({ isUrgent }) => isUrgent);
    const batch = mayWait ? journal.latestBatch : journal.tickEnd();
    this.dueAcks = [];
    const { ackWriter } = this;
    for (const pending of dueAcks) {
      pending.isListed = false;
      // Under `appendfsync always` the journal batch is fsynced anyway, so no separate fsync is needed.
      const syncs = batch === 0 && (pending.needsSync || pending.isSyncing);
      const waits = syncs || batch > 0;
      const { isUrgent } = pending;
      this.writeAck(pending, waits ? ACK_TAKEN : ACK_STORED);
      pending.peer.link?.send(ACK, ackWriter.buf, 0, ackWriter.pos, isUrgent ? 'prompt' : 'riding');
      pending.needsSync = pending.isAwaited = false;
      if (batch > 0) this.ackWhenCommitted(pending, batch);
      if (!syncs) continue;
      this.writeAck(pending, ACK_STORED);
      pending.unsynced.push(Buffer.from(ackWriter.buf.subarray(0, ackWriter.pos)));
      if (!pending.isSyncing) void this.syncThenAck(pending);
    }
  }

  /** Lets the peer's frames so far wait for a journal batch. Consecutive frames of one batch share an ACK. */
  private ackWhenCommitted(pending: PendingAck, batch: number): void {
    const last = this.acksAwaitingJournal.at(-1);
    if (last?.batch === batch && last.pending === pending) last.seq = pending.seq;
    else this.acksAwaitingJournal.push({ batch, pending, seq: pending.seq });
  }

  /** Encodes the peer's next ACK into `ackWriter`, and clears the differences and the refusal that it reports. */
  private writeAck(pending: PendingAck, status: number): void {
    const { ackWriter } = this;
    ackWriter.reset();
    ackWriter.u53(pending.seq);
    const { skipped } = pending;
    ackWriter.u8((pending.refused ? ACK_REFUSED : status) | (skipped.length > 0 ? ACK_SKIPS : 0));
    if (skipped.length > 0) {
      ackWriter.varint(skipped.length);
      for (const seq of skipped.splice(0)) ackWriter.u53(seq);
    }
    ackWriter.varint(pending.reportCount);
    if (pending.reportCount > 0) ackWriter.bytes(pending.w.buf.subarray(0, pending.w.pos));
    pending.w.reset();
    pending.reportCount = 0;
    pending.refused = false;
  }

  /**
   * Fsyncs the journal and then sends the waiting acknowledgements, in order. If the fsync fails, they are sent as
   * refusals, so that the coordinator stops waiting.
   */
  private async syncThenAck(pending: PendingAck): Promise<void> {
    const { journal } = this.store;
    assert(!pending.isSyncing, 'only one loop sends the fsync acknowledgements of a peer, so that they stay in order');
    pending.isSyncing = true;
    while (pending.unsynced.length > 0) {
      const count = pending.unsynced.length;
      let ok = true;
      try {
        await journal.flush();
        await journal.sync(true);
      } catch (error) {
        ok = false;
        this.log.warn(
          { error: String(error) },
          'the fsync of a replicated durable write failed, so this node does not count as a copy. Check the disk of this node',
        );
      }
      const acks = pending.unsynced.splice(0, count);
      if (pending.isClosed) continue;
      for (const bytes of acks) {
        if (!ok) bytes[ACK_STATUS_AT] = ACK_REFUSED;
        pending.peer.link?.send(ACK, bytes, 0, bytes.length);
      }
    }
    pending.isSyncing = false;
  }

  /** Sends the acknowledgements that were waiting for the journal batches up to `upTo`, which are now on disk. */
  onJournalCommitted(upTo: number): void {
    while (this.acksAwaitingJournal.length > 0 && this.acksAwaitingJournal[0].batch <= upTo) {
      const { pending, seq } = this.acksAwaitingJournal.shift()!;
      this.sendStatus(pending, seq, ACK_STORED);
    }
  }

  /**
   * Refuses the frames that the journal has not stored. All replies of their coordinator wait behind them, and the
   * acknowledgement of a later read would cover them.
   */
  onJournalFailure(): void {
    for (const pending of this.dueAcks) pending.refused = true;
    for (const { pending, seq } of this.acksAwaitingJournal.splice(0)) this.sendStatus(pending, seq, ACK_REFUSED);
  }

  private sendStatus(pending: PendingAck, seq: number, status: number): void {
    if (pending.isClosed) return;
    const { ackWriter } = this;
    ackWriter.reset();
    ackWriter.u53(seq);
    ackWriter.u8(status);
    ackWriter.varint(0);
    pending.peer.link?.send(ACK, ackWriter.buf, 0, ackWriter.pos);
  }
}
