/**
 * Keeps the dead buffers of an I/O thread within a limit. A thread allocates few objects beside its copies of output, so V8
 * would let hundreds of megabytes of these pile up, above all when stalled clients are closed. Its heap is small, so a
 * collection is short. `background/reclaimer` does the same for the main thread.
 */

import { getHeapStatistics } from 'node:v8';
import { bytesInPool } from '../../base/spare-buffers.ts';

/** The thread collects when this many bytes may be dead, or as many as its objects take if that is more. */
const MAX_SURPLUS_BYTES = 16 * 1024 * 1024;
/** The thread looks at its memory whenever it has copied this many bytes. */
const LOOK_BYTES = 8 * 1024 * 1024;

export class ThreadMemory {
  private copiedBytes = 0;
  /** The least bytes of buffers beyond the pool and the pending output, since the last collection. */
  private lowestOverhead = Number.POSITIVE_INFINITY;
  private readonly pendingBytes: () => number;

  /** @param pendingBytes returns the output that the thread's sockets have yet to write */
  constructor(pendingBytes: () => number) {
    this.pendingBytes = pendingBytes;
  }

  onCopied(bytes: number): void {
    this.copiedBytes += bytes;
    if (this.copiedBytes >= LOOK_BYTES) this.collectIfWorthwhile();
  }

  /** Returns the bytes of the thread's objects and buffers. */
  collectIfWorthwhile(): number {
    const { used_heap_size: objectBytes, external_memory: bufferBytes } = getHeapStatistics();
    // Output that many clients share is pending many times.
    const overhead = Math.max(0, bufferBytes - bytesInPool() - this.pendingBytes());
    this.copiedBytes = 0;
    this.lowestOverhead = Math.min(this.lowestOverhead, overhead);
    if (overhead - this.lowestOverhead >= Math.max(MAX_SURPLUS_BYTES, objectBytes)) {
      globalThis.gc!();
      // V8 frees dead buffers in the background, and the next collection waits for that.
      globalThis.gc!({ type: 'minor' });
      this.lowestOverhead = Number.POSITIVE_INFINITY;
      return this.collectIfWorthwhile();
    }
    return objectBytes + bufferBytes;
  }
}
