/**
 * Collects the short writes to a socket that is not taking bytes at the moment.
 *
 * A pending write keeps its whole buffer alive, and costs several hundred bytes of its own. A stalled `MONITOR` gets
 * one short line from each of the server's large output buffers, so it would hold far more memory than `pending()`
 * reports. Short writes are therefore copied into chunks, and the socket gets whole chunks.
 */
import { recycleBuffer, takeBuffer } from '../../base/spare-buffers.ts';

const CHUNK_BYTES = 16 * 1024;
/**
 * Once this many bytes have been copied in a row, chunks have that size. `malloc` gives such a block a mapping of its own,
 * so the memory of a long backlog goes back to the system (`platform/os/allocator.ts`).
 */
export const LARGE_CHUNK_BYTES = 768 * 1024;
/** At most this many sent chunks wait for their return to the pool. */
const MAX_SENT_CHUNKS = 64;

export class WriteBacklog {
  /** The number of bytes in the chunk that is being filled. */
  bytes = 0;
  private chunk: Buffer | null = null;
  private sent: Buffer[] = [];
  /** The bytes of the full chunks that have been sent in a row. */
  private runBytes = 0;
  private readonly send: (bytes: Buffer) => void;

  /** @param send passes bytes to the socket, which may keep them */
  constructor(send: (bytes: Buffer) => void) {
    this.send = send;
  }

  /** Returns true if a write of `length` bytes from `buf` would keep much more memory alive than it uses. */
  static isWorthCopying(buf: Buffer, length: number): boolean {
    return length < CHUNK_BYTES || 2 * length < buf.buffer.byteLength;
  }

  append(buf: Buffer, start: number, end: number): void {
    while (start < end) {
      this.chunk ??=
        this.runBytes < LARGE_CHUNK_BYTES ? takeBuffer(CHUNK_BYTES) : Buffer.allocUnsafeSlow(LARGE_CHUNK_BYTES);
      const copied = buf.copy(this.chunk, this.bytes, start, end);
      this.bytes += copied;
      start += copied;
      if (this.bytes === this.chunk.length) this.flush();
    }
  }

  /** Passes the chunk that is being filled to the socket. */
  flush(): void {
    const { chunk, bytes } = this;
    this.runBytes = bytes === chunk?.length ? this.runBytes + bytes : 0;
    if (chunk === null) return;
    this.chunk = null;
    this.bytes = 0;
    if (chunk.length === CHUNK_BYTES && this.sent.length < MAX_SENT_CHUNKS) this.sent.push(chunk);
    this.send(chunk.subarray(0, bytes));
  }

  /** Returns the chunks to the pool, because the socket has written everything. */
  onDrain(): void {
    if (this.sent.length === 0) return;
    for (const chunk of this.sent) recycleBuffer(chunk);
    this.sent = [];
  }
}
