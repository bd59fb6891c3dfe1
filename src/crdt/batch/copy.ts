/**
 * Copies a large collection in time slices, a few B+ tree leaves at a time. Other commands run between the slices, and
 * may change the collection; leaves that change are copied again.
 *
 * Everything is prepared in advance except the timestamp of the write that creates the copy, which is not known yet.
 * The copying command then only fills in that timestamp and adjusts the checksums, so it blocks the event loop briefly.
 */
import { crc32 } from 'node:zlib';
import { ByteReader, ByteWriter, putU53 } from '../../base/bytes.ts';
import { addHash, spread52 } from '../../base/hash.ts';
import { ACTOR_BYTES } from '../../causality/actors.ts';
import { Context } from '../../causality/context.ts';
import { Leaf, lengthBytes } from '../btree/leaf.ts';
import { BulkItems, crcOfParts, dotOf, ItemOffsets, type LoadedLeaves, writePlain } from '../core/bulk-items.ts';
import { DOT_BYTES, ENTRY_CODEC, encodePayload, encodeShown, HLC_BYTES } from '../core/entry.ts';
import { shownOf } from '../core/item-counter.ts';
import type { Item, Items } from '../core/items.ts';

/**
 * The number of values per item in `CopiedLeaf.itemNumbers`. They are the item's CRC with a timestamp of 0, the number
 * of bytes that follow the timestamp, and the timestamp's offset in the leaf.
 */
const NUMBERS_PER_ITEM = 3;

export interface CopiedLeaf {
  /** The leaf's items, encoded as in a replicated write event. */
  readonly event: Buffer;
  readonly leaf: Leaf;
  readonly itemNumbers: Uint32Array;
  /** The size of the items in bytes, counted in the same way as `KeyState.bytes`. */
  readonly bytes: number;
}

const NOTHING = new Context();
const scratch = ByteWriter.scratch(8192);
const x = new ItemOffsets();

/** Returns the data that an item must have in the copy; null if it is unchanged. See `Collection.copiedContent`. */
type CopiedContent = (item: Item, items: Items, seen: Context) => string | null;

export class SlicedCopy {
  /** How many times a command has been suspended to wait for this copy. */
  passes = 0;
  /** The size in bytes of the up-to-date copies, as encoded in a write event. */
  eventBytes = 0;
  /**
   * The finished copies, keyed by the source leaf's buffer. A copied leaf gets a new buffer when it changes
   * (copy-on-write), so a stale copy is never found.
   */
  private copiedLeaves = new Map<Buffer, CopiedLeaf>();
  private uncopied: Leaf[] = [];
  private readonly items: Items;
  private readonly dot: Buffer;
  private readonly copied: CopiedContent | null;

  constructor(items: Items, actor: number, copied: CopiedContent | null) {
    this.items = items;
    this.dot = dotOf(actor, 0);
    this.copied = copied;
  }

  /** Queues the leaves that have no up-to-date copy for `step`. Returns the number of items in these leaves. */
  findUncopied(): number {
    let n = 0;
    this.uncopied = [];
    this.eventBytes = 0;
    for (const leaf of this.items.leaves.leaves()) {
      const copied = this.copiedLeaves.get(leaf.buffer);
      this.eventBytes += copied?.event.length ?? 0;
      if (leaf.count === 0 || copied !== undefined) continue;
      this.uncopied.push(leaf);
      n += leaf.count;
    }
    return n;
  }

  /** Copies about `most` items from the leaves that `findUncopied` has queued. Returns true if more leaves remain. */
  step(most: number): boolean {
    for (let n = 0; n < most && this.uncopied.length > 0;) {
      const leaf = this.uncopied.pop()!;
      n += leaf.count;
      if (leaf.count === 0) continue;
      const piece = this.copy(leaf, null);
      if (piece !== null) this.copiedLeaves.set(leaf.buffer, piece);
    }
    return this.uncopied.length > 0;
  }

  /** Discards the copied leaves, when the copy is no longer needed. */
  drop(): void {
    this.copiedLeaves.clear();
  }

  /**
   * Copies one leaf. Returns null if `seen` is null and an item needs different data in the copy, since that data may
   * depend on `seen`.
   * @param seen the causal context of the destination key; null while it is unknown
   */
  private copy(leaf: Leaf, seen: Context | null): CopiedLeaf | null {
    const { count } = leaf;
    const source = leaf.share();
    scratch.reset();
    for (let i = 0; i < count; i++) {
      source.readRecord(i);
      const { copied } = this;
      if (copied === null && encodeShown(scratch, source)) continue;
      const item = shownOf(ENTRY_CODEC.read(source, null));
      const other = copied?.(item, this.items, seen ?? NOTHING) ?? null;
      if (other !== null && seen === null) return null;
      scratch.str(item.field);
      encodePayload(scratch, other ?? item.data, item.num, '');
    }
    const event = scratch.toBuffer();
    this.eventBytes += event.length;
    return copiedLeafOf(event, count, this.dot);
  }

  /** Copies any remaining or changed leaves, and returns all current items as the payload of one write event. */
  toBulk(seen: Context): BulkItems {
    const pieces: CopiedLeaf[] = [];
    for (const leaf of this.items.leaves.leaves())
      if (leaf.count > 0) pieces.push(this.copiedLeaves.get(leaf.buffer) ?? this.copy(leaf, seen)!);
    this.copiedLeaves = new Map();
    const bulk = bulkOf(pieces);
    const { order } = this.items;
    if (order !== null) bulk.order = Array.from(order.leaves(), (leaf) => leaf.share());
    return bulk;
  }
}

/**
 * Builds a leaf from `count` items that are encoded as in a write event.
 * @param dot the encoded dot for the new items, with the actor set and the timestamp still 0
 */
export function copiedLeafOf(event: Buffer, count: number, dot: Buffer): CopiedLeaf {
  const itemNumbers = new Uint32Array(count * NUMBERS_PER_ITEM);
  const most = 1 + DOT_BYTES + lengthBytes(event.length + DOT_BYTES + 1);
  const leaf = Leaf.ofSize(event.length + count * most, count);
  const r = new ByteReader(event);
  let bytes = 0;
  for (let i = 0; i < itemNumbers.length; i += NUMBERS_PER_ITEM) {
    x.read(r, 0);
    bytes += x.fieldEnd - x.fieldAt + x.auxBytes + x.end - x.dataAt;
    const rest = 1 + DOT_BYTES + x.end - x.payloadAt;
    const at = leaf.openRecord(x.fieldEnd - x.start + lengthBytes(rest) + rest);
    itemNumbers[i] = crcOfParts(event, x, dot, 0);
    itemNumbers[i + 1] = x.end - x.payloadAt;
    itemNumbers[i + 2] = writePlain(leaf.buffer, at, event, x, rest, dot, 0) + ACTOR_BYTES;
  }
  return { event, leaf, itemNumbers, bytes };
}

export function bulkOf(pieces: readonly CopiedLeaf[]): BulkItems {
  const events = pieces.map((piece) => piece.event);
  const count = pieces.reduce((sum, { leaf }) => sum + leaf.count, 0);
  const bulk = new BulkItems(events, count);
  bulk.finish = (hlc) => timestampLeaves(pieces, hlc);
  return bulk;
}

/** Writes the timestamp `hlc` into every item of the prepared leaves. Returns the leaves with their checksum. */
function timestampLeaves(pieces: readonly CopiedLeaf[], hlc: number): LoadedLeaves {
  const timestamp = Buffer.alloc(HLC_BYTES);
  putU53(timestamp, 0, hlc);
  const [a, b, c, d, e, f, g] = timestamp;
  const changes = new Map<number, number>();
  const loaded = { leaves: [] as Leaf[], count: 0, bytes: 0, sum: 0 };
  let after = -1;
  let change = 0;
  for (const { leaf, itemNumbers, bytes } of pieces) {
    const { buffer } = leaf;
    for (let i = 0; i < itemNumbers.length; i += NUMBERS_PER_ITEM) {
      if (itemNumbers[i + 1] !== after) {
        after = itemNumbers[i + 1];
        change = changes.get(after) ?? crcChange(timestamp, after);
        changes.set(after, change);
      }
      loaded.sum = addHash(loaded.sum, spread52((itemNumbers[i] ^ change) >>> 0));
      const at = itemNumbers[i + 2];
      buffer[at] = a;
      buffer[at + 1] = b;
      buffer[at + 2] = c;
      buffer[at + 3] = d;
      buffer[at + 4] = e;
      buffer[at + 5] = f;
      buffer[at + 6] = g;
    }
    loaded.leaves.push(leaf);
    loaded.count += leaf.count;
    loaded.bytes += bytes;
  }
  return loaded;
}

const ZEROS = Buffer.alloc(65_536);

/**
 * Returns the value to XOR into a CRC-32 when `bytes` replace zeros in a message, with `after` bytes following them.
 * CRC is linear, so the rest of the message need not be read again.
 */
function crcChange(bytes: Buffer, after: number): number {
  let one = crc32(bytes);
  let other = crc32(ZEROS.subarray(0, bytes.length));
  for (; after > 0; after -= ZEROS.length) {
    const zeros = ZEROS.subarray(0, Math.min(after, ZEROS.length));
    one = crc32(zeros, one);
    other = crc32(zeros, other);
  }
  return one ^ other;
}
