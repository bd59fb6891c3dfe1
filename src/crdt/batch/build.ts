/**
 * Builds the B+ tree leaves of a large new collection in time slices, before the command that creates the collection
 * runs. This keeps the command from blocking the event loop: it only has to fill in the write's timestamp. The items
 * come from other collections, or are already encoded.
 */

import { ByteReader } from '../../base/bytes.ts';
import { AHEAD_ITEMS } from '../../base/limits.ts';
import type { Work } from '../../base/time-slices.ts';
import { LEAF_BYTES } from '../btree/leaf-buffers.ts';
import { type BulkItems, ItemOffsets } from '../core/bulk-items.ts';
import { DOT_BYTES } from '../core/entry.ts';
import { bulkOf, type CopiedLeaf, copiedLeafOf } from './copy.ts';
import { type MemberCursor, type MemberSource, type MemberWriter, resumeCursors } from './set-algebra.ts';

/** An upper bound for the extra bytes that a short item takes in a leaf, compared with its encoding in an event. */
const MORE_BYTES = DOT_BYTES + 6;

/**
 * Builds leaves, in time slices, from the members that `run` produces while it iterates over `sets`.
 * @param dot the encoded dot for the new items, with the actor set and the timestamp still 0
 */
export function* buildLeaves(
  sets: readonly MemberCursor[],
  run: MemberSource,
  gather: () => MemberWriter,
  dot: Buffer,
): Work<BulkItems> {
  const parts: Buffer[] = [];
  for (;;) {
    const members = gather();
    resumeCursors(sets);
    let left = AHEAD_ITEMS.value;
    run((leaf, score) => {
      members.add(leaf, score);
      return --left > 0;
    });
    for (const part of members.toBulk().parts) parts.push(Buffer.from(part));
    if (left > 0) return yield* loadLeaves({ parts }, dot);
    yield;
  }
}

/** Builds leaves, in time slices, from items that are already encoded in `bulk`. */
export function* loadLeaves(bulk: Pick<BulkItems, 'parts'>, dot: Buffer): Work<BulkItems> {
  const pieces: CopiedLeaf[] = [];
  let next = AHEAD_ITEMS.value;
  let count = 0;
  for (const part of bulk.parts)
    for (const piece of cutIntoLeaves(part, dot)) {
      pieces.push(piece);
      count += piece.leaf.count;
      if (count < next) continue;
      next = count + AHEAD_ITEMS.value;
      yield;
    }
  return bulkOf(pieces);
}

/** Splits a buffer of encoded items into leaf-sized runs, and yields a leaf for each run. */
function* cutIntoLeaves(items: Buffer, dot: Buffer): IterableIterator<CopiedLeaf> {
  const r = new ByteReader(items);
  const x = new ItemOffsets();
  let start = 0;
  let count = 0;
  while (!r.done) {
    x.read(r, 0);
    if (count > 0 && r.pos - start + (count + 1) * MORE_BYTES > LEAF_BYTES) {
      yield copiedLeafOf(items.subarray(start, x.start), count, dot);
      start = x.start;
      count = 0;
    }
    count++;
  }
  if (count > 0) yield copiedLeafOf(items.subarray(start), count, dot);
}
