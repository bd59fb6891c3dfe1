/** Limits the memory that the rows of all aggregations and cursors of a node take together. */
import { ReplyError } from '../../base/errors.ts';

export const NO_ROOM_FOR_ROWS = new ReplyError(
  'OOM the rows of aggregations and cursors exceed their memory: narrow the query, or use LIMIT or GROUPBY',
);

export class RowMemory {
  /** An estimate of what all rows take on the heap, in bytes. */
  usedBytes = 0;
  readonly limitBytes: () => number;

  constructor(limitBytes: () => number) {
    this.limitBytes = limitBytes;
  }
}

/** The part of `RowMemory` that one owner uses. The owner must call `release` in the end. */
export class Allowance {
  private readonly memory: RowMemory;
  private readonly limitBytes: number;
  private bytes = 0;

  constructor(memory: RowMemory) {
    this.memory = memory;
    this.limitBytes = memory.limitBytes();
  }

  /** Counts more bytes, or fewer if `bytes` is negative. Throws if the node's limit is exceeded. */
  take(bytes: number): void {
    this.bytes += bytes;
    this.memory.usedBytes += bytes;
    if (bytes > 0 && this.memory.usedBytes > this.limitBytes) throw NO_ROOM_FOR_ROWS;
  }

  /** Counts fewer bytes, but never fewer than none. */
  giveBack(bytes: number): void {
    this.take(-Math.min(bytes, this.bytes));
  }

  release(): void {
    this.take(-this.bytes);
  }
}
