/**
 * Tells the `pruner` which items of a large collection's stored leaves are still in the collection. It is a snapshot of
 * the changed leaves, so commands may run while it is used. Unchanged leaves are not needed, and may be on disk only:
 * an item that is stored in an outdated row is either in a changed leaf, or has been removed.
 */
import { addHash } from '../../base/hash.ts';
import { BTree, Cursor } from '../../crdt/btree/btree.ts';
import { Leaf } from '../../crdt/btree/leaf.ts';
import { COLLECTIONS } from '../../crdt/collections/index.ts';
import { ENTRY_CODEC, type Entry, hashEntry } from '../../crdt/core/entry.ts';
import { DOCUMENT } from '../../crdt/core/kinds.ts';
import type { Reduction } from '../../crdt/state/encoding.ts';
import type { KeyState } from '../../crdt/state/state.ts';
import { ITEMS, ORDER, type RowName } from './leaf-rows.ts';

/** Returns the rows whose leaves have changed or are gone, or null if the state has replaced all of its rows. */
export function outdatedRows(state: KeyState): RowName[] | null {
  if (state.rowChanges!.cleared) return null;
  const names: RowName[] = [];
  for (const items of state.collections()) {
    for (const row of items.obsoleteOrderRows) names.push({ prefix: ORDER, row });
    for (const tree of items.trees) {
      const prefix = tree === items.leaves ? ITEMS : ORDER;
      for (const row of tree.obsoleteRows) names.push({ prefix, row });
      for (const leaf of tree.leaves()) if (leaf.isDirty && leaf.row !== 0) names.push({ prefix, row: leaf.row });
    }
  }
  return names;
}

export class Survivors {
  private readonly state: KeyState;
  /** The changed leaves of each tree of items, and of each order by score. Only their fields are looked at. */
  private readonly items: BTree<Entry>[] = [];
  private readonly orders: BTree<Entry>[] = [];
  /** The changed leaves that have a row, each with its snapshot, by row number. */
  private readonly byRow = new Map<number, { leaf: Leaf; copy: Leaf }>();
  /** The kinds of which an item is known to stay in the rows. */
  private readonly keptKinds = new Set<string>();
  private readonly deletedRows = new Set<number>();

  constructor(state: KeyState) {
    this.state = state;
    const { cleared } = state.rowChanges!;
    for (const items of state.collections())
      for (const tree of items.trees) {
        const copies: Leaf[] = [];
        for (const leaf of tree.leaves()) {
          if (leaf.count === 0) continue;
          if (!cleared && !leaf.isDirty) {
            if (tree === items.leaves) this.keptKinds.add(items.kind);
            continue;
          }
          copies.push(leaf.share());
          if (!cleared && leaf.row !== 0) this.byRow.set(leaf.row, { leaf, copy: copies.at(-1)! });
        }
        const snapshot = new BTree(ENTRY_CODEC, new Cursor<Entry>());
        snapshot.adoptLeaves(copies);
        (tree === items.leaves ? this.items : this.orders).push(snapshot);
      }
  }

  /**
   * Returns a stored leaf without its removed items, or the same leaf if it has none, and adds their entries to `gone`.
   * An item stays as it is stored if the collection has any version of it, because the replay may build on that entry.
   */
  filter(stored: Leaf, gone: Reduction): Leaf {
    const trees = stored.isOfOrder ? this.orders : this.items;
    const places: number[] = [];
    for (let i = 0; i < stored.count; i++) {
      const field = stored.field(i);
      const isNeeded = !stored.isOfOrder && this.keepsKeyAlive(field);
      if (isNeeded || trees.some((tree) => tree.seek(field).found)) continue;
      places.push(i);
      if (stored.isOfOrder) continue;
      for (let e: Entry | null = ENTRY_CODEC.read(stored, field); e !== null; e = e.next) {
        gone.entries++;
        gone.bytes += e.field.length + e.data.length + e.aux.length;
        gone.checksum = addHash(gone.checksum, hashEntry(e));
      }
    }
    if (places.length === 0) return stored;
    if (places.length === stored.count) return new Leaf();
    const left = stored.share();
    left.removeAll(places);
    return left;
  }

  /**
   * Returns true for a document's root, and for the first item of a kind that might otherwise vanish from the rows. The
   * stored counts of keys include this key, so its rows must not turn into a tombstone.
   */
  private keepsKeyAlive(field: string): boolean {
    const kind = field.charAt(0);
    if (this.keptKinds.has(kind)) return field === COLLECTIONS[DOCUMENT].root;
    this.keptKinds.add(kind);
    return true;
  }

  /** Records what a committed row now holds. If that is all that its leaf holds, no checkpoint needs to write it. */
  onStored(row: number, left: Leaf): void {
    if (left.count === 0) this.deletedRows.add(row);
    const known = this.byRow.get(row);
    if (known === undefined || !known.leaf.isCopyOf(known.copy) || !hasSameRecords(known.copy, left)) return;
    known.leaf.version = left.version;
    known.leaf.isDirty = false;
  }

  /** Takes the rows that have been deleted off the state's lists of rows to delete. */
  forgetDeletedRows(): void {
    const remains = (row: number) => !this.deletedRows.has(row);
    for (const items of this.state.collections()) {
      items.obsoleteOrderRows = items.obsoleteOrderRows.filter(remains);
      for (const tree of items.trees) tree.obsoleteRows = tree.obsoleteRows.filter(remains);
    }
  }
}

function hasSameRecords(a: Leaf, b: Leaf): boolean {
  if (a.count !== b.count) return false;
  for (let i = 0; i < a.count; i++) {
    a.readRecord(i);
    b.readRecord(i);
    if (a.compareTo(b) !== 0 || !a.hasSameRest(b)) return false;
  }
  return true;
}
