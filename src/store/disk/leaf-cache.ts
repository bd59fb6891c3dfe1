/**
 * Loads and unloads single B-tree leaves of large collections, so that a collection can be larger than memory. A leaf
 * that is on disk only is *absent*, and a key with absent leaves is *partial* (`store/keyspace/partial-keys`).
 *
 * A leaf is unloaded only after its row is committed, and an absent leaf can't change. So no checkpoint touches the row
 * of an absent leaf, and a row whose version differs from the leaf's is damaged.
 */
import { tunable } from '../../base/tunable.ts';
import { AbsentLeaves } from '../../crdt/btree/absent-leaves.ts';
import type { Leaf } from '../../crdt/btree/leaf.ts';
import { LEAF_BYTES } from '../../crdt/btree/leaf-buffers.ts';
import { mayBePartial } from '../../crdt/state/needed-leaves.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import type { Engine, EntryRow } from '../../ports/engine.ts';
import { positionOf } from '../../ring/position.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { CHECKPOINTING, indexedBytes, type StoredKey } from '../memory/stored-key.ts';
import { LEAST_LISTED_LEAVES } from './directory.ts';
import { decodeLeaf, ITEMS, isLeafRow, numberOfRow, ORDER, readLeafRow } from './leaf-rows.ts';
import { entryPages } from './pages.ts';

/** The estimated memory in bytes that a leaf takes apart from its items and its first field: its object and node. */
const LEAF_OBJECT_BYTES = 320;
/** If more than one leaf in this many is absent, a whole key is loaded by a range query instead of leaf by leaf. */
const FEW_ABSENT = 8;
/** The most reads of single leaves that one load has in flight. */
const READ_LEAVES = tunable('leaf-reads', 64, 1);

function leavesOf(o: StoredKey): Leaf[] {
  return o.state!.collections()[0].trees.flatMap((tree): Leaf[] => [...tree.leaves()]);
}

function hasLeafRows({ rowChanges }: KeyState): boolean {
  return rowChanges !== null && !rowChanges.cleared;
}

export class LeafCache {
  /** The numbers of leaves that have been loaded and unloaded. */
  loads = 0;
  evictions = 0;
  /** The leaves that waiting commands need (`KeyCache.pin`). They stay in memory. */
  private readonly pinned: Pick<Set<Leaf>, 'has'>;
  /** The reads in flight, each for one leaf or for all absent leaves of a key. Concurrent requests share them. */
  private readonly reads = new Map<Leaf | AbsentLeaves, Promise<void>>();
  /** For each key, the index of the leaf at which the search for unused leaves continues (a CLOCK hand). */
  private readonly hands = new WeakMap<StoredKey, number>();
  private readonly engine: Engine;
  private readonly keys: Keyspace;

  constructor(engine: Engine, keys: Keyspace, pinned: Pick<Set<Leaf>, 'has'>) {
    this.engine = engine;
    this.keys = keys;
    this.pinned = pinned;
  }

  /** Registers a key that was read without its leaves as partial. Call it before the key is put into memory. */
  adopt(o: StoredKey): void {
    this.keys.partialKeys.add(o, o.state!.absent!);
    this.measure(o, o.state!.absent!, leavesOf(o));
  }

  private measure({ state }: StoredKey, absent: AbsentLeaves, leaves: readonly Leaf[]): void {
    let held = leaves.length * LEAF_OBJECT_BYTES;
    for (const { bound, absentFirst: first } of leaves) held += bound.length + (first === bound ? 0 : first.length);
    absent.savedBytes = indexedBytes(state!) - leaves.reduce((sum, leaf) => sum + leaf.buffer.length, held);
    absent.heldPerLeaf = held / leaves.length;
    absent.bytesPerLeaf = absent.savedBytes / absent.count + absent.heldPerLeaf;
  }

  // ------------------------------------------------------------------ reading

  /**
   * Reads absent leaves of a partial key. If one is damaged, `absent.isDamaged` is set in the key's state.
   * @param leaves the leaves to read. The default is all, and the caller must then pin the key so that none is unloaded
   */
  async read(o: StoredKey, leaves?: readonly Leaf[]): Promise<void> {
    const absent = o.state!.absent!;
    if (absent.isDamaged) return;
    if (leaves === undefined) await this.share(absent, () => this.readAll(o, absent));
    else await this.readEach(o, absent, leaves);
    if (this.isCurrent(o, absent)) this.afterRead(o, absent);
  }

  private afterRead(o: StoredKey, absent: AbsentLeaves): void {
    if (absent.count === 0) {
      o.state!.setAbsent(null);
      this.keys.partialKeys.delete(o);
    }
    if (!this.awaitsReplay(o)) this.keys.accounts.updateBytes(o);
  }

  /** Returns true for a key that the replay is reading, and that is in no shard yet (`replay-rows`). */
  private awaitsReplay({ db, slot }: StoredKey): boolean {
    return this.keys.shard(this.keys.databases[db], slot).pendingReplay !== null;
  }

  /** Returns false if the key has been deleted, flushed, unloaded or completely loaded since the read began. */
  private isCurrent(o: StoredKey, absent: AbsentLeaves): boolean {
    const { partialKeys } = this.keys;
    return o.state?.absent === absent && (partialKeys.at(partialKeys.placeOf(o)) === o || this.awaitsReplay(o));
  }

  private share(x: Leaf | AbsentLeaves, begin: () => Promise<void>): Promise<void> {
    return this.reads.getOrInsertComputed(x, () => begin().finally(() => this.reads.delete(x)));
  }

  private async readAll(o: StoredKey, absent: AbsentLeaves): Promise<void> {
    const leaves = leavesOf(o);
    if (absent.count * FEW_ABSENT > leaves.length) {
      const byRow = new Map(leaves.map((leaf) => [leaf.row, leaf]));
      for await (const page of entryPages(this.engine, { db: o.db, pos: positionOf(o.slot, o.key), key: o.key })) {
        if (!this.isCurrent(o, absent)) return;
        for (const row of page) {
          const leaf = isLeafRow(row) ? byRow.get(numberOfRow(row)) : undefined;
          if (leaf?.absentFrom === absent) this.restore(leaf, row);
        }
        this.afterRead(o, absent);
        if (!page.every(isLeafRow)) break;
      }
    }
    await this.readEach(o, absent, leaves);
  }

  private async readEach(o: StoredKey, absent: AbsentLeaves, leaves: readonly Leaf[]): Promise<void> {
    const wanted = leaves.filter((leaf) => leaf.absentFrom === absent);
    for (let at = 0; at < wanted.length && !absent.isDamaged && this.isCurrent(o, absent); at += READ_LEAVES.value) {
      const some = wanted
        .slice(at, at + READ_LEAVES.cap(wanted.length - at))
        .filter((leaf) => leaf.absentFrom === absent);
      await Promise.all(some.map((leaf) => this.share(leaf, () => this.readLeaf(o, absent, leaf))));
    }
  }

  private async readLeaf(o: StoredKey, absent: AbsentLeaves, leaf: Leaf): Promise<void> {
    const { version } = leaf;
    const key = { db: o.db, pos: positionOf(o.slot, o.key), key: o.key };
    const row = await readLeafRow(this.engine, key, { prefix: leaf.isOfOrder ? ORDER : ITEMS, row: leaf.row });
    if (leaf.absentFrom !== absent || leaf.version !== version || !this.isCurrent(o, absent)) return;
    if (row === null || !this.restore(leaf, row)) absent.isDamaged = true;
    else this.afterRead(o, absent);
  }

  /** Fills an absent leaf from a row. Returns false if the row is damaged or belongs to another leaf or version. */
  private restore(leaf: Leaf, row: EntryRow): boolean {
    const read = isLeafRow(row) ? decodeLeaf(row) : null;
    if (read === null || read.row !== leaf.row || read.version !== leaf.version || read.count !== leaf.count)
      return false;
    if (read.firstField() !== leaf.firstField()) return false;
    leaf.absentFrom!.savedBytes -= read.buffer.length;
    leaf.restoreFrom(read);
    this.loads++;
    return true;
  }

  // ------------------------------------------------------------------ unloading

  /** Returns true if the key is a collection whose leaves can be unloaded one by one. */
  hasLeavesToShed({ state }: StoredKey): boolean {
    if (state === null || state.absent !== null) return state !== null;
    return state.bytes >= LEAST_LISTED_LEAVES.value * LEAF_BYTES && mayBePartial(state);
  }

  /**
   * Returns true if a clean key has leaves without rows. That happens when a read has built a sorted set's order by
   * score, or when the key's rows are in an old format.
   */
  hasUnsavedLeaves(o: StoredKey): boolean {
    const state = o.state!;
    return !hasLeafRows(state) || state.collections()[0].order?.leaves().next().value?.row === 0;
  }

  /** Unloads about this many bytes of a key's leaves, unused leaves first. Returns false if all were absent already. */
  shed(o: StoredKey, bytes: number): boolean {
    const state = o.state!;
    if (o.flags & CHECKPOINTING || !hasLeafRows(state)) return true;
    const absent = state.absent ?? new AbsentLeaves();
    const leaves = leavesOf(o);
    if (absent.count === leaves.length) return false;
    const before = absent.count;
    let hand = this.hands.get(o) ?? 0;
    for (let left = bytes, steps = 2 * leaves.length; left > 0 && steps > 0; steps--) {
      const leaf = leaves[(hand = (hand + 1) % leaves.length)];
      if (leaf.absentFrom !== null || leaf.isDirty || leaf.row === 0 || this.pinned.has(leaf)) continue;
      if (leaf.isUsed) leaf.isUsed = false;
      else {
        left -= leaf.buffer.length;
        leaf.unload(absent);
      }
    }
    this.hands.set(o, hand);
    if (absent.count === before) return true;
    this.evictions += absent.count - before;
    // A new version invalidates any sliced computation that began on this collection without pinning it.
    state.collections()[0].version++;
    if (state.absent === null) {
      state.setAbsent(absent);
      this.keys.partialKeys.add(o, absent);
    }
    this.measure(o, absent, leaves);
    this.keys.accounts.updateBytes(o);
    return true;
  }
}
