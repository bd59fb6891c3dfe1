/**
 * Removes many items from a collection in two phases. The first phase computes the remaining B-tree leaves without
 * changing anything, so it can run in time slices between other commands. The second phase commits the result.
 */
import { ByteWriter, copyBytes } from '../../base/bytes.ts';
import { addHash, crcOf, spread52 } from '../../base/hash.ts';
import type { Work } from '../../base/time-slices.ts';
import type { LeafFiller } from '../btree/leaf-filler.ts';
import { type BulkRemovals, hasDot } from './bulk-items.ts';
import { DOT_BYTES, dataStart, encodeShown } from './entry.ts';
import type { Items } from './items.ts';

const scratch = ByteWriter.scratch(8192);

/** A bulk removal that has been prepared and can be committed. */
export interface Remainder {
  /** One flag for each removal: 1 if the commit removes the item, and 0 if the caller must handle it individually. */
  readonly isGone: Uint8Array;
  /** `count`, `bytes` and `sum` are the number, size and checksum of the removed items, as `KeyState` counts them. */
  count: number;
  bytes: number;
  sum: number;
  /** Applies the removal. Returns false and changes nothing if the items have changed since the preparation. */
  commit: (items: Items) => boolean;
}

/**
 * Prepares the removal of many items without changing the collection. Items with siblings or an `aux` are skipped.
 * @param removed If not null, it gets a copy of the record of each item that will be removed.
 */
export function* prepareRemoval(items: Items, removals: BulkRemovals, removed: LeafFiller | null): Work<Remainder> {
  const rest: Remainder = { isGone: new Uint8Array(removals.count), count: 0, bytes: 0, sum: 0, commit: () => false };
  const { starts, ends, w } = removals.fields;
  const put = yield* items.prepareRemoval(removals.fields, (leaf, i) => {
    scratch.reset();
    if (!hasDot(leaf, w.buf, ends[i]) || !encodeShown(scratch, leaf)) return false;
    const crc = crcOf(w.buf, starts[i] - (leaf.fieldAt - leaf.recordAt), ends[i] + DOT_BYTES);
    const payload = leaf.fieldEnd - leaf.recordAt;
    rest.sum = addHash(rest.sum, spread52(crcOf(scratch.buf, payload, scratch.pos, crc)));
    rest.count++;
    rest.bytes += leaf.fieldEnd - leaf.fieldAt + leaf.restEnd - dataStart(leaf);
    rest.isGone[i] = 1;
    if (removed !== null) {
      const at = removed.openRecord(leaf.restEnd - leaf.recordAt);
      copyBytes(removed.buffer, at, leaf.buffer, leaf.recordAt, leaf.restEnd);
    }
    return true;
  });
  rest.commit = (now) => now === items && put();
  return rest;
}
