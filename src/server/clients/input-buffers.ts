/**
 * Memory for commands that arrive in pieces. A value of 100 KB needs its buffer for as long as it takes to arrive. New
 * memory for each costs more than copying the value, so buffers are reused.
 */
import { INPUT_KEPT_BYTES } from '../../base/limits.ts';

const MIN_BYTES = 4096;
/**
 * A command that claims to be longer than this gets further memory as its bytes arrive: a header alone must not take
 * memory.
 */
const MAX_TRUSTED_BYTES = 1024 * 1024;

export class InputBuffers {
  /** Free buffers, by the power of two of their length. */
  private readonly spare: Buffer[][] = Array.from({ length: 53 }, () => []);
  private bytes = 0;
  private isUsed = false;

  /** @param wanted bytes that the command needs, as far as its sender can be trusted */
  acquire(atLeast: number, wanted: number): Buffer {
    const n = Math.max(MIN_BYTES, atLeast, Math.min(wanted, MAX_TRUSTED_BYTES));
    const power = Math.ceil(Math.log2(n));
    this.isUsed = true;
    const kept = this.spare[power].pop();
    if (kept === undefined) return Buffer.allocUnsafeSlow(2 ** power);
    this.bytes -= kept.length;
    return kept;
  }

  /** Nobody reads it any more. */
  recycle(buf: Buffer): void {
    if (this.bytes + buf.length > INPUT_KEPT_BYTES) return;
    this.bytes += buf.length;
    this.spare[Math.log2(buf.length)].push(buf);
  }

  /** Frees what has not been needed since the last call. */
  trim(): void {
    if (!this.isUsed && this.bytes > 0) {
      for (const list of this.spare) list.length = 0;
      this.bytes = 0;
    }
    this.isUsed = false;
  }
}
