/**
 * The process's pool of buffers for large values on their way through a node: input, replies, and messages between
 * nodes. A new buffer of a megabyte costs a page fault for each of its pages. V8 also counts it as external memory, and
 * makes a full garbage collection for every few dozen of them.
 *
 * Returning a buffer is optional, because the garbage collector frees the others. So only an owner who knows that
 * nothing refers to a buffer any more returns it. The simulator spoils returned buffers (`pool.ts`).
 */
import { spoilBytes } from './pool.ts';
import { tunable } from './tunable.ts';

/** The most bytes that the pool keeps. */
export const SPARE_BYTES = tunable('spare-buffer-bytes', 32 * 1024 * 1024, 64);

/** The free buffers of one size, and whether that size was asked for since the last `trimSpareBuffers`. */
const bySize = new Map<number, { readonly buffers: Buffer[]; isUsed: boolean }>();
/** The buffers that have been taken and not returned. */
const lent = new WeakSet<Buffer>();
let spareBytes = 0;

/** The most bytes by which a size is rounded up. */
const MOST_UNUSED_BYTES = 256 * 1024;

/** Rounds up to one of at least four sizes between two powers of two, so that at most a fifth of a buffer is unused. */
function sizeFor(bytes: number): number {
  const step = Math.min(MOST_UNUSED_BYTES, 2 ** Math.max(0, Math.floor(Math.log2(bytes)) - 2));
  return Math.ceil(bytes / step) * step;
}

/** Returns an uninitialised buffer of at least this many bytes, which covers its whole `ArrayBuffer`. */
export function takeBuffer(bytes: number): Buffer {
  const size = sizeFor(bytes);
  const spare = bySize.get(size);
  if (spare !== undefined) spare.isUsed = true;
  const kept = spare?.buffers.pop();
  if (kept !== undefined) spareBytes -= size;
  const buf = kept ?? Buffer.allocUnsafeSlow(size);
  lent.add(buf);
  return buf;
}

/** Returns a buffer to the pool, unless the pool is full or the buffer has not come from it. */
export function recycleBuffer(buf: Buffer): void {
  if (!lent.delete(buf)) return;
  spoilBytes(buf);
  if (SPARE_BYTES.isExceededBy(spareBytes + buf.length)) return;
  spareBytes += buf.length;
  const spare = bySize.get(buf.length);
  if (spare === undefined) bySize.set(buf.length, { buffers: [buf], isUsed: true });
  else spare.buffers.push(buf);
}

/** Frees the buffers of each size that nobody has asked for since the previous call. */
export function trimSpareBuffers(): void {
  for (const [size, spare] of bySize) {
    if (!spare.isUsed) {
      spareBytes -= size * spare.buffers.length;
      bySize.delete(size);
    }
    spare.isUsed = false;
  }
}
