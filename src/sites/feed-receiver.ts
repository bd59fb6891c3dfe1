/**
 * Receives the *feed*, the asynchronous stream of writes from other sites. A partition's coordinator applies each
 * record and replicates it like an unconditional write of its own. Thus no replica is ahead of its coordinator, and a
 * remote write never causes a replica to reject a local conditional write. Records are not forwarded to a third site.
 *
 * A frame of records is acknowledged when the replicas have it and it is in this node's journal.
 */

import { TruncatedError } from '../base/bytes.ts';
import { breaks } from '../base/planted-bugs.ts';
import { tunable } from '../base/tunable.ts';
import { sendMessage } from '../cluster/bus/messages.ts';
import type { QuorumBatch } from '../cluster/quorum/quorum-batch.ts';
import type { Timer } from '../ports/clock.ts';
import { firstBatch } from '../store/disk/batch-loads.ts';
import { CompactRecord } from '../store/journal/records.ts';
import { type KeyPlace, NO_LEAVES } from '../store/keyspace/database.ts';
import { applyRecord, keyOfRecord, leavesOfRecord } from '../store/write/replica-check.ts';
import { messageOf, type SiteDeps } from './deps.ts';
import { GATHER_MS } from './feed-sender.ts';
import { FEED_TAKEN } from './messages.ts';
import type { RemoteNode } from './remote-site.ts';

/** The interval at which a frame is retried while the disk is overloaded or refuses writes, in ms. */
const RETRY_MS = 50;
/** This many bytes of a frame are applied before the receiver checks whether it must yield to other work. */
const STEP_BYTES = tunable('site-feed-step-bytes', 4096, 16);
/** When a record needs its key from disk, the keys of this many records are considered for the same read. */
const READ_AHEAD = tunable('site-feed-read-ahead-records', 512, 1);

export class FeedReceiver {
  readonly stats = { taken: 0 };
  private readonly deps: SiteDeps;
  /** Applied frames that are not acknowledged yet, each with the quorum batch and journal batch that it waits for. */
  private readonly applied: { node: RemoteNode; quorumBatch: QuorumBatch | null; batch: number }[] = [];
  private readonly record = new CompactRecord();
  private timer: Timer | null = null;

  constructor(deps: SiteDeps) {
    this.deps = deps;
    // The feed always reports a full backlog to the scheduler. If this node falls behind, the other site drops records,
    // and the resulting resync costs more than applying them.
    deps.store.scheduler.tasks.feed.backlog = () => 1;
  }

  onFeed(node: RemoteNode, frame: Buffer): void {
    if (node.inbox.push(frame) === 1) this.resume(node, 0);
  }

  stop(): void {
    this.timer?.cancel();
  }

  /** Applies the queued frames of a node, starting at byte offset `from` of the first frame. */
  private resume(node: RemoteNode, from: number): void {
    const { store, cluster, server } = this.deps;
    try {
      for (let at = from; node.inbox.length > 0; at = 0) {
        if (!this.applyFrame(node, node.inbox[0], at)) break;
        node.inbox.shift();
        this.applied.push({
          node,
          quorumBatch: cluster.replicator.latestQuorumBatch,
          batch: store.journal.latestBatch,
        });
        this.acknowledgeSoon();
      }
    } catch (error) {
      this.fail(node, error);
    }
    server.wake();
  }

  /** Applies a frame from byte offset `from`. Returns false if it has to pause; it then calls `resume` later. */
  private applyFrame(node: RemoteNode, buf: Buffer, from: number): boolean {
    const { store, cluster, timers } = this.deps;
    const { keys, keyCache, journal } = store;
    const { record } = this;
    let at = from;
    const again = () => this.resume(node, at);
    if (journal.failure !== null || store.isOverloaded()) {
      timers.after(RETRY_MS, again);
      return false;
    }
    if (!cluster.readGrants.admitsWrite()) {
      void cluster.readGrants.whenEnded().then(again);
      return false;
    }
    const task = store.scheduler.tasks.feed;
    for (; at < buf.length; at = record.end) {
      if (STEP_BYTES.isExceededBy(at - from) && task.mustYield()) {
        void task.turn().then(again);
        return false;
      }
      if (!keyCache.isAllResident && !keys.isAtHand(this.needsOf(buf, at))) {
        this.loadFrom(buf, at).then(again, (error) => this.fail(node, error));
        return false;
      }
      record.skim(buf, at, buf.length);
      const { keyStart, keyEnd, end } = record;
      const db = keys.databases[record.db];
      if (db === undefined) throw new TruncatedError();
      const slot = keys.groups.slotOfBytes(buf, keyStart, keyEnd);
      // Wait while the key is leased. Otherwise the replicas would reject the lease holder's conditional write.
      if (!cluster.locks.isFree(slot) && cluster.locks.isHeld(keyOfRecord(keys, buf, at))) {
        cluster.locks.wait(keyOfRecord(keys, buf, at), again);
        return false;
      }
      const before = keys.contextHashOf(db, buf, keyStart, keyEnd, slot, false);
      if (keys.partialKeys.isEmpty) applyRecord(keys, buf, at, end, before, false);
      else this.applyByLeaves(buf, at, end, before);
      this.stats.taken++;
      if (cluster.status.isAlone || breaks.keepsFeedToItself) continue;
      const { write } = cluster.routes.of(keys.partitionOf(slot));
      cluster.replicator.write(write, cluster.replicator.beginOperation(write), buf, at, end, before);
    }
    return true;
  }

  private applyByLeaves(buf: Buffer, at: number, end: number, before: number): void {
    const { keys } = this.deps.store;
    keys.scope.withLeavesAtHand(() => applyRecord(keys, buf, at, end, before, false));
  }

  /** Returns the key of the record at `at`, with the leaves that the record needs as far as they are known. */
  private needsOf(buf: Buffer, at: number): KeyPlace {
    const { keys } = this.deps.store;
    const place = keyOfRecord(keys, buf, at);
    const partial = keys.partialKeys.at(place);
    return { ...place, leaves: partial === null ? NO_LEAVES : leavesOfRecord(partial, buf, at) };
  }

  /** Loads what the record at `from` needs, and what the following records need as far as it fits into a batch. */
  private async loadFrom(buf: Buffer, from: number): Promise<void> {
    const { store } = this.deps;
    const places: KeyPlace[] = [];
    for (let at = from; at < buf.length && !READ_AHEAD.isReachedBy(places.length); at += 4 + buf.readUInt32LE(at))
      places.push(this.needsOf(buf, at));
    const cold = places.filter((place) => !store.keys.isAtHand(place));
    await store.keyCache.loadForUse(await firstBatch(store, cold), true);
  }

  /** Logs the error and closes the link. The other site then resyncs, which recovers the unacknowledged writes. */
  private fail(node: RemoteNode, error: unknown): void {
    const fields = { address: node.link.address, error: messageOf(error) };
    this.deps.log.error(
      fields,
      'writes from another site could not be applied. The link is closed, and the sites resync when it is reopened',
    );
    node.link.destroy();
  }

  private acknowledgeSoon(): void {
    this.timer ??= this.deps.timers.after(GATHER_MS, () => this.acknowledge());
  }

  private acknowledge(): void {
    this.timer = null;
    const { applied } = this;
    const { committed } = this.deps.store.journal;
    const counts = new Map<RemoteNode, number>();
    while (applied.length > 0 && applied[0].quorumBatch?.isDone !== false && applied[0].batch <= committed) {
      const { node } = applied.shift()!;
      counts.set(node, (counts.get(node) ?? 0) + 1);
    }
    for (const [{ link }, frames] of counts) if (!sendMessage(link, FEED_TAKEN, frames)) link.destroy();
    if (applied.length > 0) this.acknowledgeSoon();
  }
}
