/**
 * A counted B+ tree that holds the items of a collection. Each record has a *field* (its key in the tree), and records
 * are sorted by the bytes of their fields. Every node counts the records below it, so finding a record, its rank, or
 * the record at a rank takes O(log n). Leaves store records as bytes (`crdt/btree/leaf`), so decoding a record creates
 * a new object.
 *
 * Full nodes are split and empty nodes are removed; sparse nodes are never merged. `crdt/btree/node` has the nodes.
 *
 * A leaf may be *absent*, which means that its bytes are on disk only (`absent-leaves`). In a tree that may have such
 * leaves, an emptied leaf stays until `dropEmptyLeaves`. Removing the leaf would pass its range to a neighbour, which
 * may be absent, and a write that has found all its leaves in memory must not need another leaf halfway through.
 */
import { ByteWriter, textOf } from '../../base/bytes.ts';
import { AHEAD_ITEMS } from '../../base/limits.ts';
import type { Texts } from '../../base/sorting.ts';
import { atOnce, type Work } from '../../base/time-slices.ts';
import type { AbsentLeaves } from './absent-leaves.ts';
import { Leaf, lengthBytes, longLength } from './leaf.ts';
import {
  childFor,
  countOf,
  HEAD_SCALE,
  insertChild,
  leavesOf,
  Node,
  removeChild,
  sortPrefixAt,
  sortPrefixOf,
  walkBackwards,
  walkForwards,
} from './node.ts';

/** Defines how a tree sorts, encodes and decodes records of type `T`. */
export interface Codec<T> {
  /** Returns the record's field, which is the key that the tree finds and sorts the record by. */
  fieldOf(x: T): string;
  /** Encodes all of the record except its field. */
  write(w: ByteWriter, x: T): void;
  /**
   * Decodes the record that `leaf.readRecord` has located. The part after the field is at [`restAt`, `restEnd`).
   * @param field the record's field if the caller knows it; null to decode it from [`fieldAt`, `fieldEnd`)
   */
  read(leaf: Leaf, field: string | null): T;
}

/** The maximum number of children of an inner node. */
const MAX_CHILDREN = 128;
/**
 * The estimated memory in bytes that a leaf takes apart from its buffer's content: its objects, node and first field.
 */
const LEAF_OVERHEAD_BYTES = 600;

/**
 * Caches the position of the last lookup in a tree. Many trees share one cursor to save memory, since most collections
 * are small.
 */
export class Cursor<T> {
  /** The tree that the position refers to; null if the position is no longer valid. */
  owner: BTree<T> | null = null;
  /** The field that was looked up last, if it was passed as a string; otherwise null. */
  field: string | null = null;
  /** The nodes from the root to the leaf. `childIndexes` holds the index of each of these nodes in its parent. */
  readonly path: Node[] = [];
  readonly childIndexes: number[] = [];
  /** The index of the leaf in `path`. Later elements of `path` are left over from earlier lookups. */
  depth = 0;
  /** The index of the record in its leaf or, if the field was not found, the index at which to insert it. */
  index = 0;
  found = false;
  /** The decoded record at the cursor, cached on first use; otherwise null. */
  record: T | null = null;
}

const soughtField = ByteWriter.scratch();
const rest = ByteWriter.scratch();
const whole = ByteWriter.scratch();

export class BTree<T> {
  private root: Node;
  private readonly codec: Codec<T>;
  private readonly cursor: Cursor<T>;
  /** The numbers of the disk rows whose leaves have been removed from the tree. The store must delete these rows. */
  obsoleteRows: number[] = [];
  /** Tracks the collection's leaves that are on disk only; null if all leaves are known to be in memory. */
  absent: AbsentLeaves | null = null;
  /** The memory in bytes of all leaves, if there are several. Loading or unloading a leaf does not update it. */
  private leafBytes = 0;
  /** The number of leaves and the total length of their lower bounds. Both are valid if there are several leaves. */
  private leafCount = 0;
  private boundLengths = 0;

  /** @param cursor caches the last lookup. Trees that are read in alternation should use different cursors. */
  constructor(codec: Codec<T>, cursor: Cursor<T>, leaf = new Leaf()) {
    this.codec = codec;
    this.cursor = cursor;
    this.root = new Node('', leaf);
  }

  get size(): number {
    return this.root.count;
  }

  /**
   * The memory in bytes of the leaves, including their unused room, but without the overhead of the first leaf. It is
   * valid unless leaves are absent.
   */
  get memoryBytes(): number {
    return this.root.leaf === null ? this.leafBytes - LEAF_OVERHEAD_BYTES : this.root.leaf.buffer.length;
  }

  /** The bytes of the fields that separate the leaves. These stay in memory even if all leaves are absent. */
  get boundBytes(): number {
    return this.root.leaf === null ? this.boundLengths : 0;
  }

  /** The average length of the fields that separate the leaves. */
  get bytesPerBound(): number {
    return this.root.leaf === null ? this.boundLengths / this.leafCount : 0;
  }

  /** Computes `memoryBytes` and `boundBytes` anew, after leaves have been changed from outside the tree. */
  measureLeaves(): void {
    this.leafBytes = this.leafCount = this.boundLengths = 0;
    for (const leaf of this.leaves()) this.countLeaf(leaf, 1);
  }

  private countLeaf(leaf: Leaf, sign: 1 | -1): void {
    this.leafBytes += sign * (LEAF_OVERHEAD_BYTES + leaf.buffer.length);
    this.leafCount += sign;
    this.boundLengths += sign * leaf.bound.length;
  }

  /** Returns the root leaf if the whole tree is a single leaf, and null otherwise. */
  get onlyLeaf(): Leaf | null {
    return this.root.leaf;
  }

  /** Moves the cursor to a field, or to its insertion point. Seeking the same field again skips the search. */
  seek(field: string): Cursor<T> {
    const { cursor } = this;
    if (cursor.owner === this && cursor.field === field) return cursor;
    soughtField.clear();
    soughtField.rawStr(field);
    this.find(soughtField.buf, 0, soughtField.pos);
    cursor.field = field;
    return cursor;
  }

  /**
   * Moves the cursor to the field buf[start, end), or to its insertion point. Returns the leaf, positioned on the
   * record, or null if the field does not exist.
   */
  find(buf: Buffer, start: number, end: number): Leaf | null {
    const { cursor } = this;
    // Clear the cached record before searching, because the search throws if it reaches a leaf that is on disk.
    cursor.record = cursor.field = null;
    const index =
      (cursor.owner === this ? placeNearCursor(cursor, buf, start, end) : null) ?? this.descend(buf, start, end);
    cursor.found = index < 0;
    cursor.index = index < 0 ? ~index : index;
    return this.leafAtCursor();
  }

  /** Searches from the root and records the path in the cursor. Returns the result of `Leaf.find` in the leaf. */
  private descend(buf: Buffer, start: number, end: number): number {
    const { cursor } = this;
    const { path, childIndexes } = cursor;
    let node = (path[0] = this.root);
    let depth = 0;
    const key = node.leaf === null ? sortPrefixAt(buf, start, end) : 0;
    let low = 0;
    let high = 0;
    while (node.leaf === null) {
      const { keys, children } = node;
      const i = childFor(node, key, buf, start, end);
      if (i > 0) low = (keys[i] / HEAD_SCALE) | 0;
      if (i + 1 < keys.length) high = (keys[i + 1] / HEAD_SCALE) | 0;
      childIndexes[++depth] = i;
      node = path[depth] = children[i];
    }
    cursor.depth = depth;
    cursor.owner = this;
    return node.leaf.find(buf, start, end, low, low === 0 ? 0 : high);
  }

  /** Returns the leaf whose range covers a field. The leaf's bytes are not accessed, so they may be on disk only. */
  leafFor(field: string): Leaf {
    const buf = Buffer.from(field, 'latin1');
    const key = sortPrefixAt(buf, 0, buf.length);
    let node = this.root;
    while (node.leaf === null) node = node.children[childFor(node, key, buf, 0, buf.length)];
    return node.leaf;
  }

  /** Returns the leaf whose range covers the field of record `x`, without accessing the leaf's bytes. */
  leafOf(x: T): Leaf {
    return this.leafFor(this.codec.fieldOf(x));
  }

  /** Returns the cursor's leaf, positioned on the cursor's record; null if the last lookup found no record. */
  leafAtCursor(): Leaf | null {
    const { found, path, depth, index } = this.cursor;
    if (!found) return null;
    const leaf = path[depth].leaf!;
    leaf.readRecord(index);
    return leaf;
  }

  /** Returns the decoded record at the cursor; null if the last lookup found no record. */
  current(): T | null {
    const { cursor } = this;
    if (cursor.found) cursor.record ??= this.codec.read(this.leafAtCursor()!, cursor.field);
    return cursor.record;
  }

  get(field: string): T | null {
    this.seek(field);
    return this.current();
  }

  /** Returns the leaf that contains a field, positioned on its record; null if the field does not exist. */
  leafWith(field: string): Leaf | null {
    this.seek(field);
    return this.leafAtCursor();
  }

  /** Adds a record, or replaces the one with the same field. */
  put(x: T): void {
    const { codec } = this;
    const field = codec.fieldOf(x);
    rest.reset();
    codec.write(rest, x);
    whole.reset();
    whole.str(field);
    whole.varint(rest.pos);
    whole.copy(rest.buf, 0, rest.pos);
    rest.clear();
    const cursor = this.seek(field);
    this.write(whole);
    whole.clear();
    cursor.record = x;
  }

  /**
   * Adds or replaces a record that is already encoded (see `crdt/btree/leaf`). The cursor must be at the record's
   * field, and stays there.
   */
  write(record: ByteWriter): void {
    const { cursor } = this;
    const { path } = cursor;
    const leaf = path[cursor.depth].leaf!;
    cursor.record = null;
    if (cursor.found) {
      const before = leaf.buffer.length;
      leaf.replace(cursor.index, record);
      this.leafBytes += leaf.buffer.length - before;
      if (leaf.isTooLarge) this.split(record.buf);
      return;
    }
    if (leaf.isFullFor(record.pos)) this.split(record.buf);
    const target = path[cursor.depth].leaf!;
    const before = target.buffer.length;
    target.insert(cursor.index, record);
    this.leafBytes += target.buffer.length - before;
    for (let d = cursor.depth; d >= 0; d--) path[d].count++;
    cursor.found = true;
  }

  /** Splits the cursor's leaf to make room for `record`, and then any ancestors that overflow. */
  private split(record: Buffer): void {
    const { cursor } = this;
    const length = longLength(record, 0);
    const start = lengthBytes(length);
    const end = start + length;
    const { path, depth, index, found } = cursor;
    cursor.owner = null;
    const node = path[depth];
    const leaf = node.leaf!;
    // Start an empty leaf when inserting at either end of the tree, so that a growing list or stream gets full leaves.
    // Do the same beside a leaf with a single record, which cannot be halved.
    const isAlone = leaf.count === 1;
    if (depth === 0) this.measureLeaves();
    const before = leaf.buffer.length;
    let right: Node;
    if (!found && index === leaf.count && (isAlone || endsInLastLeaf(cursor)))
      right = new Node(textOf(record, start, end), Leaf.withRoom());
    else if (!found && index === 0 && (isAlone || endsInFirstLeaf(cursor))) {
      right = new Node(leaf.field(0), leaf);
      node.leaf = Leaf.withRoom();
      node.leaf.bound = node.first;
      node.count = 0;
    } else {
      const half = leaf.split();
      node.count = leaf.count;
      right = new Node(half.field(0), half);
    }
    this.leafBytes += node.leaf!.buffer.length - before;
    this.countLeaf(right.leaf!, 1);
    this.insertNode(cursor, right);
    this.find(record, start, end);
  }

  /**
   * Inserts `right` after the last node of the cursor's path, and splits ancestors that overflow. The ancestors' counts
   * must already include the records of `right`.
   */
  private insertNode({ path, childIndexes, depth }: Cursor<T>, right: Node): void {
    for (; depth > 0; depth--) {
      const parent = path[depth - 1];
      const at = childIndexes[depth] + 1;
      insertChild(parent, at, right);
      const full = parent.children.length;
      if (full <= MAX_CHILDREN) return;
      const cut = at === full - 1 ? full - 1 : at <= 2 ? 2 : full >> 1;
      right = new Node('', null);
      right.children = parent.children.splice(cut);
      right.keys = parent.keys.splice(cut);
      right.first = right.children[0].first;
      right.count = countOf(right);
      parent.count -= right.count;
    }
    const left = this.root;
    const root = new Node('', null);
    root.children = [left, right];
    root.keys = [0, sortPrefixOf(right.first)];
    root.count = left.count + right.count;
    this.root = root;
  }

  /** Removes the record with this field, if there is one. */
  delete(field: string): void {
    if (this.seek(field).found) this.removeAtCursor();
  }

  /** Removes the record at the cursor. */
  removeAtCursor(): void {
    const { cursor } = this;
    const { path, childIndexes } = cursor;
    const leaf = path[cursor.depth].leaf!;
    for (let d = cursor.depth; d >= 0; d--) path[d].count--;
    const before = leaf.buffer.length;
    leaf.remove(cursor.index);
    // Do not shrink the first or last leaf while it has records: in a queue, such a leaf will soon be empty anyway.
    if (cursor.depth === 0 || leaf.count === 0 || !(endsInFirstLeaf(cursor) || endsInLastLeaf(cursor))) leaf.shrink();
    this.leafBytes += leaf.buffer.length - before;
    cursor.found = false;
    cursor.record = null;
    if (leaf.count > 0) return;
    cursor.owner = null;
    if (leaf.row !== 0) this.obsoleteRows.push(leaf.row);
    leaf.row = 0;
    if (this.absent !== null) return;
    this.countLeaf(leaf, -1);
    for (let { depth } = cursor; depth > 0 && path[depth].count === 0; depth--)
      removeChild(path[depth - 1], childIndexes[depth]);
    while (this.root.children.length === 1) this.root = this.root.children[0];
    if (this.root.count === 0) this.root = new Node('', new Leaf());
  }

  /**
   * Removes many records in one pass. Calls `goes` for each record whose field is in `fields`, and removes the record
   * if `goes` returns true. The pass scans all leaves, so it is only worthwhile for many fields.
   * @param order the indexes into `fields`, sorted by field
   */
  sweep(fields: Texts, order: Uint32Array, goes: (leaf: Leaf, i: number) => boolean): void {
    this.commitSweep(atOnce(this.prepareSweep(fields, order, goes)));
  }

  /**
   * Computes the result of `sweep` in time slices, between which other commands may run. The tree does not change until
   * the result is passed to `commitSweep`.
   */
  *prepareSweep(fields: Texts, order: Uint32Array, goes: (leaf: Leaf, i: number) => boolean): Work<LeafRemainder[]> {
    this.absent?.miss(null);
    const { starts, ends } = fields;
    const { buf } = fields.w;
    const all: LeafRemainder[] = [];
    let next = 0;
    let slice = AHEAD_ITEMS.value;
    for (const leaf of this.leaves()) {
      if (slice <= 0) {
        yield;
        slice = AHEAD_ITEMS.value;
      }
      const places: number[] = [];
      // Skip the leaf if its last record sorts before the next field to remove, which is the common case.
      leaf.readRecord(leaf.count - 1);
      const isPassed = next === order.length || leaf.compareWith(buf, starts[order[next]], ends[order[next]]) < 0;
      slice -= isPassed ? 1 : leaf.count;
      for (let i = 0; i < leaf.count && next < order.length && !isPassed; i++) {
        leaf.readRecord(i);
        let at = order[next];
        let d = leaf.compareWith(buf, starts[at], ends[at]);
        while (d > 0 && ++next < order.length) {
          at = order[next];
          d = leaf.compareWith(buf, starts[at], ends[at]);
        }
        if (d !== 0) continue;
        next++;
        if (goes(leaf, at)) places.push(i);
      }
      let left = leaf;
      if (places.length > 0) {
        left = places.length === leaf.count ? new Leaf() : leaf.share();
        if (left.count > 0) left.removeAll(places);
      }
      all.push([leaf, left, left.count > 0 ? left.field(0) : '']);
    }
    return all;
  }

  commitSweep(all: readonly LeafRemainder[]): void {
    if (all.every(([leaf, left]) => leaf === left)) return;
    const kept: Leaf[] = [];
    const firsts: string[] = [];
    for (const [leaf, left, first] of all) {
      if (left !== leaf) leaf.takeOverFrom(left);
      if (leaf.count > 0) {
        kept.push(leaf);
        firsts.push(first);
      } else if (leaf.row !== 0) this.obsoleteRows.push(leaf.row);
    }
    this.adoptLeaves(kept, firsts);
  }

  /** Returns the number of records that sort before a field. The field need not exist. */
  rank(field: string): number {
    const { path, childIndexes, depth, index } = this.seek(field);
    let rank = index;
    for (let d = 1; d <= depth; d++) {
      const { children } = path[d - 1];
      for (let i = 0; i < childIndexes[d]; i++) rank += children[i].count;
    }
    return rank;
  }

  /** Returns the record at a zero-based rank; null if the rank is out of range. */
  at(rank: number): T | null {
    const leaf = this.leafAtRank(rank);
    return leaf === null ? null : this.codec.read(leaf, null);
  }

  /** Returns the field of the record at a zero-based rank; null if the rank is out of range. */
  fieldAt(rank: number): string | null {
    const leaf = this.leafAtRank(rank);
    return leaf === null ? null : textOf(leaf.buffer, leaf.fieldAt, leaf.fieldEnd);
  }

  /** Moves the cursor to the first or last record. Returns the leaf, positioned on it; null if the tree is empty. */
  leafAtEnd(first: boolean): Leaf | null {
    if (this.size === 0) return null;
    const { cursor } = this;
    const { path, childIndexes } = cursor;
    let node = (path[0] = this.root);
    let depth = 0;
    while (node.leaf === null) {
      let i = first ? 0 : node.children.length - 1;
      while (node.children[i].count === 0) i += first ? 1 : -1;
      childIndexes[++depth] = i;
      node = path[depth] = node.children[i];
    }
    cursor.owner = this;
    cursor.depth = depth;
    cursor.index = first ? 0 : node.count - 1;
    cursor.found = true;
    cursor.record = cursor.field = null;
    return this.leafAtCursor();
  }

  /** Returns the leaf that holds the record at a rank, positioned on that record; null if the rank is out of range. */
  leafAtRank(rank: number): Leaf | null {
    if (!(rank >= 0 && rank < this.size)) return null;
    let node = this.root;
    while (node.leaf === null) {
      const { children, count } = node;
      // Scan the children from whichever end is nearer to the rank.
      if (rank < count >> 1) {
        let i = 0;
        while (rank >= children[i].count) rank -= children[i++].count;
        node = children[i];
      } else {
        let i = children.length - 1;
        let before = count - children[i].count;
        while (rank < before) before -= children[--i].count;
        rank -= before;
        node = children[i];
      }
    }
    node.leaf.readRecord(rank);
    return node.leaf;
  }

  /** Visits decoded records from a rank on, forwards (step 1) or backwards (step -1), until `visit` returns false. */
  walk(rank: number, step: 1 | -1, visit: (x: T) => unknown): void {
    const { codec } = this;
    this.visit(rank, step, (leaf) => visit(codec.read(leaf, null)));
  }

  /** Visits records like `walk`, but without decoding them: `visit` gets the leaf, positioned on each record. */
  visit(rank: number, step: 1 | -1, visit: (leaf: Leaf) => unknown): void {
    if (rank < 0 || rank >= this.size) return;
    if (step === 1) walkForwards(this.root, rank, visit);
    else walkBackwards(this.root, this.size - 1 - rank, visit);
  }

  /** Yields all records in order. The tree must not change during the iteration. */
  *all(): IterableIterator<T> {
    for (const leaf of this.leaves())
      for (let i = 0; i < leaf.count; i++) {
        leaf.readRecord(i);
        yield this.codec.read(leaf, null);
      }
  }

  leaves(): IterableIterator<Leaf> {
    return leavesOf(this.root);
  }

  /**
   * Visits a snapshot of the records at ranks [from, to), in either direction. The work runs in time slices, and other
   * commands may change the tree between slices.
   */
  each(from: number, to: number, backwards: boolean, visit: (leaf: Leaf) => void): Work<void> {
    this.absent?.miss(null);
    const parts: LeafRange[] = [];
    let before = 0;
    for (const leaf of this.leaves()) {
      const [first, last] = [Math.max(0, from - before), Math.min(leaf.count, to - before)];
      before += leaf.count;
      if (first < last) parts.push([to - from > AHEAD_ITEMS.value ? leaf.share() : leaf, first, last]);
    }
    return eachOf(backwards ? parts.reverse() : parts, backwards, visit);
  }

  dropEmptyLeaves(): void {
    const all = [...this.leaves()];
    if (all.some((leaf) => leaf.count === 0)) this.adoptLeaves(all);
  }

  /**
   * Rebuilds the tree from the given leaves (for example leaves read from disk), replacing its content.
   * @param firsts the first field of each leaf. Passing known fields avoids a cache miss for each leaf.
   */
  adoptLeaves(
    leaves: Leaf[],
    firsts: readonly string[] = leaves.map((leaf) => (leaf.count > 0 ? leaf.firstField() : '')),
  ): void {
    this.cursor.owner = null;
    if (leaves.length === 1) {
      this.root = new Node('', leaves[0]);
      return;
    }
    const found = leaves.map((leaf, i) => ({ first: firsts[i], leaf, key: 0 })).filter(({ leaf }) => leaf.count > 0);
    for (const x of found) x.key = sortPrefixOf(x.first);
    found.sort((a, b) => a.key - b.key || (a.first < b.first ? -1 : 1));
    let level = found.map(({ first, leaf }) => new Node(first, leaf));
    while (level.length > 1) {
      const above: Node[] = [];
      for (let i = 0; i < level.length; i += MAX_CHILDREN) {
        const node = new Node(level[i].first, null);
        node.children = level.slice(i, i + MAX_CHILDREN);
        node.keys = node.children.map((child, at) => (at === 0 ? 0 : sortPrefixOf(child.first)));
        node.count = countOf(node);
        above.push(node);
      }
      level = above;
    }
    this.root = level[0] ?? new Node('', new Leaf());
    this.measureLeaves();
  }
}

/**
 * The outcome of a bulk removal for one leaf: the leaf, a leaf with its remaining records (the same object if nothing
 * is removed), and the first remaining field.
 */
type LeafRemainder = [leaf: Leaf, left: Leaf, first: string];

/** A leaf and the index range [from, to) of its records to visit. */
type LeafRange = [leaf: Leaf, from: number, to: number];

function* eachOf(parts: readonly LeafRange[], backwards: boolean, visit: (leaf: Leaf) => void): Work<void> {
  let left = AHEAD_ITEMS.value;
  for (const [leaf, from, to] of parts) {
    if (left <= 0) {
      yield;
      left = AHEAD_ITEMS.value;
    }
    left -= to - from;
    for (let i = from; i < to; i++) {
      leaf.readRecord(backwards ? to - 1 - (i - from) : i);
      visit(leaf);
    }
  }
}

/**
 * Tries to locate a field without searching from the root. Returns an index as `Leaf.find` does if the field belongs at
 * the cursor, or beyond the end of the tree where the cursor is; otherwise null. Both cases are common, because a write
 * follows a lookup of the same field, and lists and streams grow at their ends.
 */
function placeNearCursor<T>(cursor: Cursor<T>, buf: Buffer, start: number, end: number): number | null {
  const leaf = cursor.path[cursor.depth].leaf!;
  const last = leaf.count - 1;
  if (last < 0 || leaf.absentFrom !== null) return null;
  const i = Math.min(cursor.index, last);
  const order = leaf.compare(i, buf, start, end);
  if (order === 0) return ~i;
  if (order < 0) return i === last && endsInLastLeaf(cursor) ? i + 1 : null;
  return (i === 0 ? endsInFirstLeaf(cursor) : leaf.compare(i - 1, buf, start, end) < 0) ? i : null;
}

/** Returns true if the cursor is in the tree's first leaf. */
function endsInFirstLeaf<T>({ childIndexes, depth }: Cursor<T>): boolean {
  for (let d = 1; d <= depth; d++) if (childIndexes[d] > 0) return false;
  return true;
}

/** Returns true if the cursor is in the tree's last leaf. */
function endsInLastLeaf<T>({ path, childIndexes, depth }: Cursor<T>): boolean {
  for (let d = 1; d <= depth; d++) if (childIndexes[d] < path[d - 1].children.length - 1) return false;
  return true;
}
