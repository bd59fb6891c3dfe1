/**
 * Maintains one Merkle tree per partition for anti-entropy (Dynamo paper, 4.7). Each key contributes one hash, called
 * its *term*, and a tree's nodes are sums of terms, so a write updates the tree incrementally.
 *
 * A write only flags its key as stale. The term is recomputed shortly afterwards, or when the tree is needed, so many
 * writes to a hot key share one computation. Each key is counted exactly once: by its object or packed record while it
 * is in memory, and otherwise by its row on disk. After a start the trees are built in the background, and a partition
 * takes part in no exchange until its tree is complete. The trees that somebody waits for are built first (`hurry`).
 * A tree with a crowded bucket grows in the background too, and stays in use meanwhile.
 */

import type { Scheduler } from '../../background/scheduler.ts';
import { CATCHING_UP, START_PAGE_ROWS, type Task } from '../../background/task.ts';
import { assert } from '../../base/assert.ts';
import { ByteReader } from '../../base/bytes.ts';
import { RANGE_PAGE_ROWS } from '../../base/limits.ts';
import { tunable } from '../../base/tunable.ts';
import { Entry, hashEntry } from '../../crdt/core/entry.ts';
import { REGISTER, STRING } from '../../crdt/core/kinds.ts';
import { summaryOf } from '../../crdt/state/encoding.ts';
import type { TreeRow } from '../../merkle/diff.ts';
import type { Leaves } from '../../merkle/leaves.ts';
import { leafTerm, MerkleTree, partitionRange } from '../../merkle/tree.ts';
import type { Timer, Timers } from '../../ports/clock.ts';
import type { Engine, KeyRow } from '../../ports/engine.ts';
import type { Log } from '../../ports/log.ts';
import type { KeyMove } from '../../ring/key-move.ts';
import { positionOf, slotOfPosition } from '../../ring/position.ts';
import { isMisplaced } from '../../store/disk/damage.ts';
import { readRange } from '../../store/disk/pages.ts';
import { decodeObject } from '../../store/disk/rows.ts';
import type { Database } from '../../store/keyspace/database.ts';
import { DEAD, LISTED_STALE } from '../../store/memory/packed-records.ts';
import type { Shard } from '../../store/memory/shard.ts';
import { NOT_PACKED } from '../../store/memory/slab.ts';
import { COUNTER, IN_TREE, STALE, StoredKey } from '../../store/memory/stored-key.ts';
import type { WritableKeyspace } from '../../store/write/writable-keyspace.ts';

type RowReader = Pick<Engine, 'keyNames' | 'range'>;
type Summary = ReturnType<typeof summaryOf>;
const NOTHING: Summary = { contextHash: 0, checksum: 0 };

/** The number of changed keys that are rehashed between two chances to yield to clients. */
const STEP_OBJECTS = tunable('merkle-step-keys', 64, 1);
/** The interval at which changed keys are rehashed in the background, in ms. */
const LOOK_MS = 50;
/** A busy node defers rehashing up to this many changed keys, since many will change again before a tree is needed. */
const LAZY_OBJECTS = tunable('merkle-deferred-keys', 1_000_000, 2);
/** Up to this many changed keys are rehashed at once, because deferring so little work or slicing it gains nothing. */
const FEW_OBJECTS = tunable('merkle-few-keys', 128, 1);
/** The number of keys that scans list between two chances to yield to clients. A shard with no more is one step. */
const STEP_ROWS = tunable('merkle-step-rows', 1024, 1);
/** After a growth has failed, no tree grows for this many intervals of `LOOK_MS`. */
const GROWTH_PAUSE_LOOKS = 100;
/** The hashes of a longer row are taken from its header, because decoding and hashing the value would take long. */
const LONG_ROW_BYTES = 64 * 1024;

/** Returns the checksum of a key's live entries, which equals `KeyState.checksum` of the same key. */
export function checksumOf(o: StoredKey): number {
  if (o.state !== null) return o.state.checksum();
  if (o.type !== STRING) return 0;
  if (o.flags & COUNTER) return o.toState().checksum();
  return hashEntry(new Entry(REGISTER, o.actor, o.to, String(o.value), o.deadline));
}

export class MerkleTrees {
  /** Returns the move whose keys no scan lists, because two nodes may have them in different partitions. */
  hiddenMove: () => KeyMove | null = () => null;
  private readonly trees: MerkleTree[] = [];
  /** The partitions whose trees were not built at some moment of the present move of rows. */
  private readonly missedMove = new Set<number>();
  /** For each partition, 1 if its tree has been built completely, and otherwise 0. */
  private readonly built: Uint8Array;
  /**
   * For each partition, 1 if its tree has been cleared while its keys in memory are still flagged `IN_TREE`. Such a tree
   * ignores all changes until its build begins and resets the flags, so that no single step visits all keys.
   */
  private readonly hasOldFlags: Uint8Array;
  /** The unbuilt trees that somebody waits for, each with the fewest trees that one of its waiters needs. */
  private readonly awaited = new Map<number, number>();
  private readonly keys: WritableKeyspace;
  private readonly engine: RowReader;
  private readonly log: Log;
  private readonly timers: Timers;
  private readonly scheduler: Scheduler;
  private readonly task: Task;
  private isRefreshing = false;
  /** The trees that may have a crowded bucket, in the order in which they grow. */
  private readonly crowded = new Set<MerkleTree>();
  private isGrowing = false;
  private looksUntilGrowth = 0;
  /** The number of keys that scans have listed since their last chance to yield. */
  private scannedRows = 0;
  /** The number of callers that are waiting in `refreshAll` or `scan`. */
  private waiters = 0;
  private timer: Timer | null = null;
  private isStopped = false;
  /**
   * The partition whose rows are being read into its tree, or -1. That tree already includes the rows of all databases
   * below `buildingDb`, and the rows of `buildingDb` at positions below `builtTo`.
   */
  private buildingPartition = -1;
  private buildingDb = 0;
  private builtTo = 0;
  /**
   * The positions and terms of the keys that have left memory while the build reads a page of rows. The page may have
   * an outdated row of such a key, or none. A term of 0 means that the key has no state.
   */
  private readonly unloadedDuringRead = new Map<string, { pos: number; term: number }>();
  /** True if all trees are scheduled to be cleared and rebuilt at the end of this turn of the event loop. */
  private startsAnew = false;
  /** Resolves when the last read of a scan that has asked for its turn has ended. */
  private lastRead = Promise.resolve();

  constructor(deps: { keys: WritableKeyspace; engine: RowReader; scheduler: Scheduler; timers: Timers; log: Log }) {
    this.keys = deps.keys;
    this.engine = deps.engine;
    this.timers = deps.timers;
    this.log = deps.log;
    this.scheduler = deps.scheduler;
    this.task = deps.scheduler.tasks.trees;
    const isUrgent = () => this.waiters > 0 || this.awaited.size > 0 || LAZY_OBJECTS.isExceededBy(this.pendingTerms);
    this.task.backlog = () => (isUrgent() ? 1 : CATCHING_UP);
    const q = this.keys.partitions;
    const onCrowded = (tree: MerkleTree) => this.crowded.add(tree);
    for (let p = 0; p < q; p++) this.trees.push(new MerkleTree(p, q, onCrowded));
    this.built = new Uint8Array(q);
    this.hasOldFlags = new Uint8Array(q);
    this.keys.dirtyLists.stale = [];
    this.keys.listener.onLoaded = (o) => this.onLoaded(o);
    this.keys.listener.onUnload = (o) => this.onUnload(o);
    this.keys.listener.onUnloadRecord = (a) => this.onUnloadRecord(a);
    this.keys.wholeDatabases.onFlushed.push((db) => this.onFlush(db));
  }

  start(): void {
    this.timer = this.timers.every(LOOK_MS, () => {
      void this.refreshInBackground();
      if (this.crowded.size > 0 && !this.isGrowing && --this.looksUntilGrowth < 0) void this.growAll();
    });
    void this.build();
  }

  stop(): void {
    this.isStopped = true;
    this.timer?.cancel();
  }

  isReady(p: number): boolean {
    return this.built[p] === 1;
  }

  get readyCount(): number {
    let n = 0;
    for (const b of this.built) n += b;
    return n;
  }

  get areAllReady(): boolean {
    return !this.built.includes(0);
  }

  /**
   * Returns true if the trees of these partitions are ready. Otherwise they are built next, and without rests, so that
   * the caller's wait does not grow with the keys of other partitions. A caller that needs fewer trees comes first.
   */
  hurry(partitions: readonly number[]): boolean {
    const missing = partitions.filter((p) => !this.isReady(p));
    if (missing.length > 0 && this.awaited.size === 0) this.task.endRest();
    for (const p of missing) this.awaited.set(p, Math.min(missing.length, this.awaited.get(p) ?? missing.length));
    return missing.length === 0;
  }

  tree(p: number): MerkleTree {
    return this.trees[p];
  }

  /** Returns a partition's tree, after synchronously rehashing all changed keys so that it reflects every write. */
  currentTree(p: number): MerkleTree {
    this.refresh(Number.MAX_SAFE_INTEGER);
    return this.trees[p];
  }

  // ------------------------------------------------------------------ rehashing changed keys

  /** True if rehashing of changed keys is being deferred because the node is busy with clients. */
  get isPuttingOff(): boolean {
    return this.scheduler.isBusy && this.scheduler.isAsked && FEW_OBJECTS.isExceededBy(this.pendingTerms);
  }

  private async refreshInBackground(): Promise<void> {
    // List newly packed keys now, even while rehashing is deferred. Otherwise the next exchange would list all at once.
    this.keys.packed.listNewRecords();
    if (this.isRefreshing) return;
    this.isRefreshing = true;
    await this.refreshDownTo(this.isPuttingOff ? LAZY_OBJECTS.value : 0);
    this.isRefreshing = false;
  }

  /** Brings all trees up to date. The work runs in time slices but is not throttled, since clients may be waiting. */
  async refreshAll(): Promise<void> {
    if (FEW_OBJECTS.isExceededBy(this.pendingTerms)) {
      this.waiters++;
      this.task.endRest();
      await this.refreshDownTo(FEW_OBJECTS.value);
      this.waiters--;
    }
    this.refresh(Number.MAX_SAFE_INTEGER);
  }

  /**
   * Rehashes changed keys until at most `left` remain. It stops after twice the initial excess, so that it terminates
   * however fast keys are written.
   */
  private async refreshDownTo(left: number): Promise<void> {
    for (
      let n = 2 * (this.pendingTerms - left);
      n > 0 && this.pendingTerms > left && !this.isStopped;
      n -= STEP_OBJECTS.value
    ) {
      if (this.task.mustYield()) await this.task.turn();
      this.refresh(STEP_OBJECTS.cap(this.pendingTerms));
    }
  }

  /** Rehashes up to `limit` changed keys, and updates their trees. */
  refresh(limit: number): void {
    const list = this.keys.dirtyLists.stale;
    if (list === null) return;
    const n = Math.min(limit, list.length);
    for (let i = list.length - n; i < list.length; i++) this.update(list[i]);
    list.length -= n;
    const records = this.keys.dirtyLists.staleRecords;
    const m = Math.min(limit - n, records.length);
    for (let i = records.length - m; i < records.length; i++) {
      const a = records[i];
      if ((this.keys.packed.flags(a) & DEAD) === 0) this.updateRecord(a);
      this.keys.packed.unlist(a, LISTED_STALE);
    }
    records.length -= m;
  }

  /** Rehashes a changed key that is stored as a packed record at address `a`, as `update` does for an object. */
  private updateRecord(a: number): void {
    const { packed } = this.keys;
    const flags = packed.flags(a);
    if ((flags & STALE) === 0) return;
    const slot = packed.slot(a);
    const p = this.keys.partitionOf(slot);
    if (this.hasOldFlags[p] === 1) {
      packed.setFlags(a, flags & ~STALE);
      return;
    }
    const pos = positionOf(slot, packed.key(a));
    const term = leafTerm(packed.db(a), pos, packed.contextHash(a), packed.checksum(a));
    const tree = this.trees[p];
    if (flags & IN_TREE) tree.replace(pos, packed.term(a), term);
    else tree.add(pos, term);
    packed.setTerm(a, term);
    packed.setFlags(a, (flags & ~STALE) | IN_TREE);
  }

  /** The number of changed keys that are waiting to be rehashed. */
  get pendingTerms(): number {
    return (this.keys.dirtyLists.stale?.length ?? 0) + this.keys.dirtyLists.staleRecords.length;
  }

  private update(o: StoredKey): void {
    if ((o.flags & STALE) === 0) return;
    o.flags &= ~STALE;
    const p = this.keys.partitionOf(o.slot);
    if (this.hasOldFlags[p] === 1) return;
    const tree = this.trees[p];
    const pos = positionOf(o.slot, o.key);
    const hash = o.contextHash();
    const term = hash === 0 ? 0 : leafTerm(o.db, pos, hash, checksumOf(o));
    if (o.flags & IN_TREE) {
      if (hash === 0) {
        tree.remove(pos, o.term);
        o.flags &= ~IN_TREE;
      } else tree.replace(pos, o.term, term);
    } else if (hash !== 0) {
      tree.add(pos, term);
      o.flags |= IN_TREE;
    }
    o.term = term;
  }

  /** Handles a key that was loaded from disk. If the tree already counts its row, the object takes over that hash. */
  private onLoaded(o: StoredKey): void {
    const pos = positionOf(o.slot, o.key);
    if (this.hasRow(o.db, o.slot, pos)) {
      const hash = o.contextHash();
      if (hash === 0) return;
      o.term = leafTerm(o.db, pos, hash, checksumOf(o));
      o.flags |= IN_TREE;
    }
  }

  /** Returns true if the tree's build has passed this position, so that a row on disk there is already counted. */
  private hasRow(db: number, slot: number, pos: number): boolean {
    const p = this.keys.partitionOf(slot);
    if (this.built[p] === 1) return true;
    return this.buildingPartition === p && (db < this.buildingDb || (db === this.buildingDb && pos < this.builtTo));
  }

  /**
   * Handles a key's eviction from memory. If the build has passed the key, its hash is brought up to date to match its
   * row. Otherwise the hash is removed, because the build will add the row later.
   */
  private onUnload(o: StoredKey): void {
    const pos = positionOf(o.slot, o.key);
    if (this.hasRow(o.db, o.slot, pos)) {
      // The build skips the rows of keys that are in memory, so it may have passed this key without counting it.
      if ((o.flags & IN_TREE) === 0) o.flags |= STALE;
      this.update(o);
      return;
    }
    const p = this.keys.partitionOf(o.slot);
    if (o.flags & IN_TREE && this.hasOldFlags[p] === 0) this.trees[p].remove(pos, o.term);
    o.flags &= ~(STALE | IN_TREE);
    if (p !== this.buildingPartition || o.db !== this.buildingDb) return;
    const hash = o.contextHash();
    this.unloadedDuringRead.set(o.key, { pos, term: hash === 0 ? 0 : leafTerm(o.db, pos, hash, checksumOf(o)) });
  }

  private onUnloadRecord(a: number): void {
    const { packed } = this.keys;
    const o = packed.toObject(a);
    this.onUnload(o);
    packed.setTerm(a, o.term);
    packed.setFlags(a, (packed.flags(a) & ~(STALE | IN_TREE)) | (o.flags & IN_TREE));
  }

  private onFlush(db: Database): void {
    // Keys that the flush has removed need no rehashing. Evicted keys were already rehashed when they left memory.
    const { stale } = this.keys.dirtyLists;
    if (stale !== null)
      this.keys.dirtyLists.stale = stale.filter((o) => {
        if (o.db !== db.index || this.keys.shard(db, o.slot).objects.get(o.key) === o) return true;
        o.flags &= ~STALE;
        return false;
      });
    // A flush can delete keys in every partition.
    this.rebuild();
  }

  /**
   * Rebuilds trees from the stored keys. This is needed after a flush or a damaged row, because the hashes that would
   * have to be subtracted are unknown.
   * @param partitions the default is all
   */
  rebuild(partitions?: ReadonlySet<number>): void {
    if (partitions?.size === 0) return;
    this.buildingPartition = -1;
    this.builds++;
    if (partitions === undefined) this.built.fill(0);
    else for (const p of partitions) this.built[p] = 0;
    // FLUSHALL calls this once per database, and one rebuild is enough.
    if (this.startsAnew) return;
    this.startsAnew = true;
    this.timers.endOfTick(() => this.startAnew());
  }

  /** Returns a function that moves a row's hash to its new position, once the row is there (`store/regroup`). */
  watchRow(row: KeyRow, to: number): () => void {
    const [{ db, pos }, { contextHash, checksum }] = [row, this.summaryOf(row)];
    return () => {
      for (const at of [pos, to]) {
        const p = this.keys.partitionOf(slotOfPosition(at));
        const term = leafTerm(db, at, contextHash, checksum);
        if (!this.isReady(p)) this.missedMove.add(p);
        if (this.missedMove.has(p) || contextHash === 0) continue;
        if (at === pos) this.trees[p].remove(at, term);
        else this.trees[p].add(at, term);
      }
    };
  }

  /**
   * Handles the end of a move of rows. A tree that was being built meanwhile starts over, because it has skipped rows.
   * @param partitions those that have lost or gained rows
   */
  onRowsMoved(partitions: ReadonlySet<number>): void {
    this.rebuild(new Set([...partitions].filter((p) => this.missedMove.has(p) || !this.isReady(p))));
    this.missedMove.clear();
  }

  private startAnew(): void {
    this.startsAnew = false;
    for (const tree of this.trees) {
      if (this.isReady(tree.partition)) continue;
      tree.clear();
      this.hasOldFlags[tree.partition] = 1;
    }
    void this.build();
  }

  private resetFlags(p: number): void {
    const { packed } = this.keys;
    for (const { shards } of this.keys.databases) {
      if (shards[p].size === 0) continue;
      for (const o of shards[p].objects.values()) o.flags &= ~IN_TREE;
      for (const a of shards[p].records.values()) packed.setFlags(a, packed.flags(a) & ~IN_TREE);
    }
    this.hasOldFlags[p] = 0;
  }

  // ------------------------------------------------------------------ building

  private builds = 0;

  private async build(): Promise<void> {
    const run = ++this.builds;
    try {
      while (!this.areAllReady) {
        if (this.isStopped || run !== this.builds) return;
        await this.buildOne(this.nextToBuild(), run);
        if (this.task.mustYield()) await this.task.turn();
      }
      this.log.debug({ partitions: this.trees.length }, 'the Merkle trees are built');
    } catch (error) {
      if (!this.isStopped)
        this.log.error(
          { error: String(error) },
          'building the Merkle trees failed, so some partitions cannot be repaired: check the disk, and restart this node',
        );
    }
  }

  private nextToBuild(): number {
    let [next, fewest] = [this.built.indexOf(0), Number.POSITIVE_INFINITY];
    for (const [p, needed] of this.awaited) if (needed < fewest) [next, fewest] = [p, needed];
    return next;
  }

  private async buildOne(p: number, run: number): Promise<void> {
    const { first, span } = partitionRange(p, this.trees.length);
    const end = first + span;
    if (this.hasOldFlags[p] === 1) this.resetFlags(p);
    for (const db of this.keys.databases) {
      const shard = db.shards[p];
      if (!shard.complete) await this.buildFromRows(db, p, first, end, run);
      if (run !== this.builds) return;
      if (shard.size === 0) continue;
      [this.buildingPartition, this.buildingDb, this.builtTo] = [p, db.index, end];
      // A walk that yields may skip keys. The last walk does not yield, and finds nearly all keys counted.
      if (STEP_ROWS.isExceededBy(shard.size))
        for (const _ of this.addKeysInMemory(shard)) {
          if (this.task.mustYield()) await this.task.turn();
          if (this.isStopped || run !== this.builds) return;
        }
      for (const _ of this.addKeysInMemory(shard));
    }
    assert(this.built[p] === 0, "a partition's rows are added to its tree once");
    this.buildingPartition = -1;
    this.built[p] = 1;
    if (this.keys.lock.move !== null) this.missedMove.add(p);
    this.awaited.delete(p);
  }

  /** Adds the keys of a shard that its tree does not count yet, and yields after each. */
  private *addKeysInMemory(shard: Shard): Generator<void> {
    for (const o of shard.objects.values()) {
      if (o.flags & IN_TREE) continue;
      o.flags |= STALE;
      yield this.update(o);
    }
    const { packed } = this.keys;
    for (const a of shard.records.values()) {
      const flags = packed.flags(a);
      if (flags & IN_TREE) continue;
      packed.setFlags(a, flags | STALE);
      yield this.updateRecord(a);
    }
  }

  private async buildFromRows(db: Database, p: number, first: number, end: number, run: number): Promise<void> {
    const shard = db.shards[p];
    let from = first;
    this.buildingPartition = p;
    this.buildingDb = db.index;
    this.builtTo = first;
    for (;;) {
      const most = this.task.pieceOf(RANGE_PAGE_ROWS.value, START_PAGE_ROWS);
      this.unloadedDuringRead.clear();
      const { rows, next } = await readRange(this.engine, db.index, from, end, most);
      if (this.isStopped || run !== this.builds) return;
      RANGE_PAGE_ROWS.countIf(next < end);
      for (const [key, { pos, term }] of this.unloadedDuringRead)
        if (pos < next && term !== 0 && !shard.has(key)) this.trees[p].add(pos, term);
      for (const row of rows) {
        if (shard.has(row.key) || this.unloadedDuringRead.has(row.key)) continue;
        const { contextHash, checksum } = this.summaryOf(row);
        if (contextHash !== 0) this.trees[p].add(row.pos, leafTerm(row.db, row.pos, contextHash, checksum));
      }
      this.builtTo = next;
      if (next >= end) return;
      from = next;
    }
  }

  /**
   * Returns the context hash and checksum from which a row's Merkle hash is computed, or zeros if the row is damaged. A
   * large collection keeps its entries in separate rows, which need not be read for this.
   */
  private summaryOf(row: KeyRow): Summary {
    try {
      if (isMisplaced(row, this.keys.groups)) return NOTHING;
      if (row.spread || row.state.length > LONG_ROW_BYTES) return summaryOf(new ByteReader(row.state));
      const o = new StoredKey(row.key, 0, row.db);
      decodeObject(this.keys, o, row.state, null);
      return { contextHash: o.contextHash(), checksum: checksumOf(o) };
    } catch {
      return NOTHING;
    }
  }

  // ------------------------------------------------------------------ growing

  /** Gives more leaves to the crowded buckets of all trees that are built. */
  private async growAll(): Promise<void> {
    this.isGrowing = true;
    for (const tree of this.crowded) {
      if (!this.isReady(tree.partition)) continue;
      this.crowded.delete(tree);
      const leaves = tree.beginGrowth();
      if (leaves === null) continue;
      await this.fill(tree.partition, leaves).catch((error) =>
        this.log.debug({ error: String(error) }, 'the growth of a Merkle tree was interrupted and will be retried'),
      );
      this.crowded.add(tree);
      if (tree.endGrowth()) continue;
      this.looksUntilGrowth = GROWTH_PAUSE_LOOKS;
      break;
    }
    this.isGrowing = false;
  }

  /**
   * Adds the keys of a bucket to its new leaves, each with the term by which the tree counts it. A key that is written
   * and unloaded during the read of its page may be miscounted. The tree then rejects the leaves.
   */
  private async fill(p: number, leaves: Leaves): Promise<void> {
    while (!leaves.isFilled && !this.isStopped && this.isReady(p)) {
      const [from, databases] = [leaves.filledTo, this.databasesWith(p)];
      const pages: TreeRow[][] = [];
      let to = leaves.end;
      for (const db of databases) to = await this.pageEnd(db, p, from, to, () => this.task.turn());
      for (const db of databases) {
        const { rows, next } = db.shards[p].complete ? { rows: [], next: to } : await this.readInTurn(db, from, to);
        pages.push(rows);
        to = next;
      }
      leaves.filledTo = to;
      for (const [i, { shards }] of databases.entries()) {
        for (const { db, pos, key, contextHash, checksum } of pages[i])
          if (contextHash !== 0 && !shards[p].has(key)) leaves.shift(pos, leafTerm(db, pos, contextHash, checksum), 1);
        for (const key of shards[p].inOrder().between(from, to)) this.addToLeaves(shards[p], key, leaves);
      }
      this.scannedRows = STEP_ROWS.value;
    }
  }

  /** Adds a key to the leaves, if it is in memory and the tree counts it. */
  private addToLeaves(shard: Shard, key: string, leaves: Leaves): void {
    const { packed } = this.keys;
    const a = shard.recordOf(key);
    if (a === NOT_PACKED) {
      const o = shard.objects.get(key);
      if (o !== undefined && o.flags & IN_TREE) leaves.shift(positionOf(o.slot, key), o.term, 1);
    } else if (packed.flags(a) & IN_TREE) leaves.shift(positionOf(packed.slot(a), key), packed.term(a), 1);
  }

  // ------------------------------------------------------------------ scanning

  /** Returns the names of a partition's keys in one database, in memory or on disk, including tombstones. */
  async keysOf(db: Database, p: number): Promise<string[]> {
    const shard = db.shards[p];
    if (shard.complete) return [...shard.names()];
    const tree = this.trees[p];
    const names = new Set(await this.engine.keyNames(db.index, tree.first, tree.first + tree.span));
    for (const key of shard.names()) names.add(key);
    return [...names];
  }

  /**
   * Returns the hashes of a partition's keys with `first` <= position < `end`, in all databases, sorted by position.
   */
  async scan(p: number, first: number, end: number): Promise<TreeRow[]> {
    await this.refreshAll();
    const rows: TreeRow[] = [];
    for (const db of this.databasesWith(p))
      for (let from = first; from < end;) {
        const to = await this.pageEnd(db, p, from, end, () => this.urgentTurn());
        const [shard, before] = [db.shards[p], rows.length];
        const { rows: page, next } = shard.complete ? { rows: [], next: to } : await this.readInTurn(db, from, to);
        for (const row of page) if (!shard.has(row.key)) rows.push(row);
        // The keys in memory are listed with their page, because they may be unloaded before the next page is read.
        if (shard.size > 0) for (const name of shard.inPlaces(from, next)) rows.push(this.rowOf(db, shard, name));
        this.scannedRows += 1 + rows.length - before;
        from = next;
      }
    const hidden = this.hiddenMove();
    return rows
      .filter(({ key, contextHash }) => contextHash !== 0 && !hidden?.moves(key))
      .sort((a, b) => a.pos - b.pos);
  }

  /** Returns the databases that may have keys in a partition. */
  private databasesWith(p: number): Database[] {
    return this.keys.databases.filter(({ shards }) => !shards[p].complete || shards[p].size > 0);
  }

  /**
   * Returns the end of the next page of a range, so that the caller can list the page's keys in memory at little cost.
   * @param turn waits for the next time slice
   */
  private async pageEnd(
    db: Database,
    p: number,
    from: number,
    end: number,
    turn: () => Promise<void>,
  ): Promise<number> {
    if (STEP_ROWS.isReachedBy(this.scannedRows)) {
      this.scannedRows = 0;
      if (this.task.mustYield()) await turn();
    }
    while (db.shards[p].sortStep()) if (this.task.mustYield()) await turn();
    const shard = db.shards[p];
    return STEP_ROWS.isExceededBy(shard.size) ? shard.inOrder().endAfter(from, end, STEP_ROWS.value) : end;
  }

  /** Waits for the next time slice without a rest before it, since clients may be waiting for the caller. */
  private async urgentTurn(): Promise<void> {
    this.waiters++;
    this.task.endRest();
    await this.task.turn();
    this.waiters--;
  }

  /**
   * Reads a page of rows, and returns their hashes. Hundreds of scans may run concurrently, so only one of them reads at
   * a time, and none gets to see a value: a waiting function would keep its last one alive.
   */
  private readInTurn(db: Database, from: number, end: number): Promise<{ rows: TreeRow[]; next: number }> {
    const read = async () => {
      const { rows, next } = await readRange(this.engine, db.index, from, end, RANGE_PAGE_ROWS.value);
      return { rows: rows.map((row) => ({ db: db.index, pos: row.pos, key: row.key, ...this.summaryOf(row) })), next };
    };
    const page = this.lastRead.then(read);
    this.lastRead = page.then(
      () => {},
      () => {},
    );
    return page;
  }

  /** Returns the position and hashes of a key in memory. A packed collection stores its checksum, and stays packed. */
  private rowOf(db: Database, shard: Shard, key: string): TreeRow {
    const { packed } = this.keys;
    const a = shard.recordOf(key);
    if (a !== NOT_PACKED && packed.isCollection(a)) {
      const pos = positionOf(packed.slot(a), key);
      return { db: db.index, pos, key, contextHash: packed.contextHash(a), checksum: packed.checksum(a) };
    }
    const o = shard.peek(key)!;
    return { db: db.index, pos: positionOf(o.slot, key), key, contextHash: o.contextHash(), checksum: checksumOf(o) };
  }
}
