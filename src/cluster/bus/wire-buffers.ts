/** Spare buffers for the frames of a tick, so that sending allocates nothing. */
import { LINK_BUFFER_BYTES } from './wire.ts';

const MAX_SPARE_BUFFERS = 64;

export class WireBuffers {
  private readonly spare: Buffer[] = [];

  acquire(n: number): Buffer {
    if (n > LINK_BUFFER_BYTES) return Buffer.allocUnsafeSlow(n);
    return this.spare.pop() ?? Buffer.allocUnsafeSlow(LINK_BUFFER_BYTES);
  }

  recycle(buf: Buffer): void {
    if (buf.length === LINK_BUFFER_BYTES && this.spare.length < MAX_SPARE_BUFFERS) this.spare.push(buf);
  }
}
