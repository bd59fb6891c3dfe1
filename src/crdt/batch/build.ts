/**
 * Builds the leaves of a collection before the command that creates it runs. Only the stamp of its event is added
 * later. The items come from other collections, or as bytes.
 */
import { ByteReader } from '../../base/bytes.ts';
import { AHEAD_ITEMS } from '../../base/limits.ts';
import type { Work } from '../../base/time-slices.ts';
import { LEAF_BYTES } from '../btree/leaf.ts';
import { type Bulk, DOT_BYTES, Parts } from '../core/bulk-items.ts';
import { bulkOf, type Piece, pieceOf } from './copy.ts';
import { type Members, type MemberWriter, type Run, resume } from './set-algebra.ts';

/** How many more bytes a short item takes in a leaf than in an event, at the most. */
const MORE_BYTES = DOT_BYTES + 6;

/** Builds leaves from what `run` takes of these sets. @param dot their actor, still without a stamp */
export function* buildLeaves(sets: readonly Members[], run: Run, gather: () => MemberWriter, dot: Buffer): Work<Bulk> {
  const pieces: Piece[] = [];
  for (;;) {
    const members = gather();
    resume(sets);
    let left = AHEAD_ITEMS;
    run((leaf, score) => {
      members.add(leaf, score);
      return --left > 0;
    });
    for (const part of members.toBulk().parts) pieces.push(...cut(Buffer.from(part), dot));
    if (left > 0) return bulkOf(pieces);
    yield;
  }
}

/** The same for items that are already bytes. */
export function* loading(bulk: Bulk, dot: Buffer): Work<Bulk> {
  const pieces: Piece[] = [];
  let next = AHEAD_ITEMS;
  let count = 0;
  for (const part of bulk.parts)
    for (const piece of cut(part, dot)) {
      pieces.push(piece);
      count += piece.leaf.count;
      if (count < next) continue;
      next = count + AHEAD_ITEMS;
      yield;
    }
  return bulkOf(pieces);
}

/** Returns one leaf after the other. */
function* cut(items: Buffer, dot: Buffer): IterableIterator<Piece> {
  const r = new ByteReader(items);
  const x = new Parts();
  let start = 0;
  let count = 0;
  while (!r.done) {
    x.read(r, 0);
    if (count > 0 && r.pos - start + (count + 1) * MORE_BYTES > LEAF_BYTES) {
      yield pieceOf(items.subarray(start, x.start), count, dot);
      start = x.start;
      count = 0;
    }
    count++;
  }
  if (count > 0) yield pieceOf(items.subarray(start), count, dot);
}
