/**
 * Removes many items at once. What remains is computed leaf by leaf before anything changes, if possible in slices
 * while others have their turn.
 */
import { ByteWriter } from '../../base/bytes.ts';
import { addHash, crcOf, spread52 } from '../../base/hash.ts';
import type { Work } from '../../base/time-slices.ts';
import type { BulkRemovals } from './bulk-items.ts';
import { DOT_BYTES, dataStart, ENTRY_CODEC, type Entry, encodeShown } from './entry.ts';
import type { Items } from './items.ts';

const scratch = new ByteWriter(8192);

/** What remains after removals. */
export interface Remainder {
  /** Marks the removals that were found: those without siblings. */
  readonly isGone: Uint8Array;
  /** Their totals, counted like in `KeyState`. */
  count: number;
  bytes: number;
  sum: number;
  /** Makes the change. Returns false, with nothing changed, if the items have changed meanwhile. */
  commit: (items: Items) => boolean;
}

/** @param tell is called with each removed entry */
export function* prepareRemoval(
  items: Items,
  removals: BulkRemovals,
  tell: ((e: Entry) => void) | null,
): Work<Remainder> {
  const rest: Remainder = { isGone: new Uint8Array(removals.count), count: 0, bytes: 0, sum: 0, commit: () => false };
  const { starts, ends, w } = removals.fields;
  const put = yield* items.prepareRemoval(removals.fields, (leaf, i) => {
    scratch.reset();
    if (!removals.isAt(i, leaf) || !encodeShown(scratch, leaf)) return false;
    const crc = crcOf(w.buf, starts[i] - (leaf.fieldAt - leaf.recordAt), ends[i] + DOT_BYTES);
    const payload = leaf.fieldEnd - leaf.recordAt;
    rest.sum = addHash(rest.sum, spread52(crcOf(scratch.buf, payload, scratch.pos, crc)));
    rest.count++;
    rest.bytes += leaf.fieldEnd - leaf.fieldAt + leaf.restEnd - dataStart(leaf);
    rest.isGone[i] = 1;
    tell?.(ENTRY_CODEC.read(leaf, null));
    return true;
  });
  rest.commit = (now) => now === items && put();
  return rest;
}
