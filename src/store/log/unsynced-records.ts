/**
 * Holds a copy of each record that a log has written and not yet synced. After a failed fsync the system may drop those
 * bytes, or give old ones in their place, so this copy is the only one that the log can trust.
 */
import { copyBytes, putU32, putU53, u32At, u53At } from '../../base/bytes.ts';
import { recycleBuffer, takeBuffer } from '../../base/spare-buffers.ts';
import type { NewRecord } from './format.ts';

/** The copies take at most this many bytes. A record that would exceed them is synced at once. */
export const MAX_UNSYNCED_BYTES = 32 * 1024 * 1024;
const CHUNK_BYTES = 256 * 1024;
/** Each copy begins with the record's u53 number and its u32 length. */
const LENGTH_AT = 7;
const HEAD_BYTES = LENGTH_AT + 4;

export class UnsyncedRecords {
  private bytes = 0;
  /** The copies are in buf[0, end) of each chunk, oldest first. `last` is the number of a chunk's last record. */
  private readonly chunks: { readonly buf: Buffer; end: number; last: number }[] = [];

  hasRoomFor(length: number): boolean {
    return this.bytes + length <= MAX_UNSYNCED_BYTES;
  }

  /** Keeps bytes[0, length) as the record with this number. */
  add(number: number, bytes: Buffer, length: number): void {
    const needed = HEAD_BYTES + length;
    let chunk = this.chunks.at(-1);
    if (chunk === undefined || chunk.end + needed > chunk.buf.length) {
      chunk = { buf: takeBuffer(Math.max(CHUNK_BYTES, needed)), end: 0, last: 0 };
      this.chunks.push(chunk);
      this.bytes += chunk.buf.length;
    }
    putU53(chunk.buf, chunk.end, number);
    putU32(chunk.buf, chunk.end + LENGTH_AT, length);
    chunk.end = copyBytes(chunk.buf, chunk.end + HEAD_BYTES, bytes, 0, length);
    chunk.last = number;
  }

  /** Forgets the records up to this number, as far as they share no chunk with a later one. */
  release(upTo: number): void {
    while (this.chunks.length > 0 && this.chunks[0].last <= upTo) {
      const { buf } = this.chunks.shift()!;
      this.bytes -= buf.length;
      recycleBuffer(buf);
    }
  }

  /** Yields the records behind this number, in groups that suit one write. They are valid until `release`. */
  *behind(synced: number): Generator<NewRecord[]> {
    for (const { buf, end } of this.chunks) {
      const records: NewRecord[] = [];
      for (let at = 0; at < end;) {
        const [number, next] = [u53At(buf, at), at + HEAD_BYTES + u32At(buf, at + LENGTH_AT)];
        if (number > synced) records.push({ number, parts: [buf.subarray(at + HEAD_BYTES, next)] });
        at = next;
      }
      if (records.length > 0) yield records;
    }
  }
}
