/**
 * Holds the journal's batches in memory until their records are replayed (`replay.ts`). A record is named by one
 * number, its *place*, so that millions of records need no objects.
 */
import { bisect } from '../../base/lists.ts';
import { tunable } from '../../base/tunable.ts';
import type { JournalPosition } from '../../ports/engine.ts';
import type { CompactRecord } from '../journal/records.ts';
import { firstAt } from '../memory/key-order.ts';

/** Small batches are copied into shared blocks of this many bytes, so that there are fewer buffers. */
const BLOCK_BYTES = tunable('replay-block-bytes', 1024 * 1024, 128);
export class ReplayBlocks {
  /**
   * The journal's bytes, and the offset at which each block starts. A record's *place* is its offset across all blocks.
   */
  private blocks: Buffer[] = [];
  private starts: number[] = [];
  private size = 0;
  /** The batches in order, each with the offsets in `blocks` at which it begins and ends. */
  private spans: { seq: number; start: number; end: number }[] = [];
  /** The block into which small batches are copied, and the number of its bytes in use. */
  private openBlock: Buffer | null = null;
  private openBlockUsed = 0;

  /** The bytes of the journal that are in memory. */
  get heldBytes(): number {
    return this.spans.at(-1)?.end ?? 0;
  }

  /** Keeps a batch until `clear`. Its bytes are then buf[from, end), and `start` is the place of buf[0]. */
  add(seq: number, bytes: Buffer): { buf: Buffer; from: number; end: number; start: number } {
    const { buf, from, end } = this.storeBatch(bytes);
    const start = this.starts[this.starts.length - 1];
    this.spans.push({ seq, start: start + from, end: start + end });
    return { buf, from, end, start };
  }

  private storeBatch(bytes: Buffer): { buf: Buffer; from: number; end: number } {
    if (bytes.length > BLOCK_BYTES.value / 2) {
      this.openBlock = null;
      this.addBlock(bytes, bytes.length);
      return { buf: bytes, from: 0, end: bytes.length };
    }
    if (this.openBlock === null || BLOCK_BYTES.isExceededBy(this.openBlockUsed + bytes.length)) {
      this.openBlock = Buffer.allocUnsafeSlow(BLOCK_BYTES.value);
      this.openBlockUsed = 0;
      this.addBlock(this.openBlock, BLOCK_BYTES.value);
    }
    const from = this.openBlockUsed;
    bytes.copy(this.openBlock, from);
    this.openBlockUsed += bytes.length;
    return { buf: this.openBlock, from, end: this.openBlockUsed };
  }

  private addBlock(block: Buffer, size: number): void {
    this.starts.push(this.size);
    this.blocks.push(block);
    this.size += size;
  }

  clear(): void {
    this.size = 0;
    this.blocks = [];
    this.starts = [];
    this.spans = [];
    this.openBlock = null;
  }

  /**
   * Converts a journal position to an offset in `blocks`. The position's batch may have been deleted already, or may
   * not have been read yet.
   */
  placeOf({ batch, offset }: JournalPosition): number {
    const { spans } = this;
    const at = bisect(0, spans.length, (i) => spans[i].seq < batch);
    if (at === spans.length) return Number.POSITIVE_INFINITY;
    const { seq, start, end } = spans[at];
    return seq === batch ? Math.min(start + offset, end) : start;
  }

  cursor(): BlockCursor {
    return new BlockCursor(this.blocks, this.starts);
  }
}

/** Finds the block for each of a series of increasing offsets. */
class BlockCursor {
  buf: Buffer;
  private start: number;
  private end: number;
  private readonly blocks: Buffer[];
  private readonly starts: number[];

  constructor(blocks: Buffer[], starts: number[]) {
    this.blocks = blocks;
    this.starts = starts;
    this.buf = blocks[0];
    this.start = 0;
    this.end = starts[1] ?? Number.POSITIVE_INFINITY;
  }

  /** Sets `buf` to the block that contains the offset `place`. Returns the offset within that block. */
  seek(place: number): number {
    if (place >= this.end) {
      const i = firstAt(this.starts, place + 1) - 1;
      this.buf = this.blocks[i];
      this.start = this.starts[i];
      this.end = this.starts[i + 1] ?? Number.POSITIVE_INFINITY;
    }
    return place - this.start;
  }
}

/** Returns the key of the record at buf[at], which is skimmed into `record`. */
export function keyAt(record: CompactRecord, buf: Buffer, at: number): string {
  record.skim(buf, at, buf.length);
  return buf.latin1Slice(record.keyStart, record.keyEnd);
}
