/**
 * The nodes of the B+ tree in `crdt/btree/btree`, and the functions that search and walk a subtree.
 *
 * An inner node keeps a numeric *sort prefix* of each child's first *field* (its key in the tree), so a search mostly
 * compares adjacent numbers. Comparing the strings would cause a cache miss for each, because strings are scattered
 * over the heap.
 */
import type { Leaf } from './leaf.ts';

export class Node {
  /** A lower bound for all fields in this subtree. Searches ignore it if the node is its parent's first child. */
  first: string;
  /** The number of records in this subtree. */
  count = 0;
  /** The leaf that stores this node's records; null for an inner node. */
  leaf: Leaf | null;
  children: Node[] = NO_CHILDREN;
  /** The sort prefix (`sortPrefixOf`) of each child's `first` field. */
  keys: number[] = NO_KEYS;

  constructor(first: string, leaf: Leaf | null) {
    this.first = first;
    this.leaf = leaf;
    if (leaf !== null) this.count = leaf.count;
    if (leaf !== null) leaf.bound = first;
  }
}

const NO_CHILDREN: Node[] = [];
const NO_KEYS: number[] = [];

/** The number of complete bytes of a field that fit into its 53-bit sort prefix. */
const KEY_BYTES = 6;
/** Dividing a 53-bit sort prefix by this gives the 31-bit prefix that `Leaf.find` compares. */
export const HEAD_SCALE = 2 ** (53 - 31);

/**
 * Returns the first 53 bits of the field buf[start, end) as a number. These prefixes sort like their fields, so two
 * fields need a full comparison only if their prefixes are equal.
 */
export function sortPrefixAt(buf: Buffer, start: number, end: number): number {
  let key = 0;
  for (let i = start; i < start + KEY_BYTES; i++) key = key * 256 + (i < end ? buf[i] : 0);
  return key * 32 + (start + KEY_BYTES < end ? buf[start + KEY_BYTES] >>> 3 : 0);
}

const keyBytes = Buffer.alloc(KEY_BYTES + 1);

export function sortPrefixOf(field: string): number {
  return sortPrefixAt(keyBytes, 0, keyBytes.latin1Write(field));
}

export function countOf(node: Node): number {
  let n = 0;
  for (const child of node.children) n += child.count;
  return n;
}

export function* leavesOf(node: Node): IterableIterator<Leaf> {
  if (node.leaf !== null) yield node.leaf;
  else for (const child of node.children) yield* leavesOf(child);
}

/**
 * Returns the index of the child whose range covers the field buf[start, end), which has the sort prefix `key`. The
 * binary search tests the last and the first child first, because lists grow at their ends.
 */
export function childFor({ children, keys }: Node, key: number, buf: Buffer, start: number, end: number): number {
  const last = children.length - 1;
  let lo = 0;
  let hi = last;
  for (let mid = last; lo < hi; mid = mid === last ? 1 : (lo + hi + 1) >>> 1) {
    if (keys[mid] !== key ? key < keys[mid] : comesBefore(buf, start, end, children[mid].first)) hi = mid - 1;
    else lo = mid;
  }
  return lo;
}

/** Returns true if the field buf[start, end) sorts before `field`. Both must have the same sort prefix. */
function comesBefore(buf: Buffer, start: number, end: number, field: string): boolean {
  const least = Math.min(end - start, field.length);
  for (let i = KEY_BYTES; i < least; i++) {
    const d = buf[start + i] - field.charCodeAt(i);
    if (d !== 0) return d < 0;
  }
  return end - start < field.length;
}

/** Inserts a child into an inner node. The caller updates the counts. */
export function insertChild(parent: Node, index: number, child: Node): void {
  insertAt(parent.children, index, child);
  insertKey(parent.keys, index, sortPrefixOf(child.first));
}

export function removeChild(parent: Node, index: number): void {
  removeAt(parent.children, index);
  removeKey(parent.keys, index);
}

// `insertAt` and `removeAt` replace `splice`, which allocates an array on every call.
function insertAt<T>(list: T[], index: number, x: T): void {
  list.push(x);
  for (let i = list.length - 1; i > index; i--) list[i] = list[i - 1];
  list[index] = x;
}

function removeAt<T>(list: T[], index: number): void {
  for (let i = index + 1; i < list.length; i++) list[i - 1] = list[i];
  list.pop();
}

// `insertKey` and `removeKey` duplicate `insertAt` and `removeAt` on purpose. V8 keeps an array's numbers unboxed only
// if the code that handles the array sees no other kind of array. Boxed numbers would be slow to read.
function insertKey(keys: number[], index: number, key: number): void {
  keys.push(key);
  for (let i = keys.length - 1; i > index; i--) keys[i] = keys[i - 1];
  keys[index] = key;
}

function removeKey(keys: number[], index: number): void {
  for (let i = index + 1; i < keys.length; i++) keys[i - 1] = keys[i];
  keys.pop();
}

/** Visits the records of a subtree in order, omitting the first `skip`. Returns false if `visit` ended the walk. */
export function walkForwards(node: Node, skip: number, visit: (leaf: Leaf) => unknown): boolean {
  const { leaf } = node;
  if (leaf !== null) {
    for (let i = skip; i < leaf.count; i++) {
      leaf.readRecord(i);
      if (visit(leaf) === false) return false;
    }
    return true;
  }
  for (const child of node.children) {
    if (skip >= child.count) skip -= child.count;
    else if (!walkForwards(child, skip, visit)) return false;
    else skip = 0;
  }
  return true;
}

/** Visits the records of a subtree in reverse, omitting the last `skip`. Returns false if `visit` ended the walk. */
export function walkBackwards(node: Node, skip: number, visit: (leaf: Leaf) => unknown): boolean {
  const { leaf, children } = node;
  if (leaf !== null) {
    for (let i = leaf.count - 1 - skip; i >= 0; i--) {
      leaf.readRecord(i);
      if (visit(leaf) === false) return false;
    }
    return true;
  }
  for (let i = children.length - 1; i >= 0; i--) {
    const child = children[i];
    if (skip >= child.count) skip -= child.count;
    else if (!walkBackwards(child, skip, visit)) return false;
    else skip = 0;
  }
  return true;
}
