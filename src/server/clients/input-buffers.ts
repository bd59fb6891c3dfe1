/**
 * A pool of buffers for commands that arrive in several reads. A large value, say of 100 KB, needs a buffer until its
 * last byte has arrived. Allocating a new buffer for each such command costs more than copying the value, so buffers
 * are reused.
 */
import { INPUT_KEPT_BYTES } from '../../base/limits.ts';
import { spoilBytes } from '../../base/pool.ts';
import { tunable } from '../../base/tunable.ts';

const MIN_BYTES = tunable('input-buffer-least-bytes', 4096, 8);
/**
 * The most memory that is allocated for a command on the basis of its declared length, in bytes. A longer command's
 * buffer grows as the bytes arrive, so that a RESP header alone can't reserve much memory.
 */
const MAX_TRUSTED_BYTES = tunable('input-trusted-bytes', 1024 * 1024, 16);

export class InputBuffers {
  /** The free buffers. The list at index n holds buffers of 2^n bytes. */
  private readonly spare: Buffer[][] = Array.from({ length: 53 }, () => []);
  private bytes = 0;
  private isUsed = false;

  /**
   * Returns a buffer of `atLeast` bytes or more.
   * @param wanted The length that the command declares, in bytes. It is honoured only up to `MAX_TRUSTED_BYTES`.
   */
  acquire(atLeast: number, wanted: number): Buffer {
    const needed = Math.max(atLeast, MAX_TRUSTED_BYTES.cap(wanted));
    const n = MIN_BYTES.isExceededBy(needed) ? needed : MIN_BYTES.value;
    const power = Math.ceil(Math.log2(n));
    this.isUsed = true;
    const kept = this.spare[power].pop();
    if (kept === undefined) return Buffer.allocUnsafeSlow(2 ** power);
    this.bytes -= kept.length;
    return kept;
  }

  /** Returns a buffer to the pool, unless the pool is full. The caller must not use the buffer afterwards. */
  recycle(buf: Buffer): void {
    spoilBytes(buf);
    if (INPUT_KEPT_BYTES.isExceededBy(this.bytes + buf.length)) return;
    this.bytes += buf.length;
    this.spare[Math.log2(buf.length)].push(buf);
  }

  /** Frees all pooled buffers if no buffer has been acquired since the previous call. */
  trim(): void {
    if (!this.isUsed && this.bytes > 0) {
      for (const list of this.spare) list.length = 0;
      this.bytes = 0;
    }
    this.isUsed = false;
  }
}
