/**
 * A cursor over collection items that are encoded as consecutive B-tree leaf records, sorted by field. It reads the
 * items in place. Small collections are kept in memory in this packed form (`store/memory/packed-collection`).
 */
import { ByteWriter } from '../../base/bytes.ts';
import { type Entry, numberIn, type RecordView, readEntries } from './entry.ts';
import { shownOf } from './item-counter.ts';
import type { Item } from './items.ts';

const scratch = ByteWriter.scratch(256);
const NO_BYTES: Buffer = Buffer.alloc(0);

export class EncodedItems implements RecordView {
  buffer = NO_BYTES;
  /** The number of items. */
  size = 0;
  /** The records are buffer[start, end). */
  start = 0;
  end = 0;
  // The following offsets describe the current record, which is the record that was read last.
  recordAt = 0;
  fieldAt = 0;
  fieldEnd = 0;
  restAt = 0;
  restEnd = 0;

  set(buffer: Buffer, start: number, end: number, size = 0): void {
    this.buffer = buffer;
    this.size = size;
    this.start = start;
    this.end = end;
    this.restEnd = start;
  }

  /** Makes the record at offset `at` the current record. Returns false if `at` is past the last record. */
  readRecord(at: number): boolean {
    if (at >= this.end) return false;
    const b = this.buffer;
    this.recordAt = at;
    let n = b[at++];
    if (n > 127) n = (n & 127) | (b[at++] << 7);
    this.fieldAt = at;
    at += n;
    this.fieldEnd = at;
    n = b[at++];
    if (n > 127) n = (n & 127) | (b[at++] << 7);
    this.restAt = at;
    this.restEnd = at + n;
    return true;
  }

  /** Advances to the next record, or to the first record if none has been read. Returns false at the end. */
  next(): boolean {
    return this.readRecord(this.restEnd);
  }

  /** Calls `visit` for each item with the item's `num`, such as the score of a sorted set's member. */
  eachNumber(visit: (num: number, item: RecordView) => unknown): void {
    this.restEnd = this.start;
    while (this.next()) visit(numberIn(this) ?? shownOf(readEntries(this, null)).num, this);
  }

  /**
   * Moves to the first item if `first` is true, and otherwise to the last item. Returns false if there are no items.
   */
  readEnd(first: boolean): boolean {
    let at = this.start;
    if (!this.readRecord(at) || first) return at < this.end;
    while (this.restEnd < this.end) this.readRecord((at = this.restEnd));
    return true;
  }

  /**
   * Moves to the item with the field buf[start, end), and returns true if it exists. Otherwise `recordAt` is the offset
   * at which the item would be inserted.
   */
  seek(buf: Buffer, start: number, end: number): boolean {
    const b = this.buffer;
    const length = end - start;
    const stop = this.end;
    let at = this.start;
    while (at < stop) {
      let fieldAt = at + 1;
      let n = b[at];
      if (n > 127) n = (n & 127) | (b[fieldAt++] << 7);
      const least = Math.min(n, length);
      // Skip the first byte, which is the kind and is the same in all fields.
      let k = 1;
      while (k < least && b[fieldAt + k] === buf[start + k]) k++;
      const d = k < least ? b[fieldAt + k] - buf[start + k] : n - length;
      const fieldEnd = fieldAt + n;
      let restAt = fieldEnd + 1;
      let m = b[fieldEnd];
      if (m > 127) m = (m & 127) | (b[restAt++] << 7);
      if (d >= 0) {
        this.recordAt = at;
        this.fieldAt = fieldAt;
        this.fieldEnd = fieldEnd;
        this.restAt = restAt;
        this.restEnd = restAt + m;
        return d === 0;
      }
      at = restAt + m;
    }
    this.recordAt = stop;
    return false;
  }

  /** Returns the item that clients see for a field, with its siblings merged, or null if the field does not exist. */
  get(field: string): Item | null {
    const e = this.entry(field);
    return e === null ? null : shownOf(e);
  }

  /** Returns the first entry of a field, which links to its siblings, or null if the field does not exist. */
  entry(field: string): Entry | null {
    scratch.reset();
    scratch.rawStr(field);
    return this.seek(scratch.buf, 0, scratch.pos) ? readEntries(this, field) : null;
  }
}
