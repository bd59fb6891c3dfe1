/**
 * A buffer for the string that a Lua library function returns. Its size is limited, because a small table that contains
 * itself can produce a very long string.
 */
import { ByteWriter } from '../base/bytes.ts';
import type { Machine } from './machine.ts';

/** A buffer with more bytes than this is not kept for the next call. */
export const KEPT_BYTES = 1024 * 1024;

export class Output extends ByteWriter {
  private readonly m: Machine;
  /** The state that has called the library. */
  private L = 0;

  constructor(m: Machine) {
    super(16 * 1024);
    this.m = m;
  }

  begin(L: number): void {
    this.L = L;
    this.pos = 0;
    if (this.buf.length > KEPT_BYTES) this.buf = Buffer.allocUnsafeSlow(KEPT_BYTES);
  }

  /** Limits the string to half of a script's memory, because the string is copied from this buffer into the machine. */
  protected override grow(n: number): void {
    if (this.pos + n > this.m.maxBytes() / 2) this.m.failForMemory(this.L);
    super.grow(n);
  }

  /** Pushes the string, as a function's only result. */
  result(L: number): number {
    this.m.pushBytes(L, this.buf, 0, this.pos);
    return 1;
  }
}
