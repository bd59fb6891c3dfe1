/**
 * Sends the *feed*, the asynchronous stream of this node's writes to other sites. When a write is committed in this
 * site, its journal record is sent once to each other site, to the node that coordinates its partition there.
 *
 * No write waits for the feed, and no backlog is kept for a slow or unreachable site. A record that cannot be sent is
 * dropped, and its partition gets a dirty flag, so that anti-entropy delivers the write later (`resync.ts`).
 */
import { assert } from '../base/assert.ts';
import { ByteReader, ByteWriter } from '../base/bytes.ts';
import { breaks } from '../base/planted-bugs.ts';
import { Pool, spoilBytes } from '../base/pool.ts';
import { tunable } from '../base/tunable.ts';
import { PART_BYTES } from '../cluster/bus/fragments.ts';
import type { QuorumBatch } from '../cluster/events/other-sites.ts';
import type { Timer } from '../ports/clock.ts';
import type { SiteDeps } from './deps.ts';
import { FEED } from './messages.ts';
import { ALWAYS, type RemoteNode, type RemoteSite } from './remote-site.ts';

/** Records are collected for this long before they are sent, in ms. */
export const GATHER_MS = 2;
/** The flow-control window. Records for a remote node are dropped while more bytes than this are unacknowledged. */
export const WINDOW_BYTES = tunable('site-window-bytes', 4 * 1024 * 1024, 256);
/** A frame is sent once it has this many bytes. A larger record is left to `resync.ts`, which works in slices. */
const FRAME_BYTES = PART_BYTES / 2;
const SPARE_WRITERS = tunable('site-spare-buffers', 64, 1);

/**
 * The records that wait for one quorum batch (the replica acknowledgements of one tick). In `w`, each record is
 * preceded by its slot and by the slot's count of rollbacks at the time of the write.
 */
interface Batch {
  readonly quorumBatch: QuorumBatch | null;
  readonly since: number;
  readonly w: ByteWriter;
}

export class FeedSender {
  readonly stats = { sent: 0, dropped: 0 };
  private readonly deps: SiteDeps;
  private readonly sites: ReadonlyMap<string, RemoteSite>;
  private readonly batches: Batch[] = [];
  private readonly spare = new Pool<ByteWriter>(SPARE_WRITERS, (w) => spoilBytes(w.buf));
  private readonly filled = new Set<RemoteNode>();
  private timer: Timer | null = null;

  constructor(deps: SiteDeps, sites: ReadonlyMap<string, RemoteSite>) {
    this.deps = deps;
    this.sites = sites;
  }

  /**
   * Queues the record buf[start, end), which this node has written, for all other sites.
   * @param quorumBatch the batch whose completion commits the write; null if the write is already committed
   */
  add(slot: number, buf: Buffer, start: number, end: number, quorumBatch: QuorumBatch | null): void {
    if (this.sites.size === 0) return;
    const { store, clock } = this.deps;
    if (end - start > FRAME_BYTES) {
      const since = clock.monotonic();
      for (const site of this.sites.values()) this.drop(site, store.keys.partitionOf(slot), since);
      return;
    }
    let last = this.batches[this.batches.length - 1];
    if (last?.quorumBatch !== quorumBatch) {
      last = { quorumBatch, since: clock.monotonic(), w: this.spare.take() ?? new ByteWriter(1024) };
      this.batches.push(last);
      this.flushSoon();
    }
    last.w.varint(slot);
    last.w.varint(store.keys.undoCounts[slot]);
    last.w.copy(buf, start, end);
  }

  /** Returns when the oldest record that is queued or in flight to the site was written, in monotonic ms. */
  inFlightSince(site: RemoteSite): number {
    let since = this.batches[0]?.since ?? ALWAYS;
    for (const { unacked } of site.nodes) since = Math.min(since, unacked[0]?.since ?? ALWAYS);
    return since;
  }

  onTaken(node: RemoteNode, frames: number): void {
    for (const { bytes } of node.unacked.splice(0, frames)) node.unackedBytes -= bytes;
    assert(node.unacked.length > 0 === node.unackedBytes > 0, 'the bytes in flight are those of the frames in flight');
  }

  /** Sends the committed writes and stops. A resync delivers the other writes after the next start. */
  stop(): void {
    this.timer?.cancel();
    this.flush();
    this.timer?.cancel();
  }

  private flushSoon(): void {
    this.timer ??= this.deps.timers.after(GATHER_MS, () => this.flush());
  }

  private flush(): void {
    this.timer = null;
    const { batches, spare } = this;
    while (batches.length > 0 && (batches[0].quorumBatch?.isDone !== false || breaks.feedsUndecided)) {
      const batch = batches.shift()!;
      this.distribute(batch);
      batch.w.reset();
      if (batch.w.buf.length <= PART_BYTES) spare.recycle(batch.w);
    }
    for (const node of this.filled) this.send(node);
    if (batches.length > 0) this.flushSoon();
  }

  private distribute({ w, since }: Batch): void {
    const { store, cluster } = this.deps;
    const { keys } = store;
    const r = new ByteReader(w.buf, 0, w.pos);
    while (!r.done) {
      const slot = r.varint();
      // A write that was rolled back, or still may be, must never leave its site.
      const isCommitted = r.varint() === keys.undoCounts[slot] && !cluster.uncommitted.isSettling(slot);
      const start = r.pos;
      r.skip(r.u32());
      const p = keys.partitionOf(slot);
      for (const site of this.sites.values()) {
        const node = breaks.feedsReplica ? anotherThan(site.coordinators[p], site) : site.coordinators[p];
        if (!isCommitted || node === null || WINDOW_BYTES.isExceededBy(node.unackedBytes)) {
          this.drop(site, p, since);
          continue;
        }
        this.stats.sent++;
        if (node.frame.pos === 0) {
          node.frameSince = since;
          this.filled.add(node);
        }
        node.frame.copy(w.buf, start, r.pos);
        if (node.frame.pos >= FRAME_BYTES) this.send(node);
      }
    }
  }

  private drop(site: RemoteSite, p: number, since: number): void {
    this.stats.dropped++;
    site.markDirty(p, since);
  }

  private send(node: RemoteNode): void {
    const { frame, link } = node;
    const wasFilled = this.filled.delete(node);
    assert(wasFilled && frame.pos > 0, 'a frame is sent once, and has a record');
    node.unacked.push({ since: node.frameSince, bytes: frame.pos });
    node.unackedBytes += frame.pos;
    // Closing the link sets the dirty flags for the records that were in flight.
    if (!link.send(FEED, frame.buf, 0, frame.pos)) link.destroy();
    frame.reset();
  }
}

function anotherThan(node: RemoteNode | null, site: RemoteSite): RemoteNode | null {
  return [...site.nodes].find((x) => x !== node) ?? node;
}
