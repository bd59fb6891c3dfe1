/**
 * Passes the journal records that this node's commands have written to the replicator, each with the replica set of its
 * partition. The same records also go to the feed that replicates to other sites.
 *
 * Invariant: a command is replicated atomically. A node that receives one record of a command receives all of them, and
 * applies all or none. A record for a key that the node does not replicate becomes a stray key there, and is later
 * handed over to the key's home replicas. So a command that has reached one node eventually reaches all its replicas.
 */

import { assert } from '../../base/assert.ts';
import { u32At } from '../../base/bytes.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { Context } from '../../causality/context.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyPlace } from '../../store/keyspace/database.ts';
import type { Store } from '../../store/store.ts';
import type { OtherSites } from '../events/other-sites.ts';
import type { Ring } from '../membership/ring-state.ts';
import { emptyReplicaSet, type QuorumBatch, type ReplicaSet } from '../quorum/quorum-batch.ts';
import type { Replicator } from './replicator.ts';
import { type RequestName, SPREAD, UNSURE } from './reply-cache.ts';
import type { Routes } from './routes.ts';
import type { UncommittedWrites } from './uncommitted.ts';

const NOTHING: readonly KeyPlace[] = [];

interface Deps {
  store: Store;
  log: Log;
  ring: Ring;
  routes: Routes;
  replicator: Replicator;
  uncommitted: UncommittedWrites;
  otherSites: () => OtherSites;
  readGrants: { readonly isBound: boolean };
}

/** How the records of a command are sent. */
export interface WriteOptions {
  /** A replica set to use in place of the route's, for a command with its own quorum. Otherwise null. */
  readonly replicaSet: ReplicaSet | null;
  readonly routes: Routes;
  /** True if a replica with newer state must refuse the records. */
  readonly conditional: boolean;
  /** True if a replica whose disk is full must refuse the records. */
  readonly addsData: boolean;
  /** What every node that accepts the records must apply too (`store/journal/attachments`). */
  readonly attachment?: Buffer | null;
}

/** Where the records or the reads of a command have gone. */
export interface SentOperation {
  /** The operation's number in its quorum batch. */
  n: number;
  /** The replica set of the first key, and the further sets. `moreSets` is null if all keys have the same replicas. */
  replicaSet: ReplicaSet;
  moreSets: readonly ReplicaSet[] | null;
}

export class FanOut {
  private readonly store: Store;
  private readonly deps: Deps;
  private readonly sent: SentOperation = { n: 0, replicaSet: emptyReplicaSet(), moreSets: null };

  constructor(deps: Deps) {
    this.deps = deps;
    this.store = deps.store;
  }

  /**
   * Replicates the records that were written since the last call, as one operation.
   * @param read Keys that the command has read but not written. Replicas that hold them check them for newer state too.
   * @returns Null if there was nothing to send. The result is reused, and is valid until the next call.
   */
  replicate(
    { replicaSet, routes, conditional, addsData, attachment }: WriteOptions,
    request: RequestName | null = null,
    read: readonly KeyPlace[] = NOTHING,
  ): Readonly<SentOperation> | null {
    const { keys } = this.store;
    const outbox = keys.outbox!;
    const count = outbox.count;
    if (count === 0) return null;
    assert(!keys.isLogged(outbox.slots[0]), 'a write to a key group is replicated only by its log');
    assert(
      !this.deps.readGrants.isBound || breaks.writesBeforeRevocation,
      'a node that has granted a read lease does not write',
    );
    const { w } = this.store.journal;
    const { replicator, uncommitted } = this.deps;
    if (this.dropsSealed()) return null;
    const kind = request !== null ? 'forwardedWrite' : conditional ? 'conditionalWrite' : 'write';
    const first = replicaSet ?? routes.of(keys.partitionOf(outbox.slots[0]))[kind];
    const op = replicator.beginOperation(first);
    replicator.quorumBatch().addsData ||= addsData;
    let more: ReplicaSet[] | null = null;
    for (let i = 1; i < count && replicaSet === null; i++) {
      const replicas = routes.of(keys.partitionOf(outbox.slots[i]))[kind];
      if (replicas === first || more?.includes(replicas)) continue;
      (more ??= []).push(replicas);
      replicator.addReplicaSet(replicator.quorumBatch(), replicas);
    }
    if (needsNoPeer(first) || more?.some(needsNoPeer)) this.store.journal.requireStore();
    const carriers = more === null ? null : carriersOf([first, ...more]);
    const name = more === null || request === null ? request : this.asSpread(request);
    for (let i = 0; i < count; i++) {
      const at = outbox.starts[i];
      const end = at + 4 + u32At(w.buf, at);
      const slot = outbox.slots[i];
      const replicas = more === null ? first : routes.of(keys.partitionOf(slot))[kind];
      for (let k = 0; k < replicas.targets.length; k++)
        if (replicas.hintFor[k] !== null) replicas.targets[k].noteKey(slot);
      const named = i === 0 ? name : null;
      replicator.write(
        replicas,
        op,
        w.buf,
        at,
        end,
        outbox.basis(i),
        named,
        conditional,
        conditional && uncommitted.isOpen(slot),
      );
      if (carriers === null) continue;
      const others = carriers.get(replicas)!;
      for (const peer of others.targets) peer.noteKey(slot);
      replicator.write(others, op, w.buf, at, end, outbox.basis(i), named, conditional);
    }
    for (const { db, key, slot } of read) {
      const replicas = routes.of(keys.partitionOf(slot))[kind];
      if ((replicas !== first && !more?.includes(replicas)) || !keys.isKnown(db, key, slot)) continue;
      const context = keys.shard(db, slot).peek(key)?.context() ?? new Context();
      replicator.sendBase(replicas, op, db.index, key, context, uncommitted.isOpen(slot));
    }
    if (attachment) replicator.sendAttachment([first, ...(more ?? [])], op, attachment);
    for (let i = 0; i < count && conditional; i++) uncommitted.noteWrite(outbox.slots[i], replicator.quorumBatch().n);
    // No later write may build on a conditional write that spans replica sets. If the spanning write were dropped, the
    // later write would have to be dropped too.
    for (let i = 0; i < count && conditional && more !== null; i++) uncommitted.markDoubtful(outbox.slots[i]);
    this.feedSites(replicator.openQuorumBatch);
    outbox.clear();
    const { sent } = this;
    sent.n = op;
    sent.replicaSet = first;
    sent.moreSets = more;
    return sent;
  }

  /** Labels the reply of a spread command, because one replica's record does not prove that command. */
  private asSpread(request: RequestName): RequestName {
    const isKept = request.reply.length > 0;
    return { ...request, reply: isKept ? Buffer.concat([Buffer.of(SPREAD), request.reply]) : UNSURE, piggyback: null };
  }

  /** Sends the records that no reply waits for: those written by expiry and undo, and all records of a sole member. */
  flush(): void {
    const outbox = this.store.keys.outbox!;
    const { ring, routes, otherSites } = this.deps;
    if (outbox.count === 0) return;
    if (ring.layout !== null && !ring.isSole(this.store.identity.nodeId)) {
      this.replicate({ replicaSet: null, routes, conditional: false, addsData: false });
      return;
    }
    // No other node of this site needs the records. A node that joins later receives the resulting state.
    if (otherSites().feed !== null && !this.dropsSealed()) this.feedSites(null);
    outbox.clear();
  }

  private feedSites(quorumBatch: QuorumBatch | null): void {
    const { feed } = this.deps.otherSites();
    if (feed === null) return;
    const { count, slots, starts } = this.store.keys.outbox!;
    const { buf } = this.store.journal.w;
    for (let i = 0; i < count; i++)
      feed.add(slots[i], buf, starts[i], starts[i] + 4 + buf.readUInt32LE(starts[i]), quorumBatch);
  }

  /**
   * Drops the pending records and returns true if the journal has sealed their batch, so that their bytes are no longer
   * in its buffer. Other replicas then get the writes through read repair or anti-entropy.
   */
  private dropsSealed(): boolean {
    const { keys, journal } = this.store;
    const outbox = keys.outbox!;
    if (outbox.sealed === journal.sealed) return false;
    this.deps.log.error(
      { records: outbox.count },
      'local writes were not replicated before their journal batch was sealed; anti-entropy will repair the replicas. Please report this as a bug',
    );
    for (let i = 0; i < outbox.count; i++) this.deps.otherSites().onLateWrite(keys.partitionOf(outbox.slots[i]));
    outbox.clear();
    return true;
  }
}

/**
 * Maps each replica set of a command to its *carriers*: the targets that are only in the command's other sets. Carriers
 * receive the set's records so that the command stays atomic, but do not count towards its quorum.
 */
function carriersOf(replicaSets: readonly ReplicaSet[]): Map<ReplicaSet, ReplicaSet> {
  const all = [...new Set(replicaSets.flatMap((replicas) => replicas.targets))];
  const durable = replicaSets.flatMap((replicas) => replicas.durable);
  const othersThan = (own: ReplicaSet): ReplicaSet => {
    const targets = all.filter((peer) => !own.targets.includes(peer));
    return { ...emptyReplicaSet(), targets, hintFor: targets.map(() => null), durable };
  };
  return new Map(replicaSets.map((replicas) => [replicas, othersThan(replicas)]));
}

/** Returns true if a write is acknowledged with this node's copy alone, as under `cluster-w 1`. */
function needsNoPeer({ quotas }: ReplicaSet): boolean {
  return quotas[0].need === 0;
}
