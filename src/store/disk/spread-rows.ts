/**
 * Collects the entry rows that a checkpoint must write and delete for a *spread* key: a large key whose entries or
 * B-tree leaves have rows of their own.
 *
 * Entries are immutable, and leaves are copied on write. So the rows show the key as it was when they were collected,
 * even if they are written later.
 */
import type { ByteWriter } from '../../base/bytes.ts';
import { sumOf } from '../../base/lists.ts';
import { actorName } from '../../causality/actors.ts';
import type { Leaf, LeafSnapshot } from '../../crdt/btree/leaf.ts';
import { LEAF_BYTES } from '../../crdt/btree/leaf-buffers.ts';
import { type Entry, encodePayload } from '../../crdt/core/entry.ts';
import type { EntryRef } from '../../crdt/core/event.ts';
import type { Items } from '../../crdt/core/items.ts';
import type { LeafRows } from '../../crdt/state/encoding.ts';
import { ENTRY_ROOM, type KeyState, type RowChanges } from '../../crdt/state/state.ts';
import type { RowBatch } from '../../ports/engine.ts';
import { encodePage, NO_CHECKSUM, type Page, updateDirectory } from './directory.ts';
import { DIRECTORY, encodeLeaf, encodeRowName, ITEMS, ORDER, type RowName } from './leaf-rows.ts';

export class SpreadRows {
  /** The number of leaves and the sum of their versions, for the key's own row. Null if the key has no items. */
  readonly leafRows: LeafRows | null = null;
  private readonly state: KeyState;
  /** The changes that were taken from the state, or null if the state had no entry rows. */
  private readonly taken: RowChanges | null;
  private readonly removed: EntryRef[];
  private readonly changedLeaves: Leaf[] = [];
  private readonly obsolete: RowName[] = [];
  private readonly puts: (Entry | LeafSnapshot | Page)[];

  /** Collects the state's changes since its last checkpoint, or the whole state if its rows can't be reused. */
  constructor(s: KeyState) {
    const all = s.rowChanges?.cleared ?? true;
    this.state = s;
    this.taken = s.rowChanges;
    this.removed = s.rowChanges?.removed ?? [];
    this.puts = s.rowChanges?.added.filter((e) => s.find(e.field, e.actor, e.hlc) === e) ?? [...s.nonItemEntries()];
    if (all) {
      s.absent?.miss(null);
      s.directory = null;
    }
    if (s.hasItems) this.leafRows = { count: 0, sum: 0 };
    const trees = s.collections().flatMap((items) => this.collect(items, all));
    const { changed, obsolete } = updateDirectory(s, trees);
    for (const page of changed) this.puts.push(page);
    for (const row of obsolete) this.obsolete.push({ prefix: DIRECTORY, row });
    s.rowChanges = { cleared: false, added: [], removed: [] };
  }

  /** Collects a collection's changed leaves and obsolete rows. Returns the non-empty leaves of each of its trees. */
  private collect(items: Items, all: boolean): Leaf[][] {
    const { state: s, obsolete } = this;
    for (const row of items.obsoleteOrderRows.splice(0)) if (!all) obsolete.push({ prefix: ORDER, row });
    return items.trees.map((tree) => {
      const isOrder = tree !== items.leaves;
      for (const row of tree.obsoleteRows.splice(0)) if (!all) obsolete.push({ prefix: isOrder ? ORDER : ITEMS, row });
      if (tree.absent !== null) tree.dropEmptyLeaves();
      const leaves = [...tree.leaves()].filter((leaf) => leaf.count > 0);
      for (const leaf of leaves) {
        leaf.isOfOrder = isOrder;
        if (all || leaf.row === 0) leaf.row = ++s.lastRow;
        if (all || leaf.isDirty) {
          leaf.version = ++s.lastVersion;
          this.changedLeaves.push(leaf);
          this.puts.push(leaf.snapshotForCheckpoint());
        }
        this.leafRows!.count++;
        this.leafRows!.sum += leaf.version;
      }
      return leaves;
    });
  }

  /** The number of rows to delete or write. */
  get count(): number {
    return this.removed.length + this.obsolete.length + this.puts.length;
  }

  /**
   * Adds the deletion or write number `i` to a batch.
   * @param key the numbers that name the key in the batch: db, ring position, start and length of the key
   */
  encode(i: number, w: ByteWriter, key: readonly number[], batch: RowBatch): void {
    const { removed, obsolete, puts } = this;
    if (i < removed.length + obsolete.length) {
      const name = i < removed.length ? encodeName(w, removed[i]) : encodeRowName(w, obsolete[i - removed.length]);
      batch.entryDeletes.push([...key, ...name]);
      return;
    }
    const x = puts[i - removed.length - obsolete.length];
    const name =
      'field' in x
        ? encodeName(w, x)
        : encodeRowName(w, { prefix: 'firsts' in x ? DIRECTORY : x.isOrder ? ORDER : ITEMS, row: x.row });
    const payload = w.pos;
    if ('field' in x) encodePayload(w, x.data, x.num, x.aux);
    else if ('firsts' in x) encodePage(w, x);
    else encodeLeaf(w, x);
    batch.entryPuts.push([...key, ...name, payload, w.pos - payload]);
  }

  /**
   * Returns the collected changes to the state after a failed transaction. The next checkpoint then writes no more than
   * this one would have, since a disk that has refused the changes has no room for the whole key.
   */
  putBack(): void {
    const { state: s, taken } = this;
    const later = s.rowChanges;
    if (later === null || later.cleared) return;
    if (taken === null || taken.cleared) {
      s.rowChanges = { cleared: true, added: [...s.nonItemEntries()], removed: [] };
      return;
    }
    later.added = taken.added.concat(later.added);
    later.removed = taken.removed.concat(later.removed);
    for (const leaf of this.changedLeaves) leaf.isDirty = true;
    for (const x of this.puts) if ('firsts' in x) s.directory?.set(x.row, NO_CHECKSUM);
    const [items] = s.collections();
    for (const { prefix, row } of this.obsolete) {
      if (prefix === DIRECTORY) (s.directory ??= new Map()).set(row, NO_CHECKSUM);
      else (prefix === ORDER ? items.obsoleteOrderRows : items.leaves.obsoleteRows).push(row);
    }
  }
}

/** Estimates the bytes that a checkpoint writes for a state. Even a short leaf changes a whole page. */
export function unwrittenBytesOf(s: KeyState): number {
  if (s.rowChanges?.cleared ?? true) return s.bytes + s.count * ENTRY_ROOM;
  let bytes = sumOf(s.rowChanges!.added, ({ data }) => data.length + ENTRY_ROOM);
  for (const tree of s.collections().flatMap((items) => items.trees))
    for (const leaf of tree.leaves()) if (leaf.isDirty) bytes += Math.max(leaf.size, LEAF_BYTES);
  return bytes;
}

/** Makes the next checkpoint write everything of a state that is in memory. The rows of unloaded leaves are kept. */
export function distrustRows(s: KeyState): void {
  if (s.absent === null) {
    s.rowChanges = null;
    return;
  }
  s.rowChanges!.added = [...s.nonItemEntries()];
  for (const tree of s.collections()[0].trees)
    for (const leaf of tree.leaves()) leaf.isDirty = leaf.absentFrom === null;
  for (const row of s.directory?.keys() ?? []) s.directory!.set(row, NO_CHECKSUM);
}

function encodeName(w: ByteWriter, e: EntryRef): number[] {
  const field = w.pos;
  w.rawStr(e.field);
  const actor = w.pos;
  w.rawStr(actorName(e.actor));
  return [field, e.field.length, actor, e.hlc];
}
