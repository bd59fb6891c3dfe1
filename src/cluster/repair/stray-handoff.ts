/**
 * Hands off *stray keys*: keys that this node holds without being one of their replicas, for example because it was a
 * fallback node or because their partition has moved. A stray key is deleted here only when all of its replicas (called
 * its *owners* below) have it on disk.
 *
 * Usually they already do, because a partition is transferred before its former replicas give it up. So each replica is
 * first asked which buckets of the partition's Merkle tree it has on disk exactly as they are here, and then which keys
 * of the other buckets. Only the keys that it still lacks are sent. A response about a key or a bucket stays valid as
 * long as that key or bucket does not change on this node.
 */

import { CATCHING_UP, type Task } from '../../background/task.ts';
import { assert } from '../../base/assert.ts';
import { emptyBitmap, hasBit, setBit } from '../../base/bitmaps.ts';
import { type ByteReader, type ByteWriter, readList } from '../../base/bytes.ts';
import { subtractHash } from '../../base/hash.ts';
import { breaks } from '../../base/planted-bugs.ts';
import { tunable } from '../../base/tunable.ts';
import { leafTerm, TREE_BUCKETS } from '../../merkle/tree.ts';
import type { KeyGroups } from '../../ring/key-groups.ts';
import { positionOf } from '../../ring/position.ts';
import { withHeads } from '../../store/disk/batch-loads.ts';
import type { Database, KeyPlace } from '../../store/keyspace/database.ts';
import { IN_TREE, STALE, type StoredKey } from '../../store/memory/stored-key.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';
import type { Peer } from '../bus/peers.ts';
import { ASK_KEYS_HELD, ASK_PARTS_HELD } from '../bus/rpc-types.ts';
import { CALL_MS, type RepairDeps, type RepairStats } from './deps.ts';
import { checksumOf } from './merkle-trees.ts';

/** The maximum number of stray keys that are handed off in one batch. */
const STRAY_KEYS = tunable('stray-batch-keys', 2000, 1);
/** The maximum number of partitions whose Merkle bucket sums are sent in one request, at about 1.8 KiB each. */
const ASKED_PARTITIONS = tunable('stray-asked-partitions', 64, 1);
/** After a change of the list of key groups, partitions with this many keys in all are handed off concurrently. */
const MOVED_KEYS = tunable('stray-moved-keys', 8000, 1);
/** A key with a longer name is sent without asking whether the replica has it, as a request must fit in one frame. */
const ASKED_KEY_BYTES = tunable('stray-asked-key-bytes', 1024, 2);

/** The handoff state of a partition of which this node holds keys without being a replica. */
interface Stray {
  readonly p: number;
  readonly groups: KeyGroups;
  readonly homes: readonly string[];
  /** The replicas, without one that a step of the colocated set spares. The keys are then sent, but not deleted. */
  readonly owners: readonly Peer[];
  /** True if an owner may still lack a key. */
  isIncomplete?: boolean;
  /** The Merkle bucket sums that were sent to the replicas, minus the hashes of the keys deleted here since. */
  sums: Float64Array;
  /**
   * For each replica in `owners`, one flag per Merkle bucket: 1 if the replica does not have the bucket on disk exactly
   * as it is here. Null if the replica has not responded or its tree is not built yet.
   */
  lacks: (Uint8Array | null)[];
}

const hasAllOwners = ({ owners, homes }: Stray) => owners.length === homes.length;

/** A stray key that some replica may still lack. */
interface UnconfirmedKey {
  readonly place: KeyPlace;
  readonly hash: number;
  readonly term: number;
  /** The replicas that may lack the key. `askKeys` removes those that have it, and the key is sent to the rest. */
  lacking: Peer[];
}

export class StrayHandoff {
  /**
   * The partitions that `hasHandedOver` has not yet found free of stray keys, and the layout's hash and the list
   * of key groups that they are for.
   */
  private unchecked: { layout: number; groups: KeyGroups; partitions: Set<number> } | null = null;
  /** The result of `foreignPartitions`, and the ring's epoch for which it holds. */
  private foreign = { epoch: -1, partitions: [] as number[] };
  /** True while `handAllOver` works on partitions of which one has more keys than a batch. */
  private hasLargePartition = false;
  /**
   * The `epoch` in which `handAllOver` last reached the replicas of all stray keys, or -1 if its last round did not.
   */
  private completeEpoch = -1;
  /** True if the present round of `handAllOver` has left a key behind that a replica may lack. */
  private isIncomplete = false;
  private readonly deps: RepairDeps;
  private readonly keys: WritableKeyspace;
  private readonly task: Task;
  private readonly stats: RepairStats;

  constructor(deps: RepairDeps, stats: RepairStats) {
    this.deps = deps;
    this.keys = deps.store.keys;
    this.task = deps.store.scheduler.tasks.handoff;
    this.task.backlog = () => this.backlog;
    this.stats = stats;
    deps.rpc.onByHand(ASK_PARTS_HELD, (_, r, w) => this.onAskBuckets(r, w));
    deps.rpc.onByHand(ASK_KEYS_HELD, (_, r, w) => this.onAskKeys(r, w));
  }

  private get backlog(): number {
    const { listChanges, ring, peers } = this.deps;
    // Clients wait for the keys that have moved into or out of a key group.
    if (listChanges.isHandingOver) return 1;
    // A node that has left the cluster cannot be stopped until its handoff ends.
    if (!ring.isMember(peers.self)) return 2 * CATCHING_UP;
    // Large partitions that have moved away would otherwise keep their memory and disk for longer than the move took.
    return this.hasLargePartition ? CATCHING_UP : 0;
  }

  /** The number of partitions of which this node holds keys without being one of their replicas. */
  get count(): number {
    return this.foreignPartitions().filter((p) => this.isStray(p) || this.isKept(p)).length;
  }

  /** The partitions of which this node has keys without being one of their present home replicas. */
  get heldPartitions(): number[] {
    const { ring, peers, trees } = this.deps;
    const isHeld = (p: number) => trees.isReady(p) && trees.tree(p).count() > 0 && !ring.homes(p).includes(peers.self);
    return Array.from({ length: ring.partitions }, (_, p) => p).filter(isHeld);
  }

  /**
   * True if the only stray keys are copies that this member has taken for leases. They are never all gone while
   * commands span coordinators, and no replica waits for them: a write to one is replicated like any other.
   */
  get holdsOnlyLeasedCopies(): boolean {
    const { ring, peers } = this.deps;
    if (this.completeEpoch !== this.epoch || !ring.isMember(peers.self) || this.isPaused) return false;
    return !this.foreignPartitions().some((p) => this.isKept(p));
  }

  /** Grows whenever the ring or a peer's health changes, after which this node may have stood in for a replica. */
  private get epoch(): number {
    return this.deps.ring.epoch + this.deps.peers.epoch;
  }

  /** Returns the partitions of which this node is no replica, and is not becoming one. */
  private foreignPartitions(): readonly number[] {
    const { ring, peers } = this.deps;
    if (this.foreign.epoch !== ring.epoch) {
      const all = Array.from({ length: ring.partitions }, (_, p) => p);
      this.foreign = { epoch: ring.epoch, partitions: all.filter((p) => !ring.isHomeOrGaining(p, peers.self)) };
    }
    return this.foreign.partitions;
  }

  private isStray(p: number): boolean {
    return this.deps.trees.isReady(p) && this.deps.trees.tree(p).count() > 0 && this.belongsToOthers(p);
  }

  private belongsToOthers(p: number): boolean {
    return !this.deps.ring.isHomeOrGaining(p, this.deps.peers.self) && !this.isKept(p);
  }

  /**
   * Returns true if this node keeps a partition only because it is still a voter of a key group in it. A voter keeps
   * the data until it learns of a configuration without it, even if the ring has moved the partition.
   */
  private isKept(p: number): boolean {
    return this.deps.groups().keepsKeysOf(p) && !this.deps.ring.isHomeOrGaining(p, this.deps.peers.self);
  }

  /**
   * Returns true if every partition has been free of stray keys at some moment under the current layout. They need not
   * all be free at once, because commands keep creating new ones. During a change of the list, see also `handOver`.
   */
  hasHandedOver(): boolean {
    const { ring, trees, listChanges } = this.deps;
    const { keys } = this;
    if (listChanges.isPlacementInDoubt) return false;
    if (this.unchecked?.layout !== ring.name.hash || this.unchecked.groups !== keys.groups)
      this.unchecked = { layout: ring.name.hash, groups: keys.groups, partitions: new Set(this.foreignPartitions()) };
    const { partitions } = this.unchecked;
    const hasKeys = (p: number) =>
      !trees.isReady(p) || trees.tree(p).count() > 0 || keys.databases.some((db) => db.keysByPartition[p] > 0);
    for (const p of partitions) if (!this.belongsToOthers(p) || !hasKeys(p)) partitions.delete(p);
    return partitions.size === 0;
  }

  /** Hands off the stray keys of every partition that is not moving and whose replicas are all healthy. */
  async handAllOver(): Promise<void> {
    if (this.isPaused) return;
    const { groups } = this.keys;
    const { epoch } = this;
    const list: Stray[] = [];
    const strays = this.foreignPartitions().filter((p) => this.isStray(p));
    for (const p of strays) {
      if (this.deps.ring.isMoving(p)) continue;
      const homes = this.deps.ring.homes(p);
      const owners = homes.map((id) => this.deps.peers.byId.get(id)).filter((x): x is Peer => x?.isHealthy ?? false);
      const { isHandingOver, spared = '' } = this.deps.listChanges;
      const needed = homes.length - Number(isHandingOver && homes.includes(spared));
      if (homes.length === 0 || owners.length < needed) continue;
      list.push({ p, groups, homes, owners, sums: new Float64Array(TREE_BUCKETS), lacks: [] });
    }
    this.isIncomplete =
      list.length < strays.length || !this.foreignPartitions().every((p) => this.deps.trees.isReady(p));
    this.hasLargePartition = list.some(({ p }) => this.deps.trees.tree(p).count() > STRAY_KEYS.value);
    for (let i = 0; i < list.length; i += ASKED_PARTITIONS.value) {
      const some = list.slice(i, i + ASKED_PARTITIONS.cap(list.length - i));
      await this.task.runPiece(() => this.askBuckets(some));
      while (some.length > 0) await Promise.all(some.splice(0, this.sideBySide(some)).map((s) => this.handOver(s)));
    }
    this.hasLargePartition = false;
    const isComplete =
      !this.isIncomplete && list.every((s) => this.isCurrent(s) && !s.lacks.includes(null) && hasAllOwners(s));
    this.completeEpoch = isComplete ? epoch : -1;
  }

  /** True if this node, which is no member, has or awaits a copy of a key, even one that its Merkle trees lack. */
  private get mayHoldKeys(): boolean {
    const { trees, fetcher, isLeasing } = this.deps;
    return trees.pendingTerms > 0 || fetcher.outstanding > 0 || isLeasing() || this.count > 0;
  }

  /**
   * If this node is no member and has taken a copy for a client's command, tells its peers to wait for it. It is also
   * called at the end of each tick, so that the peers learn of the copy together with the command's writes.
   */
  announceIfHolding(): void {
    const { ring, peers, membership, hasAnnouncedKeys } = this.deps;
    if (!ring.isOwner(peers.self) && !hasAnnouncedKeys() && this.mayHoldKeys) membership.announceHolding();
  }

  /** If this node is no member and has no keys any more, even after a crash, tells its peers to stop waiting for it. */
  async announceIfEmpty(): Promise<void> {
    const { trees, membership, hasAnnouncedKeys } = this.deps;
    const isEmpty = () =>
      hasAnnouncedKeys() && this.foreignPartitions().every((p) => trees.isReady(p)) && !this.mayHoldKeys;
    if (!isEmpty()) return;
    await this.syncToDisk();
    if (isEmpty()) membership.announce({ holdsKeys: false });
  }

  /**
   * The number of partitions to hand off concurrently. Under client load, batches are small and each waits for the
   * scheduler and the replicas' disks. A node that has left the cluster compensates by running several at once, and so
   * does a node whose clients wait for keys that have left a key group.
   */
  private sideBySide(list: readonly Stray[]): number {
    const { ring, peers, trees, listChanges } = this.deps;
    let keys = 0;
    const isFull = ({ p }: Stray) => MOVED_KEYS.isReachedBy((keys += trees.tree(p).count()));
    if (listChanges.isHandingOver) return list.findIndex(isFull) + 1 || list.length;
    return ring.isMember(peers.self) ? 1 : Math.floor(STRAY_KEYS.value / this.task.pieceOf(STRAY_KEYS.value));
  }

  /** True while two nodes may each take the other for a key's replica, and would both delete their copies. */
  private get isPaused(): boolean {
    return this.deps.listChanges.isPlacementInDoubt && !breaks.handsOverWhileMoving;
  }

  /** Returns true if the partition still has the replicas that were queried, and its keys here are still stray keys. */
  private isCurrent(s: Stray): boolean {
    if (this.isPaused || s.groups !== this.keys.groups) return false;
    return this.deps.ring.homes(s.p) === s.homes && !this.deps.ring.isMoving(s.p) && this.belongsToOthers(s.p);
  }

  private async handOver(s: Stray): Promise<void> {
    if (s.lacks.some((x) => x === null)) return;
    // A change of the list waits only for its own keys, because transactions may keep borrowing others for ever.
    const { frozen } = this.keys;
    let isAwaited = frozen === null;
    for (const db of this.keys.databases) {
      const keys = await this.deps.trees.keysOf(db, s.p);
      isAwaited ||= keys.some((key) => frozen!.moves(key) || s.groups.at(s.groups.slotOf(key)) !== null);
      for (let i = 0; i < keys.length && this.isCurrent(s);) {
        const some = keys.slice(i, i + this.task.pieceOf(STRAY_KEYS.cap(keys.length - i)));
        i += some.length;
        await this.task.runPiece(() => this.handKeysOver(s, db, some));
      }
    }
    if (!hasAllOwners(s) && !s.isIncomplete) isAwaited = false;
    if (!isAwaited && this.isCurrent(s) && !this.hasHandedOver()) this.unchecked!.partitions.delete(s.p);
  }

  private async handKeysOver(s: Stray, db: Database, keys: readonly string[]): Promise<void> {
    if (!this.isCurrent(s)) return;
    const places = keys.map((key) => this.deps.store.placeOf(db, key));
    for await (const batch of withHeads(this.deps.store, places)) await this.handBatchOver(s, batch);
  }

  private async handBatchOver(s: Stray, places: readonly KeyPlace[]): Promise<void> {
    const rest = this.dropHeld(s, places);
    if (rest.length === 0) return;
    await Promise.all(s.owners.map((peer) => this.askKeys(peer, rest)));
    const sent = rest.map(async (x) => {
      if (await this.deps.stateTransfer.sendToAll(x.lacking, x.place, !breaks.dropsUnsynced)) this.dropIfSame(s, x);
      else this.isIncomplete = s.isIncomplete = true;
    });
    await Promise.all(sent);
  }

  /** Deletes the stray keys whose Merkle buckets all replicas have on disk. Returns the keys still to be confirmed. */
  private dropHeld(s: Stray, places: readonly KeyPlace[]): UnconfirmedKey[] {
    const tree = this.deps.trees.currentTree(s.p);
    const rest: UnconfirmedKey[] = [];
    if (!this.isCurrent(s)) return rest;
    const now = tree.bucketSums();
    const same = now.map((sum, b) => (sum === s.sums[b] ? 1 : 0));
    for (const place of places) {
      const o = this.keys.shard(place.db, place.slot).get(place.key);
      if (o === undefined || o.contextHash() === 0) continue;
      // A later round hands a key off that is not in the tree yet, or on which a pending command holds a lease.
      if ((o.flags & IN_TREE) === 0 || this.deps.holdsLease(place)) {
        s.isIncomplete ||= this.keys.frozen?.moves(place.key) === true;
        continue;
      }
      const b = tree.bucketOf(positionOf(place.slot, place.key));
      const lacking = same[b] === 1 ? s.owners.filter((_, i) => s.lacks[i]![b] === 1) : [...s.owners];
      if (lacking.length === 0) this.drop(s, place, o);
      else rest.push({ place, hash: o.contextHash(), term: o.term, lacking });
    }
    return rest;
  }

  /** Deletes a stray key that all replicas have on disk, unless it has been written or leased here in the meantime. */
  private dropIfSame(s: Stray, { place, hash }: UnconfirmedKey): void {
    if (!this.isCurrent(s) || this.deps.holdsLease(place)) return;
    // Look the key up again, because packing it into a compact record may have replaced its object.
    const o = this.keys.shard(place.db, place.slot).get(place.key);
    if (o !== undefined && o.contextHash() === hash) this.drop(s, place, o);
  }

  private drop(s: Stray, place: KeyPlace, o: StoredKey): void {
    assert(this.keys.partitionOf(place.slot) === s.p, 'only keys of the stray partition are deleted');
    assert(!s.homes.includes(this.deps.peers.self), 'a home replica never deletes a key as a stray');
    if (!hasAllOwners(s)) return;
    const b = this.deps.trees.tree(s.p).bucketOf(positionOf(place.slot, place.key));
    s.sums[b] = subtractHash(s.sums[b], o.term);
    this.forget(place, o);
  }

  /**
   * Deletes a stray key that a lease has just brought from its coordinator, if it is unchanged. No replica is asked,
   * because this node has acknowledged no write of the key. While a replica is down, this node may be its fallback.
   */
  dropBorrowed(place: KeyPlace, hash: number): void {
    const { ring, peers, holdsLease } = this.deps;
    const p = this.keys.partitionOf(place.slot);
    if (this.isPaused || ring.isMoving(p) || !this.belongsToOthers(p) || holdsLease(place)) return;
    if (!ring.homes(p).every((id) => peers.isHealthy(id))) return;
    const o = this.keys.shard(place.db, place.slot).get(place.key);
    if (o !== undefined && o.contextHash() === hash) this.forget(place, o);
  }

  private forget(place: KeyPlace, o: StoredKey): void {
    this.stats.strays++;
    this.keys.remoteEvents.forgetKey(place.db, o);
    // From now on, the key's tombstone may be collected while this node is down.
    this.deps.outdatedFiles().raiseWatermark(0);
  }

  // ------------------------------------------------------------------ requests to the replicas

  /**
   * Asks each replica which Merkle buckets it has on disk exactly as they are here, and records the result in `lacks`.
   */
  private async askBuckets(list: readonly Stray[]): Promise<void> {
    await this.deps.trees.refreshAll();
    for (const s of list) {
      s.sums = this.deps.trees.tree(s.p).bucketSums();
      s.lacks = s.owners.map(() => null);
    }
    const fill = (w: ByteWriter, strays: readonly Stray[]) => {
      w.varint(strays.length);
      for (const s of strays) {
        w.varint(s.p);
        this.deps.trees.tree(s.p).writeSums(w);
      }
      this.stats.bytes += w.pos;
    };
    const ask = async (peer: Peer): Promise<void> => {
      const strays = list.filter((s) => s.owners.includes(peer));
      try {
        const r = await this.deps.rpc.call(peer, ASK_PARTS_HELD, (w) => fill(w, strays), CALL_MS);
        for (const s of strays) if (r.u8() === 1) s.lacks[s.owners.indexOf(peer)] = readBits(r, TREE_BUCKETS);
      } catch {
        // The replica's entry in `lacks` stays null, so the partition is skipped until a later round.
      }
    };
    await Promise.all([...new Set(list.flatMap((s) => s.owners))].map(ask));
  }

  /**
   * Responds to `askBuckets`. For each partition the response has a flag that its tree is built and, if so, one bit per
   * Merkle bucket, set if the bucket differs here. The journal is fsynced before the response is sent.
   */
  private async onAskBuckets(r: ByteReader, w: ByteWriter): Promise<void> {
    await this.deps.trees.refreshAll();
    for (let n = r.varint(); n > 0; n--) {
      const tree = this.deps.trees.tree(r.varint());
      const differ = tree.differingBuckets(r);
      const ready = this.deps.trees.isReady(tree.partition);
      w.u8(ready ? 1 : 0);
      if (ready) writeBits(w, differ);
    }
    await this.syncToDisk();
    this.stats.bytes += w.pos;
  }

  /** Asks a replica which of the keys it lacks, and removes it from `lacking` for each key that it has on disk. */
  private async askKeys(peer: Peer, rest: readonly UnconfirmedKey[]): Promise<void> {
    const list = rest.filter((x) => !ASKED_KEY_BYTES.isExceededBy(x.place.key.length) && x.lacking.includes(peer));
    if (list.length === 0) return;
    const fill = (w: ByteWriter) => {
      w.varint(list.length);
      for (const x of list) {
        w.u8(x.place.db.index);
        w.str(x.place.key);
        w.u53(x.term);
      }
      this.stats.bytes += w.pos;
    };
    try {
      const lacks = readBits(await this.deps.rpc.call(peer, ASK_KEYS_HELD, fill, CALL_MS), list.length);
      list.forEach((x, i) => {
        if (lacks[i] === 0) x.lacking = x.lacking.filter((y) => y !== peer);
      });
    } catch {
      // Without a response, the replica is assumed to lack all these keys, so they are sent to it.
    }
  }

  private async onAskKeys(r: ByteReader, w: ByteWriter): Promise<void> {
    const { store } = this.deps;
    const asked = readList(r, () => ({ ...store.placeOf(this.keys.databases[r.u8()], r.str()), term: r.u53() }));
    const lacks = new Uint8Array(asked.length);
    let i = 0;
    for await (const batch of withHeads(store, asked))
      for (const { db, key, slot, term } of batch) {
        const o = this.keys.shard(db, slot).get(key);
        lacks[i++] = o === undefined || this.termOf(o) !== term ? 1 : 0;
      }
    await this.syncToDisk();
    writeBits(w, lacks);
    this.stats.bytes += w.pos;
  }

  private termOf(o: StoredKey): number {
    if ((o.flags & (IN_TREE | STALE)) === IN_TREE) return o.term;
    const hash = o.contextHash();
    return hash === 0 ? 0 : leafTerm(o.db, positionOf(o.slot, o.key), hash, checksumOf(o));
  }

  /**
   * Fsyncs the journal. Matching hashes describe only memory, and the keys must be on this node's disk before the
   * requesting node deletes its copies.
   */
  private async syncToDisk(): Promise<void> {
    if (breaks.dropsUnsynced) return;
    await this.deps.store.syncJournal();
  }
}

function writeBits(w: ByteWriter, bits: Uint8Array): void {
  const bitmap = emptyBitmap(bits.length);
  for (const [i, bit] of bits.entries()) if (bit === 1) setBit(bitmap, i);
  w.bytes(bitmap);
}

function readBits(r: ByteReader, n: number): Uint8Array {
  const bitmap = r.buf.subarray(r.skip(Math.ceil(n / 8)), r.pos);
  return new Uint8Array(n).map((_, i) => Number(hasBit(bitmap, i)));
}
