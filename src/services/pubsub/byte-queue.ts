/**
 * A queue of bytes in pooled chunks, which holds the frames of the kept messages. Frames live too long for the young
 * generation. As strings, the garbage collector would copy each of them, and the heap would keep asking for new pages.
 *
 * A *position* counts the bytes that have been appended before it. Only the first and the last chunk have unused room.
 */
import { recycleBuffer, takeBuffer } from '../../base/spare-buffers.ts';

export const CHUNK_BYTES = 64 * 1024;

export class ByteQueue {
  private readonly chunks: Buffer[] = [];
  /** The position at which the first chunk begins, and the position behind the last byte. */
  private base = 0;
  private end = 0;

  /** Appends buf[start, end), and returns the position of its first byte. */
  append(buf: Buffer, start: number, end: number): number {
    const position = this.end;
    for (let from = start; from < end;) {
      const at = (this.end - this.base) % CHUNK_BYTES;
      if (at === 0) this.chunks.push(takeBuffer(CHUNK_BYTES));
      const bytes = Math.min(end - from, CHUNK_BYTES - at);
      buf.copy(this.chunks.at(-1)!, at, from, from + bytes);
      from += bytes;
      this.end += bytes;
    }
    return position;
  }

  /** Returns a copy of the bytes at a position. They must not have been dropped. */
  read(position: number, length: number): Buffer {
    const copy = Buffer.allocUnsafe(length);
    for (let done = 0; done < length;) {
      const offset = position + done - this.base;
      done += this.chunks[Math.floor(offset / CHUNK_BYTES)].copy(copy, done, offset % CHUNK_BYTES, CHUNK_BYTES);
    }
    return copy;
  }

  /** Drops the bytes before a position. An empty queue keeps no chunk. */
  dropUpTo(position: number): void {
    const isEmpty = position === this.end;
    for (; this.chunks.length > 0 && (isEmpty || position - this.base >= CHUNK_BYTES); this.base += CHUNK_BYTES)
      recycleBuffer(this.chunks.shift()!);
    if (isEmpty) this.base = position;
  }
}
